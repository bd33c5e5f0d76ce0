/* Notices that so many voters have restarted without their data that the rest is no majority. No leader can replace
 * them then. All nodes run and reach each other, so without this diagnosis nothing would tell the operator that this
 * node may have the last copy. The module only reports: in the log, and in the text of the node's readiness.
 *
 * A voter counts as empty while its node replies with another member number, and belongs to no cluster. A voter that a
 * leader has replaced belongs to the cluster, so it does not count, even if this node has not heard of the change.
 * It counts again if the leader could not commit the replacement, and has taken it back. */
#ifndef KV_RAFT_MEMBERS_EMPTY_VOTERS_H
#define KV_RAFT_MEMBERS_EMPTY_VOTERS_H

#include "raft/members/discovery.h"

struct empty_voters {
  uint64_t since_ms; /* since when too many voters are empty */
  uint64_t until_ms; /* when this finding expires, unless further replies confirm it */
  bool is_reported;
};

/* Call this after discovery has handled an identity. */
void empty_voters_review(struct empty_voters *empty, struct discovery *discovery);
/* Returns the diagnosis, with the same code, if empty voters are the cause of `unready`; otherwise `unready`. */
const struct raft_unready *empty_voters_explain(const struct empty_voters *empty, const struct raft_context *context,
                                                const struct raft_unready *unready);

#endif
