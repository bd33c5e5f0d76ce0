/* A queue of records in a limited amount of memory, for kvsm/history.c. A record has the bytes that one command has
 * added. New records push the oldest ones out. If a single record does not fit, an empty queue starts after it.
 *
 * The records are in pages, and a page is freed with its last record. So the memory follows `bytes`, and the limit can
 * change at any time. */
#ifndef KV_KVSM_RING_H
#define KV_KVSM_RING_H

#include "base/bytes.h"

/* Records have consecutive numbers. Only ring.c changes the members. */
struct ring {
  uint64_t bytes_max;
  uint64_t bytes;      /* size of all records */
  uint64_t start;      /* index after which no record is missing; older records may still exist */
  struct buffer pages; /* oldest first; the last one takes new records */
  uint64_t first_number;
  uint64_t next_number;
  size_t pending_bytes; /* the record of the command that is being applied, at the end of the last page */
  bool is_too_large;    /* the pending bytes exceeded the limit, and are lost */
};

void ring_init(struct ring *ring, uint64_t bytes_max);
void ring_deinit(struct ring *ring);
/* Changes the limit, and removes the oldest records that exceed it. */
void ring_resize(struct ring *ring, uint64_t bytes_max);

/* Adds three runs of bytes to the pending record. */
void ring_add(struct ring *ring, struct bytes head, struct bytes key, struct bytes value);
/* Ends the pending record. An empty one is dropped. */
void ring_commit(struct ring *ring, uint64_t index);
/* Removes the records up to `index`. */
void ring_remove_until(struct ring *ring, uint64_t index);
/* Drops the pending record, and starts an empty queue after `index`. */
void ring_restart(struct ring *ring, uint64_t index);

/* Returns the number of the first record after `index`. */
uint64_t ring_find(const struct ring *ring, uint64_t index);
/* Returns false if there is no record with this number yet. */
bool ring_get(const struct ring *ring, uint64_t number, uint64_t *index, struct bytes *bytes);

#endif
