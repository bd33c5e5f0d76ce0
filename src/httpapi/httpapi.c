/* The table of routes, the life cycle of calls, and the metrics of the API. See api.h for an overview. */
#include "httpapi/httpapi.h"

#include "base/check.h"
#include "base/hash.h"
#include "httpapi/access.h"
#include "httpapi/audit.h"
#include "httpapi/filters.h"
#include "httpapi/site.h"
#include "httpapi/trust.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

enum {
  CALLS_IDLE_MAX = 1024,
  CALL_TEXT_KEEP_BYTES = 4096, /* maximum capacity that the `text` buffer of an idle call keeps */
  SCRATCH_KEEP_BYTES = 1 << 20 /* maximum capacity that a scratch buffer keeps after use */
};

/* ---- calls ---- */

static struct call *call_of_link(struct list *link) {
  return CONTAINER_OF(link, struct call, link);
}

struct call *call_begin(struct httpapi *api, struct http_exchange *exchange) {
  struct call *call;
  if (!list_empty(&api->idle)) {
    call = call_of_link(api->idle.prev); /* the call that was used last is probably still in the processor's cache */
    list_remove(&call->link);
    api->idle_count--;
  } else {
    call = xcalloc(1, sizeof *call);
    call->api = api;
    buffer_init(&call->text);
    buffer_init(&call->body);
  }
  call->exchange = exchange;
  call->finish = NULL;
  call->revocation.is_set = false;
  call->request.mode = WRITE_MODE_SYNC;
  call->request.min_index = 0;
  call->request.index = 0;
  buffer_clear(&call->text);
  list_push_back(&api->inflight, &call->link);
  api->metrics.requests_in_flight++;
  return call;
}

static void call_free(struct call *call) {
  buffer_deinit(&call->text);
  buffer_deinit(&call->body);
  free(call);
}

void call_end(struct call *call) {
  struct httpapi *api = call->api;
  api->metrics.requests_in_flight--;
  list_remove(&call->link);
  if (api->idle_count >= CALLS_IDLE_MAX) {
    call_free(call);
    return;
  }
  buffer_shrink(&call->text, CALL_TEXT_KEEP_BYTES);
  buffer_deinit(&call->body);
  list_push_back(&api->idle, &call->link);
  api->idle_count++;
}

static void shrink_scratch(struct httpapi *api) {
  buffer_shrink(&api->body.items, SCRATCH_KEEP_BYTES);
  buffer_shrink(&api->body.text, SCRATCH_KEEP_BYTES);
  buffer_shrink(&api->key, SCRATCH_KEEP_BYTES);
  buffer_shrink(&api->value, SCRATCH_KEEP_BYTES);
  buffer_shrink(&api->reply, SCRATCH_KEEP_BYTES);
}

void call_refuse(struct call *call, const struct fault *fault) {
  api_write_error(call->api, call->exchange, fault->code, fault->why.text);
  call_end(call);
}

static void call_fail(struct call *call, enum status status, const char *why) {
  api_write_status(call, status, why);
  call_end(call);
}

static void answer_read(void *context) {
  struct call *call = context;
  struct httpapi *api = call->api;
  if (!http_exchange_alive(call->exchange)) {
    call_fail(call, STATUS_CLOSED, NULL);
    return;
  }
  /* A client can delay a read for hours by not reading earlier responses. It must not see data that were written after
   * its token was removed. */
  if (access_is_valid(api, &call->pass))
    call->finish(call);
  else
    access_refuse_token(api, call->exchange);
  call_end(call);
  shrink_scratch(api);
}

/* Runs when the state is up to date for a read, or when the read has failed. If the connection has no space for the
 * response, the state is read when space is free. Until then, the connection owns the call. */
static void on_readable(struct dkv_request *request, enum status status, const struct apply_result *result) {
  struct call *call = (struct call *)(void *)request;
  (void)result;
  if (status != STATUS_OK)
    call_fail(call, status, NULL);
  else if (http_exchange_wait_for_space(call->exchange, answer_read, call))
    list_remove(&call->link);
  else
    answer_read(call);
}

void call_respond(struct call *call, const struct apply_result *result) {
  if (result->ok && result->replay == REPLAY_NONE && call->body.len > 0)
    api_write_json(call->api, call->exchange, 200, call->request.index, "Cache-Control: no-store\r\n",
                   buffer_view(&call->body));
  else
    api_write_result(call, result);
  call_end(call);
}

