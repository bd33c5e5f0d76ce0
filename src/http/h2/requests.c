#include "http/h2/internal.h"

#include <inttypes.h>
#include <stdio.h>

enum {
  GRANTED_DIVISOR = 4,  /* a connection claims no further body while it has this fraction of the memory */
  URGENT_BYTES_MAX = 64 /* thousands of urgent messages can be in memory, so a padded one is not urgent */
};

static struct http_exchange *add_exchange(struct h2_stream *stream) {
  struct http_exchange *exchange = exchange_create(stream->connection, stream->plan.effect);
  exchange->h2 = stream;
  exchange->is_grpc = stream->head.is_grpc;
  exchange->head_only = stream->head.message.method == HTTP_METHOD_HEAD;
  list_push_back(&stream->exchanges, &exchange->link);
  stream->exchanges_count++;
  return exchange;
}

const struct http_message *h2_request_of(const struct http_exchange *exchange) {
  struct h2_stream *stream = exchange->h2;
  bool is_whole = stream->plan.input == HTTP_INPUT_WHOLE;
  stream->head.message.body = buffer_view(is_whole ? &stream->body : &exchange->message);
  return &stream->head.message;
}

static void call_handler(struct http_exchange *exchange) {
  exchange->h2->was_handled = true;
  exchange_handle(exchange, h2_request_of(exchange), exchange->h2->plan.route);
}

void h2_refuse(struct h2_stream *stream, int status, const char *text) {
  const struct http_message *head = stream->head.fail_status == 0 ? &stream->head.message : NULL;
  struct http_exchange *exchange = add_exchange(stream);
  h2_drop_body(stream);
  exchange->close = stream->connection->closing;
  if (head != NULL) exchange_report_request(exchange, head);
  exchange_refuse(exchange, head, status, text);
}

static void resolve(struct h2_stream *stream, enum http_body body) {
  const struct http_connection *connection = stream->connection;
  const struct http_handler *handler = connection->handler;
  stream->plan = (struct http_plan){
      .body = body, .client_name = connection->client_name, .client = connection->usage.account.address};
  if (handler->resolve != NULL)
    handler->resolve(handler->context, &stream->head.message, connection->member, &stream->plan);
  if (!stream->head.is_grpc) stream->plan.input = HTTP_INPUT_WHOLE;
}

static void open_window(const struct h2_stream *stream, size_t bytes) {
  struct h2 *h2 = stream->connection->h2;
  if (bytes <= H2_WINDOW_BYTES) return;
  /* Each window shrinks by this much when the client acknowledges our settings. */
  bytes += nghttp2_session_get_local_settings(h2->session, NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE) - H2_WINDOW_BYTES;
  nghttp2_session_set_local_window_size(h2->session, NGHTTP2_FLAG_NONE, stream->id,
                                        (int32_t)(bytes < INT32_MAX ? bytes : INT32_MAX));
  h2->needs_writing = true;
}

/* ---- the memory for large bodies ---- */

static void grant_first(struct http_connection *connection) {
  struct h2 *h2 = connection->h2;
  struct h2_stream *stream = CONTAINER_OF(list_pop_front(&h2->claimants), struct h2_stream, claim_link);
  stream->granted_bytes = stream->wanted_bytes;
  stream->body_since_ms = UINT64_MAX; /* take_body knows the time */
  h2->granted_bytes += stream->granted_bytes;
  h2_make_ready(stream);
}

void h2_on_body_granted(struct http_claim *claim) {
  grant_first(CONTAINER_OF(claim, struct http_connection, body_claim));
}

void h2_claim_bodies(struct http_connection *connection) {
  struct h2 *h2 = connection->h2;
  struct http_memory *memory = connection->memory;
  while (!list_empty(&h2->claimants) && list_empty(&connection->body_claim.link)) {
    struct h2_stream *stream = CONTAINER_OF(h2->claimants.next, struct h2_stream, claim_link);
    if (memory != NULL && h2->granted_bytes >= memory->bytes_max / GRANTED_DIVISOR) return;
    connection_charge(connection, stream->plan.client);
    if (memory == NULL || http_memory_claim(memory, &connection->body_claim, stream->wanted_bytes))
      grant_first(connection);
    else if (!http_memory_let_wait(memory, &connection->body_claim, H2_WINDOW_BYTES))
      h2_refuse(stream, 503, HTTP_TOO_MANY_UPLOADS);
  }
}

