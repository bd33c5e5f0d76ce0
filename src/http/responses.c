/* The responses of a connection: the functions http_exchange_* of connection.h.
 *
 * An exchange is a request together with its response. Responses must be sent in the order of the requests, so only the
 * oldest exchange writes to connection->output. A later exchange keeps its response in exchange->held until all earlier
 * responses are complete. */
#include "http/connection_internal.h"

#include <stdlib.h>

#include "base/check.h"
#include "base/machine.h"
#include "base/thresholds.h"

enum { RETRY_AFTER_MS = 1000 }; /* the time in HTTP_RETRY_AFTER */

/* A response that is sent in pieces. Only the oldest exchange produces pieces, so they go directly to `output`. */
struct stream {
  const struct http_source *source;
  void *context;
  int status;
  const char *content_type;
  struct buffer extra;
  struct buffer piece;
  uint64_t length_left; /* bytes of the body that are left, or HTTP_LENGTH_UNKNOWN */
  bool begun;           /* the head was written to `output` */
  bool chunked;
  bool is_paused;      /* there is nothing to send until http_exchange_wake or `wake_at_ms` */
  uint64_t wake_at_ms; /* loop time at which a paused response continues; UINT64_MAX: none */
};

/* ---- whole responses ---- */

static bool is_first(const struct http_exchange *exchange) {
  return exchange->connection->exchanges.next == &exchange->link;
}

static struct http_exchange *exchange_of_space_link(struct list *link) {
  return CONTAINER_OF(link, struct http_exchange, space_link);
}

/* Returns whether the response can be written now. The responses in `held` count towards the output limit, but
 * not for the oldest exchange: they can only be sent after its response, so it must not wait for them. */
static bool may_respond(const struct http_exchange *exchange) {
  const struct http_connection *connection = exchange->connection;
  size_t held = is_first(exchange) ? 0 : connection->held_bytes;
  return unsent_bytes(connection) + held < threshold(THRESHOLD_OUTPUT_BYTES_MAX);
}

/* Stops counting a request as in flight. Call this once, when the request is answered or will never be answered. */
static void uncount_request(const struct http_exchange *exchange) {
  if (exchange->connection != NULL) exchange->connection->inflight[exchange->effect]--;
  http_usage_remove_request(&exchange->account);
}

struct http_exchange *http_responses_add(struct http_connection *connection, enum http_effect effect) {
  const struct http_notes *notes = connection->handler->notes;
  struct http_exchange *exchange = xcalloc(1, sizeof *exchange + (notes != NULL ? notes->bytes : 0));
  exchange->notes = notes;
  exchange->connection = connection;
  exchange->effect = effect;
  exchange->close = connection->closing;
  list_push_back(&connection->exchanges, &exchange->link);
  connection->exchanges_count++;
  connection->inflight[effect]++;
  exchange->account = http_usage_add_request(&connection->usage);
  list_init(&exchange->space_link);
  const struct http_handler *handler = connection->handler;
  if (handler->answered != NULL) exchange->started_us = handler->clock_us(handler->context);
  return exchange;
}

static void exchange_destroy(struct http_exchange *exchange) {
  if (!exchange->answered) uncount_request(exchange);
  if (exchange->stream != NULL) {
    exchange->stream->source->end(exchange->stream->context);
    buffer_deinit(&exchange->stream->extra);
    buffer_deinit(&exchange->stream->piece);
    free(exchange->stream);
  }
  buffer_deinit(&exchange->held);
  if (exchange->headers.data != NULL) buffer_deinit(&exchange->headers);
  free(exchange);
}

void http_responses_send_continue(struct http_connection *connection) {
  if (!connection->owes_continue || connection->exchanges_count > 0 || !list_empty(&connection->body_claim.link))
    return;
  connection->owes_continue = false;
  buffer_append_text(&connection->output, "HTTP/1.1 100 Continue\r\n\r\n");
}

/* Removes the oldest exchange, whose response is in `output`. Then moves the held responses that follow it to
 * `output`. */
