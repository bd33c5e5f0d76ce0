/* The leader changes the configuration, by one voter at a time (thesis 4).
 *
 * A cluster is founded by an election that needs the votes of all founders. Those whose log already belongs to a
 * cluster refuse. The winner's first entry contains the founders. When this entry is durable at all of them, the leader
 * appends the second entry. From then on, a majority of the voters can commit entries.
 *
 * Two voters have rules of their own, because each of them is needed for every commit. Without these rules, the loss of
 * one data directory during a change would stop the cluster for good. */
#include "raft/core/internal.h"

#include <string.h>

static uint32_t voters_count(const struct raft_members *members) {
  uint32_t count = 0;
  for (uint8_t i = 0; i < members->count; i++)
    count += members->list[i].role == MEMBER_VOTER;
  return count;
}

bool raft_is_learner_or_reader(const struct raft *raft) {
  int position = raft_position_of(&raft->members, raft->config.self);
  return position >= 0 && raft->members.list[position].role != MEMBER_VOTER;
}

bool raft_is_voter(const struct raft *raft) {
  int position = raft_position_of(&raft->members, raft->config.self);
  return position >= 0 && raft->members.list[position].role == MEMBER_VOTER;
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
    if (raft_is_self(raft, i) && (position < 0 || role != now->list[i].role)) return false;
  }
  return voters > 0 && differences <= 1;
}

/* ---- taking a change back ---- */

/* Returns whether the last change has added or removed a voter, and can still be taken back. The change must be durable
 * on this node. If it were not, a restart could remove it from this log, while a member that it has made a non-voter
 * still has it. */
static bool can_take_back(const struct raft *raft) {
  return raft->members.index > raft->commit_index && raft->members.index <= raft->durable_index &&
         !have_same_voters(&raft->members, &raft->settled);
}

/* Returns whether a majority of the voters in `members` might be running. Former members count as
 * running, because this leader cannot know their state. */
static bool majority_may_be_running(const struct raft *raft, const struct raft_members *members) {
  uint32_t voters = 0, count = 0;
  for (uint8_t i = 0; i < members->count; i++) {
    if (members->list[i].role != MEMBER_VOTER) continue;
    int position = raft_position_of(&raft->members, members->list[i].number);
    voters++;
    count += position < 0 || raft_is_self(raft, (uint8_t)position) ||
             raft_has_replied_within(raft, (uint8_t)position, raft->config.election_min_ms / 2);
  }
  return count > voters / 2;
}

bool raft_must_take_back(const struct raft *raft) {
  return raft_leads(raft) && raft->commit_index >= raft->term_first_index && can_take_back(raft) &&
         !majority_may_be_running(raft, &raft->members) && majority_may_be_running(raft, &raft->settled);
}

bool raft_may_drop_other_voter(const struct raft *raft) {
  return raft_leads(raft) && raft->commit_index >= raft->term_first_index && raft->voters_index <= raft->commit_index &&
         raft_is_voter(raft) && voters_count(&raft->members) == 2;
}

bool raft_must_confirm_growth(const struct raft *raft) {
  return raft->members.grown_from != RAFT_NONE && raft->members.index >= raft->term_first_index;
}

/* Returns whether this node was the only voter, and may lead alone again although its log has added a second voter.
 * Without this rule, a cluster would stop for good if the second voter is lost before it stores this change, and the
 * leader restarts.
 *
 * The rule is safe as long as this node belongs to every majority. For that to end, a leader must change the voters
 * again. Before it does so, it commits an entry, which needs this node: a later leader commits the first entry
 * of its term, and the same leader commits a confirmation (raft_must_confirm_growth). This log has neither entry. */
static bool can_take_back_growth(const struct raft *raft) {
  const struct raft_members *members = &raft->members;
  return members->grown_from == raft->config.self && members->index > raft->commit_index &&
         raft_term_of(raft, members->index) == raft->last_term;
}

/* ---- changing ---- */

/* Appends a change of the configuration, if it is allowed. The leader makes one change at a time. It makes the first
 * change only after it has committed an entry of its own term. Otherwise two leaders could commit entries with
 * majorities that have no common member.
 *
 * While the last change is not committed, the leader can only take it back, with an entry that restores the previous
 * voters. If this were not allowed, a cluster that grows from one voter to two would stop working if the new voter lost
 * its directory before storing the change. Taking a change back is safe because any two configurations that can be in
 * force still differ by at most one voter. Only a leader that has committed an entry of its own term knows which
 * configuration was committed last.
 *
 * An entry that changes no voter, for example an address, is no danger for the next change. With two voters, such an
 * entry cannot be committed once the other voter has lost its directory. So the leader may still replace that
 * directory. */
