/* native.http: kvserver.http, with functions that encode requests, and with the server side of an HTTP connection
 * (http/connection.h). The spec passes the received bytes and the time to a connection.
 *
 *   local connection = http.connection{
 *     handle = function(request, exchange) exchange:reply(200, "text/plain", "", "hello") end,
 *     request_timeout_ms = 5000,
 *   }
 *   connection:feed("GET / HTTP/1.1\r\nHost: h\r\n\r\n", 0)
 *   connection:output()  --> "HTTP/1.1 200 OK\r\n..."
 *
 * Options:
 *   handle(request, exchange)
 *   classify(head) -> "read" or "write"         default: GET and HEAD are reads
 *   needs_body(head) -> boolean                 for requests with "Expect: 100-continue"; default: true
 *   error_body(status, text) -> string          default: the text
 *   max_body, request_timeout_ms, idle_timeout_ms
 *   member = {max_body =, ...}                  replaces the three limits above for paths below /raft/
 *   client = 0                                  the client's number (below 4096), for the per-client limits
 *   members_only = true                         answers 503 to all requests to which `member` does not apply
 *   shared = http.shared(memory_bytes_max)      limits that several connections share
 *
 * Methods of `shared`:
 *   used() -> bytes                  the memory in use
 *   requests(count [, of_client])    sets how many requests are in flight: `count` in total, `of_client` for client 0
 *
 * Methods of an exchange:
 *   reply(status, content_type, extra, body)             sends the whole response; `extra`: additional header lines
 *   stream(status, content_type, extra, {next =, finish =, length = | nil})
 *     sends the response in pieces. next() returns a piece, and "more", "last", "failed" or "later". After "later",
 *     exchange:wake() makes the connection call next() again. finish() is called at the end. `length` is the size of
 *     the body. next() may call exchange:wake_at(time), exchange:input_ended() and exchange:change_status(status)
 *   yield(step)                  calls step(request) in a later turn; allowed only in `handle` or in a step
 *
 * An error in a Lua callback must not unwind the C frames of the connection. So the error is saved, and the method that
 * the spec called raises it before returning.
 *
 * A request gets a response with status 500 if `handle` fails before it replies, or if the exchange is garbage
 * collected without a response. */
#include <lauxlib.h>
#include <lua.h>

#include "http/connection.h"
#include "lab/bindings/bindings.h"
#include "lab/bindings/lua_http.h"
#include "script/bindings/lua_values.h"
#include "types/limits.h"

int luaopen_native_http(lua_State *L);

static const char *const connection_type = "native.http.connection";
static const char *const exchange_type = "native.http.exchange";
static const char *const shared_type = "native.http.shared";

enum { OPTIONS_SLOT = 1, ERROR_SLOT, SLOTS };                /* indices of a connection's user values */
enum { REQUEST_TIMEOUT_MS = 5000, IDLE_TIMEOUT_MS = 60000 }; /* default timeouts of a connection */

struct lua_connection {
  struct http_connection *connection; /* the wrapped connection; NULL once closed */
  struct http_handler handler;
  struct http_limits limits;
  struct http_limits member_limits;
  lua_State *L;        /* Lua state of the running method, whose first argument is the connection */
  uint64_t now_ms;     /* the time that the spec last passed to a method */
  lua_Integer readies; /* number of calls of on_ready */
};

struct lua_exchange {
  struct http_exchange *exchange; /* the wrapped exchange; NULL after the response */
  bool kept;                      /* whether the registry keeps this userdata alive for a step or a stream */
  struct lua_connection *connection;
};

struct lua_shared {
  struct http_memory memory;
  struct http_usage usage;
};

/* ---- exchanges ---- */

static void answer_500(struct lua_exchange *exchange) {
  if (exchange->exchange == NULL) return;
  http_exchange_reply(exchange->exchange, 500, "text/plain", (struct bytes){0}, bytes_of("the handler did not reply"));
  exchange->exchange = NULL;
}

