/* Functions that the files of the core share. Other code must not call them. */
#ifndef KV_RAFT_CORE_INTERNAL_H
#define KV_RAFT_CORE_INTERNAL_H

#include "raft/core/raft.h"

/* ---- raft.c ---- */

/* Returns the number of the sync that covers the changes of this step. The first call in a step assigns the number. */
uint64_t raft_sync_number(struct raft *raft, struct raft_output *out);
/* Returns `sync`, or 0 if that sync is complete. The result is a value for raft_message.after_sync. */
uint64_t raft_unsynced(const struct raft *raft, uint64_t sync);
/* Returns the number of the newest sync. When it is complete, all changes so far are durable. */
uint64_t raft_newest_sync(const struct raft *raft);
/* Adds a message to the output and returns the message; NULL if the output is full. The caller sets the fields. */
struct raft_message *raft_send(struct raft *raft, struct raft_output *out, enum raft_message_type type, uint64_t to);
/* Returns the term of an entry in the log, or of the entry directly before the first one. */
uint64_t raft_term_of(const struct raft *raft, uint64_t index);
/* Returns the index directly before the first log entry; 0 if no entries were removed. */
uint64_t raft_base_index(const struct raft *raft);
void raft_set_hard_state(struct raft *raft, struct raft_output *out, uint64_t term, uint64_t voted_for);
void raft_advance_commit(struct raft *raft, uint64_t index);
/* A message is ignored unless it passes these three checks. */
bool raft_fixed_leader_allows(const struct raft *raft, const struct raft_message *message);
bool raft_cluster_allows(const struct raft *raft, const struct raft_message *message);
bool raft_term_is_possible(const struct raft *raft, uint64_t term);
/* Makes this node a follower in the term of `message`, which is higher than its own. */
void raft_enter_higher_term(struct raft *raft, const struct raft_message *message, struct raft_output *out);
/* Removes the entries from `index` to the end of the log. None of them may be committed. */
void raft_truncate(struct raft *raft, uint64_t index, struct raft_output *out);
static inline bool raft_is_founding(const struct raft *raft) {
  return !raft->members.is_founded;
}
static inline uint64_t raft_bit(uint8_t position) {
  return UINT64_C(1) << position;
}
static inline bool raft_is_self(const struct raft *raft, uint8_t position) {
  return raft->members.list[position].number == raft->config.self;
}
static inline uint64_t raft_min(uint64_t a, uint64_t b) {
  return a < b ? a : b;
}
static inline uint64_t raft_max(uint64_t a, uint64_t b) {
  return a > b ? a : b;
}

/* ---- election.c ---- */

void raft_become_follower(struct raft *raft, struct raft_output *out, uint64_t term, uint64_t leader);
void raft_reset_election_timer(struct raft *raft);
void raft_vote_stored(struct raft *raft);
void raft_election_timeout(struct raft *raft, struct raft_output *out);
void raft_campaign(struct raft *raft, struct raft_output *out, bool transfer);
/* Returns true if this node knows of a leader that is alive. The node then refuses to vote (thesis 4.2.3, 9.6), unless
 * that leader is transferring its leadership. */
bool raft_leader_is_alive(const struct raft *raft);
void raft_handle_vote_reply(struct raft *raft, const struct raft_message *message, struct raft_output *out);

/* ---- vote.c ---- */

/* Carries out the decision of raft_judge_vote on a vote or a pre-vote. */
void raft_handle_vote(struct raft *raft, const struct raft_message *request, struct raft_output *out);

/* ---- follower.c ---- */

/* Returns whether the peer has got entries from this leader that the leader itself no longer has. */
static inline bool raft_has_forgotten_entries(const struct raft *raft, const struct raft_peer *peer) {
  return peer->is_ahead && peer->match_index >= raft->term_first_index;
}
/* Compares an entry of the leader's log with this node's log. If the node must not follow that leader, forgets
 * the leader, and returns true. */
