/* The leader replicates entries, commits them, confirms reads, and steps down if it cannot reach a majority.
 *
 * Heartbeats and read rounds are AppendEntries without entries. They use a separate connection (raft_lane in
 * message.h), so they can arrive before entries that were sent earlier. For this reason, their prev_index is the index
 * of the last entry that the peer has acknowledged.
 *
 * Each peer has one of three states:
 * - REPLICATE: the peer receives new entries at once. After an election, all peers are in this state.
 * - PROBE: the peer receives only heartbeats, for example because it refused a message, has restarted, or has a full
 *   disk. Heartbeats find the index up to which the logs agree.
 * - SNAPSHOT: the log no longer has the entries that the peer needs.
 *
 * The leader detects that entries were lost when the peer refuses later entries. If there are no later entries, the
 * leader checks with a message without entries (check_arrival). A slow disk or link alone never causes the leader to
 * resend entries.
 *
 * A link can pass heartbeats and lose all entries, for example with a wrong MTU. Such a peer is starved. If the other
 * peers are too few to commit, the leader steps down, because its heartbeats would prevent an election for ever.
 * But if a successor needs voters that may be dead, the leader only keeps quiet from time to time: after another
 * election, it could not commit the first entry of its term, and so could not even serve reads.
 *
 * The first leader of a cluster founds it. The first entry contains the founders. When all founders have this entry
 * on their disks, the leader appends the second entry. From then on, a majority of the voters can commit entries. */
#include "raft/core/internal.h"

#include <string.h>

#include "base/check.h"

/* A peer is starved if its connections keep failing for this many election timeouts. The timeout of a request is
 * longer, so the second silent connection in a row is enough. */
enum { STARVED_TIMEOUTS = 4 };
enum { QUIET_TIMEOUTS = 4, BETWEEN_QUIET_TIMEOUTS = 36 }; /* in election timeouts */

static uint64_t bit(uint8_t position) {
  return UINT64_C(1) << position;
}

static bool is_self(const struct raft *raft, uint8_t position) {
  return raft->members.list[position].number == raft->config.self;
}

/* Returns the largest value that a majority of the voters has reached; 0 while a cluster is being founded. The value of
 * a voter is:
 * - for this node: `own`;
 * - for a peer, if `rounds` is true: the newest round to which the peer has replied;
 * - for a peer, if `rounds` is false: its match index. */
static uint64_t decided_value(const struct raft *raft, uint64_t own, bool rounds) {
  uint64_t values[MEMBERS_MAX]; /* sorted in descending order */
  uint32_t voters = 0;
  for (uint8_t i = 0; i < raft->members.count; i++) {
    if (raft->members.list[i].role != MEMBER_VOTER) continue;
    const struct raft_peer *peer = &raft->peers[i];
    uint64_t value = is_self(raft, i) ? own : rounds ? peer->acked_round : peer->match_index;
    uint32_t position = voters++;
    for (; position > 0 && values[position - 1] < value; position--)
      values[position] = values[position - 1];
    values[position] = value;
  }
  return voters == 0 || raft_is_founding(raft) ? 0 : values[voters / 2];
}

static void heartbeat_now(struct raft *raft) {
  for (uint8_t i = 0; i < raft->members.count; i++)
    raft->peers[i].heartbeat_due = true;
}

static void append(struct raft *raft, enum raft_append_source source, uint32_t count, struct raft_output *out) {
  out->append = source;
  out->append_index = raft->last_index + 1;
  out->append_count = count;
  out->append_term = raft->hard_state.term;
  raft_sync_number(raft, out);
  raft->last_index += count;
  raft->last_term = raft->hard_state.term;
}

/* Advances the commit index. A leader commits an entry of its own term when a majority has the entry. This also commits
 * all earlier entries (thesis 3.6.2). After a restart, a fixed leader leads again without an election, so it commits
 * only entries that are durable on its own disk. */
static void try_commit(struct raft *raft) {
  uint64_t index = decided_value(raft, raft->durable_index, false);
  if (raft->config.has_fixed_leader) index = raft_min(index, raft->durable_index);
  if (index < raft->term_first_index) return;
  bool first = raft->commit_index < raft->term_first_index;
  raft_advance_commit(raft, index);
  if (first) heartbeat_now(raft); /* tells the followers at once, so that they become ready sooner */
}

