/* Replaces a leader in the cases where the election timeout is too slow, or never expires because heartbeats arrive.
 *
 * A leader transfers its leadership (thesis 3.10) on request, or if another voter would serve clients better. One
 * reason is that the followers cannot connect to it, although its own connections work (raft/health/leader_pings.h).
 *
 * A link can pass heartbeats and lose all entries, for example with a wrong MTU. Such a peer is starved. If the other
 * peers are too few to commit, the leader steps down, because its heartbeats would prevent an election for ever.
 * But if the voters in contact could elect no other leader, it stays, and pauses its messages at times to allow an
 * election. If it stepped down and won again, it could not commit an entry of its new term, or even serve reads.
 *
 * If the leader's process has ended, the election begins early. The voters take turns, in the order of the
 * configuration, so that they do not split the votes. Followers that still hear the leader refuse, so a mistaken
 * minority deposes nobody. */
#include "raft/core/internal.h"

enum {
  TURNS_PER_HEARTBEAT = 5,
  EARLY_ATTEMPTS = 4 /* the other voters may notice the end of the leader later */
};

/* ---- an unreachable leader ---- */

bool raft_is_reached(const struct raft *raft) {
  uint64_t members = raft_own_bit(raft);
  for (uint8_t i = 0; i < raft->members.count; i++)
    if (raft_is_in_contact(raft, i) && !raft->peers[i].misses_leader) members |= raft_bit(i);
  return raft_is_quorum(raft, members);
}

/* Notes since when a majority could replace this leader. The leader does not count, because a successor could not
 * connect to it either. Before the first commit of a term, pings wait behind reads, so missing replies mean nothing. */
static void review_reachability(struct raft *raft) {
  uint64_t members = 0;
  for (uint8_t i = 0; i < raft->members.count; i++)
    if (raft_is_in_contact(raft, i) && raft->peers[i].could_replace) members |= raft_bit(i);
  if (!raft_is_quorum(raft, members) || raft->commit_index < raft->term_first_index || raft->config.has_fixed_leader)
    raft->unreachable_ms = 0;
  else if (raft->unreachable_ms == 0)
    raft->unreachable_ms = raft->now_ms;
}

bool raft_is_unreachable(const struct raft *raft) {
  return raft_leads(raft) && raft->unreachable_ms != 0 &&
         raft->now_ms - raft->unreachable_ms >= raft->config.election_min_ms;
}

/* ---- full disks ---- */

static uint64_t peers_with_space(const struct raft *raft) {
  uint64_t with_space = 0;
  for (uint8_t i = 0; i < raft->members.count; i++)
    if (raft_is_in_contact(raft, i) && !raft->peers[i].disk_full) with_space |= raft_bit(i);
  return with_space;
}

bool raft_has_space(const struct raft *raft) {
  return !raft->disk_full &&
         (raft_is_quorum(raft, peers_with_space(raft) | raft_own_bit(raft)) || !raft_has_contact(raft));
}

/* ---- transfers ---- */

/* How well a peer would do as the leader, worst first. */
enum rank { RANK_FULL, RANK_UNFIT, RANK_UNKNOWN, RANK_SERVES };

static enum rank rank_of(const struct raft_peer *peer) {
  if (peer->disk_full) return RANK_FULL;
  if (peer->is_starved || (peer->misses_leader && !peer->could_replace)) return RANK_UNFIT;
  if (peer->is_unfit || peer->state == RAFT_PEER_SNAPSHOT) return RANK_UNFIT;
  return peer->state == RAFT_PEER_REPLICATE && peer->match_index > 0 ? RANK_SERVES : RANK_UNKNOWN;
}

/* A distant leader makes every write slow, so the nearer peer wins. But a peer that has missed a heartbeat may be
 * down. */
