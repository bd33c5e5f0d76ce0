/* An allocator for millions of small blocks whose owner knows their sizes: the entries and nodes of a large map.
 * Compared with malloc:
 *   - A block has no header, and its size is rounded up by only 3 bytes or 3 %.
 *   - Freed memory serves every thread. malloc would keep the memory of a restored state for the worker that built it.
 *   - Memory follows the data. A few blocks that stay cannot keep their slabs, because the owner moves them: see
 *     slabs_begin_draining. No general allocator can do that, so they keep more when the sizes of values shift.
 * Only one thread at a time may use an allocator. */
#ifndef KV_KVSM_SLABS_H
#define KV_KVSM_SLABS_H

#include <stdbool.h>
#include <stddef.h>

struct slabs;

struct slabs *slabs_create(void);        /* returns owned */
void slabs_destroy(struct slabs *slabs); /* free all blocks first; NULL is legal */

/* Returns a block of `bytes` > 0 bytes. It is aligned to 8 bytes if `bytes` is a multiple of 8, and otherwise to 4.
 * Uses malloc if the block is large, or if `slabs` is NULL. Aborts the process if memory runs out. */
void *slabs_allocate(struct slabs *slabs, size_t bytes);
/* Frees a block. `slabs` and `bytes` must be the same as for slabs_allocate. */
void slabs_free(struct slabs *slabs, void *block, size_t bytes);

/* Returns true if the free blocks between the used ones exceed a quarter of the used memory, plus a few slabs. */
bool slabs_are_sparse(struct slabs *slabs);
/* Chooses as many slabs to drain as the free blocks of the other slabs can replace, so draining needs no new memory.
 * A draining slab serves no allocations. The owner empties it: for each block for which slabs_is_draining is true,
 * the owner allocates a new block and frees the old one. */
void slabs_begin_draining(struct slabs *slabs);
bool slabs_is_draining(const struct slabs *slabs, const void *block, size_t bytes);

/* Returns how much memory the allocator keeps from the system, without the blocks that come from malloc. */
size_t slabs_held_bytes(const struct slabs *slabs);

#endif
