/* Memory comes from the system in regions, and a region consists of slabs. All blocks of a slab have the same size
 * class. A slab is aligned to its size, so the address of a block leads to the head of its slab. Slabs have two sizes,
 * so that each holds at least 15 blocks; the regions and empty slabs of one size are a pool.
 *
 * When the last block of a slab is freed, the slab can serve any other class. A few empty slabs are kept, so that a map
 * of constant size makes no system calls. The pages of all others return to the system, and so does an empty region. */
#include "kvsm/map/slabs.h"

#include <stdint.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/list.h"

#define USES_SLABS (!MEMORY_IS_CHECKED)

enum {
  REGION_BYTES = 1 << 21,
  SMALL_SLAB_BYTES = 1 << 17,
  SMALL_BLOCK_BYTES_MAX = 8192,
  LARGE_SLAB_BYTES = 1 << 19,
  SPARE_BYTES_MAX = 1 << 21, /* size of the empty slabs of a pool that keep their pages */
  WASTE_SHARE = 4,           /* see slabs_are_sparse */
  WASTE_BYTES_MIN = 1 << 20,
  IDLE_HUGE_BYTES_MAX = 32 << 20, /* size of the freed huge blocks that keep their pages */
  /* The size above which a new slab gets all its pages at once. That is faster, but wastes memory in a small map. */
  POPULATE_FROM_BYTES = 16 << 20,
  /* The size classes grow in steps of 4 bytes up to 256 bytes. Then the step doubles after every 32 classes. */
  STEP_BITS_MIN = 2,
  CLASS_BITS = 5,
  BLOCK_BYTES_MAX = 32768,
  CLASSES = 288
};

struct region {
  struct list link; /* node in pool.regions, while some slabs are free and some are not */
  uint8_t *memory;
  uint32_t free_slabs; /* one bit per slab */
};

/* The head of a slab; the blocks follow it. Offsets count from the head. */
struct slab {
  struct list link; /* node in slabs.classes, unless the slab is full or draining; or in pool.spares */
  struct region *region;
  uint32_t block_bytes;
  uint32_t used;   /* number of blocks in use */
  uint32_t freed;  /* offset of the last freed block, which begins with the offset of the one before; 0: none */
  uint32_t unused; /* offset of the first block that was never used */
  uint32_t bytes;
  bool is_draining;
};
_Static_assert(sizeof(struct slab) % 8 == 0, "the first block is aligned to 8 bytes");

struct pool {
  struct list regions; /* the regions that are partly used */
  struct list spares;  /* empty slabs */
  size_t spare_bytes;
};

struct slabs {
  struct list classes[CLASSES]; /* for each size class, the slabs with a free block */
  struct pool pools[2];         /* of small and of large slabs */
  size_t held_bytes;            /* size of all slabs that have their pages */
  size_t serving_bytes;         /* size of the slabs that are neither empty nor draining */
  size_t used_bytes;            /* size of all used blocks in slabs */
  size_t least_waste_bytes; /* the lowest value of waste_bytes since draining last began, which draining cannot free */
  size_t idle_huge_bytes;   /* size of the freed huge blocks that have kept their pages for the next ones */
};

/* ---- regions ---- */

static struct pool *pool_of(struct slabs *slabs, uint32_t slab_bytes) {
  return &slabs->pools[slab_bytes == LARGE_SLAB_BYTES];
}

static uint32_t all_slabs(uint32_t slab_bytes) {
  return (1u << REGION_BYTES / slab_bytes) - 1;
}

/* Returns the memory for a slab; only its field `region` is set. */
static struct slab *take_from_region(struct slabs *slabs, uint32_t slab_bytes) {
  struct list *regions = &pool_of(slabs, slab_bytes)->regions;
  if (list_empty(regions)) {
    struct region *region = xmalloc(sizeof *region);
    *region = (struct region){.memory = memory_map(REGION_BYTES), .free_slabs = all_slabs(slab_bytes)};
    list_push_back(regions, &region->link);
  }
  struct region *region = CONTAINER_OF(regions->next, struct region, link);
  size_t number = (size_t)__builtin_ctz(region->free_slabs);
  region->free_slabs &= ~(1u << number);
  if (region->free_slabs == 0) list_remove(&region->link);
  struct slab *slab = (struct slab *)(void *)(region->memory + number * slab_bytes);
  slabs->held_bytes += slab_bytes;
  if (slabs->held_bytes > POPULATE_FROM_BYTES) memory_populate(slab, slab_bytes);
  slab->region = region;
  return slab;
}

