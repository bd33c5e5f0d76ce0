/* The parts of the module kvserver.transfer, which does the work per byte and per key for the Lua modules in
 * lua/kvserver/admin/transfer/. All functions run on the loop thread. */
#ifndef KV_SCRIPT_TRANSFER_H
#define KV_SCRIPT_TRANSFER_H

#include <lua.h>

/* Add the functions of the files lua_transfer_NAME.c to the table at the top of the stack. */
void lua_transfer_add_json(lua_State *L);
void lua_transfer_add_csv(lua_State *L);
void lua_transfer_add_env(lua_State *L);
void lua_transfer_add_sorter(lua_State *L);
void lua_transfer_add_comparison(lua_State *L);
void lua_transfer_add_items(lua_State *L);
void lua_transfer_add_steps(lua_State *L);

#endif
