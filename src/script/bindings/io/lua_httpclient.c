/* kvserver.httpclient: an HTTP client. Its functions block only the calling task.
 *
 *   local httpclient = require "kvserver.httpclient"
 *   local c <close> = httpclient.open { host = "127.0.0.1", port = 7000 }
 *   local response, err, text = c:request { method = "GET", target = "/livez", timeout_ms = 1000 }
 *   local call = c:start { target = "/status" }   -- does not wait, so that several requests can be in flight
 *   local status = call:wait().status
 *   httpclient.percent_encode("a/b") -> "a%2Fb"
 *
 * A response is {status =, headers = {lower-case name = value}, body =}. If a request fails, the results are nil, the
 * kind of the failure, and a message. The kinds are:
 *   - "connect": the server has not handled the request;
 *   - "closed", "timeout": the outcome is unknown;
 *   - "overloaded": too many requests are in flight;
 *   - "invalid": the body cannot be written to the file `output`, or `on_piece` has raised an error. */
#include "script/bindings/io/lua_httpclient.h"

#include "base/check.h"
#include "http/client/client.h"
#include "http/message.h"
#include "script/bindings/bindings.h"
#include "script/bindings/io/lua_tls.h"
#include "script/bindings/lua_values.h"
#include "script/vm/task.h"

#include <errno.h>
#include <lauxlib.h>
#include <stdlib.h>
#include <unistd.h>
#include <uv.h>

static const char *const client_type = "kvserver.httpclient.client";
static const char *const call_type = "kvserver.httpclient.call";

enum {
  REQUEST_TIMEOUT_MS = 5000,     /* default */
  RESPONSE_BODY_BYTES = 67108864 /* default of max_body: 64 MiB */
};

/* The outcome of a request, in one block of memory. It is a copy, because the response is only valid during the
 * callback. */
struct outcome {
  enum status status;
  int http_status;
  size_t headers_count;
  struct http_header *headers; /* the headers, stored in the same block; names are in lower case */
  /* The response body, or the error message if status is not STATUS_OK. It is stored in the same block. */
  struct bytes body;
};

static struct bytes copy_into(uint8_t **free_space, struct bytes view) {
  uint8_t *copy = *free_space;
  if (view.len > 0) memcpy(copy, view.data, view.len);
  *free_space += view.len;
  return bytes_make(copy, view.len);
}

static struct outcome *outcome_create(size_t headers_count, size_t bytes) {
  size_t headers_bytes = headers_count * sizeof(struct http_header);
  struct outcome *outcome = xcalloc(1, sizeof *outcome + headers_bytes + bytes);
  outcome->headers = (struct http_header *)(outcome + 1);
  outcome->headers_count = headers_count;
  return outcome;
}

static uint8_t lower(uint8_t byte) {
  return byte >= 'A' && byte <= 'Z' ? byte | 0x20 : byte;
}

static struct outcome *outcome_of_response(const struct http_message *response) {
  size_t bytes = response->body.len;
  for (size_t i = 0; i < response->headers_count; i++) {
    bytes += response->headers[i].name.len + response->headers[i].value.len;
  }
  struct outcome *outcome = outcome_create(response->headers_count, bytes);
  uint8_t *free_space = (uint8_t *)(outcome->headers + outcome->headers_count);
  outcome->http_status = response->status;
  outcome->body = copy_into(&free_space, response->body);
  for (size_t i = 0; i < response->headers_count; i++) {
    uint8_t *name = free_space;
    outcome->headers[i].name = copy_into(&free_space, response->headers[i].name);
    for (; name < free_space; name++)
      *name = lower(*name);
    outcome->headers[i].value = copy_into(&free_space, response->headers[i].value);
  }
  return outcome;
}

static struct outcome *outcome_of_failure(enum status status, const char *why) {
  struct outcome *outcome = outcome_create(0, strlen(why));
  uint8_t *free_space = (uint8_t *)outcome->headers;
  outcome->status = status;
  outcome->body = copy_into(&free_space, bytes_of(why));
  return outcome;
}

/* Pushes the headers as a table. The values of headers with the same name are joined by ", " (RFC 9110 5.3). */
static void push_headers(lua_State *L, const struct outcome *outcome) {
  lua_createtable(L, 0, (int)outcome->headers_count);
  for (size_t i = 0; i < outcome->headers_count; i++) {
    lua_push_bytes(L, outcome->headers[i].name);
    lua_pushvalue(L, -1);
    bool repeated = lua_rawget(L, -3) != LUA_TNIL;
    if (repeated)
      lua_pushliteral(L, ", ");
    else
      lua_pop(L, 1);
    lua_push_bytes(L, outcome->headers[i].value);
    if (repeated) lua_concat(L, 3);
    lua_rawset(L, -3);
  }
}