static void retire(struct http_connection *connection) {
  for (;;) {
    struct http_exchange *first = (struct http_exchange *)list_pop_front(&connection->exchanges);
    connection->exchanges_count--;
    exchange_destroy(first);
    if (list_empty(&connection->exchanges)) return;
    first = (struct http_exchange *)connection->exchanges.next;
    if (!first->answered) return;
    connection->held_bytes -= first->held.len;
    buffer_append_bytes(&connection->output, buffer_view(&first->held));
  }
}

static struct bytes common_headers(const struct http_connection *connection) {
  struct bytes own = http_handler_headers(connection->handler);
  return connection->common_headers != NULL ? http_common_headers_with(connection->common_headers, own) : own;
}

static void encode_response(const struct http_exchange *exchange, struct buffer *out, int status,
                            const char *content_type, struct bytes extra, struct bytes body) {
  struct bytes common = common_headers(exchange->connection);
  if (!exchange->http_1_0 || exchange->close) { /* HTTP/1.0 needs a header for keep-alive (RFC 9112, C.2.2) */
    http_encode_response(out, status, content_type, common, extra, body, exchange->head_only, exchange->close);
    return;
  }
  struct buffer lines;
  buffer_init(&lines);
  buffer_append_text(&lines, "Connection: keep-alive\r\n");
  buffer_append_bytes(&lines, extra);
  http_encode_response(out, status, content_type, common, buffer_view(&lines), body, exchange->head_only, false);
  buffer_deinit(&lines);
}

static void report_response(const struct http_exchange *exchange, int status) {
  if (exchange->notes != NULL) exchange->notes->end(exchange->note, status);
  const struct http_connection *connection = exchange->connection;
  if (connection == NULL) return;
  /* A 429 that closes the connection means "too many connections". It does not throttle the other connections. */
  if (status == 429 && !exchange->close)
    http_usage_throttle(&connection->usage, &exchange->account, connection->entered_ms + RETRY_AFTER_MS);
  const struct http_handler *handler = connection->handler;
  if (handler->answered == NULL) return;
  uint64_t duration_us = handler->clock_us(handler->context) - exchange->started_us;
  handler->answered(handler->context, exchange->route, status, duration_us);
}

struct http_client_usage *http_exchange_usage(const struct http_exchange *exchange) {
  return &exchange->account.totals->clients[http_exchange_client(exchange)];
}

uint32_t http_exchange_client(const struct http_exchange *exchange) {
  return http_account_client(&exchange->account);
}

uint64_t http_exchange_connection(const struct http_exchange *exchange) {
  struct http_connection *connection = exchange->connection;
  if (connection != NULL && connection->number == 0) connection->number = machine_random();
  return connection != NULL ? connection->number : 0;
}

struct bytes http_exchange_address(const struct http_exchange *exchange) {
  return exchange->connection != NULL ? exchange->connection->address : bytes_make(NULL, 0);
}

const char *http_exchange_member(const struct http_exchange *exchange) {
  return exchange->connection != NULL ? exchange->connection->member : "";
}

uint64_t http_exchange_started_us(const struct http_exchange *exchange) {
  return exchange->started_us;
}

bool http_exchange_lacks_body(const struct http_exchange *exchange) {
  return exchange->lacks_body;
}

struct http_event_client *http_exchange_event_client(struct http_exchange *exchange) {
  return &exchange->event_client;
}

const char *http_exchange_scheme(const struct http_exchange *exchange) {
  return exchange->connection != NULL && exchange->connection->encrypted ? "https" : "http";
}

bool http_exchange_set_token(struct http_exchange *exchange, uint32_t token) {
  return http_usage_set_token(&exchange->account, token);
}

bool http_exchange_bind_token(struct http_exchange *exchange, bool is_shared) {
  struct http_connection *connection = exchange->connection;
  if (is_shared && connection->usage.account.token != 0) return true;
  if (http_usage_bind_token(&connection->usage, exchange->account.token)) return true;
  exchange->close = true;
  connection->closing = true;
  return false;
}

