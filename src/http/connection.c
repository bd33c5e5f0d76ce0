/* A request passes through these steps:
 *   1. http_connection_feed passes the received bytes to `parse`.
 *   2. take_message decides whether the request can run.
 *   3. call_handler passes the request to the handler.
 *   4. http_exchange_reply writes the response to `output`. If an earlier response is not complete yet, the exchange
 *      keeps the response in `held`, and `retire` moves it to `output` later.
 *
 * Work that must wait is kept in these places:
 *   - `backlog`: bytes that cannot be parsed yet;
 *   - the parser: a complete request that must wait for earlier requests (`has_pending_request`), or that is read in
 *     steps (`yielded`);
 *   - `space_queue`: exchanges whose response needs space in `output`.
 *
 * http_connection_resume continues this work. */
#include "http/connection.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/list.h"

enum {
  KEEP_BYTES = 2048,       /* memory that each buffer of an idle connection keeps */
  SHORT_READ_BYTES = 4096, /* maximum size of one read while memory is short */
  SLOTS_DIVISOR = 512,     /* one connection can use 1/SLOTS_DIVISOR of the free request slots */
  RETRY_AFTER_MS = 1000,   /* the time in HTTP_RETRY_AFTER */
  REFUSAL_TEXT_MAX = 128
};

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

struct http_exchange {
  struct list link;                   /* element of connection->exchanges; must be the first member */
  struct http_connection *connection; /* the connection of the request; NULL: the connection is closed */
  enum http_effect effect;
  uint32_t route;
  struct http_requests *requests; /* the counters that include this request; NULL: none */
  uint32_t client;                /* hash of the client's address */
  uint32_t token;                 /* hash of the access token (http_exchange_set_token); 0: none */
  uint64_t started_us;            /* time at which the handler was called, from http_handler.clock_us */
  bool answered;
  bool head_only;
  bool close; /* the connection closes after this response */
  bool http_1_0;
  struct buffer held;            /* the complete response, kept until all earlier responses are complete */
  struct list space_link;        /* element of connection->space_queue */
  void (*answer)(void *context); /* must reply; runs once, when `output` has space or the connection closes */
  void *answer_context;
  struct stream *stream; /* state of a response in pieces, owned; NULL: the response is sent as a whole */
  http_step *step;       /* reads the next part of the request; see http_exchange_yield */
  void *step_context;
  const struct http_notes *notes; /* callbacks and size of `note`; NULL: the request has no note */
  max_align_t note[];
};

/* What the client must send next. The deadline of the connection depends on it. */
enum awaited {
  AWAIT_NOTHING,
  AWAIT_REST,   /* the rest of an incomplete request */
  AWAIT_REQUEST /* the next request, while no request is in flight */
};

struct http_connection {
  const struct http_handler *handler;
  const struct http_limits *limits;
  const struct http_limits *request_limits; /* the limits of the current or last request */
  struct bytes address;
  uint32_t client;
  /* Hash of the access token that this connection is counted against (http_exchange_bind_token); 0: none. */
  uint32_t token;
  const char *member; /* id of the cluster member at the other end; see http_exchange_member */
  bool encrypted;
  enum http_sender sender;    /* the highest value of http_exchange_set_sender */
  uint32_t stranger_requests; /* number of requests with HTTP_SENDER_STRANGER, up to HTTP_STRANGER_REQUESTS */
  int refusal;                /* HTTP status for refusing requests from non-members; 0: such requests are accepted */
  bool must_refuse;           /* `refusal` is set, and the current request does not come from a member */
  struct http_parser *parser;

  struct list exchanges; /* exchanges whose responses are not in `output` yet, oldest first */
  size_t exchanges_count;
  size_t inflight[HTTP_EFFECTS_COUNT]; /* numbers of unanswered reads and writes; at most one of them is above 0 */
  size_t held_bytes;                   /* bytes in http_exchange.held of all exchanges */
  struct list space_queue;             /* exchanges whose response needs space in `output`, oldest first */

  struct http_memory *memory;       /* the shared memory budget, request_limits->memory; NULL: no limit */
  struct http_share memory_share;   /* the bytes that `memory` counts for this connection */
  struct http_claim body_claim;     /* memory for the current body; while the claim waits, nothing is parsed */
  struct http_claim response_claim; /* claim of HTTP_STEP_BYTES for responses; no response is made while it waits */
  bool response_granted;

