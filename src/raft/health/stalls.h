/* Notices when writes stand still although nothing has failed. A disk that hangs reports no error, and its node still
 * answers heartbeats. So only the time shows that the leader should hand over, and that a node is not ready.
 *
 * Each kind of work is stalled when it has waited for STALL_TIMEOUTS election timeouts without any progress. A
 * slow disk makes progress: each batch and each piece of a spare segment counts. */
#ifndef KV_RAFT_HEALTH_STALLS_H
#define KV_RAFT_HEALTH_STALLS_H

#include "raft/base/context.h"

struct stall {
  uint64_t progress;  /* a number that changes when the work advances */
  uint64_t waited_ms; /* how long the work has waited since then */
  bool waits;
};

struct stalls {
  uint64_t now_ms;     /* time of the last update */
  struct stall sync;   /* this node's disk completes no sync */
  struct stall behind; /* leader: the same, while the other voters have committed entries that this disk lacks */
  struct stall queue;  /* leader: writes wait for the disk to allocate space in the log */
  struct stall commit; /* leader: no entry is committed */
};

/* Call this in each turn. `has_queued`: writes wait to be appended to the log. */
void stalls_update(struct stalls *stalls, const struct raft_context *context, bool has_queued);
/* Returns whether this node's disk hangs. */
bool stalls_disk_hangs(const struct stalls *stalls, const struct raft_context *context);
/* Returns whether this leader's disk hangs, and another voter would do better. If all disks are slow, the result is
 * false: an election needs syncs, too, so it would make things worse. */
bool stalls_should_hand_over(const struct stalls *stalls, const struct raft_context *context);
/* Returns whether the writes at this leader stand still. */
bool stalls_block_writes(const struct stalls *stalls, const struct raft_context *context);

#endif
