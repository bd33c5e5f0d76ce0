/* Manages the files of the write-ahead log: segments, which contain the log, and spares, which will become segments.
 *
 * A segment has a fixed size and is written from the beginning to the end. Its file is filled with zeros in advance,
 * because a file that grows needs an additional journal commit of the file system for every fdatasync. Such a
 * prepared file is a spare. When the current segment is full, the log thread renames a spare to the next segment.
 *
 * Spare jobs run on a worker thread, one at a time. A job makes a new spare, or it removes or reuses the oldest
 * segment if a snapshot covers all its entries. A large spare takes several runs of its job, with pauses between them.
 * If writes wait for such a job on a slow disk, the job ends early, and the spare is smaller than usual.
 *
 * The log notices a full disk when it makes a spare, usually before a sync depends on that spare. Old segments can be
 * removed only after a new snapshot, which needs space on the same disk. So the log leaves `reserve_bytes` free for
 * that snapshot. When the disk is almost full, new segments are smaller, so that they can be removed sooner.
 *
 * On a small disk, the log's own files can hold the space for a spare that entries need. No snapshot would free these
 * files, so the log gives them up, but only if the spare then fits:
 *   1. Jobs remove the spares that are too small, one each.
 *   2. If the only segment is in the way, too, a job makes a spare of WAL_SEGMENT_BYTES_MIN, even from the reserve. The
 *      log continues there as soon as it is idle and entries are announced. The old segment is then removed like any
 *      other, once a snapshot covers it.
 *
 * A disk can still refuse a batch for lack of space, above all a copy-on-write disk. Then the log is starved:
 *   1. A job frees a part of the ballast (ballast.h), if there is one.
 *   2. The batch is written again, to a new segment. The file that refused it is never written again, because its
 *      fdatasync may have failed. These steps repeat until the batch is durable.
 *   3. The log counts as full until the ballast is whole again. Meanwhile, it makes spares only for waiting batches.
 *
 * A segment that turns out to be damaged gets no further batch. It is removed, with all older segments, as soon as a
 * snapshot covers its entries. A missing spare, or a missing directory, is made again.
 *
 * After wal_open, only the loop thread calls these functions, except wal_segment_start and wal_spare_job_run. */
#ifndef KV_RAFT_STORAGE_WAL_SEGMENTS_H
#define KV_RAFT_STORAGE_WAL_SEGMENTS_H

#include "raft/storage/wal.h"
#include "raft/storage/wal_scan.h"

/* The two ends of a durable batch, or of the head of a segment. */
struct wal_landmark {
  uint64_t offset; /* the position of the checksum */
  uint64_t check;
  uint64_t last_offset; /* the position of a byte that is not 0; in a batch, the last such byte */
};

struct wal_segment {
  uint64_t sequence;
  uint64_t bytes;
  uint64_t start_last_index; /* last index of the log at the start of the segment */
  uint64_t end;              /* only if `found`: end of the last batch, or of the head if there is no batch */
  bool found;                /* the segment existed at startup, so it never becomes a spare (wal_format.h) */
  bool refused;              /* the segment has refused a batch, so it never becomes a spare */
  struct wal_landmark newest;
  struct wal_landmark checked; /* `newest` at the last check of the files (wal_check.h) */
};

struct wal_spare {
  uint64_t number;
  uint64_t bytes; /* size of the file; 0: there is no spare */
};

enum wal_spare_task { WAL_MAKE_SPARE, WAL_RETIRE_SEGMENT, WAL_RELEASE_BALLAST, WAL_FILL_BALLAST };

/* The files of the log that hold the space for a new spare. */
enum wal_obstacle { WAL_OBSTACLE_NONE, WAL_OBSTACLE_SPARES, WAL_OBSTACLE_SEGMENT };

