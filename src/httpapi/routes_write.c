/* The routes that write keys, and GET /ops/{op_id}, which returns the result of an asynchronous write. A write request
 * is converted to a command, and DistributedKV executes the command. */
#include "httpapi/access.h"
#include "types/json.h"

bool prepare_write(struct call *call, const struct http_message *request, struct body *body) {
  struct fault fault;
  if (!params_write(call, request, &fault) || !params_client(request, body, &fault) ||
      !params_condition(request, body, &fault) || !params_lease(body, &fault)) {
    call_refuse(call, &fault);
    return false;
  }
  call_prepare_write(call, request, body->client_id.len > 0 && body->seq > 0);
  return true;
}

void finish_write(struct call *call, const struct http_message *request, const struct body *body,
                  struct command *command) {
  command->condition = body->condition;
  command->client_id = body->client_id;
  command->seq = body->seq;
  command->fingerprint = params_fingerprint(request, body, command);
  call_write(call, request, command);
}

/* Like prepare_write, for a write to the key in the path. Copies the key to api->key. */
static bool prepare_key_write(struct call *call, const struct http_message *request, struct body *body) {
  struct fault fault;
  struct httpapi *api = call->api;
  buffer_clear(&api->key);
  if (params_key(api, request, &api->key, &fault)) return prepare_write(call, request, body);
  call_refuse(call, &fault);
  return false;
}

static void put(struct call *call, const struct http_message *request, struct body *body) {
  struct fault fault;
  struct httpapi *api = call->api;
  if (!params_ttl(request, body, &fault)) {
    call_refuse(call, &fault);
    return;
  }
  if (!prepare_key_write(call, request, body)) return;
  struct command command = {
      .op = OP_PUT, .key = buffer_view(&api->key), .value = body->value, .lease = body->lease, .ttl_ms = body->ttl_ms};
  finish_write(call, request, body, &command);
}

void route_kv_put(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  struct fault fault;
  bool raw;
  uint64_t max = api->config->value_bytes_max;
  struct call *call = call_begin(api, exchange);
  if (!params_body_is_raw(request, &raw, &fault)) {
    call_refuse(call, &fault);
  } else if (!raw) {
    body_decode(call, request, put);
  } else if (request->body.len > max) {
    fault_set(&fault, ERR_TOO_LARGE, "value: %zu bytes exceed the limit of %llu (--max-value-bytes)", request->body.len,
              (unsigned long long)max);
    call_refuse(call, &fault);
  } else {
    body_clear(&api->body);
    api->body.value = request->body;
    put(call, request, &api->body);
  }
}

static void delete (struct call *call, const struct http_message *request, struct body *body) {
  struct httpapi *api = call->api;
  if (!prepare_key_write(call, request, body)) return;
  struct command command = {.op = OP_DELETE, .key = buffer_view(&api->key)};
  finish_write(call, request, body, &command);
}

static void delete_prefix(struct call *call, const struct http_message *request, struct body *body) {
  struct buffer *prefix = &call->api->key;
  struct fault fault;
  struct bytes raw;
  if (!http_query_find(request->query, "prefix", &raw)) {
    fault_set(&fault, ERR_BAD_REQUEST, "prefix: missing; an empty prefix (?prefix=) deletes all keys");
    call_refuse(call, &fault);
    return;
  }
  if (!params_scan(call, request, &fault)) {
    call_refuse(call, &fault);
    return;
  }
  uint64_t limit = http_query_find(request->query, "limit", &raw) ? call->limit : SCAN_LIMIT_MAX;
  buffer_clear(prefix);
  buffer_append(prefix, call->text.data, call->first_bytes);
  buffer_clear(&call->text);
  if (!prepare_write(call, request, body)) return;
  struct command command = {.op = OP_DELETE_PREFIX, .key = buffer_view(prefix), .limit = limit};
  finish_write(call, request, body, &command);
}

void begin_delete(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange,
                  body_decoded *then) {
  struct fault fault;
  bool raw;
  struct call *call = call_begin(api, exchange);
  if (!params_body_is_raw(request, &raw, &fault)) {
    call_refuse(call, &fault);
  } else if (request->body.len == 0) {
    body_clear(&api->body);
    then(call, request, &api->body);
  } else if (!raw) {
    body_decode(call, request, then);
  } else {
    fault_set(&fault, ERR_BAD_REQUEST, "Content-Type: a DELETE takes no raw value; expected a JSON object or no body");
    call_refuse(call, &fault);
  }
}

void route_kv_delete(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  begin_delete(api, request, exchange, delete);
}

void route_kv_delete_prefix(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  begin_delete(api, request, exchange, delete_prefix);
}

/* Refuses the call and returns true if a TTL or a lease is set for the request as a whole. `advice` tells the client
 * what to send instead. */
