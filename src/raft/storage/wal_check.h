/* Checks the files of a running write-ahead log. Writes to a segment still succeed after somebody has removed, cut or
 * replaced its file. Without this check, the node would learn of the loss only at its next start, when its memory can
 * no longer repair it.
 *
 * The check opens each segment by its name, and compares its size and two landmarks (`newest` and `checked`) with what
 * the log has written. It does not read the other bytes. It also checks LOG_END (wal_end.h), and makes it durable.
 *
 * The log makes a check and evaluates it on the loop thread (wal.h). wal_check_run runs on a worker thread, while the
 * log continues. */
#ifndef KV_RAFT_STORAGE_WAL_CHECK_H
#define KV_RAFT_STORAGE_WAL_CHECK_H

#include "raft/storage/wal_segments.h"

struct wal_check {
  struct disk *disk;
  struct buffer segments; /* copies of the struct wal_segment, oldest first; owned */
  struct wal_end end;     /* the last position that was written to LOG_END; sequence number 0: none */
  bool syncs_end;

  uint64_t damaged_sequence; /* the newest damaged segment; 0: none */
  const char *damage;        /* what is wrong with this segment; static */
  bool end_is_lost;          /* LOG_END is missing, damaged or older than `end` */
  enum status status;        /* the result of the sync */
  struct error err;
};

/* Begins a check of the segments that are not known to be damaged. Keeps the memory of an earlier check. */
void wal_check_prepare(struct wal_check *check, struct wal_segments *segments);

#endif
