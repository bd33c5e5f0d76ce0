/* kvserver.httpserver: an HTTP server that lets a Lua program answer the requests. It serves web pages for the
 * user of this machine, such as the laboratory (lua/kvserver/lab/scenario/lab.lua). Requests to nodes never enter Lua.
 *
 *   local httpserver = require "kvserver.httpserver"
 *   local server <close> = httpserver.open { port = 0 }    on 127.0.0.1; or nil, a status and a message
 *   print(server:port())
 *   local request = server:accept()                        waits for the next request: method, path, body
 *   request.exchange:reply(200, "text/plain", "hello")     status, media type, body [, header lines]
 *
 * Cross-site requests from other web pages are refused (httpapi/access/site.h). */
#include <lauxlib.h>
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "base/list.h"
#include "http/server/server.h"
#include "httpapi/access/site.h"
#include "lab/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "script/vm/task.h"

static const char server_type[] = "kvserver.httpserver.server";
static const char exchange_type[] = "kvserver.httpserver.exchange";

enum { CONNECTIONS_MAX = 32, BODY_BYTES_MAX = 1 << 20, TIMEOUT_MS = 60000 };

struct server {
  struct http_server *http; /* NULL when closed */
  struct http_handler handler;
  struct http_limits limits;
  struct config config;            /* the host names of this server, for site_check */
  struct list requests;            /* requests that accept has not returned yet */
  struct script_pending *accepted; /* the operation that accept waits for; NULL: none */
};

struct request {
  struct list link;               /* must be the first member */
  struct http_exchange *exchange; /* the HTTP exchange; NULL after the Lua program has taken it */
  struct buffer method, path, body;
};

static void reply_nothing(struct http_exchange *exchange) {
  static const char text[] = "the program has not answered this request";
  if (exchange != NULL) http_exchange_reply(exchange, 503, "text/plain", bytes_of(""), bytes_of(text));
}

static void request_free(void *data) {
  struct request *request = data;
  reply_nothing(request->exchange);
  buffer_deinit(&request->method);
  buffer_deinit(&request->path);
  buffer_deinit(&request->body);
  free(request);
}

static void set_text(lua_State *L, const char *field, const struct buffer *text) {
  lua_buffer_push_string(L, text);
  lua_setfield(L, -2, field);
}

/* Pushes the request as a table. */
static int push_request(lua_State *L, void *data) {
  struct request *request = data;
  lua_createtable(L, 0, 4);
  set_text(L, "method", &request->method);
  set_text(L, "path", &request->path);
  set_text(L, "body", &request->body);
  struct http_exchange **exchange = lua_newuserdatauv(L, sizeof *exchange, 0);
  *exchange = request->exchange;
  request->exchange = NULL;
  luaL_setmetatable(L, exchange_type);
  lua_setfield(L, -2, "exchange");
  return 1;
}

/* ---- callbacks of the server ---- */

static void resolve(void *context, const struct http_message *head, const char *member, struct http_plan *plan) {
  (void)context;
  (void)head;
  (void)member;
  plan->effect = HTTP_EFFECT_WRITE;
}

static void error_body(void *context, int status, const char *text, struct buffer *out) {
  (void)context;
  (void)status;
  buffer_append_text(out, text);
}

static void handle(void *context, const struct http_message *message, struct http_exchange *exchange) {
  struct server *server = context;
  struct error err = {.text = ""};
  if (site_check(&server->config, NULL, message, &err) != STATUS_OK) {
    http_exchange_reply(exchange, 403, "text/plain", bytes_of(""), bytes_of(err.text));
    return;
  }
  struct request *request = xcalloc(1, sizeof *request);
  request->exchange = exchange;
  buffer_append_bytes(&request->method, message->method_name);
  buffer_append_bytes(&request->path, message->path);
  buffer_append_bytes(&request->body, message->body);
  struct script_pending *accepted = server->accepted;
  server->accepted = NULL;
  if (accepted != NULL)
    script_pending_complete(accepted, push_request, request, request_free);
  else
    list_push_back(&server->requests, &request->link);
}

