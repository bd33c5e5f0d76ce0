/* Decodes requests: the JSON body, the query parameters, the headers, and the key in the path. */
#include "base/check.h"
#include "base/encoding.h"
#include "httpapi/access.h"
#include "types/json_object.h"
#include "types/tokens.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

/* ---- the fields of a body ---- */

struct decoder {
  struct json_object object; /* the reader, whose target is a struct body; must be the first member */
  struct json_shape shape;
  const struct config *config;
  enum err_code code;
};

static const char *refuse_size(struct json_object *object, const char *name, size_t bytes, uint64_t max,
                               const char *option) {
  ((struct decoder *)(void *)object)->code = ERR_TOO_LARGE;
  return json_object_refuse(object, name, "%zu bytes exceed the limit of %llu (%s)", bytes, (unsigned long long)max,
                            option);
}

static const char *check_value(struct json_object *object, const char *name, struct bytes value) {
  uint64_t max = ((struct decoder *)(void *)object)->config->value_bytes_max;
  return value.len > max ? refuse_size(object, name, value.len, max, "--max-value-bytes") : NULL;
}

static const char *check_key(struct json_object *object, const char *name, struct bytes key) {
  uint64_t max = ((struct decoder *)(void *)object)->config->key_bytes_max;
  return key.len > max ? refuse_size(object, name, key.len, max, "--max-key-bytes") : NULL;
}

/* Validates a key of a batch while the body is read, so that the error message can name its position. */
static const char *check_batch_key(struct json_object *object, const char *name, struct bytes key) {
  static const char prefix[] = "key: ";
  const char *message = check_key(object, name, key);
  const char *fault = message == NULL ? key_validate(key) : NULL;
  if (fault == NULL) return message;
  bool has_prefix = strncmp(fault, prefix, sizeof prefix - 1) == 0;
  return json_object_refuse(object, name, "%s", fault + (has_prefix ? sizeof prefix - 1 : 0));
}

static const char *add_item(struct json_object *object, enum op_type op, uint64_t lease, struct bytes key,
                            struct bytes value) {
  struct body *body = object->target;
  if (body->items_count == BATCH_ITEMS_MAX)
    return json_object_refuse(object, NULL, "expected at most %d items per request", BATCH_ITEMS_MAX);
  if (body->is_leased)
    command_append_leased_item(&body->items, lease, key, value);
  else
    command_append_item(&body->items, op, key, value);
  body->items_count++;
  return NULL;
}

static const char *add_key(struct json_object *object, const char *name, struct bytes key) {
  const char *message = check_batch_key(object, name, key);
  return message != NULL ? message : add_item(object, OP_BATCH_DELETE, 0, key, bytes_make(NULL, 0));
}

static const char ttl_is_wrong[] = "expected 500 to 315360000000 (10 years)";

/* Converts the items to the form of OP_BATCH_PUT_LEASED. */
static void allow_leases(struct body *body) {
  struct bytes rest = buffer_view(&body->items);
  struct bytes key, value;
  struct buffer items = {0};
  while (command_next_item(OP_BATCH_PUT, &rest, &key, &value))
    command_append_leased_item(&items, 0, key, value);
  buffer_deinit(&body->items);
  body->items = items;
  body->is_leased = true;
}

/* Encodes the field `ttl_ms` or `lease` of an entry or operation in *lease, as command_append_leased_item expects. */
static const char *read_lease(struct json_object *object, bool has_ttl, bool has_lease, uint64_t *lease) {
  const struct body *body = object->target;
  *lease = 0;
  if (has_ttl && has_lease) return json_object_refuse(object, "lease", "lease and ttl_ms are mutually exclusive");
  if (has_ttl && (body->entry_ttl_ms < LEASE_TTL_MS_MIN || body->entry_ttl_ms > LEASE_TTL_MS_MAX))
    return json_object_refuse(object, "ttl_ms", "%s", ttl_is_wrong);
  if (has_lease && body->entry_lease == 0) return json_object_refuse(object, "lease", "expected the number of a lease");
  if (has_ttl) *lease = LEASE_NEW + body->entry_ttl_ms;
  if (has_lease) *lease = body->entry_lease;
  return NULL;
}

enum { ENTRY_KEY, ENTRY_VALUE, ENTRY_TTL_MS, ENTRY_LEASE, ENTRY_FIELDS };

static const char *add_entry(struct json_object *object, uint32_t present) {
  struct body *body = object->target;
  uint64_t lease;
  const char *message =
      read_lease(object, (present & JSON_BIT(ENTRY_TTL_MS)) != 0, (present & JSON_BIT(ENTRY_LEASE)) != 0, &lease);
  if (message != NULL) return message;
  if (lease != 0 && !body->is_leased) allow_leases(body);
  return add_item(object, OP_BATCH_PUT, lease, body->entry_key, body->entry_value);
}

/* ---- transactions ---- */