bool raft_reject_other_history(struct raft *raft, uint64_t index, uint64_t term, struct raft_output *out);
void raft_handle_append(struct raft *raft, const struct raft_message *message, struct raft_output *out);
/* These functions reply to a leader of an earlier term. The higher term in the reply makes that leader step down. */
void raft_refuse_old_append(struct raft *raft, const struct raft_message *message, struct raft_output *out);
void raft_refuse_old_install(struct raft *raft, const struct raft_message *message, struct raft_output *out);
void raft_handle_install(struct raft *raft, const struct raft_message *message, struct raft_output *out);
void raft_snapshot(struct raft *raft, uint64_t index, uint64_t term, struct raft_output *out);

/* ---- leader.c ---- */

void raft_become_leader(struct raft *raft, struct raft_output *out);
void raft_leader_timeout(struct raft *raft, struct raft_output *out);
/* Commits the entries that enough members have. While the cluster is being founded, continues the founding instead. */
void raft_try_commit(struct raft *raft, struct raft_output *out);
void raft_append_own(struct raft *raft, enum raft_append_source source, uint32_t count, struct raft_output *out);
void raft_propose(struct raft *raft, uint32_t count, struct raft_output *out);
void raft_read(struct raft *raft, struct raft_output *out);
void raft_confirm_rounds(struct raft *raft);
void raft_peer_read(struct raft *raft, uint64_t peer, uint64_t term, struct raft_output *out);

/* ---- replication.c ---- */

struct raft_peer raft_new_peer(const struct raft *raft);
void raft_probe(struct raft *raft, struct raft_peer *peer, uint64_t next_index);
void raft_peer_down(struct raft *raft, uint64_t peer, enum raft_lane lane);
void raft_flush(struct raft *raft, const uint64_t *allowance, struct raft_output *out);
void raft_handle_append_reply(struct raft *raft, const struct raft_message *message, uint64_t round_trip_ms,
                              struct raft_output *out);
void raft_handle_install_reply(struct raft *raft, const struct raft_message *message);

/* ---- membership.c ---- */

/* A node that is not a member is neither of these. */
bool raft_is_voter(const struct raft *raft);
bool raft_is_learner_or_reader(const struct raft *raft);
bool raft_may_campaign(const struct raft *raft);
bool raft_lead_without_votes(struct raft *raft, struct raft_output *out);
void raft_complete_founding(struct raft *raft, struct raft_output *out);
void raft_change(struct raft *raft, const struct raft_members *members, struct raft_output *out);
void raft_set_members(struct raft *raft, const struct raft_members *members, struct raft_output *out);

/* ---- succession.c ---- */

void raft_transfer(struct raft *raft, uint64_t peer, enum raft_loss reason, struct raft_output *out);
void raft_try_timeout_now(struct raft *raft, struct raft_output *out);
void raft_handle_timeout_now(struct raft *raft, const struct raft_message *message, struct raft_output *out);
void raft_peer_caught_up(struct raft *raft, uint64_t peer);
/* Notes what the reply to an AppendEntries says about its sender. */
void raft_note_health(struct raft *raft, struct raft_peer *peer, const struct raft_message *message);
void raft_give_up_leadership(struct raft *raft, struct raft_output *out);
void raft_note_failed_lane(struct raft *raft, uint8_t position, enum raft_lane lane);
void raft_forget_failed_lanes(struct raft_peer *peer);
/* Lets the others elect a leader if this one cannot deliver its entries. Returns whether it has stepped down. */
bool raft_step_down_if_stuck(struct raft *raft, struct raft_output *out);
/* Moves an election timer that was just reset. */
void raft_adjust_election_timer(struct raft *raft);
void raft_peer_gone(struct raft *raft, uint64_t peer);
void raft_plan_next_attempt(struct raft *raft);
void raft_yield_to_candidate(struct raft *raft, uint64_t candidate, struct raft_output *out);

#endif