static int reply(lua_State *L) {
  struct lua_exchange *exchange = luaL_checkudata(L, 1, exchange_type);
  int status = (int)luaL_checkinteger(L, 2);
  luaL_argcheck(L, status >= 200 && status <= 599, 2, "expected a status from 200 to 599");
  const char *content_type = luaL_optstring(L, 3, NULL);
  struct bytes extra = lua_isnoneornil(L, 4) ? (struct bytes){0} : lua_check_bytes(L, 4);
  struct bytes body = lua_isnoneornil(L, 5) ? (struct bytes){0} : lua_check_bytes(L, 5);
  if (exchange->exchange == NULL) return luaL_error(L, "this request already has a response");
  http_exchange_reply(exchange->exchange, status, content_type, extra, body);
  exchange->exchange = NULL;
  return 0;
}

/* exchange:set_token(number): counts the request against the limit of an access token. Returns false if the token has
 * too many requests in flight. */
static int exchange_set_token(lua_State *L) {
  struct lua_exchange *exchange = luaL_checkudata(L, 1, exchange_type);
  lua_pushboolean(L, http_exchange_set_token(exchange->exchange, (uint32_t)luaL_checkinteger(L, 2)));
  return 1;
}

/* exchange:alive() -> whether the client is connected and still waits for the response */
static int exchange_alive(lua_State *L) {
  struct lua_exchange *exchange = luaL_checkudata(L, 1, exchange_type);
  lua_pushboolean(L, exchange->exchange != NULL && http_exchange_alive(exchange->exchange));
  return 1;
}

static int collect_exchange(lua_State *L) {
  struct lua_exchange *exchange = luaL_checkudata(L, 1, exchange_type);
  if (!exchange->kept) answer_500(exchange);
  return 0;
}

/* ---- the handler, in Lua ---- */

/* Arguments and results of one call into Lua. */
struct call {
  struct lua_connection *connection;
  const struct http_message *request;
  struct http_exchange *exchange; /* the exchange to pass to the handler; NULL once Lua owns it */
  struct lua_exchange *waiting;   /* the exchange whose stored Lua function is to be called */
  enum http_next next;            /* out */
  enum http_effect effect;        /* out */
  bool needs_body;
  int status;
  const char *text;
  struct buffer *out;
};

/* Pushes a field of the options table at the index `options`. Returns false and pushes nothing if the field is nil. */
static bool push_option(lua_State *L, int options, const char *name) {
  if (lua_getfield(L, options, name) != LUA_TNIL) return true;
  lua_pop(L, 1);
  return false;
}

static int run_classify(lua_State *L) {
  static const char *const names[] = {"read", "write", NULL};
  static const enum http_effect effects[] = {HTTP_EFFECT_READ, HTTP_EFFECT_WRITE};
  struct call *call = lua_touserdata(L, 1);
  enum http_method method = call->request->method;
  call->effect = method == HTTP_METHOD_GET || method == HTTP_METHOD_HEAD ? HTTP_EFFECT_READ : HTTP_EFFECT_WRITE;
  if (!push_option(L, 2, "classify")) return 0;
  lua_http_push_message(L, call->request);
  lua_call(L, 1, 1);
  call->effect = effects[luaL_checkoption(L, -1, NULL, names)];
  return 0;
}

static int run_needs_body(lua_State *L) {
  struct call *call = lua_touserdata(L, 1);
  if (!push_option(L, 2, "needs_body")) return 0;
  lua_http_push_message(L, call->request);
  lua_call(L, 1, 1);
  call->needs_body = lua_toboolean(L, -1);
  return 0;
}

static int run_handle(lua_State *L) {
  struct call *call = lua_touserdata(L, 1);
  lua_getfield(L, 2, "handle");
  lua_http_push_message(L, call->request);
  struct lua_exchange *exchange = lua_newuserdatauv(L, sizeof *exchange, 1);
  /* The exchange keeps the options alive, because options.shared counts the request until it is answered. */
  lua_pushvalue(L, 2);
  lua_setiuservalue(L, -2, 1);
  *exchange = (struct lua_exchange){.exchange = NULL, .connection = call->connection};
  luaL_setmetatable(L, exchange_type);
  exchange->exchange = call->exchange;
  call->exchange = NULL;
  lua_pushvalue(L, -1);
  lua_insert(L, 3);
  if (lua_pcall(L, 2, 0, 0) == LUA_OK) return 0;
  answer_500(exchange);
  return lua_error(L);
}

static int run_error_body(lua_State *L) {
  struct call *call = lua_touserdata(L, 1);
  if (!push_option(L, 2, "error_body")) {
    buffer_append_text(call->out, call->text);
    return 0;
  }
  lua_pushinteger(L, call->status);
  lua_pushstring(L, call->text);
  lua_call(L, 2, 1);
  buffer_append_bytes(call->out, lua_check_bytes(L, -1));
  return 0;
}

