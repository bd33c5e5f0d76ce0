/* types.trace(thread, origins, level_max) -> table: the work of `trace` in kvserver.base.mistake. A worker reads its
 * stack at each step, and debug.getinfo would create a table for each level.
 *
 * Returns a list of {file=, line=, path=}, the innermost function first. `origins` maps a function to its `file` and
 * `path`, or to false if the list leaves it out. */
#include <lauxlib.h>

#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"

enum { THREAD = 1, ORIGINS, LEVEL_MAX, TRACE, ORIGIN };

static void append_frame(lua_State *L, int line) {
  lua_createtable(L, 0, 3);
  lua_getfield(L, ORIGIN, "file");
  lua_setfield(L, -2, "file");
  lua_getfield(L, ORIGIN, "path");
  lua_setfield(L, -2, "path");
  lua_set_integer(L, "line", (uint64_t)line);
  lua_rawseti(L, TRACE, (lua_Integer)lua_rawlen(L, TRACE) + 1);
}

static int trace(lua_State *L) {
  luaL_checktype(L, THREAD, LUA_TTHREAD);
  luaL_checktype(L, ORIGINS, LUA_TTABLE);
  const lua_Integer level_max = luaL_checkinteger(L, LEVEL_MAX);
  lua_State *thread = lua_tothread(L, THREAD);
  if (!lua_checkstack(thread, 1)) return luaL_error(L, "stack overflow");
  lua_settop(L, LEVEL_MAX);
  lua_createtable(L, 0, 1);
  lua_Debug frame;
  for (int level = 0; level <= level_max && lua_getstack(thread, level, &frame); level++) {
    lua_getinfo(thread, "f", &frame);
    lua_xmove(thread, L, 1);
    if (lua_gettable(L, ORIGINS) == LUA_TTABLE && lua_getinfo(thread, "l", &frame) && frame.currentline > 0)
      append_frame(L, frame.currentline);
    lua_settop(L, TRACE);
  }
  return 1;
}

void lua_types_add_trace(lua_State *L) {
  lua_pushcfunction(L, trace);
  lua_setfield(L, -2, "trace");
}
