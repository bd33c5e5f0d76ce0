/* Functions of kvserver.datadir that take an open disk. Each function pushes its results and returns their number. */
#ifndef KV_SCRIPT_LUA_DATADIR_H
#define KV_SCRIPT_LUA_DATADIR_H

#include <lua.h>

#include "raft/storage/disk.h"

/* Calls the Lua function at the stack index `visitor` for each item of the log. */
int lua_datadir_scan_log(lua_State *L, struct disk *disk, int visitor);
int lua_datadir_check_snapshot(lua_State *L, struct disk *disk, const char *name);

#endif
