/* Lets other bindings use the disks of native.disk. All functions run on the loop thread. */
#ifndef KV_SPEC_DISK_H
#define KV_SPEC_DISK_H

#include <lua.h>

#include "faults/disk.h"
#include "lab/sim/disk/simdisk.h"
#include "raft/storage/disk.h"

/* A reference-counted disk. Its users are its userdata, its open files, and objects of other bindings. Lua can finalize
 * the users in any order, so the last user closes the disk. */
struct lua_disk {
  struct disk *base;
  struct simdisk *simulated; /* the simulated disk, or NULL for a real disk */
  struct fault_disk *faulty; /* the wrapper that injects faults into `system`, or NULL */
  struct disk *system;       /* the real disk that `faulty` wraps, or NULL */
  size_t users;
};

/* Returns the open disk at `arg` (borrowed), or raises an error. */
struct lua_disk *lua_disk_check(lua_State *L, int arg);
void lua_disk_keep(struct lua_disk *disk);
void lua_disk_drop(struct lua_disk *disk);

/* ---- shared by disk.c and disk_faults.c ---- */

#define LUA_DISK_TYPE "kvserver.disk"

/* Pushes the userdata of a new disk, and sets `users` to 1. The caller sets the other fields. */
struct lua_disk *lua_disk_push(lua_State *L);
/* Returns the file name at `arg`. Raises an error if the name is absolute, or has an empty or ".." component. */
const char *lua_disk_check_name(lua_State *L, int arg);
int lua_disk_simulate(lua_State *L);
/* Adds the methods of simulated disks to the metatable at the top of the stack. */
void lua_disk_add_faults(lua_State *L);

#endif