static const char *add_txn_item(struct json_object *object, const struct txn_item *item) {
  struct body *body = object->target;
  if (body->txn[item->part].count++ == BATCH_ITEMS_MAX)
    return json_object_refuse(object, NULL, "expected at most %d items", BATCH_ITEMS_MAX);
  txn_append_item(&body->txn[item->part].items, item);
  return NULL;
}

enum { IF_KEY, IF_VALUE, IF_EXISTS, IF_MODIFIED, IF_CREATED, IF_FIELDS };

static const char *add_condition(struct json_object *object, uint32_t present) {
  const struct body *body = object->target;
  struct txn_item item = {.part = TXN_IF, .condition = body->entry_condition, .key = body->entry_key};
  switch (present & ~JSON_BIT(IF_KEY)) {
  case JSON_BIT(IF_VALUE):
    item.condition = (struct condition){CONDITION_VALUE, 0};
    item.value = body->entry_value;
    break;
  case JSON_BIT(IF_EXISTS):
    item.condition = (struct condition){body->entry_exists ? CONDITION_EXISTS : CONDITION_MODIFIED, 0};
    break;
  case JSON_BIT(IF_MODIFIED):
    item.condition.type = CONDITION_MODIFIED;
    break;
  case JSON_BIT(IF_CREATED):
    item.condition.type = CONDITION_CREATED;
    break;
  default:
    return json_object_refuse(object, NULL, "expected exactly one of exists, value, modified and created");
  }
  return add_txn_item(object, &item);
}

/* Records that this part of a transaction writes a key. Returns false if the part already writes this key. */
static bool add_written(struct body_txn *part, struct bytes key) {
  struct kvmap_cursor cursor;
  struct bytes old;
  if (part->written == NULL) part->written = kvmap_create();
  if (kvmap_find(part->written, key, &cursor, &old)) return false;
  kvmap_put_at(part->written, &cursor, key, bytes_make(NULL, 0), bytes_make(NULL, 0));
  return true;
}

enum { DO_PUT, DO_DELETE, DO_GET, DO_VALUE, DO_TTL_MS, DO_LEASE, DO_FIELDS };

static const char *add_operation(struct json_object *object, uint32_t present, enum txn_part part) {
  struct body *body = object->target;
  struct txn_item item = {.part = part, .key = body->entry_key};
  bool has_ttl = (present & JSON_BIT(DO_TTL_MS)) != 0, has_lease = (present & JSON_BIT(DO_LEASE)) != 0;
  switch (present & ~(JSON_BIT(DO_TTL_MS) | JSON_BIT(DO_LEASE))) {
  case JSON_BIT(DO_PUT) | JSON_BIT(DO_VALUE):
    item.op = TXN_PUT;
    item.value = body->entry_value;
    break;
  case JSON_BIT(DO_DELETE):
    item.op = TXN_DELETE;
    break;
  case JSON_BIT(DO_GET):
    item.op = TXN_GET;
    break;
  default:
    return json_object_refuse(object, NULL, "expected exactly one operation: put (with a value), delete or get");
  }
  if (item.op != TXN_PUT && (has_ttl || has_lease))
    return json_object_refuse(object, has_ttl ? "ttl_ms" : "lease", "only a put can have this field");
  const char *message = read_lease(object, has_ttl, has_lease, &item.lease);
  if (message != NULL) return message;
  if (item.lease != 0) body->has_leases = true;
  if (item.op != TXN_GET && !add_written(&body->txn[part], item.key))
    return json_object_refuse(object, item.op == TXN_PUT ? "put" : "delete",
                              "an earlier operation writes this key; a branch can write each key only once");
  return add_txn_item(object, &item);
}

static const char *add_then(struct json_object *object, uint32_t present) {
  return add_operation(object, present, TXN_THEN);
}

static const char *add_else(struct json_object *object, uint32_t present) {
  return add_operation(object, present, TXN_ELSE);
}

#define AT(member) .offset = offsetof(struct body, member)

/* ---- tokens ---- */

static const char *add_grant(struct json_object *object, const char *prefix, struct bytes rights) {
  struct body *body = object->target;
  uint64_t max = ((struct decoder *)(void *)object)->config->key_bytes_max;
  uint8_t sum = 0;
  if (bytes_equal(rights, bytes_of("r"))) sum = RIGHT_READ;
  if (bytes_equal(rights, bytes_of("w"))) sum = RIGHT_WRITE;
  if (bytes_equal(rights, bytes_of("rw"))) sum = RIGHT_READ | RIGHT_WRITE;
  if (sum == 0) return json_object_refuse(object, prefix, "expected \"r\", \"w\" or \"rw\"");
  if (strlen(prefix) > max) return refuse_size(object, NULL, strlen(prefix), max, "--max-key-bytes");
  if (body->grants_count++ == TOKEN_GRANTS_MAX)
    return json_object_refuse(object, NULL, "expected at most %d prefixes", TOKEN_GRANTS_MAX);
  token_append_grant(&body->grants, sum, bytes_of(prefix));
  return NULL;
}