void call_written(struct call *call, const struct apply_result *result) {
  if (call->revocation.is_set && result->ok)
    trust_respond_to_revocation(call, result);
  else
    call_respond(call, result);
}

static void on_written(struct dkv_request *request, enum status status, const struct apply_result *result) {
  struct call *call = (struct call *)(void *)request;
  if (status == STATUS_OK)
    call_written(call, result);
  else
    call_fail(call, status, NULL);
}

static void set_deadline(struct call *call) {
  const struct httpapi *api = call->api;
  uint64_t timeout_ms = api->config->request_timeout_ms;
  bool is_async = call->request.mode == WRITE_MODE_ASYNC; /* no client waits for the outcome */
  if (is_async && timeout_ms < ASYNC_WAIT_MS) timeout_ms = ASYNC_WAIT_MS;
  call->request.wait.deadline_ms = api->options.now_ms(api->options.context) + timeout_ms;
}

void call_read(struct call *call, enum read_policy policy) {
  set_deadline(call);
  call->request.done = on_readable;
  enum status status = dkv_read(call->api->dkv, &call->request, policy);
  if (status != STATUS_OK) call_fail(call, status, NULL);
}

void call_start_read(struct call *call, const struct http_message *request, void (*finish)(struct call *call)) {
  struct fault fault;
  enum read_policy policy;
  call->finish = finish;
  access_keep(call, request);
  if (params_read(call->api, request, &policy, &call->request.min_index, &fault))
    call_read(call, policy);
  else
    call_refuse(call, &fault);
}

void call_prepare_write(struct call *call, const struct http_message *request, bool deduped) {
  struct fault fault;
  set_deadline(call);
  params_forward(call->api, request, &call->forwards, &fault);
  call->request.done = on_written;
  call->deduped = deduped;
  buffer_append_bytes(&call->text, request->path);
  if (request->query.len == 0) return;
  buffer_append_byte(&call->text, '?');
  buffer_append_bytes(&call->text, request->query);
}

/* Returns the hash of the client that an asynchronous write is counted against. For a forwarded write, only the
 * forwarding member knows the address of the client. */
static uint32_t async_client(const struct call *call, const struct http_message *request, const struct token *token) {
  struct bytes address;
  if (token->number == 0 && access_is_forwarded(call->api, request, http_exchange_member(call->exchange)) &&
      http_header_find(request, CLIENT_ADDRESS_HEADER, &address))
    return (uint32_t)(hash64_of(address, call->api->started_ms) % CLIENT_HASHES);
  return http_exchange_client(call->exchange);
}

void call_write(struct call *call, const struct http_message *request, struct command *command) {
  struct httpapi *api = call->api;
  const char *why = NULL;
  struct fault fault;
  const struct token *token = access_identify(api, request, http_exchange_member(call->exchange));
  if (token == NULL) { /* the token has expired or was removed while a large body was being read */
    access_refuse_token(api, call->exchange);
    call_end(call);
    return;
  }
  if (token->number != 0 && !trust_admit_write(api, call->exchange)) {
    call_end(call);
    return;
  }
  if (token->number != 0 && call->request.mode == WRITE_MODE_ASYNC && !trust_admit_async(api, call->exchange)) {
    call_end(call);
    return;
  }
  if (!access_check_command(call, request, command, &fault)) {
    call_refuse(call, &fault);
    return;
  }
  call->request.owner = token->number;
  command->token = api->access == NULL && call->deduped ? params_unchecked_token(api, request) : token->number;
  command->is_admin = token->admin;
  if (call->request.mode == WRITE_MODE_ASYNC) call->request.client = async_client(call, request, token);
  enum status status = dkv_write(api->dkv, &call->request, command, &why);
  if (status == STATUS_OK && command->op == OP_TOKENS) dkv_fence(api->dkv);
  call_proposed(call, status, why);
}

void call_proposed(struct call *call, enum status status, const char *why) {
  if (status != STATUS_OK) {
    call_fail(call, status, why);
  } else if (call->request.mode == WRITE_MODE_ASYNC) {
    api_write_accepted(call);
    call_end(call);
  }
}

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
static bool check_cluster(struct httpapi *api, const struct http_message *request, struct fault *fault) {
  for (size_t i = 0; i < request->headers_count; i++) {
    if (!http_text_equal(request->headers[i].name, CLUSTER_HEADER)) continue;
    struct bytes own = bytes_make(cluster_line(api).data + strlen(CLUSTER_HEADER ": "), CLUSTER_CHARS);
    if (api->cluster == 0)
      return fault_set(fault, ERR_NO_LEADER,
                       CLUSTER_HEADER ": this node belongs to no cluster yet; nothing was done, try again");
    if (!http_bytes_equal(request->headers[i].value, own))
      return fault_set(fault, ERR_OTHER_CLUSTER,
                       CLUSTER_HEADER ": expected %016" PRIx64 ", the cluster of this node; nothing was done; "
                                      "check the address, or read the keys again if the cluster was replaced",
                       api->cluster);
  }
  return true;
}

