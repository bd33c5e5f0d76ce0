#include "base/check.h"
#include "base/thresholds.h"
#include "http/h2/internal.h"

#include <stdio.h>

enum { CONGESTED_DIVISOR = 8 }; /* the unsent bytes of a connection can have this fraction of the memory */
enum { KEEPING_DIVISOR = 8 };   /* see keeps_body */
enum { REST_DIVISOR = 4, FRAME_HEAD_BYTES = 9 };

static const struct bytes no_bytes;

/* ---- header fields ---- */

#define CONSTANT_FIELD(name, value)                                                                                    \
  {                                                                                                                    \
    (uint8_t *)(name), (uint8_t *)(value), sizeof(name) - 1, sizeof(value) - 1,                                        \
        NGHTTP2_NV_FLAG_NO_COPY_NAME | NGHTTP2_NV_FLAG_NO_COPY_VALUE                                                   \
  }

static const nghttp2_nv grpc_head[] = {CONSTANT_FIELD(":status", "200"), CONSTANT_FIELD("content-type", GRPC_TYPE)};
static const nghttp2_nv grpc_success = CONSTANT_FIELD("grpc-status", "0");

/* `fields` has nghttp2_nv. nghttp2 copies them, and turns the names to lower case. */
static void add_field(struct buffer *fields, struct bytes name, struct bytes value) {
  nghttp2_nv field = {(uint8_t *)name.data, (uint8_t *)value.data, name.len, value.len, NGHTTP2_NV_FLAG_NONE};
  buffer_append(fields, &field, sizeof field);
}

/* Adds complete header lines, except for those with the name `omitted`. */
static void add_lines(struct buffer *fields, struct bytes lines, const char *omitted) {
  while (lines.len > 0) {
    const uint8_t *colon = memchr(lines.data, ':', lines.len), *end = memchr(lines.data, '\r', lines.len);
    CHECK(colon != NULL && end != NULL && colon < end);
    struct bytes name = bytes_make(lines.data, (size_t)(colon - lines.data));
    if (!http_text_equal(name, omitted))
      add_field(fields, name, http_trim(bytes_make(colon + 1, (size_t)(end - colon - 1))));
    lines = bytes_make(end + 2, lines.len - (size_t)(end + 2 - lines.data));
  }
}

#define FIELDS_OF(buffer) (const nghttp2_nv *)(const void *)(buffer).data, (buffer).len / sizeof(nghttp2_nv)

/* ---- passing a response to nghttp2 ---- */

static void submit_trailers(nghttp2_session *session, const struct h2_stream *stream) {
  struct buffer fields = {0};
  if (stream->trailers.len == 0) {
    nghttp2_submit_trailer(session, stream->id, &grpc_success, 1);
    return;
  }
  add_lines(&fields, buffer_view(&stream->trailers), "Content-Type");
  nghttp2_submit_trailer(session, stream->id, FIELDS_OF(fields));
  buffer_deinit(&fields);
}

static void count_unsent(struct h2_stream *stream) {
  stream->connection->h2->unsent_memory += stream->unsent.capacity - stream->counted_unsent;
  stream->counted_unsent = stream->unsent.capacity;
}

/* The limits count the unsent bytes, so a small rest must not keep a large buffer. */
static void remove_unsent(struct h2_stream *stream, size_t bytes) {
  stream->unsent_at += bytes;
  stream->connection->h2->unsent_bytes -= bytes;
  if (h2_unsent(stream) > stream->unsent.len / REST_DIVISOR) return;
  struct buffer rest = {0};
  if (h2_unsent(stream) > 0) buffer_append(&rest, stream->unsent.data + stream->unsent_at, h2_unsent(stream));
  http_block_release(&stream->unsent);
  stream->unsent = rest;
  count_unsent(stream);
  stream->unsent_at = 0;
}

/* NOLINTNEXTLINE(readability-non-const-parameter): the type of a callback of nghttp2 */
static ssize_t read_body(nghttp2_session *session, int32_t id, uint8_t *out, size_t size, uint32_t *flags,
                         nghttp2_data_source *source, void *context) {
  struct h2_stream *stream = source->ptr;
  size_t bytes = h2_unsent(stream) < size ? h2_unsent(stream) : size;
  (void)id, (void)out, (void)context;
  stream->is_deferred = bytes == 0 && stream->response != RESPONSE_COMPLETE;
  if (stream->is_deferred) return NGHTTP2_ERR_DEFERRED;
  *flags |= NGHTTP2_DATA_FLAG_NO_COPY; /* h2_write_data follows at once */
  if (bytes == h2_unsent(stream) && stream->response == RESPONSE_COMPLETE) {
    stream->response = RESPONSE_ENDED;
    *flags |= NGHTTP2_DATA_FLAG_EOF | (stream->head.is_grpc ? NGHTTP2_DATA_FLAG_NO_END_STREAM : 0);
    if (stream->head.is_grpc) submit_trailers(session, stream);
  }
  return (ssize_t)bytes;
}

