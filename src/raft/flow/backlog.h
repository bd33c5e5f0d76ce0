/* Paces the old entries that a leader sends to learners (base/pace.h). After a snapshot, a learner can lack as many
 * bytes of the log as the snapshot has. The learner's vote is not needed yet, so these entries yield to clients. Voters
 * and readers always get entries at full speed. */
#ifndef KV_RAFT_FLOW_BACKLOG_H
#define KV_RAFT_FLOW_BACKLOG_H

#include "base/pace.h"
#include "raft/base/context.h"

struct backlog {
  uint64_t number;     /* the member number of the learner; RAFT_NONE: this member has no backlog */
  uint64_t next_index; /* the learner's next index at the previous call */
  uint64_t last_index; /* the last index of the log at the previous call */
  uint64_t sent_bytes;
  uint64_t growth_bytes; /* how much the log has grown since the backlog began */
  struct pace pace;
};

struct backlogs {
  struct backlog of[MEMBERS_MAX];  /* in the order of the members */
  uint64_t allowance[MEMBERS_MAX]; /* see raft_event.allowance */
};

/* Returns raft_event.allowance for the next RAFT_EVENT_FLUSH; borrowed from `backlogs`. */
const uint64_t *backlogs_allowance(struct backlogs *backlogs, const struct raft_context *context);
/* Returns when the next pause ends; UINT64_MAX: there is no pause. */
uint64_t backlogs_deadline_ms(const struct backlogs *backlogs, const struct raft_context *context);

#endif
