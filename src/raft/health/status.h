/* Fills in the status of a Raft node, and decides whether the node is ready. A ready node is up to date, and is not a
 * learner. So an operator can restart the nodes one after the other, and wait until each is ready.
 *
 * A follower has caught up when it has applied all entries that its leader has reported as committed. Once it has
 * caught up, it stays ready while it lags by at most NODE_READY_LAG_MAX entries. Without this tolerance, a follower
 * under load would often not be ready. But the entries must keep arriving, and the leader must reply to the follower.
 *
 * No node is ready while writes cannot succeed. Only the leader knows this, so it tells the followers. */
#ifndef KV_RAFT_HEALTH_STATUS_H
#define KV_RAFT_HEALTH_STATUS_H

#include "raft/flow/capacity.h"
#include "raft/flow/pending_work.h"
#include "raft/health/freshness.h"
#include "raft/health/leader_pings.h"
#include "raft/health/stalls.h"

struct readiness {
  const struct capacity *capacity;
  const struct freshness *freshness;
  const struct pending_work *pending;
  const struct leader_pings *pings;
  bool caught_up;
  bool is_blocked;  /* the leader cannot complete writes, as far as this node knows */
  bool is_crowded;  /* as in the leader's last message */
  bool lacks_space; /* the snapshot that this node needs does not fit on its disk */
  struct stalls stalls;
};

/* Why a node follows no leader while raft.disputed_index is set. */
extern const struct raft_unready raft_other_history;

/* Handles an AppendEntries of the current leader. */
void readiness_receive(struct readiness *readiness, const struct raft_message *message);
/* Adds to an outgoing message what the followers must know. */
void readiness_fill(const struct readiness *readiness, struct raft_message *message);
/* Call this in each turn, after applying. `lacks_space` is the new value of that field. */
void readiness_update(struct readiness *readiness, const struct raft_context *context, bool lacks_space);

void raft_status_fill(const struct raft_context *context, const struct readiness *readiness, struct raft_status *out);

#endif