static void complete_founding(struct raft *raft, struct raft_output *out) {
  uint64_t holders = 0;
  for (uint8_t i = 0; i < raft->members.count; i++)
    if ((is_self(raft, i) ? raft->durable_index : raft->peers[i].match_index) > 0) holders |= bit(i);
  if (raft->last_index == 1 && raft_can_decide(raft, holders)) append(raft, RAFT_APPEND_NOOP, 1, out);
}

void raft_commit_or_complete_founding(struct raft *raft, struct raft_output *out) {
  if (raft_is_founding(raft))
    complete_founding(raft, out);
  else
    try_commit(raft);
}

bool raft_leads(const struct raft *raft) {
  return raft->role == RAFT_LEADER && !raft_is_founding(raft);
}

bool raft_has_contact(const struct raft *raft) {
  uint64_t members = raft_own_bit(raft);
  for (uint8_t i = 0; i < raft->members.count; i++)
    if (raft->now_ms - raft->peers[i].contact_ms < raft->config.election_min_ms) members |= bit(i);
  return raft_can_decide(raft, members);
}

/* How well a peer would do as the leader, worst first. */
enum rank { RANK_FULL, RANK_UNFIT, RANK_UNKNOWN, RANK_SERVES };

static enum rank rank_of(const struct raft_peer *peer) {
  if (peer->disk_full) return RANK_FULL;
  if (peer->is_starved) return RANK_UNFIT;
  if (peer->is_unfit || peer->state == RAFT_PEER_SNAPSHOT) return RANK_UNFIT;
  return peer->state == RAFT_PEER_REPLICATE && peer->match_index > 0 ? RANK_SERVES : RANK_UNKNOWN;
}

static bool is_better_successor(const struct raft_peer *peer, const struct raft_peer *other) {
  if (rank_of(peer) != rank_of(other)) return rank_of(peer) > rank_of(other);
  if (peer->match_index != other->match_index) return peer->match_index > other->match_index;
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
    if (is_self(raft, i) || raft->members.list[i].role != MEMBER_VOTER) continue;
    if (peer->acked_round < round || raft->now_ms - peer->contact_ms >= raft->config.election_min_ms) continue;
    if (best == NULL || is_better_successor(peer, best)) best = peer;
  }
  return best == NULL ? RAFT_NONE : raft->members.list[best - raft->peers].number;
}

bool raft_has_space(const struct raft *raft) {
  uint64_t with_space = 0;
  for (uint8_t i = 0; i < raft->members.count; i++)
    if (!is_self(raft, i) && !raft->peers[i].disk_full) with_space |= bit(i);
  return !raft->disk_full && raft_can_decide(raft, with_space | raft_own_bit(raft));
}

/* Changes the state of a peer to PROBE. Begins a round, so that refusals of earlier messages can be ignored. */
static void probe(struct raft *raft, struct raft_peer *peer, uint64_t next_index) {
  peer->state = RAFT_PEER_PROBE;
  peer->next_index = next_index;
  peer->probe_round = ++raft->round;
  peer->heartbeat_due = true;
  peer->window = 1;
  peer->inflight_count = 0;
  peer->inflight_first = 0;
}

static struct raft_peer new_peer(const struct raft *raft) {
  return (struct raft_peer){
      .contact_ms = raft->now_ms, .next_index = raft->last_index + 1, .window = raft->config.inflight_max};
}

void raft_become_leader(struct raft *raft, struct raft_output *out) {
  raft->role = RAFT_LEADER;
  raft->leader = raft->config.self;
  raft->round = 0;
  raft->voters_index = 0;
  raft->quiet_until_ms = 0;
  raft->confirmed_round = 0;
  raft->transfer_to = RAFT_NONE;
  raft->heartbeat_deadline_ms = raft->now_ms + raft->config.heartbeat_ms;
  out->leader_changed = true;
  bool founds = raft_is_founding(raft);
  /* The log can still contain the entry of a failed attempt to found the cluster. */
  if (founds && raft->last_index > 0) raft_truncate(raft, 1, out);
  for (uint8_t i = 0; i < raft->members.count; i++)
    raft->peers[i] = new_peer(raft);
  append(raft, founds ? RAFT_APPEND_FOUNDING : RAFT_APPEND_NOOP, 1, out);
  raft->term_first_index = founds ? 2 : raft->last_index;
}

/* ---- the configuration ---- */

/* Returns whether a leader can change the configuration to `next`. Rules:
 * - At most one voter is added or removed (thesis 4.1), and at least one voter remains.
 * - A new voter was a learner before, so it already has the log.
 * - The leader does not change its own role. It must transfer its leadership first. */
