/* The leader appends entries, commits them (thesis 3.6), confirms reads (6.4), and steps down if it cannot reach a
 * majority (6.2). replication.c sends the entries, membership.c changes the configuration, and succession.c decides
 * when another voter should lead. */
#include "raft/core/internal.h"

/* ---- the majority ---- */

bool raft_leads(const struct raft *raft) {
  return raft->role == RAFT_LEADER && !raft_is_founding(raft);
}

bool raft_has_replied_within(const struct raft *raft, uint8_t position, uint64_t ms) {
  return !raft_is_self(raft, position) && raft->now_ms - raft->peers[position].contact_ms < ms;
}

bool raft_is_in_contact(const struct raft *raft, uint8_t position) {
  return raft_has_replied_within(raft, position, raft->config.election_min_ms);
}

bool raft_has_contact(const struct raft *raft) {
  uint64_t members = raft_own_bit(raft);
  for (uint8_t i = 0; i < raft->members.count; i++)
    if (raft_is_in_contact(raft, i)) members |= raft_bit(i);
  return raft_is_quorum(raft, members);
}

bool raft_has_lost_entries(const struct raft *raft) {
  uint64_t members = 0;
  for (uint8_t i = 0; i < raft->members.count; i++)
    if (raft->peers[i].is_ahead) members |= raft_bit(i);
  return members != 0 && raft_leads(raft) && raft_is_quorum(raft, members);
}

static uint64_t match_index_of(const struct raft_peer *peer) {
  return peer->match_index;
}

static uint64_t acked_round_of(const struct raft_peer *peer) {
  return peer->acked_round;
}

static uint64_t received_index_of(const struct raft_peer *peer) {
  return peer->received_index;
}

static uint64_t sent_index_of(const struct raft_peer *peer) {
  return peer->state == RAFT_PEER_REPLICATE ? peer->next_index - 1 : peer->received_index;
}

/* Is larger for a nearer peer. A peer that gets no entries counts as the most distant one. */
static uint64_t nearness_of(const struct raft_peer *peer) {
  return peer->state == RAFT_PEER_REPLICATE ? UINT64_MAX - peer->round_trip_ms : 0;
}

/* Returns the largest value that a majority of the voters has reached; 0 while a cluster is being founded. `own` is the
 * value of this node. */
static uint64_t decided_value(const struct raft *raft, uint64_t own, uint64_t value_of(const struct raft_peer *)) {
  uint64_t values[MEMBERS_MAX]; /* sorted in descending order */
  uint32_t voters = 0;
  for (uint8_t i = 0; i < raft->members.count; i++) {
    if (raft->members.list[i].role != MEMBER_VOTER) continue;
    uint64_t value = raft_is_self(raft, i) ? own : value_of(&raft->peers[i]);
    uint32_t position = voters++;
    for (; position > 0 && values[position - 1] < value; position--)
      values[position] = values[position - 1];
    values[position] = value;
  }
  return voters == 0 || raft_is_founding(raft) ? 0 : values[voters / 2];
}

struct raft_delivery raft_delivery(const struct raft *raft) {
  const uint64_t nearness = decided_value(raft, UINT64_MAX, nearness_of);
  return (struct raft_delivery){.sent_index = decided_value(raft, raft->last_index, sent_index_of),
                                .received_index = decided_value(raft, raft->last_index, received_index_of),
                                .round_trip_ms = nearness == 0 ? 0 : UINT64_MAX - nearness};
}

/* ---- appending and committing ---- */

void raft_append_own(struct raft *raft, enum raft_append_source source, uint32_t count, struct raft_output *out) {
  out->append = source;
  out->append_index = raft->last_index + 1;
  out->append_count = count;
  out->append_term = raft->hard_state.term;
  raft_sync_number(raft, out);
  raft->last_index += count;
  raft->last_term = raft->hard_state.term;
}

void raft_become_leader(struct raft *raft, struct raft_output *out) {
  raft->role = RAFT_LEADER;
  raft->leader = raft->config.self;
  raft->term_leader = raft->config.self;
  raft->round = 0;
  raft->voters_index = 0;
  raft->quiet_until_ms = 0;
  raft->unreachable_ms = 0;
  raft->confirmed_round = 0;
  raft->transfer_to = RAFT_NONE;
  raft->heartbeat_deadline_ms = raft->now_ms + raft->config.heartbeat_ms;
  out->leader_changed = true;
  bool founds = raft_is_founding(raft);
  /* The log can still contain the entry of a failed attempt to found the cluster. */
  if (founds && raft->last_index > 0) raft_truncate(raft, 1, out);
  for (uint8_t i = 0; i < raft->members.count; i++)
    raft->peers[i] = raft_new_peer(raft);
  /* The next flush sends this entry, which also serves as the first heartbeat. */
  raft_append_own(raft, founds ? RAFT_APPEND_FOUNDING : RAFT_APPEND_NOOP, 1, out);
  raft->term_first_index = founds ? 2 : raft->last_index;
}

