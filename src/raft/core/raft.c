/* Initializes the core, dispatches events and messages, and adopts new terms. */
#include "raft/core/internal.h"

#include <string.h>

#include "base/check.h"

int raft_position_of(const struct raft_members *members, uint64_t number) {
  for (uint8_t i = 0; i < members->count; i++)
    if (members->list[i].number == number) return i;
  return -1;
}

uint64_t raft_own_bit(const struct raft *raft) {
  int position = raft_position_of(&raft->members, raft->config.self);
  return position < 0 ? 0 : UINT64_C(1) << position;
}

bool raft_is_quorum(const struct raft *raft, uint64_t members) {
  uint32_t voters = 0, count = 0;
  for (uint8_t i = 0; i < raft->members.count; i++) {
    if (raft->members.list[i].role != MEMBER_VOTER) continue;
    voters++;
    count += (uint32_t)(members >> i & 1);
  }
  return raft_is_founding(raft) ? voters > 0 && count == voters : count > voters / 2;
}

const char *raft_message_type_name(enum raft_message_type type) {
  static const char *const names[] = {
      [RAFT_APPEND] = "append",         [RAFT_APPEND_REPLY] = "append_reply", [RAFT_VOTE] = "vote",
      [RAFT_VOTE_REPLY] = "vote_reply", [RAFT_TIMEOUT_NOW] = "timeout_now",   [RAFT_READ] = "read",
      [RAFT_READ_REPLY] = "read_reply", [RAFT_INSTALL] = "install",           [RAFT_INSTALL_REPLY] = "install_reply",
      [RAFT_HELLO] = "hello",           [RAFT_IDENTITY] = "identity"};
  return names[type];
}

const char *raft_role_name(enum raft_role role) {
  return role == RAFT_LEADER ? "leader" : role == RAFT_FOLLOWER ? "follower" : "candidate";
}

uint64_t raft_sync_number(struct raft *raft, struct raft_output *out) {
  if (out->sync == 0) out->sync = raft->sync_next++;
  return out->sync;
}

uint64_t raft_unsynced(const struct raft *raft, uint64_t sync) {
  return sync > raft->synced ? sync : 0;
}

uint64_t raft_newest_sync(const struct raft *raft) {
  return raft->sync_next - 1;
}

struct raft_message *raft_send(struct raft *raft, struct raft_output *out, enum raft_message_type type, uint64_t to) {
  if (out->messages_count == RAFT_MESSAGES_MAX) return NULL;
  struct raft_message *message = &out->messages[out->messages_count++];
  memset(message, 0, sizeof *message);
  message->type = type;
  message->from = raft->config.self;
  message->to = to;
  message->cluster = raft->members.is_founded || raft->role == RAFT_LEADER ? raft->members.cluster : 0;
  message->start = raft->start;
  message->term = raft->hard_state.term;
  return message;
}

uint64_t raft_term_of(const struct raft *raft, uint64_t index) {
  CHECK(index <= raft->last_index);
  if (index == 0) return 0;
  if (index == raft->last_index) return raft->last_term;
  return raft->config.log.term_at(raft->config.log.context, index);
}

uint64_t raft_base_index(const struct raft *raft) {
  return raft->config.log.first_index(raft->config.log.context) - 1;
}

void raft_set_hard_state(struct raft *raft, struct raft_output *out, uint64_t term, uint64_t voted_for) {
  struct raft_hard_state *state = &raft->hard_state;
  CHECK(term >= state->term);
  CHECK(term > state->term || state->voted_for == RAFT_NONE || voted_for == state->voted_for);
  if (term > state->term) raft->term_leader = raft->second_leader = RAFT_NONE;
  *state = (struct raft_hard_state){term, voted_for};
  out->hard_state_changed = true;
  raft->term_sync = raft_sync_number(raft, out);
  raft->is_storing_vote = voted_for != RAFT_NONE;
  raft->earlier_votes = 0;
}

void raft_advance_commit(struct raft *raft, uint64_t index) {
  CHECK(index <= raft->last_index);
  /* The first entry of a cluster is committed only when the log has a second entry. Until then, the attempt to found
   * the cluster can still fail. */
  if (raft_is_founding(raft) && raft->last_index == 1) return;
  if (index > raft->commit_index) raft->was_stuck = false;
  raft->commit_index = raft_max(raft->commit_index, index);
}

void raft_init(struct raft *raft, const struct raft_config *config, const struct raft_start *start, uint64_t now_ms,
               uint64_t random) {
  CHECK(config->self != RAFT_NONE);
  CHECK(config->heartbeat_ms > 0 && config->election_min_ms > config->heartbeat_ms);
  CHECK(config->election_max_ms > config->election_min_ms);
  CHECK(config->inflight_max >= 1 && config->inflight_max <= RAFT_INFLIGHT_MAX);
  memset(raft, 0, sizeof *raft);
  raft->config = *config;
  raft->start = start->start;
  raft->members = start->members;
  raft->role = RAFT_FOLLOWER;
  raft->hard_state = start->hard_state;
  CHECK(start->snapshot_index <= start->last_index);
  raft->last_index = start->last_index;
  raft->last_term = start->last_term;
  raft->commit_index = start->snapshot_index;
  raft->verified_index = start->snapshot_index;
  raft->durable_index = start->last_index;
  raft->term_sync = start->unsynced ? 1 : 0;
  raft->sync_next = raft->term_sync + 1;
  raft->now_ms = now_ms;
  raft->random = random;
  raft_reset_election_timer(raft);
}