static const struct json_field grant_fields[] = {{NULL, JSON_STRING, AT(entry_value), add_grant}};
static const struct json_shape grants_shape = {grant_fields, 1, .required = 0};

static const struct json_field condition_fields[IF_FIELDS] = {
    [IF_KEY] = {"key", JSON_STRING, AT(entry_key), check_batch_key},
    [IF_VALUE] = {"value", JSON_STRING, AT(entry_value), check_value, .base64_name = "value_base64"},
    [IF_EXISTS] = {"exists", JSON_BOOLEAN, AT(entry_exists)},
    [IF_MODIFIED] = {"modified", JSON_NUMBER, AT(entry_condition.index), .max = INT64_MAX},
    [IF_CREATED] = {"created", JSON_NUMBER, AT(entry_condition.index), .max = INT64_MAX},
};
static const struct json_shape condition_shape = {condition_fields, IF_FIELDS, JSON_BIT(IF_KEY), .end = add_condition};

static const struct json_field operation_fields[DO_FIELDS] = {
    [DO_PUT] = {"put", JSON_STRING, AT(entry_key), check_batch_key},
    [DO_DELETE] = {"delete", JSON_STRING, AT(entry_key), check_batch_key},
    [DO_GET] = {"get", JSON_STRING, AT(entry_key), check_batch_key},
    [DO_VALUE] = {"value", JSON_STRING, AT(entry_value), check_value, .base64_name = "value_base64"},
    [DO_TTL_MS] = {"ttl_ms", JSON_NUMBER, AT(entry_ttl_ms), .max = INT64_MAX},
    [DO_LEASE] = {"lease", JSON_NUMBER, AT(entry_lease), .max = INT64_MAX},
};
static const struct json_shape then_shape = {operation_fields, DO_FIELDS, .end = add_then};
static const struct json_shape else_shape = {operation_fields, DO_FIELDS, .end = add_else};

/* ---- the table ---- */

static const struct json_field entry_fields[] = {
    [ENTRY_KEY] = {"key", JSON_STRING, AT(entry_key), check_batch_key},
    [ENTRY_VALUE] = {"value", JSON_STRING, AT(entry_value), check_value, .base64_name = "value_base64"},
    [ENTRY_TTL_MS] = {"ttl_ms", JSON_NUMBER, AT(entry_ttl_ms), .max = INT64_MAX},
    [ENTRY_LEASE] = {"lease", JSON_NUMBER, AT(entry_lease), .max = INT64_MAX},
};
static const struct json_shape entry_shape = {
    entry_fields, ENTRY_FIELDS, .required = JSON_BIT(ENTRY_KEY) | JSON_BIT(ENTRY_VALUE), .end = add_entry};

static const struct json_field fields[BODY_FIELDS] = {
    [BODY_CLIENT_ID] = {"client_id", JSON_STRING, AT(client_id)},
    [BODY_SEQ] = {"seq", JSON_NUMBER, AT(seq), .max = INT64_MAX},
    [BODY_KEY] = {"key", JSON_STRING, AT(key), check_key},
    [BODY_VALUE] = {"value", JSON_STRING, AT(value), check_value, .base64_name = "value_base64"},
    [BODY_EXPECTED] = {"expected", JSON_STRING, AT(expected), check_value, .base64_name = "expected_base64"},
    [BODY_KEYS] = {"keys", JSON_ARRAY, .check = add_key},
    [BODY_ENTRIES] = {"entries", JSON_ARRAY, .inside = &entry_shape},
    [BODY_IF] = {"if", JSON_ARRAY, .inside = &condition_shape},
    [BODY_THEN] = {"then", JSON_ARRAY, .inside = &then_shape},
    [BODY_ELSE] = {"else", JSON_ARRAY, .inside = &else_shape},
    [BODY_ID] = {"id", JSON_STRING, AT(id)},
    [BODY_ADDRESS] = {"address", JSON_STRING, AT(address)},
    [BODY_ROLE] = {"role", JSON_STRING, AT(role)},
    [BODY_TTL_MS] = {"ttl_ms", JSON_NUMBER, AT(ttl_ms), .max = INT64_MAX},
    [BODY_LEASE] = {"lease", JSON_NUMBER, AT(lease), .max = INT64_MAX},
    [BODY_GRANTS] = {"grants", JSON_OBJECT, .inside = &grants_shape},
    [BODY_ADMIN] = {"admin", JSON_BOOLEAN, AT(admin)},
    [BODY_EXPIRES_IN_MS] = {"expires_in_ms", JSON_NUMBER, AT(expires_in_ms), .max = TOKEN_TTL_MS_MAX},
    [BODY_REMOVE_OTHERS] = {"remove_others", JSON_BOOLEAN, AT(remove_others)},
};

