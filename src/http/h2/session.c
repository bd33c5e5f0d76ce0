#include "base/check.h"
#include "base/machine.h"
#include "base/memory_limit.h"
#include "http/h2/internal.h"

#include <stdlib.h>

enum {
  CONNECTION_WINDOW_BYTES = 1 << 24, /* is renewed at once; the windows of the streams are the limit */
  READ_BYTES = 16384,                /* a request can have as few as 15 bytes */
  THROTTLED_READ_BYTES = 1024,
  QUEUED_FRAMES_MAX = 16,     /* in nghttp2, behind a full `output`; nobody counts their memory, so reading pauses */
  LIBRARY_STREAM_BYTES = 512, /* about what nghttp2 and the exchange need for a stream */
  LIBRARY_SESSION_BYTES = 14 << 10, /* about what nghttp2 uses of its memory for a connection */
  FRAME_BUFFER_BYTES = 16384,
  TABLE_FACTOR = 3, /* a table of header fields needs this many times its nominal size */
  SERVED_MAX = 512, /* streams in one call */
  SERVED_PER_CLOCK = 8,
  SERVING_US = 1000,
  LINGER_MS = 2000, /* for how long the rest of an answered request is dropped */
  FAREWELL_MS = 500 /* the longest time between the two GOAWAYs */
};

/* ---- streams ---- */

void h2_make_ready(struct h2_stream *stream) {
  list_remove(&stream->ready_link);
  list_push_back(&stream->connection->h2->ready, &stream->ready_link);
  wake_owner(stream->connection);
}

struct piecewise *h2_paused(const struct h2_stream *stream) {
  if (list_empty(&stream->exchanges)) return NULL;
  struct piecewise *pieces = ((struct http_exchange *)stream->exchanges.next)->pieces;
  return pieces != NULL && pieces->is_paused ? pieces : NULL;
}

void h2_wake(struct h2_stream *stream) {
  struct piecewise *paused = h2_paused(stream);
  if (paused != NULL) paused->is_paused = false;
  h2_make_ready(stream);
}

static void wake_streams(struct http_connection *connection) {
  struct list *streams = &connection->h2->streams;
  for (struct list *link = streams->next; link != streams; link = link->next)
    h2_wake((struct h2_stream *)link);
}

static void free_stream(struct h2 *h2, struct h2_stream *stream) {
  stream->is_closed = true;
  h2_reset(stream, NGHTTP2_NO_ERROR);
  h2->bytes -= stream->counted_bytes;
  h2->active_ms = stream->connection->entered_ms;
  list_remove(&stream->link);
  list_remove(&stream->ready_link);
  list_remove(&stream->blocked_link);
  h2_head_deinit(&stream->head);
  buffer_deinit(&stream->trailers);
  http_block_give(stream);
}

void h2_update(struct h2_stream *stream) {
  struct h2 *h2 = stream->connection->h2;
  size_t bytes = sizeof *stream + LIBRARY_STREAM_BYTES + stream->head.text.capacity + stream->head.headers.capacity +
                 (stream->granted_bytes == 0 ? stream->body.capacity : 0);
  bytes += stream->messages_bytes;
  h2->bytes += bytes - stream->counted_bytes;
  stream->counted_bytes = bytes;
  h2_note_deadlines(stream);
}

/* ---- the end of a connection (RFC 9113, section 6.8) ----
 *
 * The first GOAWAY refuses nothing, but makes the client send new requests on another connection. When the client has
 * answered a ping behind it, no request is on its way any more, and the last GOAWAY follows. */

static void say_first_goaway(struct h2 *h2) {
  if (h2->goaway != GOAWAY_NONE) return;
  h2->goaway = GOAWAY_FIRST_QUEUED;
  h2->needs_writing = true;
  nghttp2_submit_shutdown_notice(h2->session);
}

static void say_last_goaway(struct http_connection *connection) {
  struct h2 *h2 = connection->h2;
  if (connection->failed || h2->goaway == GOAWAY_LAST) return;
  h2->goaway = GOAWAY_LAST;
  h2->last_goaway_ms = UINT64_MAX;
  h2->needs_writing = true;
  nghttp2_submit_goaway(h2->session, NGHTTP2_FLAG_NONE, nghttp2_session_get_last_proc_stream_id(h2->session),
                        NGHTTP2_NO_ERROR, NULL, 0);
  wake_streams(connection);
}

