/* An allocator for millions of small blocks whose owner knows their sizes: the entries and nodes of a large map.
 * Compared with malloc:
 *   - A block has no header, and its size is rounded up by only 3 bytes or 3 %.
 *   - Freed memory serves every thread. malloc would keep the memory of a restored state for the worker that built it.
 * Only one thread at a time may use an allocator. */
#ifndef KV_KVSM_SLABS_H
#define KV_KVSM_SLABS_H

#include <stddef.h>

struct slabs;

struct slabs *slabs_create(void);        /* returns owned */
void slabs_destroy(struct slabs *slabs); /* free all blocks first; NULL is legal */

/* Returns a block of `bytes` > 0 bytes. It is aligned to 8 bytes if `bytes` is a multiple of 8, and otherwise to 4.
 * Uses malloc if the block is large, or if `slabs` is NULL. Aborts the process if memory runs out. */
void *slabs_allocate(struct slabs *slabs, size_t bytes);
/* Frees a block. `slabs` and `bytes` must be the same as for slabs_allocate. */
void slabs_free(struct slabs *slabs, void *block, size_t bytes);

/* Returns how much memory the allocator has taken from the system, without the blocks that come from malloc. */
size_t slabs_mapped_bytes(const struct slabs *slabs);

#endif
