#include "binding.h"

uint64_t lua_check_positive_field(lua_State *L, int table, const char *name, lua_Integer max) {
  lua_getfield(L, table, name);
  lua_Integer value = luaL_checkinteger(L, -1);
  lua_pop(L, 1);
  if (value < 1 || value > max) luaL_error(L, "%s: expected 1 to %I", name, (LUAI_UACINT)max);
  return (uint64_t)value;
}