static bool change_is_allowed(const struct raft *raft, const struct raft_members *next) {
  const struct raft_members *now = &raft->members;
  uint32_t voters = 0, differences = 0;
  for (uint8_t i = 0; i < next->count; i++) {
    if (next->list[i].role != MEMBER_VOTER) continue;
    int position = raft_position_of(now, next->list[i].number);
    if (position < 0 || now->list[position].role == MEMBER_READER) return false;
    voters++;
    differences += now->list[position].role != MEMBER_VOTER;
  }
  for (uint8_t i = 0; i < now->count; i++) {
    int position = raft_position_of(next, now->list[i].number);
    enum member_role role = position < 0 ? MEMBER_READER : next->list[position].role;
    differences += now->list[i].role == MEMBER_VOTER && role != MEMBER_VOTER;
    if (is_self(raft, i) && (position < 0 || role != now->list[i].role)) return false;
  }
  return voters > 0 && differences <= 1;
}

static bool have_same_voters(const struct raft_members *a, const struct raft_members *b) {
  uint32_t voters = 0;
  for (uint8_t i = 0; i < a->count; i++) {
    if (a->list[i].role != MEMBER_VOTER) continue;
    int position = raft_position_of(b, a->list[i].number);
    if (position < 0 || b->list[position].role != MEMBER_VOTER) return false;
    voters++;
  }
  for (uint8_t i = 0; i < b->count; i++)
    voters -= b->list[i].role == MEMBER_VOTER;
  return voters == 0;
}

/* Returns whether the last change has added or removed a voter, and can still be taken back. The change must be durable
 * on this node. If it were not, a restart could remove it from this log, while a member that it has made a non-voter
 * still has it. */
static bool can_take_back(const struct raft *raft) {
  return raft->members.index > raft->commit_index && raft->members.index <= raft->durable_index &&
         !have_same_voters(&raft->members, &raft->settled);
}

/* Returns whether a majority of the voters in `members` might be running. Disks that are no longer members count as
 * running, because this leader cannot know their state. */
static bool majority_may_be_running(const struct raft *raft, const struct raft_members *members) {
  uint32_t voters = 0, count = 0;
  for (uint8_t i = 0; i < members->count; i++) {
    if (members->list[i].role != MEMBER_VOTER) continue;
    int position = raft_position_of(&raft->members, members->list[i].number);
    voters++;
    count += position < 0 || is_self(raft, (uint8_t)position) ||
             raft->now_ms - raft->peers[position].contact_ms < raft->config.election_min_ms / 2;
  }
  return count > voters / 2;
}

bool raft_must_take_back(const struct raft *raft) {
  return raft_leads(raft) && raft->commit_index >= raft->term_first_index && can_take_back(raft) &&
         !majority_may_be_running(raft, &raft->members) && majority_may_be_running(raft, &raft->settled);
}

static uint32_t voters_count(const struct raft_members *members) {
  uint32_t count = 0;
  for (uint8_t i = 0; i < members->count; i++)
    count += members->list[i].role == MEMBER_VOTER;
  return count;
}

static bool is_voter(const struct raft *raft) {
  int position = raft_position_of(&raft->members, raft->config.self);
  return position >= 0 && raft->members.list[position].role == MEMBER_VOTER;
}

bool raft_may_drop_other_voter(const struct raft *raft) {
  return raft_leads(raft) && raft->commit_index >= raft->term_first_index && raft->voters_index <= raft->commit_index &&
         is_voter(raft) && voters_count(&raft->members) == 2;
}

bool raft_must_confirm_growth(const struct raft *raft) {
  return raft->members.grown_from != RAFT_NONE && raft->members.index >= raft->term_first_index;
}

/* Appends a change of the configuration, if it is allowed. The leader makes one change at a time. It makes the first
 * change only after it has committed an entry of its own term. Otherwise two leaders could commit entries with
 * majorities that have no common member.
 *
 * While the last change is not committed, the leader can only take it back, with an entry that restores the previous
 * voters. If this were not allowed, a cluster that grows from one voter to two would stop working if the new voter lost
 * its disk before storing the change. Taking a change back is safe because any two configurations that can be in force
 * still differ by at most one voter. Only a leader that has committed an entry of its own term knows which
 * configuration was committed last.
 *
 * An entry that changes no voter, for example an address, is no danger for the next change. With two voters, such an
 * entry cannot be committed once the other voter has lost its disk. So the leader may still replace that disk. */
