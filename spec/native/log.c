/* native.log: the rate limit for log lines. This module uses its own copy of base/log.c, and the spec sets the clock.
 *
 *   pass(level, module, event, now_ms) -> whether the rate limit allows the line
 *   take(now_ms) -> {module =, event =, level =, count =}, or nil
 *                     `count` is the number of suppressed lines of an event whose time window has ended
 *   write(level, module, event): writes a line as LOG_INFO does, with the real clock */
#include <lauxlib.h>
#include <lua.h>

#define log_write log_probe_write /* distinguishes this copy of log_write from the program's copy */
#include "base/log.c"             /* NOLINT(bugprone-suspicious-include) */

int luaopen_native_log(lua_State *L);

static const char *const probe_levels[] = {"debug", "info", "warn", "error", NULL}; /* in the order of enum log_level */

static int probe_pass(lua_State *L) {
  struct limit replaced;
  enum log_level level = (enum log_level)luaL_checkoption(L, 1, NULL, probe_levels);
  const char *module = luaL_checkstring(L, 2);
  const char *event = luaL_checkstring(L, 3);
  lua_pushboolean(L, limit_pass(level, module, event, (uint64_t)luaL_checkinteger(L, 4), &replaced));
  return 1;
}

static int take(lua_State *L) {
  struct limit what;
  if (!limit_take_ended((uint64_t)luaL_checkinteger(L, 1), &what)) return 0;
  lua_createtable(L, 0, 4);
  lua_pushstring(L, what.module);
  lua_setfield(L, -2, "module");
  lua_pushstring(L, what.event);
  lua_setfield(L, -2, "event");
  lua_pushstring(L, probe_levels[what.level]);
  lua_setfield(L, -2, "level");
  lua_pushinteger(L, (lua_Integer)what.suppressed);
  lua_setfield(L, -2, "count");
  return 1;
}

static int write_event(lua_State *L) {
  enum log_level level = (enum log_level)luaL_checkoption(L, 1, NULL, probe_levels);
  log_write(level, luaL_checkstring(L, 2), luaL_checkstring(L, 3), NULL, 0);
  return 0;
}

int luaopen_native_log(lua_State *L) {
  static const luaL_Reg functions[] = {{"pass", probe_pass}, {"take", take}, {"write", write_event}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