static void drain(struct http_connection *connection) {
  if (connection->failed) return;
  connection->h2->is_draining = connection->h2->needs_writing = true;
  say_first_goaway(connection->h2);
  wake_streams(connection);
}

/* A connection that closes because its client is refused, or has ended its input, waits for no further request. */
static void continue_closing(struct http_connection *connection) {
  struct h2 *h2 = connection->h2;
  if (!h2->is_draining || connection->input_ended || h2->goaway == GOAWAY_CONFIRMED) {
    say_last_goaway(connection);
  } else if (h2->goaway == GOAWAY_FIRST_SENT) { /* in the queue of nghttp2, the ping would overtake the GOAWAY */
    h2->goaway = GOAWAY_PINGED;
    h2->last_goaway_ms = connection->entered_ms + FAREWELL_MS;
    h2->needs_writing = true;
    nghttp2_submit_ping(h2->session, NGHTTP2_FLAG_NONE, NULL);
  }
}

static uint64_t idle_deadline_ms(const struct http_connection *connection) {
  const struct http_limits *limits = connection->limits;
  const struct h2 *h2 = connection->h2;
  if (connection->closing || !list_empty(&h2->streams)) return UINT64_MAX;
  if (connection->refusal != 0) return h2->active_ms + limits->request_timeout_ms;
  return later(h2->active_ms, connection->received_ms) + limits->idle_timeout_ms;
}

static uint64_t deadline_ms(const struct http_connection *connection) {
  const struct h2 *h2 = connection->h2;
  uint64_t frame_due_ms = earlier(h2->last_goaway_ms, h2->pings.probe_due_ms);
  return earlier(frame_due_ms, list_empty(&h2->streams) ? idle_deadline_ms(connection) : h2->due_ms);
}

static void tick(struct http_connection *connection) {
  if (pings_tick(&connection->h2->pings, connection->entered_ms)) connection->h2->needs_writing = true;
  if (connection->h2->last_goaway_ms <= connection->entered_ms) say_last_goaway(connection);
  if (idle_deadline_ms(connection) <= connection->entered_ms) http_connection_drain(connection);
  h2_tick_streams(connection);
}

/* ---- the callbacks of nghttp2 ---- */

static void *on_malloc(size_t bytes, void *context) {
  (void)context;
  return http_block_take(bytes);
}

static void on_free(void *block, void *context) {
  (void)context;
  http_block_give(block);
}

static void *on_calloc(size_t count, size_t bytes, void *context) {
  (void)context;
  return xcalloc(count, bytes);
}

static void *on_realloc(void *block, size_t bytes, void *context) {
  (void)context;
  void *result = xrealloc(block, bytes);
  /* Bodies bypass the session's buffer for frames (h2_write_data), so most of its pages are never needed. */
  if (block == NULL && bytes >= FRAME_BUFFER_BYTES) memory_discard(result, bytes);
  return result;
}

static int on_begin_frame(nghttp2_session *session, const nghttp2_frame_hd *frame, void *context) {
  struct h2 *h2 = ((struct http_connection *)context)->h2;
  (void)session, (void)frame;
  flood_count(&h2->flood, FLOOD_FRAME, 1);
  return 0;
}

static int on_begin_headers(nghttp2_session *session, const nghttp2_frame *frame, void *context) {
  struct http_connection *connection = context;
  connection->h2->in_head = NULL;
  if (frame->hd.type != NGHTTP2_HEADERS || frame->headers.cat != NGHTTP2_HCAT_REQUEST)
    return 0;                                          /* trailers are dropped */
  if (connection->h2->goaway == GOAWAY_LAST) return 0; /* it is still queued, and lets the client repeat this */
  struct h2_stream *stream = http_block_take(sizeof *stream);
  *stream = (struct h2_stream){.connection = connection,
                               .id = frame->hd.stream_id,
                               .begun_ms = connection->entered_ms,
                               .body_since_ms = connection->entered_ms};
  list_push_back(&connection->h2->streams, &stream->link);
  list_push_back(&connection->h2->ready, &stream->ready_link);
  list_init(&stream->blocked_link);
  list_init(&stream->claim_link);
  list_init(&stream->exchanges);
  list_init(&stream->steps);
  connection->h2->in_head = stream;
  /* Incremental streams take turns, frame by frame (RFC 9218). Otherwise the oldest one would send all that it has. */
  nghttp2_extpri priority = {.urgency = NGHTTP2_EXTPRI_DEFAULT_URGENCY, .inc = 1};
  nghttp2_session_change_extpri_stream_priority(session, stream->id, &priority, 1);
  return nghttp2_session_set_stream_user_data(session, stream->id, stream);
}