void raft_change(struct raft *raft, const struct raft_members *members, struct raft_output *out) {
  if (!raft_leads(raft) || raft->transfer_to != RAFT_NONE || raft->commit_index < raft->term_first_index) return;
  bool is_settled = raft->members.index <= raft->commit_index;
  if (is_settled && !change_is_allowed(raft, members)) return;
  if (is_settled && raft_must_confirm_growth(raft) && !have_same_voters(members, &raft->members)) return;
  bool takes_back = can_take_back(raft) && have_same_voters(members, &raft->settled);
  bool drops = raft_may_drop_other_voter(raft) && voters_count(members) == 1 && change_is_allowed(raft, members);
  if (!is_settled && !takes_back && !drops) return;
  out->accepted = true;
  append(raft, RAFT_APPEND_PROPOSED, 1, out);
}

/* Replaces the configuration, and keeps the state of each peer that is still a member. A leader that is founding the
 * cluster steps down if a founder now has a different disk. */
void raft_set_members(struct raft *raft, const struct raft_members *members, struct raft_output *out) {
  struct raft_peer peers[MEMBERS_MAX];
  uint64_t votes = 0;
  uint8_t known = 0;
  for (uint8_t i = 0; i < members->count; i++) {
    int position = raft_position_of(&raft->members, members->list[i].number);
    peers[i] = position < 0 ? new_peer(raft) : raft->peers[position];
    if (position < 0 && raft->role == RAFT_LEADER) probe(raft, &peers[i], raft->last_index + 1);
    if (position >= 0 && (raft->votes >> position & 1) != 0) votes |= bit(i);
    if (position >= 0) known++;
  }
  bool same = known == members->count && known == raft->members.count;
  if (raft->members.index <= raft->commit_index) raft->settled = raft->members;
  if (!have_same_voters(&raft->members, members)) raft->voters_index = members->index;
  memcpy(raft->peers, peers, members->count * sizeof peers[0]);
  raft->members = *members;
  raft->votes = votes;
  raft->earlier_votes = 0;
  if (raft->role != RAFT_LEADER)
    raft_reset_election_timer(raft);
  else if (raft_is_founding(raft) && !same)
    raft_become_follower(raft, out, raft->hard_state.term, RAFT_NONE);
  else /* if a voter was removed, a waiting read round can have a majority now */
    raft->confirmed_round = raft_max(raft->confirmed_round, decided_value(raft, raft->round, true));
}

/* ---- heartbeats, reads and leadership transfer ---- */

/* Transfers the leadership if this node should not lead, for one of these reasons:
 * - It is not a voter.
 * - Its disk is full or hangs, and a majority of the voters has free space.
 * - It is unfit, and another voter can serve. */
static void give_up_leadership(struct raft *raft, struct raft_output *out) {
  bool has_bad_disk = raft->disk_full || raft->disk_hangs;
  if (is_voter(raft) && !has_bad_disk && !raft->is_unfit) return;
  uint64_t successor = raft_successor(raft, 0), with_space = 0;
  if (successor == RAFT_NONE) return;
  for (uint8_t i = 0; i < raft->members.count; i++) {
    const struct raft_peer *peer = &raft->peers[i];
    if (!is_self(raft, i) && !peer->disk_full && raft->now_ms - peer->contact_ms < raft->config.election_min_ms)
      with_space |= bit(i);
  }
  enum rank rank = rank_of(&raft->peers[raft_position_of(&raft->members, successor)]);
  bool helps = has_bad_disk ? raft_can_decide(raft, with_space) : rank == RANK_SERVES;
  if (is_voter(raft) ? helps : rank != RANK_FULL) raft_transfer(raft, successor, out);
}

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
  return raft->config.has_fixed_leader || (raft_leads(raft) && !raft_can_decide(raft, ~raft_own_bit(raft)));
}

/* Returns whether this leader is in contact with a majority only if starved peers count. */
static bool is_stuck(const struct raft *raft) {
  uint64_t supplied = raft_own_bit(raft);
  for (uint8_t i = 0; i < raft->members.count; i++) {
    const struct raft_peer *peer = &raft->peers[i];
    if (!peer->is_starved && raft->now_ms - peer->contact_ms < raft->config.election_min_ms) supplied |= bit(i);
  }
  return !raft_can_decide(raft, supplied) && raft_has_contact(raft);
}

