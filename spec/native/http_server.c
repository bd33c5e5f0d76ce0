/* native.http_server: an HTTP server (src/http/server/server.h) on its own loop. The spec runs the turns of the loop.
 * The server has its own clock, which advances only while the server handles requests. Clients use plain sockets.
 *
 *   local server = require("native.http_server").open([connections_max])
 *   local client = server:connect([n])              connects from 127.0.0.n, and waits until the server has accepted or
 *                                                   refused the connection
 *   client:send("GET /a?us=1000 HTTP/1.1\r\n...")   handling this request takes 1000 us of the server's clock
 *   client:send("GET /b?us=50&pieces=9 ...")        the response has 9 pieces, and each takes 50 us. send returns false
 *                                                   if the connection is closed
 *   client:send("GET /c?status=429 ...")            the response has this status
 *   client:send("GET /d?stranger=1 ...")            the sender is a stranger; with forwarded=1, it is a forwarder
 *   server:turn()                                   runs one turn that does not block
 *   server:drain()                                  see http_server_drain
 *   server:take() -> {path, ...}                    one path for each request that was handled and each piece that was
 *                                                   created since the last call, in order
 *   client:receive() -> bytes                       the received bytes
 *
 * The limits for cluster members apply to requests whose path is below /raft/. */
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <lauxlib.h>
#include <lua.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/check.h"
#include "base/machine.h"
#include "binding.h"
#include "http/server/server.h"
#include "io/backend.h"

int luaopen_native_http_server(lua_State *L);

static const char server_type[] = "native.http_server.server";
static const char client_type[] = "native.http_server.client";

enum { RECEIVE_BYTES = 65536, CONNECTIONS_MAX = 1000, PIECE_BYTES = 100, DRAIN_MS = 60000 };

struct probe {
  struct io_loop *loop; /* NULL when closed */
  struct io_backend backend;
  struct http_server *server;
  struct http_handler handler;
  struct http_limits limits;
  struct http_limits member_limits;
  struct http_usage usage;
  uint64_t now_us;
  struct buffer trace; /* the paths of the handled requests, each followed by a line feed */
};

struct client {
  int fd; /* -1 when closed */
};

struct streamed {
  struct probe *probe;
  char path[64];
  uint64_t us;
  uint64_t pieces_left;
};

static uint64_t clock_us(void *context) {
  return ((struct probe *)context)->now_us;
}

static void answered(void *context, uint32_t route, int status, uint64_t duration_us) {
  (void)context;
  (void)route;
  (void)status;
  (void)duration_us;
}

static void error_body(void *context, int status, const char *text, struct buffer *out) {
  (void)context;
  (void)status;
  buffer_append_text(out, text);
}

static const struct http_limits *limits_of(void *context, struct bytes path, const char *member) {
  (void)member;
  struct probe *probe = context;
  bool is_member = path.len >= 6 && memcmp(path.data, "/raft/", 6) == 0;
  return is_member ? &probe->member_limits : &probe->limits;
}

static uint64_t number_of(const struct http_message *request, const char *name) {
  struct bytes text;
  uint64_t number = 0;
  if (!http_query_find(request->query, name, &text)) return 0;
  for (size_t i = 0; i < text.len; i++)
    number = number * 10 + (uint64_t)(text.data[i] - '0');
  return number;
}

/* Advances the clock by `us` microseconds, and records the path. */
static void work(struct probe *probe, struct bytes path, uint64_t us) {
  probe->now_us += us;
  buffer_append_bytes(&probe->trace, path);
  buffer_append_byte(&probe->trace, '\n');
}

static enum http_next next_piece(void *context, struct buffer *out) {
  struct streamed *streamed = context;
  work(streamed->probe, bytes_of(streamed->path), streamed->us);
  buffer_append_format(out, "%*s", PIECE_BYTES, streamed->path);
  return --streamed->pieces_left > 0 ? HTTP_NEXT_MORE : HTTP_NEXT_LAST;
}

static void handle(void *context, const struct http_message *request, struct http_exchange *exchange) {
  static const struct http_source source = {next_piece, free};
  struct probe *probe = context;
  http_exchange_set_sender(exchange, number_of(request, "stranger") != 0    ? HTTP_SENDER_STRANGER
                                     : number_of(request, "forwarded") != 0 ? HTTP_SENDER_FORWARDER
                                                                            : HTTP_SENDER_CLIENT);
  uint64_t us = number_of(request, "us");
  uint64_t pieces = number_of(request, "pieces");
  if (pieces == 0) {
    work(probe, request->path, us);
    int status = (int)number_of(request, "status");
    http_exchange_reply(exchange, status != 0 ? status : 200, "text/plain", (struct bytes){0}, request->path);
    return;
  }
  struct streamed *streamed = xcalloc(1, sizeof *streamed);
  streamed->probe = probe;
  streamed->us = us;
  streamed->pieces_left = pieces;
  CHECK(request->path.len < sizeof streamed->path);
  memcpy(streamed->path, request->path.data, request->path.len);
  http_exchange_stream(exchange, 200, "text/plain", (struct bytes){0}, HTTP_LENGTH_UNKNOWN, &source, streamed);
}

/* ---- clients ---- */

static int client_send(lua_State *L) {
  const struct client *client = luaL_checkudata(L, 1, client_type);
  size_t len;
  const char *text = luaL_checklstring(L, 2, &len);
  lua_pushboolean(L, send(client->fd, text, len, MSG_NOSIGNAL) == (ssize_t)len);
  return 1;
}

