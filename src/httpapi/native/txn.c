/* POST /txn. A transaction that only reads is a linearizable read, with the response that the state machine would give.
 *
 * It still goes through the log if its client has asked for something that only the log can give: an op_id, or the
 * stored response for a retry. A token that can write nothing never uses up a seq, so its retries read again. */
#include "base/check.h"
#include "httpapi/access/access.h"
#include "httpapi/calls/leader.h"
#include "httpapi/calls/view_response.h"
#include "httpapi/native/native.h"

#include <stdlib.h>

struct txn_read {
  struct view_response response; /* must be the first member; its input has the items */
  bool has_else;
  size_t done_bytes; /* size of the items that are done */
  struct apply_result result;
  bool is_decided; /* all conditions were checked, and the beginning of the body is written */
  size_t results;  /* number of results that were written */
  size_t read_bytes;
};

static struct bytes read_key(const struct txn_read *read, struct bytes key, struct key_versions *versions) {
  struct bytes value = {0};
  *versions = (struct key_versions){0};
  kvsm_view_get(read->response.held.view, key, &value, versions);
  return value;
}

static void check_condition(struct txn_read *read, const struct txn_item *item) {
  struct apply_result *result = &read->result;
  struct key_versions versions;
  struct bytes value = read_key(read, item->key, &versions);
  result->succeeded = condition_is_true(item->condition, item->value, versions.created, versions.modified, value);
  result->modified = versions.modified;
  if (result->succeeded) result->condition++;
}

/* Writes the head and the beginning of the body. Returns false if that is the whole response. */
static bool begin_body(struct txn_read *read, struct buffer *out) {
  struct view_response *response = &read->response;
  struct apply_result *result = &read->result;
  uint64_t index = kvsm_view_index(response->held.view);
  read->is_decided = true;
  http_exchange_add_headers(response->exchange, api_headers(response->api, index, ""));
  if (result->succeeded || read->has_else) {
    buffer_append_text(out, "{\"ok\":true");
    api_begin_txn_results(result->succeeded, index, out);
    buffer_append_byte(out, '[');
    return true;
  }
  result->err_code = ERR_CONDITION_FAILED;
  result->err_msg = TXN_CONDITION_IS_FALSE;
  http_exchange_change_head(response->exchange, 409, API_JSON);
  api_append_result(response->api, result, out);
  return false;
}

static void write_result(struct txn_read *read, struct bytes key, struct buffer *out) {
  struct key_versions versions;
  struct txn_result result = {.op = TXN_GET, .value = read_key(read, key, &versions)};
  result.number = versions.modified;
  result.lease = versions.lease;
  result.expires_in_ms = versions.expires_in_ms;
  txn_limit_result(&result, &read->read_bytes);
  if (read->results++ > 0) buffer_append_byte(out, ',');
  api_append_txn_result(&result, out);
}

static enum http_next write_piece(struct view_response *response, struct buffer *out) {
  struct txn_read *read = (struct txn_read *)(void *)response;
  struct bytes rest = bytes_make(response->input.data + read->done_bytes, response->input.len - read->done_bytes);
  struct txn_item item;
  for (size_t work_bytes = 0; out->len + work_bytes < API_STEP_BYTES;) {
    bool has_item = txn_next_item(&rest, &item);
    if ((!has_item || item.part != TXN_IF) && !read->is_decided && !begin_body(read, out)) return HTTP_NEXT_LAST;
    if (!has_item) {
      buffer_append_text(out, "]}");
      return HTTP_NEXT_LAST;
    }
    if (item.part == TXN_IF && read->result.succeeded) check_condition(read, &item);
    if (item.part == (read->result.succeeded ? TXN_THEN : TXN_ELSE)) write_result(read, item.key, out);
    work_bytes += VIEW_KEY_WORK_BYTES + item.key.len + item.value.len;
  }
  read->done_bytes = response->input.len - rest.len;
  return HTTP_NEXT_MORE;
}

static void finish_read(struct call *call, struct gate_state *state) {
  struct txn_read *read = xcalloc(1, sizeof *read);
  (void)state; /* the response passes the gate itself */
  read->response.write = write_piece;
  read->has_else = *CALL_DATA(call, bool);
  read->result = (struct apply_result){.is_txn = true, .succeeded = true};
  view_response_send(call, &read->response);
}

static bool is_read(const struct request *request) {
  const struct body *body = request->body;
  /* A transaction with conditions is asynchronous only on request; see call_write_command. */
  bool is_async = request->params.mode == WRITE_MODE_ASYNC &&
                  ((request->params.present & PARAM(MODE)) != 0 || body->txn[TXN_IF].count == 0);
  bool has_seq = body->client_id.len > 0 && body->seq > 0;
  return body->txn[TXN_THEN].written == NULL && body->txn[TXN_ELSE].written == NULL && !is_async &&
         (!has_seq || (request->token != NULL && !token_writes(request->token)));
}

void route_txn(struct request *request) {
  struct body *body = request->body;
  for (int part = 0; part < TXN_PARTS; part++) {
    buffer_append_bytes(&body->items, buffer_view(&body->txn[part].items));
    body->items_count += body->txn[part].count;
  }
  struct command command = {.op = OP_TXN,
                            .client_id = body->client_id,
                            .seq = body->seq,
                            .condition = request->params.condition,
                            .items = buffer_view(&body->items),
                            .items_count = body->items_count,
                            .has_else = (body->present & BODY_BIT(BODY_ELSE)) != 0,
                            .has_leases = body->has_leases,
                            .has_adds = body->has_adds};
  if (is_read(request)) {
    struct call *call = view_response_admit(request, &command, finish_read);
    if (call == NULL) return;
    *CALL_DATA(call, bool) = command.has_else;
    buffer_append_bytes(&call->kept, command.items);
    call_read(call, READ_POLICY_READINDEX);
  } else if (api_is_for_leader(request->api, request->route)) {
    leader_pass(request);
  } else {
    call_write_command(request, &command);
  }
}
