/* The routes of leases: POST /leases, POST /leases/{lease}/renew, GET and DELETE /leases/{lease}. */
#include "httpapi/access.h"
#include "types/json.h"

#include <inttypes.h>

static const char lease_is_missing[] = "lease: does not exist; it may have expired or been released";

static const char renew_end[] = "/renew";

/* Reads the lease number that precedes the suffix `end` in the path. Returns false if it is not a valid lease
 * number. */
static bool read_path(const struct http_message *request, const char *end, uint64_t *lease) {
  size_t before = sizeof "/leases/" - 1, after = strlen(end);
  if (request->path.len < before + after) return false;
  struct bytes number = bytes_make(request->path.data + before, request->path.len - before - after);
  return json_number_u64(number, INT64_MAX, lease) && *lease > 0;
}

static void write_command(struct call *call, const struct http_message *request, struct body *body, enum op_type op,
                          uint64_t lease) {
  if (!prepare_write(call, request, body)) return;
  struct command command = {.op = op, .lease = lease, .ttl_ms = op == OP_LEASE ? body->ttl_ms : 0};
  finish_write(call, request, body, &command);
}

static void grant(struct call *call, const struct http_message *request, struct body *body) {
  write_command(call, request, body, OP_LEASE, 0);
}

void route_lease_grant(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  body_decode(call_begin(api, exchange), request, grant);
}

/* Executes a command for the lease in the path. The body can be empty. */
static void change(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange,
                   const char *end, body_decoded *then) {
  uint64_t lease;
  if (!read_path(request, end, &lease)) {
    api_write_error(api, exchange, ERR_LEASE_NOT_FOUND, lease_is_missing);
    return;
  }
  struct call *call = call_begin(api, exchange);
  if (request->body.len > 0) {
    body_decode(call, request, then);
    return;
  }
  body_clear(&api->body);
  then(call, request, &api->body);
}

static void renew(struct call *call, const struct http_message *request, struct body *body) {
  uint64_t lease = 0;
  read_path(request, renew_end, &lease);
  write_command(call, request, body, OP_RENEW, lease);
}

void route_lease_renew(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  size_t len = sizeof renew_end - 1;
  struct bytes path = request->path;
  if (bytes_equal(bytes_make(path.data + path.len - len, len), bytes_of(renew_end)))
    change(api, request, exchange, renew_end, renew);
  else
    api_write_error(api, exchange, ERR_NOT_FOUND, "path: does not exist");
}

static void release(struct call *call, const struct http_message *request, struct body *body) {
  uint64_t lease = 0;
  read_path(request, "", &lease);
  write_command(call, request, body, OP_RELEASE, lease);
}

void route_lease_release(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  change(api, request, exchange, "", release);
}

/* The part of the response that lists the keys of a lease. */
struct key_list {
  struct buffer *out;
  size_t limit;
  size_t count;
  size_t last_at; /* position of the last key in `out` */
  bool more;
};

static bool append_key(void *context, struct bytes key) {
  struct key_list *list = context;
  list->more = list->count == list->limit || list->out->len >= SCAN_BYTES_MAX;
  if (list->more) return false;
  if (list->count++ > 0) buffer_append_byte(list->out, ',');
  list->last_at = list->out->len;
  json_write_string(list->out, key);
  return true;
}

static void finish_get(struct call *call) {
  struct httpapi *api = call->api;
  struct kvsm_lease lease;
  if (!kvsm_lease(api->dkv->sm, call->lease, &lease)) {
    api_write_error(api, call->exchange, ERR_LEASE_NOT_FOUND, lease_is_missing);
    return;
  }
  if (!access_allows_lease(api, &call->pass, lease.owner)) { /* the lease may have been granted since the first check */
    api_write_error(api, call->exchange, ERR_FORBIDDEN,
                    "lease: was not granted to this token; use the token that created the lease, or an admin token");
    return;
  }
  struct buffer *out = &api->reply;
  struct key_list list = {.out = out, .limit = call->limit};
  buffer_clear(out);
  buffer_append_format(out,
                       "{\"ok\":true,\"lease\":%" PRIu64 ",\"ttl_ms\":%" PRIu64 ",\"expires_in_ms\":%" PRIu64
                       ",\"keys_count\":%" PRIu64 ",\"keys\":[",
                       call->lease, lease.ttl_ms, lease.expires_in_ms, lease.keys);
  kvsm_lease_keys(api->dkv->sm, call->lease,
                  bytes_make(call->text.data + call->first_bytes, call->text.len - call->first_bytes), append_key,
                  &list);
  size_t end = out->len;
  buffer_append_text(out, "],\"next\":");
  if (list.more) {
    buffer_reserve(out, end - list.last_at);
    buffer_append(out, out->data + list.last_at, end - list.last_at);
  } else {
    buffer_append_text(out, "\"\"");
  }
  buffer_append_byte(out, '}');
  api_write_json(api, call->exchange, 200, call->request.index, "Cache-Control: no-cache\r\n", buffer_view(out));
}

void route_lease_get(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  uint64_t lease;
  if (!read_path(request, "", &lease)) {
    api_write_error(api, exchange, ERR_LEASE_NOT_FOUND, lease_is_missing);
    return;
  }
  struct call *call = call_begin(api, exchange);
  struct fault fault;
  call->lease = lease;
  if (params_scan(call, request, &fault) && access_check_lease(call, request, lease, &fault))
    call_start_read(call, request, finish_get);
  else
    call_refuse(call, &fault);
}
