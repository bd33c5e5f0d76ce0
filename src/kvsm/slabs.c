/* Memory comes from the system in regions, and a region consists of slabs. All blocks of a slab have the same size
 * class. A slab is aligned to its size, so the address of a block leads to the head of its slab.
 *
 * When the last block of a slab is freed, the slab can serve any other class. When the last slab of a region is freed,
 * the region returns to the system. One empty region is kept, so that a map of constant size makes no system calls. */
#include "kvsm/slabs.h"

#include <stdint.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/list.h"

/* AddressSanitizer can only check blocks that come from malloc. */
#if defined(__SANITIZE_ADDRESS__)
#define USES_SLABS false
#elif defined(__has_feature)
#define USES_SLABS (!__has_feature(address_sanitizer))
#else
#define USES_SLABS true
#endif

enum {
  REGION_BYTES = 1 << 21,
  SLAB_BYTES = 1 << 17,
  ALL_SLABS = (1 << REGION_BYTES / SLAB_BYTES) - 1,
  /* The size above which a new slab gets all its pages at once. That is faster, but wastes memory in a small map. */
  POPULATE_FROM_BYTES = 16 << 20,
  /* The size classes grow in steps of 4 bytes up to 256 bytes. Then the step doubles after every 32 classes. */
  STEP_BITS_MIN = 2,
  CLASS_BITS = 5,
  BLOCK_BYTES_MAX = 8192,
  CLASSES = 224
};

struct region {
  struct list link; /* node in slabs.regions, while some slabs are free and some are not */
  uint8_t *memory;
  uint32_t free_slabs; /* one bit per slab */
  uint32_t cold_slabs; /* the slabs that were never used, in the same form */
};

/* The head of a slab; the blocks follow it. Offsets count from the head. */
struct slab {
  struct list link; /* node in slabs.classes, unless the slab is full */
  struct region *region;
  uint32_t block_bytes;
  uint32_t used;   /* number of blocks in use */
  uint32_t freed;  /* offset of the last freed block, which begins with the offset of the one before; 0: none */
  uint32_t unused; /* offset of the first block that was never used */
};
_Static_assert(sizeof(struct slab) % 8 == 0, "the first block is aligned to 8 bytes");

struct slabs {
  struct list classes[CLASSES]; /* for each size class, the slabs with a free block */
  struct list regions;          /* the regions that are partly used */
  struct region *spare;         /* an empty region; NULL: none */
  size_t mapped_bytes;
};

/* ---- regions ---- */

static struct region *region_create(struct slabs *slabs) {
  struct region *region = xmalloc(sizeof *region);
  *region = (struct region){.memory = memory_map(REGION_BYTES), .free_slabs = ALL_SLABS, .cold_slabs = ALL_SLABS};
  slabs->mapped_bytes += REGION_BYTES;
  return region;
}

static void region_destroy(struct slabs *slabs, struct region *region) {
  memory_unmap(region->memory, REGION_BYTES);
  slabs->mapped_bytes -= REGION_BYTES;
  free(region);
}

/* ---- slabs ---- */

static struct slab *slab_create(struct slabs *slabs, uint32_t block_bytes) {
  if (list_empty(&slabs->regions)) {
    list_push_back(&slabs->regions, &(slabs->spare != NULL ? slabs->spare : region_create(slabs))->link);
    slabs->spare = NULL;
  }
  struct region *region = CONTAINER_OF(slabs->regions.next, struct region, link);
  size_t number = (size_t)__builtin_ctz(region->free_slabs);
  region->free_slabs &= ~(1u << number);
  if (region->free_slabs == 0) list_remove(&region->link);
  struct slab *slab = (struct slab *)(void *)(region->memory + number * SLAB_BYTES);
  if ((region->cold_slabs & 1u << number) != 0 && slabs->mapped_bytes > POPULATE_FROM_BYTES)
    memory_populate(slab, SLAB_BYTES);
  region->cold_slabs &= ~(1u << number);
  *slab = (struct slab){.region = region, .block_bytes = block_bytes, .unused = sizeof *slab};
  return slab;
}

static void slab_destroy(struct slabs *slabs, struct slab *slab) {
  struct region *region = slab->region;
  list_remove(&slab->link);
  if (region->free_slabs == 0) list_push_back(&slabs->regions, &region->link);
  region->free_slabs |= 1u << ((uint8_t *)slab - region->memory) / SLAB_BYTES;
  if (region->free_slabs != ALL_SLABS) return;
  list_remove(&region->link);
  if (slabs->spare == NULL)
    slabs->spare = region;
  else
    region_destroy(slabs, region);
}

static bool slab_is_full(const struct slab *slab) {
  return slab->freed == 0 && slab->unused + slab->block_bytes > SLAB_BYTES;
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

void *slabs_allocate(struct slabs *slabs, size_t bytes) {
  if (!is_in_slab(slabs, bytes)) return xmalloc(bytes);
  uint32_t block_bytes;
  struct list *open = &slabs->classes[class_of(bytes, &block_bytes)];
  if (list_empty(open)) list_push_back(open, &slab_create(slabs, block_bytes)->link);
  struct slab *slab = CONTAINER_OF(open->prev, struct slab, link); /* the newest one is most likely in the cache */
  uint8_t *block = (uint8_t *)slab + (slab->freed != 0 ? slab->freed : slab->unused);
  if (slab->freed != 0)
    slab->freed = *(uint32_t *)(void *)block;
  else
    slab->unused += block_bytes;
  slab->used++;
  if (slab_is_full(slab)) list_remove(&slab->link);
  return block;
}

void slabs_free(struct slabs *slabs, void *block, size_t bytes) {
  if (!is_in_slab(slabs, bytes)) {
    free(block);
    return;
  }
  uint32_t block_bytes, offset = (uint32_t)((uintptr_t)block % SLAB_BYTES);
  struct list *open = &slabs->classes[class_of(bytes, &block_bytes)];
  struct slab *slab = (struct slab *)(void *)((uint8_t *)block - offset);
  CHECK(slab->block_bytes == block_bytes && slab->used > 0);
  if (slab_is_full(slab)) list_push_back(open, &slab->link);
  *(uint32_t *)block = slab->freed;
  slab->freed = offset;
  if (--slab->used == 0) slab_destroy(slabs, slab);
}

struct slabs *slabs_create(void) {
  struct slabs *slabs = xcalloc(1, sizeof *slabs);
  uint32_t block_bytes;
  CHECK(class_of(BLOCK_BYTES_MAX, &block_bytes) == CLASSES - 1);
  for (size_t i = 0; i < CLASSES; i++)
    list_init(&slabs->classes[i]);
  list_init(&slabs->regions);
  return slabs;
}

void slabs_destroy(struct slabs *slabs) {
  if (slabs == NULL) return;
  if (slabs->spare != NULL) region_destroy(slabs, slabs->spare);
  CHECK(slabs->mapped_bytes == 0);
  free(slabs);
}

size_t slabs_mapped_bytes(const struct slabs *slabs) {
  return slabs->mapped_bytes;
}