/* Calls `function` in protected mode, and passes it `call` and the options table. Saves the first error, which
 * end_method raises later. begin_method has reserved the stack slots. */
static void call_lua(struct call *call, lua_CFunction function) {
  lua_State *L = call->connection->L;
  lua_pushcfunction(L, function);
  lua_pushlightuserdata(L, call);
  lua_getiuservalue(L, 1, OPTIONS_SLOT);
  if (lua_pcall(L, 2, 0, 0) == LUA_OK) return;
  bool first = lua_getiuservalue(L, 1, ERROR_SLOT) == LUA_TNIL;
  lua_pop(L, 1);
  if (first) {
    lua_setiuservalue(L, 1, ERROR_SLOT);
  } else {
    lua_pop(L, 1);
  }
}

static void resolve(void *context, const struct http_message *head, const char *member, struct http_plan *plan) {
  struct call call = {.connection = context, .request = head, .effect = HTTP_EFFECT_WRITE, .needs_body = true};
  (void)member;
  call_lua(&call, run_classify);
  if (plan->body == HTTP_BODY_AWAITS_CONTINUE) call_lua(&call, run_needs_body);
  plan->effect = call.effect;
  plan->skips_body = !call.needs_body;
}

static void handle(void *context, const struct http_message *request, struct http_exchange *exchange) {
  struct call call = {.connection = context, .request = request, .exchange = exchange};
  call_lua(&call, run_handle);
  if (call.exchange == NULL) return;
  struct lua_exchange unseen = {.exchange = call.exchange}; /* the handler did not get the exchange */
  answer_500(&unseen);
}

static void error_body(void *context, int status, const char *text, struct buffer *out) {
  struct call call = {.connection = context, .status = status, .text = text, .out = out};
  call_lua(&call, run_error_body);
}

/* Calls the function that wait_for_space has stored in the Lua registry, under the address of the exchange. */
static int run_waiting(lua_State *L) {
  struct call *call = lua_touserdata(L, 1);
  lua_rawgetp(L, LUA_REGISTRYINDEX, call->waiting);
  lua_pushnil(L);
  lua_rawsetp(L, LUA_REGISTRYINDEX, call->waiting);
  lua_call(L, 0, 0);
  return 0;
}

static void on_space(void *context) {
  struct lua_exchange *exchange = context;
  struct call call = {.connection = exchange->connection, .waiting = exchange};
  call_lua(&call, run_waiting);
}

/* exchange:wait_for_space(f) -> whether the response must wait for space
 *   false: there is space, and the spec must reply at once
 *   true: f() is called when there is space or the client has disconnected; f must reply */
static int wait_for_space(lua_State *L) {
  struct lua_exchange *exchange = luaL_checkudata(L, 1, exchange_type);
  luaL_checktype(L, 2, LUA_TFUNCTION);
  if (exchange->exchange == NULL) return luaL_error(L, "this request already has a response");
  lua_settop(L, 2);
  lua_rawsetp(L, LUA_REGISTRYINDEX, exchange);
  bool waits = http_exchange_wait_for_space(exchange->exchange, on_space, exchange);
  if (!waits) {
    lua_pushnil(L);
    lua_rawsetp(L, LUA_REGISTRYINDEX, exchange);
  }
  lua_pushboolean(L, waits);
  return 1;
}

/* Calls step(request), or step(nil) if the client has disconnected. */
static int run_step(lua_State *L) {
  struct call *call = lua_touserdata(L, 1);
  lua_rawgetp(L, LUA_REGISTRYINDEX, call->waiting);
  lua_pushnil(L);
  lua_rawsetp(L, LUA_REGISTRYINDEX, call->waiting);
  lua_getfield(L, -1, "step");
  call->waiting->kept = false;
  if (call->request != NULL)
    lua_http_push_message(L, call->request);
  else
    lua_pushnil(L);
  lua_call(L, 1, 0);
  return 0;
}

static void on_step(void *context, const struct http_message *request) {
  struct lua_exchange *exchange = context;
  struct call call = {.connection = exchange->connection, .waiting = exchange, .request = request};
  call_lua(&call, run_step);
}