static bool is_better_successor(const struct raft *raft, const struct raft_peer *peer, const struct raft_peer *other) {
  if (rank_of(peer) != rank_of(other)) return rank_of(peer) > rank_of(other);
  if (peer->match_index != other->match_index) return peer->match_index > other->match_index;
  const uint64_t silence_ms = raft->now_ms - raft_min(peer->contact_ms, other->contact_ms);
  const bool both_reply = silence_ms < (uint64_t)2 * raft->config.heartbeat_ms;
  if (both_reply && peer->round_trip_ms != other->round_trip_ms) return peer->round_trip_ms < other->round_trip_ms;
  return peer->contact_ms > other->contact_ms;
}

bool raft_reports_unfit(const struct raft *raft, uint64_t peer) {
  int position = raft_position_of(&raft->members, peer);
  return raft_leads(raft) && position >= 0 && (raft->peers[position].is_unfit || raft->peers[position].disk_full);
}

uint64_t raft_successor(const struct raft *raft, uint64_t round) {
  const struct raft_peer *best = NULL;
  for (uint8_t i = 0; i < raft->members.count && raft_leads(raft); i++) {
    const struct raft_peer *peer = &raft->peers[i];
    if (!raft_is_in_contact(raft, i) || raft->members.list[i].role != MEMBER_VOTER) continue;
    if (peer->acked_round < round) continue;
    if (best == NULL || is_better_successor(raft, peer, best)) best = peer;
  }
  return best == NULL ? RAFT_NONE : raft->members.list[best - raft->peers].number;
}

void raft_try_timeout_now(struct raft *raft, struct raft_output *out) {
  if (raft->transfer_to == RAFT_NONE || raft->transfer_sent) return;
  int position = raft_position_of(&raft->members, raft->transfer_to);
  if (raft->peers[position].match_index < raft->last_index) return;
  if (raft_send(raft, out, RAFT_TIMEOUT_NOW, raft->transfer_to) != NULL) raft->transfer_sent = true;
}

bool raft_can_transfer(const struct raft *raft) {
  return raft_leads(raft) && raft->transfer_to == RAFT_NONE && !raft->config.has_fixed_leader;
}

void raft_transfer(struct raft *raft, uint64_t peer, enum raft_loss reason, struct raft_output *out) {
  int position = raft_position_of(&raft->members, peer);
  if (!raft_can_transfer(raft)) return;
  if (position < 0 || peer == raft->config.self || raft->members.list[position].role != MEMBER_VOTER) return;
  raft->transfer_to = peer;
  raft->transfer_reason = reason;
  raft->transfer_sent = false;
  raft->transfer_deadline_ms = raft->now_ms + raft->config.election_min_ms;
  out->accepted = true;
  raft_try_timeout_now(raft, out);
}

/* The target of a transfer needs one sync for the entries and another one for its vote. Each gets a whole timeout. */
void raft_peer_caught_up(struct raft *raft, uint64_t peer) {
  if (raft->transfer_to == peer) raft->transfer_deadline_ms = raft->now_ms + raft->config.election_min_ms;
}

void raft_note_health(struct raft *raft, struct raft_peer *peer, const struct raft_message *message) {
  const struct raft_append_reply *reply = &message->as.append_reply;
  /* If the target of a transfer has just become unfit, writes need not wait for the end of the transfer. */
  if (reply->health.is_unfit && !peer->is_unfit && raft->transfer_to == message->from) raft->transfer_to = RAFT_NONE;
  peer->disk_full = reply->health.disk_full;
  peer->is_unfit = reply->health.is_unfit;
  peer->misses_leader = reply->health.misses_leader;
  peer->could_replace = reply->health.could_replace;
}

/* Starts an election at the leader's request. A delayed TimeoutNow can arrive after the leader has abandoned the
 * transfer. So this node ignores the request unless it has received another message from the leader recently. */
void raft_handle_timeout_now(struct raft *raft, const struct raft_message *message, struct raft_output *out) {
  if (raft->role != RAFT_FOLLOWER || message->from != raft->leader || !raft_leader_is_alive(raft)) return;
  if (!raft_may_campaign(raft)) return;
  out->loss = RAFT_LOSS_TRANSFER;
  raft_campaign(raft, out, true);
}

