/* types.surely_fits(sure_types, parameters, ...) -> boolean: a shortcut for kvserver.base.signature, which checks
 * several calls for each request of a scenario.
 *
 * Returns true if the types of the arguments alone prove that they fit the signature `parameters`. That covers simple
 * kinds, and tables of options with such kinds. `false` proves nothing; the caller then does the whole check.
 * `sure_types` maps the name of a kind to the types of which it accepts all values, as bits of the table
 * types.type_bits: boolean, integer, float, string, table and function. */
#include <lauxlib.h>

#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"

enum { SURE_TYPES = 1, PARAMETERS, FIRST_ARGUMENT };
enum { TYPE_INTEGER = LUA_NUMTYPES };

/* Pops a kind. Returns whether each value of the same type as that at the absolute index `value` has this kind. */
static bool has_sure_type(lua_State *L, int value) {
  int type = lua_isinteger(L, value) ? TYPE_INTEGER : lua_type(L, value);
  lua_rawget(L, SURE_TYPES);
  bool is_sure = (lua_tointeger(L, -1) >> type & 1) != 0;
  lua_pop(L, 1);
  return is_sure;
}

/* Checks the table at the index `value` against the kind at the top of the stack. Leaves more values on the stack. */
static bool has_sure_fields(lua_State *L, int value) {
  const int kind = lua_gettop(L), fields = kind + 1;
  if (lua_getfield(L, kind, "fields") != LUA_TTABLE || lua_getfield(L, kind, "custom") != LUA_TNIL) return false;
  lua_settop(L, fields);
  for (lua_pushnil(L); lua_next(L, value) != 0; lua_pop(L, 1)) {
    const int item = lua_gettop(L);
    lua_pushvalue(L, item - 1);
    lua_rawget(L, fields);
    if (!has_sure_type(L, item)) return false;
  }
  if (lua_getfield(L, kind, "needs") == LUA_TNIL) return true;
  for (lua_Integer i = 1; lua_rawgeti(L, fields + 1, i) != LUA_TNIL; i++, lua_pop(L, 1)) {
    lua_rawget(L, value);
    if (!lua_toboolean(L, -1)) return false;
  }
  return true;
}

static bool is_sure(lua_State *L) {
  const int count = (int)lua_rawlen(L, PARAMETERS), end = FIRST_ARGUMENT + count;
  if (lua_gettop(L) >= end || !lua_checkstack(L, count + LUA_MINSTACK)) return false;
  for (int value = FIRST_ARGUMENT; value < end; value++) {
    lua_settop(L, end - 1); /* a missing argument becomes nil */
    if (lua_rawgeti(L, PARAMETERS, value - FIRST_ARGUMENT + 1) != LUA_TTABLE) return false;
    bool fits;
    if (!lua_toboolean(L, value))
      fits = lua_getfield(L, end, "is_optional") == LUA_TBOOLEAN && lua_toboolean(L, -1);
    else if (lua_getfield(L, end, "kind") == LUA_TTABLE)
      fits = lua_istable(L, value) && has_sure_fields(L, value);
    else
      fits = has_sure_type(L, value);
    if (!fits) return false;
  }
  return true;
}

static int surely_fits(lua_State *L) {
  luaL_checktype(L, SURE_TYPES, LUA_TTABLE);
  luaL_checktype(L, PARAMETERS, LUA_TTABLE);
  lua_pushboolean(L, is_sure(L));
  return 1;
}

void lua_types_add_signature(lua_State *L) {
  lua_newtable(L);
  lua_set_integer(L, "boolean", 1 << LUA_TBOOLEAN);
  lua_set_integer(L, "integer", 1 << TYPE_INTEGER);
  lua_set_integer(L, "float", 1 << LUA_TNUMBER);
  lua_set_integer(L, "string", 1 << LUA_TSTRING);
  lua_set_integer(L, "table", 1 << LUA_TTABLE);
  lua_set_integer(L, "function", 1 << LUA_TFUNCTION);
  lua_setfield(L, -2, "type_bits");
  lua_pushcfunction(L, surely_fits);
  lua_setfield(L, -2, "surely_fits");
}