/* ---- routes ---- */

#define CLIENT     "X-Client-Id X-Seq Idempotency-Key"
#define WRITES     "mode " CLIENT
#define KEY_WRITES WRITES " If-Match If-None-Match"
#define LEASE      "lease# ttl_ms#"
#define HEALTH     "id role term# leader_id"

/* If several rows match a path, the first one with the right method applies. A route for GET also serves HEAD.
 * A row with a path parameter, such as {key}, matches every path that begins with `path`. The route's function checks
 * the rest of the path, such as "/renew".
 *
 * If the effect of a route is WRITE, a follower forwards the request to the leader or redirects the client. So a route
 * that every node executes locally must have the effect READ. The effect also decides which requests of a connection
 * run concurrently; see http/connection.h. */
static const struct route routes[] = {
#define BODY(field) BODY_BIT(BODY_##field)
#define ROUTE(effect, access, method, path, parameter, handle, summary, parameters, required, optional, answer)        \
  {                                                                                                                    \
    HTTP_EFFECT_##effect, HTTP_METHOD_##method, #method, path parameter, sizeof path - 1, sizeof parameter > 1,        \
        ACCESS_##access, handle, summary, parameters, required, optional, answer                                       \
  }
    ROUTE(READ, KEYS, GET, "/kv/", "{key}", route_kv_get, "Reads a key", "read min_index raw If-Match If-None-Match", 0,
          0, "value value_base64 created# modified# lease# expires_in_ms#"),
    ROUTE(WRITE, KEYS, PUT, "/kv/", "{key}", route_kv_put, "Writes a key", KEY_WRITES " raw ttl", BODY(VALUE),
          BODY_CLIENT | BODY(TTL_MS) | BODY(LEASE), "lease# expires_in_ms#"),
    ROUTE(WRITE, KEYS, DELETE, "/kv/", "{key}", route_kv_delete, "Deletes a key", KEY_WRITES, 0, BODY_CLIENT,
          "deleted#"),
    ROUTE(WRITE, KEYS, POST, "/kv/cas", "", route_kv_cas, "Writes a key if it has the expected value", WRITES,
          BODY(KEY) | BODY(VALUE) | BODY(EXPECTED), BODY_CLIENT, ""),
    ROUTE(READ, KEYS, POST, "/kv/mget", "", route_kv_mget, "Reads several keys", "read min_index", BODY(KEYS), 0,
          "values{} values_base64{}"),
    ROUTE(WRITE, KEYS, POST, "/kv/mput", "", route_kv_mput, "Writes several keys, or none", WRITES, BODY(ENTRIES),
          BODY_CLIENT, ""),
    ROUTE(WRITE, KEYS, POST, "/kv/mdelete", "", route_kv_mdelete, "Deletes several keys, or none", WRITES, BODY(KEYS),
          BODY_CLIENT, "deleted#"),
    ROUTE(READ, KEYS, GET, "/kv", "", route_kv_scan, "Lists keys in byte order",
          "prefix after limit keys_only read min_index", 0, 0, "entries[] next"),
    ROUTE(WRITE, KEYS, DELETE, "/kv", "", route_kv_delete_prefix, "Deletes the keys that have a prefix",
          "prefix limit " WRITES, 0, BODY_CLIENT, "deleted# more?"),
    ROUTE(WRITE, KEYS, POST, "/txn", "", route_txn, "Writes and reads several keys if conditions are true", WRITES, 0,
          BODY_CLIENT | BODY(IF) | BODY(THEN) | BODY(ELSE), "succeeded? index# results[]"),
    ROUTE(READ, KEYS, GET, "/watch", "", route_watch, "Waits for changes of a key, or of all keys with a prefix",
          "key prefix after wait Last-Event-ID", 0, 0, "events[] index#"),
    ROUTE(WRITE, KEYS, POST, "/leases", "", route_lease_grant, "Grants a lease", WRITES, BODY(TTL_MS), BODY_CLIENT,
          LEASE),
    ROUTE(WRITE, KEYS, POST, "/leases/", "{lease}/renew", route_lease_renew, "Renews a lease", WRITES, 0, BODY_CLIENT,
          LEASE),
    ROUTE(READ, KEYS, GET, "/leases/", "{lease}", route_lease_get, "Shows a lease and its keys",
          "after limit read min_index", 0, 0, LEASE " expires_in_ms# keys_count# keys[] next"),
    ROUTE(WRITE, KEYS, DELETE, "/leases/", "{lease}", route_lease_release, "Ends a lease, and deletes its keys", WRITES,
          0, BODY_CLIENT, "deleted#"),
    ROUTE(READ, TOKEN, GET, "/ops/", "{op_id}", route_ops_get, "Shows the result of an asynchronous write", "forward",
          0, 0, "op_id ready? result{}"),
    ROUTE(READ, OPEN, GET, "/healthz", "", route_healthz, "Shows whether the node is running", "", 0, 0, HEALTH),
    ROUTE(READ, OPEN, GET, "/livez", "", route_healthz, "Shows whether the node is running", "", 0, 0, HEALTH),
    ROUTE(READ, OPEN, GET, "/readyz", "", route_readyz, "Shows whether the node can serve requests", "", 0, 0, HEALTH),
    ROUTE(READ, TOKEN, GET, "/status", "", route_status, "Shows the state of the node", "", 0, 0,
          HEALTH " voted_for leader_hint{} commit_index# first_index# last_index# last_term# snapshot_index# "
                 "snapshot_term# last_applied# state_digest keys_digest digest_version# keys# clients# leases# "
                 "leases_late_ms# watchers# watch_events# watch_first_index# peers{} read_policy uptime_ms# version"),
    ROUTE(READ, TOKEN, GET, "/metrics", "", route_metrics, "Returns the metrics for Prometheus", "", 0, 0,
          "text/plain"),
    ROUTE(READ, TOKEN, GET, "/cluster", "", route_cluster_get, "Lists the members of the cluster", "", 0, 0,
          "cluster index# leader_id members[]"),
    ROUTE(WRITE, JOIN, POST, "/cluster/members", "", route_member_add, "Adds a member", CLIENT,
          BODY(ID) | BODY(ADDRESS), BODY_CLIENT | BODY(ROLE), ""),
    ROUTE(WRITE, ADMIN, PUT, "/cluster/members/", "{id}", route_member_update, "Changes a member", CLIENT, 0,
          BODY_CLIENT | BODY(ADDRESS) | BODY(ROLE), ""),
    ROUTE(WRITE, ADMIN, DELETE, "/cluster/members/", "{id}", route_member_remove, "Removes a member", CLIENT, 0,
          BODY_CLIENT, ""),
    ROUTE(WRITE, ADMIN, POST, "/cluster/leader", "", route_cluster_leader, "Transfers the leadership", "", BODY(ID), 0,
          ""),
    ROUTE(READ, ADMIN, POST, "/snapshot", "", route_snapshot, "Takes a snapshot of this node now", "", 0, 0, ""),
    ROUTE(READ, ADMIN, GET, "/backup", "", route_backup, "Returns all data as a file", "read min_index", 0, 0,
          "application/x-ndjson"),
    ROUTE(READ, ADMIN, GET, "/tokens", "", route_tokens_get, "Lists the access tokens", "read min_index", 0, 0,
          "tokens[]"),
    ROUTE(WRITE, ADMIN, POST, "/tokens", "", route_token_create, "Creates an access token", CLIENT, BODY(ID),
          BODY_CLIENT | BODY(GRANTS) | BODY(ADMIN) | BODY(EXPIRES_IN_MS) | BODY(REMOVE_OTHERS), "id secret"),
    ROUTE(WRITE, ADMIN, POST, "/tokens/", "{id}/rotate", route_token_rotate, "Creates a new secret for a token", CLIENT,
          0, BODY_CLIENT | BODY(EXPIRES_IN_MS), "id secret"),
    ROUTE(WRITE, ADMIN, DELETE, "/tokens/", "{id}", route_token_remove, "Removes an access token", CLIENT, 0,
          BODY_CLIENT, ""),
    ROUTE(READ, TOKEN, GET, "/session", "", route_session_get, "Shows the token of the client", "", 0, 0, "token{}"),
    ROUTE(READ, TOKEN, POST, "/session", "", route_session_begin, "Stores the token in a cookie for the web page", "",
          0, 0, ""),
    ROUTE(READ, OPEN, DELETE, "/session", "", route_session_end, "Deletes the session cookie", "", 0, 0, ""),
    ROUTE(READ, OPEN, GET, "/ui", "", route_ui, "Redirects to the web page", "", 0, 0, "text/html"),
    ROUTE(READ, OPEN, GET, "/ui/", "{file}", route_ui, "Returns a file of the web page", "", 0, 0, "text/html"),
    ROUTE(READ, OPEN, GET, "/openapi.json", "", route_openapi, "Returns this description", "", 0, 0,
          "application/json"),
#undef ROUTE
#undef BODY
};
enum { ROUTES_COUNT = sizeof routes / sizeof routes[0] };