bool raft_leaves_full_disk(const struct raft *raft) {
  return raft_leads(raft) && raft->disk_full && !raft->config.has_fixed_leader &&
         raft_is_quorum(raft, peers_with_space(raft));
}

static enum raft_loss why_give_up(const struct raft *raft) {
  if (!raft_is_voter(raft)) return RAFT_LOSS_REMOVAL;
  if (raft->disk_full) return RAFT_LOSS_DISK_FULL;
  if (raft->disk_hangs) return RAFT_LOSS_DISK_HANGS;
  return raft->is_unfit ? raft->unfit_reason : RAFT_LOSS_UNREACHABLE;
}

/* Transfers the leadership if this node should not lead, for one of these reasons:
 * - It is not a voter.
 * - Its disk is full or hangs, and a majority of the voters has free space.
 * - It is unfit or unreachable, and another voter can serve. */
void raft_give_up_leadership(struct raft *raft, struct raft_output *out) {
  review_reachability(raft);
  bool has_bad_disk = raft->disk_full || raft->disk_hangs;
  if (raft_is_voter(raft) && !has_bad_disk && !raft_is_unreachable(raft) && !raft->is_unfit) return;
  uint64_t successor = raft_successor(raft, 0);
  if (successor == RAFT_NONE) return;
  enum rank rank = rank_of(&raft->peers[raft_position_of(&raft->members, successor)]);
  bool helps = has_bad_disk ? raft_is_quorum(raft, peers_with_space(raft)) : rank == RANK_SERVES;
  if (raft_is_voter(raft) ? helps : rank != RANK_FULL) raft_transfer(raft, successor, why_give_up(raft), out);
}

/* ---- starved peers ---- */

void raft_forget_failed_lanes(struct raft_peer *peer) {
  peer->lost_ms = 0;
  peer->is_starved = false;
}

/* Decides after a failed connection whether the peer is starved. Time alone is no evidence: a large entry can take long
 * on a slow link. A slow disk can cause timeouts, but then the replies to heartbeats show that the entries arrive. */
void raft_note_failed_lane(struct raft *raft, uint8_t position, enum raft_lane lane) {
  struct raft_peer *peer = &raft->peers[position];
  bool lacks_entries = peer->received_index < raft->last_index && !peer->disk_full;
  if (!lacks_entries || !raft_is_in_contact(raft, position))
    raft_forget_failed_lanes(peer);
  else if (lane == RAFT_LANE_CONTROL)
    return;
  else if (peer->lost_ms == 0)
    peer->lost_ms = raft->now_ms;
  else
    peer->is_starved = raft->now_ms - peer->lost_ms >= raft_timeouts_ms(raft, STARVED_TIMEOUTS);
}

/* Returns whether this leader is in contact with a majority only if starved peers count. */
static bool is_stuck(const struct raft *raft) {
  uint64_t supplied = raft_own_bit(raft);
  for (uint8_t i = 0; i < raft->members.count; i++)
    if (raft_is_in_contact(raft, i) && !raft->peers[i].is_starved) supplied |= raft_bit(i);
  return !raft_is_quorum(raft, supplied) && raft_has_contact(raft);
}

/* Returns whether one of the peers in contact could be elected. A starved peer does not get this node's vote. */
static bool sees_successor(const struct raft *raft) {
  uint64_t votes = 0;
  for (uint8_t i = 0; i < raft->members.count; i++) {
    if (!raft_is_in_contact(raft, i) || raft->members.list[i].role != MEMBER_VOTER) continue;
    votes |= raft_bit(i) | (raft->peers[i].is_starved ? 0 : raft_own_bit(raft));
  }
  return raft_is_quorum(raft, votes);
}

