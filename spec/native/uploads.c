/* native.uploads: the queue of a follower's large writes (server/uploads.h). The spec is the link and the clock.
 *
 *   local queue = require "native.uploads".open(timeout_ms)
 *   queue:update(now_ms, delivered_bytes, started_bytes)
 *   queue:add(now_ms, bytes)            lets a write wait; at most 1 MiB
 *   queue:take(now_ms) -> "starts" or "late"; nothing if the oldest write must wait, or if there is none */
#include <lauxlib.h>
#include <stdlib.h>

#include "binding.h"
#include "server/uploads.h"

static const char type_name[] = "native.uploads";

int luaopen_native_uploads(lua_State *L);

static struct uploads *check(lua_State *L) {
  return luaL_checkudata(L, 1, type_name);
}

static int queue_open(lua_State *L) {
  const uint64_t timeout_ms = lua_check_natural(L, 1);
  uploads_init(lua_newuserdatauv(L, sizeof(struct uploads), 0), timeout_ms);
  luaL_setmetatable(L, type_name);
  return 1;
}

static int queue_close(lua_State *L) {
  struct upload *upload;
  while ((upload = uploads_take(check(L))) != NULL)
    free(upload);
  return 0;
}

static int queue_update(lua_State *L) {
  uploads_update(check(L), lua_check_natural(L, 2), lua_check_natural(L, 3));
  check(L)->started_bytes = lua_check_natural(L, 4);
  return 0;
}

static int queue_add(lua_State *L) {
  static const uint8_t body[1 << 20];
  const uint64_t bytes = lua_check_natural(L, 3);
  luaL_argcheck(L, bytes <= sizeof body, 3, "expected at most 1 MiB");
  const struct forward_request request = {.kind = FORWARD_WRITE, .body = bytes_make(body, bytes)};
  uploads_add(check(L), &request, NULL, lua_check_natural(L, 2));
  return 0;
}

static int queue_take(lua_State *L) {
  const enum upload_turn turn = uploads_next(check(L), lua_check_natural(L, 2));
  if (turn == UPLOAD_WAITS) return 0;
  struct upload *upload = uploads_take(check(L));
  if (turn == UPLOAD_STARTS) uploads_start(check(L), lua_check_natural(L, 2), upload->request.body.len);
  free(upload);
  lua_pushstring(L, turn == UPLOAD_STARTS ? "starts" : "late");
  return 1;
}

int luaopen_native_uploads(lua_State *L) {
  static const luaL_Reg methods[] = {{"update", queue_update}, {"add", queue_add}, {"take", queue_take}, {NULL, NULL}};
  static const luaL_Reg functions[] = {{"open", queue_open}, {NULL, NULL}};
  luaL_newmetatable(L, type_name);
  lua_pushcfunction(L, queue_close);
  lua_setfield(L, -2, "__gc");
  luaL_newlib(L, methods);
  lua_setfield(L, -2, "__index");
  luaL_newlib(L, functions);
  return 1;
}
