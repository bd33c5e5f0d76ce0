/* Executes a transaction that txn.c has decoded, and writes its response.
 *
 * A transaction that only reads is a read. It first checks all operations on a view, because a failure changes the
 * status, and then writes the results from the same view. A transaction that writes goes through the log. */
#include "base/check.h"
#include "base/encoding.h"
#include "httpapi/access/access.h"
#include "httpapi/calls/view_response.h"
#include "httpapi/consul/internal.h"
#include "types/json.h"

#include <stdlib.h>

#include "base/time_units.h"

#define RESULTS_BEGIN "{\"Results\":["
#define RESULTS_END   "],\"Errors\":null"

static const struct bytes no_bytes;

/* ---- the JSON of the response ---- */

void consul_append_txn_error(struct buffer *errors, uint32_t position, struct bytes what) {
  buffer_append_format(errors, "%s{\"OpIndex\":%u,\"What\":", errors->len > 0 ? "," : "", (unsigned)position);
  json_write_string(errors, what);
  buffer_append_byte(errors, '}');
}

static void append_errors(struct buffer *out, struct bytes errors) {
  buffer_append_text(out, "{\"Results\":null,\"Errors\":[");
  buffer_append_bytes(out, errors);
  buffer_append_byte(out, ']');
}

/* Appends the fields that only the response to a read has, and the end of the body. */
static void end_read(struct buffer *out, const struct consul_query *query, struct consul_age age) {
  buffer_append_format(out, ",\"Index\":0,\"LastContact\":%llu,\"KnownLeader\":%s,\"ConsistencyLevel\":\"%s\"}",
                       (unsigned long long)age.ms * NS_PER_MS, age.knows_leader ? "true" : "false",
                       (query->present & QUERY(CONSISTENT)) != 0 ? "consistent" : "");
}

void consul_reply_txn(const struct request *request, const struct consul_query *query, bool writes,
                      struct bytes errors) {
  struct buffer *out = &request->api->reply;
  buffer_clear(out);
  if (errors.len > 0)
    append_errors(out, errors);
  else
    buffer_append_text(out, RESULTS_BEGIN RESULTS_END);
  if (writes)
    buffer_append_byte(out, '}');
  else
    end_read(out, query, (struct consul_age){.knows_leader = true});
  api_write_json(request->api, request->exchange, errors.len > 0 ? 409 : 200, 0, writes ? "" : CONSUL_LEADER_HEADERS,
                 buffer_view(out));
}

/* Explains the results of a failed transaction in `out`. Returns ERR_NONE if `out` is the beginning of the body of a
 * 409. Otherwise `out` is the text of the returned error, with a NUL. */
static enum err_code explain_failure(struct bytes ops, struct bytes results, struct buffer *out) {
  struct buffer errors = {0};
  struct consul_result failed;
  struct consul_op op;
  enum err_code refusal = ERR_NONE;
  for (uint32_t next = 0; refusal == ERR_NONE && consul_next_result(&results, &failed);) {
    for (; next <= failed.position; next++)
      CHECK(consul_next_op(&ops, &op));
    buffer_clear(out);
    consul_append_failure(out, &op, &failed);
    consul_append_txn_error(&errors, failed.position, buffer_view(out));
    if (failed.outcome == OUTCOME_FOREIGN_SESSION) refusal = ERR_FORBIDDEN;
    if (failed.outcome == OUTCOME_TOO_LARGE) refusal = ERR_TOO_LARGE;
  }
  if (refusal != ERR_NONE) {
    buffer_append_byte(out, '\0');
  } else {
    buffer_clear(out);
    append_errors(out, buffer_view(&errors));
  }
  buffer_deinit(&errors);
  return refusal;
}

static void begin_result(struct buffer *out, bool is_first, const struct consul_entry *entry) {
  buffer_append_text(out, is_first ? "{\"KV\":" : ",{\"KV\":");
  consul_begin_entry(out, entry);
}

static void end_result(struct buffer *out, const struct consul_entry *entry) {
  consul_end_entry(out, entry);
  buffer_append_byte(out, '}');
}

