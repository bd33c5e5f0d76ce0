/* PUT and DELETE /v1/kv/{key}. Each of them is a transaction with one operation (types/consul.h). */
#include "httpapi/consul/internal.h"

/* Consul responds with `false` if a condition or a lock fails, and with an error if the session is unusable. */
static void finish_write(struct call *call, const struct apply_result *result) {
  struct httpapi *api = call->api;
  struct bytes results = result->results;
  struct consul_result failed;
  if (result->ok) {
    consul_reply_write(call, bytes_of("true"));
  } else if (!consul_next_result(&results, &failed)) {
    api_write_error(api, call->exchange, result->err_code, result->err_msg);
  } else if (failed.outcome < OUTCOME_MISSING_SESSION) {
    consul_reply_write(call, bytes_of("false"));
  } else {
    buffer_clear(&api->value);
    consul_append_failure(&api->value, &(struct consul_op){.session = buffer_view(&call->kept)}, &failed);
    buffer_append_byte(&api->value, '\0');
    api_write_error(api, call->exchange, failed.outcome == OUTCOME_FOREIGN_SESSION ? ERR_FORBIDDEN : ERR_INTERNAL,
                    (const char *)api->value.data);
  }
  call_end(call);
}

static void write_op(const struct request *request, const struct consul_op *op) {
  struct buffer *ops = &request->api->value;
  buffer_clear(ops);
  consul_append_op(ops, op);
  struct call *call = consul_begin_write(request, finish_write);
  buffer_append_bytes(&call->kept, op->session);
  call_write(call, request, &(struct command){.op = OP_CONSUL_TXN, .value = buffer_view(ops)});
}

struct call *consul_begin_write(const struct request *request,
                                void (*finish)(struct call *call, const struct apply_result *result)) {
  struct call *call = call_begin_write(request);
  call->write.finish = finish;
  call->write.target = bytes_make(NULL, 0);
  buffer_clear(&call->kept);
  return call;
}

/* Refuses a request that has more than one of the parameters in `exclusive`. */
static bool check_exclusive(const struct request *request, const struct consul_query *query, uint32_t exclusive,
                            const char *names) {
  uint32_t present = query->present & exclusive;
  return (present & (present - 1)) == 0 ||
         request_refuse(request, ERR_BAD_REQUEST, "Conflicting flags: %s are mutually exclusive", names);
}

void route_consul_put(struct request *request) {
  enum { KINDS = QUERY(CAS) | QUERY(ACQUIRE) | QUERY(RELEASE) };
  struct consul_query query;
  if (!consul_read_query(request, KINDS | QUERY(FLAGS), &query) || !consul_read_key(request, false) ||
      !check_exclusive(request, &query, KINDS, "cas, acquire and release") ||
      !consul_check_value_size(request, request->http->body.len))
    return;
  struct consul_op op = {VERB_SET, query.flags, query.cas, query.text, request->params.key, request->http->body};
  if ((query.present & QUERY(CAS)) != 0) op.verb = VERB_CAS;
  if ((query.present & QUERY(ACQUIRE)) != 0) op.verb = VERB_LOCK;
  if ((query.present & QUERY(RELEASE)) != 0) op.verb = VERB_UNLOCK;
  write_op(request, &op);
}

void route_consul_delete(struct request *request) {
  enum { KINDS = QUERY(CAS) | QUERY(RECURSE) };
  struct consul_query query;
  if (!consul_read_query(request, KINDS, &query) || !check_exclusive(request, &query, KINDS, "cas and recurse") ||
      !consul_read_key(request, (query.present & QUERY(RECURSE)) != 0))
    return;
  if (request->http->body.len > 0) input_ignore(request, bytes_of("body"));
  struct consul_op op = {.verb = VERB_DELETE, .index = query.cas, .key = request->params.key};
  if ((query.present & QUERY(CAS)) != 0) op.verb = VERB_DELETE_CAS;
  if ((query.present & QUERY(RECURSE)) != 0) op.verb = VERB_DELETE_TREE;
  write_op(request, &op);
}
