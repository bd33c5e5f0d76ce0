/* Reads a write-ahead log (wal_format.h) without changing it, and finds out whether it is complete, has a torn batch at
 * the end, or is damaged. Any thread may call this while nobody writes to the log. */
#ifndef KV_RAFT_STORAGE_WAL_SCAN_H
#define KV_RAFT_STORAGE_WAL_SCAN_H

#include "raft/storage/wal_end.h"
#include "raft/storage/wal_format.h"

enum wal_verdict {
  WAL_EMPTY,  /* there is no segment */
  WAL_WHOLE,  /* the log ends with a valid batch, or with an empty segment */
  WAL_SEALED, /* the log ends with a seal, after a clean stop */
  WAL_TORN,   /* the log ends with an incomplete batch, which is ignored */
  WAL_DAMAGED
};
const char *wal_verdict_name(enum wal_verdict verdict); /* "empty", "whole", ...; static */

struct wal_spare_found {
  uint64_t number;
  uint64_t bytes;
  uint64_t sequence; /* sequence number in its head, from an earlier use; 0: no valid head */
};

/* A position in the log: the end of a batch or of a head. */
struct wal_position {
  uint64_t check; /* checksum of this batch or head */
  uint64_t offset;
  struct wal_state state;
};

/* The result of a scan. If the log is damaged, the result describes the part before the damage. */
struct wal_scan {
  enum wal_verdict verdict;
  struct wal_name file; /* TORN, DAMAGED: the affected file; `offset` is the position in it */
  uint64_t offset;
  uint64_t cut_bytes;          /* TORN: size of the incomplete batch */
  const char *what;            /* DAMAGED: a static error message */
  struct wal_state start;      /* state of the log at the beginning of the first segment that was read */
  struct wal_position end;     /* end of the log, in the last segment; `check` is 0 if the log is empty */
  struct wal_position settled; /* last position that is certainly durable: before the last batch, if there is one */
  struct buffer tail;          /* owned; payload of the last batch, unless the batch is a seal */
  bool end_is_damaged;         /* LOG_END exists, but says nothing */
  bool contradicts_end;        /* DAMAGED: the segments are valid, but do not reach the position in LOG_END */
  uint64_t *segments;          /* sequence numbers, ascending; owned, like `spares` and `fillings` */
  size_t segments_count;
  struct wal_spare_found *spares;
  size_t spares_count;
  uint64_t *fillings; /* numbers of unfinished spares */
  size_t fillings_count;
};

/* Callbacks for the contents of the log, up to the first damage. Each may be NULL, and borrows its arguments. */
struct wal_visitor {
  void *context;
  bool reads_version_1; /* false: a segment of version 1 counts as damaged, because a node cannot continue it */
  /* If this is not 0, the scan skips the oldest segments whose entries are all before this index, as if they were
   * removed. It reads only their heads, and passes these to `skipped`. */
  uint64_t skips_before;
  void (*skipped)(void *context, uint64_t file_bytes, const struct wal_head *head);
  void (*head)(void *context, const struct wal_name *file, uint64_t file_bytes, const struct wal_head *head);
  void (*batch)(void *context, uint64_t sequence, uint64_t offset, const struct wal_batch_head *batch);
  /* `offset` is the position of the record. `state` is the state of the log after the record. */
  void (*record)(void *context, uint64_t sequence, uint64_t offset, const struct wal_record *record,
                 const struct wal_state *state);
};

/* Scans the log. `visitor` may be NULL. Call wal_scan_deinit after every scan, even after an error.
 * STATUS_CORRUPT: the log is damaged. `err` then contains the file, the offset, a description of the damage, and
 * advice. */
enum status wal_scan_run(struct disk *disk, const struct wal_visitor *visitor, struct wal_scan *scan,
                         struct error *err);
/* Scans only the segments first .. end - 1, like wal_scan_run. The segment `end` must exist. The log may be open. */
enum status wal_scan_range(struct disk *disk, const struct wal_visitor *visitor, uint64_t first, uint64_t end,
                           struct wal_scan *scan, struct error *err);
void wal_scan_deinit(struct wal_scan *scan);

#endif