static int on_header(nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name, size_t name_bytes,
                     const uint8_t *value, size_t value_bytes, uint8_t flags, void *context) {
  struct h2_stream *stream = ((struct http_connection *)context)->h2->in_head;
  (void)session, (void)frame, (void)flags;
  if (stream != NULL) h2_head_add(&stream->head, bytes_make(name, name_bytes), bytes_make(value, value_bytes));
  return 0;
}

static int on_data(nghttp2_session *session, uint8_t flags, int32_t id, const uint8_t *data, size_t len,
                   void *context) {
  struct h2_stream *stream = nghttp2_session_get_stream_user_data(session, id);
  (void)flags;
  if (stream != NULL && stream->request != REQUEST_TAKEN) {
    flood_count(&((struct http_connection *)context)->h2->flood, FLOOD_BODY_BYTE, len);
    http_block_reserve(&stream->body, len);
    buffer_append(&stream->body, data, len);
  }
  return nghttp2_session_consume_connection(session, len);
}

/* Our settings have shrunk the windows. A stream of messages may have consumed all of its new window already. */
static void renew_windows(struct h2 *h2) {
  for (struct list *link = h2->streams.next; link != &h2->streams; link = link->next)
    nghttp2_session_consume_stream(h2->session, ((struct h2_stream *)link)->id, 0);
}

/* Whether a cancellation arrives before the response is a matter of timing, and the work was wasted in both cases. But a
 * client may close a finished call with NO_ERROR. */
static void count_reset(struct h2 *h2, const nghttp2_rst_stream *reset) {
  if (nghttp2_session_get_stream_user_data(h2->session, reset->hd.stream_id) != NULL)
    flood_count(&h2->flood, FLOOD_RESET, 1);
  else if (reset->error_code != NGHTTP2_NO_ERROR)
    flood_count(&h2->flood, FLOOD_LATE_RESET, 1);
}

static int on_frame(nghttp2_session *session, const nghttp2_frame *frame, void *context) {
  const struct http_connection *connection = context;
  struct h2 *h2 = connection->h2;
  if (frame->hd.type == NGHTTP2_PING && (frame->hd.flags & NGHTTP2_FLAG_ACK) == 0)
    return pings_receive(&h2->pings, &frame->ping, connection->entered_ms) ? 0 : NGHTTP2_ERR_CALLBACK_FAILURE;
  if (frame->hd.type == NGHTTP2_SETTINGS && (frame->hd.flags & NGHTTP2_FLAG_ACK) != 0) renew_windows(h2);
  if (frame->hd.type == NGHTTP2_RST_STREAM) count_reset(h2, &frame->rst_stream);
  if (frame->hd.type == NGHTTP2_PING && h2->goaway == GOAWAY_PINGED) h2->goaway = GOAWAY_CONFIRMED;
  if (frame->hd.type != NGHTTP2_HEADERS && frame->hd.type != NGHTTP2_DATA) return 0;
  struct h2_stream *stream = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);
  if (stream == NULL) return 0;
  if (stream == h2->in_head && stream->request == REQUEST_IN_HEAD) {
    h2_head_finish(&stream->head);
    stream->request = REQUEST_NEW;
    flood_count(&h2->flood, FLOOD_HEAD_KIB, stream->head.text.len >> 10);
    h2_update(stream); /* a few bytes can stand for a large head */
  }
  h2->in_head = NULL;
  if ((frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0) stream->has_ended = true;
  h2_wake(stream);
  return 0;
}

/* The response is complete before the request. A reset tells the client to stop sending (RFC 9113, section 8.1). But curl
 * 7.88 then drops the response, so only gRPC gets the reset at once. */
static void end_early(nghttp2_session *session, struct h2_stream *stream) {
  if (stream->head.is_grpc) {
    nghttp2_submit_rst_stream(session, NGHTTP2_FLAG_NONE, stream->id, NGHTTP2_NO_ERROR);
    return;
  }
  nghttp2_session_set_local_window_size(session, NGHTTP2_FLAG_NONE, stream->id, BODY_BYTES_CAP);
  stream->reset_at_ms = stream->connection->entered_ms + LINGER_MS;
  h2_update(stream);
}

