/* The routes of leases: GET and POST /leases, POST /leases/{lease}/renew, GET and DELETE /leases/{lease}. */
#include "httpapi/access/access.h"
#include "httpapi/native/native.h"
#include "types/json.h"

#include <inttypes.h>

void route_lease_grant(struct request *request) {
  struct command command = {.op = OP_LEASE, .ttl_ms = request->body->ttl_ms};
  if (command.ttl_ms == 0)
    request_refuse(request, ERR_BAD_REQUEST, "ttl_ms: missing, expected a number");
  else
    call_write_command(request, &command);
}

void route_lease_renew(struct request *request) {
  struct command command = {.op = OP_RENEW, .lease = request->params.lease};
  call_write_command(request, &command);
}

void route_lease_release(struct request *request) {
  struct command command = {.op = OP_RELEASE, .lease = request->params.lease};
  call_write_command(request, &command);
}

/* The fields of a lease, without braces. */
static void append_lease(uint64_t number, const struct kvsm_lease *lease, struct buffer *out) {
  buffer_append_format(
      out, "\"lease\":%" PRIu64 ",\"ttl_ms\":%" PRIu64 ",\"expires_in_ms\":%" PRIu64 ",\"keys_count\":%" PRIu64, number,
      lease->ttl_ms, lease->expires_in_ms, lease->keys);
}

/* The part of the response that lists the keys of a lease. */
struct key_list {
  struct buffer *out;
  size_t limit;
  size_t count;
  size_t last_at; /* position of the last key in `out` */
  bool more;
};

static bool is_full(const struct key_list *list) {
  return list->count == list->limit || list->out->len >= SCAN_BYTES_MAX;
}

static bool append_key(void *context, struct bytes key) {
  struct key_list *list = context;
  list->more = is_full(list);
  if (list->more) return false;
  if (list->count++ > 0) buffer_append_byte(list->out, ',');
  list->last_at = list->out->len;
  json_write_key(list->out, key);
  return true;
}

struct lease_call {
  uint64_t lease;
  struct bytes after;
  size_t limit;
};

static void finish_get(struct call *call, struct gate_state *state) {
  const struct lease_call *get = CALL_DATA(call, struct lease_call);
  struct httpapi *api = call->api;
  struct kvsm_lease lease;
  if (!gate_lease(api->dkv, get->lease, &lease)) {
    api_write_error(api, call->exchange, ERR_LEASE_NOT_FOUND, API_NO_LEASE);
    return;
  }
  /* The lease may have been granted, or have got keys, since the first check. */
  if (!access_allows_lease(api, &call->read.pass, get->lease, lease.owner)) {
    api_write_error(api, call->exchange, ERR_FORBIDDEN, LEASE_IS_FOREIGN);
    return;
  }
  struct buffer *out = &api->reply;
  struct key_list list = {.out = out, .limit = get->limit};
  buffer_clear(out);
  buffer_append_text(out, "{\"ok\":true,");
  append_lease(get->lease, &lease, out);
  buffer_append_text(out, ",\"keys\":[");
  const bool is_allowed =
      gate_lease_keys(state, access_token(api, &call->read.pass), get->lease, get->after, append_key, &list);
  if (!is_allowed && !is_full(&list)) {
    api_write_error(
        api, call->exchange, ERR_FORBIDDEN,
        "lease: has keys that this token may not read; use a token that may read and write them, or an admin token");
    return;
  }
  size_t end = out->len;
  buffer_append_text(out, "],\"next\":");
  if (list.more || !is_allowed) { /* a forbidden key after a full page fails the next page */
    buffer_reserve(out, end - list.last_at);
    buffer_append(out, out->data + list.last_at, end - list.last_at);
  } else {
    buffer_append_text(out, "\"\"");
  }
  buffer_append_byte(out, '}');
  api_write_json(api, call->exchange, 200, call->request.index, "", buffer_view(out));
}

void route_lease_get(struct request *request) {
  const struct params *params = &request->params;
  struct call *call = call_begin_read(request, NULL, finish_get);
  buffer_append_bytes(&call->kept, params->after);
  *CALL_DATA(call, struct lease_call) =
      (struct lease_call){params->lease, buffer_view(&call->kept), (size_t)params->limit};
  call_read(call, params->policy);
}

/* A page is built in one turn of the loop. So it covers a limited number of leases, including those of other tokens. */
enum { PAGE_LEASES_MAX = 1000 };

struct list_call {
  uint64_t after;
  uint64_t limit;
};

static void finish_list(struct call *call, struct gate_state *state) {
  const struct list_call *list = CALL_DATA(call, struct list_call);
  struct httpapi *api = call->api;
  struct buffer *out = &api->reply;
  uint64_t last = list->after, next = gate_lease_after(state, last), listed = 0;
  buffer_clear(out);
  buffer_append_text(out, "{\"ok\":true,\"leases\":[");
  for (int seen = 0; next != 0 && seen < PAGE_LEASES_MAX && listed < list->limit; seen++) {
    struct kvsm_lease lease;
    if (gate_lease(api->dkv, next, &lease) && access_allows_lease(api, &call->read.pass, next, lease.owner)) {
      buffer_append_text(out, listed++ == 0 ? "{" : ",{");
      append_lease(next, &lease, out);
      buffer_append_byte(out, '}');
    }
    last = next;
    next = gate_lease_after(state, last);
  }
  buffer_append_text(out, "],\"next\":\"");
  if (next != 0) buffer_append_format(out, "%" PRIu64, last);
  buffer_append_text(out, "\"}");
  api_write_json(api, call->exchange, 200, call->request.index, "", buffer_view(out));
}

void route_lease_list(struct request *request) {
  const struct params *params = &request->params;
  uint64_t after = 0;
  if (params->after.len > 0 && !json_number_u64(params->after, INT64_MAX, &after)) {
    request_refuse(request, ERR_BAD_REQUEST, "after: expected the number of a lease");
    return;
  }
  struct call *call = call_begin_read(request, NULL, finish_list);
  *CALL_DATA(call, struct list_call) = (struct list_call){after, params->limit};
  call_read(call, params->policy);
}