struct wal_spare_job {
  enum wal_spare_task task;
  struct disk *disk;
  uint64_t segment_bytes; /* usual size of a segment */
  uint64_t usual_bytes;   /* size of a spare if the disk has enough space */
  uint64_t least_bytes;
  uint64_t reserve_bytes;     /* number of bytes to leave free on the disk, unless a batch is waiting */
  uint64_t waiting_bytes;     /* size of the spare that a waiting batch needs; 0: none */
  bool starved;               /* the log is starved, so the spare is only for the waiting batch */
  uint64_t release_bytes;     /* how much of the ballast to release */
  struct wal_spare discarded; /* a spare that has refused a batch, and is removed when the ballast is released */
  bool released;              /* the job has freed a part of the ballast */
  bool found_missing;         /* a file of the job was missing, so the job has made no spare */
  bool is_partial;            /* the job has filled only a part of the ballast */
  struct wal_segment retired; /* an old segment to remove or reuse */
  bool reuse;                 /* the old segment can become a spare */
  struct wal_spare replaced;  /* a spare that is too small, and is removed first */
  uint64_t spares_bytes;      /* total size of the other spares, which are too small as well */
  uint64_t excess_bytes;      /* what the log would gain by leaving its only segment; 0: it cannot */
  enum wal_obstacle obstacle; /* why the job has not made the requested spare */
  struct wal_spare spare;     /* the resulting spare */
  uint64_t unfilled_bytes;    /* the part of `spare` that the next run of this job must fill */
  struct stride stride;       /* the size of the pieces in which the spare is filled */
  uint64_t run_us;            /* how long the last run has filled the spare */
  uint64_t awaited_us;        /* the sum of run_us over the runs for which writes have waited */
  uint64_t left_bytes;        /* disk space for more spares after the job; UINT64_MAX: unknown */
  enum status status;
  struct error err;
};

enum wal_ballast {
  WAL_BALLAST_WHOLE,     /* the ballast has its full size, or the disk needs none */
  WAL_BALLAST_UNCHECKED, /* no job has completed its work on the ballast since the start */
  WAL_BALLAST_SHORT
};

/* Maximum number of segments that are open for reading. The node reads only a few parts of the log at the same time. */
enum { WAL_READERS_MAX = 4 };

struct wal_segments {
  struct disk *disk;
  uint64_t usual_bytes;
  struct wal_segment *list; /* the segments, oldest first; owned; the last one is the current segment */
  size_t count;
  /* The spares. The array has room for WAL_SPARES_MAX spares and two large ones: one for entries that want_space has
   * announced, and one for a waiting batch. */
  struct wal_spare spares[WAL_SPARES_MAX + 2];
  size_t spares_count;
  uint64_t next_number;
  uint64_t damaged_sequence; /* the newest damaged segment, until it is removed; 0: none */
  struct {
    uint64_t sequence;
    struct disk_file *file;
  } readers[WAL_READERS_MAX]; /* segments that are open for reading, the most recently used first */
  size_t readers_count;

  struct wal_spare_job job;
  bool job_busy;
  struct stride stride;     /* what the last job has learned about the disk */
  uint64_t announced_bytes; /* size of the spare for entries that want_space has announced (storage.h); 0: none */
  struct disk_budget budget;
  uint64_t reserve_bytes;
  uint64_t measured_free_bytes; /* the free space at the last regular measurement; UINT64_MAX: unknown */
  uint64_t left_bytes;          /* disk space for more spares after the last job */
  bool disk_full;               /* the last job found no disk space, so the next attempt waits for a retry */
  bool must_replace;            /* the last job has found spares in the way, so the next one removes the smallest */
  bool must_leave;              /* the only segment is in the way of announced entries, and its successor is ready */

  bool blocks_batch;  /* a job for the oldest batch has found no space, and this batch is still not durable */
  bool batch_refused; /* the disk has refused the oldest batch, which is still not durable */
  enum wal_ballast ballast;
  uint64_t release_bytes;       /* how much of the ballast a job must release; 0: no such job is due or running */
  struct wal_spare discarded;   /* the spare that this job must remove */
  struct wal_segment unretired; /* a segment whose removal failed for lack of space; sequence number 0: none */
};

/* Creates the directory wal/ durably, if it is missing. Any thread may call this. */
enum status wal_make_directory(struct disk *disk, struct error *err);
void wal_segments_deinit(struct wal_segments *segments);
/* Returns the minimum size of a segment. A batch can need a larger one. */
uint64_t wal_segments_least(const struct wal_segments *segments);

