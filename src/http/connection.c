/* What a connection does in both framings: it counts its memory, and passes the calls of its owner to its framing. */
#include "http/connection.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"
#include "http/connection_internal.h"

/* A client that begins with these bytes speaks HTTP/2 (RFC 9113, section 3.4). */
static const char preface[] = "PRI * HTTP/2.0";
enum { PREFACE_BYTES = sizeof preface - 1 };
enum { ARREARS_MS = 500 }; /* a slow sender must make up for this much before it has the minimum speed again */

/* ---- memory ---- */

size_t http_connection_memory(const struct http_connection *connection) {
  return http_connection_unread(connection) + connection->framing->memory(connection);
}

size_t http_connection_own_memory(const struct http_connection *connection) {
  return sizeof *connection + connection->framing->state_memory(connection) + connection->small_bytes +
         (connection->output.len == 0 ? connection->output.capacity : 0);
}

size_t http_connection_unread(const struct http_connection *connection) {
  return (connection->output.len > 0 ? connection->output.capacity : 0) + connection->socket_bytes +
         connection->framing->unread_memory(connection);
}

void connection_count_unread(struct http_connection *connection) {
  const size_t bytes = http_connection_unread(connection);
  if (connection->memory != NULL && bytes != connection->memory_share.unread)
    http_memory_hold_unread(connection->memory, &connection->memory_share, bytes);
}

void http_connection_set_socket(struct http_connection *connection, size_t bytes, bool is_backed_up) {
  connection->socket_bytes = bytes;
  connection->is_backed_up = is_backed_up;
  connection_count_unread(connection);
}

size_t http_connection_client_memory(const struct http_connection *connection) {
  return connection->memory != NULL ? connection->memory->clients[connection->memory_share.client].memory_bytes : 0;
}

/* Reports the current memory use of this connection to the shared budget, including the memory for a body. Memory that
 * was granted for the next response also counts until that response is produced. */
static void count_memory(struct http_connection *connection) {
  if (connection->memory == NULL) return;
  connection_count_unread(connection);
  size_t bytes = connection->framing->counted_memory(connection);
  connection->small_bytes = bytes < HTTP_SMALL_BYTES ? bytes : HTTP_SMALL_BYTES;
  bytes -= connection->small_bytes;
  const size_t unclaimed = bytes > 0 ? connection->framing->memory(connection) : 0;
  bytes -= http_memory_park(connection->memory, &connection->memory_share, unclaimed < bytes ? unclaimed : bytes);
  if (connection->response_granted) bytes += HTTP_STEP_BYTES;
  if (bytes != connection->memory_share.bytes) http_memory_hold(connection->memory, &connection->memory_share, bytes);
}

void connection_leave_memory(struct http_connection *connection) {
  if (connection->memory == NULL) return;
  http_memory_withdraw(connection->memory, &connection->body_claim);
  http_memory_withdraw(connection->memory, &connection->response_claim);
  http_memory_park(connection->memory, &connection->memory_share, 0);
  http_memory_hold_unread(connection->memory, &connection->memory_share, 0);
  http_memory_hold(connection->memory, &connection->memory_share, 0);
  connection->response_granted = false;
}

void connection_charge(struct http_connection *connection, uint32_t client) {
  if (client == connection->memory_share.client || connection->memory == NULL) return;
  http_memory_withdraw(connection->memory, &connection->response_claim); /* the framing claims it again */
  http_memory_move(connection->memory, &connection->memory_share, client);
}

/* Returns whether there is memory for the next response. A connection that holds no counted memory can always
 * respond, because each response is either small or sent in pieces. */
bool connection_has_memory(const struct http_connection *connection) {
  return connection->memory == NULL ||
         (connection->memory_share.bytes == 0 && connection->memory_share.unread <= HTTP_SMALL_BYTES) ||
         http_memory_has(connection->memory, HTTP_STEP_BYTES);
}

static void on_response_granted(struct http_claim *claim) {
  struct http_connection *connection = CONTAINER_OF(claim, struct http_connection, response_claim);
  connection->response_granted = true;
  wake_owner(connection);
}

bool connection_claim_response(struct http_connection *connection) {
  if (connection->memory == NULL || connection->response_granted) return true;
  connection->response_granted = http_memory_claim(connection->memory, &connection->response_claim, HTTP_STEP_BYTES);
  return connection->response_granted;
}

/* ---- for the framings ---- */

struct bytes connection_common_headers(const struct http_connection *connection) {
  struct bytes own = http_handler_headers(connection->handler);
  return connection->common_headers != NULL ? http_common_headers_with(connection->common_headers, own) : own;
}