static uint64_t election_deadline(const struct raft *raft) {
  return raft_may_campaign(raft) && !raft->is_storing_vote ? raft->election_deadline_ms : UINT64_MAX;
}

static void timeout(struct raft *raft, struct raft_output *out) {
  if (raft->role == RAFT_LEADER) {
    raft_leader_timeout(raft, out);
  } else if (raft->now_ms >= election_deadline(raft)) {
    raft_election_timeout(raft, out);
  }
}

/* Returns why the known leader is lost, given a message with a higher term. The term is often only the consequence of
 * something that this node has seen already. */
static enum raft_loss explain_higher_term(const struct raft *raft, const struct raft_message *message) {
  const bool is_next_term = message->term == raft->hard_state.term + 1;
  const bool is_election = is_next_term && message->type == RAFT_VOTE;
  const bool is_transfer = is_election && message->as.vote.transfer;
  if (raft->role == RAFT_LEADER) {
    if (is_transfer || (is_next_term && raft->transfer_to != RAFT_NONE)) return raft->transfer_reason;
    return raft->was_stuck ? RAFT_LOSS_ENTRIES_LOST : RAFT_LOSS_HIGHER_TERM;
  }
  if (is_transfer) return RAFT_LOSS_TRANSFER;
  if (raft->leader_is_gone) return RAFT_LOSS_CONNECTION_REFUSED;
  return is_election ? RAFT_LOSS_ELECTION_TIMEOUT : RAFT_LOSS_HIGHER_TERM;
}

void raft_enter_higher_term(struct raft *raft, const struct raft_message *message, struct raft_output *out) {
  if (raft->leader != RAFT_NONE) out->loss = explain_higher_term(raft, message);
  bool leads = message->type == RAFT_APPEND || message->type == RAFT_INSTALL;
  raft_become_follower(raft, out, message->term, leads ? message->from : RAFT_NONE);
}

/* Adopts the term of a message if that term is higher (thesis 3.3), and refuses requests with a lower term. Returns
 * false if the message needs no further handling. */
static bool adopt_term(struct raft *raft, const struct raft_message *message, struct raft_output *out) {
  uint64_t term = raft->hard_state.term;
  if (message->term < term) {
    if (message->type == RAFT_APPEND) raft_refuse_old_append(raft, message, out);
    if (message->type == RAFT_INSTALL) raft_refuse_old_install(raft, message, out);
    /* A reply to a pre-vote is handled, too, because a member with a lower term can grant a pre-vote. */
    return message->type == RAFT_VOTE_REPLY && message->as.vote_reply.pre;
  }
  if (message->term > term) raft_enter_higher_term(raft, message, out);
  return true;
}

/* If there is a fixed leader, returns false for requests from any other member, because only the leader sends requests.
 * A node that belongs to no cluster may not know the fixed leader yet. Such a node accepts entries and snapshots from
 * any node. */
bool raft_fixed_leader_allows(const struct raft *raft, const struct raft_message *message) {
  if (!raft->config.has_fixed_leader || raft_is_reply(message)) return true;
  bool leads = message->type == RAFT_APPEND || message->type == RAFT_INSTALL;
  if (raft->members.fixed_leader == RAFT_NONE && raft_is_founding(raft)) return leads;
  return message->from == raft->members.fixed_leader;
}

/* Returns whether the cluster of the sender allows this node to handle the message. This is true in these cases:
 * - The sender belongs to this node's cluster.
 * - This node belongs to no cluster yet.
 * - The message is a reply from a new member, which belongs to no cluster yet. */
bool raft_cluster_allows(const struct raft *raft, const struct raft_message *message) {
  if (raft_is_founding(raft) || message->cluster == raft->members.cluster) return true;
  return message->cluster == 0 && raft_is_reply(message);
}

bool raft_term_is_possible(const struct raft *raft, uint64_t term) {
  return term <= RAFT_TERM_MAX && (term <= raft->hard_state.term || term - raft->hard_state.term <= RAFT_TERM_JUMP_MAX);
}