/* ---- segments ---- */

/* Appends the segment with this head to the list, and returns it. */
struct wal_segment *wal_segments_add(struct wal_segments *segments, const struct wal_head *head, uint64_t bytes);
/* Notes the newest durable batch of the last segment. */
void wal_segments_note_batch(struct wal_segments *segments, uint64_t offset, uint64_t check, struct bytes payload);
/* Notes and logs that a segment is damaged. Does nothing if the segment has left the list. */
void wal_segments_note_damage(struct wal_segments *segments, uint64_t sequence, const char *why);
/* Returns the sequence number of the segment in the list whose number has this low half. */
uint64_t wal_segments_sequence(const struct wal_segments *segments, uint32_t low);
/* Reads from a segment. STATUS_CORRUPT: the segment is missing or too short. STATUS_IO: any other error. */
enum status wal_segments_read(struct wal_segments *segments, uint64_t sequence, uint64_t offset, size_t len,
                              uint8_t *out, struct error *err);
/* Returns the total size of the segments that a snapshot at `index` would make removable. Segments that are already
 * removable are not counted. `covered` is the index of the last entry that is both removed from the log and covered by
 * a snapshot. */
uint64_t wal_segments_bytes_until(const struct wal_segments *segments, uint64_t covered, uint64_t index);

/* Returns true if a job is removing the oldest segment, or if the oldest segment is removable. A segment is removable
 * if it has no entries after `covered` (see wal_segments_bytes_until). */
bool wal_segments_gives_back(const struct wal_segments *segments, uint64_t covered);

/* ---- refused batches ---- */

/* Notes that the disk had no space for a batch of `bytes`. The batch was written to `spare`, or to the current segment
 * if spare.bytes is 0. No segment may start until `release_bytes` is 0 again. */
void wal_segments_refused(struct wal_segments *segments, uint64_t bytes, struct wal_spare spare);
bool wal_segments_starved(const struct wal_segments *segments);

/* ---- spares ---- */

/* Removes the smallest spare of at least `bytes` from the list. Returns false if there is none. */
bool wal_segments_take(struct wal_segments *segments, uint64_t bytes, struct wal_spare *out);
/* Turns a spare into a durable segment that contains `head` and `batch`. Returns the open file in *out; owned. */
enum status wal_segment_start(struct disk *disk, uint64_t spare, struct wal_head *head, struct bytes batch,
                              struct disk_file **out, struct error *err);
/* Returns the next spare job; NULL if there is nothing to do. `covered` is as in wal_segments_bytes_until.
 * `waiting_bytes` is the size of the spare that a batch waits for; 0 if no batch waits. If the last job found the disk
 * full, or the ballast is short, a new attempt is made only if `retry` is true. */
struct wal_spare_job *wal_segments_next_job(struct wal_segments *segments, uint64_t covered, uint64_t waiting_bytes,
                                            bool retry);
/* Call this after each run of a job that is unfinished. If writes have waited too long for the spare, the job fills only
 * as much as they need. `waiting_bytes` is as in wal_segments_next_job. */
void wal_segments_hurry(struct wal_segments *segments, uint64_t waiting_bytes);
/* Handles a finished spare job, and returns its status. If the job has set `disk_full` or the log is starved,
 * STATUS_DISK_FULL is temporary. */
enum status wal_segments_job_done(struct wal_segments *segments);

/* ---- recovery ---- */

/* Keeps the spares that the scan found, and removes useless ones. `sequence` is the sequence number of the last
 * segment. */
enum status wal_segments_keep_spares(struct wal_segments *segments, const struct wal_scan *scan, uint64_t sequence,
                                     struct error *err);
/* Truncates each segment after its last batch. A power cut can undo a truncation, so every startup truncates all
 * segments. Call this before recovery adds the new segment. */
enum status wal_segments_truncate(struct wal_segments *segments, struct error *err);
/* Starts the first segment after startup, like wal_segment_start, and adds it to the list. Finds or makes a spare for
 * it. Uses the ballast if the disk is full. */
enum status wal_segments_start_first(struct wal_segments *segments, struct wal_head *head, struct bytes batch,
                                     struct disk_file **out, struct error *err);

#endif
