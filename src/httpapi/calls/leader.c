#include "httpapi/calls/leader.h"

#include "base/check.h"
#include "httpapi/calls/call.h"
#include "httpapi/input/input.h"

#include <stdlib.h>

struct relay {
  struct forward_receiver receiver; /* must be the first member */
  struct httpapi *api;
  const struct dialect *dialect;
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

static void note_index(struct httpapi *api, struct bytes headers) {
  static const char name[] = "X-Raft-Index: ";
  const char *line = headers.len > 0 ? memmem(headers.data, headers.len, name, strlen(name)) : NULL;
  uint64_t index = line != NULL ? strtoull(line + strlen(name), NULL, 10) : 0; /* the line ends with CR LF */
  if (index > api->relayed_index) api->relayed_index = index;
}

static void on_forwarded(struct forward_receiver *receiver, const struct forward_outcome *outcome) {
  struct relay *relay = (struct relay *)(void *)receiver;
  relay->has_ended = true;
  relay->failure = outcome->failure;
  relay->status = outcome->failure == ERR_NONE ? outcome->status : relay->dialect->http_status(outcome->failure);
  if (relay->is_abandoned) {
    api_drop(relay->exchange, relay->status);
    free_relay(relay);
    return;
  }
  note_index(relay->api, outcome->headers);
  buffer_append_bytes(&relay->headers, outcome->headers);
  buffer_append_bytes(&relay->body, outcome->body);
  if (outcome->failure != ERR_NONE) buffer_append_byte(&relay->body, '\0');
  http_exchange_continue(relay->exchange);
}

/* Returns whether the request has not reached a leader. See dialect.hides_leader for the response of a member. */
static bool has_found_no_leader(const struct relay *relay) {
  if (relay->failure != ERR_NONE) return relay->failure == ERR_NO_LEADER;
  return relay->status == relay->dialect->http_status(ERR_NO_LEADER) && relay->headers.len > 0 &&
         memmem(relay->headers.data, relay->headers.len, HTTP_RETRY_AFTER, strlen(HTTP_RETRY_AFTER)) != NULL;
}

static void end_relay(void *context, const struct http_message *message) {
  struct relay *relay = context;
  if (!relay->has_ended) {
    relay->is_abandoned = true;
    return;
  }
  if (message == NULL) {
    api_drop(relay->exchange, relay->status);
  } else if (has_found_no_leader(relay) && api_retry_later(relay->api, relay->exchange)) {
    /* The request is admitted again. */
  } else if (relay->failure != ERR_NONE) {
    api_write_error(relay->api, relay->exchange, relay->failure, (const char *)relay->body.data);
  } else {
    http_exchange_reply(relay->exchange, relay->status, NULL, buffer_view(&relay->headers), buffer_view(&relay->body));
  }
  free_relay(relay);
}

/* Returns whether the leader runs a version without this dialect. Clients would misread its 404. */
static bool has_old_leader(struct distributedkv *dkv, const struct dialect *dialect) {
  struct leader_hint hint;
  dkv_leader_hint(dkv, &hint);
  const struct member *leader = members_find(dkv_members(dkv), hint.leader_id);
  if (leader == NULL || leader->program.level >= dialect->level) return false;
  struct kvsm_stats stats;
  gate_stats(dkv, &stats);
  return leader->program.level != 0 && stats.level < dialect->level;
}

static void begin_relay(const struct request *request) {
  static const char unknown[] = "the leader is not known, or has just changed; nothing was done, try again";
  struct httpapi *api = request->api;
  const struct dialect *dialect = request->route->dialect;
  if (request->is_forwarded) {
    request_refuse(request, ERR_NO_LEADER, unknown);
    return;
  }
  if (has_old_leader(api->dkv, dialect)) {
    call_proposed(call_begin_write(request), STATUS_UNSUPPORTED, NULL);
    return;
  }
  input_forget_ignored(request);
  struct relay *relay = xcalloc(1, sizeof *relay);
  *relay = (struct relay){.receiver = {on_forwarded}, .api = api, .dialect = dialect, .exchange = request->exchange};
  http_exchange_hold(request->exchange, end_relay, relay);
  if (!api->options.relay(api->options.context, NULL, request->http, request->exchange, &relay->receiver))
    on_forwarded(&relay->receiver, &(struct forward_outcome){.failure = ERR_NO_LEADER, .body = bytes_of(unknown)});
}

void leader_pass(const struct request *request) {
  const struct httpapi_options *options = &request->api->options;
  if (request->route->dialect->hides_leader) {
    begin_relay(request);
    return;
  }
  input_forget_ignored(request);
  if (!request->params.forwards || !options->forward(options->context, NULL, request->http, request->exchange))
    call_proposed(call_begin_write(request), STATUS_NOT_LEADER, NULL);
}