static int on_frame_sent(nghttp2_session *session, const nghttp2_frame *frame, void *context) {
  struct h2 *h2 = ((struct http_connection *)context)->h2;
  if (frame->hd.type == NGHTTP2_RST_STREAM && frame->rst_stream.error_code != NGHTTP2_NO_ERROR)
    flood_count(&h2->flood, FLOOD_RESET, 1);
  if (frame->hd.type == NGHTTP2_GOAWAY && h2->goaway == GOAWAY_FIRST_QUEUED) h2->goaway = GOAWAY_FIRST_SENT;
  if (frame->hd.type != NGHTTP2_HEADERS && frame->hd.type != NGHTTP2_DATA) return 0;
  flood_count(&h2->flood, FLOOD_SENT_FRAME, 1);
  if (frame->hd.type == NGHTTP2_DATA) pings_count_data(&h2->pings, frame->hd.length);
  if ((frame->hd.flags & NGHTTP2_FLAG_END_STREAM) == 0) return 0;
  struct h2_stream *stream = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);
  flood_count(&h2->flood, FLOOD_RESPONSE, 1);
  if (stream->exceeds_quota) flood_count(&h2->flood, FLOOD_REFUSAL, 1);
  if (nghttp2_session_get_stream_remote_close(session, frame->hd.stream_id) == 0) end_early(session, stream);
  return 0;
}

/* A head that cannot be sent would leave its stream open for ever. */
static int on_frame_not_sent(nghttp2_session *session, const nghttp2_frame *frame, int error, void *context) {
  (void)context;
  if (frame->hd.type == NGHTTP2_HEADERS && error == NGHTTP2_ERR_FRAME_SIZE_ERROR)
    nghttp2_submit_rst_stream(session, NGHTTP2_FLAG_NONE, frame->hd.stream_id, NGHTTP2_INTERNAL_ERROR);
  return 0;
}

static int on_stream_close(nghttp2_session *session, int32_t id, uint32_t error, void *context) {
  struct h2 *h2 = ((struct http_connection *)context)->h2;
  struct h2_stream *stream = nghttp2_session_get_stream_user_data(session, id);
  (void)error;
  if (stream == NULL) return 0;
  if (h2->in_head == stream) h2->in_head = NULL;
  stream->is_closed = true;
  if (stream->exchanges_count == 0)
    free_stream(h2, stream);
  else
    h2_make_ready(stream); /* the handler must not run here */
  return 0;
}

/* ---- the framing ---- */

static void open_framing(struct http_connection *connection) {
  static const nghttp2_settings_entry settings[] = {{NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, H2_STREAMS_MAX},
                                                    {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, H2_WINDOW_BYTES},
                                                    {NGHTTP2_SETTINGS_NO_RFC7540_PRIORITIES, 1}};
  struct h2 *h2 = connection->h2 = xcalloc(1, sizeof *h2);
  nghttp2_session_callbacks *callbacks = NULL;
  nghttp2_option *options = NULL;
  nghttp2_mem allocator = {NULL, on_malloc, on_free, on_calloc, on_realloc};
  list_init(&h2->streams);
  list_init(&h2->ready);
  list_init(&h2->blocked);
  list_init(&h2->claimants);
  h2->session_bytes = sizeof *h2 + LIBRARY_SESSION_BYTES;
  if (machine_current() == NULL && memory_limit_counts_mappings()) h2->session_bytes += FRAME_BUFFER_BYTES;
  h2->due_ms = h2->last_goaway_ms = UINT64_MAX;
  h2->active_ms = connection->entered_ms;
  flood_init(&h2->flood, connection->entered_ms);
  connection->body_claim.granted = h2_on_body_granted;
  CHECK(nghttp2_session_callbacks_new(&callbacks) == 0 && nghttp2_option_new(&options) == 0);
  nghttp2_session_callbacks_set_on_begin_frame_callback(callbacks, on_begin_frame);
  nghttp2_session_callbacks_set_on_begin_headers_callback(callbacks, on_begin_headers);
  nghttp2_session_callbacks_set_on_header_callback(callbacks, on_header);
  nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, on_data);
  nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, on_frame);
  nghttp2_session_callbacks_set_on_frame_send_callback(callbacks, on_frame_sent);
  nghttp2_session_callbacks_set_on_frame_not_send_callback(callbacks, on_frame_not_sent);
  nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, on_stream_close);
  nghttp2_session_callbacks_set_send_data_callback(callbacks, h2_write_data);
  nghttp2_option_set_no_http_messaging(options, 1); /* see head.h */
  nghttp2_option_set_no_auto_ping_ack(options, 1);
  nghttp2_option_set_no_closed_streams(options, 1);
  nghttp2_option_set_no_auto_window_update(options, 1);
  nghttp2_option_set_stream_reset_rate_limit(options, UINT64_MAX, 0); /* it uses the real clock; see flood.h */