int lua_http_push_outcome(lua_State *L, void *data) {
  const struct outcome *outcome = data;
  if (outcome->status != STATUS_OK) {
    luaL_pushfail(L);
    lua_pushstring(L, outcome->status == STATUS_IO ? "connect" : status_name(outcome->status));
    lua_push_bytes(L, outcome->body);
    return 3;
  }
  lua_createtable(L, 0, 3);
  lua_pushinteger(L, outcome->http_status);
  lua_setfield(L, -2, "status");
  push_headers(L, outcome);
  lua_setfield(L, -2, "headers");
  lua_push_bytes(L, outcome->body);
  lua_setfield(L, -2, "body");
  return 1;
}

void *lua_http_copy_outcome(enum status status, const struct http_message *response, const char *why) {
  return status == STATUS_OK ? outcome_of_response(response) : outcome_of_failure(status, why);
}

static void on_done(void *context, enum status status, const struct http_message *response, const char *why) {
  script_pending_complete(context, lua_http_push_outcome, lua_http_copy_outcome(status, response, why), free);
}

struct client {
  struct http_client *http; /* NULL after close */
  int output;               /* the descriptor that gets the bodies, if the option `output` is set */
  int on_piece;             /* registry reference to the function of this option; LUA_NOREF: none */
  struct error piece_error; /* the error that this function has raised */
  struct script_vm *vm;
};

static struct http_client *check_client(lua_State *L) {
  struct client *client = luaL_checkudata(L, 1, client_type);
  if (client->http == NULL) luaL_error(L, "the client is closed");
  return client->http;
}

static struct bytes string_field(lua_State *L, const char *name, const char *otherwise) {
  if (lua_getfield(L, 2, name) == LUA_TNIL && otherwise != NULL) lua_pushstring(L, otherwise);
  struct bytes view;
  view.data = (const uint8_t *)lua_tolstring(L, -1, &view.len);
  if (view.data == NULL) luaL_error(L, "%s: expected a string", name);
  return view;
}

static void push_header_text(lua_State *L, int index) {
  if (lua_type(L, index) != LUA_TSTRING && !lua_isinteger(L, index)) luaL_error(L, "headers: expected strings");
  lua_pushvalue(L, index); /* lua_tolstring can convert in place, but lua_next needs the original key */
  size_t len;
  const char *text = lua_tolstring(L, -1, &len);
  if (strcspn(text, "\r\n") != len) luaL_error(L, "headers: names and values must not contain CR, LF or NUL");
}

/* Leaves the lines on the stack as a string, because a buffer would need a finalizer per request. */
static struct bytes header_lines(lua_State *L) {
  if (lua_getfield(L, 2, "headers") == LUA_TNIL) return bytes_make(NULL, 0);
  if (!lua_istable(L, -1)) luaL_error(L, "headers: expected a table of name = value");
  const int headers = lua_gettop(L), lines = headers + 1, name = lines + 1, value = name + 1;
  lua_pushliteral(L, "");
  lua_pushnil(L);
  while (lua_next(L, headers) != 0) {
    lua_pushvalue(L, lines);
    push_header_text(L, name);
    lua_pushliteral(L, ": ");
    push_header_text(L, value);
    lua_pushliteral(L, "\r\n");
    lua_concat(L, lua_gettop(L) - value);
    lua_replace(L, lines);
    lua_pop(L, 1);
  }
  return lua_check_bytes(L, lines);
}

void lua_http_read_request(lua_State *L, struct lua_http_request *request) {
  lua_check_signature(L, 2, "httpclient:request");
  luaL_checkstack(L, 16, NULL);
  request->method = (const char *)string_field(L, "method", "GET").data;
  request->target = string_field(L, "target", NULL);
  request->body = string_field(L, "body", "");
  request->extra = header_lines(L);
  lua_getfield(L, 2, "timeout_ms");
  lua_Integer timeout_ms = luaL_optinteger(L, -1, REQUEST_TIMEOUT_MS);
  if (timeout_ms < 0) luaL_error(L, "timeout_ms: expected 0 or more");
  request->timeout_ms = (uint64_t)timeout_ms;
}