/* Returns whether one of the peers in contact could be elected. A starved peer does not get this node's vote. */
static bool sees_successor(const struct raft *raft) {
  uint64_t votes = 0;
  for (uint8_t i = 0; i < raft->members.count; i++) {
    const struct raft_peer *peer = &raft->peers[i];
    if (is_self(raft, i) || raft->members.list[i].role != MEMBER_VOTER) continue;
    if (raft->now_ms - peer->contact_ms >= raft->config.election_min_ms) continue;
    votes |= bit(i) | (peer->is_starved ? 0 : raft_own_bit(raft));
  }
  return raft_can_decide(raft, votes);
}

static void keep_quiet_if_due(struct raft *raft) {
  const uint64_t timeout_ms = raft->config.election_max_ms;
  if (raft->quiet_until_ms == 0 || raft->now_ms >= raft->quiet_until_ms + BETWEEN_QUIET_TIMEOUTS * timeout_ms)
    raft->quiet_until_ms = raft->now_ms + QUIET_TIMEOUTS * timeout_ms;
}

static void try_timeout_now(struct raft *raft, struct raft_output *out) {
  if (raft->transfer_to == RAFT_NONE || raft->transfer_sent) return;
  int position = raft_position_of(&raft->members, raft->transfer_to);
  if (raft->peers[position].match_index < raft->last_index) return;
  if (raft_send(raft, out, RAFT_TIMEOUT_NOW, raft->transfer_to) != NULL) raft->transfer_sent = true;
}

void raft_leader_timeout(struct raft *raft, struct raft_output *out) {
  if (raft->transfer_to != RAFT_NONE && raft->now_ms >= raft->transfer_deadline_ms) {
    raft->transfer_to = RAFT_NONE;
  }
  if (raft->now_ms < raft->heartbeat_deadline_ms) return;
  subtract_own_pause(raft);
  if (!is_irreplaceable(raft) && !raft_has_contact(raft)) {
    raft_become_follower(raft, out, raft->hard_state.term, RAFT_NONE);
    return;
  }
  if (!is_irreplaceable(raft) && is_stuck(raft)) {
    raft->has_made_way = true;
    if (sees_successor(raft)) {
      raft_become_follower(raft, out, raft->hard_state.term, RAFT_NONE);
      return;
    }
    keep_quiet_if_due(raft);
  }
  raft->heartbeat_deadline_ms = raft->now_ms + raft->config.heartbeat_ms;
  heartbeat_now(raft);
  give_up_leadership(raft, out);
  raft->transfer_sent = false; /* sends TimeoutNow again, because it can be lost */
  try_timeout_now(raft, out);
}

void raft_propose(struct raft *raft, uint32_t count, struct raft_output *out) {
  if (!raft_leads(raft) || raft->transfer_to != RAFT_NONE || count == 0) return;
  out->accepted = true;
  append(raft, RAFT_APPEND_PROPOSED, count, out);
}

/* Begins a read round (thesis 6.4). A read can use the commit index if the leader has committed an entry of its own
 * term, and a majority has replied to a round that began after the read arrived. */
void raft_read(struct raft *raft, struct raft_output *out) {
  if (!raft_leads(raft) || raft->commit_index < raft->term_first_index) return;
  raft->round++;
  if (raft_can_decide(raft, raft_own_bit(raft))) raft->confirmed_round = raft->round;
  out->accepted = true;
  out->read_round = raft->round;
  out->read_index = raft->commit_index;
}

/* A follower's request shows that it was in this term after its reads had arrived, which is all that its reply to a round
 * would show. So with up to three voters, a voter's read needs one round trip instead of two. */
void raft_peer_read(struct raft *raft, uint64_t peer, uint64_t term, struct raft_output *out) {
  int position = raft_position_of(&raft->members, peer);
  bool knows_commits = raft_leads(raft) && raft->commit_index >= raft->term_first_index;
  if (!knows_commits || position < 0 || term != raft->hard_state.term) return;
  if (!raft_can_decide(raft, raft_own_bit(raft) | bit((uint8_t)position))) return;
  /* The reply to a round would also say whether clients wait for the entries that are not committed yet. */
  if (raft->commit_index < raft->last_index) raft->peers[position].awaited_index = raft->last_index;
  out->read_index = raft->commit_index;
  out->accepted = true;
}

