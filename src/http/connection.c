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
 *     steps or held by the handler (`yielded`);
 *   - `space_queue`: exchanges whose response needs space in `output`.
 *
 * http_connection_resume continues this work. Step 4 and `space_queue` are in responses.c. */
#include "http/connection.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/thresholds.h"
#include "http/connection_internal.h"

enum {
  KEEP_BYTES = 2048,       /* memory that each buffer of an idle connection keeps */
  SHORT_READ_BYTES = 4096, /* maximum size of one read while memory is short */
  REFUSAL_TEXT_MAX = 128
};

/* Returns whether another request can be handled. A connection can always have one request in flight. */
static bool may_have_more_requests(const struct http_connection *connection) {
  if (connection->exchanges_count == 0) return true;
  if (!connection->request_limits->is_member &&
      !http_usage_may_pipeline(&connection->usage, connection->exchanges_count))
    return false;
  const struct http_exchange *last = (const struct http_exchange *)connection->exchanges.prev;
  return connection->exchanges_count < HTTP_PIPELINE_MAX &&
         !last->http_1_0; /* the response to an HTTP/1.0 request can end the connection */
}

static bool can_take_requests(const struct http_connection *connection) {
  return !connection->closing && !connection->has_pending_request && connection->yielded == NULL &&
         list_empty(&connection->body_claim.link) && may_have_more_requests(connection) &&
         unsent_bytes(connection) + connection->held_bytes < threshold(THRESHOLD_OUTPUT_BYTES_MAX);
}

/* ---- requests ---- */

static void reply_error(struct http_exchange *exchange, bool has_head, int status, const char *text) {
  const struct http_handler *handler = exchange->connection->handler;
  const struct http_message *head = http_parser_message(exchange->connection->parser);
  if (has_head && handler->refuse != NULL && handler->refuse(handler->context, head, exchange, status, text)) return;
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
  struct http_exchange *exchange = http_responses_add(connection, HTTP_EFFECT_READ);
  exchange->head_only = http_parser_method_is_head(connection->parser);
  if (connection->must_refuse || connection->request_limits->refusal != NULL) report_request(connection, exchange);
  reply_error(exchange, connection->has_head, status, text);
}

/* ---- memory ---- */

size_t http_connection_memory(const struct http_connection *connection) {
  return http_parser_head_memory(connection->parser) + connection->output.capacity + connection->backlog.capacity +
         connection->held_bytes;
}

size_t http_connection_client_memory(const struct http_connection *connection) {
  return connection->memory != NULL ? connection->memory->clients[connection->memory_share.client].memory_bytes : 0;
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
  connection->has_head = true;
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
  return http_connection_inflight(connection) == connection->inflight[connection->plan.effect];
}

void http_exchange_yield(struct http_exchange *exchange, http_step *step, void *context) {
  struct http_connection *connection = exchange->connection;
  CHECK(connection != NULL && connection->entered && connection->yielded == NULL);
  CHECK(connection->exchanges.prev == &exchange->link && !exchange->answered);
  exchange->step = step;
  exchange->step_context = context;
  connection->yielded = exchange;
}

void http_exchange_hold(struct http_exchange *exchange, http_step *step, void *context) {
  http_exchange_yield(exchange, step, context);
  exchange->is_held = true;
}

void http_exchange_continue(struct http_exchange *exchange) {
  exchange->is_held = false;
  wake_owner(exchange->connection);
}

static bool has_step(const struct http_connection *connection) {
  return connection->yielded != NULL && !connection->yielded->is_held;
}

static void call_handler(struct http_connection *connection, enum http_effect effect, bool lacks_body) {
  const struct http_message *request = http_parser_message(connection->parser);
  if (!request->keep_alive) connection->closing = true;
  struct http_exchange *exchange = http_responses_add(connection, effect);
  exchange->head_only = request->method == HTTP_METHOD_HEAD;
  exchange->http_1_0 = request->http_1_0;
  exchange->lacks_body = lacks_body;
  report_request(connection, exchange);
  if (!connection->request_limits->is_member && http_usage_address_exceeds(&exchange->account)) {
    reply_error(exchange, true, 429, "your address has too many requests in flight; nothing was done, try again later");
    return;
  }
  exchange->route = connection->plan.route;
  connection->handler->handle(connection->handler->context, request, exchange);
}

