#include "httpapi/calls/view_response.h"

#include "base/check.h"
#include "httpapi/access/trust.h"

#include <stdlib.h>

struct call *view_response_admit(const struct request *request, const struct command *command, call_reader *finish) {
  struct route route = *request->route;
  struct request read = *request;
  route.trusts = TRUSTS_POLICY;
  read.route = &route;
  if (request->token == NULL) { /* the token has expired or was removed while a large body was being read */
    access_refuse_token(request->api, request->exchange);
    return NULL;
  }
  if (!trust_admit(&read) || !access_check_command(request, command)) return NULL;
  const char *fault = command->items_count > 0 ? command_validate_head(command) : command_validate(command);
  if (fault != NULL) {
    request_refuse(request, ERR_BAD_REQUEST, "%s", fault);
    return NULL;
  }
  http_exchange_set_effect(request->exchange, HTTP_EFFECT_READ);
  return call_begin_read(request, finish);
}

static enum http_next next_piece(void *context, struct buffer *out) {
  struct view_response *response = context;
  struct httpapi *api = response->api;
  if (!response->has_begun) {
    struct gate_state *state;
    if (!access_is_valid(api, &response->pass))
      return api_fail_piece(api, response->exchange, ERR_UNAUTHORIZED, API_UNKNOWN_TOKEN, out);
    enum gate_verdict verdict = gate_enter(api->dkv, response->need, &state);
    if (verdict == GATE_TOO_OLD) return api_fail_piece(api, response->exchange, ERR_NO_LEADER, API_OLD_STATE, out);
    if (verdict != GATE_OPEN) return api_fail_piece(api, response->exchange, ERR_NOT_READY, API_LOADING, out);
    response->has_begun = true;
    response->view = gate_take_view(state);
    list_push_back(&api->view_responses, &response->link);
  }
  return response->view != NULL ? response->write(response, out) : HTTP_NEXT_FAILED;
}

static void release_view(struct view_response *response) {
  if (response->view != NULL && response->release != NULL) response->release(response);
  if (response->view != NULL) gate_release_view(response->api->dkv, response->view);
  response->view = NULL;
  list_remove(&response->link);
}

static void end(void *context) {
  struct view_response *response = context;
  release_view(response);
  buffer_deinit(&response->input);
  buffer_deinit(&response->scratch);
  free(response);
}

static void start(struct call *call, struct view_response *response, struct bytes headers) {
  static const struct http_source source = {next_piece, end};
  response->api = call->api;
  response->exchange = call->exchange;
  response->pass = call->read.pass;
  response->need = call->read.need;
  response->input = call->kept;
  buffer_init(&call->kept);
  http_exchange_stream(call->exchange, 200, response->content_type != NULL ? response->content_type : API_JSON, headers,
                       HTTP_LENGTH_UNKNOWN, &source, response);
}

void view_response_send(struct call *call, struct view_response *response) {
  list_init(&response->link);
  start(call, response, bytes_make(NULL, 0));
}

void view_response_send_written(struct call *call, struct view_response *response, struct kvsm_view *view) {
  struct httpapi *api = call->api;
  response->has_begun = true;
  response->view = view;
  response->own_bytes = gate_view_bytes(api->dkv, view);
  list_push_back(&api->view_responses, &response->link);
  start(call, response, api_headers(api, call->request.index, ""));
}

void view_responses_trim(struct httpapi *api) {
  while (!list_empty(&api->view_responses)) {
    struct view_response *oldest = CONTAINER_OF(api->view_responses.next, struct view_response, link);
    if (gate_view_bytes(api->dkv, oldest->view) - oldest->own_bytes <= API_VIEW_BYTES_MAX) return;
    release_view(oldest);
  }
}