#if NGHTTP2_VERSION_NUM >= 0x014300
  /* Since 1.67, nghttp2 counts data for a reset stream as abuse. An honest client has such data on its way. */
  nghttp2_option_set_glitch_rate_limit(options, UINT64_MAX, 0);
#endif
  CHECK(nghttp2_session_server_new3(&h2->session, callbacks, connection, options, &allocator) == 0);
  nghttp2_session_callbacks_del(callbacks);
  nghttp2_option_del(options);
  pings_init(&h2->pings, h2->session);
  CHECK(nghttp2_submit_settings(h2->session, NGHTTP2_FLAG_NONE, settings, sizeof settings / sizeof *settings) == 0);
  CHECK(nghttp2_session_set_local_window_size(h2->session, NGHTTP2_FLAG_NONE, 0, CONNECTION_WINDOW_BYTES) == 0);
}

static void close_framing(struct http_connection *connection) {
  struct h2 *h2 = connection->h2;
  for (struct list *link; (link = list_pop_front(&h2->streams)) != NULL;)
    free_stream(h2, (struct h2_stream *)link);
  nghttp2_session_del(h2->session);
  free(h2);
}

static void serve_stream(struct h2 *h2, struct h2_stream *stream) {
  if (stream->is_closed) {
    free_stream(h2, stream);
    return;
  }
  if (stream->response < RESPONSE_COMPLETE) h2_take_input(stream);
  h2_make_response(stream);
  h2_update(stream);
}

/* The streams that have waited for space go first. */
static struct list *next_to_serve(const struct http_connection *connection) {
  struct h2 *h2 = connection->h2;
  if (!list_empty(&h2->blocked) && h2_has_space(connection)) return &h2->blocked;
  return list_empty(&h2->ready) ? NULL : &h2->ready;
}

static void serve_streams(struct http_connection *connection) {
  const struct http_handler *handler = connection->handler;
  uint64_t until_us = 0;
  struct list *from;
  for (int served = 0; served < SERVED_MAX && (from = next_to_serve(connection)) != NULL; served++) {
    if (served % SERVED_PER_CLOCK == 2 && handler->clock_us != NULL) {
      uint64_t now_us = handler->clock_us(handler->context);
      if (until_us == 0) until_us = now_us + SERVING_US;
      if (now_us >= until_us) break;
    }
    struct list *link = list_pop_front(from);
    serve_stream(connection->h2, from == &connection->h2->ready ? CONTAINER_OF(link, struct h2_stream, ready_link)
                                                                : CONTAINER_OF(link, struct h2_stream, blocked_link));
  }
}

static void feed(struct http_connection *connection, struct bytes in) {
  struct h2 *h2 = connection->h2;
  if (!connection->failed && nghttp2_session_mem_recv(h2->session, in.data, in.len) < 0) connection->failed = true;
  if (connection->failed) return;
  if (h2->in_head != NULL) h2_update(h2->in_head);
  /* An honest client can send faster than a throttled connection is read. A new connection frees it of its backlog. */
  if (flood_judge(&h2->flood, connection->entered_ms)) say_first_goaway(h2);
  connection->throttled_until_ms = h2->flood.until_ms;
  if (nghttp2_session_want_write(h2->session) != 0) h2->needs_writing = true;
  serve_streams(connection);
}

static void write_frames(struct http_connection *connection) {
  struct h2 *h2 = connection->h2;
  h2->made_bytes = 0;
  while (h2->needs_writing && unsent_bytes(connection) < H2_OUTPUT_BYTES) {
    const uint8_t *frame;
    ssize_t bytes = nghttp2_session_mem_send(h2->session, &frame);
    if (bytes > 0) buffer_append(&connection->output, frame, (size_t)bytes);
    if (bytes < 0) connection->failed = true;
    if (bytes <= 0 && unsent_bytes(connection) < H2_OUTPUT_BYTES) h2->needs_writing = false;
  }
}

