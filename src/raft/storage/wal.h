/* The write-ahead log: a storage for the Raft node (storage.h) that survives a power cut. It writes log entries
 * and hard states as records, in one ordered stream.
 *
 * It consists of these files; read them in this order:
 *   wal_format.h    the files on the disk, their format, and what a crash at each step leaves
 *   wal.c           opens the log, collects records in batches, and writes the batches to the disk
 *   wal_store.c     turns the calls of the Raft node into records, and tells the node how much space is left
 *   wal_tail.c      reads the old segments that a start has skipped
 *   wal_segments.h  manages the files of the log, and the free space on the disk
 *   ballast.h       keeps some space of a copy-on-write disk for the time when the disk is full
 *   wal_entries.h   finds log entries, in memory or on the disk
 *   wal_end.h       records outside the log how far the log is durable
 *   wal_check.h     notices segments that are removed, cut or replaced while the log is open
 *   wal_scan.h      reads a log without changing it, for recovery and for tools
 *
 * How a write becomes durable:
 *   1. The node appends entries or saves its hard state. Reads see the change at once. The change is added as a
 *      record to the newest batch, in memory.
 *   2. The node requests a sync, which has a number.
 *   3. If no job is running, the oldest batch is passed to `submit` as a job. The owner of the log calls
 *      wal_job_run on the log thread, which writes the batch and calls fdatasync once. Records that are added
 *      meanwhile form the next batch.
 *   4. The owner calls wal_job_done on the loop thread. After that, wal_take_completed returns the newest complete
 *      sync.
 *
 * If a job fails, the log must not be used any more, because the content of the disk is unknown after a failed
 * fdatasync. Every later write then returns STATUS_IO, and no sync completes. A full disk is not a failure: batches
 * wait for space, and a batch that the disk has refused is written again, to another file (wal_segments.h).
 *
 * All functions run on the loop thread, with these exceptions:
 *   - wal_open can run on any thread.
 *   - wal_job_run, wal_spare_job_run, wal_tail_run and wal_check_run run on other threads, and use only their job. */
#ifndef KV_RAFT_STORAGE_WAL_H
#define KV_RAFT_STORAGE_WAL_H

#include "base/pace.h"
#include "metrics/histogram.h"
#include "raft/storage/disk.h"
#include "raft/storage/disk_budget.h"
#include "raft/storage/storage.h"

struct wal;
struct wal_check;
struct wal_job;
struct wal_spare_job;
struct wal_tail_job;

enum {
  WAL_SEGMENT_BYTES_MIN = 4096,
  WAL_FIRST_BYTES_MAX = 1 << 22,   /* maximum size of the first segment after a start, if no spare exists */
  WAL_BATCH_BYTES_MAX = 1 << 22,   /* size above which a batch accepts no more records */
  WAL_COMMAND_BYTES_MAX = 1 << 29, /* maximum size of a command; a larger one causes STATUS_TOO_LARGE */
  WAL_SPARES_MAX = 2,              /* with this many spares, old segments are removed instead of reused */
  WAL_RESERVE_BYTES = 65536,       /* maximum space in a segment that is reserved for hard states and no-ops */
  WAL_LEAST_SHARE = 16,            /* on an almost full disk, segments shrink down to 1/16 of the usual size */
  WAL_WORTH_SHARE = 16,            /* an early snapshot must free at least 1/16 of its own size */
  WAL_GROWTH_SEGMENTS = 8,         /* the entries of two segments can add this many segments' worth to a snapshot */
  WAL_OVERFULL_SHARE = 4,          /* an overfull disk keeps only 1/4 of the reserve, so that the log takes deletions */
  WAL_SLOW_MS = 100                /* duration above which a write is logged as slow */
};

struct wal_options {
  uint64_t segment_bytes;           /* usual size of a segment: WAL_SEGMENT_BYTES_MIN .. WAL_SEGMENT_BYTES_MAX */
  uint64_t cache_bytes_max;         /* maximum size of the durable entries that are kept in memory */
  uint64_t seed;                    /* seed for the random numbers in segments; should differ at each start */
  uint64_t skips_before;            /* index of the newest snapshot, to skip the segments before it; 0: read all */
  bool records_end;                 /* the log writes LOG_END; versions without this file behave like `false` */
  struct snapshot_store *snapshots; /* the store that becomes wal_base(wal)->snapshots; kept; may be NULL */
  uint64_t (*clock_us)(void);       /* a monotonic clock to time syncs, which any thread may call; may be NULL */
};