  struct buffer output;
  size_t output_sent;
  struct buffer backlog; /* input that cannot be parsed yet */

  struct http_exchange *yielded;   /* the exchange whose request is read in steps; NULL: none */
  bool has_pending_request;        /* the parser holds a complete request that the handler has not received yet */
  enum http_effect pending_effect; /* whether the pending request reads or writes (from `classify`) */
  bool owes_continue;              /* a 100 Continue must be sent after all earlier responses */
  bool closing;                    /* no more requests are parsed; the pending ones are still answered */
  bool failed;                     /* the rest of a partly sent response cannot be produced */
  bool input_ended;                /* the client has sent its FIN */
  bool entered;                    /* a call from the owner is in progress, so `ready` must not be called */

  enum awaited awaited;
  uint64_t awaited_since_ms;
  uint64_t received_ms;
  uint64_t entered_ms; /* the time of the last call from the owner */

  void (*ready)(void *context);
  void *ready_context;
};

static size_t unsent_bytes(const struct http_connection *connection) {
  return connection->output.len - connection->output_sent;
}

/* Returns whether another request can be handled. A connection can always have one request in flight. For further
 * requests, all clients share HTTP_REQUESTS_MAX: the more requests are in flight, the fewer each connection can
 * have. */
static bool may_have_more_requests(const struct http_connection *connection) {
  const struct http_requests *requests = connection->limits->requests;
  if (connection->exchanges_count == 0) return true;
  if (requests != NULL && !connection->request_limits->is_member) {
    size_t left = requests->count < HTTP_REQUESTS_MAX ? HTTP_REQUESTS_MAX - requests->count : 0;
    if (connection->exchanges_count >= left / SLOTS_DIVISOR) return false;
  }
  const struct http_exchange *last = (const struct http_exchange *)connection->exchanges.prev;
  return connection->exchanges_count < HTTP_PIPELINE_MAX &&
         !last->http_1_0; /* the response to an HTTP/1.0 request can end the connection */
}

static bool can_take_requests(const struct http_connection *connection) {
  return !connection->closing && !connection->has_pending_request && connection->yielded == NULL &&
         list_empty(&connection->body_claim.link) && may_have_more_requests(connection) &&
         unsent_bytes(connection) + connection->held_bytes < HTTP_OUTPUT_BYTES_MAX;
}

/* ---- responses ---- */

static bool is_first(const struct http_exchange *exchange) {
  return exchange->connection->exchanges.next == &exchange->link;
}

static struct http_exchange *exchange_of_space_link(struct list *link) {
  return CONTAINER_OF(link, struct http_exchange, space_link);
}

/* Returns whether the response can be written now. For the oldest exchange, held responses do not count towards the
 * output limit, because they are sent later. */
static bool may_respond(const struct http_exchange *exchange) {
  const struct http_connection *connection = exchange->connection;
  size_t held = is_first(exchange) ? 0 : connection->held_bytes;
  return unsent_bytes(connection) + held < HTTP_OUTPUT_BYTES_MAX;
}

static void count_request(struct http_connection *connection, struct http_exchange *exchange) {
  struct http_requests *requests = connection->limits->requests;
  connection->inflight[exchange->effect]++;
  exchange->client = connection->client;
  exchange->requests = requests;
  if (requests == NULL) return;
  requests->count++;
  requests->clients[exchange->client]++;
}

/* Stops counting a request as in flight. Call this once, when the request is answered or will never be answered. */
static void uncount_request(const struct http_exchange *exchange) {
  struct http_requests *requests = exchange->requests;
  if (exchange->connection != NULL) exchange->connection->inflight[exchange->effect]--;
  if (requests == NULL) return;
  requests->count--;
  requests->clients[exchange->client]--;
  if (exchange->token != 0) requests->tokens[exchange->token]--;
}

static struct http_exchange *exchange_create(struct http_connection *connection, enum http_effect effect) {
  const struct http_notes *notes = connection->handler->notes;
  struct http_exchange *exchange = xcalloc(1, sizeof *exchange + (notes != NULL ? notes->bytes : 0));
  exchange->notes = notes;
  exchange->connection = connection;
  exchange->effect = effect;
  exchange->close = connection->closing;
  list_push_back(&connection->exchanges, &exchange->link);
  connection->exchanges_count++;
  count_request(connection, exchange);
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
  free(exchange);
}