void h2_drop_body(struct h2_stream *stream) {
  struct http_connection *connection = stream->connection;
  bool is_first = connection->h2->claimants.next == &stream->claim_link;
  list_remove(&stream->claim_link);
  if (is_first && connection->memory != NULL) {
    http_memory_withdraw(connection->memory, &connection->body_claim);
    http_memory_hold(connection->memory, &connection->memory_share, connection->memory_share.bytes);
  }
  if (stream->granted_bytes > 0) connection->h2->granted_ms = connection->entered_ms;
  connection->h2->granted_bytes -= stream->granted_bytes;
  stream->granted_bytes = 0;
  stream->request = REQUEST_TAKEN;
  stream->has_dropped_body = true;
  http_block_release(&stream->body);
}

/* ---- a whole body ---- */

static void ask_for_memory(struct h2_stream *stream, size_t bytes) {
  resolve(stream, stream->head.expects_continue ? HTTP_BODY_AWAITS_CONTINUE : HTTP_BODY_FOLLOWS);
  if (stream->plan.skips_body) {
    struct http_exchange *exchange = add_exchange(stream);
    exchange->lacks_body = true;
    h2_drop_body(stream);
    call_handler(exchange);
    return;
  }
  /* The first windows of further bodies would exceed the memory, and cost the client its connection. */
  const struct http_memory *memory = stream->connection->memory;
  if (memory != NULL && memory->parked_max > 0 && memory->parked >= memory->parked_max &&
      !list_empty(&stream->connection->h2->claimants)) {
    h2_refuse(stream, 503, H2_NO_MEMORY);
    return;
  }
  stream->wanted_bytes = bytes;
  list_push_back(&stream->connection->h2->claimants, &stream->claim_link);
}

/* A body of unknown length was granted the largest size, which it must not keep until its response. */
static void return_unused_grant(struct h2_stream *stream) {
  if (stream->granted_bytes <= stream->body.capacity) return;
  stream->connection->h2->granted_bytes -= stream->granted_bytes - stream->body.capacity;
  stream->granted_bytes = stream->body.capacity;
}

static void take_body(struct h2_stream *stream) {
  const struct h2_head *head = &stream->head;
  size_t arrived = stream->body.len;
  uint64_t length = head->length;
  if (length == UINT64_MAX && head->is_grpc && arrived >= GRPC_PREFIX_BYTES)
    length = grpc_message_bytes(buffer_view(&stream->body));
  bool is_known = length != UINT64_MAX;
  if ((is_known ? length : arrived) > stream->bytes_max) {
    char text[REFUSAL_TEXT_MAX];
    snprintf(text, sizeof text, "the body of %s%" PRIu64 " bytes exceeds --max-body-bytes %" PRIu64,
             is_known ? "" : "at least ", is_known ? length : arrived, stream->bytes_max);
    h2_refuse(stream, 413, text);
  } else if (is_known && (arrived > length || (stream->has_ended && arrived < length))) {
    h2_refuse(stream, 400, "the body does not have the length that was announced");
  } else if (stream->has_ended) {
    stream->request = REQUEST_TAKEN;
    return_unused_grant(stream);
    call_handler(add_exchange(stream));
  } else if (stream->body_since_ms == UINT64_MAX) {
    stream->body_since_ms = stream->connection->entered_ms;
    if (head->expects_continue) h2_send_continue(stream);
    open_window(stream, stream->granted_bytes + H2_WINDOW_BYTES); /* the rest is for padding, and shows an excess */
  } else if (stream->wanted_bytes == 0 &&
             (head->expects_continue || (is_known ? length : arrived) >= HTTP_SMALL_BYTES)) {
    ask_for_memory(stream, is_known && length > 0 ? length : stream->bytes_max);
  }
}

/* ---- a stream of messages ---- */

/* Removes the bytes before `rest` from the body, and lets the client send as many more. */
static void consume(struct h2_stream *stream, struct bytes rest) {
  struct h2 *h2 = stream->connection->h2;
  size_t bytes = stream->body.len - rest.len;
  if (bytes == 0) return;
  buffer_consume(&stream->body, bytes);
  stream->body_since_ms = UINT64_MAX;
  if (stream->body.len == 0) http_block_release(&stream->body);
  nghttp2_session_consume_stream(h2->session, stream->id, bytes);
  h2->needs_writing = true;
  h2_make_ready(stream);
}

static bool take_message(const struct h2_stream *stream, struct bytes *rest, struct bytes *message) {
  if (!grpc_take_message(rest, message)) return false;
  flood_count(&stream->connection->h2->flood, FLOOD_MESSAGE, 1);
  return true;
}