/* Keeps the operations without their values, which neither a read nor the text of an error needs. */
static void keep_ops(struct call *call, struct bytes ops) {
  for (struct consul_op op; consul_next_op(&ops, &op);) {
    op.value = no_bytes;
    consul_append_op(&call->kept, &op);
  }
}

/* ---- the entries that the operations name ---- */

struct walk {
  const struct kvsm_view *view;
  struct bytes rest; /* the operations after `op` */
  struct consul_op op;
  uint32_t count; /* number of operations up to `op` */
  bool is_in_tree;
  struct kvsm_scan scan;
};

/* Finds the next entry: one for each operation on a key, even if the key is missing, and one for each key of a
 * `get-tree`. Returns false at the end. */
static bool walk_next(struct walk *walk, struct consul_entry *entry) {
  struct key_versions versions = {0};
  *entry = (struct consul_entry){0};
  while (!walk->is_in_tree || !kvsm_scan_next(&walk->scan, &entry->key, &entry->value, &versions)) {
    if (!consul_next_op(&walk->rest, &walk->op)) return false;
    walk->count++;
    walk->is_in_tree = walk->op.verb == VERB_GET_TREE;
    if (!walk->is_in_tree) {
      entry->key = walk->op.key;
      kvsm_view_get(walk->view, entry->key, &entry->value, &versions);
      break;
    }
    kvsm_scan_begin(&walk->scan, walk->view, walk->op.key, no_bytes, SIZE_MAX, SIZE_MAX);
  }
  entry->created = versions.created;
  entry->modified = versions.modified;
  entry->marks = kvsm_view_marks(walk->view, entry->key);
  if (!consul_verb_returns_value(walk->op.verb)) entry->value = no_bytes;
  return true;
}

/* Returns how much the entry counts towards CONSUL_READ_BYTES_MAX. */
static uint64_t read_bytes_of(const struct walk *walk, const struct consul_entry *entry) {
  return consul_verb_returns_value(walk->op.verb) ? CONSUL_ENTRY_BYTES + entry->key.len + entry->value.len : 0;
}

/* ---- a transaction that only reads ---- */

struct txn_read {
  struct view_response response; /* must be the first member; `scratch` has the results of the failed operations */
  struct consul_query query;     /* without its text */
  struct consul_age age;
  struct walk walk;
  uint64_t read_bytes;
  bool is_checked;
  size_t results;            /* number of results that were begun */
  struct consul_entry entry; /* the entry that is being written */
  struct bytes value;        /* the part of its value that is not written yet */
};

static void begin_walk(struct txn_read *read) {
  read->walk = (struct walk){.view = read->response.held.view, .rest = buffer_view(&read->response.input)};
}

/* Returns false if there are more entries to check. */
static bool check_part(struct txn_read *read) {
  struct walk *walk = &read->walk;
  struct consul_entry entry;
  for (size_t work_bytes = 0; work_bytes < API_STEP_BYTES; work_bytes += VIEW_KEY_WORK_BYTES) {
    if (!walk_next(walk, &entry)) return true;
    read->read_bytes += read_bytes_of(walk, &entry);
    bool is_too_large = read->read_bytes > CONSUL_READ_BYTES_MAX;
    enum consul_outcome outcome = is_too_large ? OUTCOME_TOO_LARGE : consul_check_read(&walk->op, &entry);
    entry.value = no_bytes;
    if (outcome != OUTCOME_OK)
      consul_append_result(&read->response.scratch, &(struct consul_result){walk->count - 1, outcome, entry});
    if (is_too_large) return true;
  }
  return false;
}

static enum http_next write_results(struct txn_read *read, struct buffer *out) {
  while (out->len < API_STEP_BYTES) {
    if (read->value.len == 0) {
      if (!walk_next(&read->walk, &read->entry)) {
        buffer_append_text(out, RESULTS_END);
        end_read(out, &read->query, read->age);
        return HTTP_NEXT_LAST;
      }
      if (read->walk.op.verb == VERB_CHECK_NOT_EXISTS) continue;
      begin_result(out, read->results++ == 0, &read->entry);
      read->value = read->entry.value;
    }
    if (read->value.len > 0) base64_encode(api_next_part(&read->value, API_STEP_BYTES), out);
    if (read->value.len == 0) end_result(out, &read->entry);
  }
  return HTTP_NEXT_MORE;
}

