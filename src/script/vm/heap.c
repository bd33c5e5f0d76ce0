#include "script/vm/heap.h"

#include <malloc.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#include "base/check.h"

#define USES_ARENA (!MEMORY_IS_CHECKED)

enum {
  ARENA_BYTES = 64 << 20, /* only the used pages take memory; when all are used, malloc serves the rest */
  STEP_BYTES = 16,        /* the sizes of blocks are multiples of this, and so are their addresses */
  SMALL_BYTES_MAX = 8192,
  MALLOC_KEPT_BYTES = 16 << 20, /* restarts of simulated nodes reuse this memory without page faults */
  HUGE_PAGE_BYTES = 2 << 20,
  GC_PAUSE_PERCENT = 300,
  GC_FIRST_PAUSE_PERCENT = 1000 /* in a fork; a collection changes all old pages, so short runs should need none */
};

static struct {
  uint8_t *memory;
  size_t bytes; /* 0: there is no arena */
  size_t used_bytes;
  void *freed[SMALL_BYTES_MAX / STEP_BYTES + 1]; /* by size: the last freed block, which points to the one before */
} arena;

static size_t steps_of(size_t bytes) {
  return (bytes + STEP_BYTES - 1) / STEP_BYTES;
}

static void *take(size_t bytes) {
  if (bytes > SMALL_BYTES_MAX) return malloc(bytes);
  size_t steps = steps_of(bytes);
  void *block = arena.freed[steps];
  if (block != NULL) {
    arena.freed[steps] = *(void **)block;
    __builtin_prefetch(arena.freed[steps], 1);
    return block;
  }
  if (arena.used_bytes + steps * STEP_BYTES > arena.bytes) return malloc(bytes);
  block = arena.memory + arena.used_bytes;
  arena.used_bytes += steps * STEP_BYTES;
  return block;
}

void *heap_allocate(void *context, void *block, size_t old_bytes, size_t bytes) {
  (void)context;
  if (block == NULL) return bytes > 0 ? take(bytes) : NULL;
  if ((uintptr_t)block - (uintptr_t)arena.memory >= arena.bytes) {
    if (bytes > 0) return realloc(block, bytes);
    free(block);
    return NULL;
  }
  void *moved = NULL;
  if (bytes > 0) {
    moved = take(bytes);
    if (moved == NULL) return NULL;
    memcpy(moved, block, bytes < old_bytes ? bytes : old_bytes);
  }
  *(void **)block = arena.freed[steps_of(old_bytes)];
  arena.freed[steps_of(old_bytes)] = block;
  return moved;
}

static void open_arena(void) {
  if (!USES_ARENA || arena.bytes > 0) return;
  void *memory = mmap(NULL, ARENA_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  if (memory == MAP_FAILED) return;
  (void)madvise(memory, ARENA_BYTES, MADV_HUGEPAGE); /* saves page faults */
  arena.memory = memory;
  arena.bytes = ARENA_BYTES;
}

void heap_prefer_speed(lua_State *L) {
  static bool is_done;
  if (is_done) return;
  is_done = true;
  lua_gc(L, LUA_GCSETPAUSE, GC_PAUSE_PERCENT);
  open_arena();
#ifdef __GLIBC__
  if (!USES_ARENA) return;
  (void)mallopt(M_MMAP_THRESHOLD, MALLOC_KEPT_BYTES);
  (void)mallopt(M_TRIM_THRESHOLD, 2 * MALLOC_KEPT_BYTES);
#endif
}

void heap_load_for_forks(lua_State *L, void (*load)(lua_State *L)) {
  open_arena();
  lua_gc(L, LUA_GCSTOP);
  load(L);
  lua_gc(L, LUA_GCRESTART);
  lua_gc(L, LUA_GCSETPAUSE, GC_FIRST_PAUSE_PERCENT);
  lua_gc(L, LUA_GCCOLLECT);
  lua_gc(L, LUA_GCSETPAUSE, GC_PAUSE_PERCENT);
  memset(arena.freed, 0, sizeof arena.freed);
  arena.used_bytes += HUGE_PAGE_BYTES - ((uintptr_t)arena.memory + arena.used_bytes) % HUGE_PAGE_BYTES;
}
