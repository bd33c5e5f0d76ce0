/* The state of an open log, for wal.c, wal_store.c and wal_tail.c only. wal_store.c adds records, and keeps `now` and
 * `entries` in step with them. Only wal.c writes batches, and advances `submitted` and `durable`. wal.h names the
 * threads. */
#ifndef KV_RAFT_STORAGE_WAL_INTERNAL_H
#define KV_RAFT_STORAGE_WAL_INTERNAL_H

#include "base/prng.h"
#include "raft/storage/wal.h"
#include "raft/storage/wal_check.h"
#include "raft/storage/wal_entries.h"
#include "raft/storage/wal_segments.h"

/* The file LOG_END. A running job uses this struct; otherwise the loop thread does. */
struct end_writer {
  struct disk_file *file; /* NULL: not open */
  struct wal_end written; /* sequence number 0: the last write has failed */
};

/* A job that writes one batch: either at `offset` of the current segment, or as the first batch of a new segment. */
struct wal_job {
  struct disk *disk;
  struct disk_file *file; /* file of the current segment; a job that starts a segment stores the new file here */
  uint64_t offset;
  struct bytes data;
  size_t zeros_bytes;      /* number of zeros that follow `data` in memory, and are written with it */
  size_t unpadded_bytes;   /* size of the batch before it got its padding */
  uint64_t previous_check; /* checksum of the last durable batch, or of the head if there is no batch */
  bool starts_segment;
  struct wal_head head;
  struct wal_spare spare;        /* the spare that becomes the new segment */
  struct end_writer *end_writer; /* NULL: the log does not record its end */
  struct wal_end end;            /* the end of the batch */
  uint64_t (*clock_us)(void);
  uint64_t write_us; /* duration of the write, including the time to start a segment */
  uint64_t sync_us;
  bool has_new_file; /* `file` is a new segment, which the log has not taken yet */
  enum status status;
  struct error err;
};

/* A job that finds the entries in the segments first_sequence .. end_sequence - 1, which wal_open has skipped. */
struct wal_tail_job {
  struct disk *disk; /* NULL: the job has not begun */
  uint64_t first_sequence;
  uint64_t end_sequence;
  uint64_t dropped_index; /* the entries up to this index are not wanted */
  struct wal_entries entries;
  uint64_t sequence; /* the segment that the job has entered last; 0: none */
  enum status status;
  struct error err;
};

struct wal {
  struct raft_storage base; /* must be the first member */
  struct stable_store stable;
  struct log_store log_store;
  struct disk *disk;
  struct wal_options options;
  struct wal_owner owner;
  struct prng prng;

  struct wal_state now;       /* state of the log after all records */
  struct wal_state submitted; /* state after the newest batch that was submitted */
  struct wal_state durable;
  struct wal_entries entries;
  struct wal_segments segments;
  size_t unread_count; /* so many of the oldest segments are not in `entries` yet, and must not be removed */
  struct wal_tail_job tail_job;

  /* The current segment. The next batch is written at `offset`. */
  struct disk_file *file; /* the open segment file; still the previous one while a job starts a new segment */
  uint64_t sequence;
  uint64_t segment_id;
  uint64_t bytes;
  uint64_t offset;
  uint64_t check; /* checksum of the last batch, or of the head if there is no batch */

  struct end_writer end_writer;
  struct wal_end recorded_end; /* end_writer.written after the last job */
  struct wal_end synced_end;   /* `recorded_end` when the last check began */
  bool end_is_lost;            /* the next job must open LOG_END again */
  struct wal_check file_check;

  struct wal_job job;
  bool job_busy;
  struct wal_sync completed; /* newest complete sync, until wal_take_completed returns it */
  uint64_t progress;         /* the number of successful jobs, and runs of spare jobs */
  struct wal_metrics metrics;
  bool failed;
  struct error failure;
};

/* ---- wal.c ---- */

/* Returns how many more bytes the current segment takes. */
uint64_t wal_segment_space(const struct wal *wal);
/* Returns the index of the last entry that is both removed from the log and covered by a snapshot. */
uint64_t wal_covered(const struct wal *wal, const struct wal_state *state);
/* Submits the next job that makes or removes a spare segment, if one is due. */
void wal_keep_spares(struct wal *wal, bool retry);
/* Returns the batch to which the next record is added. */
struct buffer *wal_records(struct wal *wal);
/* Submits the oldest batch to the log thread if the batch is full or a sync waits for it. */
void wal_submit_oldest_batch(struct wal *wal);

/* ---- wal_store.c ---- */

/* Sets `base`, `stable` and `log_store`. Needs `options`. */
void wal_store_init(struct wal *wal);

#endif