/* ---- the schema of a body ---- */

static void write_shape(const struct json_shape *shape, struct buffer *out);

static void write_field(const struct json_field *field, struct buffer *out) {
  static const char *const types[] = {[JSON_BOOLEAN] = "{\"type\":\"boolean\"}",
                                      [JSON_NUMBER] = "{\"type\":\"integer\",\"minimum\":0}",
                                      [JSON_STRING] = "{\"type\":\"string\"}"};
  if (field->kind == JSON_OBJECT) {
    write_shape(field->inside, out);
  } else if (field->kind == JSON_ARRAY) {
    buffer_append_text(out, "{\"type\":\"array\",\"items\":");
    if (field->inside != NULL)
      write_shape(field->inside, out);
    else
      buffer_append_text(out, types[JSON_STRING]);
    buffer_append_byte(out, '}');
  } else {
    buffer_append_text(out, types[field->kind]);
  }
}

/* Appends the schema of an object. A field that has a Base64 variant is not listed as required, because the client can
 * send the variant instead. */
static void write_shape(const struct json_shape *shape, struct buffer *out) {
  const char *before = "";
  if (shape->fields[0].name == NULL) { /* any names */
    buffer_append_text(out, "{\"type\":\"object\",\"additionalProperties\":");
    write_field(&shape->fields[0], out);
    buffer_append_byte(out, '}');
    return;
  }
  buffer_append_text(out, "{\"type\":\"object\",\"properties\":{");
  for (size_t i = 0; i < shape->fields_count; i++) {
    const struct json_field *field = &shape->fields[i];
    if ((shape->ignored & JSON_BIT(i)) != 0) continue;
    buffer_append_format(out, "%s\"%s\":", before, field->name);
    write_field(field, out);
    if (field->base64_name != NULL)
      buffer_append_format(out, ",\"%s\":{\"type\":\"string\",\"contentEncoding\":\"base64\"}", field->base64_name);
    before = ",";
  }
  buffer_append_text(out, "},\"required\":[");
  before = "";
  for (size_t i = 0; i < shape->fields_count; i++) {
    if ((shape->required & JSON_BIT(i)) == 0 || shape->fields[i].base64_name != NULL) continue;
    buffer_append_format(out, "%s\"%s\"", before, shape->fields[i].name);
    before = ",";
  }
  buffer_append_text(out, "]}");
}

void body_write_schema(uint32_t required, uint32_t optional, struct buffer *out) {
  struct json_shape shape = {fields, BODY_FIELDS, required, .ignored = ~(required | optional)};
  write_shape(&shape, out);
}

/* ---- bodies ---- */

enum { TXN_KEEP_BYTES = 65536 }; /* maximum capacity that the item buffer of a transaction keeps after use */

static void clear_txn(struct body_txn *part) {
  if (part->written != NULL) kvmap_destroy(part->written);
  part->written = NULL;
  part->count = 0;
  buffer_shrink(&part->items, TXN_KEEP_BYTES);
}

void body_deinit(struct body *body) {
  for (int part = 0; part < TXN_PARTS; part++) {
    clear_txn(&body->txn[part]);
    buffer_deinit(&body->txn[part].items);
  }
  buffer_deinit(&body->items);
  buffer_deinit(&body->grants);
  buffer_deinit(&body->text);
}

void body_clear(struct body *body) {
  body->present = 0;
  body->client_id = bytes_make(NULL, 0);
  body->seq = 0;
  body->items_count = 0;
  for (int part = 0; part < TXN_PARTS; part++)
    clear_txn(&body->txn[part]);
  body->is_leased = body->has_leases = false;
  body->ttl_ms = 0;
  body->lease = 0;
  buffer_clear(&body->items);
  buffer_clear(&body->grants);
  body->grants_count = 0;
  body->admin = false;
  body->expires_in_ms = 0;
  body->remove_others = false;
  buffer_clear(&body->text);
}

static void begin_decoding(struct decoder *decoder, struct body *body, struct bytes json, const struct httpapi *api) {
  uint32_t required = api->route->required, optional = api->route->optional;
  /* A route that writes values must not ignore a TTL, because the keys would be permanent. */
  if (((required | optional) & (BODY_BIT(BODY_VALUE) | BODY_BIT(BODY_ENTRIES) | BODY_BIT(BODY_THEN))) != 0)
    optional |= BODY_EXPIRY;
  body_clear(body);
  decoder->shape = (struct json_shape){fields, BODY_FIELDS, required, .ignored = ~(required | optional)};
  decoder->config = api->config;
  decoder->code = ERR_BAD_REQUEST;
  json_object_init(&decoder->object, &decoder->shape, body, &body->text, json.len);
}

/* Ends decoding. Sets `body->present`. After an error, also sets `fault`. `why` is the error of the JSON reader; it is
 * empty if the reader has succeeded. */