int h2_write_data(nghttp2_session *session, nghttp2_frame *frame, const uint8_t *head, size_t bytes,
                  nghttp2_data_source *source, void *context) {
  struct http_connection *connection = context;
  struct h2_stream *stream = source->ptr;
  (void)session, (void)frame;
  buffer_append(&connection->output, head, FRAME_HEAD_BYTES);
  if (bytes > 0) buffer_append(&connection->output, stream->unsent.data + stream->unsent_at, bytes);
  remove_unsent(stream, bytes);
  h2_note_reading(stream, bytes);
  if (h2_unsent(stream) == 0 && stream->response != RESPONSE_ENDED) h2_make_ready(stream);
  return unsent_bytes(connection) < H2_OUTPUT_BYTES ? 0 : NGHTTP2_ERR_PAUSE;
}

static void submit_head(struct h2_stream *stream, const nghttp2_nv *fields, size_t count, bool has_body) {
  nghttp2_data_provider body = {.source.ptr = stream, .read_callback = read_body};
  stream->response = has_body ? RESPONSE_BEGUN : RESPONSE_ENDED;
  if (!stream->is_closed)
    nghttp2_submit_response(stream->connection->h2->session, stream->id, fields, count, has_body ? &body : NULL);
}

static void send_head(struct h2_stream *stream, int status, const char *content_type, struct bytes extra,
                      uint64_t length) {
  if (stream->head.is_grpc) {
    if (stream->response == RESPONSE_NONE) submit_head(stream, grpc_head, 2, true);
    return;
  }
  struct buffer fields = {0};
  char status_text[sizeof "-2147483648"], length_text[sizeof "18446744073709551615"];
  bool can_have_body = status != 204 && status != 304;
  snprintf(status_text, sizeof status_text, "%d", status);
  snprintf(length_text, sizeof length_text, "%llu", (unsigned long long)length);
  add_field(&fields, bytes_of(":status"), bytes_of(status_text));
  if (can_have_body && content_type != NULL) add_field(&fields, bytes_of("content-type"), bytes_of(content_type));
  if (can_have_body && length != HTTP_LENGTH_UNKNOWN)
    add_field(&fields, bytes_of("content-length"), bytes_of(length_text));
  add_lines(&fields, connection_common_headers(stream->connection), "");
  add_lines(&fields, extra, "");
  submit_head(stream, FIELDS_OF(fields),
              can_have_body && length > 0 && stream->head.message.method != HTTP_METHOD_HEAD);
  buffer_deinit(&fields);
}

static void send_body(struct h2_stream *stream, struct bytes part, bool is_last) {
  struct h2 *h2 = stream->connection->h2;
  h2->needs_writing = true;
  if (stream->response != RESPONSE_BEGUN) return;
  if (h2_unsent(stream) == 0) stream->moved_ms = UINT64_MAX; /* h2_update knows the time */
  if (h2->unsent_bytes == 0) h2->paced_ms = UINT64_MAX;
  if (stream->unsent_at > 0) buffer_consume(&stream->unsent, stream->unsent_at);
  stream->unsent_at = 0;
  http_block_reserve(&stream->unsent, part.len);
  buffer_append_bytes(&stream->unsent, part);
  count_unsent(stream);
  h2->unsent_bytes += part.len;
  h2->made_bytes += part.len;
  if (is_last) stream->response = RESPONSE_COMPLETE;
  if (stream->is_deferred) nghttp2_session_resume_data(h2->session, stream->id);
  stream->is_deferred = false;
}

/* Ends a call of gRPC with stream->trailers. Without a message, the head and the trailers are one frame. */
static void send_status(struct h2_stream *stream) {
  if (stream->response == RESPONSE_NONE) {
    struct buffer fields = {0};
    buffer_append(&fields, grpc_head, sizeof grpc_head);
    add_lines(&fields, buffer_view(&stream->trailers), "Content-Type");
    submit_head(stream, FIELDS_OF(fields), false);
    buffer_deinit(&fields);
  }
  send_body(stream, no_bytes, true);
}

