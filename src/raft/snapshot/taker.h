/* Takes snapshots of the state machine, and removes the log entries that they cover.
 *
 * When the log has grown enough, the state machine provides an immutable view of its state. A worker thread writes
 * this view to a file, while the node continues to work. While clients write, the snapshot pauses between its pieces
 * (base/pace.h). When the file is durable, the storage records the snapshot. Only then does the node remove the
 * covered log entries. It keeps the last of these entries for members that were unreachable for a short time, and a
 * longer tail for continuous backups. The long tail gives way as soon as memory or disk space is short.
 *
 * A snapshot also repairs damage (raft/health/damage.h), whatever the thresholds are. It replaces a damaged file of the
 * same index, and lets the node remove the damaged part of the log, with no tail.
 *
 * A small disk holds only two snapshots. So a snapshot that is due for lack of space waits while the second one is
 * being received, or is a replaced one that a transfer is giving up. Writes wait with it.
 *
 * If the node crashes before the snapshot is recorded, raft_restart records it. If the disk has no space for a
 * snapshot, the node retries later. Any other disk error stops the node. */
#ifndef KV_RAFT_SNAPSHOT_TAKER_H
#define KV_RAFT_SNAPSHOT_TAKER_H

#include "base/pace.h"
#include "raft/snapshot/sender.h"

struct snapshot_taker {
  struct raft_work work; /* must be the first member */
  struct raft_context *context;
  const struct snapshot_sender *sender;

  uint64_t measured_index;   /* the applied index for which `measured_bytes` holds */
  uint64_t measured_bytes;   /* upper bound on the size of a snapshot at this index */
  uint64_t kept_until;       /* the last entry that is kept only for members that are catching up; 0: none */
  uint64_t start_last_index; /* the last index of the log when the node started */
  uint64_t retry_ms;         /* the earliest time for the next snapshot */
  uint64_t repair_ms;        /* the earliest time for the next snapshot that is taken because of damage */
  uint64_t freed_ms;         /* by this time, the log has found the space that a transfer has freed */
  uint64_t receives_ms;      /* until this time, a snapshot from the leader counts as arriving */
  uint32_t failures;         /* number of failed snapshots since the last success */
  bool failure_logged;       /* a failure was logged since the last success */

  /* The snapshot that is being taken. The worker thread uses these members while `view` is set. */
  struct kvsm_snapshot *view; /* the state to write; NULL: no snapshot is being taken */
  struct snapshot_mark mark;
  uint64_t start_us;
  uint64_t expected_bytes;
  struct kvsm_writer source;
  struct buffer piece;
  uint32_t pieces;                /* how many pieces the next job writes */
  struct snapshot_writer *writer; /* NULL: the file is not created yet, or the snapshot has ended */
  uint64_t bytes;
  enum status status;
  struct error err;

  struct pace pace;
  uint64_t log_bytes;       /* size of the log entries after `mark` when the snapshot began */
  uint64_t unwritten_bytes; /* the part of `expected_bytes` that was not written when the last job ended */
  bool is_paused;           /* the next job waits for `pace` */
};

/* Initializes `taker`, and removes the log entries that are no longer needed. */
void snapshot_taker_init(struct snapshot_taker *taker, struct raft_context *context,
                         const struct snapshot_sender *sender);
void snapshot_taker_deinit(struct snapshot_taker *taker);
/* Takes a snapshot and removes covered log entries when necessary. Call this once per turn. */
void snapshot_taker_run(struct snapshot_taker *taker);
/* Implements raft_node_note_tail. */
void snapshot_taker_note_tail(struct snapshot_taker *taker, bool is_unread);
/* Returns when a paused snapshot continues; UINT64_MAX: none is paused. */
uint64_t snapshot_taker_deadline_ms(const struct snapshot_taker *taker);
/* Implements raft_node_create_snapshot. */
enum status snapshot_taker_begin(struct snapshot_taker *taker);
/* Records a new durable snapshot, and removes covered entries. The log must have the last entry that the snapshot
 * covers. */
void snapshot_taker_record(struct snapshot_taker *taker, struct snapshot_mark mark, uint64_t bytes);
/* Removes all log entries. The log then continues after `mark`, which is a durable snapshot from a leader. */
void snapshot_taker_reset(struct snapshot_taker *taker, struct snapshot_mark mark, uint64_t bytes);
/* Notes that a piece of a snapshot from the leader has arrived (`goes_on`), or that this transfer has ended. */
void snapshot_taker_note_transfer(struct snapshot_taker *taker, bool goes_on);
/* Returns true if a snapshot, or the end of a transfer, can soon free space on a full disk. */
bool snapshot_taker_can_free_space(const struct snapshot_taker *taker);
/* Returns the retry delay after a failed snapshot.
 * - If `written_bytes` is 0, the delay is the minimum.
 * - If not, the delay grows with `written_bytes` and with *failures, and *failures is incremented. */
uint64_t snapshot_retry_wait_ms(uint64_t written_bytes, uint32_t *failures);

#endif
