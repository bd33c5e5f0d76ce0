/* Converts disk faults (faults/disk.h) to Lua tables and back. All functions run on the loop thread. */
#ifndef KV_SCRIPT_LUA_FAULT_DISK_H
#define KV_SCRIPT_LUA_FAULT_DISK_H

#include <lua.h>

#include "faults/disk.h"

/* Reads the table {full =, slow_ms =, fail_sync =, torn_next =} at `arg`. An absent field means that this fault is off.
 * An unknown field or a wrong value raises an error that names the field. */
struct fault_disk_state lua_fault_disk_check(lua_State *L, int arg);
/* Simulates a power cut: undoes all writes that are not durable (kvserver.node.power_cut). Pushes the values of
 * lua_push_result, and returns their number. */
int lua_fault_disk_lose(lua_State *L, struct fault_disk *disk);
/* Pushes a table with these fields:
 *   - the fields that lua_fault_disk_check reads;
 *   - `lost`: whether the power is cut;
 *   - the counters `unsynced`, `refused_full`, `slow_syncs` and `failed_syncs`. */
void lua_fault_disk_push(lua_State *L, struct fault_disk *disk);

/* Returns the milliseconds at the top of the stack. An invalid value raises an error that names the field. */
uint32_t lua_fault_ms(lua_State *L, const char *field, uint32_t most);

#endif
