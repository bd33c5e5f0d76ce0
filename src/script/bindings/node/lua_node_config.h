/* Reads the configuration of a node (types/config.h) from a Lua table. The keys are the command-line options with _
 * instead of -. lua/kvserver/node/config.lua checks the table and fills in the defaults. */
#ifndef KV_SCRIPT_LUA_NODE_CONFIG_H
#define KV_SCRIPT_LUA_NODE_CONFIG_H

#include <lua.h>

#include "types/config.h"

/* Fills in all fields except the version. An unknown key or a wrong value raises an error that names the key. */
void lua_node_config_read(lua_State *L, int table, struct config *config);

#endif
