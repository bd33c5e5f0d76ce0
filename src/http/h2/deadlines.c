/* The deadlines of streams; UINT64_MAX stands for none. The streams of a connection share one link, so a stream is too
 * slow only if its connection is. */
#include "http/h2/internal.h"

#include "base/time_units.h"

enum { RECHECK_MS = 1000 };

/* A body that waits for memory holds its first window, and many of them could fill the memory that they wait for. So a
 * connection that gets no memory soon gives up all bodies but its first one. */
static uint64_t claim_deadline_ms(const struct h2_stream *stream) {
  const struct http_connection *connection = stream->connection;
  const struct h2 *h2 = connection->h2;
  uint64_t since_ms = later(stream->body_since_ms, h2->granted_bytes > 0 ? connection->entered_ms : h2->granted_ms);
  bool is_first = h2->claimants.next == &stream->claim_link;
  return earlier(stream->body_since_ms + connection->limits->idle_timeout_ms,
                 is_first ? UINT64_MAX : since_ms + connection->limits->request_timeout_ms);
}

static uint64_t request_deadline_ms(const struct h2_stream *stream) {
  if (stream->request == REQUEST_TAKEN || stream->has_ended || stream->body_since_ms == UINT64_MAX) return UINT64_MAX;
  if (!list_empty(&stream->claim_link)) return claim_deadline_ms(stream);
  return connection_request_deadline_ms(stream->connection, stream->body_since_ms, stream->body.len);
}

/* Before the first message of HTTP_INPUT_EACH, the token is not checked, and no quota counts the stream. */
static uint64_t first_message_deadline_ms(const struct h2_stream *stream, bool is_urgent) {
  const struct http_limits *limits = stream->connection->limits;
  if (stream->request != REQUEST_MESSAGES || stream->was_handled) return UINT64_MAX;
  return stream->begun_ms + earlier(limits->idle_timeout_ms, is_urgent ? limits->request_timeout_ms : UINT64_MAX);
}

/* The client must read some of the response. While others wait for the memory, it must keep a minimum speed. */
static uint64_t reading_deadline_ms(const struct h2_stream *stream, bool is_urgent) {
  const struct http_limits *limits = stream->connection->limits;
  if ((h2_unsent(stream) == 0 && stream->response != RESPONSE_COMPLETE) || stream->moved_ms == UINT64_MAX)
    return UINT64_MAX;
  return earlier(stream->moved_ms + limits->idle_timeout_ms,
                 is_urgent ? stream->paced_ms + limits->request_timeout_ms : UINT64_MAX);
}

static void start_reading_clocks(struct h2_stream *stream) {
  const struct http_connection *connection = stream->connection;
  if (stream->moved_ms == UINT64_MAX) stream->moved_ms = stream->paced_ms = connection->entered_ms;
  if (connection->h2->paced_ms == UINT64_MAX) connection->h2->paced_ms = connection->entered_ms;
}

void h2_note_reading(struct h2_stream *stream, size_t bytes) {
  struct h2 *h2 = stream->connection->h2;
  uint64_t now_ms = stream->connection->entered_ms, earned_ms = bytes / HTTP_BYTES_PER_MS_MIN;
  start_reading_clocks(stream);
  stream->moved_ms = h2->moved_ms = now_ms;
  stream->paced_ms = earlier(stream->paced_ms + earned_ms, now_ms);
  /* Small responses pass a congestion, so they do not show that it is clearing. */
  if (h2_unsent(stream) > 0 || bytes >= HTTP_SMALL_BYTES) h2->paced_ms = earlier(h2->paced_ms + earned_ms, now_ms);
}

/* The time of the loop is rounded down, and stands still during a turn. A call that counted from it would end early. */
static void start_call_timeout(struct h2_stream *stream) {
  const struct http_handler *handler = stream->connection->handler;
  uint64_t now_ms = handler->clock_us != NULL ? (handler->clock_us(handler->context) + US_PER_MS - 1) / US_PER_MS : 0;
  stream->call_until_ms = (now_ms > stream->begun_ms ? now_ms : stream->begun_ms) + stream->head.timeout_ms;
}

static uint64_t call_deadline_ms(const struct h2_stream *stream) {
  return stream->call_until_ms != 0 && stream->response < RESPONSE_COMPLETE ? stream->call_until_ms : UINT64_MAX;
}

