/* Advances the cluster time (kvsm/leases.h), so that leases end.
 *
 * Only the leader measures time, with its monotonic clock. Each OP_TIME contains the milliseconds since the leader's
 * previous OP_TIME, or since its election. The leader writes OP_TIME:
 *   - directly before a command that grants or renews a lease, so that the lease gets its whole TTL;
 *   - when the deadline of a lease has passed. Each OP_TIME ends a limited number of leases, and the leader writes the
 *     next OP_TIME once the previous one is applied;
 *   - at least every LEASE_CLOCK_MS while leases exist, so that little time goes uncounted when the leader changes.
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
  uint64_t term;       /* the term in which this node counts time; 0: none */
  uint64_t counted_ms; /* the cluster time has been advanced up to this reading of the node's clock */
  uint64_t index;      /* log index of the last OP_TIME of this term; 0: none */
};

/* Writes OP_TIME if it is due. Call this in each turn. */
void lease_clock_run(struct lease_clock *clock);
/* Writes OP_TIME, unless no time has passed. Call this before appending a command that needs the exact time. */
void lease_clock_count(struct lease_clock *clock);
uint64_t lease_clock_deadline_ms(const struct lease_clock *clock);

#endif