static bool end_decoding(struct decoder *decoder, const struct error *why, struct fault *fault) {
  const struct json_object *object = &decoder->object;
  struct body *body = object->target;
  body->present = object->present;
  if (object->message[0] != '\0') return fault_set(fault, decoder->code, "%s", object->message);
  if (why->text[0] == '\0') return true;
  /* A body that is not a JSON object at all is usually a plain value (`curl -T photo.jpg`), so the message says how to
   * store such a value. */
  bool is_no_json = object->depth == 0 && object->present == 0 && decoder->shape.required == BODY_BIT(BODY_VALUE);
  return fault_set(fault, ERR_BAD_REQUEST, "body: %s%s", why->text,
                   is_no_json ? "; to store the body as it is, send Content-Type: application/octet-stream" : "");
}

struct large_body {
  struct call *call;
  struct body body;
  struct decoder decoder;
  struct json_reader *reader;
  body_decoded *then;
};

static void decode_step(void *context, const struct http_message *request) {
  struct large_body *large = context;
  struct call *call = large->call;
  struct fault fault;
  struct error why = {""};
  if (request != NULL && json_reader_run(large->reader, HTTP_STEP_BYTES, &why) == JSON_MORE) {
    http_exchange_yield(call->exchange, decode_step, large);
    return;
  }
  if (request == NULL) error_set(&why, STATUS_CLOSED, "the connection is closed");
  if (end_decoding(&large->decoder, &why, &fault))
    large->then(call, request, &large->body);
  else
    call_refuse(call, &fault);
  json_reader_destroy(large->reader);
  body_deinit(&large->body);
  free(large);
}

void body_decode(struct call *call, const struct http_message *request, body_decoded *then) {
  struct httpapi *api = call->api;
  struct decoder decoder;
  struct fault fault;
  struct error why = {""};
  if (request->body.len > HTTP_STEP_BYTES) {
    struct large_body *large = xcalloc(1, sizeof *large);
    large->call = call;
    large->then = then;
    begin_decoding(&large->decoder, &large->body, request->body, api);
    large->reader = json_reader_create(request->body, &json_object_events, &large->decoder.object);
    decode_step(large, request);
    return;
  }
  begin_decoding(&decoder, &api->body, request->body, api);
  if (request->body.len == 0)
    json_object_refuse(&decoder.object, NULL, "empty, expected a JSON object");
  else
    json_read(request->body, &json_object_events, &decoder.object, &why);
  if (end_decoding(&decoder, &why, &fault))
    then(call, request, &api->body);
  else
    call_refuse(call, &fault);
}

/* ---- query parameters and headers ---- */

enum {
  KEY_PATH_BYTES = sizeof "/kv/" - 1, /* length of the path before the key */
  WATCH_MS_DEFAULT = 30000,
  /* Default interval of progress events; some proxies close connections that are silent for 30 seconds. */
  PROGRESS_MS_DEFAULT = 15000,
  WATCH_MS_MAX = 600000
};

bool params_read(const struct httpapi *api, const struct http_message *request, enum read_policy *policy,
                 uint64_t *min_index, struct fault *fault) {
  struct bytes raw;
  *policy = api->dkv->options.read_policy;
  *min_index = 0;
  if (request->query.len == 0) return true;
  if (http_query_find(request->query, "read", &raw) && !read_policy_parse(raw, policy))
    return fault_set(fault, ERR_BAD_REQUEST, "read: expected \"readindex\" or \"stale\"");
  if (http_query_find(request->query, "min_index", &raw) && !json_number_u64(raw, UINT64_MAX, min_index))
    return fault_set(fault, ERR_BAD_REQUEST, "min_index: expected an integer from 0 to 18446744073709551615");
  return true;
}

/* Reads a query parameter that is true or false. Leaves `value` unchanged if the parameter is absent. */
static bool read_bool(const struct http_message *request, const char *name, bool *value, struct fault *fault) {
  struct bytes raw;
  if (request->query.len == 0 || !http_query_find(request->query, name, &raw)) return true;
  *value = bytes_equal(raw, bytes_of("true"));
  if (*value || bytes_equal(raw, bytes_of("false"))) return true;
  return fault_set(fault, ERR_BAD_REQUEST, "%s: expected true or false", name);
}

bool params_forward(const struct httpapi *api, const struct http_message *request, bool *forwards,
                    struct fault *fault) {
  *forwards = api->config->forward_writes;
  if (!read_bool(request, "forward", forwards, fault)) return false;
  *forwards = *forwards && access_can_forward(api, request);
  return true;
}

bool params_write(struct call *call, const struct http_message *request, struct fault *fault) {
  struct bytes raw;
  enum write_mode *mode = &call->request.mode;
  *mode = call->api->dkv->options.write_mode;
  if (request->query.len > 0 && http_query_find(request->query, "mode", &raw) && !write_mode_parse(raw, mode))
    return fault_set(fault, ERR_BAD_REQUEST, "mode: expected \"sync\" or \"async\"");
  return true;
}

