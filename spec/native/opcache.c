/* native.opcache: the results of asynchronous writes (opcache/opcache.h), with a clock that the spec sets.
 *
 *   local cache = require "native.opcache".open{ops = 10, bytes = 1 << 20, ttl_ms = 1000}
 *   cache:reserve(now_ms [, client]) -> number, or nil and the name of a status
 *   cache:release(number)
 *   cache:finish(number, now_ms [, index [, deleted]])        stores the result of a delete; `deleted` is the number
 *                                                             of removed keys (default 0)
 *   cache:find(number, now_ms) -> "expired" or "never"; or "found" and {ready =, index =, deleted =}
 *   cache:expire(now_ms, steps)                               frees at most `steps` expired results
 *   cache:stats() -> {pending =, finished =, bytes =, taken =} */
#include <lauxlib.h>
#include <lua.h>

#include "binding.h"
#include "opcache/opcache.h"
#include "script/bindings/lua_values.h"

static const char type_name[] = "native.opcache";

int luaopen_native_opcache(lua_State *L);

static struct opcache *check(lua_State *L) {
  return *(struct opcache **)luaL_checkudata(L, 1, type_name);
}

static uint64_t limit(lua_State *L, const char *name) {
  lua_getfield(L, 1, name);
  uint64_t value = lua_check_natural(L, -1);
  lua_pop(L, 1);
  return value;
}

static int probe_open(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  const struct opcache_limits limits = {limit(L, "ops"), limit(L, "bytes"), limit(L, "ttl_ms")};
  struct opcache **cache = lua_newuserdatauv(L, sizeof(struct opcache *), 0);
  *cache = opcache_create(&limits);
  luaL_setmetatable(L, type_name);
  return 1;
}

static int probe_close(lua_State *L) {
  opcache_destroy(check(L));
  return 0;
}

static int probe_reserve(lua_State *L) {
  uint64_t number;
  enum status status = opcache_reserve(check(L), (uint32_t)luaL_optinteger(L, 3, 0), lua_check_natural(L, 2), &number);
  if (status == STATUS_OK) {
    lua_pushinteger(L, (lua_Integer)number);
    return 1;
  }
  luaL_pushfail(L);
  lua_pushstring(L, status_name(status));
  return 2;
}

static int probe_release(lua_State *L) {
  opcache_release(check(L), lua_check_natural(L, 2));
  return 0;
}

static int probe_finish(lua_State *L) {
  struct apply_result result = {
      .ok = true, .has_deleted = true, .deleted = (uint64_t)luaL_optinteger(L, 5, 0), .err_msg = ""};
  uint64_t index = (uint64_t)luaL_optinteger(L, 4, 0);
  opcache_finish(check(L), lua_check_natural(L, 2), &result, index, lua_check_natural(L, 3));
  return 0;
}

static int probe_find(lua_State *L) {
  static const char *const names[] = {"found", "expired", "never"};
  struct op_result outcome;
  enum opcache_found found = opcache_find(check(L), lua_check_natural(L, 2), lua_check_natural(L, 3), &outcome);
  lua_pushstring(L, names[found]);
  if (found != OPCACHE_FOUND) return 1;
  lua_createtable(L, 0, 3);
  lua_pushboolean(L, outcome.ready);
  lua_setfield(L, -2, "ready");
  lua_set_integer(L, "index", outcome.index);
  lua_set_integer(L, "deleted", outcome.result.deleted);
  return 2;
}

static int probe_expire(lua_State *L) {
  opcache_expire(check(L), lua_check_natural(L, 2), lua_check_natural(L, 3));
  return 0;
}

static int probe_stats(lua_State *L) {
  struct opcache_metrics stats;
  opcache_metrics(check(L), &stats);
  lua_createtable(L, 0, 4);
  lua_set_integer(L, "pending", stats.pending);
  lua_set_integer(L, "finished", stats.finished);
  lua_set_integer(L, "bytes", stats.bytes);
  lua_set_integer(L, "taken", stats.taken);
  return 1;
}

int luaopen_native_opcache(lua_State *L) {
  static const luaL_Reg methods[] = {{"reserve", probe_reserve},
                                     {"release", probe_release},
                                     {"finish", probe_finish},
                                     {"find", probe_find},
                                     {"expire", probe_expire},
                                     {"stats", probe_stats},
                                     {NULL, NULL}};
  static const luaL_Reg functions[] = {{"open", probe_open}, {NULL, NULL}};
  luaL_newmetatable(L, type_name);
  lua_pushcfunction(L, probe_close);
  lua_setfield(L, -2, "__gc");
  luaL_newlib(L, methods);
  lua_setfield(L, -2, "__index");
  luaL_newlib(L, functions);
  return 1;
}