/* Returns the deadline for the rest of a request. The client gets the request timeout, plus 1 ms for every
 * HTTP_BYTES_PER_MS_MIN bytes of the body that have arrived. The extra time ends early if the client is silent for too
 * long. The limit for this silence is normally the idle timeout. While other connections wait for memory, the limit is
 * the request timeout.
 *
 * A request can also be late because it waits behind other streams, or because the node has paused. So it gets up to
 * one more idle timeout while the connection receives at the minimum speed. */
uint64_t connection_request_deadline_ms(const struct http_connection *connection, uint64_t since_ms,
                                        size_t body_bytes) {
  const struct http_limits *limits = connection->request_limits;
  uint64_t body_ms = body_bytes / HTTP_BYTES_PER_MS_MIN;
  uint64_t due_ms = since_ms + limits->request_timeout_ms;
  bool is_short = connection_is_memory_short(connection);
  uint64_t silent_ms = connection->received_ms + (is_short ? limits->request_timeout_ms : limits->idle_timeout_ms);
  due_ms = later(due_ms, earlier(due_ms + body_ms, silent_ms));
  return later(due_ms, earlier(due_ms + limits->idle_timeout_ms, connection->receiving_until_ms));
}

void connection_explain_timeout(const struct http_connection *connection, char out[REFUSAL_TEXT_MAX]) {
  snprintf(out, REFUSAL_TEXT_MAX,
           "the request did not arrive within --request-timeout-ms %" PRIu32
           "; a large body must arrive at %d kB/s or faster",
           connection->request_limits->request_timeout_ms, HTTP_BYTES_PER_MS_MIN);
}

/* ---- for the owner ---- */

static void enter(struct http_connection *connection, uint64_t now_ms) {
  connection->entered_ms = now_ms;
  CHECK(!connection->entered);
  connection->entered = true;
}

/* Ends a call from the owner; the counterpart of `enter`. */
static void leave(struct http_connection *connection) {
  connection->framing->settle(connection);
  count_memory(connection);
  connection->entered = false;
}

struct http_connection *http_connection_create(const struct http_handler *handler, const struct http_limits *limits,
                                               int refusal, uint64_t now_ms) {
  struct http_connection *connection = xcalloc(1, sizeof *connection);
  connection->handler = handler;
  connection->limits = limits;
  connection->request_limits = limits;
  connection->refusal = refusal;
  connection->member = "";
  connection->client_name = "";
  connection->entered_ms = now_ms;
  connection->memory = limits->memory;
  list_init(&connection->body_claim.link);
  connection->body_claim.share = &connection->memory_share;
  list_init(&connection->response_claim.link);
  connection->response_claim.share = &connection->memory_share;
  connection->response_claim.granted = on_response_granted;
  http_usage_add_connection(&connection->usage, limits->usage, refusal != 0);
  connection->framing = &http_framing_1;
  connection->framing->open(connection);
  return connection;
}

void http_connection_refuse(struct http_connection *connection, int refusal) {
  CHECK(connection->refusal == 0);
  connection->refusal = refusal;
  http_usage_reserve_connection(&connection->usage);
}

void http_connection_destroy(struct http_connection *connection) {
  if (connection == NULL) return;
  CHECK(!connection->entered);
  connection->entered = true; /* the owner must not be called any more */
  connection->framing->close(connection);
  if (connection->handler->notes != NULL) connection->handler->notes->close(connection->note);
  const struct disconnect_hook *hook = &connection->disconnect;
  if (hook->run != NULL) hook->run(hook->context, hook->tag);
  http_usage_remove_connection(&connection->usage);
  connection_leave_memory(connection);
  buffer_deinit(&connection->output);
  free(connection);
}

/* Until the preface is complete, its bytes are also the beginning of a request in HTTP/1.1. */
static void choose_framing(struct http_connection *connection, struct bytes in) {
  size_t seen = connection->preface_bytes, len = in.len < PREFACE_BYTES - seen ? in.len : PREFACE_BYTES - seen;
  bool matches = bytes_equal(bytes_make(in.data, len), bytes_make(preface + seen, len));
  connection->preface_bytes = matches ? seen + len : PREFACE_BYTES;
  if (!matches || seen + len < PREFACE_BYTES || connection->closing) return;
  connection->framing->close(connection);
  connection->framing = &http_framing_2;
  connection->framing->open(connection);
  connection->framing->feed(connection, bytes_make(preface, seen));
}

void http_connection_feed(struct http_connection *connection, struct bytes in, uint64_t now_ms) {
  enter(connection, now_ms);
  connection->received_ms = now_ms;
  connection->receiving_until_ms = earlier(later(connection->receiving_until_ms, now_ms - earlier(now_ms, ARREARS_MS)) +
                                               in.len / HTTP_BYTES_PER_MS_MIN,
                                           now_ms + connection->request_limits->request_timeout_ms);
  if (connection->preface_bytes < PREFACE_BYTES) choose_framing(connection, in);
  connection->framing->feed(connection, in);
  leave(connection);
}

