/* PUT /v1/txn. The body is a list such as [{"KV":{"Verb":"set","Key":"a","Value":"BASE64"}}]. As in Consul, the names
 * of fields can have any letter case, null stands for an absent field, and an unknown field is an error.
 * txn_results.c executes the decoded transaction. */
#include "base/check.h"
#include "base/encoding.h"
#include "httpapi/access/access.h"
#include "httpapi/calls/leader.h"
#include "httpapi/consul/internal.h"
#include "types/json.h"

#include <stdlib.h>

/* The fields of an item of the list, followed by the fields of its object KV. */
enum field {
  FIELD_KV,
  FIELD_NODE,
  FIELD_SERVICE,
  FIELD_CHECK,
  FIELD_VERB,
  FIELD_KEY,
  FIELD_VALUE,
  FIELD_SESSION,
  FIELD_FLAGS,
  FIELD_INDEX,
  FIELD_NAMESPACE,
  FIELD_PARTITION,
  FIELDS
};
static const char *const field_names[FIELDS] = {"KV",    "Node",    "Service", "Check", "Verb",      "Key",
                                                "Value", "Session", "Flags",   "Index", "Namespace", "Partition"};

enum { IN_LIST = 1, IN_ITEM, IN_KV }; /* depths */

struct txn_reader {
  struct request request;
  struct json_reader *json;
  struct consul_query query; /* without its text */
  unsigned depth;
  enum field field;     /* the field whose value comes next */
  struct error message; /* why the body is refused */
  bool is_refused;      /* the request was refused already, with a status other than 400 */

  uint32_t items; /* number of complete items */
  uint32_t seen;  /* a bit for each field of the current item */
  bool has_kv;    /* the current item has the field KV */
  uint64_t flags, index;
  struct buffer verb, key, value, session;

  bool writes;
  struct buffer ops;    /* the encoded operations */
  struct buffer errors; /* the JSON of the errors that need no state, separated by commas */
};

/* ---- the body ---- */

static const char *refuse_field(struct txn_reader *reader, const char *what) {
  error_set(&reader->message, STATUS_INVALID, "operation %u: %s: %s", (unsigned)reader->items,
            field_names[reader->field], what);
  return reader->message.text;
}

/* Checks a value that is not null against its place in the body. */
static const char *check_kind(struct txn_reader *reader, enum json_kind kind) {
  enum field field = reader->field;
  if (reader->depth == 0) return kind == JSON_ARRAY ? NULL : "expected a list of operations";
  if (reader->depth == IN_LIST) return kind == JSON_OBJECT ? NULL : "expected an object for each operation";
  if (field == FIELD_KV) return kind == JSON_OBJECT ? NULL : refuse_field(reader, "expected an object");
  if (field < FIELD_VERB) return refuse_field(reader, "not supported, because kvserver has no service discovery");
  if (field == FIELD_FLAGS || field == FIELD_INDEX)
    return kind == JSON_NUMBER ? NULL : refuse_field(reader, "expected a number");
  return kind == JSON_STRING ? NULL : refuse_field(reader, "expected a string");
}

static const char *on_scalar(void *context, enum json_kind kind, struct bytes text) {
  struct txn_reader *reader = context;
  enum field field = reader->field;
  if (kind == JSON_NULL && reader->depth >= IN_ITEM) return NULL;
  const char *fault = check_kind(reader, kind);
  if (fault != NULL) return fault;
  if (field == FIELD_FLAGS || field == FIELD_INDEX)
    return json_number_u64(text, UINT64_MAX, field == FIELD_FLAGS ? &reader->flags : &reader->index)
               ? NULL
               : refuse_field(reader, "expected an integer from 0 to 18446744073709551615");
  if (field == FIELD_NAMESPACE || field == FIELD_PARTITION)
    return consul_is_default(text) ? NULL : refuse_field(reader, "there are no namespaces or partitions");
  if (field == FIELD_VALUE)
    return base64_decode_lenient(text, &reader->value) == STATUS_OK ? NULL : refuse_field(reader, "expected base64");
  buffer_append_bytes(field == FIELD_VERB ? &reader->verb : field == FIELD_KEY ? &reader->key : &reader->session, text);
  return NULL;
}

static const char *on_begin(void *context, enum json_kind kind) {
  struct txn_reader *reader = context;
  const char *fault = check_kind(reader, kind);
  reader->depth++;
  if (reader->depth == IN_KV) reader->has_kv = true;
  if (reader->depth == IN_ITEM) reader->seen = 0;
  return fault;
}

static const char *on_field(void *context, struct bytes name) {
  struct txn_reader *reader = context;
  enum field end = reader->depth == IN_ITEM ? FIELD_VERB : FIELDS;
  char shown[INPUT_SHOWN_BYTES];
  for (reader->field = reader->depth == IN_ITEM ? FIELD_KV : FIELD_VERB; reader->field < end; reader->field++) {
    if (!http_text_equal(name, field_names[reader->field])) continue;
    if ((reader->seen & 1u << reader->field) != 0) return refuse_field(reader, "was sent twice");
    reader->seen |= 1u << reader->field;
    return NULL;
  }
  input_show(name, shown);
  error_set(&reader->message, STATUS_INVALID, "json: unknown field \"%s\"", shown);
  return reader->message.text;
}