void route_openapi(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  (void)request;
  buffer_clear(&api->reply);
  openapi_write(routes, ROUTES_COUNT, api->config->version, &api->reply);
  api_write_json(api, exchange, 200, 0, "", buffer_view(&api->reply));
}

/* Indexes in httpapi_metrics.routes. */
enum {
  METRICS_OTHER, /* unknown routes, and errors that http/connection.c detects */
  METRICS_MEMBERS,
  METRICS_FIRST_ROUTE /* routes[0] */
};
_Static_assert((int)METRICS_FIRST_ROUTE + (int)ROUTES_COUNT <= (int)HTTPAPI_ROUTES_MAX,
               "HTTPAPI_ROUTES_MAX is too small");

static bool has_path(const struct route *route, struct bytes path) {
  if (route->has_parameter ? path.len < route->path_bytes : path.len != route->path_bytes) return false;
  return memcmp(path.data, route->path, route->path_bytes) == 0;
}

static const struct route *find_route(const struct http_message *request) {
  enum http_method method = request->method == HTTP_METHOD_HEAD ? HTTP_METHOD_GET : request->method;
  for (size_t i = 0; i < ROUTES_COUNT; i++)
    if (routes[i].method == method && has_path(&routes[i], request->path)) return &routes[i];
  return NULL;
}