void http_connection_end(struct http_connection *connection, uint64_t now_ms) {
  enter(connection, now_ms);
  connection->input_ended = true;
  connection->framing->end(connection);
  leave(connection);
}

bool http_connection_resume(struct http_connection *connection, uint64_t now_ms) {
  enter(connection, now_ms);
  bool has_work = http_connection_wants_resume(connection);
  if (has_work) connection->framing->resume(connection);
  connection->has_reply = false;
  leave(connection);
  return has_work;
}

uint64_t http_connection_deadline_ms(const struct http_connection *connection) {
  return connection->framing->deadline_ms(connection);
}

void http_connection_tick(struct http_connection *connection, uint64_t now_ms) {
  if (http_connection_deadline_ms(connection) > now_ms) return;
  enter(connection, now_ms);
  connection->framing->tick(connection);
  leave(connection);
}

void http_connection_drain(struct http_connection *connection) {
  if (connection->closing) return;
  connection->closing = true;
  connection->framing->drain(connection);
}

bool http_connection_wants_input(const struct http_connection *connection) {
  return !connection->input_ended && connection->framing->wants_input(connection);
}

size_t http_connection_read_bytes(const struct http_connection *connection) {
  return connection->framing->read_bytes(connection);
}

bool http_connection_wants_resume(const struct http_connection *connection) {
  return !connection->failed && connection->framing->wants_resume(connection);
}

bool http_connection_finished(const struct http_connection *connection) {
  return connection->closing && unsent_bytes(connection) == 0 && connection->framing->is_done(connection);
}

bool http_connection_is_idle(const struct http_connection *connection) {
  return unsent_bytes(connection) == 0 && connection->framing->is_idle(connection);
}

bool http_connection_only_watches(const struct http_connection *connection) {
  return connection->watches > 0 && !connection->has_reply &&
         connection->watches == http_connection_inflight(connection);
}

struct bytes http_connection_output(const struct http_connection *connection) {
  if (connection->output.len == 0) return (struct bytes){0};
  return bytes_make(connection->output.data + connection->output_sent, unsent_bytes(connection));
}

void http_connection_sent(struct http_connection *connection, size_t len) {
  CHECK(len <= unsent_bytes(connection));
  connection->output_sent += len;
  if (unsent_bytes(connection) == 0) {
    buffer_shrink(&connection->output, connection->watches > 0 ? 0 : KEEP_BYTES); /* a watcher mostly waits */
    connection->output_sent = 0;
  } else if (connection->output_sent > connection->output.len / 2) {
    /* Compacting is cheap now, because fewer bytes remain than were sent. */
    buffer_consume(&connection->output, connection->output_sent);
    connection->output_sent = 0;
  }
  if (connection->memory_share.bytes > 0)
    count_memory(connection);
  else
    connection_count_unread(connection);
}

bool http_connection_failed(const struct http_connection *connection) {
  return connection->failed;
}

bool http_connection_is_member(const struct http_connection *connection) {
  return connection->request_limits->is_member;
}

bool http_connection_is_from_node(const struct http_connection *connection) {
  return connection->request_limits->is_member || connection->usage.sender == HTTP_SENDER_FORWARDER;
}

bool http_connection_is_throttled(const struct http_connection *connection, uint64_t now_ms) {
  if (now_ms < connection->throttled_until_ms) return true;
  return !connection->request_limits->is_member && http_usage_is_throttled(&connection->usage, now_ms);
}

uint32_t http_connection_client(const struct http_connection *connection) {
  return http_account_client(&connection->usage.account);
}

void http_connection_set_common_headers(struct http_connection *connection, struct http_common_headers *headers) {
  connection->common_headers = headers;
}

void http_connection_set_encrypted(struct http_connection *connection, const char *member, const char *client_name) {
  connection->encrypted = true;
  connection->member = member;
  connection->client_name = client_name;
}

void http_connection_set_client(struct http_connection *connection, struct bytes address, uint32_t client) {
  const struct http_handler *handler = connection->handler;
  if (handler->notes != NULL) connection->note = handler->notes->open(handler->context, address);
  connection->address = address;
  connection->usage.account.address = client;
  connection->memory_share.client = client;
}

size_t http_connection_inflight(const struct http_connection *connection) {
  size_t count = 0;
  for (size_t effect = 0; effect < HTTP_EFFECTS_COUNT; effect++)
    count += connection->inflight[effect];
  return count;
}

void http_connection_on_ready(struct http_connection *connection, void (*ready)(void *context), void *context) {
  connection->ready = ready;
  connection->ready_context = context;
}
