/* Declarations that the files of the kvserver.server binding share. */
#ifndef KV_SCRIPT_LUA_SERVER_H
#define KV_SCRIPT_LUA_SERVER_H

#include <lua.h>

#include "server/server.h"

/* Returns the server at `index`. Raises an error if the value is not a server, or if the server is closed. */
struct server *lua_server_check(lua_State *L, int index);
/* These functions add the methods of lua_server_faults.c and lua_server_look.c to the table at the top of the stack. */
void lua_server_add_faults(lua_State *L);
void lua_server_add_looks(lua_State *L);

#endif