static void keep_quiet_if_due(struct raft *raft) {
  if (raft->quiet_until_ms == 0 ||
      raft->now_ms >= raft->quiet_until_ms + raft_timeouts_ms(raft, BETWEEN_QUIET_TIMEOUTS))
    raft->quiet_until_ms = raft->now_ms + raft_timeouts_ms(raft, QUIET_TIMEOUTS);
}

bool raft_step_down_if_stuck(struct raft *raft, struct raft_output *out) {
  if (!is_stuck(raft)) return false;
  raft->was_stuck = true;
  if (sees_successor(raft)) {
    out->loss = RAFT_LOSS_ENTRIES_LOST;
    raft_become_follower(raft, out, raft->hard_state.term, RAFT_NONE);
    return true;
  }
  keep_quiet_if_due(raft);
  return false;
}

/* ---- earlier and later elections ---- */

void raft_adjust_election_timer(struct raft *raft) {
  raft->early_attempts = 0;
  /* Learners, readers, unfit nodes and nodes with a full disk wait longer, so that a voter that can serve wins. */
  bool yields = raft->disk_full || raft->is_unfit || raft_is_learner_or_reader(raft);
  if (yields) raft->election_deadline_ms += raft->config.election_max_ms;
  /* A leader that could not deliver its entries has the longest log, so it would win any election that it starts. */
  if (raft->was_stuck) raft->election_deadline_ms += raft_timeouts_ms(raft, MAKE_WAY_TIMEOUTS);
  /* If no other node can lead, the election begins at once. */
  if (raft_is_fixed_leader(raft) || raft_is_quorum(raft, raft_own_bit(raft))) raft->election_deadline_ms = raft->now_ms;
}

/* Schedules an early election if `peer` is the leader. Even the first voter waits one turn, so that a live leader can
 * reconnect. If `peer` is this node, cancels that election: a proxy in front of all members may be restarting. */
void raft_peer_gone(struct raft *raft, uint64_t peer) {
  if (peer == raft->config.self && raft->leader_is_gone) {
    raft->leader_is_gone = false;
    if (raft->early_attempts > 0) raft_reset_election_timer(raft);
  }
  int leader = raft_position_of(&raft->members, peer), self = raft_position_of(&raft->members, raft->config.self);
  if (raft->role != RAFT_FOLLOWER || peer != raft->leader || leader < 0 || raft->leader_is_gone) return;
  if (raft->config.has_fixed_leader || !raft_is_quorum(raft, ~(UINT64_C(1) << leader))) return;
  raft->leader_is_gone = true;
  if (raft_is_learner_or_reader(raft) || raft->is_unfit || raft->disk_full || raft->was_stuck) return;
  uint64_t turn = 1;
  for (int i = 0; i < self; i++)
    turn += i != leader && raft->members.list[i].role == MEMBER_VOTER;
  uint64_t turn_ms = raft_max(raft->config.heartbeat_ms / TURNS_PER_HEARTBEAT, 1);
  raft->election_deadline_ms = raft_min(raft->election_deadline_ms, raft->now_ms + turn * turn_ms);
  raft->early_attempts = EARLY_ATTEMPTS;
}

void raft_plan_next_attempt(struct raft *raft) {
  if (raft->early_attempts > 0) raft->early_attempts--;
  if (raft->early_attempts > 0)
    raft->election_deadline_ms = raft->now_ms + raft->config.heartbeat_ms;
  else
    raft_reset_election_timer(raft);
}

/* Gives up this node's early attempts in favor of a candidate that has got its pre-vote. */
void raft_yield_to_candidate(struct raft *raft, uint64_t candidate, struct raft_output *out) {
  if (raft->early_attempts == 0) return;
  if (raft->role == RAFT_PRE_CANDIDATE) raft_become_follower(raft, out, raft->hard_state.term, RAFT_NONE);
  raft_reset_election_timer(raft);
  raft->favorite = candidate;
  raft->favorite_until_ms = raft->now_ms + raft->config.heartbeat_ms;
}