static void dispatch(struct http_connection *connection) {
  if (!may_take_effect(connection)) return;
  connection->has_pending_request = false;
  call_handler(connection, connection->plan.effect, false);
}

static void resolve(struct http_connection *connection, enum http_body body) {
  const struct http_handler *handler = connection->handler;
  connection->plan = (struct http_plan){.body = body, .client = connection->usage.account.address};
  if (handler->resolve != NULL)
    handler->resolve(handler->context, http_parser_message(connection->parser), connection->member, &connection->plan);
}

/* Handles a complete head before its body is read. `waits` is true if the client sends the body only after a 100
 * Continue. */
static void take_head(struct http_connection *connection, bool waits) {
  resolve(connection, waits ? HTTP_BODY_AWAITS_CONTINUE : HTTP_BODY_FOLLOWS);
  connection->has_early_plan = true;
  uint32_t client = connection->plan.client;
  if (client != connection->memory_share.client && connection->memory != NULL) {
    http_memory_withdraw(connection->memory, &connection->response_claim); /* make_response claims it again */
    http_memory_move(connection->memory, &connection->memory_share, client);
  }
  connection->owes_continue = waits && !connection->plan.skips_body;
  if (!connection->plan.skips_body) return;
  connection->closing = true;
  call_handler(connection, HTTP_EFFECT_READ, true);
}

static void take_message(struct http_connection *connection) {
  connection->owes_continue = false;
  connection->awaited = AWAIT_NOTHING;
  if (!connection->has_early_plan) resolve(connection, HTTP_BODY_ARRIVED);
  connection->has_early_plan = false;
  connection->has_head = false;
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
  http_responses_send_continue(connection);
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
  http_responses_init(connection);
  buffer_init(&connection->backlog);
  list_init(&connection->body_claim.link);
  connection->body_claim.share = &connection->memory_share;
  connection->body_claim.granted = on_body_granted;
  connection->memory = limits->memory;
  http_usage_add_connection(&connection->usage, limits->usage, refusal != 0);
  update_awaited(connection, now_ms);
  return connection;
}

void http_connection_destroy(struct http_connection *connection) {
  if (connection == NULL) return;
  CHECK(!connection->entered);
  http_responses_abandon(connection);
  http_usage_remove_connection(&connection->usage);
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
  enter(connection, now_ms);
  connection->input_ended = true;
  http_responses_wake(connection);
  leave(connection, now_ms);
}

bool http_connection_resume(struct http_connection *connection, uint64_t now_ms) {
  enter(connection, now_ms);
  bool has_work = http_connection_wants_resume(connection);
  if (has_work) {
    http_responses_make(connection);
    if (has_step(connection)) {
      struct http_exchange *yielded = connection->yielded;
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
  uint64_t wake_at_ms = http_responses_wake_at_ms(connection);
  uint64_t input_ms = input_deadline_ms(connection);
  return wake_at_ms < input_ms ? wake_at_ms : input_ms;
}

void http_connection_tick(struct http_connection *connection, uint64_t now_ms) {
  if (http_responses_wake_at_ms(connection) <= now_ms) http_responses_wake(connection);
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
  return http_responses_can_make(connection) || has_step(connection) ||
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
  return !connection->request_limits->is_member && http_usage_is_throttled(&connection->usage, now_ms);
}

uint32_t http_connection_client(const struct http_connection *connection) {
  return http_account_client(&connection->usage.account);
}

void http_connection_set_common_headers(struct http_connection *connection, struct http_common_headers *headers) {
  connection->common_headers = headers;
}

void http_connection_set_encrypted(struct http_connection *connection, const char *member) {
  connection->encrypted = true;
  connection->member = member;
}

void http_connection_set_client(struct http_connection *connection, struct bytes address, uint32_t client) {
  connection->address = address;
  connection->usage.account.address = client;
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
