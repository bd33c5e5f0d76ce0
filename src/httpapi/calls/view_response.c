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
  if (!trust_admit(&read)) return NULL;
  const struct gate_permit *permit = access_permit_command(request, command);
  if (permit == NULL) return NULL;
  struct command checked = *command;
  checked.binary_keys = true; /* a read does not enter the log, so it needs no level */
  const char *fault = checked.items_count > 0 ? command_validate_head(&checked) : command_validate(&checked);
  if (fault != NULL) {
    request_refuse(request, ERR_BAD_REQUEST, "%s", fault);
    return NULL;
  }
  http_exchange_set_effect(request->exchange, HTTP_EFFECT_READ);
  return call_begin_read(request, permit, finish);
}

static enum http_next fail(struct view_response *response, enum err_code code, const char *text, struct buffer *out) {
  return response->has_sent ? HTTP_NEXT_FAILED : api_fail_piece(response->api, response->exchange, code, text, out);
}

static enum http_next fail_without_view(struct view_response *response, struct buffer *out) {
  if (!response->is_written) return fail(response, ERR_OVERLOADED, HELD_VIEW_LOST, out);
  /* Clients take every other error to mean that nothing was done. */
  return fail(response, ERR_TIMEOUT,
              "the write was applied, but too many values were overwritten while its response waited", out);
}

static enum http_next next_piece(void *context, struct buffer *out) {
  struct view_response *response = context;
  struct httpapi *api = response->api;
  if (!response->has_begun) {
    struct gate_state *state;
    if (!access_is_valid(api, &response->pass)) return fail(response, ERR_UNAUTHORIZED, API_UNKNOWN_TOKEN, out);
    enum gate_verdict verdict = gate_enter(api->dkv, response->need, &state);
    if (verdict == GATE_TOO_OLD) return fail(response, ERR_NO_LEADER, API_OLD_STATE, out);
    if (verdict != GATE_OPEN) return fail(response, ERR_NOT_READY, API_LOADING, out);
    response->has_begun = true;
    held_view_keep(api, &response->held, gate_take_view(state, response->permit));
  }
  if (response->held.view == NULL) return fail_without_view(response, out);
  enum http_next next = response->write(response, out);
  response->has_sent |= out->len > 0;
  return next;
}

static void lose_view(struct held_view *held) {
  struct view_response *response = CONTAINER_OF(held, struct view_response, held);
  if (response->leave_view != NULL) {
    response->leave_view(response);
    response->has_begun = false;
  } else if (response->release != NULL) {
    response->release(response);
  }
}

static void end(void *context) {
  struct view_response *response = context;
  if (response->release != NULL && (response->held.view != NULL || response->leave_view != NULL))
    response->release(response);
  held_view_release(response->api, &response->held);
  buffer_deinit(&response->input);
  buffer_deinit(&response->scratch);
  free(response);
}

static void start(struct call *call, struct view_response *response, struct bytes headers) {
  static const struct http_source source = {next_piece, end};
  response->api = call->api;
  response->exchange = call->exchange;
  response->held.on_loss = lose_view;
  response->pass = call->read.pass;
  response->permit = call->read.permit;
  response->need = call->read.need;
  response->input = call->kept;
  buffer_init(&call->kept);
  http_exchange_stream(call->exchange, 200, response->content_type != NULL ? response->content_type : API_JSON, headers,
                       HTTP_LENGTH_UNKNOWN, &source, response);
}

void view_response_send(struct call *call, struct view_response *response) {
  start(call, response, bytes_make(NULL, 0));
}

void view_response_send_written(struct call *call, struct view_response *response, struct kvsm_view *view) {
  struct httpapi *api = call->api;
  response->has_begun = true;
  response->is_written = true;
  held_view_keep(api, &response->held, view);
  start(call, response, api_headers(api, call->request.index, ""));
}
