/* native.slabs: the allocator of kvsm/map/slabs.h. Each block is filled with a pattern, which is checked when it is
 * freed.
 *
 *   run(steps) -> list    Runs the steps on a new allocator, and returns slabs_held_bytes after each one.
 *
 * A step is one of:
 *   { allocate = COUNT, from = BYTES, to = BYTES }    allocates blocks whose sizes cycle through this range
 *   { free = N }                                      frees every Nth block; the last step must free all blocks */
#include <stdlib.h>

#include "base/check.h"
#include "binding.h"
#include "kvsm/map/slabs.h"

int luaopen_native_slabs(lua_State *L);

struct block {
  uint8_t *memory;
  size_t bytes;
  uint8_t pattern;
};

static void allocate_blocks(lua_State *L, struct slabs *slabs, struct buffer *blocks) {
  int step = lua_gettop(L);
  uint64_t count = lua_check_positive_field(L, step, "allocate", INT32_MAX);
  uint64_t from = lua_check_positive_field(L, step, "from", INT32_MAX);
  uint64_t to = lua_check_positive_field(L, step, "to", INT32_MAX);
  for (uint64_t i = 0; i < count; i++) {
    struct block block = {.bytes = (size_t)(from + i % (to - from + 1)), .pattern = (uint8_t)(i % 251)};
    block.memory = slabs_allocate(slabs, block.bytes);
    CHECK((uintptr_t)block.memory % (block.bytes % 8 == 0 ? 8 : 4) == 0);
    memset(block.memory, block.pattern, block.bytes);
    buffer_append(blocks, &block, sizeof block);
  }
}

static void free_blocks(struct slabs *slabs, struct buffer *blocks, uint64_t every) {
  struct block *list = (struct block *)(void *)blocks->data;
  size_t kept = 0;
  for (size_t i = 0; i < blocks->len / sizeof *list; i++) {
    struct block block = list[i];
    if (i % every != 0) {
      list[kept++] = block;
      continue;
    }
    CHECK(block.memory[0] == block.pattern && memcmp(block.memory, block.memory + 1, block.bytes - 1) == 0);
    slabs_free(slabs, block.memory, block.bytes);
  }
  blocks->len = kept * sizeof *list;
}

static int run(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  lua_settop(L, 1);
  lua_newtable(L);
  struct slabs *slabs = slabs_create();
  struct buffer blocks = {0};
  for (lua_Integer number = 1; lua_geti(L, 1, number) == LUA_TTABLE; number++) {
    lua_getfield(L, 3, "free");
    lua_Integer every = lua_tointeger(L, -1);
    lua_pop(L, 1);
    if (every > 0)
      free_blocks(slabs, &blocks, (uint64_t)every);
    else
      allocate_blocks(L, slabs, &blocks);
    lua_pushinteger(L, (lua_Integer)slabs_held_bytes(slabs));
    lua_seti(L, 2, number);
    lua_settop(L, 2);
  }
  buffer_deinit(&blocks);
  slabs_destroy(slabs);
  lua_settop(L, 2);
  return 1;
}

int luaopen_native_slabs(lua_State *L) {
  static const luaL_Reg functions[] = {{"run", run}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
