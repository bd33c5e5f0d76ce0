/* Writes the changes of the leader and of the members to the log of the process, so that an operator can reconstruct an
 * incident. Only changes get a line: a node that stays without a leader logs this once, however often it campaigns.
 *
 * A change of the members is logged when it comes into force at this node, whether through an entry, a truncation or a
 * snapshot. The configuration with which the node starts is no change. */
#ifndef KV_RAFT_NODE_EVENT_LOG_H
#define KV_RAFT_NODE_EVENT_LOG_H

#include "raft/members/configuration.h"

/* What the log has said so far. */
struct event_log {
  char leader[NODE_ID_BYTES_MAX + 1]; /* "": none */
  struct members members;
};

/* Logs the loss of the last logged leader, if there is one. */
void event_log_loss(struct event_log *log, const struct raft *core, enum raft_loss reason);
/* Logs `leader` if it is new. NULL: the node knows no leader. */
void event_log_leader(struct event_log *log, const struct raft *core, const struct member *leader);
/* Logs that the leader has another term at a committed index. */
void event_log_dispute(const struct raft *core);
/* Logs how the configuration in force differs from the one in the last call. */
void event_log_members(struct event_log *log, const struct configuration *configuration);
/* Logs the entries that `out` removes because they contradict the leader. After a rollback of the other members, they
 * can be acknowledged writes. Call this before the storage changes. */
void event_log_truncation(const struct raft_context *context, const struct raft_output *out);

#endif