struct wal_metrics {
  uint64_t batches;
  uint64_t bytes; /* size of all batches, with padding */
  uint64_t segments;
  struct histogram append; /* duration of write and fdatasync, including batches that start a segment */
  struct histogram sync;   /* duration of fdatasync, except for batches that start a segment */
};

/* The owner of the log provides these functions:
 * - `submit` must arrange for wal_job_run on another thread, and then for wal_job_done on the loop thread.
 * - `submit_spare` must do the same with wal_spare_job_run and wal_spare_job_done.
 * At most one job of each kind exists at a time. */
struct wal_owner {
  void *context;
  void (*submit)(void *context, struct wal_job *job);
  void (*submit_spare)(void *context, struct wal_spare_job *job);
};

/* Recovers the log and starts a new segment, on the calling thread. Keeps `disk`. Returns owned in *out.
 * STATUS_CORRUPT: the log is damaged, and `err` describes the damage, its location and what to do.
 * STATUS_INVALID: the options are invalid. */
enum status wal_open(struct disk *disk, const struct wal_options *options, const struct wal_owner *owner,
                     struct wal **out, struct error *err);
/* Writes the remaining batches and a seal (wal_format.h), on the calling thread. Frees the log, even after an error. No
 * job may be running. After an error, records without a complete sync can be lost. */
enum status wal_close(struct wal *wal, struct error *err);
/* Frees the log without writing anything. No job may be running, and submitted jobs must not run later. */
void wal_destroy(struct wal *wal);

/* Returns the interface for the Raft node. A read of old entries blocks. If such a read fails, its segment counts as
 * damaged. */
struct raft_storage *wal_base(struct wal *wal);

void wal_job_run(struct wal_job *job);
void wal_job_done(struct wal *wal, struct wal_job *job);
/* Runs a spare job, but fills at most `pieces` pieces of a spare; fewer if the syncs are slow. */
void wal_spare_job_run(struct wal_spare_job *job, uint32_t pieces);
/* Returns true and sets *out if the job must run again before wal_spare_job_done. Call this after each run. */
bool wal_spare_job_continues(struct wal *wal, const struct wal_spare_job *job, struct pace_progress *out);
void wal_spare_job_done(struct wal *wal, struct wal_spare_job *job);

/* Returns whether the log has skipped segments at its start, and will get their entries from wal_tail_done. The first
 * index of the log then decreases. Removing entries from the front of the log gives these segments up. */
bool wal_tail_is_unread(const struct wal *wal);
/* Returns the job that reads these segments, which belongs to the log; NULL if there are none, or the job has begun.
 * It keeps at most `entries_max` covered entries. Call wal_tail_run on a worker thread, and then wal_tail_done. */
struct wal_tail_job *wal_tail_begin(struct wal *wal, uint64_t entries_max);
void wal_tail_run(struct wal_tail_job *job);
void wal_tail_done(struct wal *wal);

/* Returns a check of the files (wal_check.h), which belongs to the log. The owner should make one about every second:
 * it calls wal_check_run on a worker thread, and then wal_check_done. At most one check may exist at a time. */
struct wal_check *wal_check_begin(struct wal *wal);
void wal_check_run(struct wal_check *check);
void wal_check_done(struct wal *wal);

/* Returns the newest complete sync, and the last index of the log when that sync was requested. Returns false if no
 * sync has completed since the last call, or if the log has failed. Call this after `sync` and after wal_job_done. */
bool wal_take_completed(struct wal *wal, uint64_t *number, uint64_t *last_index);

/* Makes a spare segment if one is needed. Call this after wal_open, and regularly while wal_disk_full returns true. */
void wal_make_space(struct wal *wal);
/* Returns whether the log waits for disk space: for a spare segment, a batch or the ballast. */
bool wal_disk_full(const struct wal *wal);
/* Adapts the log to a new measurement of its disk, and to data whose snapshot would have `snapshot_bytes`. Returns the
 * limit for this size, as in struct store_limits. */
uint64_t wal_plan_space(struct wal *wal, struct disk_usage usage, uint64_t snapshot_bytes);
void wal_resize_cache(struct wal *wal, uint64_t cache_bytes_max);
uint64_t wal_waiting_bytes(const struct wal *wal); /* the size of the batches that are not durable */
const struct wal_metrics *wal_metrics(const struct wal *wal);
const char *wal_failure(const struct wal *wal); /* error message if the log has failed; otherwise NULL */

#endif