static void return_to_region(struct slabs *slabs, struct slab *slab) {
  struct region *region = slab->region;
  slabs->held_bytes -= slab->bytes;
  if (region->free_slabs == 0) list_push_back(&pool_of(slabs, slab->bytes)->regions, &region->link);
  region->free_slabs |= 1u << ((uint8_t *)slab - region->memory) / slab->bytes;
  if (region->free_slabs != all_slabs(slab->bytes)) {
    memory_discard(slab, slab->bytes);
    return;
  }
  list_remove(&region->link);
  memory_unmap(region->memory, REGION_BYTES);
  free(region);
}

/* ---- slabs ---- */

static struct slab *slab_at(struct list *link) {
  return CONTAINER_OF(link, struct slab, link);
}

static uint32_t slab_bytes_for(size_t block_bytes) {
  return block_bytes <= SMALL_BLOCK_BYTES_MAX ? SMALL_SLAB_BYTES : LARGE_SLAB_BYTES;
}

static struct slab *slab_of(const void *block, size_t bytes) {
  return (struct slab *)(void *)((uint8_t *)block - ((uintptr_t)block & (slab_bytes_for(bytes) - 1)));
}

static struct slab *slab_create(struct slabs *slabs, uint32_t block_bytes) {
  uint32_t bytes = slab_bytes_for(block_bytes);
  struct pool *pool = pool_of(slabs, bytes);
  struct list *spare = list_pop_front(&pool->spares);
  if (spare != NULL) pool->spare_bytes -= bytes;
  struct slab *slab = spare != NULL ? slab_at(spare) : take_from_region(slabs, bytes);
  *slab = (struct slab){.region = slab->region, .block_bytes = block_bytes, .unused = sizeof *slab, .bytes = bytes};
  slabs->serving_bytes += bytes;
  return slab;
}

static void slab_destroy(struct slabs *slabs, struct slab *slab) {
  struct pool *pool = pool_of(slabs, slab->bytes);
  list_remove(&slab->link);
  if (!slab->is_draining) slabs->serving_bytes -= slab->bytes;
  if (pool->spare_bytes == SPARE_BYTES_MAX) {
    return_to_region(slabs, slab);
    return;
  }
  list_push_back(&pool->spares, &slab->link);
  pool->spare_bytes += slab->bytes;
}

static bool slab_is_full(const struct slab *slab) {
  return slab->freed == 0 && slab->unused + slab->block_bytes > slab->bytes;
}

/* ---- blocks ---- */

static bool is_in_slab(const struct slabs *slabs, size_t bytes) {
  return slabs != NULL && bytes <= BLOCK_BYTES_MAX && USES_SLABS;
}

/* Returns the size class for `bytes`, and sets *block_bytes to the size of its blocks. */
static uint32_t class_of(size_t bytes, uint32_t *block_bytes) {
  uint32_t last = (uint32_t)bytes - 1;
  uint32_t step_bits = (uint32_t)(31 - __builtin_clz(last | 1u << (CLASS_BITS + STEP_BITS_MIN))) - CLASS_BITS;
  uint32_t steps = last >> step_bits;
  *block_bytes = (steps + 1) << step_bits;
  return ((step_bits - STEP_BITS_MIN) << CLASS_BITS) + steps;
}

/* A huge block is too large for a slab. */
static void *allocate_huge(struct slabs *slabs, size_t bytes) {
  if (slabs != NULL) slabs->idle_huge_bytes -= bytes < slabs->idle_huge_bytes ? bytes : slabs->idle_huge_bytes;
  return xmalloc(bytes);
}

/* malloc returns memory to the system only from the end of its heap. So while the data shrinks, the pages of each huge
 * block are returned here. malloc_trim would do the same for all blocks at once, and stop the node for that time. */
static void free_huge(struct slabs *slabs, void *block, size_t bytes) {
  if (slabs != NULL && slabs->idle_huge_bytes + bytes <= IDLE_HUGE_BYTES_MAX)
    slabs->idle_huge_bytes += bytes;
  else if (slabs != NULL && bytes > BLOCK_BYTES_MAX)
    memory_discard(block, bytes);
  free(block);
}