/* Responds with 404, or with 405 if the path exists with other methods. */
static void refuse_route(struct httpapi *api, struct bytes path, struct http_exchange *exchange) {
  struct buffer *allow = &api->value;
  buffer_clear(allow);
  for (size_t i = 0; i < ROUTES_COUNT; i++) {
    if (!has_path(&routes[i], path)) continue;
    if (allow->len > 0) buffer_append_text(allow, ", ");
    buffer_append_text(allow, routes[i].method_name);
    if (routes[i].method == HTTP_METHOD_GET) buffer_append_text(allow, ", HEAD");
  }
  if (allow->len == 0)
    api_write_error(api, exchange, ERR_NOT_FOUND, "path: does not exist");
  else
    api_write_error_with(api, exchange, ERR_METHOD_NOT_ALLOWED,
                         "method: not allowed for this path; see the Allow header", NULL,
                         "Allow: ", buffer_view(allow));
}

static enum http_effect classify(void *context, const struct http_message *request) {
  const struct httpapi *api = context;
  if (api->options.is_member_path(request->path)) return HTTP_EFFECT_WRITE;
  const struct route *route = find_route(request);
  return route != NULL ? route->effect : HTTP_EFFECT_READ;
}

bool api_is_for_leader(const struct httpapi *api, const struct route *route) {
  struct leader_hint leader;
  if (route->effect != HTTP_EFFECT_WRITE || dkv_is_leader(api->dkv)) return false;
  dkv_leader_hint(api->dkv, &leader);
  return leader.leader_addr[0] != '\0' && strcmp(leader.leader_id, api->config->id) != 0;
}

static bool needs_body(void *context, const struct http_message *head) {
  struct httpapi *api = context;
  const struct route *route = find_route(head);
  struct error err;
  struct fault fault;
  bool forwards;
  if (api->options.is_member_path(head->path)) return true;
  if (site_check(api->config, head, &err) != STATUS_OK || route == NULL) return false;
  if (!check_cluster(api, head, &fault)) return false;
  return !api_is_for_leader(api, route) || (params_forward(api, head, &forwards, &fault) && forwards);
}

/* Refusing a body closes the connection. Other clients share the connection of a forwarded request, so such a request
 * is refused only after its body was read. */
