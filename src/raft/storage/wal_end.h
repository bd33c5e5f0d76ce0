/* The file LOG_END, which says how far the write-ahead log is durable. A log that has lost its last batches, its last
 * segment or its whole directory looks like a log that was never longer. Only a record outside the log reveals this.
 *
 * The file is in the root directory, where older versions ignore it. All integers are little endian:
 *
 *     "KVEND" 0 0 1 | u64 sequence | u64 segment_id | u64 offset | u64 XXH3-64 of all bytes before it
 *
 * The log overwrites the file after the fdatasync of each batch, before the batch is acknowledged. It does not wait for
 * the disk again: the check of the files (wal_check.h) and a clean stop make the file durable. So the position is exact
 * after the process has ended in any way, and can be older after a power cut. It is never beyond the durable end of the
 * log. That stays true if an older version continues the log, or if the file is replaced by an older copy.
 *
 * The log does not depend on the file. If the file is missing or damaged, it is written anew.
 *
 * The functions block, and any thread may call them. */
#ifndef KV_RAFT_STORAGE_WAL_END_H
#define KV_RAFT_STORAGE_WAL_END_H

#include "raft/storage/disk.h"

#define WAL_END_NAME "LOG_END"

struct wal_end {
  uint64_t sequence; /* the last segment; 0: unknown */
  uint64_t segment_id;
  uint64_t offset; /* the end of the last durable batch in this segment, with its padding */
};

static inline bool wal_end_is_before(struct wal_end a, struct wal_end b) {
  return a.sequence < b.sequence || (a.sequence == b.sequence && a.offset < b.offset);
}

/* Reads the file. Returns STATUS_NOT_FOUND if it is missing, and STATUS_CORRUPT if it is damaged. */
enum status wal_end_read(struct disk *disk, struct wal_end *out, struct error *err);
/* Overwrites the file, without a sync. If *file is NULL, opens or creates the file, and stores it there; owned. */
enum status wal_end_write(struct disk *disk, struct disk_file **file, struct wal_end end, struct error *err);
/* Makes the content of the file durable. Does nothing if the file is missing or the disk is full. */
enum status wal_end_sync(struct disk *disk, struct error *err);

#endif
