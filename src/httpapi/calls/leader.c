/* Brings a request for Consul's API to the node that can execute it. Consul's clients know one address, and do not
 * follow redirects reliably. So a follower forwards every write, and a request that finds no leader waits for one until
 * the request timeout.
 *
 * The request is held in its connection while it waits or is forwarded, so it can be handled again from the beginning.
 * That happens only after an error that says that nothing was done. A write with an unknown outcome is never repeated.
 * A forwarded request does not wait at its receiver, where it would delay the other clients of the connection. */
#include "base/check.h"
#include "httpapi/access/access.h"
#include "httpapi/access/trust.h"
#include "httpapi/consul/internal.h"

#include <stdlib.h>

enum { RETRY_MS = 25, US_PER_MS = 1000 };

struct consul *consul_create(void) {
  struct consul *consul = xcalloc(1, sizeof *consul);
  list_init(&consul->session_readers);
  list_init(&consul->held_readers);
  list_init(&consul->viewers);
  return consul;
}

void consul_destroy(struct consul *consul) {
  CHECK(list_empty(&consul->session_readers) && list_empty(&consul->held_readers) && list_empty(&consul->viewers));
  free(consul);
}

/* Responds to a request whose client has disconnected. Only the audit log sees the status. */
static void drop(struct http_exchange *exchange, int status) {
  http_exchange_reply(exchange, status, NULL, bytes_make(NULL, 0), bytes_make(NULL, 0));
}

/* ---- waiting for a leader ---- */

struct pause {
  struct dkv_request timer; /* a read that waits for an index that is never reached; must be the first member */
  struct httpapi *api;
  struct http_exchange *exchange;
  bool is_over;
};

static void on_pause_over(struct dkv_request *timer, enum status status, const struct apply_result *result) {
  struct pause *pause = (struct pause *)(void *)timer;
  (void)status;
  (void)result;
  pause->is_over = true;
  http_exchange_continue(pause->exchange);
}

static void try_again(void *context, const struct http_message *message) {
  struct pause *pause = context;
  if (!pause->is_over) dkv_cancel(&pause->timer);
  if (message != NULL)
    api_handle_held(pause->api, message, pause->exchange);
  else
    drop(pause->exchange, 500);
  free(pause);
}

static bool has_time_left(const struct httpapi *api, const struct http_exchange *exchange) {
  uint64_t waited_ms = (api->options.clock_us() - http_exchange_started_us(exchange)) / US_PER_MS;
  return !api->stopping && waited_ms < api->config->request_timeout_ms;
}

static bool pause_request(struct httpapi *api, struct http_exchange *exchange) {
  if (!has_time_left(api, exchange)) return false;
  struct pause *pause = xcalloc(1, sizeof *pause);
  pause->api = api;
  pause->exchange = exchange;
  pause->timer.min_index = UINT64_MAX;
  pause->timer.wait.deadline_ms = dkv_now_ms(api->dkv) + RETRY_MS;
  pause->timer.done = on_pause_over;
  if (dkv_read(api->dkv, &pause->timer, READ_POLICY_STALE) != STATUS_OK) {
    free(pause);
    return false;
  }
  http_exchange_hold(exchange, try_again, pause);
  return true;
}

bool consul_wait_for_leader(struct httpapi *api, struct http_exchange *exchange) {
  const struct request *request = api->consul->current;
  return request != NULL && request->exchange == exchange && !request->is_forwarded &&
         !http_exchange_lacks_body(exchange) && pause_request(api, exchange);
}

/* ---- forwarding ---- */

struct relay {
  struct forward_receiver receiver; /* must be the first member */
  struct httpapi *api;
  struct http_exchange *exchange;
  bool has_ended;
  bool is_abandoned;     /* the client has disconnected */
  enum err_code failure; /* see struct forward_outcome */
  int status;
  struct buffer headers;
  struct buffer body; /* after a failure: its text, with a NUL */
};