static int client_receive(lua_State *L) {
  const struct client *client = luaL_checkudata(L, 1, client_type);
  luaL_Buffer text;
  luaL_buffinit(L, &text);
  for (;;) {
    ssize_t received = recv(client->fd, luaL_prepbuffsize(&text, RECEIVE_BYTES), RECEIVE_BYTES, MSG_DONTWAIT);
    if (received <= 0) break;
    luaL_addsize(&text, (size_t)received);
  }
  luaL_pushresult(&text);
  return 1;
}

static int client_close(lua_State *L) {
  struct client *client = luaL_checkudata(L, 1, client_type);
  if (client->fd >= 0) close(client->fd);
  client->fd = -1;
  return 0;
}

/* ---- the server ---- */

static struct probe *check_probe(lua_State *L) {
  struct probe *probe = luaL_checkudata(L, 1, server_type);
  luaL_argcheck(L, probe->loop != NULL, 1, "the server is closed");
  return probe;
}

static int server_turn(lua_State *L) {
  io_loop_turn(check_probe(L)->loop, IO_TURN_NOWAIT);
  return 0;
}

static void on_drained(void *context) {
  (void)context;
}

static int server_drain(lua_State *L) {
  struct probe *probe = check_probe(L);
  http_server_drain(probe->server, io_loop_now_ms(probe->loop) + DRAIN_MS, on_drained, NULL);
  return 0;
}

static int server_connect(lua_State *L) {
  struct probe *probe = check_probe(L);
  uint32_t source_byte = (uint32_t)luaL_optinteger(L, 2, 1);
  struct client *client = lua_newuserdatauv(L, sizeof *client, 0);
  struct sockaddr_in address = {
      .sin_family = AF_INET, .sin_port = htons(http_server_port(probe->server)), .sin_addr = {htonl(INADDR_LOOPBACK)}};
  client->fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  luaL_setmetatable(L, client_type);
  uint64_t before = http_server_accepted(probe->server) + http_server_refused(probe->server);
  struct sockaddr_in source = {.sin_family = AF_INET, .sin_addr = {htonl((INADDR_LOOPBACK & ~0xffU) | source_byte)}};
  CHECK(bind(client->fd, (struct sockaddr *)&source, sizeof source) == 0);
  CHECK(connect(client->fd, (struct sockaddr *)&address, sizeof address) == 0);
  while (http_server_accepted(probe->server) + http_server_refused(probe->server) == before)
    io_loop_turn(probe->loop, IO_TURN_NOWAIT);
  return 1;
}

static int server_take(lua_State *L) {
  struct probe *probe = check_probe(L);
  struct bytes trace = buffer_view(&probe->trace);
  lua_newtable(L);
  lua_Integer count = 0;
  while (trace.len > 0) {
    size_t len = (size_t)((const uint8_t *)memchr(trace.data, '\n', trace.len) - trace.data);
    lua_pushlstring(L, (const char *)trace.data, len);
    lua_rawseti(L, -2, ++count);
    trace = bytes_make(trace.data + len + 1, trace.len - len - 1);
  }
  buffer_clear(&probe->trace);
  return 1;
}

static int server_close(lua_State *L) {
  struct probe *probe = luaL_checkudata(L, 1, server_type);
  if (probe->loop == NULL) return 0;
  http_server_close(probe->server);
  io_loop_destroy(probe->loop);
  buffer_deinit(&probe->trace);
  probe->loop = NULL;
  return 0;
}

/* Lets the loop follow the virtual time of the spec. */
static uint64_t machine_now_ms(const struct io_loop *loop) {
  (void)loop;
  return machine_clock_us() / 1000;
}

static int open_server(lua_State *L) {
  uint32_t connections_max = (uint32_t)luaL_optinteger(L, 1, CONNECTIONS_MAX);
  struct probe *probe = lua_newuserdatauv(L, sizeof *probe, 0);
  *probe = (struct probe){.handler = {.context = probe,
                                      .handle = handle,
                                      .error_body = error_body,
                                      .limits_of = limits_of,
                                      .clock_us = clock_us,
                                      .answered = answered},
                          .limits = {.body_bytes_max = 1 << 20, .request_timeout_ms = 60000, .idle_timeout_ms = 60000},
                          .now_us = 1};
  probe->member_limits = probe->limits;
  probe->member_limits.is_member = true;
  probe->limits.usage = &probe->usage;
  probe->loop = io_loop_create();
  probe->backend = *probe->loop->backend;
  probe->backend.now_ms = machine_now_ms;
  probe->loop->backend = &probe->backend;
  luaL_setmetatable(L, server_type);
  struct error err;
  CHECK(http_server_open(probe->loop, "127.0.0.1", 0, connections_max, &probe->handler, &probe->limits, &probe->server,
                         &err) == STATUS_OK);
  return 1;
}

int luaopen_native_http_server(lua_State *L) {
  static const luaL_Reg server_methods[] = {
      {"turn", server_turn},   {"connect", server_connect}, {"take", server_take},     {"drain", server_drain},
      {"close", server_close}, {"__gc", server_close},      {"__close", server_close}, {NULL, NULL}};
  static const luaL_Reg client_methods[] = {{"send", client_send},     {"receive", client_receive},
                                            {"close", client_close},   {"__gc", client_close},
                                            {"__close", client_close}, {NULL, NULL}};
  static const luaL_Reg functions[] = {{"open", open_server}, {NULL, NULL}};
  lua_register_type(L, server_type, server_methods);
  lua_register_type(L, client_type, client_methods);
  luaL_newlib(L, functions);
  return 1;
}