void raft_propose(struct raft *raft, uint32_t count, struct raft_output *out) {
  if (!raft_leads(raft) || raft->transfer_to != RAFT_NONE || count == 0) return;
  out->accepted = true;
  raft_append_own(raft, RAFT_APPEND_PROPOSED, count, out);
}

/* Advances the commit index. A leader commits an entry of its own term when a majority has the entry. This also commits
 * all earlier entries (thesis 3.6.2). The entries of this term are those from term_first_index on. After a restart, a
 * fixed leader leads again without an election, so it commits only entries that are durable on its own disk. */
void raft_try_commit(struct raft *raft, struct raft_output *out) {
  if (raft_is_founding(raft)) {
    raft_complete_founding(raft, out);
    return;
  }
  uint64_t index = decided_value(raft, raft->durable_index, match_index_of);
  if (raft->config.has_fixed_leader) index = raft_min(index, raft->durable_index);
  if (index < raft->term_first_index) return;
  raft_advance_commit(raft, index);
  raft->disputed_index = 0; /* the majority has this node's history */
}

/* ---- reads ---- */

/* Begins a read round (thesis 6.4). A read can use the commit index if the leader has committed an entry of its own
 * term, and a majority has replied to a round that began after the read arrived. */
void raft_read(struct raft *raft, struct raft_output *out) {
  if (!raft_leads(raft) || raft->commit_index < raft->term_first_index) return;
  raft->round++;
  if (raft_is_quorum(raft, raft_own_bit(raft))) raft->confirmed_round = raft->round;
  out->accepted = true;
  out->read_round = raft->round;
  out->read_index = raft->commit_index;
}

void raft_confirm_rounds(struct raft *raft) {
  raft->confirmed_round = raft_max(raft->confirmed_round, decided_value(raft, raft->round, acked_round_of));
}

/* A follower's request shows that it was in this term after its reads had arrived, which is all that its reply to a
 * round would show. So with up to three voters, a voter's read needs one round trip instead of two. */
void raft_peer_read(struct raft *raft, uint64_t peer, uint64_t term, struct raft_output *out) {
  int position = raft_position_of(&raft->members, peer);
  bool knows_commits = raft_leads(raft) && raft->commit_index >= raft->term_first_index;
  if (!knows_commits || position < 0 || term != raft->hard_state.term) return;
  if (!raft_is_quorum(raft, raft_own_bit(raft) | raft_bit((uint8_t)position))) return;
  out->read_index = raft->commit_index;
  out->accepted = true;
}

/* ---- heartbeats ---- */

/* Adds the delay of a late heartbeat to the contact times of the peers. During this delay, the leader was paused or
 * busy and sent nothing, so the peers had no reason to reply. The same holds while it keeps quiet. */
static void subtract_own_pause(struct raft *raft) {
  uint64_t late_ms = raft->now_ms - raft->heartbeat_deadline_ms;
  if (raft->heartbeat_deadline_ms <= raft->quiet_until_ms) late_ms += raft->config.heartbeat_ms;
  for (uint8_t i = 0; i < raft->members.count; i++) {
    struct raft_peer *peer = &raft->peers[i];
    peer->contact_ms = raft_min(peer->contact_ms + late_ms, raft->now_ms);
  }
}

/* Returns whether the other members are unable to elect a leader without this node's vote. While a cluster is being
 * founded, only a fixed leader is irreplaceable. */
static bool is_irreplaceable(const struct raft *raft) {
  return raft->config.has_fixed_leader || (raft_leads(raft) && !raft_is_quorum(raft, ~raft_own_bit(raft)));
}

/* A leader that was reverted with its memory must end its term, or it would give two entries the same index and term. */
static bool was_reverted(const struct raft *raft) {
  for (uint8_t i = 0; i < raft->members.count; i++)
    if (raft_has_forgotten_entries(raft, &raft->peers[i])) return true;
  return false;
}

void raft_leader_timeout(struct raft *raft, struct raft_output *out) {
  if (raft->transfer_to != RAFT_NONE && raft->now_ms >= raft->transfer_deadline_ms) {
    raft->transfer_to = RAFT_NONE;
  }
  if (raft->now_ms < raft->heartbeat_deadline_ms) return;
  if (was_reverted(raft)) {
    out->loss = RAFT_LOSS_OTHER_HISTORY;
    raft_become_follower(raft, out, raft->hard_state.term, RAFT_NONE);
    return;
  }
  subtract_own_pause(raft);
  if (!is_irreplaceable(raft) && !raft_has_contact(raft)) {
    out->loss = RAFT_LOSS_NO_QUORUM;
    raft_become_follower(raft, out, raft->hard_state.term, RAFT_NONE);
    return;
  }
  if (!is_irreplaceable(raft) && raft_step_down_if_stuck(raft, out)) return;
  raft->heartbeat_deadline_ms = raft->now_ms + raft->config.heartbeat_ms;
  for (uint8_t i = 0; i < raft->members.count; i++)
    raft->peers[i].heartbeat_due = true;
  raft_give_up_leadership(raft, out);
  raft->transfer_sent = false; /* sends TimeoutNow again, because it can be lost */
  raft_try_timeout_now(raft, out);
}
