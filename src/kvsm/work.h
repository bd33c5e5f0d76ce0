/* Estimates the work of applying a command, so that a leader can limit the work in its log (raft/flow/pending_work.h).
 * The size of a command says little about it: a few bytes can delete a million keys.
 *
 * One unit of work is a key or a lease that is read, written or deleted, or WORK_UNIT_BYTES that are copied. A unit
 * takes about a microsecond. Estimates use the current state, and never affect it. Any thread may call these
 * functions. */
#ifndef KV_KVSM_WORK_H
#define KV_KVSM_WORK_H

#include "kvsm/kvsm.h"

enum { WORK_UNIT_BYTES = 2048 };

/* Returns the work of an encoded command, from 1 to `max`. `ahead` is the work of the commands that will be applied
 * first; they can write the keys that this command reads. */
uint64_t kvsm_command_work(struct kvsm *sm, struct bytes encoded, uint64_t ahead, uint64_t max);

struct kvsm_endings {
  uint64_t commands; /* number of OP_TIME commands */
  uint64_t work;     /* their total work */
};
/* Returns about how many OP_TIME commands end the leases, sessions and lock delays that are overdue at the cluster time
 * `time_ms`. Counts no further command once the work has reached `work_max`. */
struct kvsm_endings kvsm_plan_endings(struct kvsm *sm, uint64_t time_ms, uint64_t work_max);

#endif