void http_exchange_set_sender(struct http_exchange *exchange, enum http_sender sender) {
  http_usage_set_sender(&exchange->connection->usage, sender);
}

void *http_exchange_note(struct http_exchange *exchange) {
  return exchange->notes != NULL ? exchange->note : NULL;
}

struct buffer *http_exchange_headers(struct http_exchange *exchange) {
  return &exchange->headers;
}

uint32_t http_exchange_route(const struct http_exchange *exchange) {
  return exchange->route;
}

void http_exchange_set_effect(struct http_exchange *exchange, enum http_effect effect) {
  exchange->connection->inflight[exchange->effect]--;
  exchange->connection->inflight[effect]++;
  exchange->effect = effect;
}

void http_exchange_set_route(struct http_exchange *exchange, uint32_t route) {
  exchange->route = route;
}

void http_exchange_reply(struct http_exchange *exchange, int status, const char *content_type, struct bytes extra,
                         struct bytes body) {
  struct http_connection *connection = exchange->connection;
  if (connection == NULL) {
    report_response(exchange, status);
    exchange_destroy(exchange);
    return;
  }
  CHECK(!exchange->answered && exchange->stream == NULL && connection->yielded != exchange);
  exchange->answered = true;
  list_remove(&exchange->space_link);
  uncount_request(exchange);
  report_response(exchange, status);
  if (exchange->headers.len > 0) {
    buffer_append_bytes(&exchange->headers, extra);
    extra = buffer_view(&exchange->headers);
  }
  /* The owner's next call counts the memory. Without it, a client that does not read would cause no such call. */
  if (body.len > HTTP_SMALL_BYTES) wake_owner(connection);
  if (!is_first(exchange)) {
    encode_response(exchange, &exchange->held, status, content_type, extra, body);
    connection->held_bytes += exchange->held.len;
    return;
  }
  bool was_empty = unsent_bytes(connection) == 0;
  encode_response(exchange, &connection->output, status, content_type, extra, body);
  retire(connection);
  http_responses_send_continue(connection);
  if (was_empty) wake_owner(connection);
}

/* Returns whether there is memory for the next response. A connection that holds no counted memory can always
 * respond, because each response is either small or sent in pieces. */
static bool has_memory(const struct http_connection *connection) {
  return connection->memory == NULL || connection->memory_share.bytes == 0 ||
         http_memory_has(connection->memory, HTTP_STEP_BYTES);
}

static void on_response_granted(struct http_claim *claim) {
  struct http_connection *connection = CONTAINER_OF(claim, struct http_connection, response_claim);
  connection->response_granted = true;
  wake_owner(connection);
}

static bool claim_response(struct http_connection *connection) {
  if (connection->memory == NULL || connection->response_granted) return true;
  connection->response_granted = http_memory_claim(connection->memory, &connection->response_claim, HTTP_STEP_BYTES);
  return connection->response_granted;
}

/* Returns the next exchange that waited for space and can respond now; NULL if there is none. */
static struct http_exchange *next_with_space(const struct http_connection *connection) {
  if (list_empty(&connection->space_queue) || !list_empty(&connection->response_claim.link)) return NULL;
  struct http_exchange *next = (struct http_exchange *)connection->exchanges.next;
  if (list_empty(&next->space_link)) next = exchange_of_space_link(connection->space_queue.next);
  return may_respond(next) ? next : NULL;
}

static void run_answer(struct http_exchange *exchange) {
  list_remove(&exchange->space_link);
  exchange->answer(exchange->answer_context);
}

bool http_exchange_wait_for_space(struct http_exchange *exchange, void (*answer)(void *context), void *context) {
  struct http_connection *connection = exchange->connection;
  if (connection == NULL) return false;
  CHECK(list_empty(&exchange->space_link));
  bool overtakes = !list_empty(&connection->space_queue) && !is_first(exchange);
  if (!overtakes && may_respond(exchange) && has_memory(connection)) return false;
  exchange->answer = answer;
  exchange->answer_context = context;
  list_push_back(&connection->space_queue, &exchange->space_link);
  return true;
}