/* ---- the module ---- */

static struct server *check_server(lua_State *L) {
  struct server *server = luaL_checkudata(L, 1, server_type);
  if (server->http == NULL) luaL_error(L, "the server is closed");
  return server;
}

static int server_port(lua_State *L) {
  lua_pushinteger(L, http_server_port(check_server(L)->http));
  return 1;
}

static struct request *next_request(struct server *server) {
  return (struct request *)(void *)list_pop_front(&server->requests);
}

static int server_accept(lua_State *L) {
  struct server *server = check_server(L);
  if (server->accepted != NULL) return luaL_error(L, "accept: another task is already waiting");
  script_check_wait(L);
  struct script_pending *pending = script_pending_push(L);
  struct request *first = next_request(server);
  if (first != NULL)
    script_pending_complete(pending, push_request, first, request_free);
  else
    server->accepted = pending;
  return script_await(L, pending);
}

static int server_close(lua_State *L) {
  struct server *server = luaL_checkudata(L, 1, server_type);
  if (server->http == NULL) return 0;
  for (struct request *request; (request = next_request(server)) != NULL;)
    request_free(request);
  if (server->accepted != NULL) script_pending_drop(server->accepted);
  server->accepted = NULL;
  http_server_close(server->http);
  server->http = NULL;
  return 0;
}

static int exchange_reply(lua_State *L) {
  struct http_exchange **exchange = luaL_checkudata(L, 1, exchange_type);
  if (*exchange == NULL) return luaL_error(L, "reply: this request has already been answered");
  int status = (int)luaL_checkinteger(L, 2);
  const char *type = luaL_checkstring(L, 3);
  struct bytes body = lua_check_bytes(L, 4);
  struct bytes extra = lua_isnoneornil(L, 5) ? bytes_of("") : lua_check_bytes(L, 5);
  http_exchange_reply(*exchange, status, type, extra, body);
  *exchange = NULL;
  return 0;
}

static int exchange_free(lua_State *L) {
  struct http_exchange **exchange = luaL_checkudata(L, 1, exchange_type);
  reply_nothing(*exchange);
  *exchange = NULL;
  return 0;
}

static int open_server(lua_State *L) {
  static const char host[] = "127.0.0.1";
  lua_check_signature_in(L, 1, LAB_SIGNATURES, "httpserver.open");
  lua_getfield(L, 1, "port");
  lua_Integer port = luaL_optinteger(L, -1, 0);
  luaL_argcheck(L, port >= 0 && port <= UINT16_MAX, 1, "port: expected 0 to 65535");
  struct io_loop *loop = script_loop(L);
  struct server *server = lua_newuserdatauv(L, sizeof *server, 0);
  *server = (struct server){
      .handler = {.context = server, .resolve = resolve, .handle = handle, .error_body = error_body},
      .limits = {.body_bytes_max = BODY_BYTES_MAX, .request_timeout_ms = TIMEOUT_MS, .idle_timeout_ms = TIMEOUT_MS}};
  memcpy(server->config.listen_host, host, sizeof host);
  list_init(&server->requests);
  struct error err = {.text = ""};
  enum status status = http_server_open(loop, host, (uint16_t)port, CONNECTIONS_MAX, &server->handler, &server->limits,
                                        &server->http, &err);
  if (status != STATUS_OK) return lua_push_failure(L, status, &err);
  luaL_setmetatable(L, server_type);
  return 1;
}

int luaopen_kvserver_httpserver(lua_State *L) {
  static const luaL_Reg server_methods[] = {{"port", server_port},  {"accept", server_accept}, {"close", server_close},
                                            {"__gc", server_close}, {"__close", server_close}, {NULL, NULL}};
  static const luaL_Reg exchange_methods[] = {{"reply", exchange_reply}, {"__gc", exchange_free}, {NULL, NULL}};
  static const luaL_Reg functions[] = {{"open", open_server}, {NULL, NULL}};
  lua_register_type(L, server_type, server_methods);
  lua_register_type(L, exchange_type, exchange_methods);
  luaL_newlib(L, functions);
  return 1;
}
