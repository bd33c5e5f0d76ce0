/* Writes the votes and pre-votes that this node grants or refuses to the log of the process, with their reasons.
 *
 * A follower that is cut off from the leader asks twice per second, for hours. The rate limit of base/log.h only cuts
 * bursts, and would let all these lines pass. So each candidate has a window of VOTE_LOG_WINDOW_MS, in which:
 * - a decision is logged once per term, even if other decisions or other candidates come in between;
 * - at most VOTE_LOG_LINES_MAX lines are written, even if the candidate's term keeps growing.
 * The candidate's next line has the number of omitted requests. */
#ifndef KV_RAFT_NODE_VOTE_LOG_H
#define KV_RAFT_NODE_VOTE_LOG_H

#include "raft/base/context.h"

enum { VOTE_LOG_WINDOW_MS = 5 * 60 * 1000, VOTE_LOG_LINES_MAX = 20 };

struct vote_window {
  uint64_t candidate;
  uint64_t end_ms;
  uint32_t lines;
  uint64_t term;      /* of the last request */
  uint32_t votes;     /* the decisions on votes of this term that were logged: one bit per enum raft_vote_reason */
  uint32_t pre_votes; /* the same for pre-votes */
  uint64_t omitted;   /* requests since the last line */
};

/* All zeros is the initial state. Candidates need not be members, so those that find no free window share the last. */
struct vote_log {
  struct vote_window windows[MEMBERS_MAX + 1];
};

/* Logs the decision on the RAFT_VOTE `request`, unless it must be omitted. */
void vote_log_write(struct vote_log *log, const struct raft_context *context, const struct raft_message *request,
                    enum raft_vote_reason reason);

#endif