/* exchange:yield(step): calls step(request) in a later turn, or step(nil) if the client has disconnected. */
static int yield(lua_State *L) {
  struct lua_exchange *exchange = luaL_checkudata(L, 1, exchange_type);
  luaL_checktype(L, 2, LUA_TFUNCTION);
  if (exchange->exchange == NULL) return luaL_error(L, "this request already has a response");
  lua_createtable(L, 0, 2);
  lua_pushvalue(L, 1);
  lua_setfield(L, -2, "exchange"); /* keeps the exchange alive until the step has run */
  lua_pushvalue(L, 2);
  lua_setfield(L, -2, "step");
  lua_rawsetp(L, LUA_REGISTRYINDEX, exchange);
  exchange->kept = true;
  http_exchange_yield(exchange->exchange, on_step, exchange);
  return 0;
}

static int run_next(lua_State *L) {
  static const char *const names[] = {"more", "last", "later", "failed", NULL};
  static const enum http_next values[] = {HTTP_NEXT_MORE, HTTP_NEXT_LAST, HTTP_NEXT_LATER, HTTP_NEXT_FAILED};
  struct call *call = lua_touserdata(L, 1);
  lua_rawgetp(L, LUA_REGISTRYINDEX, call->waiting);
  lua_getfield(L, -1, "next");
  lua_call(L, 0, 2);
  buffer_append_bytes(call->out, lua_check_bytes(L, -2));
  call->next = values[luaL_checkoption(L, -1, NULL, names)];
  return 0;
}

static enum http_next on_next(void *context, struct buffer *out) {
  struct lua_exchange *exchange = context;
  struct call call = {.connection = exchange->connection, .waiting = exchange, .out = out, .next = HTTP_NEXT_FAILED};
  call_lua(&call, run_next);
  return call.next;
}

static int run_finish(lua_State *L) {
  struct call *call = lua_touserdata(L, 1);
  lua_rawgetp(L, LUA_REGISTRYINDEX, call->waiting);
  lua_pushnil(L);
  lua_rawsetp(L, LUA_REGISTRYINDEX, call->waiting);
  call->waiting->exchange = NULL;
  if (lua_getfield(L, -1, "finish") != LUA_TNIL) lua_call(L, 0, 0);
  return 0;
}

static void on_finish(void *context) {
  struct lua_exchange *exchange = context;
  struct call call = {.connection = exchange->connection, .waiting = exchange};
  call_lua(&call, run_finish);
}

static int stream(lua_State *L) {
  static const struct http_source source = {on_next, on_finish};
  struct lua_exchange *exchange = luaL_checkudata(L, 1, exchange_type);
  int status = (int)luaL_checkinteger(L, 2);
  const char *content_type = luaL_checkstring(L, 3);
  struct bytes extra = lua_check_bytes(L, 4);
  luaL_checktype(L, 5, LUA_TTABLE);
  if (exchange->exchange == NULL) return luaL_error(L, "this request already has a response");
  /* The table of the stream keeps the exchange and the content type alive until the stream ends. */
  lua_pushvalue(L, 1);
  lua_setfield(L, 5, "exchange");
  lua_pushvalue(L, 3);
  lua_setfield(L, 5, "content_type");
  lua_pushvalue(L, 5);
  lua_rawsetp(L, LUA_REGISTRYINDEX, exchange);
  /* Do not start a stream on a closed connection: the stream's finish() would run outside any connection method. */
  if (!http_exchange_alive(exchange->exchange)) {
    answer_500(exchange);
    return luaL_error(L, "the client has disconnected");
  }
  exchange->kept = true;
  lua_getfield(L, 5, "length");
  uint64_t length = lua_isnil(L, -1) ? HTTP_LENGTH_UNKNOWN : (uint64_t)luaL_checkinteger(L, -1);
  http_exchange_stream(exchange->exchange, status, content_type, extra, length, &source, exchange);
  return 0;
}

static int wake(lua_State *L) {
  struct lua_exchange *exchange = luaL_checkudata(L, 1, exchange_type);
  if (exchange->exchange != NULL) http_exchange_wake(exchange->exchange);
  return 0;
}

/* Returns the exchange at stack index 1. Raises an error unless its response is being sent in pieces. */
static struct http_exchange *check_stream(lua_State *L) {
  struct lua_exchange *exchange = luaL_checkudata(L, 1, exchange_type);
  luaL_argcheck(L, exchange->exchange != NULL && exchange->kept, 1,
                "expected a request whose response is sent in pieces");
  return exchange->exchange;
}

