/* kvserver.unixsocket: Unix sockets (io/unix_socket.h).
 *
 *   bind(path) -> fd             creates a socket that only its owner can use. Pass the descriptor to pipe:open of
 *                                luv, and listen on that pipe. Returns nil and a message on failure
 *   send(address, text) -> true  sends the text as one datagram. `address` is a path, or "@name" for an abstract
 *                                socket. Returns false if the queue of the receiver is full; nil and a message on
 *                                failure
 *   check_peer(fd, path) -> true checks which process listens on the other end of a connected socket. Returns nil and
 *                                a message if that process belongs to an untrusted user
 *   peer(fd) -> uid, pid         the user and the process at the other end of a connected socket; nothing on failure */
#include <lauxlib.h>
#include <string.h>

#include "io/unix_socket.h"
#include "script/bindings/bindings.h"

static const char *check_path(lua_State *L, int index) {
  size_t len;
  const char *path = luaL_checklstring(L, index, &len);
  luaL_argcheck(L, len > 0 && strlen(path) == len, index, "expected a path");
  return path;
}

static int push_why(lua_State *L, const struct error *err) {
  luaL_pushfail(L);
  lua_pushstring(L, err->text);
  return 2;
}

static int bind_path(lua_State *L) {
  const char *path = check_path(L, 1);
  struct error err;
  int fd;
  if (io_unix_bind(path, &fd, &err) != STATUS_OK) return push_why(L, &err);
  lua_pushinteger(L, fd);
  return 1;
}

static int send_text(lua_State *L) {
  const char *address = check_path(L, 1);
  size_t len;
  const char *text = luaL_checklstring(L, 2, &len);
  struct error err;
  enum status status = io_unix_send(address, bytes_make(text, len), &err);
  if (status != STATUS_OK && status != STATUS_OVERLOADED) return push_why(L, &err);
  lua_pushboolean(L, status == STATUS_OK);
  return 1;
}

static int check_peer(lua_State *L) {
  struct error err;
  if (io_unix_check_peer((int)luaL_checkinteger(L, 1), check_path(L, 2), &err) != STATUS_OK) return push_why(L, &err);
  lua_pushboolean(L, true);
  return 1;
}

static int peer(lua_State *L) {
  uint32_t uid, pid;
  if (!io_unix_peer((int)luaL_checkinteger(L, 1), &uid, &pid)) return 0;
  lua_pushinteger(L, uid);
  lua_pushinteger(L, pid);
  return 2;
}

int luaopen_kvserver_unixsocket(lua_State *L) {
  static const luaL_Reg functions[] = {
      {"bind", bind_path}, {"send", send_text}, {"check_peer", check_peer}, {"peer", peer}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