void raft_transfer(struct raft *raft, uint64_t peer, struct raft_output *out) {
  int position = raft_position_of(&raft->members, peer);
  if (!raft_leads(raft) || raft->transfer_to != RAFT_NONE || raft->config.has_fixed_leader) return;
  if (position < 0 || peer == raft->config.self || raft->members.list[position].role != MEMBER_VOTER) return;
  raft->transfer_to = peer;
  raft->transfer_sent = false;
  raft->transfer_deadline_ms = raft->now_ms + raft->config.election_min_ms;
  out->accepted = true;
  try_timeout_now(raft, out);
}

static void forget_losses(struct raft_peer *peer) {
  peer->lost_ms = 0;
  peer->is_starved = false;
}

/* Decides after a failed connection whether the peer is starved. Time alone is no evidence: a large entry can take long
 * on a slow link. A slow disk can cause timeouts, but then the replies to heartbeats show that the entries arrive. */
static void note_loss(const struct raft *raft, struct raft_peer *peer) {
  bool lacks_entries = peer->received_index < raft->last_index && !peer->disk_full;
  if (!lacks_entries || raft->now_ms - peer->contact_ms >= raft->config.election_min_ms)
    forget_losses(peer);
  else if (peer->lost_ms == 0)
    peer->lost_ms = raft->now_ms;
  else
    peer->is_starved = raft->now_ms - peer->lost_ms >= (uint64_t)STARVED_TIMEOUTS * raft->config.election_max_ms;
}

void raft_peer_down(struct raft *raft, uint64_t peer) {
  int position = raft_position_of(&raft->members, peer);
  if (raft->role != RAFT_LEADER || position < 0) return;
  note_loss(raft, &raft->peers[position]);
  probe(raft, &raft->peers[position], raft->peers[position].received_index + 1);
}

/* ---- sending ---- */

/* Sends AppendEntries with the entries prev + 1 .. last; none if prev == last. Returns NULL if the output is full. */
static struct raft_append *send_append(struct raft *raft, uint8_t position, uint64_t prev, uint64_t last,
                                       struct raft_output *out) {
  struct raft_message *message = raft_send(raft, out, RAFT_APPEND, raft->members.list[position].number);
  if (message == NULL) return NULL;
  message->after_sync = raft_unsynced(raft, raft->term_sync);
  message->as.append = (struct raft_append){.prev_index = prev,
                                            .prev_term = raft_term_of(raft, prev),
                                            .commit_index = raft->commit_index,
                                            .round = raft->round,
                                            .entries_count = (uint32_t)(last - prev)};
  struct raft_peer *peer = &raft->peers[position];
  peer->told_index = raft_max(peer->told_index, raft_min(raft->commit_index, raft_max(last, peer->received_index)));
  return &message->as.append;
}

/* Sends a heartbeat, a read round or a probe, if one is due. This message never contains entries, so that the peer can
 * reply without waiting for entries to be synced. */
static void send_control(struct raft *raft, uint8_t position, struct raft_output *out) {
  struct raft_peer *peer = &raft->peers[position];
  if (!peer->heartbeat_due && raft->round <= peer->sent_round) return;
  uint64_t prev = peer->next_index - 1;
  if (peer->state == RAFT_PEER_REPLICATE) prev = peer->match_index >= raft_base_index(raft) ? peer->match_index : 0;
  if (send_append(raft, position, prev, prev, out) == NULL) return;
  peer->heartbeat_due = false;
  peer->sent_round = raft->round;
}

static void send_entries(struct raft *raft, uint8_t position, uint64_t allowance, struct raft_output *out) {
  struct raft_peer *peer = &raft->peers[position];
  const struct raft_log_view *log = &raft->config.log;
  uint64_t bytes_max = raft_min(allowance, raft->config.message_bytes_max);
  int batches_max = allowance == UINT64_MAX ? RAFT_BATCHES_MAX : allowance > 0;
  for (int sent = 0; sent < batches_max; sent++) {
    if (peer->next_index > raft->last_index || peer->inflight_count >= peer->window) return;
    uint64_t last = log->batch_end(log->context, peer->next_index, raft->last_index, bytes_max);
    CHECK(last >= peer->next_index && last <= raft->last_index);
    if (send_append(raft, position, peer->next_index - 1, last, out) == NULL) return;
    uint32_t slot = (peer->inflight_first + peer->inflight_count++) % RAFT_INFLIGHT_MAX;
    peer->inflight[slot] = last;
    peer->next_index = last + 1;
    peer->entries_ms = raft->now_ms;
    peer->check_ms = raft->now_ms + raft->config.heartbeat_ms;
  }
}