void h2_end_call(struct h2_stream *stream, enum grpc_code code, const char *text) {
  if (stream->response >= RESPONSE_COMPLETE) return;
  grpc_append_status(&stream->trailers, code, bytes_of(text));
  send_status(stream);
  h2_make_ready(stream);
}

void h2_send_continue(struct h2_stream *stream) {
  static const nghttp2_nv field = CONSTANT_FIELD(":status", "100");
  nghttp2_submit_headers(stream->connection->h2->session, NGHTTP2_FLAG_NONE, stream->id, NULL, &field, 1, NULL);
  stream->connection->h2->needs_writing = true;
}

/* ---- exchanges ---- */

static struct http_exchange *first_exchange(const struct h2_stream *stream) {
  return list_empty(&stream->exchanges) ? NULL : (struct http_exchange *)stream->exchanges.next;
}

static struct http_exchange *take_first(struct h2_stream *stream) {
  struct http_exchange *exchange = (struct http_exchange *)list_pop_front(&stream->exchanges);
  list_remove(&exchange->step_link);
  stream->exchanges_count--;
  stream->urgent_count -= exchange->is_urgent;
  stream->messages_bytes -= exchange->message.capacity;
  return exchange;
}

static void retire_first(struct h2_stream *stream) {
  exchange_destroy(take_first(stream));
}

static void abandon_exchanges(struct h2_stream *stream) {
  while (first_exchange(stream) != NULL)
    exchange_abandon(take_first(stream));
  h2_drop_body(stream);
}

static void send_reset(struct h2_stream *stream, uint32_t error) {
  struct h2 *h2 = stream->connection->h2;
  if (!stream->is_closed) {
    nghttp2_submit_rst_stream(h2->session, NGHTTP2_FLAG_NONE, stream->id, error);
    h2->needs_writing = true;
  }
  stream->response = RESPONSE_ENDED;
  remove_unsent(stream, h2_unsent(stream));
}

void h2_reset(struct h2_stream *stream, uint32_t error) {
  send_reset(stream, error);
  abandon_exchanges(stream);
}

static bool has_status(struct bytes lines) {
  return lines.len > 0 && memmem(lines.data, lines.len, "grpc-status: ", strlen("grpc-status: ")) != NULL;
}

static void send_whole(struct h2_stream *stream, int status, const char *content_type, struct bytes extra,
                       struct bytes body) {
  if (stream->response >= RESPONSE_COMPLETE) return;
  stream->exceeds_quota = status == 429;
  if (!stream->head.is_grpc || (status == 200 && (body.len > 0 || !has_status(extra)))) {
    send_head(stream, status, content_type, extra, body.len);
    send_body(stream, body, stream->plan.input != HTTP_INPUT_EACH);
    return;
  }
  if (status == GRPC_HTTP_MISDIRECTED) {
    send_reset(stream, NGHTTP2_REFUSED_STREAM);
    return;
  }
  if (has_status(extra))
    buffer_append_bytes(&stream->trailers, extra);
  else
    grpc_append_status(&stream->trailers, grpc_code_of_status(status),
                       bytes_make(body.data, body.len < KEEP_BYTES ? body.len : KEEP_BYTES));
  send_status(stream);
}

/* The responses to the messages of a stream keep their order, but an error ends the stream at once. */
void h2_reply(struct http_exchange *exchange, int status, const char *content_type, struct bytes extra,
              struct bytes body) {
  struct h2_stream *stream = exchange->h2;
  bool is_first = exchange == first_exchange(stream);
  if (is_first || status != 200)
    send_whole(stream, status, content_type, extra, body);
  else
    buffer_append_bytes(&exchange->held, body);
  h2_make_ready(stream);
  if (!is_first) return;
  for (retire_first(stream); (exchange = first_exchange(stream)) != NULL && exchange->answered; retire_first(stream))
    send_body(stream, buffer_view(&exchange->held), false);
}

/* ---- space ---- */

bool h2_is_congested(const struct http_connection *connection) {
  size_t bytes = connection->h2->unsent_bytes;
  if (connection->memory != NULL && bytes >= connection->memory->bytes_max / CONGESTED_DIVISOR) return true;
  return bytes >= HTTP_STEP_BYTES && bytes >= threshold(THRESHOLD_OUTPUT_BYTES_MAX);
}

bool h2_has_space(const struct http_connection *connection) {
  const size_t waiting_bytes = unsent_bytes(connection) + connection->h2->made_bytes;
  return waiting_bytes < H2_OUTPUT_BYTES && connection_may_add_output(connection, waiting_bytes) &&
         !h2_is_congested(connection) && list_empty(&connection->response_claim.link);
}