/* Appends the decoded value of a query parameter. Appends nothing if the parameter is absent. */
static bool decode_text(const struct http_message *request, const char *name, struct buffer *out, struct fault *fault) {
  struct bytes raw;
  size_t start = out->len;
  if (!http_query_find(request->query, name, &raw)) return true;
  if (!http_query_decode(raw, out))
    return fault_set(fault, ERR_BAD_REQUEST, "%s: malformed percent-encoding, expected %% and two hex digits", name);
  struct bytes text = bytes_make(out->data + start, out->len - start);
  if (text.len == 0) return true;
  if (!utf8_valid(text) || memchr(text.data, '\0', text.len) != NULL)
    return fault_set(fault, ERR_BAD_REQUEST, "%s: expected UTF-8 without NUL", name);
  return true;
}

bool params_scan(struct call *call, const struct http_message *request, struct fault *fault) {
  struct bytes raw;
  uint64_t limit = SCAN_LIMIT_DEFAULT;
  if (!decode_text(request, "prefix", &call->text, fault)) return false;
  call->first_bytes = call->text.len;
  if (!decode_text(request, "after", &call->text, fault)) return false;
  if (http_query_find(request->query, "limit", &raw) && (!json_number_u64(raw, SCAN_LIMIT_MAX, &limit) || limit == 0))
    return fault_set(fault, ERR_BAD_REQUEST, "limit: expected an integer from 1 to %d", SCAN_LIMIT_MAX);
  call->limit = (size_t)limit;
  call->keys_only = false;
  return read_bool(request, "keys_only", &call->keys_only, fault);
}

/* Returns whether the Accept header lists a media type. */
static bool accepts(const struct http_message *request, const char *type) {
  struct bytes list;
  if (!http_header_find(request, "Accept", &list)) return false;
  while (list.len > 0) {
    const uint8_t *comma = memchr(list.data, ',', list.len);
    size_t len = comma == NULL ? list.len : (size_t)(comma - list.data);
    if (http_media_type_is(bytes_make(list.data, len), type)) return true;
    if (comma == NULL) return false;
    list = bytes_make(comma + 1, list.len - len - 1);
  }
  return false;
}

/* Reads a time such as 500ms, 30s or 2m. */
static bool read_time_ms(struct bytes text, uint64_t max_ms, uint64_t *out) {
  static const struct {
    const char *name;
    uint64_t ms;
  } units[] = {{"ms", 1}, {"s", 1000}, {"m", 60000}};
  size_t digits = 0;
  while (digits < text.len && text.data[digits] >= '0' && text.data[digits] <= '9')
    digits++;
  for (size_t i = 0; i < sizeof units / sizeof *units; i++) {
    uint64_t count;
    if (!bytes_equal(bytes_make(text.data + digits, text.len - digits), bytes_of(units[i].name))) continue;
    if (!json_number_u64(bytes_make(text.data, digits), max_ms / units[i].ms, &count)) return false;
    *out = count * units[i].ms;
    return true;
  }
  return false;
}

bool params_watch(struct call *call, const struct http_message *request, struct fault *fault) {
  struct watch_params *watch = &call->watch;
  uint64_t key_bytes_max = call->api->config->key_bytes_max;
  struct bytes raw;
  *watch = (struct watch_params){.is_stream = accepts(request, "text/event-stream")};
  watch->wait_ms = watch->is_stream ? PROGRESS_MS_DEFAULT : WATCH_MS_DEFAULT;
  watch->is_prefix = http_query_find(request->query, "prefix", &raw);
  if (watch->is_prefix == http_query_find(request->query, "key", &raw))
    return fault_set(fault, ERR_BAD_REQUEST, "key: expected either key= or prefix= (an empty prefix= means all keys)");
  const char *name = watch->is_prefix ? "prefix" : "key";
  if (!decode_text(request, name, &call->text, fault)) return false;
  const char *message = watch->is_prefix ? NULL : key_validate(buffer_view(&call->text));
  if (message != NULL) return fault_set(fault, ERR_BAD_REQUEST, "%s", message);
  if (call->text.len > key_bytes_max)
    return fault_set(fault, ERR_TOO_LARGE, "%s: %zu bytes exceed the limit of %llu (--max-key-bytes)", name,
                     call->text.len, (unsigned long long)key_bytes_max);
  watch->has_after = http_query_find(request->query, "after", &raw);
  if (watch->is_stream) watch->has_after |= http_header_find(request, "Last-Event-ID", &raw);
  if (watch->has_after && !json_number_u64(raw, UINT64_MAX, &watch->after))
    return fault_set(fault, ERR_BAD_REQUEST, "after: expected an integer from 0 to 18446744073709551615");
  if (http_query_find(request->query, "wait", &raw) && !read_time_ms(raw, WATCH_MS_MAX, &watch->wait_ms))
    return fault_set(fault, ERR_BAD_REQUEST, "wait: expected a time such as 500ms, 30s or 2m, at most 10m");
  return true;
}

