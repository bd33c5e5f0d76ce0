/* The way of a request to the function of its route. It is the same for all dialects:
 *   1. The head selects a row of the routes, and decides whether the body is read.
 *   2. The request must be meant for this node and its cluster.
 *   3. The state must be new enough to judge the token, and the token must have the right to use the route.
 *      A follower that is behind leaves this, and the whole request, to the leader.
 *   4. A follower passes a write to the leader.
 *   5. The headers are checked, and the dialect decodes the query and the body.
 * A request that was held for a newer state or for a leader begins again at step 3. */
#include "base/check.h"
#include "httpapi/access/access.h"
#include "httpapi/access/site.h"
#include "httpapi/access/trace.h"
#include "httpapi/access/trust.h"
#include "httpapi/calls/leader.h"
#include "httpapi/input/input.h"
#include "httpapi/internal.h"
#include "httpapi/request/events.h"
#include "httpapi/request/retries.h"

#include <inttypes.h>
#include <stdio.h>

/* ---- the id of the cluster ---- */

static struct bytes cluster_line(void *context) {
  return api_cluster_line(context);
}

/* Checks that a request is meant for this cluster. The indices, leases and locks that a client knows mean nothing in a
 * cluster that has replaced the client's cluster at the same address. */
static bool check_cluster(const struct request *request) {
  struct httpapi *api = request->api;
  for (size_t i = 0; i < request->http->headers_count; i++) {
    if (!http_text_equal(request->http->headers[i].name, CLUSTER_HEADER)) continue;
    struct bytes own = api_cluster_id(api);
    if (api->cluster == 0)
      return request_refuse(request, ERR_NO_LEADER,
                            CLUSTER_HEADER ": this node belongs to no cluster yet; nothing was done, try again");
    if (!http_bytes_equal(request->http->headers[i].value, own))
      return request_refuse(request, ERR_OTHER_CLUSTER,
                            CLUSTER_HEADER ": expected %016" PRIx64 ", the cluster of this node; nothing was done; "
                                           "check the address, or read the keys again if the cluster was replaced",
                            api->cluster);
  }
  return true;
}

/* ---- routes ---- */

enum { HASHED_PATH_BYTES = 3 };

static bool has_path(const struct route *route, struct bytes path) {
  if (route->has_parameter ? path.len < route->path_bytes : path.len != route->path_bytes) return false;
  return memcmp(path.data, route->path, route->path_bytes) == 0;
}

/* Uses only the beginning of a path, which no parameter changes. */
static uint8_t hash_route(enum http_method method, struct bytes path) {
  unsigned hash = method;
  for (size_t i = 0; i < HASHED_PATH_BYTES && i < path.len; i++)
    hash = 31 * hash + path.data[i];
  return (uint8_t)hash;
}

static void chain_routes(struct httpapi *api) {
  CHECK(api->routes_count <= sizeof api->next_route);
  memset(api->first_route, (int)api->routes_count, sizeof api->first_route);
  for (size_t i = api->routes_count; i-- > 0;) {
    const struct route *route = &api->routes[i];
    uint8_t *first = &api->first_route[hash_route(route->method, bytes_make(route->path, route->path_bytes))];
    CHECK(!route->has_parameter || route->path_bytes >= HASHED_PATH_BYTES);
    api->next_route[i] = *first;
    *first = (uint8_t)i;
  }
}

static const struct route *find_row(const struct httpapi *api, enum http_method method, struct bytes path) {
  for (size_t i = api->first_route[hash_route(method, path)]; i < api->routes_count; i = api->next_route[i])
    if (api->routes[i].method == method && has_path(&api->routes[i], path)) return &api->routes[i];
  return NULL;
}

static const struct route *find_route(struct httpapi *api, const struct http_message *request) {
  enum http_method method = request->method == HTTP_METHOD_HEAD ? HTTP_METHOD_GET : request->method;
  const struct route *route = find_row(api, method, request->path);
  for (const struct dialect *const *dialect = api->dialects; route == NULL && *dialect != NULL; dialect++) {
    buffer_clear(&api->value);
    if ((*dialect)->rename_path != NULL && (*dialect)->rename_path(request->path, &api->value))
      route = find_row(api, method, buffer_view(&api->value));
  }
  return route;
}

