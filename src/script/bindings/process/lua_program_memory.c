/* The functions of kvserver.program that concern memory.
 *
 *   prepare_memory()               adapts the process to its limits, for running a node. Returns how much memory the
 *                                  system allows, and the least that a node needs
 *   limit_memory(bytes, f, ...)    calls f(...), and returns its results. If f needs more than `bytes` additional bytes
 *                                  for Lua values, it fails with the error "not enough memory"
 *   set_memory_max(bytes)          limits the memory of all Lua values; 0: no limit. A task that needs more fails with
 *                                  the error "not enough memory" */
#include "base/memory_limit.h"
#include "io/workers.h"
#include "script/bindings/process/lua_program.h"
#include "script/vm/vm.h"

#include <lauxlib.h>

struct memory_limit {
  lua_Alloc allocate;
  void *context;
  size_t free_bytes;
};

/* Allocates, resizes and frees memory for Lua. For a new block, `block` is NULL. In this case `old_bytes` is not a
 * size: Lua may pass the type of the new object in it. */
static void *allocate_limited(void *context, void *block, size_t old_bytes, size_t bytes) {
  struct memory_limit *limit = context;
  if (block == NULL) old_bytes = 0;
  if (bytes > old_bytes && bytes - old_bytes > limit->free_bytes) return NULL;
  void *result = limit->allocate(limit->context, block, old_bytes, bytes);
  if (result != NULL || bytes == 0) limit->free_bytes = limit->free_bytes + old_bytes - bytes;
  return result;
}

static int limit_memory(lua_State *L) {
  struct memory_limit limit = {.free_bytes = (size_t)luaL_checkinteger(L, 1)};
  limit.allocate = lua_getallocf(L, &limit.context);
  lua_remove(L, 1);
  lua_setallocf(L, allocate_limited, &limit);
  int status = lua_pcall(L, lua_gettop(L) - 1, LUA_MULTRET, 0);
  lua_setallocf(L, limit.allocate, limit.context);
  return status == LUA_OK ? lua_gettop(L) : lua_error(L);
}

/* The allocator of --script-memory-bytes. A process has only one VM. */
static struct memory_max {
  lua_Alloc allocate; /* the original allocator; NULL: this one is not installed */
  void *context;
  const struct script_vm *vm;
  size_t bytes;
  size_t bytes_max;
} memory_max;

/* Refuses memory only to a task, and not while a task runs the loop itself. The callbacks of the loop and the scheduler
 * also create Lua values, but they could not handle the error. */
static void *allocate_below_max(void *context, void *block, size_t old_bytes, size_t bytes) {
  struct memory_max *max = context;
  if (block == NULL) old_bytes = 0;
  bool can_fail = max->bytes_max > 0 && max->vm->current != NULL && max->vm->running == max->vm->L;
  if (can_fail && bytes > old_bytes && max->bytes + (bytes - old_bytes) > max->bytes_max) return NULL;
  void *result = max->allocate(max->context, block, old_bytes, bytes);
  if (result != NULL || bytes == 0) max->bytes = max->bytes + bytes - old_bytes;
  return result;
}

static int set_memory_max(lua_State *L) {
  lua_Integer bytes_max = luaL_checkinteger(L, 1);
  luaL_argcheck(L, bytes_max >= 0, 1, "expected 0 or more");
  if (memory_max.allocate == NULL) {
    memory_max.allocate = lua_getallocf(L, &memory_max.context);
    memory_max.vm = script_vm_of(L);
    memory_max.bytes = (size_t)lua_gc(L, LUA_GCCOUNT) * 1024 + (size_t)lua_gc(L, LUA_GCCOUNTB);
    lua_setallocf(L, allocate_below_max, &memory_max);
  }
  memory_max.bytes_max = (size_t)bytes_max;
  return 0;
}

static int prepare_memory(lua_State *L) {
  uint64_t bytes = UINT64_MAX;
  if (memory_limit_counts_mappings()) {
    io_use_small_stacks(script_vm_of(L)->loop);
    memory_limit_discount_mappings();
  }
  memory_limit_update(&bytes);
  lua_pushinteger(L, bytes < INT64_MAX ? (lua_Integer)bytes : INT64_MAX);
  lua_pushinteger(L, MEMORY_BYTES_MIN);
  return 2;
}

void lua_program_add_memory(lua_State *L) {
  static const luaL_Reg functions[] = {{"prepare_memory", prepare_memory},
                                       {"limit_memory", limit_memory},
                                       {"set_memory_max", set_memory_max},
                                       {NULL, NULL}};
  luaL_setfuncs(L, functions, 0);
}