static void resume(struct http_connection *connection) {
  serve_streams(connection);
  write_frames(connection);
  connection->response_granted = false;
}

static void end(struct http_connection *connection) {
  struct list *streams = &connection->h2->streams;
  connection->closing = true;
  for (struct list *link = streams->next; link != streams; link = link->next)
    if (!((struct h2_stream *)link)->has_ended) h2_reset((struct h2_stream *)link, NGHTTP2_INTERNAL_ERROR);
  wake_streams(connection);
}

static bool is_done(const struct http_connection *connection) {
  return !connection->h2->needs_writing && nghttp2_session_want_read(connection->h2->session) == 0;
}

static void settle(struct http_connection *connection) {
  h2_claim_bodies(connection);
  if (is_done(connection))
    connection->closing = true; /* after a GOAWAY of either side */
  else if (connection->closing)
    continue_closing(connection);
}

static bool wants_input(const struct http_connection *connection) {
  return unsent_bytes(connection) < H2_OUTPUT_BYTES ||
         nghttp2_session_get_outbound_queue_size(connection->h2->session) < QUEUED_FRAMES_MAX;
}

static bool wants_resume(const struct http_connection *connection) {
  return next_to_serve(connection) != NULL || connection->response_granted ||
         (connection->h2->needs_writing && unsent_bytes(connection) < H2_OUTPUT_BYTES);
}

/* A stream of messages is idle between them. */
static bool is_idle(const struct http_connection *connection) {
  const struct h2 *h2 = connection->h2;
  return http_connection_inflight(connection) == 0 && h2->unsent_bytes == 0 && h2->granted_bytes == 0 &&
         !wants_resume(connection);
}

static size_t read_bytes(const struct http_connection *connection) {
  if (http_connection_is_throttled(connection, connection->entered_ms)) return THROTTLED_READ_BYTES;
  if (connection->h2->granted_bytes > 0) return HTTP_STEP_BYTES;
  return connection_is_memory_short(connection) ? SHORT_READ_BYTES : READ_BYTES;
}

static size_t memory(const struct http_connection *connection) {
  return connection->h2->bytes;
}

static size_t unread_memory(const struct http_connection *connection) {
  return connection->h2->unsent_memory;
}

static size_t state_memory(const struct http_connection *connection) {
  const struct h2 *h2 = connection->h2;
  return h2->session_bytes + TABLE_FACTOR * (nghttp2_session_get_hd_inflate_dynamic_table_size(h2->session) +
                                             nghttp2_session_get_hd_deflate_dynamic_table_size(h2->session));
}

static size_t counted_memory(const struct http_connection *connection) {
  const struct h2 *h2 = connection->h2;
  size_t bytes = h2->bytes + http_memory_counted(connection->memory, h2->granted_bytes);
  if (list_empty(&connection->body_claim.link)) return bytes;
  /* A claim must not wait for the memory of its own stream. */
  return bytes - CONTAINER_OF(h2->claimants.next, struct h2_stream, claim_link)->counted_bytes;
}

static void wake(struct http_exchange *exchange) {
  if (exchange->step != NULL && list_empty(&exchange->step_link))
    list_push_back(&exchange->h2->steps, &exchange->step_link);
  h2_make_ready(exchange->h2);
}

static bool has_request(const struct http_exchange *exchange) {
  return !exchange->h2->has_dropped_body;
}

const struct http_framing http_framing_2 = {
    .open = open_framing,
    .close = close_framing,
    .feed = feed,
    .end = end,
    .resume = resume,
    .tick = tick,
    .drain = drain,
    .settle = settle,
    .deadline_ms = deadline_ms,
    .wants_input = wants_input,
    .wants_resume = wants_resume,
    .is_done = is_done,
    .is_idle = is_idle,
    .read_bytes = read_bytes,
    .memory = memory,
    .unread_memory = unread_memory,
    .state_memory = state_memory,
    .counted_memory = counted_memory,
    .reply = h2_reply,
    .wait_for_space = h2_wait_for_space,
    .wake = wake,
    .has_request = has_request,
};