static void send_continue(struct http_connection *connection) {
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

static void encode_response(const struct http_exchange *exchange, struct buffer *out, int status,
                            const char *content_type, struct bytes extra, struct bytes body) {
  if (!exchange->http_1_0 || exchange->close) { /* HTTP/1.0 needs a header for keep-alive (RFC 9112, C.2.2) */
    http_encode_response(out, status, content_type, extra, body, exchange->head_only, exchange->close);
    return;
  }
  struct buffer lines;
  buffer_init(&lines);
  buffer_append_text(&lines, "Connection: keep-alive\r\n");
  buffer_append_bytes(&lines, extra);
  http_encode_response(out, status, content_type, buffer_view(&lines), body, exchange->head_only, false);
  buffer_deinit(&lines);
}

/* Throttles the token or address of a request that got a 429; see http_connection_is_throttled. */
static void throttle_client(const struct http_exchange *exchange) {
  const struct http_connection *connection = exchange->connection;
  /* A 429 that closes the connection means "too many connections". It does not throttle the other connections. */
  if (exchange->close || exchange->requests == NULL || connection->sender == HTTP_SENDER_FORWARDER) return;
  uint64_t *until_ms = &exchange->requests->throttled_until_ms[http_exchange_client(exchange)];
  if (*until_ms < connection->entered_ms + RETRY_AFTER_MS) *until_ms = connection->entered_ms + RETRY_AFTER_MS;
}

static void report_response(const struct http_exchange *exchange, int status) {
  if (exchange->notes != NULL) exchange->notes->end(exchange->note, status);
  if (exchange->connection == NULL) return;
  if (status == 429) throttle_client(exchange);
  const struct http_handler *handler = exchange->connection->handler;
  if (handler->answered == NULL) return;
  uint64_t duration_us = handler->clock_us(handler->context) - exchange->started_us;
  handler->answered(handler->context, exchange->route, status, duration_us);
}

uint32_t http_exchange_client(const struct http_exchange *exchange) {
  return exchange->token != 0 ? exchange->token : exchange->client;
}

const struct http_connection *http_exchange_connection(const struct http_exchange *exchange) {
  return exchange->connection;
}

struct bytes http_exchange_address(const struct http_exchange *exchange) {
  return exchange->connection != NULL ? exchange->connection->address : bytes_make(NULL, 0);
}

const char *http_exchange_member(const struct http_exchange *exchange) {
  return exchange->connection != NULL ? exchange->connection->member : "";
}

const char *http_exchange_scheme(const struct http_exchange *exchange) {
  return exchange->connection != NULL && exchange->connection->encrypted ? "https" : "http";
}

bool http_exchange_set_token(struct http_exchange *exchange, uint32_t token) {
  struct http_requests *requests = exchange->requests;
  if (requests == NULL) return true;
  exchange->token = token;
  return !exceeds_share(++requests->tokens[token], requests->count, HTTP_REQUESTS_MAX);
}

bool http_exchange_bind_token(struct http_exchange *exchange, bool is_shared) {
  struct http_connection *connection = exchange->connection;
  struct http_requests *requests = exchange->requests;
  if (connection->token == exchange->token || (is_shared && connection->token != 0)) return true;
  if (connection->token != 0) requests->token_connections[connection->token]--;
  connection->token = exchange->token;
  if (!exceeds_share(requests->token_connections[connection->token]++, requests->connections,
                     requests->connections_max))
    return true;
  exchange->close = true;
  connection->closing = true;
  return false;
}

void http_exchange_set_sender(struct http_exchange *exchange, enum http_sender sender) {
  struct http_connection *connection = exchange->connection;
  if (sender > connection->sender) connection->sender = sender;
  if (sender == HTTP_SENDER_STRANGER && connection->stranger_requests < HTTP_STRANGER_REQUESTS)
    connection->stranger_requests++;
}

void *http_exchange_note(struct http_exchange *exchange) {
  return exchange->notes != NULL ? exchange->note : NULL;
}

void http_exchange_set_route(struct http_exchange *exchange, uint32_t route) {
  exchange->route = route;
}

/* Tells the owner that there is new output or work. Does nothing while a call from the owner is in progress. */
static void wake_owner(const struct http_connection *connection) {
  if (!connection->entered && connection->ready != NULL) connection->ready(connection->ready_context);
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
  if (!is_first(exchange)) {
    encode_response(exchange, &exchange->held, status, content_type, extra, body);
    connection->held_bytes += exchange->held.len;
    return;
  }
  bool was_empty = unsent_bytes(connection) == 0;
  encode_response(exchange, &connection->output, status, content_type, extra, body);
  retire(connection);
  send_continue(connection);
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
  http_encode_stream_head(&connection->output, stream->status, stream->content_type, buffer_view(&stream->extra),
                          stream->length_left, stream->chunked, exchange->close);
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
  send_continue(connection);
  return true;
}

/* Makes the next response, or a piece of it. Returns true if the caller can make another one at once. */
static bool make_response(struct http_connection *connection) {
  struct http_exchange *waiting = next_with_space(connection);
  struct http_exchange *streaming = next_to_stream(connection);
  if ((waiting == NULL && streaming == NULL) || !claim_response(connection)) return false;
  if (waiting == NULL) return make_piece(streaming);
  run_answer(waiting);
  return true;
}

/* ---- requests ---- */

static void reply_error(struct http_exchange *exchange, int status, const char *text) {
  const struct http_handler *handler = exchange->connection->handler;
  struct buffer body;
  buffer_init(&body);
  handler->error_body(handler->context, status, text, &body);
  http_exchange_reply(exchange, status, "application/json",
                      bytes_of(status == 503 || status == 429 ? HTTP_RETRY_AFTER : ""), buffer_view(&body));
  buffer_deinit(&body);
}

static void report_request(const struct http_connection *connection, struct http_exchange *exchange) {
  const struct http_handler *handler = connection->handler;
  if (handler->notes != NULL)
    handler->notes->begin(handler->context, http_parser_message(connection->parser), exchange);
}

/* Answers the current request with an error and closes the connection. Earlier requests are answered first. */
static void refuse(struct http_connection *connection, int status, const char *text) {
  connection->closing = true;
  connection->owes_continue = false;
  struct http_exchange *exchange = exchange_create(connection, HTTP_EFFECT_READ);
  /* If either of these conditions is true, on_path has run, so the head is valid. */
  bool has_head = connection->must_refuse || connection->request_limits->refusal != NULL;
  if (has_head) report_request(connection, exchange);
  reply_error(exchange, status, text);
}

/* ---- memory ---- */

size_t http_connection_memory(const struct http_connection *connection) {
  return http_parser_head_memory(connection->parser) + connection->output.capacity + connection->backlog.capacity +
         connection->held_bytes;
}

size_t http_connection_client_memory(const struct http_connection *connection) {
  return connection->memory != NULL ? connection->memory->clients[connection->memory_share.client] : 0;
}

/* Reports the current memory use of this connection to the shared budget, including the memory for a body. Memory that
 * was granted for the next response also counts until that response is produced. */
static void count_memory(struct http_connection *connection) {
  if (connection->memory == NULL) return;
  size_t bytes = http_connection_memory(connection) + http_parser_body_memory(connection->parser);
  if (!list_empty(&connection->body_claim.link))
    bytes -= connection->backlog.capacity; /* the claim must not wait for memory that its own connection holds */
  bytes = bytes > HTTP_SMALL_BYTES ? bytes - HTTP_SMALL_BYTES : 0;
  if (connection->response_granted) bytes += HTTP_STEP_BYTES;
  if (bytes != connection->memory_share.bytes) http_memory_hold(connection->memory, &connection->memory_share, bytes);
}

static void leave_memory(struct http_connection *connection) {
  if (connection->memory == NULL) return;
  http_memory_withdraw(connection->memory, &connection->body_claim);
  http_memory_withdraw(connection->memory, &connection->response_claim);
  http_memory_hold(connection->memory, &connection->memory_share, 0);
  connection->response_granted = false;
}

static void on_body_granted(struct http_claim *claim) {
  struct http_connection *connection = CONTAINER_OF(claim, struct http_connection, body_claim);
  http_parser_reserve(connection->parser, http_parser_needs(connection->parser));
  wake_owner(connection);
}

static void claim_body(struct http_connection *connection) {
  size_t bytes = http_parser_needs(connection->parser);
  struct http_memory *memory = connection->memory;
  if (bytes == 0 || connection->closing) return;
  if (memory == NULL || http_memory_claim(memory, &connection->body_claim, bytes))
    http_parser_reserve(connection->parser, bytes);
}

/* Returns the size limit of the body. The parser calls this function when it knows the path of a request. */
static uint64_t on_path(void *context, struct bytes path) {
  struct http_connection *connection = context;
  const struct http_handler *handler = connection->handler;
  const struct http_limits *limits =
      handler->limits_of == NULL ? NULL : handler->limits_of(handler->context, path, connection->member);
  connection->request_limits = limits == NULL ? connection->limits : limits;
  if (connection->request_limits->memory != connection->memory) {
    leave_memory(connection);
    connection->memory = connection->request_limits->memory;
  }
  connection->must_refuse = connection->refusal != 0 && !connection->request_limits->is_member;
  return connection->request_limits->body_bytes_max;
}

/* Returns whether the request in the parser can run now. A write waits for all earlier reads, and a read waits for
 * all earlier writes. */
static bool may_take_effect(const struct http_connection *connection) {
  return http_connection_inflight(connection) == connection->inflight[connection->pending_effect];
}

void http_exchange_yield(struct http_exchange *exchange, http_step *step, void *context) {
  struct http_connection *connection = exchange->connection;
  CHECK(connection != NULL && connection->entered && connection->yielded == NULL);
  CHECK(connection->exchanges.prev == &exchange->link && !exchange->answered);
  exchange->step = step;
  exchange->step_context = context;
  connection->yielded = exchange;
}

/* Returns whether the address of the client has too many requests in flight. Waiting reads and watches count, too. */
static bool has_too_many_requests(const struct http_connection *connection) {
  const struct http_requests *requests = connection->limits->requests;
  return requests != NULL && !connection->request_limits->is_member &&
         exceeds_share(requests->clients[connection->client], requests->count, HTTP_REQUESTS_MAX);
}

static void call_handler(struct http_connection *connection, enum http_effect effect) {
  const struct http_message *request = http_parser_message(connection->parser);
  if (!request->keep_alive) connection->closing = true;
  struct http_exchange *exchange = exchange_create(connection, effect);
  exchange->head_only = request->method == HTTP_METHOD_HEAD;
  exchange->http_1_0 = request->http_1_0;
  report_request(connection, exchange);
  if (has_too_many_requests(connection))
    reply_error(exchange, 429, "your address has too many requests in flight; nothing was done, try again later");
  else
    connection->handler->handle(connection->handler->context, request, exchange);
}

static void dispatch(struct http_connection *connection) {
  if (!may_take_effect(connection)) return;
  connection->has_pending_request = false;
  call_handler(connection, connection->pending_effect);
}

/* Handles a complete head before its body is read, if the body is large or chunked, or if the client expects a 100
 * Continue. `waits` is true if the client sends the body only after the 100 Continue. The handler is called now,
 * without the body, in two cases:
 * - The client is not allowed to send the body.
 * - The client waits for a 100 Continue, and the response does not depend on the body. */
static void take_head(struct http_connection *connection, bool waits) {
  const struct http_handler *handler = connection->handler;
  const struct http_message *head = http_parser_message(connection->parser);
  uint32_t client = connection->client;
  bool is_refused =
      handler->refuses_body != NULL && handler->refuses_body(handler->context, head, connection->member, &client);
  if (client != connection->memory_share.client && connection->memory != NULL) {
    http_memory_withdraw(connection->memory, &connection->response_claim); /* make_response claims it again */
    http_memory_move(connection->memory, &connection->memory_share, client);
  }
  if (!waits && !is_refused) return;
  connection->owes_continue =
      !is_refused && (handler->needs_body == NULL || handler->needs_body(handler->context, head));
  if (connection->owes_continue) return;
  connection->closing = true;
  call_handler(connection, HTTP_EFFECT_READ);
}

static void take_message(struct http_connection *connection) {
  const struct http_handler *handler = connection->handler;
  connection->owes_continue = false;
  connection->awaited = AWAIT_NOTHING;
  connection->pending_effect = handler->classify(handler->context, http_parser_message(connection->parser));
  connection->has_pending_request = true;
  dispatch(connection);
}

/* Parses `in` and returns the number of bytes consumed. Stops early if parsing must wait, or after HTTP_PIPELINE_MAX
 * requests. */
static size_t parse(struct http_connection *connection, struct bytes in) {
  size_t at = 0;
  size_t handled = 0;
  while (at < in.len && handled < HTTP_PIPELINE_MAX && can_take_requests(connection)) {
    size_t used;
    enum http_progress progress = http_parser_feed(connection->parser, bytes_make(in.data + at, in.len - at), &used);
    at += used;
    if (connection->must_refuse) {
      refuse(connection, connection->refusal,
             connection->refusal == 429 ? HTTP_TOO_MANY_OF_CLIENT : HTTP_TOO_MANY_CONNECTIONS);
    } else if (connection->request_limits->refusal != NULL) {
      refuse(connection, 403, connection->request_limits->refusal);
    } else if (progress == HTTP_MESSAGE) {
      take_message(connection);
      handled++;
    } else if (progress == HTTP_HEAD_COMPLETE) {
      /* If bytes of the body have arrived, the client does not wait for a 100 Continue. */
      take_head(connection, at == in.len && http_parser_expects_continue(connection->parser));
    } else if (progress == HTTP_FAILED) {
      refuse(connection, http_parser_fail_status(connection->parser), http_parser_fail_text(connection->parser));
    }
    claim_body(connection);
  }
  return at;
}

/* Closes the connection when all complete requests were handled. Refuses an incomplete request. Call this after the
 * client has sent its FIN. */
static void finish_input(struct http_connection *connection) {
  if (connection->closing || connection->has_pending_request || connection->backlog.len > 0) return;
  if (http_parser_finish(connection->parser) == HTTP_FAILED) {
    refuse(connection, http_parser_fail_status(connection->parser), http_parser_fail_text(connection->parser));
  }
  connection->closing = true;
}

/* Updates connection->awaited, the input that the server waits for. If `awaited` changes, the waiting time starts again
 * (awaited_since_ms). More bytes of the same request do not restart the waiting time. */
static void update_awaited(struct http_connection *connection, uint64_t now_ms) {
  enum awaited awaited = AWAIT_NOTHING;
  if (!connection->input_ended && !connection->owes_continue && can_take_requests(connection)) {
    if (http_parser_in_message(connection->parser))
      awaited = AWAIT_REST;
    else if (connection->exchanges_count == 0)
      awaited = AWAIT_REQUEST;
  }
  if (awaited != connection->awaited) connection->awaited_since_ms = now_ms;
  connection->awaited = awaited;
}

static void enter(struct http_connection *connection, uint64_t now_ms) {
  connection->entered_ms = now_ms;
  CHECK(!connection->entered);
  connection->entered = true;
}

/* Ends a call from the owner; the counterpart of `enter`. Updates the deadline and the counted memory. */
static void leave(struct http_connection *connection, uint64_t now_ms) {
  if (connection->input_ended) finish_input(connection);
  send_continue(connection);
  update_awaited(connection, now_ms);
  if (connection->exchanges_count == 0 && !connection->has_pending_request && connection->backlog.len == 0) {
    http_parser_trim(connection->parser);
    buffer_shrink(&connection->backlog, 0);
  }
  count_memory(connection);
  connection->entered = false;
}

/* ---- functions for the owner ---- */

struct http_connection *http_connection_create(const struct http_handler *handler, const struct http_limits *limits,
                                               int refusal, uint64_t now_ms) {
  struct http_connection *connection = xcalloc(1, sizeof *connection);
  connection->handler = handler;
  connection->limits = limits;
  connection->request_limits = limits;
  connection->refusal = refusal;
  connection->member = "";
  connection->parser = http_parser_create(HTTP_REQUESTS, limits->body_bytes_max);
  http_parser_limit_by_path(connection->parser, on_path, connection);
  list_init(&connection->exchanges);
  list_init(&connection->space_queue);
  buffer_init(&connection->output);
  buffer_init(&connection->backlog);
  list_init(&connection->body_claim.link);
  list_init(&connection->response_claim.link);
  connection->body_claim.share = &connection->memory_share;
  connection->body_claim.granted = on_body_granted;
  connection->response_claim.share = &connection->memory_share;
  connection->response_claim.granted = on_response_granted;
  connection->memory = limits->memory;
  if (limits->requests != NULL && refusal == 0) limits->requests->connections++;
  update_awaited(connection, now_ms);
  return connection;
}

void http_connection_destroy(struct http_connection *connection) {
  if (connection == NULL) return;
  CHECK(!connection->entered);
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
  struct http_requests *requests = connection->limits->requests;
  if (requests != NULL && connection->refusal == 0) requests->connections--;
  if (requests != NULL && connection->token != 0) requests->token_connections[connection->token]--;
  leave_memory(connection);
  http_parser_destroy(connection->parser);
  buffer_deinit(&connection->output);
  buffer_deinit(&connection->backlog);
  free(connection);
}

void http_connection_feed(struct http_connection *connection, struct bytes in, uint64_t now_ms) {
  enter(connection, now_ms);
  connection->received_ms = now_ms;
  if (connection->backlog.len == 0) {
    size_t used = parse(connection, in);
    in = bytes_make(in.data + used, in.len - used);
  }
  if (!connection->closing) buffer_append_bytes(&connection->backlog, in);
  leave(connection, now_ms);
}

void http_connection_end(struct http_connection *connection, uint64_t now_ms) {
  struct stream *paused = paused_stream(connection);
  enter(connection, now_ms);
  connection->input_ended = true;
  if (paused != NULL) paused->is_paused = false;
  leave(connection, now_ms);
}

bool http_connection_resume(struct http_connection *connection, uint64_t now_ms) {
  enter(connection, now_ms);
  bool has_work = http_connection_wants_resume(connection);
  if (has_work) {
    size_t enough = unsent_bytes(connection) + connection->held_bytes + HTTP_STEP_BYTES;
    while (make_response(connection) && unsent_bytes(connection) + connection->held_bytes < enough)
      continue;
    connection->response_granted = false;
    struct http_exchange *yielded = connection->yielded;
    if (yielded != NULL) {
      connection->yielded = NULL;
      yielded->step(yielded->step_context, http_parser_message(connection->parser));
    }
    if (connection->has_pending_request) dispatch(connection);
    buffer_consume(&connection->backlog, parse(connection, buffer_view(&connection->backlog)));
    if (connection->backlog.len == 0) buffer_shrink(&connection->backlog, KEEP_BYTES);
  }
  leave(connection, now_ms);
  return has_work;
}

/* Returns the deadline for the rest of a request. The client gets the request timeout, plus 1 ms for every
 * HTTP_BYTES_PER_MS_MIN bytes of the body that have arrived. The extra time ends early if the client is silent for too
 * long. The limit for this silence is normally the idle timeout. While other connections wait for memory, the limit is
 * the request timeout. */
static uint64_t request_deadline_ms(const struct http_connection *connection) {
  const struct http_limits *limits = connection->request_limits;
  uint64_t body_ms = http_parser_body_bytes(connection->parser) / HTTP_BYTES_PER_MS_MIN;
  uint64_t due_ms = connection->awaited_since_ms + limits->request_timeout_ms;
  bool is_short = connection->memory != NULL && http_memory_is_short(connection->memory);
  uint64_t silent_ms = connection->received_ms + (is_short ? limits->request_timeout_ms : limits->idle_timeout_ms);
  if (silent_ms < due_ms) return due_ms;
  return due_ms + body_ms < silent_ms ? due_ms + body_ms : silent_ms;
}

/* Returns the time by which the client must have sent the awaited input. */
static uint64_t input_deadline_ms(const struct http_connection *connection) {
  if (connection->awaited == AWAIT_NOTHING) return UINT64_MAX;
  if (connection->awaited == AWAIT_REST) return request_deadline_ms(connection);
  const struct http_limits *limits = connection->request_limits;
  bool awaits_member = connection->refusal != 0 && !limits->is_member;
  return connection->awaited_since_ms +
         (awaits_member ? connection->limits->request_timeout_ms : limits->idle_timeout_ms);
}

uint64_t http_connection_deadline_ms(const struct http_connection *connection) {
  const struct stream *paused = paused_stream(connection);
  uint64_t input_ms = input_deadline_ms(connection);
  return paused != NULL && paused->wake_at_ms < input_ms ? paused->wake_at_ms : input_ms;
}

void http_connection_tick(struct http_connection *connection, uint64_t now_ms) {
  struct stream *paused = paused_stream(connection);
  if (paused != NULL && paused->wake_at_ms <= now_ms) paused->is_paused = false;
  if (input_deadline_ms(connection) > now_ms) return;
  enter(connection, now_ms);
  if (connection->awaited == AWAIT_REST) {
    char text[REFUSAL_TEXT_MAX];
    snprintf(text, sizeof text,
             "the request did not arrive within --request-timeout-ms %" PRIu32
             "; a large body must arrive at %d kB/s or faster",
             connection->request_limits->request_timeout_ms, HTTP_BYTES_PER_MS_MIN);
    refuse(connection, 408, text);
  } else if (unsent_bytes(connection) == 0) {
    connection->closing = true;
  } else {
    connection->awaited = AWAIT_NOTHING; /* the client is still reading a response, so the idle timeout restarts */
  }
  leave(connection, now_ms);
}

void http_connection_drain(struct http_connection *connection) {
  if (connection->closing) return;
  connection->closing = true;
  connection->owes_continue = false;
  connection->awaited = AWAIT_NOTHING;
  if (connection->has_pending_request || list_empty(&connection->exchanges)) return;
  ((struct http_exchange *)connection->exchanges.prev)->close = true;
}

struct bytes http_connection_output(const struct http_connection *connection) {
  if (connection->output.len == 0) return (struct bytes){0};
  return bytes_make(connection->output.data + connection->output_sent, unsent_bytes(connection));
}

void http_connection_sent(struct http_connection *connection, size_t len) {
  CHECK(len <= unsent_bytes(connection));
  connection->output_sent += len;
  if (unsent_bytes(connection) == 0) {
    buffer_shrink(&connection->output, KEEP_BYTES);
    connection->output_sent = 0;
  } else if (connection->output_sent > connection->output.len / 2) {
    /* Compacting is cheap now, because fewer bytes remain than were sent. */
    buffer_consume(&connection->output, connection->output_sent);
    connection->output_sent = 0;
  }
  if (connection->memory_share.bytes > 0) count_memory(connection);
}

bool http_connection_wants_input(const struct http_connection *connection) {
  return can_take_requests(connection) && !connection->input_ended && connection->backlog.len == 0;
}

size_t http_connection_read_bytes(const struct http_connection *connection) {
  if (connection->memory == NULL || !http_memory_is_short(connection->memory)) return HTTP_STEP_BYTES;
  bool in_body = http_parser_in_message(connection->parser);
  size_t body_bytes = http_parser_body_memory(connection->parser) - http_parser_body_bytes(connection->parser);
  return in_body && body_bytes > SHORT_READ_BYTES ? body_bytes : SHORT_READ_BYTES;
}

bool http_connection_wants_resume(const struct http_connection *connection) {
  if (connection->failed) return false;
  return next_with_space(connection) != NULL || next_to_stream(connection) != NULL || connection->yielded != NULL ||
         (connection->has_pending_request && may_take_effect(connection)) ||
         (connection->backlog.len > 0 && can_take_requests(connection));
}

bool http_connection_failed(const struct http_connection *connection) {
  return connection->failed;
}

bool http_connection_finished(const struct http_connection *connection) {
  return connection->closing && connection->exchanges_count == 0 && !connection->has_pending_request &&
         unsent_bytes(connection) == 0;
}

bool http_connection_is_member(const struct http_connection *connection) {
  return connection->request_limits->is_member;
}

bool http_connection_is_throttled(const struct http_connection *connection, uint64_t now_ms) {
  const struct http_requests *requests = connection->limits->requests;
  if (connection->request_limits->is_member || connection->sender == HTTP_SENDER_FORWARDER) return false;
  if (connection->sender == HTTP_SENDER_STRANGER && connection->stranger_requests == HTTP_STRANGER_REQUESTS)
    return true;
  return requests != NULL && (now_ms < requests->throttled_until_ms[connection->client] ||
                              now_ms < requests->throttled_until_ms[http_connection_client(connection)]);
}

uint32_t http_connection_client(const struct http_connection *connection) {
  return connection->token != 0 ? connection->token : connection->client;
}

void http_connection_set_encrypted(struct http_connection *connection, const char *member) {
  connection->encrypted = true;
  connection->member = member;
}

void http_connection_set_client(struct http_connection *connection, struct bytes address, uint32_t client) {
  connection->address = address;
  connection->client = client;
  connection->memory_share.client = client;
}

bool http_connection_is_idle(const struct http_connection *connection) {
  return connection->exchanges_count == 0 && !connection->has_pending_request && unsent_bytes(connection) == 0 &&
         connection->backlog.len == 0 && !http_parser_in_body(connection->parser);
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
