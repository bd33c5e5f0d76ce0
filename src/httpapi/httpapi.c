/* The way of a request to the function of its route, and the metrics of the API. See api.h for an overview. */
#include "httpapi/httpapi.h"

#include "base/check.h"
#include "httpapi/access/access.h"
#include "httpapi/access/audit.h"
#include "httpapi/access/site.h"
#include "httpapi/access/trust.h"
#include "httpapi/consul/consul.h"
#include "httpapi/request/events.h"
#include "httpapi/watch/filters.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

enum { SCRATCH_KEEP_BYTES = 1 << 20 }; /* maximum capacity that a scratch buffer keeps after use */

/* ---- the id of the cluster ---- */

enum { CLUSTER_CHARS = 16 };

static void set_cluster(struct httpapi *api, uint64_t cluster) {
  api->cluster = cluster;
  snprintf(api->cluster_line, sizeof api->cluster_line, CLUSTER_HEADER ": %016" PRIx64 "\r\n", cluster);
}

static struct bytes cluster_line(void *context) {
  struct httpapi *api = context;
  uint64_t cluster = dkv_cluster(api->dkv);
  if (cluster != api->cluster) set_cluster(api, cluster);
  return bytes_make(api->cluster_line, sizeof api->cluster_line - 1);
}

/* Checks that a request is meant for this cluster. The indices, leases and locks that a client knows mean nothing in a
 * cluster that has replaced the client's cluster at the same address. */