static bool refuse_expiry(struct call *call, const struct http_message *request, const struct body *body,
                          const char *advice) {
  struct fault fault;
  struct bytes ttl;
  bool in_query = http_query_find(request->query, "ttl", &ttl);
  if (!in_query && (body->present & BODY_EXPIRY) == 0) return false;
  const char *field = (body->present & BODY_BIT(BODY_LEASE)) != 0 ? "lease" : "ttl_ms";
  fault_set(&fault, ERR_BAD_REQUEST, "%s: not supported here; %s", in_query ? "ttl" : field, advice);
  call_refuse(call, &fault);
  return true;
}

static void cas(struct call *call, const struct http_message *request, struct body *body) {
  if (refuse_expiry(call, request, body, "use PUT with If-Match, or POST /txn")) return;
  if (!prepare_write(call, request, body)) return;
  struct command command = {.op = OP_CAS, .key = body->key, .expected = body->expected, .value = body->value};
  finish_write(call, request, body, &command);
}

void route_kv_cas(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  body_decode(call_begin(api, exchange), request, cas);
}

static void write_items(struct call *call, const struct http_message *request, struct body *body, enum op_type op) {
  if (!prepare_write(call, request, body)) return;
  struct command command = {.op = op, .items = buffer_view(&body->items), .items_count = body->items_count};
  finish_write(call, request, body, &command);
}

static void mput(struct call *call, const struct http_message *request, struct body *body) {
  if (refuse_expiry(call, request, body, "set ttl_ms or lease in each entry")) return;
  write_items(call, request, body, body->is_leased ? OP_BATCH_PUT_LEASED : OP_BATCH_PUT);
}

void route_kv_mput(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  body_decode(call_begin(api, exchange), request, mput);
}

static void mdelete(struct call *call, const struct http_message *request, struct body *body) {
  write_items(call, request, body, OP_BATCH_DELETE);
}

void route_kv_mdelete(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  body_decode(call_begin(api, exchange), request, mdelete);
}

static void txn(struct call *call, const struct http_message *request, struct body *body) {
  if (refuse_expiry(call, request, body, "set ttl_ms or lease in each put")) return;
  if (!prepare_write(call, request, body)) return;
  for (int part = 0; part < TXN_PARTS; part++) {
    buffer_append_bytes(&body->items, buffer_view(&body->txn[part].items));
    body->items_count += body->txn[part].count;
  }
  struct command command = {.op = OP_TXN,
                            .items = buffer_view(&body->items),
                            .items_count = body->items_count,
                            .has_else = (body->present & BODY_BIT(BODY_ELSE)) != 0,
                            .has_leases = body->has_leases};
  finish_write(call, request, body, &command);
}

void route_txn(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  body_decode(call_begin(api, exchange), request, txn);
}

/* ---- results of asynchronous writes ----
 *
 * The id of an asynchronous write names the member that accepted it. Only this member has the result, so other
 * members redirect the client there. A request is redirected only once: otherwise two members with wrong addresses in
 * --peers could redirect it in an endless loop. */

static const char redirected[] = "redirected"; /* a query parameter that marks a redirected request */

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

static void send_to_owner(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange,
                          const struct op_id *id, bool forwards) {
  const struct member *owner = members_find(dkv_members(api->dkv), id->node);
  struct buffer *location = &api->value;
  struct bytes mark;
  if (owner == NULL) {
    api_write_error(api, exchange, ERR_NOT_FOUND, why_not_found(OP_OF_OTHER_NODE));
  } else if (forwards && api->options.forward(api->options.context, id->node, request, exchange)) {
    return;
  } else if (http_query_find(request->query, redirected, &mark)) {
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

void route_ops_get(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  size_t prefix_bytes = sizeof "/ops/" - 1;
  struct op_id id;
  struct op_result operation;
  struct fault fault;
  bool forwards;
  if (!params_forward(api, request, &forwards, &fault)) {
    api_write_error(api, exchange, fault.code, fault.why.text);
    return;
  }
  buffer_clear(&api->key);
  if (!http_percent_decode(bytes_make(request->path.data + prefix_bytes, request->path.len - prefix_bytes),
                           &api->key)) {
    api_write_error(api, exchange, ERR_BAD_REQUEST, "op_id: malformed percent-encoding, expected % and two hex digits");
    return;
  }
  if (!op_id_parse(buffer_view(&api->key), &id)) {
    api_write_error(api, exchange, ERR_NOT_FOUND, "op_id: expected an id from the response to an asynchronous write");
    return;
  }
  enum op_found found = dkv_find_operation(api->dkv, &id, &operation);
  if (found == OP_FOUND && !access_allows_result(api, request, http_exchange_member(exchange), &operation))
    found = OP_NEVER;
  if (found == OP_FOUND)
    write_operation(api, exchange, &id, &operation);
  else if (found == OP_OF_OTHER_NODE)
    send_to_owner(api, request, exchange, &id, forwards);
  else
    api_write_error(api, exchange, ERR_NOT_FOUND, why_not_found(found));
}