void *slabs_allocate(struct slabs *slabs, size_t bytes) {
  if (!is_in_slab(slabs, bytes)) return allocate_huge(slabs, bytes);
  uint32_t block_bytes;
  struct list *open = &slabs->classes[class_of(bytes, &block_bytes)];
  if (list_empty(open)) list_push_back(open, &slab_create(slabs, block_bytes)->link);
  struct slab *slab = slab_at(open->prev); /* the newest one is most likely in the cache */
  uint8_t *block = (uint8_t *)slab + (slab->freed != 0 ? slab->freed : slab->unused);
  if (slab->freed != 0)
    slab->freed = *(uint32_t *)(void *)block;
  else
    slab->unused += block_bytes;
  slab->used++;
  slabs->used_bytes += block_bytes;
  if (slab_is_full(slab)) list_remove(&slab->link);
  return block;
}

void slabs_free(struct slabs *slabs, void *block, size_t bytes) {
  if (!is_in_slab(slabs, bytes)) {
    free_huge(slabs, block, bytes);
    return;
  }
  uint32_t block_bytes;
  struct list *open = &slabs->classes[class_of(bytes, &block_bytes)];
  struct slab *slab = slab_of(block, bytes);
  CHECK(slab->block_bytes == block_bytes && slab->used > 0);
  if (slab_is_full(slab)) list_push_back(open, &slab->link);
  *(uint32_t *)block = slab->freed;
  slab->freed = (uint32_t)((uint8_t *)block - (uint8_t *)slab);
  slabs->used_bytes -= block_bytes;
  if (--slab->used == 0) slab_destroy(slabs, slab);
}

/* ---- draining ---- */

/* Returns how much of the serving slabs is unused once the draining slabs are empty. */
static size_t waste_bytes(const struct slabs *slabs) {
  return slabs->serving_bytes > slabs->used_bytes ? slabs->serving_bytes - slabs->used_bytes : 0;
}

bool slabs_are_sparse(struct slabs *slabs) {
  if (slabs == NULL) return false;
  size_t waste = waste_bytes(slabs);
  if (waste < slabs->least_waste_bytes) slabs->least_waste_bytes = waste;
  return waste - slabs->least_waste_bytes > slabs->used_bytes / WASTE_SHARE + WASTE_BYTES_MIN;
}

/* Drains up to `count` slabs of a list that have at most `used_max` used blocks. Returns how many are left to drain. */
static size_t drain(struct slabs *slabs, struct list *open, size_t count, size_t used_max) {
  for (struct list *link = open->next; link != open && count > 0;) {
    struct slab *slab = slab_at(link);
    link = link->next;
    if (slab->used > used_max) continue;
    list_remove(&slab->link);
    slab->is_draining = true;
    slabs->serving_bytes -= slab->bytes;
    count--;
  }
  return count;
}

void slabs_begin_draining(struct slabs *slabs) {
  for (struct list *open = slabs->classes; open < slabs->classes + CLASSES; open++) {
    size_t count = 0, used = 0;
    for (struct list *link = open->next; link != open; link = link->next, count++)
      used += slab_at(link)->used;
    if (count == 0) continue;
    const struct slab *first = slab_at(open->next);
    size_t capacity = (first->bytes - sizeof *first) / first->block_bytes;
    size_t surplus = count - (used + capacity - 1) / capacity;
    drain(slabs, open, drain(slabs, open, surplus, used / count), capacity); /* the emptier slabs need fewer moves */
  }
  slabs->least_waste_bytes = waste_bytes(slabs);
}

bool slabs_is_draining(const struct slabs *slabs, const void *block, size_t bytes) {
  return is_in_slab(slabs, bytes) && slab_of(block, bytes)->is_draining;
}

/* ---- the allocator ---- */

struct slabs *slabs_create(void) {
  struct slabs *slabs = xcalloc(1, sizeof *slabs);
  uint32_t block_bytes;
  CHECK(class_of(BLOCK_BYTES_MAX, &block_bytes) == CLASSES - 1);
  for (size_t i = 0; i < CLASSES; i++)
    list_init(&slabs->classes[i]);
  for (size_t i = 0; i < 2; i++) {
    list_init(&slabs->pools[i].regions);
    list_init(&slabs->pools[i].spares);
  }
  return slabs;
}

void slabs_destroy(struct slabs *slabs) {
  if (slabs == NULL) return;
  for (size_t i = 0; i < 2; i++) {
    for (struct list *spare; (spare = list_pop_front(&slabs->pools[i].spares)) != NULL;)
      return_to_region(slabs, slab_at(spare));
  }
  CHECK(slabs->held_bytes == 0);
  free(slabs);
}

size_t slabs_held_bytes(const struct slabs *slabs) {
  return slabs->held_bytes;
}