void raft_change(struct raft *raft, const struct raft_members *members, struct raft_output *out) {
  if (!raft_leads(raft) || raft->transfer_to != RAFT_NONE || raft->commit_index < raft->term_first_index) return;
  bool is_settled = raft->members.index <= raft->commit_index;
  if (is_settled && !change_is_allowed(raft, members)) return;
  if (is_settled && raft_must_confirm_growth(raft) && !have_same_voters(members, &raft->members)) return;
  bool takes_back = can_take_back(raft) && have_same_voters(members, &raft->settled);
  bool drops = raft_may_drop_other_voter(raft) && voters_count(members) == 1 && change_is_allowed(raft, members);
  if (!is_settled && !takes_back && !drops) return;
  out->accepted = true;
  raft_append_own(raft, RAFT_APPEND_PROPOSED, 1, out);
}

/* Replaces the configuration, and keeps the state of each peer that is still a member. A leader that is founding the
 * cluster steps down if a founder now has a different directory. */
void raft_set_members(struct raft *raft, const struct raft_members *members, struct raft_output *out) {
  struct raft_peer peers[MEMBERS_MAX];
  uint64_t votes = 0;
  uint8_t known = 0;
  for (uint8_t i = 0; i < members->count; i++) {
    int position = raft_position_of(&raft->members, members->list[i].number);
    peers[i] = position < 0 ? raft_new_peer(raft) : raft->peers[position];
    if (position < 0 && raft->role == RAFT_LEADER) raft_probe(raft, &peers[i], raft->last_index + 1);
    if (position >= 0 && (raft->votes >> position & 1) != 0) votes |= raft_bit(i);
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
    raft_confirm_rounds(raft);
}

/* ---- who may lead ---- */

void raft_complete_founding(struct raft *raft, struct raft_output *out) {
  uint64_t holders = 0;
  for (uint8_t i = 0; i < raft->members.count; i++)
    if ((raft_is_self(raft, i) ? raft->durable_index : raft->peers[i].match_index) > 0) holders |= raft_bit(i);
  if (raft->last_index == 1 && raft_is_quorum(raft, holders)) raft_append_own(raft, RAFT_APPEND_NOOP, 1, out);
}

/* Learners and readers can start elections, too, because the voters may be unable to elect a leader among themselves.
 * Example: a leader appends an entry that changes the role of a member, and crashes when only that member has received
 * the entry. The member now has the newest log, so it refuses to vote for the others, and only it can become the
 * leader. Such a leader does not count itself as a voter, and soon transfers the leadership (succession.c). */
bool raft_may_campaign(const struct raft *raft) {
  if (raft_own_bit(raft) == 0) return false;
  if (raft->is_term_reused) return false; /* its log could pass for the newer one, and replace that of the majority */
  return !raft->config.has_fixed_leader || raft->members.fixed_leader == raft->config.self;
}

bool raft_can_commit_alone(const struct raft *raft) {
  return raft_is_quorum(raft, raft_own_bit(raft)) || can_take_back_growth(raft);
}

bool raft_is_fixed_leader(const struct raft *raft) {
  return raft->members.fixed_leader == raft->config.self && !raft_is_founding(raft);
}

/* Makes this node the leader of a new term if it needs no votes. Returns whether it has. There are two cases:
 * - The second voter has not replied to a pre-vote, and this node can take it back.
 * - This node is the fixed leader. Its log has all committed entries (raft_try_commit). */
bool raft_lead_without_votes(struct raft *raft, struct raft_output *out) {
  bool takes_back = raft->role == RAFT_PRE_CANDIDATE && can_take_back_growth(raft);
  if (!takes_back && (!raft->config.has_fixed_leader || raft_is_founding(raft))) return false;
  raft_set_hard_state(raft, out, raft->hard_state.term + 1, raft->config.self);
  raft_become_leader(raft, out);
  if (takes_back) out->append = RAFT_APPEND_TAKE_BACK;
  return true;
}