void h2_note_deadlines(struct h2_stream *stream) {
  const struct http_connection *connection = stream->connection;
  struct h2 *h2 = connection->h2;
  const struct piecewise *paused = h2_paused(stream);
  start_reading_clocks(stream);
  if (stream->call_until_ms == 0 && stream->head.is_grpc && stream->head.timeout_ms != UINT64_MAX)
    start_call_timeout(stream);
  uint64_t urgent_ms = earlier(reading_deadline_ms(stream, true), first_message_deadline_ms(stream, true));
  if (urgent_ms <= connection->entered_ms) urgent_ms = connection->entered_ms + RECHECK_MS; /* it can become urgent */
  h2->due_ms = earlier(earlier(h2->due_ms, urgent_ms), earlier(request_deadline_ms(stream), call_deadline_ms(stream)));
  if (stream->reset_at_ms != 0) h2->due_ms = earlier(h2->due_ms, stream->reset_at_ms);
  if (paused != NULL) h2->due_ms = earlier(h2->due_ms, paused->wake_at_ms);
}

/* Returns whether the client keeps a window closed for too long. A full socket is for the owner to judge. */
static bool is_stalled(const struct h2_stream *stream, bool is_urgent) {
  const struct http_connection *connection = stream->connection;
  const struct h2 *h2 = connection->h2;
  uint64_t now_ms = connection->entered_ms;
  if (reading_deadline_ms(stream, is_urgent) > now_ms) return false;
  bool is_silent = reading_deadline_ms(stream, false) <= now_ms;
  bool is_slow =
      unsent_bytes(connection) == 0 && now_ms - earlier(h2->paced_ms, now_ms) >= connection->limits->request_timeout_ms;
  if (nghttp2_session_get_stream_remote_window_size(h2->session, stream->id) <= 0) return is_silent || is_slow;
  if (nghttp2_session_get_remote_window_size(h2->session) > 0) return false;
  return (is_silent && h2->moved_ms + connection->limits->idle_timeout_ms <= now_ms) ||
         (is_slow && connection_is_memory_short(connection));
}

static void tick_stream(struct h2_stream *stream, bool is_urgent) {
  struct http_connection *connection = stream->connection;
  const struct piecewise *paused = h2_paused(stream);
  uint64_t now_ms = connection->entered_ms;
  char text[REFUSAL_TEXT_MAX];
  if (is_stalled(stream, is_urgent)) {
    h2_reset(stream, NGHTTP2_INTERNAL_ERROR);
  } else if (stream->reset_at_ms != 0 && stream->reset_at_ms <= now_ms) {
    stream->reset_at_ms = 0;
    h2_reset(stream, NGHTTP2_NO_ERROR);
  } else if (call_deadline_ms(stream) <= now_ms) {
    /* Not DEADLINE_EXCEEDED: a client whose own timer has not fired yet would repeat the call, even a write. */
    h2_refuse(stream, 504, "the deadline of the call has passed; a write can still take effect");
  } else if (request_deadline_ms(stream) <= now_ms && stream->request == REQUEST_IN_HEAD) {
    connection->failed = true; /* no other frame can come before the rest of a head */
  } else if (first_message_deadline_ms(stream, is_urgent) <= now_ms) {
    h2_end_call(stream, GRPC_UNAVAILABLE, "the stream has not sent its first message in time; open another one");
  } else if (request_deadline_ms(stream) <= now_ms && !list_empty(&stream->claim_link)) {
    h2_refuse(stream, 503, H2_NO_MEMORY);
  } else if (request_deadline_ms(stream) <= now_ms) {
    connection_explain_timeout(connection, text);
    h2_refuse(stream, 408, text);
  } else if (paused != NULL && paused->wake_at_ms <= now_ms) {
    h2_wake(stream);
  }
  h2_update(stream);
}

void h2_tick_streams(struct http_connection *connection) {
  struct h2 *h2 = connection->h2;
  bool is_urgent = (h2_is_congested(connection) && !list_empty(&h2->blocked)) ||
                   connection_is_memory_short(connection) || http_memory_unread(connection->memory) >= HTTP_UNREAD_MOST;
  if (!http_connection_wants_input(connection)) /* a request is not late while the node does not read */
    connection->receiving_until_ms = connection->entered_ms + connection->limits->request_timeout_ms;
  h2->due_ms = UINT64_MAX;
  for (struct list *link = h2->streams.next; link != &h2->streams; link = link->next)
    tick_stream((struct h2_stream *)link, is_urgent);
}
