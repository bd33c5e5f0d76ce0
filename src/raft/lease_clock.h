/* Advances the cluster time (kvsm/leases.h), so that leases end.
 *
 * Only a leader counts time, with its monotonic clock. It writes OP_TIME with the milliseconds since its previous
 * OP_TIME, or since its election:
 *   - directly before a command that grants or renews a lease, so that the lease gets its whole TTL;
 *   - when the deadline of a lease has passed. Each OP_TIME ends a limited number of leases, and the next one follows
 *     when it was applied;
 *   - at least every LEASE_CLOCK_MS while leases exist, so that the cluster time loses little when the leader changes.
 *
 * One entry advances the time by at most ELAPSED_MS_MAX, so clients can renew their leases after the leader was paused
 * or has refused writes. Measured by the leader's clock, a lease never ends early. It can end late, because the cluster
 * time stands still while no leader accepts writes, and loses up to LEASE_CLOCK_MS with each change of the leader. */
#ifndef KV_RAFT_LEASE_CLOCK_H
#define KV_RAFT_LEASE_CLOCK_H

#include "raft/context.h"

/* The longest interval between two OP_TIME entries while leases exist. It is less than ELAPSED_MS_MAX, so that no time
 * is lost when a turn is late. */
enum { LEASE_CLOCK_MS = 500 };

struct lease_clock {
  struct raft_context *context;
  uint64_t term;       /* the term in which this node counts time; 0: none */
  uint64_t counted_ms; /* the time of this node's clock up to which the cluster time was advanced */
  uint64_t index;      /* log index of the last OP_TIME of this term; 0: none */
};

/* Writes OP_TIME if it is due. Call this in each turn. */
void lease_clock_run(struct lease_clock *clock);
/* Writes OP_TIME, unless no time has passed. Call this before a command that needs the exact time is appended. */
void lease_clock_count(struct lease_clock *clock);
uint64_t lease_clock_deadline_ms(const struct lease_clock *clock);

#endif