bool http_exchange_receive(struct http_exchange *exchange, struct buffer *out) {
  struct h2_stream *stream = exchange->h2;
  if (stream == NULL || stream->request != REQUEST_MESSAGES) return false;
  struct bytes rest = buffer_view(&stream->body);
  for (struct bytes message; take_message(stream, &rest, &message);)
    buffer_append_bytes(out, message);
  consume(stream, rest);
  return !stream->has_ended || stream->body.len > 0;
}

static bool can_take_message(const struct h2_stream *stream) {
  return stream->response < RESPONSE_COMPLETE && stream->exchanges_count - stream->urgent_count < HTTP_PIPELINE_MAX &&
         h2_unsent(stream) < HTTP_SMALL_BYTES && !stream->connection->closing;
}

static void take_each(struct h2_stream *stream) {
  struct bytes rest = buffer_view(&stream->body), message;
  for (int i = 0; i < HTTP_PIPELINE_MAX && can_take_message(stream) && take_message(stream, &rest, &message); i++) {
    struct http_exchange *exchange = add_exchange(stream);
    buffer_append_bytes(&exchange->message, message);
    stream->messages_bytes += exchange->message.capacity;
    exchange->is_urgent =
        stream->plan.is_urgent && message.len <= URGENT_BYTES_MAX && http_usage_add_urgent(&exchange->account);
    stream->urgent_count += exchange->is_urgent;
    call_handler(exchange);
  }
  consume(stream, rest);
  if (stream->exchanges_count > 0) return;
  if (stream->has_ended && stream->body.len == 0) h2_end_call(stream, GRPC_OK, "");
  if (stream->connection->closing) h2_end_call(stream, GRPC_UNAVAILABLE, "the connection is closing");
}

static void take_messages(struct h2_stream *stream) {
  size_t bytes = grpc_message_bytes(buffer_view(&stream->body));
  bool is_complete = bytes > 0 && bytes <= stream->body.len;
  if (is_complete || stream->body.len == 0)
    stream->body_since_ms = UINT64_MAX;
  else if (stream->body_since_ms == UINT64_MAX)
    stream->body_since_ms = stream->connection->entered_ms;
  if (bytes > H2_MESSAGE_BYTES_MAX) {
    h2_end_call(stream, GRPC_RESOURCE_EXHAUSTED, "a message in a request stream exceeds 192 KiB");
  } else if (stream->has_ended && !is_complete && stream->body.len > 0) {
    h2_end_call(stream, GRPC_INVALID_ARGUMENT, "the stream ends inside a message");
  } else if (!is_complete && bytes > stream->wanted_bytes) {
    stream->wanted_bytes = bytes;
    open_window(stream, 2 * bytes); /* nghttp2 renews a window when half of it was consumed */
  }
  if (stream->plan.input == HTTP_INPUT_EACH) take_each(stream);
}

/* ---- the head ---- */

static void take_head(struct h2_stream *stream) {
  struct http_connection *connection = stream->connection;
  const struct http_handler *handler = connection->handler;
  const struct h2_head *head = &stream->head;
  if (head->fail_status != 0) {
    h2_refuse(stream, head->fail_status, head->fail_text);
    return;
  }
  const struct http_limits *limits =
      handler->limits_of != NULL ? handler->limits_of(handler->context, head->message.path, connection->member) : NULL;
  const bool is_refused =
      connection->refusal != 0 && (connection->closing || !connection_is_probe(connection, head->message.path));
  if (connection->refusal != 0) connection->closing = true;
  if (is_refused) {
    h2_refuse(stream, connection->refusal,
              connection->refusal == 429 ? HTTP_TOO_MANY_OF_CLIENT : HTTP_TOO_MANY_CONNECTIONS);
  } else if (limits != NULL && limits->refusal != NULL) {
    h2_refuse(stream, 403, limits->refusal);
  } else {
    stream->bytes_max = connection->limits->body_bytes_max; /* members use HTTP/1.1, so all paths have this limit */
    resolve(stream, HTTP_BODY_ARRIVED);
    stream->request = stream->plan.input == HTTP_INPUT_WHOLE ? REQUEST_IN_BODY : REQUEST_MESSAGES;
    if (stream->plan.input == HTTP_INPUT_STREAM) call_handler(add_exchange(stream));
  }
}

void h2_take_input(struct h2_stream *stream) {
  if (stream->request == REQUEST_NEW) take_head(stream);
  if (stream->request == REQUEST_IN_BODY) take_body(stream);
  if (stream->request == REQUEST_MESSAGES) take_messages(stream);
}
