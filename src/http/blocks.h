/* Keeps freed small blocks of memory for the next requests. A stream of HTTP/2 needs about fifteen blocks, and hundreds
 * of streams end at once. That overflows the cache of glibc's malloc, whose slow path then takes a sixth of the time.
 *
 * The blocks are those of malloc, so `free` and `realloc` take them, too. Each thread that calls these functions keeps
 * up to 2 MiB for as long as the process runs. */
#ifndef KV_HTTP_BLOCKS_H
#define KV_HTTP_BLOCKS_H

#include "base/bytes.h"

void *http_block_take(size_t bytes); /* like xmalloc */
void http_block_give(void *block);   /* like free */

/* Like buffer_reserve and buffer_deinit. */
void http_block_reserve(struct buffer *buffer, size_t bytes);
void http_block_release(struct buffer *buffer);

#endif
