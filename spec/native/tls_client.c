/* native.tls_client: the client side of a TLS connection, without a socket (src/tls/tls.h). With this module and
 * native.rawsocket, specs can simulate clients that break the rules of TLS.
 *
 *   local session = tls_client.start(trusted, "127.0.0.1")   -- `trusted` is from kvserver.tls
 *   socket:send(session:output())                            -- the bytes to send; "" if there are none
 *   session:output(max)                                      -- the same, but at most `max` bytes; also their address
 *   session:feed(bytes) -> decrypted bytes
 *   session:is_open() -> whether the handshake is complete
 *   session:write(text)                                      -- encrypts the text
 *
 *   tls_client.flood(port, count) -> how many key updates were sent
 *     Connects to a port of 127.0.0.1, and sends up to `count` key updates (TLS 1.3) that request a key update from the
 *     server. Does not read the responses. Stops early if the server closes the connection. Blocks the process. */
#include <arpa/inet.h>
#include <openssl/ssl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/check.h"
#include "binding.h"
#include "script/bindings/io/lua_tls.h"
#include "tls/tls.h"

int luaopen_native_tls_client(lua_State *L);

static const char *const session_type = "kvserver.tls_client";

static struct tls_session *check_session(lua_State *L) {
  return *(struct tls_session **)luaL_checkudata(L, 1, session_type);
}

static int start(lua_State *L) {
  struct tls *tls = lua_tls_check(L, 1);
  const char *host = luaL_checkstring(L, 2);
  struct tls_session **session = lua_newuserdatauv(L, sizeof *session, 1);
  *session = NULL;
  luaL_setmetatable(L, session_type);
  lua_pushvalue(L, 1);
  lua_setiuservalue(L, -2, 1); /* keeps `trusted` alive */
  *session = tls_connect(tls, host, "");
  return 1;
}

static int output(lua_State *L) {
  struct tls_session *session = check_session(L);
  struct bytes out = tls_output(session);
  size_t max = (size_t)luaL_optinteger(L, 2, LUA_MAXINTEGER);
  if (out.len > max) out.len = max;
  lua_pushlstring(L, (const char *)out.data, out.len);
  lua_pushlightuserdata(L, (void *)out.data);
  tls_sent(session, out.len);
  return 2;
}

static int feed(lua_State *L) {
  struct tls_session *session = check_session(L);
  struct bytes in = lua_check_bytes(L, 2);
  uint8_t plain[TLS_RECORD_BYTES];
  luaL_Buffer all;
  luaL_buffinit(L, &all);
  for (size_t len; (len = tls_read(session, &in, plain, sizeof plain)) > 0;)
    luaL_addlstring(&all, (const char *)plain, len);
  luaL_pushresult(&all);
  return 1;
}

static int is_open(lua_State *L) {
  lua_pushboolean(L, tls_state(check_session(L)) == TLS_OPEN);
  return 1;
}

static int server_is_plain(lua_State *L) {
  lua_pushboolean(L, tls_server_is_plain(check_session(L)));
  return 1;
}

static int write_text(lua_State *L) {
  struct tls_session *session = check_session(L);
  struct bytes text = lua_check_bytes(L, 2);
  CHECK(tls_write(session, text) == text.len);
  return 0;
}

static int collect(lua_State *L) {
  tls_close(check_session(L));
  return 0;
}

static int flood(lua_State *L) {
  struct sockaddr_in address = {.sin_family = AF_INET,
                                .sin_port = htons((uint16_t)luaL_checkinteger(L, 1)),
                                .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
  lua_Integer count = luaL_checkinteger(L, 2), sent = 0;
  SSL_CTX *context = SSL_CTX_new(TLS_client_method());
  SSL *ssl = SSL_new(context);
  int fd = socket(AF_INET, SOCK_STREAM, 0);
  /* Each message that fits into a buffer of the kernel costs processor time before the server can notice anything. */
  int buffer_bytes = 32768;
  CHECK(setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &buffer_bytes, sizeof buffer_bytes) == 0);
  CHECK(setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &buffer_bytes, sizeof buffer_bytes) == 0);
  CHECK(connect(fd, (const struct sockaddr *)&address, sizeof address) == 0);
  CHECK(SSL_set_fd(ssl, fd) == 1 && SSL_connect(ssl) == 1);
  while (sent < count && SSL_key_update(ssl, SSL_KEY_UPDATE_REQUESTED) == 1 && SSL_do_handshake(ssl) == 1)
    sent++;
  SSL_free(ssl);
  SSL_CTX_free(context);
  close(fd);
  lua_pushinteger(L, sent);
  return 1;
}

int luaopen_native_tls_client(lua_State *L) {
  static const luaL_Reg methods[] = {
      {"output", output},    {"feed", feed},    {"is_open", is_open}, {"server_is_plain", server_is_plain},
      {"write", write_text}, {"__gc", collect}, {NULL, NULL}};
  static const luaL_Reg functions[] = {{"start", start}, {"flood", flood}, {NULL, NULL}};
  lua_register_type(L, session_type, methods);
  luaL_newlib(L, functions);
  return 1;
}
