/* A queue of records in a fixed amount of memory, for kvsm/history.c. A record has the bytes that one command has added.
 * New records push the oldest ones out. If a single record does not fit, an empty queue starts after it. */
#ifndef KV_KVSM_RING_H
#define KV_KVSM_RING_H

#include "base/bytes.h"

struct ring_record {
  uint64_t index;
  size_t at; /* offset of the record's bytes in ring.memory */
  size_t bytes;
};

/* The arrays `records` and `memory` are ring buffers. Record number n is at index n % records_capacity. The bytes of
 * one record are contiguous: if they do not fit before the end of `memory`, they begin at position 0. Only ring.c
 * changes the members. */
struct ring {
  uint64_t bytes_max;
  uint64_t bytes;        /* size of all records */
  uint64_t start;        /* index after which no record is missing; older records may still exist */
  uint8_t *memory;       /* owned; the system allocates its pages on first use */
  uint64_t memory_bytes; /* size of `memory`; grows to bytes_max before the first record wraps around */
  struct ring_record *records;
  uint64_t records_capacity; /* a power of two */
  uint64_t first_number;
  uint64_t next_number;
  struct ring_record pending; /* the record of the command that is being applied */
  bool is_too_large;          /* the pending bytes do not fit into `memory`, and are lost */
};

void ring_init(struct ring *ring, uint64_t bytes_max);
void ring_deinit(struct ring *ring);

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
