/* Gives other Lua modules access to a state machine of native.kvsm. */
#ifndef KV_SPEC_KVSM_H
#define KV_SPEC_KVSM_H

#include <lua.h>

/* Returns the state machine in the first argument, borrowed until it is closed. Raises an error if there is none. */
struct kvsm *lua_kvsm_check(lua_State *L);

#endif
