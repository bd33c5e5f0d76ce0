/* Gives other Lua modules access to a state machine of kvserver.kvsm (lua_kvsm.c). */
#ifndef KV_SCRIPT_LUA_KVSM_H
#define KV_SCRIPT_LUA_KVSM_H

#include <lua.h>

/* Returns the state machine in the first argument, borrowed until it is closed. Raises an error if there is none. */
struct kvsm *lua_kvsm_check(lua_State *L);

#endif
