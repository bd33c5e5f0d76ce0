/* The responses of a connection in HTTP/1.1.
 *
 * An exchange is a request together with its response. Responses must be sent in the order of the requests, so only the
 * oldest exchange writes to connection->output. A later exchange keeps its response in exchange->held until all earlier
 * responses are complete. */
#include "http/h1/internal.h"

#include "base/check.h"
#include "base/thresholds.h"

/* ---- whole responses ---- */

static bool is_first(const struct http_exchange *exchange) {
  return exchange->connection->h1->exchanges.next == &exchange->link;
}

static struct http_exchange *exchange_of_space_link(struct list *link) {
  return CONTAINER_OF(link, struct http_exchange, space_link);
}

/* Returns whether the response can be written now. The responses in `held` count towards the output limit, but
 * not for the oldest exchange: they can only be sent after its response, so it must not wait for them. */
static bool may_respond(const struct http_exchange *exchange) {
  const struct http_connection *connection = exchange->connection;
  size_t held = is_first(exchange) ? 0 : connection->h1->held_bytes;
  return unsent_bytes(connection) + held < threshold(THRESHOLD_OUTPUT_BYTES_MAX) &&
         connection_may_add_output(connection, unsent_bytes(connection) + held);
}

struct http_exchange *http_responses_add(struct http_connection *connection, enum http_effect effect) {
  struct http_exchange *exchange = exchange_create(connection, effect);
  exchange->close = connection->closing;
  list_push_back(&connection->h1->exchanges, &exchange->link);
  connection->h1->exchanges_count++;
  return exchange;
}

void http_responses_send_continue(struct http_connection *connection) {
  if (!connection->h1->owes_continue || connection->h1->exchanges_count > 0 ||
      !list_empty(&connection->body_claim.link))
    return;
  connection->h1->owes_continue = false;
  buffer_append_text(&connection->output, "HTTP/1.1 100 Continue\r\n\r\n");
}

/* Every version takes a 307 to mean that nothing was done, and ignores a response on an idle connection. */
void http_responses_send_farewell(struct http_connection *connection) {
  if (!connection->h1->owes_farewell || connection->h1->exchanges_count > 0) return;
  connection->h1->owes_farewell = false;
  struct bytes none = bytes_make(NULL, 0);
  if (connection->usage.sender == HTTP_SENDER_FORWARDER)
    http_encode_response(&connection->output, 307, NULL, none, none, none, false, true);
}

/* Removes the oldest exchange, whose response is in `output`. Then moves the held responses that follow it to
 * `output`. */
static void retire(struct http_connection *connection) {
  for (;;) {
    struct http_exchange *first = (struct http_exchange *)list_pop_front(&connection->h1->exchanges);
    connection->h1->exchanges_count--;
    connection->h1->urgent_count -= first->is_urgent;
    exchange_destroy(first);
    http_responses_send_farewell(connection);
    if (list_empty(&connection->h1->exchanges)) return;
    first = (struct http_exchange *)connection->h1->exchanges.next;
    if (!first->answered) return;
    connection->h1->held_bytes -= first->held.len;
    buffer_append_bytes(&connection->output, buffer_view(&first->held));
  }
}