/* Finds a header that must not occur twice. Leaves `value` unchanged if the header is absent. */
static bool find_single(const struct http_message *request, const char *name, struct bytes *value, bool *found,
                        struct fault *fault) {
  size_t count = http_header_count(request, name, value);
  *found = count > 0;
  return count <= 1 || fault_set(fault, ERR_BAD_REQUEST, "%s: was sent %zu times, expected once", name, count);
}

bool params_client(const struct http_message *request, struct body *body, struct fault *fault) {
  struct bytes client_id = {0};
  struct bytes text;
  bool has_client_id;
  bool has_seq;
  bool has_key;
  if (!find_single(request, "X-Client-Id", &client_id, &has_client_id, fault) ||
      !find_single(request, "X-Seq", &text, &has_seq, fault) ||
      !find_single(request, "Idempotency-Key", &client_id, &has_key, fault))
    return false;
  if (!has_client_id && !has_seq && !has_key) return true;
  if ((body->present & BODY_CLIENT) != 0 || (has_key && (has_client_id || has_seq)))
    return fault_set(fault, ERR_BAD_REQUEST,
                     "%s: client_id and seq were sent in several ways; "
                     "use only one: the body, X-Client-Id with X-Seq, or Idempotency-Key",
                     has_key         ? "Idempotency-Key"
                     : has_client_id ? "X-Client-Id"
                                     : "X-Seq");
  body->client_id = client_id;
  if (has_key) body->seq = 1;
  if (has_seq && !json_number_u64(text, INT64_MAX, &body->seq))
    return fault_set(fault, ERR_BAD_REQUEST, "X-Seq: expected an integer from 0 to 9223372036854775807");
  return true;
}

struct fingerprint params_fingerprint(const struct http_message *request, const struct body *body,
                                      const struct command *command) {
  struct bytes key;
  if (body->client_id.len == 0 || body->seq == 0) return (struct fingerprint){0};
  return (struct fingerprint){command_hash(command),
                              body->seq == 1 && http_header_find(request, "Idempotency-Key", &key)};
}

static struct bytes text_field(const struct body *body, enum body_field field, struct bytes text) {
  return (body->present & BODY_BIT(field)) != 0 ? text : bytes_make(NULL, 0);
}

struct fingerprint params_admin_fingerprint(const struct http_message *request, const struct body *body) {
  const struct bytes texts[] = {request->path, text_field(body, BODY_ID, body->id),
                                text_field(body, BODY_ADDRESS, body->address), text_field(body, BODY_ROLE, body->role),
                                buffer_view(&body->grants)};
  struct buffer encoded = {0};
  buffer_append_byte(&encoded, request->method == HTTP_METHOD_DELETE);
  buffer_append_byte(&encoded, body->admin);
  buffer_append_byte(&encoded, body->remove_others);
  buffer_append_le(&encoded, body->expires_in_ms, 8);
  for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
    buffer_append_le(&encoded, texts[i].len, 4);
    buffer_append_bytes(&encoded, texts[i]);
  }
  struct fingerprint fingerprint = params_fingerprint(request, body, &(struct command){.value = buffer_view(&encoded)});
  buffer_deinit(&encoded);
  return fingerprint;
}

uint64_t params_unchecked_token(const struct httpapi *api, const struct http_message *request) {
  struct bytes secret;
  uint8_t hash[SECRET_HASH_BYTES];
  if (!access_find_secret(request, &secret) || secret.len != SECRET_CHARS) return 0;
  secret_hash(secret, hash);
  return kvsm_token_for_retries(api->dkv->sm, hash);
}

bool params_key(const struct httpapi *api, const struct http_message *request, struct buffer *out,
                struct fault *fault) {
  uint64_t max = api->config->key_bytes_max;
  if (!http_percent_decode(bytes_make(request->path.data + KEY_PATH_BYTES, request->path.len - KEY_PATH_BYTES), out))
    return fault_set(fault, ERR_BAD_REQUEST, "key: malformed percent-encoding, expected %% and two hex digits");
  if (out->len > max)
    return fault_set(fault, ERR_TOO_LARGE, "key: %zu bytes exceed the limit of %llu (--max-key-bytes)", out->len,
                     (unsigned long long)max);
  return true;
}

bool params_ttl(const struct http_message *request, struct body *body, struct fault *fault) {
  struct bytes text;
  if (!http_query_find(request->query, "ttl", &text)) return true;
  if ((body->present & BODY_EXPIRY) != 0)
    return fault_set(fault, ERR_BAD_REQUEST, "ttl: the body also has a ttl_ms or lease; send only one of them");
  body->present |= BODY_BIT(BODY_TTL_MS);
  return read_time_ms(text, INT64_MAX, &body->ttl_ms) ||
         fault_set(fault, ERR_BAD_REQUEST, "ttl: expected a time such as 500ms, 30s or 2m");
}

