/* The allocator of the Lua state. It is malloc, until a simulation begins or kvctl prints a list: their Lua code creates
 * and drops millions of small tables, and malloc would take a tenth of its time. From then on, small blocks come from
 * lists of free blocks, one per size. Their memory never returns to the system, so nodes and other tools stay with
 * malloc. All functions run on the loop thread. */
#ifndef KV_SCRIPT_HEAP_H
#define KV_SCRIPT_HEAP_H

#include <lua.h>

/* A lua_Alloc; ignores `context`. */
void *heap_allocate(void *context, void *block, size_t old_bytes, size_t bytes);
/* Lets Lua use more memory to save time, for the rest of the process. Later calls do nothing. */
void heap_prefer_speed(lua_State *L);
/* Calls `load` to create the objects that the forks of this process share. The forks put their own objects into new
 * pages, because the kernel has to copy each shared page that they change. */
void heap_load_for_forks(lua_State *L, void (*load)(lua_State *L));

#endif