/* Sends the request at index 2 and leaves its pending operation at the top of the stack. */
static struct script_pending *send_request(lua_State *L) {
  struct http_client *http = check_client(L);
  struct lua_http_request request;
  lua_http_read_request(L, &request);
  struct script_pending *pending = script_pending_push(L);
  enum status status = http_client_send(http, request.method, request.target, request.extra, request.body,
                                        request.timeout_ms, on_done, pending);
  if (status != STATUS_OK) on_done(pending, status, NULL, "too many requests are in flight");
  return pending;
}

/* request{method=, target=, headers=, body=, timeout_ms=} -> response; or nil, the kind of the failure, and a message.
 * Only `target`, the path with the query, is required. */
static int client_request(lua_State *L) {
  script_check_wait(L);
  struct script_pending *pending = send_request(L);
  return script_await(L, pending);
}

/* start{method=, target=, headers=, body=, timeout_ms=} -> call. Sends a request, and does not wait for the
 * response. */
static int client_start(lua_State *L) {
  struct script_pending *pending = send_request(L);
  struct script_pending **call = lua_newuserdatauv(L, sizeof *call, 2);
  *call = pending;
  lua_insert(L, -2);
  lua_setiuservalue(L, -2, 1);
  lua_pushvalue(L, 1);
  lua_setiuservalue(L, -2, 2); /* keeps the client alive while the call exists */
  luaL_setmetatable(L, call_type);
  return 1;
}

/* wait(): waits for the response. Has the same results as request(). Can be called once for each started request. */
static int call_wait(lua_State *L) {
  struct script_pending **call = luaL_checkudata(L, 1, call_type);
  struct script_pending *pending = *call;
  if (pending == NULL) return luaL_error(L, "wait: already called for this request");
  *call = NULL;
  lua_getiuservalue(L, 1, 1);
  return script_await(L, pending);
}

/* resume(): continues to read after `on_piece` has returned "pause". */
static int client_resume(lua_State *L) {
  http_client_pause(check_client(L), false);
  return 0;
}

/* close(): closes the connection. */
static int client_close(lua_State *L) {
  struct client *client = luaL_checkudata(L, 1, client_type);
  if (client->http != NULL) http_client_destroy(client->http);
  client->http = NULL;
  luaL_unref(L, LUA_REGISTRYINDEX, client->on_piece);
  client->on_piece = LUA_NOREF;
  return 0;
}

static const char *write_piece(void *context, struct bytes piece) {
  const struct client *client = context;
  while (piece.len > 0) {
    ssize_t written = write(client->output, piece.data, piece.len);
    if (written < 0 && errno != EINTR) return strerror(errno);
    if (written > 0) piece = bytes_make(piece.data + written, piece.len - (size_t)written);
  }
  return NULL;
}

static int call_on_piece(lua_State *L) {
  const struct client *client = lua_touserdata(L, 1);
  const struct bytes *piece = lua_touserdata(L, 2);
  lua_rawgeti(L, LUA_REGISTRYINDEX, client->on_piece);
  lua_pushlstring(L, (const char *)piece->data, piece->len);
  lua_call(L, 1, 1);
  if (lua_type(L, -1) == LUA_TSTRING && strcmp(lua_tostring(L, -1), "pause") == 0)
    http_client_pause(client->http, true);
  return 0;
}

/* Runs in a callback of the loop, which a Lua error must not unwind. */
static const char *pass_piece(void *context, struct bytes piece) {
  struct client *client = context;
  lua_State *L = client->vm->L;
  if (client->vm->closing) return "the program is ending";
  if (piece.len == 0) return NULL;
  lua_pushcfunction(L, call_on_piece);
  lua_pushlightuserdata(L, client);
  lua_pushlightuserdata(L, &piece);
  int status = lua_pcall(L, 2, 0, 0);
  uv_update_time(io_loop_uv(client->vm->loop)); /* the time of a slow function is no silence of the server */
  if (status == LUA_OK) return NULL;
  error_set(&client->piece_error, STATUS_INVALID, "%s",
            lua_type(L, -1) == LUA_TSTRING ? lua_tostring(L, -1) : "on_piece has failed");
  lua_pop(L, 1);
  return client->piece_error.text;
}