static int wake_at(lua_State *L) {
  http_exchange_wake_at(check_stream(L), (uint64_t)luaL_checkinteger(L, 2));
  return 0;
}

/* exchange:input_ended() -> whether the client has sent its FIN */
static int input_ended(lua_State *L) {
  lua_pushboolean(L, http_exchange_input_ended(check_stream(L)));
  return 1;
}

static int change_status(lua_State *L) {
  http_exchange_change_head(check_stream(L), (int)luaL_checkinteger(L, 2), "text/plain");
  return 0;
}

static void on_ready(void *context) {
  ((struct lua_connection *)context)->readies++;
}

/* ---- connections ---- */

static struct lua_connection *check_connection(lua_State *L) {
  struct lua_connection *connection = luaL_checkudata(L, 1, connection_type);
  luaL_argcheck(L, connection->connection != NULL, 1, "the connection is closed");
  return connection;
}

/* Begins a method that can call the handler, and saves the Lua state. The optional argument at `now_index` sets the
 * current time. */
static struct lua_connection *begin_method(lua_State *L, int now_index) {
  struct lua_connection *connection = check_connection(L);
  luaL_argcheck(L, connection->L == NULL, 1, "the handler must not call methods of its connection");
  connection->now_ms = (uint64_t)luaL_optinteger(L, now_index, (lua_Integer)connection->now_ms);
  luaL_checkstack(L, LUA_MINSTACK, NULL);
  connection->L = L;
  return connection;
}

/* Raises the saved error of the handler, if any. */
static int end_method(lua_State *L, struct lua_connection *connection) {
  connection->L = NULL;
  if (lua_getiuservalue(L, 1, ERROR_SLOT) == LUA_TNIL) return 0;
  lua_pushnil(L);
  lua_setiuservalue(L, 1, ERROR_SLOT);
  return lua_error(L);
}

static int feed(lua_State *L) {
  struct bytes in = lua_check_bytes(L, 2);
  struct lua_connection *connection = begin_method(L, 3);
  http_connection_feed(connection->connection, in, connection->now_ms);
  return end_method(L, connection);
}

/* connection:finish(now): reports that the client has closed its sending side (FIN) */
static int end_input(lua_State *L) {
  struct lua_connection *connection = begin_method(L, 2);
  http_connection_end(connection->connection, connection->now_ms);
  return end_method(L, connection);
}

static int resume(lua_State *L) {
  struct lua_connection *connection = begin_method(L, 2);
  http_connection_resume(connection->connection, connection->now_ms);
  return end_method(L, connection);
}

static int tick(lua_State *L) {
  struct lua_connection *connection = begin_method(L, 2);
  http_connection_tick(connection->connection, connection->now_ms);
  return end_method(L, connection);
}

static int drain(lua_State *L) {
  http_connection_drain(check_connection(L)->connection);
  return 0;
}

/* connection:output([bytes_max]): removes and returns the pending output, or at most `bytes_max` bytes of it */
static int output(lua_State *L) {
  struct http_connection *connection = check_connection(L)->connection;
  struct bytes ready = http_connection_output(connection);
  lua_Integer wanted = luaL_optinteger(L, 2, (lua_Integer)ready.len);
  luaL_argcheck(L, wanted >= 0, 2, "expected 0 or more");
  size_t len = (size_t)wanted < ready.len ? (size_t)wanted : ready.len;
  lua_pushlstring(L, (const char *)ready.data, len);
  http_connection_sent(connection, len);
  return 1;
}

static int wants_input(lua_State *L) {
  lua_pushboolean(L, http_connection_wants_input(check_connection(L)->connection));
  return 1;
}

static int wants_resume(lua_State *L) {
  lua_pushboolean(L, http_connection_wants_resume(check_connection(L)->connection));
  return 1;
}

static int is_throttled(lua_State *L) {
  const struct lua_connection *connection = check_connection(L);
  lua_pushboolean(L, http_connection_is_throttled(connection->connection, connection->now_ms));
  return 1;
}

static int has_failed(lua_State *L) {
  lua_pushboolean(L, http_connection_failed(check_connection(L)->connection));
  return 1;
}

static int is_finished(lua_State *L) {
  lua_pushboolean(L, http_connection_finished(check_connection(L)->connection));
  return 1;
}