static enum http_next write_piece(struct view_response *response, struct buffer *out) {
  struct txn_read *read = (struct txn_read *)(void *)response;
  struct httpapi *api = response->api;
  if (read->is_checked) return write_results(read, out);
  if (read->walk.view == NULL) {
    read->age = consul_age(api, response->need);
    begin_walk(read);
  }
  if (!check_part(read)) return HTTP_NEXT_MORE;
  read->is_checked = true;
  buffer_clear(&api->extra);
  consul_append_age(read->age, &api->extra);
  http_exchange_add_headers(response->exchange, buffer_view(&api->extra));
  if (response->scratch.len == 0) {
    begin_walk(read);
    buffer_append_text(out, RESULTS_BEGIN);
    return write_results(read, out);
  }
  enum err_code refusal = explain_failure(buffer_view(&response->input), buffer_view(&response->scratch), &api->value);
  if (refusal != ERR_NONE) return api_fail_piece(api, response->exchange, refusal, (const char *)api->value.data, out);
  http_exchange_change_head(response->exchange, 409, API_JSON);
  buffer_append_bytes(out, buffer_view(&api->value));
  end_read(out, &read->query, read->age);
  return HTTP_NEXT_LAST;
}

static void finish_read(struct call *call, struct gate_state *state) {
  struct txn_read *read = xcalloc(1, sizeof *read);
  (void)state; /* the response passes the gate itself */
  read->response.write = write_piece;
  read->query = *CALL_DATA(call, struct consul_query);
  view_response_send(call, &read->response);
}

void consul_read_txn(const struct request *request, const struct consul_query *query, struct bytes ops) {
  struct call *call = view_response_admit(request, &(struct command){.op = OP_CONSUL_TXN, .value = ops}, finish_read);
  if (call == NULL) return;
  *CALL_DATA(call, struct consul_query) = *query;
  keep_ops(call, ops);
  consul_call_read(call, query);
}

/* ---- a transaction that writes ---- */

/* The results leave out keys that the client may not read. Their versions would show whether a value was guessed. */
static void append_results(const struct call *call, struct bytes results, struct buffer *out) {
  bool is_first = true;
  buffer_append_text(out, RESULTS_BEGIN);
  for (struct consul_result found; consul_next_result(&results, &found);) {
    if (gate_permit(access_token(call->api, &call->read.pass), found.entry.key) == NULL) continue;
    begin_result(out, is_first, &found.entry);
    base64_encode(found.entry.value, out);
    end_result(out, &found.entry);
    is_first = false;
  }
  buffer_append_text(out, RESULTS_END);
}

static void finish_write(struct call *call, const struct apply_result *result) {
  struct httpapi *api = call->api;
  struct buffer *out = &api->value;
  enum err_code refusal = result->err_code;
  const char *text = result->err_msg;
  buffer_clear(out);
  if (result->ok && http_exchange_alive(call->exchange)) append_results(call, result->results, out);
  if (refusal == ERR_CONDITION_FAILED) {
    refusal = explain_failure(buffer_view(&call->kept), result->results, out);
    text = (const char *)out->data;
  }
  if (refusal != ERR_NONE) {
    api_write_error(api, call->exchange, refusal, text);
  } else {
    buffer_append_byte(out, '}');
    api_write_json(api, call->exchange, result->ok ? 200 : 409, call->request.index, "", buffer_view(out));
  }
  call_end(call);
  api_shrink_scratch(api);
}

void consul_write_txn(const struct request *request, struct bytes ops) {
  struct call *call = consul_begin_write(request, finish_write);
  access_keep(request, &call->read.pass);
  keep_ops(call, ops);
  call_write(call, request, &(struct command){.op = OP_CONSUL_TXN, .value = ops});
}
