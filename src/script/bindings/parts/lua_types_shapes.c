/* The functions of kvserver.types with which kvserver.base.signature accepts most calls without running Lua code.
 *
 *   type_bits(...)          -> a set of bits, one for the type of each value. Here false, the integers from 0 on, the
 *                              negative integers and the floats are types of their own
 *   have_shapes(list, ...)  -> whether each value has the shape at its place in the list, and no value is left over
 *
 * A shape is a list {bits, choices, fields, needs, items}, in which all but the first can be nil. It stands for:
 *   - the values whose type is in `bits`, and those in the set `choices`;
 *   - the tables whose entries have a name in `fields` (name -> shape), with true values for the list `needs`;
 *   - the lists whose items have the shape `items`. */
#include <lauxlib.h>
#include <stdbool.h>

#include "script/bindings/bindings.h"

enum { BITS = 1, CHOICES, FIELDS, NEEDS, ITEMS };
enum { TYPE_FALSE = LUA_NUMTYPES, TYPE_NATURAL, TYPE_NEGATIVE };

static lua_Integer type_bit(lua_State *L, int index) {
  int type = lua_type(L, index);
  if (type == LUA_TNUMBER && lua_isinteger(L, index)) type = lua_tointeger(L, index) < 0 ? TYPE_NEGATIVE : TYPE_NATURAL;
  if (type == LUA_TBOOLEAN && !lua_toboolean(L, index)) type = TYPE_FALSE;
  return (lua_Integer)1 << type;
}

static int type_bits(lua_State *L) {
  lua_Integer bits = 0;
  for (int i = lua_gettop(L); i > 0; i--)
    bits |= type_bit(L, i);
  lua_pushinteger(L, bits);
  return 1;
}

/* This function and the next two take absolute indices, and can leave values on the stack. */
static bool has_shape(lua_State *L, int value, int shape);

static bool has_fields(lua_State *L, int table, int shape, int fields) {
  int key = fields + 1;
  for (lua_pushnil(L); lua_next(L, table) != 0; lua_settop(L, key)) {
    lua_pushvalue(L, key);
    if (lua_rawget(L, fields) == LUA_TNIL || !has_shape(L, key + 1, key + 2)) return false;
  }
  if (lua_rawgeti(L, shape, NEEDS) == LUA_TNIL) return true;
  for (lua_Integer i = 1; lua_rawgeti(L, key, i) != LUA_TNIL; i++, lua_pop(L, 1)) {
    lua_rawget(L, table);
    if (!lua_toboolean(L, -1)) return false;
  }
  return true;
}

static bool has_items(lua_State *L, int table, int items) {
  int key = items + 1;
  lua_Integer count = 0;
  for (lua_pushnil(L); lua_next(L, table) != 0; lua_settop(L, key))
    if (!lua_isinteger(L, key) || lua_tointeger(L, key) != ++count || !has_shape(L, key + 1, items)) return false;
  return true;
}

static bool has_shape(lua_State *L, int value, int shape) {
  lua_rawgeti(L, shape, BITS);
  if ((lua_tointeger(L, -1) & type_bit(L, value)) != 0) return true;
  if (lua_istable(L, value)) {
    if (!lua_checkstack(L, LUA_MINSTACK)) return false;
    if (lua_rawgeti(L, shape, FIELDS) != LUA_TNIL) return has_fields(L, value, shape, lua_gettop(L));
    return lua_rawgeti(L, shape, ITEMS) != LUA_TNIL && has_items(L, value, lua_gettop(L));
  }
  if (lua_rawgeti(L, shape, CHOICES) == LUA_TNIL) return false;
  lua_pushvalue(L, value);
  return lua_rawget(L, -2) != LUA_TNIL;
}

static int have_shapes(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  int last = (int)lua_rawlen(L, 1) + 1;
  bool have = lua_gettop(L) <= last && lua_checkstack(L, last + LUA_MINSTACK);
  for (int value = 2; have && value <= last; value++) {
    lua_settop(L, last);
    have = lua_rawgeti(L, 1, value - 1) == LUA_TTABLE && has_shape(L, value, last + 1);
  }
  lua_settop(L, 0);
  lua_pushboolean(L, have);
  return 1;
}

void lua_types_add_shapes(lua_State *L) {
  static const luaL_Reg functions[] = {{"type_bits", type_bits}, {"have_shapes", have_shapes}, {NULL, NULL}};
  luaL_setfuncs(L, functions, 0);
}
