/* The routes that write keys, and GET /ops/{op_id}, which returns the result of an asynchronous write. A write request
 * is converted to a command, and DistributedKV executes the command. */
#include "httpapi/calls/leader.h"
#include "httpapi/native/native.h"
#include "types/json.h"

void route_kv_put(struct request *request) {
  const struct body *body = request->body;
  struct command command = {
      .op = OP_PUT, .key = request->params.key, .value = body->value, .lease = body->lease, .ttl_ms = body->ttl_ms};
  call_write_command(request, &command);
}

void route_kv_delete(struct request *request) {
  struct command command = {.op = OP_DELETE, .key = request->params.key};
  call_write_command(request, &command);
}

void route_kv_delete_prefix(struct request *request) {
  struct command command = {.op = OP_DELETE_PREFIX, .key = request->params.key, .limit = request->params.limit};
  call_write_command(request, &command);
}

void route_kv_cas(struct request *request) {
  const struct body *body = request->body;
  struct command command = {.op = OP_CAS, .key = body->key, .expected = body->expected, .value = body->value};
  call_write_command(request, &command);
}

void route_kv_add(struct request *request) {
  const struct body *body = request->body;
  uint8_t addition[ADDITION_BYTES];
  struct command command = {
      .op = OP_ADD, .key = body->key, .value = addition_encode(body->addition, addition), .ttl_ms = body->ttl_ms};
  if (body->addition.min > body->addition.max)
    request_refuse(request, ERR_BAD_REQUEST, "min: " API_EMPTY_RANGE);
  else
    call_write_command(request, &command);
}

void route_kv_mput(struct request *request) {
  const struct body *body = request->body;
  struct command command = {.op = body->is_leased ? OP_BATCH_PUT_LEASED : OP_BATCH_PUT,
                            .items = buffer_view(&body->items),
                            .items_count = body->items_count};
  call_write_command(request, &command);
}

void route_kv_mdelete(struct request *request) {
  const struct body *body = request->body;
  struct command command = {
      .op = OP_BATCH_DELETE, .items = buffer_view(&body->items), .items_count = body->items_count};
  call_write_command(request, &command);
}

/* ---- results of asynchronous writes ----
 *
 * The id of an asynchronous write names the member that accepted it. Only this member has the result, so other
 * members redirect the client there. A request is redirected only once: otherwise two members with wrong addresses in
 * --peers could redirect it in an endless loop. */

static const char *why_not_found(enum op_found found) {
  switch (found) {
  case OP_EXPIRED:
    return "op_id: the result has expired (--async-result-ttl); the outcome is unknown";
  case OP_OF_OTHER_START:
    return "op_id: the node has restarted since this write, and the result is lost; the outcome is unknown";
  case OP_OF_OTHER_NODE:
    return "op_id: the node that accepted this write is not a known member; the outcome is unknown";
  case OP_NEVER:
  case OP_FOUND:
    break;
  }
  return "op_id: no asynchronous write has this id";
}

static void write_operation(struct httpapi *api, struct http_exchange *exchange, const struct op_id *id,
                            const struct op_result *operation) {
  struct buffer *out = &api->reply;
  buffer_clear(out);
  buffer_append_text(out, "{\"op_id\":\"");
  op_id_write(id, out);
  buffer_append_text(out, "\",\"ready\":");
  if (operation->ready) {
    buffer_append_text(out, "true,\"result\":");
    api_append_result(api, &operation->result, out);
    buffer_append_byte(out, '}');
  } else {
    buffer_append_text(out, "false}");
  }
  const char *extra = operation->ready ? api_replay_header(operation->result.replay) : "";
  api_write_json(api, exchange, 200, operation->index, extra, buffer_view(out));
}

static void send_to_owner(const struct request *request, const struct op_id *id) {
  struct httpapi *api = request->api;
  struct http_exchange *exchange = request->exchange;
  const struct member *owner = members_find(dkv_members(api->dkv), id->node);
  const char *redirected = param_rows[PARAM_REDIRECTED].name;
  struct buffer *location = &api->value;
  struct bytes mark;
  if (owner == NULL) {
    api_write_error(api, exchange, ERR_NOT_FOUND, why_not_found(OP_OF_OTHER_NODE));
  } else if (request->params.forwards && leader_relay(request, id->node)) {
    return;
  } else if (http_query_find(request->http->query, redirected, &mark)) {
    api_write_error(api, exchange, ERR_NOT_FOUND,
                    "op_id: another node accepted this write, but that node's address leads here; check --peers");
  } else {
    char address[ADDRESS_CHARS_MAX];
    node_address_format(&owner->at, address);
    buffer_clear(location);
    buffer_append_format(location, "%s://%s/ops/", http_exchange_scheme(exchange), address);
    op_id_write(id, location);
    buffer_append_format(location, "?%s=1", redirected);
    api_write_error_with(api, exchange, ERR_NOT_OWNER,
                         "op_id: another node accepted this write; ask that node (see Location)", NULL,
                         "Location: ", buffer_view(location));
  }
}

void route_ops_get(struct request *request) {
  struct httpapi *api = request->api;
  struct http_exchange *exchange = request->exchange;
  const struct token *token = request->token;
  struct op_id id;
  struct op_result operation;
  buffer_clear(&api->key);
  if (!http_percent_decode(request->params.path, &api->key)) {
    api_write_error(api, exchange, ERR_BAD_REQUEST, "op_id: malformed percent-encoding, expected % and two hex digits");
    return;
  }
  if (!op_id_parse(buffer_view(&api->key), &id)) {
    api_write_error(api, exchange, ERR_NOT_FOUND, "op_id: expected an id from the response to an asynchronous write");
    return;
  }
  enum op_found found = dkv_find_operation(api->dkv, &id, &operation);
  /* Only the token that sent the write, or an admin token, may see the result. */
  if (found == OP_FOUND && (token == NULL || (!token->admin && operation.owner != token->number))) found = OP_NEVER;
  if (found == OP_FOUND)
    write_operation(api, exchange, &id, &operation);
  else if (found == OP_OF_OTHER_NODE)
    send_to_owner(request, &id);
  else
    api_write_error(api, exchange, ERR_NOT_FOUND, why_not_found(found));
}