bool h2_wait_for_space(struct http_exchange *exchange) {
  const struct http_connection *connection = exchange->connection;
  if (list_empty(&connection->h2->blocked) && h2_has_space(connection) && connection_has_memory(connection))
    return false;
  h2_make_ready(exchange->h2);
  return true;
}

/* If the connection has no space for a response, makes the stream wait for it, and returns false. A stream that
 * waits already keeps its place. */
static bool find_space(struct h2_stream *stream) {
  struct http_connection *connection = stream->connection;
  if (h2_has_space(connection) && connection_claim_response(connection)) return true;
  if (list_empty(&stream->blocked_link)) list_push_back(&connection->h2->blocked, &stream->blocked_link);
  return false;
}

/* ---- responses in pieces ---- */

static void make_piece(struct h2_stream *stream, struct http_exchange *exchange) {
  struct piecewise *pieces = exchange->pieces;
  enum http_next next = exchange_next_piece(exchange, &pieces->piece);
  struct bytes piece = buffer_view(&pieces->piece), extra = buffer_view(&pieces->extra);
  bool is_last = next == HTTP_NEXT_LAST;
  if (next == HTTP_NEXT_FAILED) {
    if (stream->head.is_grpc && !pieces->begun)
      h2_refuse(stream, 504, "the node has given up the response; a write may have taken effect");
    else /* no status can follow a part of a message */
      h2_reset(stream, NGHTTP2_INTERNAL_ERROR);
    return;
  }
  if (!pieces->begun && (is_last || piece.len > 0)) exchange_report_response(exchange, pieces->status);
  if (is_last && !pieces->begun) {
    send_whole(stream, pieces->status, pieces->content_type, extra, piece);
  } else if (is_last || piece.len > 0) {
    if (!pieces->begun) send_head(stream, pieces->status, pieces->content_type, extra, pieces->length_left);
    pieces->begun = true;
    buffer_append_bytes(&stream->trailers, buffer_view(&pieces->trailers));
    send_body(stream, piece, is_last);
  }
  buffer_deinit(&pieces->piece);
  if (is_last)
    retire_first(stream);
  else if (!pieces->is_paused)
    h2_make_ready(stream);
}

static struct http_exchange *take_step(struct h2_stream *stream) {
  for (struct list *link; (link = list_pop_front(&stream->steps)) != NULL;) {
    struct http_exchange *exchange = CONTAINER_OF(link, struct http_exchange, step_link);
    if (exchange->step != NULL && !exchange->is_held) return exchange;
  }
  return NULL;
}

/* A step needs the body. An unanswered write may ask for a step later, but its body must not delay other uploads, so it
 * is kept only while the largest upload still fits the limits of one connection (h2_claim_bodies) and of one client
 * (http/quota/memory.h). */
static bool keeps_body(const struct http_exchange *exchange) {
  const struct http_connection *connection = exchange->connection;
  const struct http_memory *memory = connection->memory;
  if (exchange->step != NULL) return true;
  if (exchange->effect != HTTP_EFFECT_WRITE || exchange->pieces != NULL) return false;
  if (memory == NULL) return true;
  const size_t small_bytes = memory->bytes_max / KEEPING_DIVISOR;
  if (connection->h2->granted_bytes + connection->h2->bytes >= small_bytes) return false;
  return memory->used < small_bytes || memory->used + connection->limits->body_bytes_max < memory->bytes_max / 2;
}

void h2_make_response(struct h2_stream *stream) {
  struct http_exchange *stepping = take_step(stream), *first = first_exchange(stream);
  if (first == NULL || stream->response >= RESPONSE_COMPLETE) {
    /* There is nothing to make. */
  } else if (stepping != NULL) {
    exchange_run_step(stepping, h2_request_of(stepping));
    h2_make_ready(stream);
  } else if (first->answer != NULL) {
    if (find_space(stream)) exchange_run_answer(first);
  } else if (first->pieces != NULL && !first->pieces->is_paused) {
    const bool runs_ahead = http_memory_unread(stream->connection->memory) < HTTP_UNREAD_HALF;
    if (h2_unsent(stream) < (runs_ahead ? H2_WINDOW_BYTES : 1) && find_space(stream)) make_piece(stream, first);
  }
  if (stream->response >= RESPONSE_COMPLETE) abandon_exchanges(stream);
  first = first_exchange(stream);
  if (first != NULL && stream->request == REQUEST_TAKEN && !keeps_body(first)) h2_drop_body(stream);
}