/* Checks for lost entries if the peer has not acknowledged the sent entries within a heartbeat interval. The check is a
 * message without entries; its prev_index is the index of the last sent entry. The peer refuses this message if entries
 * were lost. If the entries are only delayed, more checks do not help, so the interval between checks grows. */
static void check_arrival(struct raft *raft, uint8_t position, struct raft_output *out) {
  struct raft_peer *peer = &raft->peers[position];
  if (peer->received_index + 1 == peer->next_index || raft->now_ms <= peer->check_ms) return;
  struct raft_append *append = send_append(raft, position, peer->next_index - 1, peer->next_index - 1, out);
  if (append == NULL) return;
  append->after_entries = true;
  peer->check_ms = raft->now_ms + raft_min(raft->now_ms - peer->entries_ms, raft->config.election_max_ms);
}

/* Sends the commit index to a peer whose clients wait for it. While writes follow each other, their entries carry the
 * index, so only the last commit needs a message. */
static void tell_commit(struct raft *raft, uint8_t position, struct raft_output *out) {
  struct raft_peer *peer = &raft->peers[position];
  if (raft->commit_index < raft->last_index) return;
  if (raft_min(peer->awaited_index, peer->received_index) <= peer->told_index) return;
  peer->heartbeat_due = true;
  send_control(raft, position, out);
}

void raft_flush(struct raft *raft, const uint64_t *allowance, struct raft_output *out) {
  if (raft->role != RAFT_LEADER || raft->now_ms < raft->quiet_until_ms) return;
  for (uint8_t i = 0; i < raft->members.count; i++) {
    struct raft_peer *peer = &raft->peers[i];
    if (is_self(raft, i)) continue;
    /* An AppendEntries contains prev_term, so the log must still have the term of the entry before next_index. */
    uint64_t base = raft_base_index(raft);
    if (peer->next_index <= base) {
      probe(raft, peer, base + 1);
      peer->state = RAFT_PEER_SNAPSHOT;
    }
    send_control(raft, i, out);
  }
  for (uint8_t i = 0; i < raft->members.count; i++) {
    if (is_self(raft, i) || raft->peers[i].state != RAFT_PEER_REPLICATE) continue;
    send_entries(raft, i, allowance != NULL ? allowance[i] : UINT64_MAX, out);
    check_arrival(raft, i, out);
    tell_commit(raft, i, out);
  }
}

/* Records the progress that a peer has reported. After messages were lost, peer->window grows gradually, to avoid an
 * overload. */
static void advance(const struct raft *raft, struct raft_peer *peer, uint64_t match_index, uint64_t received_index) {
  uint64_t received = raft_max(match_index, received_index);
  if (received > peer->received_index) forget_losses(peer);
  if (received > peer->received_index)
    peer->window = (uint32_t)raft_min((uint64_t)2 * peer->window, raft->config.inflight_max);
  peer->match_index = raft_max(peer->match_index, match_index);
  peer->received_index = raft_max(peer->received_index, received);
  peer->next_index = raft_max(peer->next_index, peer->received_index + 1);
  while (peer->inflight_count > 0 && peer->inflight[peer->inflight_first] <= peer->match_index) {
    peer->inflight_first = (peer->inflight_first + 1) % RAFT_INFLIGHT_MAX;
    peer->inflight_count--;
  }
}

static void replicate_if_ready(struct raft_peer *peer) {
  if (!peer->disk_full && peer->received_index + 1 == peer->next_index) peer->state = RAFT_PEER_REPLICATE;
}

static uint64_t last_with_term_at_most(const struct raft *raft, uint64_t term, uint64_t low, uint64_t high) {
  while (low < high) {
    uint64_t middle = low + (high - low + 1) / 2;
    if (raft_term_of(raft, middle) <= term) {
      low = middle;
    } else {
      high = middle - 1;
    }
  }
  return low;
}

/* Returns the highest index up to which the two logs can be equal. A single refusal lets the leader skip all entries of
 * a conflicting term (thesis 3.5). */