/* Encodes the current item. Returns false if it has refused the request. */
static bool add_op(struct txn_reader *reader) {
  struct consul_op op = {consul_verb_parse(buffer_view(&reader->verb)),
                         reader->flags,
                         reader->index,
                         buffer_view(&reader->session),
                         buffer_view(&reader->key),
                         buffer_view(&reader->value)};
  bool reads = op.verb != 0 && !consul_verb_writes(op.verb);
  if (reads && !params_unspell_key(&reader->request, "key", &reader->key, &op.key)) return false;
  if (!consul_check_key_size(&reader->request, op.key) || !consul_check_value_size(&reader->request, op.value.len))
    return false;
  if (op.verb != 0 && consul_verb_writes(op.verb)) reader->writes = true;
  if (op.key.len == 0 && !consul_verb_takes_prefix(op.verb)) {
    consul_append_txn_error(&reader->errors, reader->items, bytes_of("Must provide key"));
  } else if (op.verb == 0) {
    struct buffer what = {0};
    buffer_append_text(&what, "unknown KV verb ");
    json_write_string(&what, buffer_view(&reader->verb));
    consul_append_txn_error(&reader->errors, reader->items, buffer_view(&what));
    buffer_deinit(&what);
  } else {
    bool checks_index = op.verb == VERB_CAS || op.verb == VERB_DELETE_CAS || op.verb == VERB_CHECK_INDEX;
    bool checks_session = op.verb == VERB_LOCK || op.verb == VERB_UNLOCK || op.verb == VERB_CHECK_SESSION;
    if (op.index != 0 && !checks_index) input_ignore(&reader->request, bytes_of(field_names[FIELD_INDEX]));
    if (op.session.len > 0 && !checks_session) input_ignore(&reader->request, bytes_of(field_names[FIELD_SESSION]));
    consul_append_op(&reader->ops, &op);
  }
  return true;
}

static const char *on_end(void *context) {
  struct txn_reader *reader = context;
  if (reader->depth-- != IN_ITEM) return NULL;
  reader->field = FIELD_KV;
  if (!reader->has_kv) return refuse_field(reader, "missing, expected an object");
  if (reader->items == CONSUL_OPS_MAX)
    request_refuse(&reader->request, ERR_TOO_LARGE, "Transaction contains too many operations (more than %d)",
                   CONSUL_OPS_MAX);
  reader->is_refused = reader->items == CONSUL_OPS_MAX || !add_op(reader);
  reader->items++;
  reader->has_kv = false;
  reader->flags = reader->index = 0;
  reader->verb.len = reader->key.len = reader->value.len = reader->session.len = 0;
  return reader->is_refused ? "refused" : NULL;
}

static const struct json_events events = {on_scalar, on_begin, on_field, on_end};

/* ---- the request ---- */

/* A follower stops decoding as soon as it has found a write. */
static bool is_for_leader(const struct txn_reader *reader) {
  return reader->writes && api_is_for_leader(reader->request.api, reader->request.route);
}

static void execute(struct request *request) {
  struct txn_reader *reader = CONTAINER_OF(request, struct txn_reader, request);
  if (is_for_leader(reader))
    leader_pass(request);
  else if (reader->items == 0 || reader->errors.len > 0)
    consul_reply_txn(request, &reader->query, reader->writes, buffer_view(&reader->errors));
  else if (reader->writes)
    consul_write_txn(request, buffer_view(&reader->ops));
  else
    consul_read_txn(request, &reader->query, buffer_view(&reader->ops));
}

/* Reads a part of the body. A large body takes several steps, so that other connections are served in between. */
static void read_step(void *context, const struct http_message *message) {
  struct txn_reader *reader = context;
  struct request *request = &reader->request;
  struct error why = {"the connection is closed"};
  enum json_progress progress = message != NULL ? json_reader_run(reader->json, API_STEP_BYTES, &why) : JSON_FAILED;
  if (progress == JSON_MORE && !is_for_leader(reader)) {
    http_exchange_yield(request->exchange, read_step, reader);
    return;
  }
  if (progress != JSON_FAILED) {
    access_resume(request, execute);
  } else if (!reader->is_refused) {
    request_refuse(request, ERR_BAD_REQUEST, "Failed to parse body: %s", why.text);
  }
  struct buffer *buffers[] = {&reader->verb,    &reader->key, &reader->value,
                              &reader->session, &reader->ops, &reader->errors};
  for (size_t i = 0; i < sizeof buffers / sizeof buffers[0]; i++)
    buffer_deinit(buffers[i]);
  json_reader_destroy(reader->json);
  free(reader);
}

void route_consul_txn(struct request *request) {
  struct consul_query query;
  if (!consul_read_query(request, QUERY(STALE) | QUERY(MAX_STALE) | QUERY(CONSISTENT), &query)) return;
  struct txn_reader *reader = xcalloc(1, sizeof *reader);
  reader->request = *request;
  reader->query = query;
  reader->json = json_reader_create(body_json_text(request->http->body), &events, reader);
  read_step(reader, request->http);
}