bool http_exchange_alive(const struct http_exchange *exchange) {
  return exchange->connection != NULL;
}

/* ---- responses in pieces ---- */

void http_exchange_stream(struct http_exchange *exchange, int status, const char *content_type, struct bytes extra,
                          uint64_t length, const struct http_source *source, void *context) {
  CHECK(!exchange->answered && exchange->stream == NULL);
  struct stream *stream = xcalloc(1, sizeof *stream);
  *stream = (struct stream){
      .source = source, .context = context, .status = status, .content_type = content_type, .length_left = length};
  exchange->stream = stream;
  if (exchange->connection == NULL) {
    exchange_destroy(exchange);
    return;
  }
  buffer_append_bytes(&stream->extra, buffer_view(&exchange->headers));
  buffer_append_bytes(&stream->extra, extra);
  list_remove(&exchange->space_link);
  if (is_first(exchange)) wake_owner(exchange->connection);
}

void http_exchange_wake(struct http_exchange *exchange) {
  CHECK(exchange->stream != NULL);
  if (!exchange->stream->is_paused) return;
  exchange->stream->is_paused = false;
  if (exchange->connection != NULL && is_first(exchange)) wake_owner(exchange->connection);
}

void http_exchange_wake_at(struct http_exchange *exchange, uint64_t at_ms) {
  exchange->stream->wake_at_ms = at_ms;
}

bool http_exchange_input_ended(const struct http_exchange *exchange) {
  return exchange->connection == NULL || exchange->connection->input_ended;
}

void http_exchange_change_head(struct http_exchange *exchange, int status, const char *content_type) {
  CHECK(!exchange->stream->begun);
  exchange->stream->status = status;
  exchange->stream->content_type = content_type;
}

void http_exchange_add_headers(struct http_exchange *exchange, struct bytes lines) {
  CHECK(!exchange->stream->begun);
  buffer_append_bytes(&exchange->stream->extra, lines);
}

/* Returns the oldest response if it is paused; otherwise NULL. */
static struct stream *paused_stream(const struct http_connection *connection) {
  if (list_empty(&connection->exchanges)) return NULL;
  struct stream *stream = ((struct http_exchange *)connection->exchanges.next)->stream;
  return stream != NULL && stream->is_paused ? stream : NULL;
}

static struct http_exchange *next_to_stream(const struct http_connection *connection) {
  if (list_empty(&connection->exchanges) || connection->failed || !list_empty(&connection->response_claim.link))
    return NULL;
  struct http_exchange *first = (struct http_exchange *)connection->exchanges.next;
  bool can_go_on = first->stream != NULL && !first->stream->is_paused && unsent_bytes(connection) < HTTP_STEP_BYTES;
  return can_go_on ? first : NULL;
}

static void begin_stream(struct http_exchange *exchange) {
  struct http_connection *connection = exchange->connection;
  struct stream *stream = exchange->stream;
  stream->begun = true;
  stream->chunked = !exchange->http_1_0 && stream->length_left == HTTP_LENGTH_UNKNOWN;
  if (exchange->http_1_0) { /* the body ends with the connection; no other request is in flight */
    exchange->close = true;
    connection->closing = true;
  }
  http_encode_stream_head(&connection->output, stream->status, stream->content_type, common_headers(connection),
                          buffer_view(&stream->extra), stream->length_left, stream->chunked, exchange->close);
  report_response(exchange, stream->status);
}

static void append_piece(struct http_exchange *exchange, bool is_last) {
  struct buffer *output = &exchange->connection->output;
  struct stream *stream = exchange->stream;
  size_t bytes = stream->piece.len;
  if (exchange->head_only) return;
  if (stream->length_left != HTTP_LENGTH_UNKNOWN) {
    CHECK(is_last ? bytes == stream->length_left : bytes <= stream->length_left);
    stream->length_left -= bytes;
  }
  if (stream->chunked && bytes > 0) buffer_append_format(output, "%zx\r\n", bytes);
  buffer_append_bytes(output, buffer_view(&stream->piece));
  if (stream->chunked && bytes > 0) buffer_append_text(output, "\r\n");
  if (stream->chunked && is_last) buffer_append_text(output, "0\r\n\r\n");
}