/* open{host=, port=, max_body=, tls=, member=, output=, on_piece=} -> client. The client connects when it sends its
 * first request.
 * `tls` comes from kvserver.tls; without it, connections are not encrypted. The server's certificate must be issued for
 * the node id in `member`, or for `host` if `member` is absent. `output` is the descriptor of a file: the bodies of
 * responses with the status 200 are written to it as they arrive, and each piece restarts the timeout. The function
 * `on_piece` can get these pieces instead. It must neither wait nor use the client. If it raises a string, the request
 * fails with this message. If it returns "pause", the client stops reading until resume() is called. With
 * `times_silence = true`, all data that flows restarts the timeouts. The address `ip` of `host` is tried first. */
static int open_client(lua_State *L) {
  lua_check_signature(L, 1, "httpclient.open");
  lua_getfield(L, 1, "host");
  const char *host = luaL_optstring(L, -1, "127.0.0.1");
  luaL_argcheck(L, strlen(host) < 256, 1, "host: expected at most 255 bytes");
  lua_getfield(L, 1, "port");
  lua_Integer port = luaL_checkinteger(L, -1);
  luaL_argcheck(L, port > 0 && port <= UINT16_MAX, 1, "port: expected 1 to 65535");
  lua_getfield(L, 1, "max_body");
  lua_Integer max_body = luaL_optinteger(L, -1, RESPONSE_BODY_BYTES);
  luaL_argcheck(L, max_body >= 0, 1, "max_body: expected 0 or more");
  lua_getfield(L, 1, "member");
  const char *member = luaL_optstring(L, -1, "");
  struct tls *tls = lua_getfield(L, 1, "tls") == LUA_TNIL ? NULL : lua_tls_check(L, -1);
  struct client *client = lua_newuserdatauv(L, sizeof *client, 1);
  *client = (struct client){.vm = script_vm_of(L), .on_piece = LUA_NOREF};
  luaL_setmetatable(L, client_type);
  lua_pushvalue(L, -2);
  lua_setiuservalue(L, -2, 1); /* keeps the certificates alive while the client exists */
  client->http = http_client_create(script_loop(L), host, (uint16_t)port, (uint64_t)max_body);
  if (tls != NULL) http_client_use_tls(client->http, tls, member, true);
  if (lua_getfield(L, 1, "ip") == LUA_TSTRING) http_client_prefer(client->http, lua_tostring(L, -1));
  lua_pop(L, 1);
  lua_getfield(L, 1, "times_silence");
  http_client_time_silence(client->http, lua_toboolean(L, -1));
  lua_pop(L, 1);
  if (lua_getfield(L, 1, "output") == LUA_TNUMBER) {
    client->output = (int)lua_tointeger(L, -1);
    http_client_set_sink(client->http, write_piece, client);
  }
  if (lua_getfield(L, 1, "on_piece") == LUA_TFUNCTION) {
    luaL_argcheck(L, lua_isnil(L, -2), 1, "output and on_piece are mutually exclusive");
    lua_pushvalue(L, -1);
    client->on_piece = luaL_ref(L, LUA_REGISTRYINDEX);
    http_client_set_sink(client->http, pass_piece, client);
  }
  lua_pop(L, 2);
  return 1;
}

static int httpclient_open(lua_State *L) {
  return script_call_hosted(L, "open", open_client);
}

enum { ENCODED_BYTES_KEPT = 4096 };

/* The upvalue is a buffer for all calls, because a buffer per call would need a finalizer per request. */
static int percent_encode(lua_State *L) {
  struct buffer *out = lua_touserdata(L, lua_upvalueindex(1));
  buffer_clear(out);
  buffer_shrink(out, ENCODED_BYTES_KEPT);
  http_percent_encode(lua_check_bytes(L, 1), out);
  lua_buffer_push_string(L, out);
  return 1;
}

int luaopen_kvserver_httpclient(lua_State *L) {
  static const luaL_Reg client_methods[] = {{"request", client_request},
                                            {"start", client_start},
                                            {"resume", client_resume},
                                            {"close", client_close},
                                            {"__gc", client_close},
                                            {"__close", client_close},
                                            {NULL, NULL}};
  static const luaL_Reg call_methods[] = {{"wait", call_wait}, {NULL, NULL}};
  static const luaL_Reg functions[] = {{"open", httpclient_open}, {NULL, NULL}};
  lua_register_type(L, client_type, client_methods);
  lua_register_type(L, call_type, call_methods);
  luaL_newlib(L, functions);
  lua_buffer_push(L);
  lua_pushcclosure(L, percent_encode, 1);
  lua_setfield(L, -2, "percent_encode");
  return 1;
}
