/* Advances the cluster time (kvsm/leases.h), so that leases end. Here, sessions and lock delays
 * (kvsm/sessions.h) count as leases.
 *
 * Only the leader measures time, with its monotonic clock. Each OP_TIME contains the milliseconds since the leader's
 * previous OP_TIME, or since its election. The leader writes OP_TIME:
 *   - directly before a command that grants or renews a lease, so that the lease gets its whole TTL;
 *   - when the deadline of a lease has passed;
 *   - at least every LEASE_CLOCK_MS while leases exist, so that little time goes uncounted when the leader changes.
 *
 * Each OP_TIME ends a limited number of leases. If more leases are overdue, the leader writes several entries at once:
 *   - One batch at a time works off the overdue leases. A batch delays the writes behind it, so it is small at first,
 *     and grows with the delay of the leases.
 *   - Commands that can grant leases are preceded by entries that end at least as many. So clients cannot get leases
 *     faster than leases end.
 *
 * One entry advances the time by at most ELAPSED_MS_MAX, so clients can renew their leases after the leader was paused
 * or has refused writes. Measured by the leader's clock, a lease never ends early. It can end late, because the cluster
 * time stands still while no leader accepts writes, and falls behind by up to LEASE_CLOCK_MS at each leader change. */
#ifndef KV_RAFT_LEASE_CLOCK_H
#define KV_RAFT_LEASE_CLOCK_H

#include "raft/context.h"

/* The longest interval between two OP_TIME entries while leases exist. It is less than ELAPSED_MS_MAX, so that no time
 * is lost when a turn is late. */
enum { LEASE_CLOCK_MS = 500 };

struct lease_clock {
  struct raft_context *context;
  uint64_t term;        /* the term in which this node counts time; 0: none */
  uint64_t counted_ms;  /* the cluster time has been advanced up to this reading of the node's clock */
  uint64_t index;       /* log index of the last OP_TIME of this term; 0: none */
  uint64_t batch_index; /* log index at which the last batch ends; 0: none */
};

/* Writes OP_TIME if it is due. Call this in each turn. */
void lease_clock_run(struct lease_clock *clock);
/* Makes the cluster time exact. Call this before appending commands that grant, renew or use up to `leases_max` leases,
 * and need `bytes` of the space in the log. */
void lease_clock_count(struct lease_clock *clock, uint64_t leases_max, uint64_t bytes);
uint64_t lease_clock_deadline_ms(const struct lease_clock *clock);

#endif