static void free_relay(struct relay *relay) {
  buffer_deinit(&relay->headers);
  buffer_deinit(&relay->body);
  free(relay);
}

static void on_forwarded(struct forward_receiver *receiver, const struct forward_outcome *outcome) {
  struct relay *relay = (struct relay *)(void *)receiver;
  relay->has_ended = true;
  relay->failure = outcome->failure;
  relay->status = outcome->failure == ERR_NONE ? outcome->status : consul_http_status(outcome->failure);
  if (relay->is_abandoned) {
    drop(relay->exchange, relay->status);
    free_relay(relay);
    return;
  }
  buffer_append_bytes(&relay->headers, outcome->headers);
  buffer_append_bytes(&relay->body, outcome->body);
  if (outcome->failure != ERR_NONE) buffer_append_byte(&relay->body, '\0');
  http_exchange_continue(relay->exchange);
}

/* Returns whether the request has not reached a leader. See consul_write_error for the response of a member. */
static bool has_found_no_leader(const struct relay *relay) {
  if (relay->failure != ERR_NONE) return relay->failure == ERR_NO_LEADER;
  return relay->status == 500 && relay->headers.len > 0 &&
         memmem(relay->headers.data, relay->headers.len, HTTP_RETRY_AFTER, strlen(HTTP_RETRY_AFTER)) != NULL;
}

static void end_relay(void *context, const struct http_message *message) {
  struct relay *relay = context;
  if (!relay->has_ended) {
    relay->is_abandoned = true;
    return;
  }
  if (message == NULL) {
    drop(relay->exchange, relay->status);
  } else if (has_found_no_leader(relay) && pause_request(relay->api, relay->exchange)) {
    /* try_again continues. */
  } else if (relay->failure != ERR_NONE) {
    consul_write_error(relay->api, relay->exchange, relay->failure, (const char *)relay->body.data);
  } else {
    http_exchange_reply(relay->exchange, relay->status, NULL, buffer_view(&relay->headers), buffer_view(&relay->body));
  }
  free_relay(relay);
}

/* Returns whether the leader runs a version without these routes. Clients would misread its 404. */
static bool has_old_leader(struct distributedkv *dkv) {
  struct leader_hint hint;
  dkv_leader_hint(dkv, &hint);
  const struct member *leader = members_find(dkv_members(dkv), hint.leader_id);
  if (leader == NULL || leader->program.level >= SESSIONS_LEVEL) return false;
  struct kvsm_stats stats;
  kvsm_stats(dkv->sm, &stats);
  return leader->program.level != 0 && stats.level < SESSIONS_LEVEL;
}

void consul_forward(struct request *request) {
  static const char unknown[] = "the leader is not known, or has just changed; nothing was done, try again";
  struct httpapi *api = request->api;
  if (request->is_forwarded) {
    request_refuse(request, ERR_NO_LEADER, unknown);
    return;
  }
  if (has_old_leader(api->dkv)) {
    call_proposed(call_begin_write(request), STATUS_UNSUPPORTED, NULL);
    return;
  }
  input_forget_ignored(request);
  struct relay *relay = xcalloc(1, sizeof *relay);
  *relay = (struct relay){.receiver = {on_forwarded}, .api = api, .exchange = request->exchange};
  http_exchange_hold(request->exchange, end_relay, relay);
  if (!api->options.relay(api->options.context, NULL, request->http, request->exchange, &relay->receiver))
    on_forwarded(&relay->receiver, &(struct forward_outcome){.failure = ERR_NO_LEADER, .body = bytes_of(unknown)});
}

void consul_admit(struct request *request) {
  struct httpapi *api = request->api;
  request->params.mode = WRITE_MODE_SYNC;
  request->params.forwards = true;
  api->consul->current = request;
  if (trust_admit(request) && access_check_route(request)) {
    if (!request->route->may_only_read && api_is_for_leader(api, request->route))
      consul_forward(request);
    else if (input_check(request))
      request->route->handle(request);
  }
  api->consul->current = NULL;
  api_shrink_scratch(api);
}