bool params_lease(const struct body *body, struct fault *fault) {
  if ((body->present & BODY_BIT(BODY_TTL_MS)) != 0 && body->ttl_ms == 0) /* in a command, 0 would mean "no TTL" */
    return fault_set(fault, ERR_BAD_REQUEST, "ttl_ms: %s", ttl_is_wrong);
  return (body->present & BODY_BIT(BODY_LEASE)) == 0 || body->lease != 0 ||
         fault_set(fault, ERR_BAD_REQUEST, "lease: expected the number of a lease");
}

bool params_body_is_raw(const struct http_message *request, bool *raw, struct fault *fault) {
  struct bytes type;
  if (!find_single(request, "Content-Type", &type, raw, fault)) return false;
  *raw = (*raw && http_media_type_is(type, API_RAW)) || http_query_find(request->query, "raw", &type);
  return true;
}

bool params_wants_raw(const struct http_message *request) {
  struct bytes text;
  return accepts(request, API_RAW) || http_query_find(request->query, "raw", &text);
}

/* ---- ETags ---- */

enum { ETAG_CHARS_MAX = 24 }; /* size of a buffer for an ETag, which is a log index in quotes */

void params_etags(const struct http_message *request, const char *name, struct buffer *out) {
  for (size_t i = 0; i < request->headers_count; i++) {
    if (!http_text_equal(request->headers[i].name, name)) continue;
    buffer_append_bytes(out, request->headers[i].value);
    buffer_append_byte(out, ',');
  }
}

/* Reads one ETag. If no version of a key can have this ETag (such as "x" or W/"17"), the condition is never true. */
static bool read_etag(struct bytes text, struct condition *out) {
  bool is_weak = text.len > 2 && memcmp(text.data, "W/", 2) == 0;
  if (is_weak) text = bytes_make(text.data + 2, text.len - 2);
  if (text.len < 2 || text.data[0] != '"' || memchr(text.data + 1, '"', text.len - 1) != text.data + text.len - 1)
    return false;
  struct bytes version = bytes_make(text.data + 1, text.len - 2);
  *out = (struct condition){CONDITION_MODIFIED, 0};
  if (is_weak || !json_number_u64(version, INT64_MAX, &out->index) || out->index == 0) out->index = INT64_MAX;
  return true;
}

bool params_condition(const struct http_message *request, struct body *body, struct fault *fault) {
  struct bytes match, none_match;
  bool has_match, has_none_match;
  struct condition *condition = &body->condition;
  *condition = (struct condition){CONDITION_NONE, 0};
  if (!find_single(request, "If-Match", &match, &has_match, fault) ||
      !find_single(request, "If-None-Match", &none_match, &has_none_match, fault))
    return false;
  if (has_match && has_none_match)
    return fault_set(fault, ERR_BAD_REQUEST, "If-None-Match: If-Match and If-None-Match are mutually exclusive");
  if (has_none_match) {
    condition->type = CONDITION_MODIFIED; /* with `index` 0, this requires that the key does not exist */
    return bytes_equal(none_match, bytes_of("*")) ||
           fault_set(fault, ERR_BAD_REQUEST,
                     "If-None-Match: a write accepts only *, which requires that the key does not exist");
  }
  if (has_match && bytes_equal(match, bytes_of("*"))) condition->type = CONDITION_EXISTS;
  return !has_match || condition->type == CONDITION_EXISTS || read_etag(match, condition) ||
         fault_set(fault, ERR_BAD_REQUEST,
                   "If-Match: a write accepts * or one ETag in quotes, such as \"17\", but not a list");
}

bool etags_include(struct bytes etags, uint64_t modified, bool accepts_weak) {
  char own[ETAG_CHARS_MAX];
  size_t own_len = (size_t)snprintf(own, sizeof own, "\"%" PRIu64 "\"", modified);
  if (bytes_equal(etags, bytes_of("*,"))) return true;
  const uint8_t *end = etags.data + etags.len;
  const uint8_t *open = etags.len > 0 ? memchr(etags.data, '"', etags.len) : NULL;
  while (open != NULL) { /* an ETag can contain commas, but no quotes */
    const uint8_t *close = memchr(open + 1, '"', (size_t)(end - open - 1));
    if (close == NULL) return false;
    bool is_own = bytes_equal(bytes_make(open, (size_t)(close + 1 - open)), bytes_make(own, own_len));
    bool is_weak = open > etags.data && open[-1] == '/';
    if (is_own && (accepts_weak || !is_weak)) return true;
    open = memchr(close + 1, '"', (size_t)(end - close - 1));
  }
  return false;
}