static void handle_message(struct raft *raft, const struct raft_event *event, struct raft_output *out) {
  const struct raft_message *message = event->message;
  CHECK(message->to == raft->config.self && message->from != raft->config.self && message->from != RAFT_NONE);
  if (message->type == RAFT_VOTE) { /* it gets the same checks, but each refusal has a name */
    raft_handle_vote(raft, message, out);
    return;
  }
  if (!raft_fixed_leader_allows(raft, message) || !raft_cluster_allows(raft, message)) return;
  if (!raft_term_is_possible(raft, message->term)) return;
  if (!adopt_term(raft, message, out)) return;
  switch (message->type) {
  case RAFT_APPEND:
    raft_handle_append(raft, message, out);
    break;
  case RAFT_APPEND_REPLY:
    raft_handle_append_reply(raft, message, event->round_trip_ms, out);
    break;
  case RAFT_VOTE_REPLY:
    raft_handle_vote_reply(raft, message, out);
    break;
  case RAFT_TIMEOUT_NOW:
    raft_handle_timeout_now(raft, message, out);
    break;
  case RAFT_INSTALL:
    raft_handle_install(raft, message, out);
    break;
  case RAFT_INSTALL_REPLY:
    raft_handle_install_reply(raft, message);
    break;
  case RAFT_VOTE:
  case RAFT_READ:
  case RAFT_READ_REPLY:
  case RAFT_HELLO:
  case RAFT_IDENTITY:
    UNREACHABLE("this message is handled above, or by the node");
  }
}

/* Updates durable_index after a sync. A sync that began before a truncation does not cover the entries that were
 * appended after the truncation. */
static void synced(struct raft *raft, uint64_t sync, uint64_t index, struct raft_output *out) {
  CHECK(sync < raft->sync_next);
  raft->synced = raft_max(raft->synced, sync);
  if (raft->is_storing_vote && sync >= raft->term_sync) raft_vote_stored(raft);
  if (raft->truncate_low != 0) {
    if (sync >= raft->truncate_sync) {
      raft->truncate_low = 0;
    } else {
      index = raft_min(index, raft->truncate_low - 1);
    }
  }
  raft->durable_index = raft_max(raft->durable_index, raft_min(index, raft->last_index));
  if (raft->role == RAFT_LEADER) raft_try_commit(raft, out);
}

/* Uses the commit index in the leader's reply to a read, so that the read does not wait for the next heartbeat. */
static void learn(struct raft *raft, uint64_t term, uint64_t index, struct raft_output *out) {
  if (raft->role != RAFT_FOLLOWER || term != raft->hard_state.term) return;
  if (raft_reject_other_history(raft, index, term, out)) return; /* the entry at a read index has the leader's term */
  raft_advance_commit(raft, raft_min(index, raft->verified_index));
}

static uint64_t deadline(const struct raft *raft) {
  if (raft->role == RAFT_LEADER) {
    if (raft->transfer_to == RAFT_NONE) return raft->heartbeat_deadline_ms;
    return raft_min(raft->heartbeat_deadline_ms, raft->transfer_deadline_ms);
  }
  return election_deadline(raft);
}

static void dispatch(struct raft *raft, const struct raft_event *event, struct raft_output *out) {
  switch (event->type) {
  case RAFT_EVENT_TIMEOUT:
    timeout(raft, out);
    break;
  case RAFT_EVENT_MESSAGE:
    handle_message(raft, event, out);
    break;
  case RAFT_EVENT_PROPOSE:
    raft_propose(raft, event->count, out);
    break;
  case RAFT_EVENT_CHANGE:
    raft_change(raft, event->members, out);
    break;
  case RAFT_EVENT_MEMBERS:
    raft_set_members(raft, event->members, out);
    break;
  case RAFT_EVENT_PEER_READ:
    raft_peer_read(raft, event->peer, event->term, out);
    break;
  case RAFT_EVENT_READ:
    raft_read(raft, out);
    break;
  case RAFT_EVENT_FLUSH:
    raft_flush(raft, event->allowance, out);
    break;
  case RAFT_EVENT_SYNCED:
    synced(raft, event->sync, event->index, out);
    break;
  case RAFT_EVENT_PEER_DOWN:
    raft_peer_down(raft, event->peer, event->lane);
    break;
  case RAFT_EVENT_PEER_GONE:
    raft_peer_gone(raft, event->peer);
    break;
  case RAFT_EVENT_TRANSFER:
    raft_transfer(raft, event->peer, event->reason, out);
    break;
  case RAFT_EVENT_LEARN:
    learn(raft, event->term, event->index, out);
    break;
  case RAFT_EVENT_SNAPSHOT:
    raft_snapshot(raft, event->index, event->term, out);
    break;
  case RAFT_EVENT_FITNESS:
    raft->disk_hangs = event->disk_hangs;
    raft->is_unfit = event->is_unfit;
    raft->unfit_reason = event->reason;
    break;
  case RAFT_EVENT_DISK:
    raft->disk_full = event->disk_full;
    break;
  }
}

void raft_step(struct raft *raft, const struct raft_event *event, struct raft_output *out) {
  CHECK(event->now_ms >= raft->now_ms);
  raft->now_ms = event->now_ms;
  raft->random = event->random;
  /* Clears everything except `messages`. That array is large, so raft_send clears each message when it is used. */
  memset(out, 0, offsetof(struct raft_output, messages));
  memset((char *)out + offsetof(struct raft_output, commit_index), 0,
         sizeof *out - offsetof(struct raft_output, commit_index));
  dispatch(raft, event, out);
  out->hard_state = raft->hard_state;
  out->commit_index = raft->commit_index;
  out->confirmed_round = raft->confirmed_round;
  out->deadline_ms = deadline(raft);
}