static void encode_response(const struct http_exchange *exchange, struct buffer *out, int status,
                            const char *content_type, struct bytes extra, struct bytes body) {
  struct bytes common = connection_common_headers(exchange->connection);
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

void http_responses_reply(struct http_exchange *exchange, int status, const char *content_type, struct bytes extra,
                          struct bytes body) {
  struct http_connection *connection = exchange->connection;
  /* The owner's next call counts the memory. Without it, a client that does not read would cause no such call. */
  if (body.len > HTTP_SMALL_BYTES) wake_owner(connection);
  if (!is_first(exchange)) {
    encode_response(exchange, &exchange->held, status, content_type, extra, body);
    connection->h1->held_bytes += exchange->held.len;
    return;
  }
  bool was_empty = unsent_bytes(connection) == 0;
  encode_response(exchange, &connection->output, status, content_type, extra, body);
  retire(connection);
  http_responses_send_continue(connection);
  if (was_empty) wake_owner(connection);
}

/* Returns the next exchange that waited for space and can respond now; NULL if there is none. */
static struct http_exchange *next_with_space(const struct http_connection *connection) {
  if (list_empty(&connection->h1->space_queue) || !list_empty(&connection->response_claim.link)) return NULL;
  struct http_exchange *next = (struct http_exchange *)connection->h1->exchanges.next;
  if (list_empty(&next->space_link)) next = exchange_of_space_link(connection->h1->space_queue.next);
  return may_respond(next) ? next : NULL;
}

bool http_responses_wait_for_space(struct http_exchange *exchange) {
  struct http_connection *connection = exchange->connection;
  bool overtakes = !list_empty(&connection->h1->space_queue) && !is_first(exchange);
  if (!overtakes && may_respond(exchange) && connection_has_memory(connection)) return false;
  list_push_back(&connection->h1->space_queue, &exchange->space_link);
  return true;
}

/* ---- responses in pieces ---- */

/* Returns the oldest response if it is paused; otherwise NULL. */
static struct piecewise *paused_stream(const struct http_connection *connection) {
  if (list_empty(&connection->h1->exchanges)) return NULL;
  struct piecewise *pieces = ((struct http_exchange *)connection->h1->exchanges.next)->pieces;
  return pieces != NULL && pieces->is_paused ? pieces : NULL;
}

static struct http_exchange *next_to_stream(const struct http_connection *connection) {
  if (list_empty(&connection->h1->exchanges) || connection->failed || !list_empty(&connection->response_claim.link))
    return NULL;
  struct http_exchange *first = (struct http_exchange *)connection->h1->exchanges.next;
  if (first->pieces == NULL || first->pieces->is_paused || unsent_bytes(connection) >= HTTP_STEP_BYTES) return NULL;
  if (connection->is_backed_up) return NULL;
  /* Without spare memory, a client that does not read gets to keep only one piece. A granted claim must be used. */
  bool can_go_on =
      unsent_bytes(connection) == 0 || connection->response_granted || http_exchange_has_spare_memory(first);
  return can_go_on ? first : NULL;
}

static void begin_stream(struct http_exchange *exchange) {
  struct http_connection *connection = exchange->connection;
  struct piecewise *pieces = exchange->pieces;
  pieces->begun = true;
  pieces->chunked = !exchange->http_1_0 && pieces->length_left == HTTP_LENGTH_UNKNOWN;
  if (exchange->http_1_0) { /* the body ends with the connection; no other request is in flight */
    exchange->close = true;
    connection->closing = true;
  }
  http_encode_stream_head(&connection->output, pieces->status, pieces->content_type,
                          connection_common_headers(connection), buffer_view(&pieces->extra), pieces->length_left,
                          pieces->chunked, exchange->close);
  exchange_report_response(exchange, pieces->status);
}

static void append_piece(struct http_exchange *exchange, bool is_last) {
  struct buffer *output = &exchange->connection->output;
  struct piecewise *pieces = exchange->pieces;
  size_t bytes = pieces->piece.len;
  if (exchange->head_only) return;
  if (pieces->length_left != HTTP_LENGTH_UNKNOWN) {
    CHECK(is_last ? bytes == pieces->length_left : bytes <= pieces->length_left);
    pieces->length_left -= bytes;
  }
  if (pieces->chunked && bytes > 0) buffer_append_format(output, "%zx\r\n", bytes);
  buffer_append_bytes(output, buffer_view(&pieces->piece));
  if (pieces->chunked && bytes > 0) buffer_append_text(output, "\r\n");
  if (pieces->chunked && is_last) buffer_append_text(output, "0\r\n\r\n");
}

static void trim_output(struct http_connection *connection) {
  struct buffer *output = &connection->output;
  if (output->len <= KEEP_BYTES) return;
  output->data = xrealloc(output->data, output->len);
  output->capacity = output->len;
}

/* Writes the next piece of a response. Returns true if the response is complete. The first piece is produced even for a
 * HEAD request, because this piece determines whether the response has a Content-Length. */
static bool make_piece(struct http_exchange *exchange) {
  struct http_connection *connection = exchange->connection;
  struct piecewise *pieces = exchange->pieces;
  enum http_next next = exchange_next_piece(exchange, &pieces->piece);
  if (next == HTTP_NEXT_FAILED) {
    connection->failed = true;
    connection->closing = true;
    return false;
  }
  if (next != HTTP_NEXT_LAST && pieces->piece.len == 0) return false;
  if (next == HTTP_NEXT_LAST && !pieces->begun) { /* the first piece is the whole body */
    encode_response(exchange, &connection->output, pieces->status, pieces->content_type, buffer_view(&pieces->extra),
                    buffer_view(&pieces->piece));
    exchange_report_response(exchange, pieces->status);
  } else {
    if (!pieces->begun) begin_stream(exchange);
    append_piece(exchange, next == HTTP_NEXT_LAST);
  }
  buffer_deinit(&pieces->piece); /* this memory is not counted, and the next piece may be made much later */
  if (!http_exchange_has_spare_memory(exchange)) trim_output(connection);
  if (next != HTTP_NEXT_LAST && !exchange->head_only) return false;
  exchange->answered = true;
  exchange_uncount(exchange);
  retire(connection);
  http_responses_send_continue(connection);
  return true;
}

/* Makes the next response, or a piece of it. Returns true if the caller can go on with the next response. */
static bool make_response(struct http_connection *connection) {
  struct http_exchange *waiting = next_with_space(connection);
  struct http_exchange *streaming = next_to_stream(connection);
  if ((waiting == NULL && streaming == NULL) || !connection_claim_response(connection)) return false;
  if (waiting == NULL) return make_piece(streaming);
  exchange_run_answer(waiting);
  return true;
}

/* ---- functions for requests.c ---- */

bool http_responses_can_make(const struct http_connection *connection) {
  return connection->response_granted || next_with_space(connection) != NULL || next_to_stream(connection) != NULL;
}

void http_responses_make(struct http_connection *connection) {
  size_t enough = unsent_bytes(connection) + connection->h1->held_bytes + HTTP_STEP_BYTES;
  while (make_response(connection) && unsent_bytes(connection) + connection->h1->held_bytes < enough)
    continue;
  connection->response_granted = false;
}

uint64_t http_responses_wake_at_ms(const struct http_connection *connection) {
  const struct piecewise *paused = paused_stream(connection);
  return paused != NULL ? paused->wake_at_ms : UINT64_MAX;
}

void http_responses_wake(struct http_connection *connection) {
  struct piecewise *paused = paused_stream(connection);
  if (paused != NULL) paused->is_paused = false;
}