/* connection:deadline() -> the time at which `tick` must be called next, or nil */
static int deadline(lua_State *L) {
  uint64_t at_ms = http_connection_deadline_ms(check_connection(L)->connection);
  if (at_ms == UINT64_MAX) {
    lua_pushnil(L);
  } else {
    lua_pushinteger(L, (lua_Integer)at_ms);
  }
  return 1;
}

static int inflight(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)http_connection_inflight(check_connection(L)->connection));
  return 1;
}

/* connection:readies() -> how often on_ready was called */
static int readies(lua_State *L) {
  lua_pushinteger(L, check_connection(L)->readies);
  return 1;
}

/* connection:close(): reports that the client has disconnected */
static int close_connection(lua_State *L) {
  struct lua_connection *connection = luaL_checkudata(L, 1, connection_type);
  luaL_argcheck(L, connection->L == NULL, 1, "the handler must not call methods of its connection");
  luaL_checkstack(L, LUA_MINSTACK, NULL);
  connection->L = L;
  http_connection_destroy(connection->connection);
  connection->L = NULL;
  connection->connection = NULL;
  return 0;
}

static const luaL_Reg connection_methods[] = {{"feed", feed},
                                              {"finish", end_input},
                                              {"resume", resume},
                                              {"tick", tick},
                                              {"drain", drain},
                                              {"output", output},
                                              {"wants_input", wants_input},
                                              {"wants_resume", wants_resume},
                                              {"throttled", is_throttled},
                                              {"failed", has_failed},
                                              {"finished", is_finished},
                                              {"deadline", deadline},
                                              {"inflight", inflight},
                                              {"readies", readies},
                                              {"close", close_connection},
                                              {"__gc", close_connection},
                                              {"__close", close_connection},
                                              {NULL, NULL}};

static const luaL_Reg exchange_methods[] = {{"reply", reply},
                                            {"alive", exchange_alive},
                                            {"set_token", exchange_set_token},
                                            {"wait_for_space", wait_for_space},
                                            {"yield", yield},
                                            {"stream", stream},
                                            {"wake", wake},
                                            {"wake_at", wake_at},
                                            {"input_ended", input_ended},
                                            {"change_status", change_status},
                                            {"__gc", collect_exchange},
                                            {NULL, NULL}};

static lua_Integer opt_limit(lua_State *L, const char *name, lua_Integer fallback, lua_Integer max) {
  lua_getfield(L, -1, name);
  lua_Integer value = luaL_optinteger(L, -1, fallback);
  if (value < 0 || value > max) luaL_error(L, "%s: expected 0 to %I", name, max);
  lua_pop(L, 1);
  return value;
}

/* Reads the limits from the table at the top of the stack. */
static struct http_limits read_limits(lua_State *L) {
  return (struct http_limits){
      .body_bytes_max = (uint64_t)opt_limit(L, "max_body", BODY_BYTES_CAP, BODY_BYTES_CAP),
      .request_timeout_ms = (uint32_t)opt_limit(L, "request_timeout_ms", REQUEST_TIMEOUT_MS, UINT32_MAX),
      .idle_timeout_ms = (uint32_t)opt_limit(L, "idle_timeout_ms", IDLE_TIMEOUT_MS, UINT32_MAX)};
}

static struct http_limits read_member_limits(lua_State *L) {
  struct http_limits limits = {0};
  if (lua_getfield(L, 1, "member") == LUA_TTABLE) {
    limits = read_limits(L);
    limits.is_member = true;
  }
  lua_pop(L, 1);
  return limits;
}

static const struct http_limits *limits_of(void *context, struct bytes path, const char *member) {
  (void)member;
  const struct lua_connection *connection = context;
  bool is_member = path.len >= 6 && memcmp(path.data, "/raft/", 6) == 0;
  return is_member ? &connection->member_limits : NULL;
}

static int shared_used(lua_State *L) {
  const struct lua_shared *shared = luaL_checkudata(L, 1, shared_type);
  lua_pushinteger(L, (lua_Integer)shared->memory.used + (lua_Integer)shared->memory.unread_large);
  return 1;
}

static int shared_requests(lua_State *L) {
  struct lua_shared *shared = luaL_checkudata(L, 1, shared_type);
  shared->usage.requests = (size_t)luaL_checkinteger(L, 2);
  shared->usage.clients[0].address_requests = (uint32_t)luaL_optinteger(L, 3, 0);
  return 0;
}

