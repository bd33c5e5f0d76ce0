/* Finds the entries of the write-ahead log, in memory or on the disk.
 *
 * Each entry has a slot with its term and position. The newest entries are also in memory, from `cached_from` on.
 * They are stored in batches, exactly as they are written to the disk. A batch stays in memory until it is durable,
 * and then serves as a cache. The oldest durable batches are freed when their entries were removed from the log.
 * They are also freed when the cache exceeds its limit; their entries are then read from the segments.
 *
 * After wal_open, only the loop thread calls these functions. A job on the log thread may read the bytes of a closed
 * batch. */
#ifndef KV_RAFT_STORAGE_WAL_ENTRIES_H
#define KV_RAFT_STORAGE_WAL_ENTRIES_H

#include "raft/storage/storage.h"
#include "raft/storage/wal_format.h"

struct wal_sync {
  uint64_t number;     /* 0: none */
  uint64_t last_index; /* last index of the log when the sync was requested */
};

struct wal_batch {
  struct buffer bytes;    /* head, payload, padding */
  struct wal_sync sync;   /* newest sync that is complete when this batch is durable */
  bool closed;            /* the batch is complete, and accepts no more records */
  struct wal_state after; /* state of the log after this batch; valid if `closed` */
  uint64_t sequence;      /* sequence number of the batch's segment; set when a job writes the batch */
  uint64_t offset;
};

struct wal_slot {
  uint64_t term;
  uint64_t end;    /* size of all encoded entries up to this one, counted from an arbitrary entry */
  uint32_t source; /* entry in memory: batch number; on the disk: low half of the segment's sequence number */
  uint32_t offset; /* position of the encoded entry in that batch or segment */
  uint32_t bytes : 31;
  uint32_t has_members : 1; /* the entry contains a configuration (OP_MEMBERS) */
  uint32_t check;           /* low half of the encoded entry's XXH3-64; reveals damage when the entry is read */
};

/* The entries of the log. The slots are stored in blocks, so a log of millions of entries grows without copying them,
 * and keeps no unused memory. The block with the number n has the slots of the indices from n * BLOCK_SLOTS on. */
struct wal_entries {
  uint64_t base_index; /* index up to which entries were removed */
  uint64_t base_term;  /* term of the entry at base_index */
  uint64_t last_index;
  uint64_t cached_from;

  struct wal_slot **blocks; /* ring of the blocks first_block .. next_block - 1; the ring and the blocks are owned */
  size_t blocks_capacity;
  uint64_t first_block;
  uint64_t next_block;

  struct wal_batch **batches; /* ring of the batches in memory; the ring and the batches are owned */
  size_t batches_capacity;
  uint32_t first_batch; /* number of the oldest batch; batch numbers wrap around */
  uint32_t first_waiting;
  uint32_t next_batch;
  uint64_t durable_bytes; /* memory that the durable batches use */
};

void wal_entries_init(struct wal_entries *entries);
void wal_entries_deinit(struct wal_entries *entries);

/* Removes all entries. The next entry has the index `index` + 1. */
void wal_entries_reset(struct wal_entries *entries, uint64_t index, uint64_t term);
/* Adds an entry. `segment` is 0 if the entry is in the newest batch. All entries that are in segments must be added
 * before any entry in the newest batch. */
void wal_entries_append(struct wal_entries *entries, uint64_t segment, uint64_t offset, struct bytes encoded);
/* Removes the entries from `first` on. `term_before` is the term of the entry before `first`, even if the log no
 * longer has that entry. */
void wal_entries_cut(struct wal_entries *entries, uint64_t first, uint64_t term_before);
/* Removes the entries up to `index`. */
void wal_entries_drop(struct wal_entries *entries, uint64_t index);
/* Applies a record that a scan has found at `offset` of a segment. */
void wal_entries_replay(struct wal_entries *entries, uint64_t segment, uint64_t offset,
                        const struct wal_record *record);
/* Moves the entries of `older` that precede the first entry to the front. They must all be in segments. Does nothing
 * unless `older` has the entry directly before the first one. Afterwards, `older` can only be freed. */
void wal_entries_prepend(struct wal_entries *entries, struct wal_entries *older);
/* Updates the positions of entries. Call this after the entries from `offset` on in segment `from` were copied to
 * `to_offset` in segment `to`. */
void wal_entries_move(struct wal_entries *entries, uint64_t from, uint64_t offset, uint64_t to, uint64_t to_offset);
/* Finds the term of an entry. Returns false if the entry is neither in the log nor directly before it. */
bool wal_entries_term(const struct wal_entries *entries, uint64_t index, uint64_t *term);
/* These functions implement the members of log_store_ops with the same names. */
uint64_t wal_entries_last_members(const struct wal_entries *entries, uint64_t lo, uint64_t hi);
uint64_t wal_entries_batch_end(const struct wal_entries *entries, uint64_t lo, uint64_t last, uint64_t bytes_max);
uint64_t wal_entries_bytes(const struct wal_entries *entries, uint64_t lo, uint64_t hi);

/* Reads `len` bytes at `offset` of a segment. `segment` is the low half of its sequence number. */
typedef enum status wal_read(void *context, uint32_t segment, uint64_t offset, size_t len, uint8_t *out);
/* Calls `visit` for the entries lo .. hi, which must exist. STATUS_CORRUPT: an entry is damaged. */
enum status wal_entries_visit(const struct wal_entries *entries, uint64_t lo, uint64_t hi, wal_read *read,
                              void *read_context, log_visit *visit, void *context);

/* These functions return the newest and the oldest of the batches that are not durable; NULL if there are none. */
struct wal_batch *wal_entries_newest(const struct wal_entries *entries);
struct wal_batch *wal_entries_oldest(const struct wal_entries *entries);
struct wal_batch *wal_entries_begin(struct wal_entries *entries); /* adds an empty batch */
uint64_t wal_entries_waiting_bytes(const struct wal_entries *entries);
/* Marks the oldest waiting batch as durable, and then calls wal_entries_trim. */
void wal_entries_durable(struct wal_entries *entries, uint64_t cache_bytes_max);
/* Frees the oldest durable batches until the remaining durable batches use at most `cache_bytes_max` bytes of memory.
 * Also frees a few batches whose entries were removed. */
void wal_entries_trim(struct wal_entries *entries, uint64_t cache_bytes_max);

#endif