static bool check_cluster(const struct request *request) {
  struct httpapi *api = request->api;
  for (size_t i = 0; i < request->http->headers_count; i++) {
    if (!http_text_equal(request->http->headers[i].name, CLUSTER_HEADER)) continue;
    struct bytes own = bytes_make(cluster_line(api).data + strlen(CLUSTER_HEADER ": "), CLUSTER_CHARS);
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

/* The values of http_plan.route, which are also the indexes in httpapi_metrics.routes. */
enum {
  METRICS_OTHER, /* unknown routes, and errors that http/connection.c detects */
  METRICS_MEMBERS,
  METRICS_FIRST_ROUTE /* api_routes[0] */
};

static bool has_path(const struct route *route, struct bytes path) {
  if (route->has_parameter ? path.len < route->path_bytes : path.len != route->path_bytes) return false;
  return memcmp(path.data, route->path, route->path_bytes) == 0;
}

static const struct route *find_route(const struct http_message *request) {
  enum http_method method = request->method == HTTP_METHOD_HEAD ? HTTP_METHOD_GET : request->method;
  for (size_t i = 0; i < api_routes_count; i++)
    if (api_routes[i].method == method && has_path(&api_routes[i], request->path)) return &api_routes[i];
  return NULL;
}

const struct route *api_route_of(const struct http_exchange *exchange) {
  uint32_t route = http_exchange_route(exchange);
  return route >= METRICS_FIRST_ROUTE ? &api_routes[route - METRICS_FIRST_ROUTE] : NULL;
}

/* Responds with 404, or with 405 if the path exists with other methods. */
static void refuse_route(struct httpapi *api, struct bytes path, struct http_exchange *exchange) {
  struct buffer *allow = &api->value;
  buffer_clear(allow);
  for (size_t i = 0; i < api_routes_count; i++) {
    if (!has_path(&api_routes[i], path)) continue;
    if (allow->len > 0) buffer_append_text(allow, ", ");
    buffer_append_text(allow, api_routes[i].method_name);
    if (api_routes[i].method == HTTP_METHOD_GET) buffer_append_text(allow, ", HEAD");
  }
  if (allow->len == 0 && consul_refuse_path(path, exchange)) return;
  if (allow->len == 0)
    api_write_error(api, exchange, ERR_NOT_FOUND, "path: does not exist");
  else
    api_write_error_with(api, exchange, ERR_METHOD_NOT_ALLOWED,
                         "method: not allowed for this path; see the Allow header", NULL,
                         "Allow: ", buffer_view(allow));
}

bool api_is_for_leader(const struct httpapi *api, const struct route *route) {
  struct leader_hint leader;
  if (!route_writes(route) || dkv_is_leader(api->dkv)) return false;
  dkv_leader_hint(api->dkv, &leader);
  return leader.leader_addr[0] != '\0' && strcmp(leader.leader_id, api->config->id) != 0;
}

void api_pass_to_leader(const struct request *request) {
  const struct httpapi_options *options = &request->api->options;
  input_forget_ignored(request);
  if (!request->params.forwards || !options->forward(options->context, NULL, request->http, request->exchange))
    call_proposed(call_begin_write(request), STATUS_NOT_LEADER, NULL);
}

/* ---- requests ---- */

void api_shrink_scratch(struct httpapi *api) {
  buffer_shrink(&api->body.items, SCRATCH_KEEP_BYTES);
  buffer_shrink(&api->body.text, SCRATCH_KEEP_BYTES);
  buffer_shrink(&api->key, SCRATCH_KEEP_BYTES);
  buffer_shrink(&api->value, SCRATCH_KEEP_BYTES);
  buffer_shrink(&api->reply, SCRATCH_KEEP_BYTES);
}

static void begin_request(struct request *request, struct httpapi *api, const struct http_message *message,
                          uint32_t route, const char *member) {
  *request = (struct request){.api = api, .http = message, .member = member};
  if (route >= METRICS_FIRST_ROUTE) request->route = &api_routes[route - METRICS_FIRST_ROUTE];
  request->is_forwarded = access_is_forwarded(api, message, member);
  access_identify(request);
}

/* Checks that a request is meant for this node and its cluster. */
static bool check_target(const struct request *request) {
  struct error err;
  if (site_check(request->api->config, request->http, &err) == STATUS_OK) return check_cluster(request);
  return request_refuse(request, ERR_FOREIGN_SITE, "%s", err.text);
}

/* Returns whether the response to a request depends on its body. */
static bool needs_body(struct request *request) {
  if (request->route == NULL || !check_target(request)) return false;
  return !api_is_for_leader(request->api, request->route) || request->route->is_foreign ||
         (params_read(request, PARAM(FORWARD)) && request->params.forwards);
}

/* Finds the route of a request. If the body has not arrived, also decides whether it is read. */
static void resolve(void *context, const struct http_message *head, const char *member, struct http_plan *plan) {
  struct httpapi *api = context;
  struct request request;
  if (api->options.is_member_path(head->path)) {
    plan->route = METRICS_MEMBERS;
    plan->effect = HTTP_EFFECT_WRITE;
    return;
  }
  const struct route *route = find_route(head);
  if (route != NULL) plan->route = (uint32_t)(METRICS_FIRST_ROUTE + (route - api_routes));
  if (route != NULL && route_writes(route)) plan->effect = HTTP_EFFECT_WRITE;
  if (plan->body == HTTP_BODY_ARRIVED) return;
  begin_request(&request, api, head, plan->route, member);
  /* Many clients share the connection of a forwarded request. So it must not wait for the memory of one token, and it
   * must not close, as it does when a body is skipped. */
  if (route != NULL && !request.is_forwarded) {
    if (access_has_token(&request)) plan->client = access_token_hash(request.token);
    plan->skips_body = !access_is_identified(&request);
  }
  if (plan->body == HTTP_BODY_AWAITS_CONTINUE && !needs_body(&request)) plan->skips_body = true;
}

/* Checks the input of a request whose body is decoded, and runs the function of its route. A client without the right
 * to read learns this before it learns of an error in `read`. A change of members or tokens reads its client_id itself,
 * after it has named its target for the audit log. */
static void run_route(struct request *request) {
  const struct route *route = request->route;
  uint32_t others = PARAM(FORWARD) | PARAM(PATH_LEASE) | PARAMS_READ;
  if (route->trusts == TRUSTS_LEADER) others |= PARAMS_CLIENT;
  if (params_read(request, ~others) && body_check_expiry(request) && access_check_read(request) &&
      params_read(request, PARAMS_READ))
    route->handle(request);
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

static void admit(struct request *request) {
  struct httpapi *api = request->api;
  if (request->route->is_foreign) {
    consul_admit(request);
    return;
  }
  if ((request->route->params & PARAM(LAST_EVENT_ID)) != 0) events_note_client(request->http, request->exchange);
  if (!trust_admit(request) || !access_check_route(request) || !params_read(request, PARAM(FORWARD))) return;
  if (!api_is_for_leader(api, request->route) || (request->route->may_only_read && request->params.forwards)) {
    if (split_path(request) && input_check(request) && params_read(request, PARAM(PATH_LEASE)))
      body_decode(request, run_route);
  } else {
    api_pass_to_leader(request);
  }
  api_shrink_scratch(api);
}

/* The sender is identified when the request runs, because earlier requests of the connection can change the tokens. */
static void begin_exchange(struct request *request, struct httpapi *api, const struct http_message *message,
                           struct http_exchange *exchange) {
  begin_request(request, api, message, http_exchange_route(exchange), http_exchange_member(exchange));
  request->exchange = exchange;
  enum http_sender sender = request->is_forwarded ? HTTP_SENDER_FORWARDER : HTTP_SENDER_CLIENT;
  http_exchange_set_sender(exchange,
                           request->token != NULL || request->member[0] != '\0' ? sender : HTTP_SENDER_STRANGER);
}

void api_handle_held(struct httpapi *api, const struct http_message *message, struct http_exchange *exchange) {
  struct request request;
  begin_exchange(&request, api, message, exchange);
  admit(&request);
}

static void handle(void *context, const struct http_message *message, struct http_exchange *exchange) {
  struct httpapi *api = context;
  struct request request;
  uint32_t route = http_exchange_route(exchange);
  begin_exchange(&request, api, message, exchange);
  http_exchange_set_route(exchange, METRICS_OTHER); /* for a refusal by check_target */
  if (!check_target(&request)) return;
  http_exchange_set_route(exchange, route);
  if (route == METRICS_MEMBERS)
    api->options.handle_member(api->options.context, message, exchange);
  else if (route == METRICS_OTHER)
    refuse_route(api, message->path, exchange);
  else
    admit(&request);
}

/* Returns the limits for requests to this path; NULL: the limits for clients. With --tls-required, members must
 * present their certificates. */
static const struct http_limits *limits_of(void *context, struct bytes path, const char *member) {
  const struct httpapi *api = context;
  if (!api->options.is_member_path(path)) return NULL;
  return api->config->tls_required && member[0] == '\0' ? &api->stranger_limits : api->options.member_limits;
}

/* ---- metrics ---- */

const int httpapi_statuses[HTTPAPI_STATUSES] = {200, 202, 204, 304, 307, 400, 401, 403, 404, 405, 408, 409, 410,
                                                412, 413, 415, 429, 431, 500, 501, 503, 504, 505, 507, 0};

static uint64_t clock_us(void *context) {
  return ((const struct httpapi *)context)->options.clock_us();
}

static void answered(void *context, uint32_t route, int status, uint64_t duration_us) {
  struct httpapi *api = context;
  size_t place = 0;
  while (place + 1 < HTTPAPI_STATUSES && httpapi_statuses[place] != status)
    place++;
  api->metrics.routes[route].answers[place]++;
  histogram_add(&api->metrics.routes[route].durations, duration_us);
}

static void name_routes(struct httpapi_metrics *metrics) {
  metrics->routes[METRICS_OTHER] = (struct httpapi_route_metrics){.method = "", .route = "other"};
  metrics->routes[METRICS_MEMBERS] = (struct httpapi_route_metrics){.method = "POST", .route = "/raft/{rpc}"};
  metrics->routes_count = METRICS_FIRST_ROUTE + api_routes_count;
  CHECK(metrics->routes_count <= HTTPAPI_ROUTES_MAX);
  for (size_t i = 0; i < api_routes_count; i++) {
    metrics->routes[METRICS_FIRST_ROUTE + i].method = api_routes[i].method_name;
    metrics->routes[METRICS_FIRST_ROUTE + i].route = api_routes[i].path;
  }
}

const struct httpapi_metrics *httpapi_metrics(const struct httpapi *api) {
  return &api->metrics;
}

/* ---- the API ---- */

struct httpapi *httpapi_create(struct distributedkv *dkv, const struct config *config,
                               const struct httpapi_options *options) {
  struct httpapi *api = xcalloc(1, sizeof *api);
  api->dkv = dkv;
  api->config = config;
  api->options = *options;
  api->started_ms = options->now_ms(options->context);
  if (options->member_limits != NULL) api->stranger_limits = *options->member_limits;
  api->stranger_limits.is_member = false;
  api->stranger_limits.refusal =
      "path: only members of this cluster can use it; they need a certificate signed by the CA in --tls-ca";
  name_routes(&api->metrics);
  set_cluster(api, 0);
  api->handler = (struct http_handler){.context = api,
                                       .resolve = resolve,
                                       .handle = handle,
                                       .error_body = api_connection_error,
                                       .common_headers = cluster_line,
                                       .limits_of = options->member_limits != NULL ? limits_of : NULL,
                                       .notes = config->tokens ? &audit_notes : NULL,
                                       .clock_us = clock_us,
                                       .answered = answered};
  list_init(&api->inflight);
  list_init(&api->idle);
  list_init(&api->pieces);
  list_init(&api->view_responses);
  list_init(&api->backups);
  list_init(&api->watchers);
  api->filters = filters_create(options->clock_us());
  api->access = access_create(api);
  access_refresh(api);
  api->trust = trust_create(api);
  api->consul = consul_create();
  return api;
}

void httpapi_destroy(struct httpapi *api) {
  CHECK(list_empty(&api->pieces) && list_empty(&api->view_responses));
  calls_destroy(api);
  filters_destroy(api->filters);
  access_destroy(api->access);
  trust_destroy(api->trust);
  consul_destroy(api->consul);
  body_deinit(&api->body);
  buffer_deinit(&api->openapi);
  buffer_deinit(&api->key);
  buffer_deinit(&api->after);
  buffer_deinit(&api->value);
  buffer_deinit(&api->reply);
  buffer_deinit(&api->extra);
  free(api);
}

const struct http_handler *httpapi_handler(struct httpapi *api) {
  return &api->handler;
}