static int new_shared(lua_State *L) {
  static const luaL_Reg methods[] = {{"used", shared_used}, {"requests", shared_requests}, {NULL, NULL}};
  lua_Integer bytes_max = luaL_checkinteger(L, 1);
  luaL_argcheck(L, bytes_max > 0, 1, "expected 1 or more");
  struct lua_shared *shared = lua_newuserdatauv(L, sizeof *shared, 0);
  http_memory_init(&shared->memory, (size_t)bytes_max, &shared->usage);
  shared->usage = (struct http_usage){0};
  lua_register_type(L, shared_type, methods);
  luaL_setmetatable(L, shared_type);
  return 1;
}

static int new_connection(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  lua_settop(L, 1);
  if (lua_getfield(L, 1, "handle") != LUA_TFUNCTION) return luaL_error(L, "handle: expected a function");
  lua_getfield(L, 1, "members_only");
  int refusal = lua_toboolean(L, -1) ? 503 : 0;
  lua_settop(L, 1);
  struct http_limits limits = read_limits(L);
  if (push_option(L, 1, "shared")) {
    struct lua_shared *shared = luaL_checkudata(L, -1, shared_type);
    limits.memory = &shared->memory;
    limits.usage = &shared->usage;
  }
  lua_settop(L, 1);
  struct http_limits member_limits = read_member_limits(L);
  lua_register_type(L, connection_type, connection_methods);
  lua_register_type(L, exchange_type, exchange_methods);
  struct lua_connection *connection = lua_newuserdatauv(L, sizeof *connection, SLOTS - 1);
  *connection = (struct lua_connection){.handler = {.context = connection,
                                                    .resolve = resolve,
                                                    .handle = handle,
                                                    .error_body = error_body,
                                                    .limits_of = member_limits.is_member ? limits_of : NULL},
                                        .limits = limits,
                                        .member_limits = member_limits};
  luaL_setmetatable(L, connection_type);
  lua_pushvalue(L, 1);
  lua_setiuservalue(L, -2, OPTIONS_SLOT);
  connection->connection = http_connection_create(&connection->handler, &connection->limits, refusal, 0);
  http_connection_on_ready(connection->connection, on_ready, connection);
  lua_getfield(L, 1, "client");
  http_connection_set_client(connection->connection, (struct bytes){0}, (uint32_t)luaL_optinteger(L, -1, 0));
  lua_pop(L, 1);
  return 1;
}

/* ---- coding ---- */

static struct bytes opt_bytes(lua_State *L, int index) {
  return lua_isnoneornil(L, index) ? (struct bytes){0} : lua_check_bytes(L, index);
}

static int percent_encode(lua_State *L) {
  struct bytes text = lua_check_bytes(L, 1);
  struct buffer *out = lua_buffer_push(L);
  http_percent_encode(text, out);
  lua_buffer_push_string(L, out);
  return 1;
}

/* query_find(query, name) -> the raw value, or nil */
static int query_find(lua_State *L) {
  struct bytes query = lua_check_bytes(L, 1);
  const char *name = luaL_checkstring(L, 2);
  struct bytes raw;
  if (http_query_find(query, name, &raw)) {
    lua_pushlstring(L, (const char *)raw.data, raw.len);
  } else {
    lua_pushnil(L);
  }
  return 1;
}

/* encode_request(method, target, host, extra, body) -> bytes */
static int encode_request(lua_State *L) {
  const char *method = luaL_checkstring(L, 1);
  struct bytes target = lua_check_bytes(L, 2);
  struct bytes host = lua_check_bytes(L, 3);
  struct bytes extra = opt_bytes(L, 4);
  struct bytes body = opt_bytes(L, 5);
  struct buffer *out = lua_buffer_push(L);
  http_encode_request(out, method, target, host, extra, body);
  lua_buffer_push_string(L, out);
  return 1;
}

int luaopen_native_http(lua_State *L) {
  static const luaL_Reg functions[] = {{"connection", new_connection},     {"shared", new_shared},
                                       {"percent_encode", percent_encode}, {"query_find", query_find},
                                       {"encode_request", encode_request}, {NULL, NULL}};
  luaopen_kvserver_http(L);
  luaL_setfuncs(L, functions, 0);
  return 1;
}
