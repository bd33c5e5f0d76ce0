/* Tells which parts of a history can have changes of a key, so that a read at an old index need not scan the others.
 *
 * The changes are divided into BLOCKS of about a hundred. Each block has a Bloom filter of NAMES: the hashes of its keys
 * and of their folders, which are the prefixes that end with a slash. Unlike kvsm/catalog.h, the filter is cheap enough
 * to be updated by each write, so it also serves the first read. It cannot tell the ranges within a folder apart.
 *
 * The filter takes about 4 bytes per name, and at most about an eighth of the size of the changes. Only the thread that
 * applies commands may use it. */
#ifndef KV_KVSM_KEY_FILTER_H
#define KV_KVSM_KEY_FILTER_H

#include "types/key_range.h"

/* The position of a change: the number of its record, and its offset there. */
struct change_place {
  uint64_t number;
  size_t at;
};

/* All zeros make an empty filter. Only key_filter.c uses the members. */
struct key_filter {
  struct buffer groups; /* of blocks; oldest first */
  size_t block_names;   /* the newest block has this many names, from changes of `block_bytes` */
  size_t block_bytes;
  uint64_t last_folder; /* the name of a folder that this block has, with all its parents; 0: none */
};

void key_filter_clear(struct key_filter *filter); /* frees all memory */
/* Notes the next change, which takes `bytes` in the history. */
void key_filter_add(struct key_filter *filter, struct bytes key, struct change_place place, size_t bytes);
/* Frees the parts that describe only records before this one. */
void key_filter_trim(struct key_filter *filter, uint64_t first_number);

/* Finds a name that each change in the range has. Returns false if the range is neither one key nor within a folder. */
bool key_filter_name(struct key_range range, uint64_t *out);
/* Moves *place over changes that have none of the names; its number becomes UINT64_MAX after the last change. Returns
 * whether it has moved. Adds its cost to *work_bytes, and stops early when that has reached THRESHOLD_STEP_BYTES. */
bool key_filter_skip(const struct key_filter *filter, const uint64_t *names, size_t count, struct change_place *place,
                     size_t *work_bytes);

#endif