static bool refuses_body(void *context, const struct http_message *head, const char *member, uint32_t *token) {
  struct httpapi *api = context;
  const struct route *route = find_route(head);
  if (api->options.is_member_path(head->path) || route == NULL) return false;
  /* The requests of many tokens share a member's connection, so it must not wait for the memory of one token. */
  if (access_is_forwarded(api, head, member)) return false;
  const struct token *identity = access_identify(api, head, member);
  if (identity != NULL && identity->number != 0) *token = access_token_hash(identity);
  return !access_is_identified(api, route->access, head, member);
}

/* Runs the function of a route. If the request is a write and another node is the leader, forwards the request or
 * redirects the client instead. */
static void run_route(struct httpapi *api, const struct route *route, const struct http_message *request,
                      struct http_exchange *exchange) {
  struct fault fault;
  bool forwards = false;
  if (route->effect == HTTP_EFFECT_WRITE && !params_forward(api, request, &forwards, &fault)) {
    api_write_error(api, exchange, fault.code, fault.why.text);
    return;
  }
  if (!api_is_for_leader(api, route)) {
    route->handle(api, request, exchange);
    return;
  }
  if (forwards && api->options.forward(api->options.context, NULL, request, exchange)) return;
  struct call *call = call_begin(api, exchange);
  call_prepare_write(call, request, false);
  call_fail(call, STATUS_NOT_LEADER, NULL);
}

static void handle_client(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  const struct route *route = find_route(request);
  if (route == NULL) {
    refuse_route(api, request->path, exchange);
    return;
  }
  http_exchange_set_route(exchange, (uint32_t)(METRICS_FIRST_ROUTE + (route - routes)));
  api->route = route;
  if (trust_admit(api, route, request, exchange) && access_check_route(api, route->access, request, exchange))
    run_route(api, route, request, exchange);
  shrink_scratch(api);
}

static void handle_held(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  access_begin_request(api, request, exchange);
  handle_client(api, request, exchange);
  access_end_request(api);
}

static void handle(void *context, const struct http_message *request, struct http_exchange *exchange) {
  struct httpapi *api = context;
  struct error err;
  struct fault fault;
  access_begin_request(api, request, exchange);
  if (site_check(api->config, request, &err) != STATUS_OK) {
    api_write_error(api, exchange, ERR_FOREIGN_SITE, err.text);
  } else if (!check_cluster(api, request, &fault)) {
    api_write_error(api, exchange, fault.code, fault.why.text);
  } else if (api->options.is_member_path(request->path)) {
    http_exchange_set_route(exchange, METRICS_MEMBERS);
    api->options.handle_member(api->options.context, request, exchange);
  } else {
    handle_client(api, request, exchange);
  }
  access_end_request(api);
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
  metrics->routes_count = METRICS_FIRST_ROUTE + ROUTES_COUNT;
  for (size_t i = 0; i < ROUTES_COUNT; i++) {
    metrics->routes[METRICS_FIRST_ROUTE + i].method = routes[i].method_name;
    metrics->routes[METRICS_FIRST_ROUTE + i].route = routes[i].path;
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
                                       .classify = classify,
                                       .handle = handle,
                                       .needs_body = needs_body,
                                       .refuses_body = refuses_body,
                                       .error_body = api_connection_error,
                                       .common_headers = cluster_line,
                                       .limits_of = options->member_limits != NULL ? limits_of : NULL,
                                       .notes = config->tokens ? &audit_notes : NULL,
                                       .clock_us = clock_us,
                                       .answered = answered};
  list_init(&api->inflight);
  list_init(&api->idle);
  list_init(&api->pieces);
  list_init(&api->backups);
  list_init(&api->watchers);
  api->filters = filters_create(options->clock_us());
  api->access = access_create(api);
  access_refresh(api);
  api->trust = trust_create(api, handle_held);
  return api;
}

void httpapi_destroy(struct httpapi *api) {
  CHECK(list_empty(&api->pieces));
  while (!list_empty(&api->inflight)) {
    struct call *call = call_of_link(api->inflight.next);
    dkv_cancel(&call->request);
    call_fail(call, STATUS_CLOSED, NULL);
  }
  for (struct list *link = list_pop_front(&api->idle); link != NULL; link = list_pop_front(&api->idle))
    call_free(call_of_link(link));
  filters_destroy(api->filters);
  access_destroy(api->access);
  trust_destroy(api->trust);
  body_deinit(&api->body);
  buffer_deinit(&api->key);
  buffer_deinit(&api->value);
  buffer_deinit(&api->reply);
  buffer_deinit(&api->extra);
  free(api);
}

const struct http_handler *httpapi_handler(struct httpapi *api) {
  return &api->handler;
}
