/* The dialect of the native API. A row declares the parameters and fields of its route, errors are JSON objects, and a
 * client learns where the leader is. */
#include "base/check.h"
#include "httpapi/native/native.h"
#include "httpapi/request/events.h"
#include "types/json.h"

#include <stdlib.h>

/* ---- input ---- */

/* Checks the input of a request whose body is decoded, and runs the function of its route. A client without the right
 * to read learns this before it learns of an error in `read`. A change of members or tokens reads its client_id itself,
 * after it has named its target for the audit log. */
static void run_route(struct request *request) {
  const struct route *route = request->route;
  uint64_t others = PARAM(FORWARD) | PARAM(PATH_LEASE) | PARAMS_READ;
  if (route->trusts == TRUSTS_LEADER) others |= PARAMS_CLIENT;
  if (params_read(request, ~others) && body_check_expiry(request) && access_check_read(request) &&
      params_read(request, PARAMS_READ))
    route->handle(request);
}

static void decode(struct request *request) {
  if (request->http->query.len > 0 && !input_check_query(request)) return;
  if (params_read(request, PARAM(PATH_LEASE))) body_decode(request, run_route);
}

/* An invalid request is refused later. A route without the parameter `read` has no stale reads. */
static bool is_linearizable(const struct request *request) {
  struct request copy = *request;
  copy.exchange = NULL;
  copy.params.policy = READ_POLICY_READINDEX;
  return params_read(&copy, PARAMS_READ) && copy.params.policy == READ_POLICY_READINDEX;
}

static enum read_kind classify_read(const struct request *request) {
  struct bytes query = request->http->query, value;
  if (!is_linearizable(request)) return READ_LOCAL;
  bool can_be_late = http_query_find(query, "min_index", &value) || http_query_find(query, "at", &value);
  return (request->route->params & PARAM(PATH_KEY)) != 0 && !can_be_late ? READ_SHORT : READ_LONG;
}

/* The leader can have another --read-policy. */
static void complete_target(const struct request *request, struct buffer *target) {
  struct bytes query = request->http->query, value;
  if ((request->route->params & PARAM(READ)) == 0 || http_query_find(query, "read", &value)) return;
  buffer_append_text(target, query.len > 0 ? "&read=readindex" : "?read=readindex");
}

/* ---- errors ---- */

static void write_error(struct httpapi *api, struct http_exchange *exchange, const struct api_error *error) {
  enum err_code code = error->code;
  bool try_again =
      code == ERR_NO_LEADER || code == ERR_NO_QUORUM || code == ERR_OVERLOADED || code == ERR_TOO_MANY_REQUESTS;
  buffer_clear(&api->reply);
  json_write_error(&api->reply, err_code_name(code), error->text);
  if (error->hint != NULL) api_append_hint(&api->reply, error->hint);
  buffer_append_byte(&api->reply, '}');
  api_headers(api, 0, try_again ? HTTP_RETRY_AFTER : "");
  if (error->header != NULL) {
    buffer_append_text(&api->extra, error->header);
    buffer_append_bytes(&api->extra, error->value);
    buffer_append_text(&api->extra, "\r\n");
  }
  int status = api_http_status(code);
  if (!events_reply_error(exchange, status, err_code_name(code), buffer_view(&api->reply)))
    http_exchange_reply(exchange, status, API_JSON, buffer_view(&api->extra), buffer_view(&api->reply));
}

static const char *append_error(struct http_exchange *exchange, struct buffer *out, enum err_code code,
                                const char *text) {
  (void)exchange;
  json_write_error(out, err_code_name(code), text);
  buffer_append_byte(out, '}');
  return API_JSON;
}

static void refuse_path(struct httpapi *api, struct http_exchange *exchange) {
  api_write_error(api, exchange, ERR_NOT_FOUND, "path: does not exist");
}

/* ---- the shared state ---- */

static void *create(struct httpapi *api) {
  (void)api;
  return xcalloc(1, sizeof(struct native));
}

static void destroy(void *state) {
  struct native *native = state;
  buffer_deinit(&native->openapi);
  free(native);
}

const struct dialect native_dialect = {
    .token_headers = {"X-Token"},
    .decode = decode,
    .refuses_unknown_names = true,
    .is_linearizable = is_linearizable,
    .http_status = api_http_status,
    .write_error = write_error,
    .append_error = append_error,
    .refuse_path = refuse_path,
    .classify_read = classify_read,
    .complete_target = complete_target,
    .create = create,
    .destroy = destroy,
};
