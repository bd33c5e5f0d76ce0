/* The voter's side of an election (thesis 3.4, 3.6, 9.6). election.c has the candidate's side. */
#include "raft/core/internal.h"

#include "base/check.h"

const char *raft_vote_reason_name(enum raft_vote_reason reason) {
  static const char *const names[] = {
      [RAFT_VOTE_NOT_ASKED] = "not_asked",
      [RAFT_VOTE_FAILED] = "failed",
      [RAFT_VOTE_COPY_CHECK] = "copy_check",
      [RAFT_VOTE_OTHER_DIRECTORY] = "other_directory",
      [RAFT_VOTE_OLDER_COPY] = "older_copy",
      [RAFT_VOTE_FIXED_LEADER] = "fixed_leader",
      [RAFT_VOTE_OTHER_CLUSTER] = "other_cluster",
      [RAFT_VOTE_IMPOSSIBLE_TERM] = "impossible_term",
      [RAFT_VOTE_OLD_TERM] = "old_term",
      [RAFT_VOTE_LEADER_ALIVE] = "leader_alive",
      [RAFT_VOTE_ALREADY_LEADS] = "already_leads",
      [RAFT_VOTE_ALREADY_VOTED] = "already_voted",
      [RAFT_VOTE_OTHER_FOUNDERS] = "other_founders",
      [RAFT_VOTE_LOG_BEHIND] = "log_behind",
      [RAFT_VOTE_STORING_VOTE] = "storing_vote",
      [RAFT_VOTE_OTHER_FAVORITE] = "other_favorite",
      [RAFT_VOTE_OWN_TURN] = "own_turn",
      [RAFT_VOTE_GRANTED] = "granted",
  };
  return names[reason];
}

/* Returns whether the candidate's log is at least as up to date as this node's log (thesis 3.6.1).
 * - This node's entries count even if they are not durable yet, because the node may still acknowledge them.
 * - A log that belongs to no cluster is older than any log that belongs to a cluster. */
static bool log_is_up_to_date(const struct raft *raft, const struct raft_vote *vote) {
  if (raft_is_founding(raft)) return true;
  if (vote->last_term != raft->last_term) return vote->last_term > raft->last_term;
  return vote->last_index >= raft->last_index;
}

/* Returns whether this node competes in an early election with an equal log, and comes first in the configuration. */
static bool has_earlier_turn(const struct raft *raft, const struct raft_message *request) {
  const struct raft_vote *vote = &request->as.vote;
  if (raft->early_attempts == 0 || raft->role != RAFT_PRE_CANDIDATE) return false;
  if (vote->last_index != raft->last_index || vote->last_term != raft->last_term) return false;
  return raft_position_of(&raft->members, raft->config.self) < raft_position_of(&raft->members, request->from);
}

static const enum raft_vote_reason barrier_reasons[] = {
    [RAFT_BARRIER_FAILED] = RAFT_VOTE_FAILED,
    [RAFT_BARRIER_COPY_CHECK] = RAFT_VOTE_COPY_CHECK,
    [RAFT_BARRIER_OTHER_DIRECTORY] = RAFT_VOTE_OTHER_DIRECTORY,
    [RAFT_BARRIER_OLDER_COPY] = RAFT_VOTE_OLDER_COPY,
};

enum raft_vote_reason raft_judge_vote(const struct raft *raft, const struct raft_message *request,
                                      enum raft_barrier barrier) {
  const struct raft_vote *vote = &request->as.vote;
  const struct raft_hard_state *state = &raft->hard_state;
  CHECK(request->type == RAFT_VOTE && barrier != RAFT_BARRIER_REMOVED);

  /* These checks apply to all messages. */
  if (barrier != RAFT_BARRIER_NONE) return barrier_reasons[barrier];
  if (!raft_fixed_leader_allows(raft, request)) return RAFT_VOTE_FIXED_LEADER;
  if (!raft_cluster_allows(raft, request)) return RAFT_VOTE_OTHER_CLUSTER;
  if (!raft_term_is_possible(raft, request->term)) return RAFT_VOTE_IMPOSSIBLE_TERM;

  if (request->term < state->term) return RAFT_VOTE_OLD_TERM;
  if (request->term > state->term) {
    /* A member that was removed or cut off must not depose a leader that is alive (thesis 4.2.3). */
    const bool leader_agrees = vote->transfer && !vote->pre;
    if (raft_leader_is_alive(raft) && !leader_agrees) return RAFT_VOTE_LEADER_ALIVE;
  } else {
    if (vote->pre) return RAFT_VOTE_OLD_TERM; /* it asks about a term that has already begun */
    /* A node has one vote in each term. */
    if (raft->role == RAFT_LEADER) return RAFT_VOTE_ALREADY_LEADS;
    if (state->voted_for != RAFT_NONE && state->voted_for != request->from) return RAFT_VOTE_ALREADY_VOTED;
  }

  /* A candidate that founds a cluster needs the same founders as this node. Any other one needs all committed entries. */
  if (vote->founders != 0) {
    if (!raft_is_founding(raft) || vote->founders != raft->members.founders) return RAFT_VOTE_OTHER_FOUNDERS;
  } else if (!log_is_up_to_date(raft, vote)) {
    return RAFT_VOTE_LOG_BEHIND;
  }
  if (!vote->pre) return RAFT_VOTE_GRANTED;

  /* The candidate could win, but its election would disturb another one. On a slow disk, that one is not over yet. */
  if (raft->is_storing_vote) return RAFT_VOTE_STORING_VOTE;
  /* In an early election (succession.c), turns do not keep the candidates apart if the network or the disks are slow.
   * So a node supports only one at a time, which can be the node itself. */
  if (raft->now_ms < raft->favorite_until_ms && request->from != raft->favorite) return RAFT_VOTE_OTHER_FAVORITE;
  if (has_earlier_turn(raft, request)) return RAFT_VOTE_OWN_TURN;
  return RAFT_VOTE_GRANTED;
}

/* Returns whether a request gets no reply, and leaves the term of this node as it is. */
static bool is_ignored(const struct raft_vote *vote, enum raft_vote_reason reason) {
  if (reason == RAFT_VOTE_LEADER_ALIVE) return !vote->pre;
  return reason == RAFT_VOTE_FIXED_LEADER || reason == RAFT_VOTE_OTHER_CLUSTER || reason == RAFT_VOTE_IMPOSSIBLE_TERM;
}

void raft_handle_vote(struct raft *raft, const struct raft_message *request, struct raft_output *out) {
  const struct raft_vote *vote = &request->as.vote;
  const struct raft_hard_state *state = &raft->hard_state;
  out->vote = raft_judge_vote(raft, request, RAFT_BARRIER_NONE);
  if (is_ignored(vote, out->vote)) return;
  const bool granted = out->vote == RAFT_VOTE_GRANTED;
  if (vote->pre) {
    if (granted) raft_yield_to_candidate(raft, request->from, out);
  } else {
    if (request->term > state->term) raft_enter_higher_term(raft, request, out);
    if (granted && state->voted_for == RAFT_NONE) raft_set_hard_state(raft, out, state->term, request->from);
    if (granted) raft_reset_election_timer(raft);
  }
  struct raft_message *reply = raft_send(raft, out, RAFT_VOTE_REPLY, request->from);
  CHECK(reply != NULL);
  reply->as.vote_reply = (struct raft_vote_reply){.pre = vote->pre, .granted = granted, .vote_term = request->term};
  if (!vote->pre) reply->after_sync = raft_unsynced(raft, raft_newest_sync(raft));
}
