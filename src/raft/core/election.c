/* Elections (thesis 3.4, 3.6) with pre-votes (9.6).
 *
 * 1. The election timer expires. The node becomes a PRE_CANDIDATE and asks the others whether they would vote for it.
 * 2. If a majority agrees, the node becomes a CANDIDATE: it increases the term and votes for itself. When both changes
 *    are durable, it sends the vote requests.
 * 3. If a majority votes for the node, it becomes the LEADER. If the node gets no majority in step 2 or 3, it tries
 *    again at the next election timeout. This timeout is random.
 *
 * A slow disk can make an election take longer than the timeout. It must still end, so:
 * - While a node stores its vote, it starts no election and grants no pre-vote. The time does not count for its timer.
 * - A candidate that has timed out still counts the votes of its term, until it begins a new term.
 *
 * vote.c decides who gets a vote. succession.c moves the timer, so that the best node wins soon. membership.c has the
 * cases in which a node leads without votes, and the founding of a cluster. */
#include "raft/core/internal.h"

#include "base/check.h"

/* ---- the follower's timer ---- */

void raft_reset_election_timer(struct raft *raft) {
  uint64_t range = raft->config.election_max_ms - raft->config.election_min_ms;
  raft->election_deadline_ms = raft->now_ms + raft->config.election_min_ms + raft->random % range;
  raft_adjust_election_timer(raft);
}

/* Starts the timer again if the disk has used up a noticeable part of it. */
void raft_vote_stored(struct raft *raft) {
  raft->is_storing_vote = false;
  if (raft->election_deadline_ms + raft->config.heartbeat_ms < raft->now_ms + raft->config.election_min_ms)
    raft_reset_election_timer(raft);
}

/* Makes this node a follower. A higher term alone does not reset the election timer (thesis 3.4). If it did, a
 * candidate that cannot win would keep other nodes from starting elections. */
void raft_become_follower(struct raft *raft, struct raft_output *out, uint64_t term, uint64_t leader) {
  if (raft->role == RAFT_LEADER || leader != RAFT_NONE) raft_reset_election_timer(raft);
  /* Cancels this node's early pre-votes (succession.c), which would disturb the election that has begun. */
  if (raft->early_attempts > 0) raft_reset_election_timer(raft);
  if (term > raft->hard_state.term) {
    raft_set_hard_state(raft, out, term, RAFT_NONE);
    raft->verified_index = raft->commit_index;
    out->leader_changed = true;
  }
  if (raft->role != RAFT_FOLLOWER || raft->leader != leader) out->leader_changed = true;
  if (raft->role == RAFT_LEADER) raft->verified_index = raft->commit_index;
  raft->role = RAFT_FOLLOWER;
  raft->earlier_votes = 0;
  raft->leader = leader;
  raft->leader_is_gone = false;
  raft->transfer_to = RAFT_NONE;
}

bool raft_leader_is_alive(const struct raft *raft) {
  if (raft->role == RAFT_LEADER) return raft_has_contact(raft);
  if (raft->leader_is_gone) return false;
  return raft->role == RAFT_FOLLOWER && raft->leader != RAFT_NONE &&
         raft->now_ms - raft->leader_contact_ms < raft->config.election_min_ms;
}

/* ---- the candidate ---- */

static void ask_for_votes(struct raft *raft, struct raft_output *out, uint64_t term, bool pre, bool transfer) {
  for (uint8_t i = 0; i < raft->members.count; i++) {
    const struct raft_member *member = &raft->members.list[i];
    if (member->number == raft->config.self || member->role != MEMBER_VOTER) continue;
    struct raft_message *message = raft_send(raft, out, RAFT_VOTE, member->number);
    CHECK(message != NULL);
    message->term = term;
    message->after_sync = pre ? 0 : raft_unsynced(raft, raft_newest_sync(raft));
    message->as.vote = (struct raft_vote){.pre = pre,
                                          .transfer = transfer,
                                          .last_index = raft->last_index,
                                          .last_term = raft->last_term,
                                          .founders = raft_is_founding(raft) ? raft->members.founders : 0};
  }
}

void raft_campaign(struct raft *raft, struct raft_output *out, bool transfer) {
  raft_set_hard_state(raft, out, raft->hard_state.term + 1, raft->config.self);
  raft->role = RAFT_CANDIDATE;
  raft->leader = RAFT_NONE;
  raft->verified_index = raft->commit_index;
  raft->votes = raft_own_bit(raft);
  out->leader_changed = true;
  raft_reset_election_timer(raft);
  if (raft_is_quorum(raft, raft->votes)) {
    raft_become_leader(raft, out);
    return;
  }
  ask_for_votes(raft, out, raft->hard_state.term, false, transfer);
}

/* Starts the timer again, and asks for pre-votes. They change no term, so a node that cannot win disturbs nobody. */
void raft_election_timeout(struct raft *raft, struct raft_output *out) {
  if (raft->leader != RAFT_NONE)
    out->loss = raft->leader_is_gone ? RAFT_LOSS_CONNECTION_REFUSED : RAFT_LOSS_ELECTION_TIMEOUT;
  if (raft_lead_without_votes(raft, out)) return; /* only if this node belongs to every majority, or is fixed */
  raft_plan_next_attempt(raft);
  if (raft->role == RAFT_CANDIDATE) raft->earlier_votes = raft->votes;
  if (raft->role != RAFT_PRE_CANDIDATE || raft->leader != RAFT_NONE) out->leader_changed = true;
  raft->role = RAFT_PRE_CANDIDATE;
  raft->leader = RAFT_NONE;
  raft->votes = raft_own_bit(raft);
  if (raft_is_quorum(raft, raft->votes)) {
    raft_campaign(raft, out, false);
    return;
  }
  ask_for_votes(raft, out, raft->hard_state.term + 1, true, false);
}

/* A vote can arrive after its candidate has timed out. The election of this term is then still going on. */
static void resume_candidacy(struct raft *raft, const struct raft_vote_reply *reply) {
  if (reply->pre || !reply->granted || reply->vote_term != raft->hard_state.term || raft->earlier_votes == 0) return;
  raft->role = RAFT_CANDIDATE;
  raft->votes = raft->earlier_votes;
  raft->earlier_votes = 0;
}

void raft_handle_vote_reply(struct raft *raft, const struct raft_message *message, struct raft_output *out) {
  const struct raft_vote_reply *reply = &message->as.vote_reply;
  enum raft_role asking = reply->pre ? RAFT_PRE_CANDIDATE : RAFT_CANDIDATE;
  uint64_t asked_term = raft->hard_state.term + (reply->pre ? 1 : 0);
  int position = raft_position_of(&raft->members, message->from);
  resume_candidacy(raft, reply);
  if (raft->role != asking || reply->vote_term != asked_term || !reply->granted || position < 0) return;
  raft->votes |= UINT64_C(1) << position;
  if (!raft_is_quorum(raft, raft->votes)) return;
  if (reply->pre) {
    raft_campaign(raft, out, false);
  } else {
    raft_become_leader(raft, out);
  }
}