static uint64_t agreed_at_most(const struct raft *raft, const struct raft_peer *peer,
                               const struct raft_append_reply *reply) {
  uint64_t agreed = reply->conflict_index > 0 ? reply->conflict_index - 1 : 0;
  if (reply->conflict_term != 0) {
    uint64_t high = raft_min(reply->prev_index - 1, raft->last_index);
    uint64_t low = raft_max(peer->match_index, raft_base_index(raft));
    uint64_t index = last_with_term_at_most(raft, reply->conflict_term, low, high);
    if (raft_term_of(raft, index) == reply->conflict_term) agreed = index;
  }
  return raft_max(peer->match_index, raft_min(agreed, reply->prev_index - 1));
}

static void handle_refusal(struct raft *raft, struct raft_peer *peer, const struct raft_append_reply *reply) {
  bool late = reply->round < peer->probe_round || reply->prev_index <= peer->match_index;
  if (late || reply->prev_index > raft->last_index || peer->state == RAFT_PEER_SNAPSHOT) return;
  /* The peer lacks an entry that it had received. So it has restarted, and has lost the entries that were not
   * durable. */
  if (reply->prev_index <= peer->received_index) peer->received_index = peer->match_index;
  probe(raft, peer, agreed_at_most(raft, peer, reply) + 1);
}

/* Handles a reply whose start number differs from peer->start: the peer has restarted, and may have lost entries that
 * were not durable. Ignores delayed replies from an earlier start. */
static void restarted(struct raft *raft, struct raft_peer *peer, uint64_t start) {
  bool is_first = peer->start == 0;
  if (start_is_older(start, peer->start)) return;
  peer->start = start;
  if (is_first || peer->received_index == peer->match_index) return;
  peer->received_index = peer->match_index;
  probe(raft, peer, peer->match_index + 1);
}

void raft_handle_append_reply(struct raft *raft, const struct raft_message *message, struct raft_output *out) {
  int position = raft_position_of(&raft->members, message->from);
  if (raft->role != RAFT_LEADER || position < 0) return;
  struct raft_peer *peer = &raft->peers[position];
  const struct raft_append_reply *reply = &message->as.append_reply;
  peer->contact_ms = raft->now_ms;
  if (reply->round >= peer->acked_round) {
    /* If the target of a transfer has just become unfit, writes need not wait for the end of the transfer. */
    if (reply->is_unfit && !peer->is_unfit && raft->transfer_to == message->from) raft->transfer_to = RAFT_NONE;
    peer->disk_full = reply->disk_full;
    peer->is_unfit = reply->is_unfit;
  }
  if (reply->round <= raft->round) peer->acked_round = raft_max(peer->acked_round, reply->round);
  raft->confirmed_round = raft_max(raft->confirmed_round, decided_value(raft, raft->round, true));
  if (peer->start != message->start) restarted(raft, peer, message->start);
  /* A follower cannot acknowledge entries that the leader lacks, so indices above last_index are ignored. */
  bool possible = reply->match_index <= raft->last_index && reply->received_index <= raft->last_index;
  bool was_behind = peer->match_index < raft->last_index;
  if (possible) advance(raft, peer, reply->match_index, reply->received_index);
  if (possible && reply->awaits_commit) peer->awaited_index = raft_max(peer->awaited_index, reply->received_index);
  /* The target of a transfer needs one sync for the entries and another one for its vote. Each gets a whole timeout. */
  if (raft->transfer_to == message->from && was_behind && peer->match_index == raft->last_index)
    raft->transfer_deadline_ms = raft->now_ms + raft->config.election_min_ms;
  if (!reply->success) handle_refusal(raft, peer, reply);
  if (peer->disk_full && peer->state == RAFT_PEER_REPLICATE) probe(raft, peer, peer->received_index + 1);
  replicate_if_ready(peer);
  raft_commit_or_complete_founding(raft, out);
  try_timeout_now(raft, out);
}

/* Handles the reply to a piece of a snapshot. Snapshots cover only committed entries, so an index above the commit
 * index is ignored. */
void raft_handle_install_reply(struct raft *raft, const struct raft_message *message) {
  int position = raft_position_of(&raft->members, message->from);
  if (raft->role != RAFT_LEADER || position < 0) return;
  struct raft_peer *peer = &raft->peers[position];
  const struct raft_install_reply *reply = &message->as.install_reply;
  peer->contact_ms = raft->now_ms;
  forget_losses(peer);
  if (!reply->done || reply->index > raft->commit_index || reply->index <= peer->match_index) return;
  if (peer->start != message->start) restarted(raft, peer, message->start);
  advance(raft, peer, reply->index, reply->index);
  replicate_if_ready(peer);
}
