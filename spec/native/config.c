/* native.config: the configuration of a node as C sees it (types/config.h).
 *
 *   require("native.config").read{OPTIONS} -> the bytes of struct config, without `is_given` */
#include <lauxlib.h>
#include <string.h>

#include "script/bindings/node/lua_node_config.h"

int luaopen_native_config(lua_State *L);

static int read_config(lua_State *L) {
  struct config *config = lua_newuserdatauv(L, sizeof *config, 0);
  memset(config, 0, sizeof *config);
  lua_node_config_read(L, 1, config);
  memset(&config->is_given, 0, sizeof config->is_given);
  lua_pushlstring(L, (const char *)config, sizeof *config);
  return 1;
}

int luaopen_native_config(lua_State *L) {
  static const luaL_Reg functions[] = {{"read", read_config}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