/* Responds with 404, or with 405 if the path exists with other methods. */
static void refuse_route(struct httpapi *api, const struct http_message *message, struct http_exchange *exchange) {
  const struct bytes path = message->path;
  const bool means_put = message->method == HTTP_METHOD_POST && find_row(api, HTTP_METHOD_PUT, path) != NULL;
  struct buffer *allow = &api->value;
  buffer_clear(allow);
  for (size_t i = 0; i < api->routes_count; i++) {
    if (!has_path(&api->routes[i], path)) continue;
    if (allow->len > 0 &&
        memmem(allow->data, allow->len, api->routes[i].method_name, strlen(api->routes[i].method_name)) != NULL)
      continue;
    if (allow->len > 0) buffer_append_text(allow, ", ");
    buffer_append_text(allow, api->routes[i].method_name);
    if (api->routes[i].method == HTTP_METHOD_GET) buffer_append_text(allow, ", HEAD");
  }
  if (allow->len == 0)
    api_dialect_of_path(api, path)->refuse_path(api, exchange);
  else
    api_write_error_with(api, exchange, ERR_METHOD_NOT_ALLOWED,
                         means_put ? "method: not allowed for this path; to write, use PUT"
                                   : "method: not allowed for this path; see the Allow header",
                         NULL, "Allow: ", buffer_view(allow));
}

/* ---- requests ---- */

static void begin_request(struct request *request, struct httpapi *api, const struct http_message *message,
                          uint32_t route, const char *member, const char *client_name) {
  *request = (struct request){.api = api, .http = message, .member = member, .client_name = client_name};
  if (route >= ROUTE_FIRST) {
    request->route = &api->routes[route - ROUTE_FIRST];
    request->params.forwards = request->route->dialect->hides_leader;
  }
  request->is_forwarded = api_is_forwarded(api, message, member);
  access_identify(request);
}

/* Checks that a request is meant for this node and its cluster. */
static bool check_target(const struct request *request) {
  struct error err;
  if (site_check(request->api->config, &request->api->options, request->http, &err) == STATUS_OK)
    return check_cluster(request);
  return request_refuse(request, ERR_FOREIGN_SITE, "%s", err.text);
}

/* Returns whether the response to a request depends on its body. */
static bool needs_body(struct request *request) {
  if (request->route == NULL || !check_target(request)) return false;
  return !api_is_for_leader(request->api, request->route) ||
         (params_read(request, PARAM(FORWARD)) && request->params.forwards);
}

/* Finds the route of a request. If the body has not arrived, also decides whether it is read. */
static void resolve(void *context, const struct http_message *head, const char *member, struct http_plan *plan) {
  struct httpapi *api = context;
  struct request request;
  if (api->options.is_member_path(head->path)) {
    plan->route = ROUTE_MEMBERS;
    plan->effect = HTTP_EFFECT_WRITE;
    return;
  }
  const struct route *route = find_route(api, head);
  if (route != NULL) plan->route = (uint32_t)(ROUTE_FIRST + (route - api->routes));
  if (route != NULL && route_writes(route)) plan->effect = HTTP_EFFECT_WRITE;
  plan->is_urgent = route != NULL && route->is_renewal;
  plan->input = route != NULL ? route->input : HTTP_INPUT_STREAM; /* a refusal must not wait for the end of a stream */
  if (plan->body == HTTP_BODY_ARRIVED) return;
  begin_request(&request, api, head, plan->route, member, plan->client_name);
  /* Many clients share the connection of a forwarded request. So it must not wait for the memory of one token, and it
   * must not close, as it does when a body is skipped. */
  if (route != NULL && !request.is_forwarded) {
    if (access_has_token(&request)) plan->client = access_token_hash(request.token);
    plan->skips_body = !access_is_identified(&request) && !trust_needs_leader(&request);
  }
  if (plan->body == HTTP_BODY_AWAITS_CONTINUE && !needs_body(&request)) plan->skips_body = true;
}

/* Finds the parameter in the path, and checks the text after it, such as "/renew". */
static bool split_path(struct request *request) {
  const struct route *route = request->route;
  struct bytes path = request->http->path;
  if (!route->has_parameter) return true;
  struct bytes end = bytes_of(strchr(route->path + route->path_bytes, '}') + 1);
  if (end.len > path.len || !bytes_equal(bytes_make(path.data + path.len - end.len, end.len), end))
    return request_refuse(request, ERR_NOT_FOUND, "path: does not exist");
  if (path.len >= route->path_bytes + end.len)
    request->params.path = bytes_make(path.data + route->path_bytes, path.len - route->path_bytes - end.len);
  return true;
}

static void pass_write(const struct request *request) {
  const struct route *route = request->route;
  struct bytes path = request->http->path;
  if (strcmp(route->path + route->path_bytes, "{key}") == 0) /* only the leader decodes the key */
    trace_set_key(request, bytes_make(path.data + route->path_bytes, path.len - route->path_bytes));
  leader_pass(request);
}

/* A token that this node knows still counts against its limits here, and is named in the audit log. */
static void pass_unjudged(struct request *request) {
  if ((request->token != NULL && !access_check_route(request)) || !params_read(request, PARAM(FORWARD))) return;
  if (route_writes(request->route))
    pass_write(request);
  else if (!leader_relay_read(request))
    api_write_old_state(request->api, request->exchange);
}