/* Writes the next piece of a response. Returns true if the response is complete. The first piece is produced even for a
 * HEAD request, because this piece determines whether the response has a Content-Length. */
static bool make_piece(struct http_exchange *exchange) {
  struct http_connection *connection = exchange->connection;
  struct stream *stream = exchange->stream;
  stream->is_paused = true; /* lets http_exchange_wake take effect inside `next` */
  stream->wake_at_ms = UINT64_MAX;
  enum http_next next = stream->source->next(stream->context, &stream->piece);
  if (next != HTTP_NEXT_LATER) stream->is_paused = false;
  if (next == HTTP_NEXT_FAILED) {
    connection->failed = true;
    connection->closing = true;
    return false;
  }
  if (next != HTTP_NEXT_LAST && stream->piece.len == 0) return false;
  if (next == HTTP_NEXT_LAST && !stream->begun) { /* the first piece is the whole body */
    encode_response(exchange, &connection->output, stream->status, stream->content_type, buffer_view(&stream->extra),
                    buffer_view(&stream->piece));
    report_response(exchange, stream->status);
  } else {
    if (!stream->begun) begin_stream(exchange);
    append_piece(exchange, next == HTTP_NEXT_LAST);
  }
  if (next == HTTP_NEXT_MORE)
    buffer_clear(&stream->piece);
  else
    buffer_deinit(&stream->piece); /* frees the memory, because the next piece may be made much later */
  if (next != HTTP_NEXT_LAST && !exchange->head_only) return false;
  exchange->answered = true;
  uncount_request(exchange);
  retire(connection);
  http_responses_send_continue(connection);
  return true;
}

/* Makes the next response, or a piece of it. Returns true if the caller can go on with the next response. */
static bool make_response(struct http_connection *connection) {
  struct http_exchange *waiting = next_with_space(connection);
  struct http_exchange *streaming = next_to_stream(connection);
  if ((waiting == NULL && streaming == NULL) || !claim_response(connection)) return false;
  if (waiting == NULL) return make_piece(streaming);
  run_answer(waiting);
  return true;
}

/* ---- functions for connection.c ---- */

void http_responses_init(struct http_connection *connection) {
  list_init(&connection->exchanges);
  list_init(&connection->space_queue);
  buffer_init(&connection->output);
  list_init(&connection->response_claim.link);
  connection->response_claim.share = &connection->memory_share;
  connection->response_claim.granted = on_response_granted;
}

bool http_responses_can_make(const struct http_connection *connection) {
  return next_with_space(connection) != NULL || next_to_stream(connection) != NULL;
}

void http_responses_make(struct http_connection *connection) {
  size_t enough = unsent_bytes(connection) + connection->held_bytes + HTTP_STEP_BYTES;
  while (make_response(connection) && unsent_bytes(connection) + connection->held_bytes < enough)
    continue;
  connection->response_granted = false;
}

uint64_t http_responses_wake_at_ms(const struct http_connection *connection) {
  const struct stream *paused = paused_stream(connection);
  return paused != NULL ? paused->wake_at_ms : UINT64_MAX;
}

void http_responses_wake(struct http_connection *connection) {
  struct stream *paused = paused_stream(connection);
  if (paused != NULL) paused->is_paused = false;
}

void http_responses_abandon(struct http_connection *connection) {
  for (struct list *item; (item = list_pop_front(&connection->exchanges)) != NULL;) {
    struct http_exchange *exchange = (struct http_exchange *)item;
    bool needs_space = !list_empty(&exchange->space_link);
    exchange->connection = NULL;
    if (exchange->answered || exchange->stream != NULL)
      exchange_destroy(exchange);
    else if (needs_space)
      run_answer(exchange);
    else if (connection->yielded == exchange)
      exchange->step(exchange->step_context, NULL);
  }
}
