#include "httpapi/calls/read_copies.h"

#include "base/check.h"
#include "httpapi/calls/leader.h"

#include <stdlib.h>

enum { RETRY_MS = 50 }; /* the least pause after a failure; a heartbeat causes the turn for the next attempt */

struct read_copy {
  struct forward_call forward; /* must be the first member */
  struct list link;            /* in httpapi.read_copies, until the copy is sent */
  struct call *call;           /* NULL: it has ended while the leader had the copy */
  bool is_sent;
  uint64_t retry_ms;
  size_t bytes;
  struct http_message message;
  struct http_header headers[]; /* followed by the bytes of all views of `message` */
};

/* Copies the bytes of a view to *at, and advances *at. */
static struct bytes copy_view(struct bytes view, uint8_t **at) {
  if (view.len > 0) memcpy(*at, view.data, view.len);
  *at += view.len;
  return bytes_make(*at - view.len, view.len);
}

static void free_copy(struct read_copy *copy) {
  copy->forward.api->read_copies_bytes -= copy->bytes;
  list_remove(&copy->link);
  free(copy);
}

static void on_outcome(struct forward_call *forward, const struct forward_outcome *outcome) {
  struct read_copy *copy = (struct read_copy *)(void *)forward;
  struct call *call = copy->call;
  copy->is_sent = false;
  if (call != NULL && outcome->failure == ERR_NONE) {
    dkv_cancel(&call->request);
    buffer_clear(http_exchange_headers(call->exchange)); /* the leader lists the ignored input, too */
    leader_respond(call->exchange, forward, outcome);
    call_end(call);
    return;
  }
  if (outcome->rest != NULL) spool_close_reader(outcome->rest);
  copy->retry_ms = dkv_now_ms(forward->api->dkv) + RETRY_MS;
  if (call == NULL) {
    free_copy(copy);
    return;
  }
  wait_begin(forward->api, call->exchange, WAIT_READ_INDEX);
  list_push_back(&forward->api->read_copies, &copy->link);
}

void read_copy_keep(struct call *call, const struct request *request) {
  struct httpapi *api = call->api;
  const struct http_message *http = request->http;
  if (api->read_copies_bytes >= READ_COPIES_BYTES) return;
  size_t bytes = sizeof(struct read_copy) + http->path.len + http->query.len + http->body.len;
  for (size_t i = 0; i < http->headers_count; i++)
    bytes += sizeof *http->headers + http->headers[i].name.len + http->headers[i].value.len;
  struct read_copy *copy = xmalloc(bytes);
  *copy = (struct read_copy){
      .forward = {.done = on_outcome, .api = api},
      .call = call,
      .bytes = bytes,
      .message = {.method = http->method, .headers = copy->headers, .headers_count = http->headers_count}};
  uint8_t *at = (uint8_t *)(copy->headers + http->headers_count);
  copy->message.path = copy_view(http->path, &at);
  copy->message.query = copy_view(http->query, &at);
  copy->message.body = copy_view(http->body, &at);
  for (size_t i = 0; i < http->headers_count; i++) {
    copy->headers[i].name = copy_view(http->headers[i].name, &at);
    copy->headers[i].value = copy_view(http->headers[i].value, &at);
  }
  api->read_copies_bytes += bytes;
  list_push_back(&api->read_copies, &copy->link);
  call->read.copy = copy;
}

void read_copy_drop(struct call *call) {
  struct read_copy *copy = call->read.copy;
  if (copy == NULL) return;
  call->read.copy = NULL;
  copy->call = NULL;
  if (!copy->is_sent) free_copy(copy);
}

/* Returns false if the read is not for the leader. */
static bool send_copy(struct httpapi *api, struct read_copy *copy) {
  struct http_exchange *exchange = copy->call->exchange;
  if (!http_exchange_alive(exchange)) return false;
  struct request request = {.api = api,
                            .http = &copy->message,
                            .exchange = exchange,
                            .route = api_route_of(api, exchange),
                            .member = http_exchange_member(exchange),
                            .client_name = http_exchange_client_name(exchange)};
  access_identify(&request);
  if (!api_leader_can_answer(&request) || !forward_read(&request, &copy->forward)) return false;
  if (copy->is_sent) wait_begin(api, exchange, WAIT_FORWARDING);
  return true;
}

void read_copies_pass(struct httpapi *api) {
  struct list copies;
  list_init(&copies);
  list_move_all(&api->read_copies, &copies);
  for (struct list *link; (link = list_pop_front(&copies)) != NULL;) {
    struct read_copy *copy = CONTAINER_OF(link, struct read_copy, link);
    if (dkv_now_ms(api->dkv) < copy->retry_ms) {
      list_push_back(&api->read_copies, link);
      continue;
    }
    copy->is_sent = true;
    if (!send_copy(api, copy)) copy->is_sent = false;
  }
}