/* Each check that returns false has refused the request, or holds it. */
static void check_and_run(struct request *request) {
  const struct route *route = request->route;
  if ((route->params & PARAM(LAST_EVENT_ID)) != 0) events_note_client(request->http, request->exchange);
  if (trust_needs_leader(request)) {
    pass_unjudged(request);
    return;
  }
  if (!trust_admit(request) || !access_check_route(request) || !params_read(request, PARAM(FORWARD))) return;
  if (api_is_for_leader(request->api, route) && !(route->may_only_read && request->params.forwards)) {
    pass_write(request);
    return;
  }
  if (!split_path(request) || !input_check_headers(request)) return;
  if (route->dialect->decode != NULL)
    route->dialect->decode(request);
  else
    route->handle(request);
}

static void admit(struct request *request) {
  struct httpapi *api = request->api;
  api->current = request;
  check_and_run(request);
  api->current = NULL;
  api_shrink_scratch(api);
}

/* The sender is identified when the request runs, because earlier requests of the connection can change the tokens. */
static void begin_exchange(struct request *request, struct httpapi *api, const struct http_message *message,
                           struct http_exchange *exchange) {
  begin_request(request, api, message, http_exchange_route(exchange), http_exchange_member(exchange),
                http_exchange_client_name(exchange));
  request->exchange = exchange;
  trace_begin(request);
  enum http_sender sender = request->is_forwarded ? HTTP_SENDER_FORWARDER : HTTP_SENDER_CLIENT;
  http_exchange_set_sender(exchange,
                           request->token != NULL || request->member[0] != '\0' ? sender : HTTP_SENDER_STRANGER);
}

static void admit_again(struct httpapi *api, const struct http_message *message, struct http_exchange *exchange) {
  struct request request;
  wait_end(api, exchange);
  begin_exchange(&request, api, message, exchange);
  admit(&request);
}

static void name_responder(const struct request *request) {
  if (request->route != NULL && route_writes(request->route) && dkv_is_leader(request->api->dkv)) return;
  http_exchange_set_fixed_headers(request->exchange, request->api->responder_line);
}

static void handle(void *context, const struct http_message *message, struct http_exchange *exchange) {
  struct httpapi *api = context;
  struct request request;
  uint32_t route = http_exchange_route(exchange);
  begin_exchange(&request, api, message, exchange);
  if (request.is_forwarded) name_responder(&request);
  if (request.route == NULL || !request.route->dialect->writes_all_errors)
    http_exchange_set_route(exchange, ROUTE_OTHER); /* for a refusal by check_target */
  if (!check_target(&request)) return;
  http_exchange_set_route(exchange, route);
  if (route == ROUTE_MEMBERS)
    api->options.handle_member(api->options.context, message, exchange);
  else if (request.route == NULL)
    refuse_route(api, message, exchange);
  else if (!retries_hold_new(&request))
    admit(&request);
}

static bool refuse(void *context, const struct http_message *head, struct http_exchange *exchange, int status,
                   const char *text) {
  struct httpapi *api = context;
  const struct route *route = find_route(api, head);
  if (route == NULL) return false;
  struct request request;
  begin_request(&request, api, head, (uint32_t)(ROUTE_FIRST + (route - api->routes)), http_exchange_member(exchange),
                http_exchange_client_name(exchange));
  request.exchange = exchange;
  trace_begin(&request);
  if (!route->dialect->writes_all_errors) return false;
  route->dialect->write_error(api, exchange, &(struct api_error){.code = api_code_of_status(status), .text = text});
  return true;
}

/* Returns the limits for requests to this path; NULL: the limits for clients. With --tls-required, members must
 * present their certificates. */
static const struct http_limits *limits_of(void *context, struct bytes path, const char *member) {
  const struct httpapi *api = context;
  if (!api->options.is_member_path(path)) return NULL;
  return api->config->tls_required && member[0] == '\0' ? &api->stranger_limits : api->options.member_limits;
}

static bool is_probe(struct bytes path) {
  static const char *const paths[] = {"/livez",  "/readyz",  "/healthz",
                                      "/health", "/metrics", "/grpc.health.v1.Health/Check"};
  for (size_t i = 0; i < sizeof paths / sizeof *paths; i++)
    if (bytes_equal(path, bytes_of(paths[i]))) return true;
  return false;
}

void dispatch_init(struct httpapi *api) {
  const struct http_limits *member_limits = api->options.member_limits;
  snprintf(api->responder_line, sizeof api->responder_line, RESPONDER_HEADER ": %s\r\n", api->config->id);
  chain_routes(api);
  if (member_limits != NULL) api->stranger_limits = *member_limits;
  api->stranger_limits.is_member = false;
  api->stranger_limits.refusal =
      "path: only members of this cluster can use it; they need a certificate signed by the CA in --tls-ca";
  api->admit_again = admit_again;
  api->handler.resolve = resolve;
  api->handler.handle = handle;
  api->handler.refuse = refuse;
  api->handler.is_probe = is_probe;
  api->handler.common_headers = cluster_line;
  api->handler.limits_of = member_limits != NULL ? limits_of : NULL;
}
