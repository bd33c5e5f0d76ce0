/* Provides luv (libuv for Lua) on the loop of the VM. The node uses the same loop, so functions that run, stop, close
 * or walk the loop are disabled. Functions that start threads are disabled, too. An error in a callback ends the script
 * with exit code 1. */
#ifndef KV_SCRIPT_LUV_BRIDGE_H
#define KV_SCRIPT_LUV_BRIDGE_H

#include "script/vm/vm.h"

int luv_bridge_open(lua_State *L);
/* Kills running child processes, closes luv's handles, and waits for luv's requests. Returns false if a handle or
 * request does not end in time. In this case, the main Lua state must not be closed. */
bool luv_bridge_close(struct script_vm *vm);

#endif
