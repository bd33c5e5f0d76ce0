/* native.datadir: claims a data directory for a node (server/datadir.h), on any disk of native.disk.
 *
 *   local datadir = require "native.datadir"
 *   datadir.claim(disk, {id = "n1", fixed_leader = "", random = 1}) -> number, start; or nil, status, message
 *     number: the number of the disk; start: the number of this start (types/members.h) */
#include <lauxlib.h>
#include <stdio.h>

#include "disk.h"
#include "script/bindings/lua_values.h"
#include "server/datadir.h"

int luaopen_native_datadir(lua_State *L);

static void copy_text(lua_State *L, const char *field, char *out, size_t size) {
  lua_getfield(L, 2, field);
  snprintf(out, size, "%s", luaL_optstring(L, -1, ""));
  lua_pop(L, 1);
}

static int claim(lua_State *L) {
  struct disk *disk = lua_disk_check(L, 1)->base;
  struct config config = {.seed = 0};
  struct datadir_identity identity;
  struct error err;
  copy_text(L, "id", config.id, sizeof config.id);
  copy_text(L, "fixed_leader", config.fixed_leader, sizeof config.fixed_leader);
  lua_getfield(L, 2, "random");
  enum status status = datadir_claim(disk, &config, (uint64_t)luaL_checkinteger(L, -1), &identity, &err);
  if (status != STATUS_OK) return lua_push_failure(L, status, &err);
  lua_pushinteger(L, (lua_Integer)identity.number);
  lua_pushinteger(L, (lua_Integer)identity.start);
  return 2;
}

int luaopen_native_datadir(lua_State *L) {
  static const luaL_Reg functions[] = {{"claim", claim}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
