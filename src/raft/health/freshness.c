#include "raft/health/freshness.h"

void freshness_init(struct freshness *freshness, struct raft_context *context) {
  *freshness =
      (struct freshness){.context = context, .leader_seen_ms = context->now_ms, .followed_ms = context->now_ms};
}

/* Notes a message that shows which entries were committed at `at_ms`. The first messages after a silence may have
 * waited in the network, or for a paused process. So they count only if further ones follow a heartbeat later. */
static void hear(struct freshness *freshness, uint64_t at_ms) {
  const struct raft_node_options *options = &freshness->context->options;
  if (at_ms <= freshness->heard_ms) return;
  if (freshness->has_caught_up && at_ms - freshness->heard_ms >= options->election_min_ms) {
    if (freshness->resumed_ms == 0 || at_ms - freshness->resumed_ms >= options->election_min_ms + options->heartbeat_ms)
      freshness->resumed_ms = at_ms;
    if (at_ms < freshness->resumed_ms + options->heartbeat_ms) return;
  }
  freshness->resumed_ms = 0;
  freshness->heard_ms = at_ms;
}

bool freshness_receive(struct freshness *freshness, const struct raft_message *message) {
  const struct raft *core = &freshness->context->core;
  if (core->leader != message->from || message->term != core->hard_state.term) return false;
  freshness->leader_term = message->term;
  hear(freshness, freshness->context->now_ms);
  if (message->as.append.commit_index > freshness->leader_commit) {
    freshness->leader_commit = message->as.append.commit_index;
    freshness->commit_term = message->term;
  }
  return true;
}

/* raft_peer.contact_ms does not serve here: it leaves out the time for which this node was paused. */
void freshness_receive_reply(struct freshness *freshness, const struct raft_message *message) {
  const struct raft_context *context = freshness->context;
  const struct raft *core = &context->core;
  if (!raft_leads(core) || message->type != RAFT_APPEND_REPLY || message->term != core->hard_state.term) return;
  int position = raft_position_of(&core->members, message->from);
  if (position < 0 || core->members.list[position].role != MEMBER_VOTER) return;
  if (freshness->repliers == 0) freshness->replied_ms = context->now_ms;
  freshness->repliers |= UINT64_C(1) << position;
  if (!raft_is_quorum(core, freshness->repliers | raft_own_bit(core))) return;
  if (freshness->applied_term != core->hard_state.term)
    freshness->heard_ms = freshness->replied_ms; /* the term has just begun, so these replies are new */
  else
    hear(freshness, freshness->replied_ms);
  freshness->repliers = 0;
}

void freshness_ask(struct freshness *freshness, const struct member *member, uint64_t id) {
  const struct raft_context *context = freshness->context;
  struct raft_message message = raft_context_message(context, RAFT_READ, member->number);
  message.as.read.id = id;
  context->transport->ops->send(context->transport, raft_context_address(context, member), &message,
                                bytes_make(NULL, 0));
  if (member->number != context->core.leader || context->now_ms < freshness->timed_until_ms) return;
  freshness->timed_id = id;
  freshness->timed_until_ms = context->now_ms + context->options.election_max_ms;
}

void freshness_receive_read_reply(struct freshness *freshness, const struct raft_message *message) {
  const struct raft_context *context = freshness->context;
  const struct raft_read_reply *reply = &message->as.read_reply;
  if (message->from != context->core.leader || reply->to_start != context->core.start) return;
  if (reply->ok && reply->index > freshness->read_index) freshness->read_index = reply->index;
  if (reply->id != freshness->timed_id || context->now_ms >= freshness->timed_until_ms) return;
  freshness->round_trip_ms = context->now_ms + context->options.election_max_ms - freshness->timed_until_ms;
  freshness->timed_until_ms = 0;
}

uint64_t freshness_lag(const struct freshness *freshness) {
  const struct raft_context *context = freshness->context;
  uint64_t commit = context->core.commit_index;
  if (commit < freshness->leader_commit) commit = freshness->leader_commit;
  return commit > context->last_applied ? commit - context->last_applied : 0;
}

uint64_t freshness_leader_lost_ms(const struct freshness *freshness) {
  const struct raft *core = &freshness->context->core;
  if (core->role != RAFT_FOLLOWER || core->leader == RAFT_NONE) return UINT64_MAX;
  return core->leader_contact_ms + raft_timeouts_ms(core, SILENT_LEADER_TIMEOUTS);
}

/* Returns whether the last applied entry is from the current leader. Until a leader has committed an entry of its own
 * term, its commit index can be lower than that of its predecessors. */
static bool has_applied_this_term(const struct raft_context *context) {
  struct log_store *log = context->storage->log;
  uint64_t term = context->snapshot.term;
  if (context->last_applied > context->snapshot.index &&
      log->ops->term_at(log, context->last_applied, &term) != STATUS_OK)
    return false;
  return context->core.leader != RAFT_NONE && term == context->core.hard_state.term;
}

static void update_age(struct freshness *freshness) {
  const struct raft_context *context = freshness->context;
  const struct raft *core = &context->core;
  if (!raft_leads(core)) freshness->repliers = 0;
  if (raft_leads(core) && raft_is_quorum(core, raft_own_bit(core))) freshness->heard_ms = context->now_ms;
  if (context->last_applied < freshness->goal_index) return;
  freshness->current_ms = freshness->goal_ms;
  if (freshness->applied_term != core->hard_state.term && !has_applied_this_term(context)) return;
  freshness->applied_term = core->hard_state.term;
  freshness->goal_index = context->last_applied + freshness_lag(freshness);
  freshness->goal_ms = freshness->heard_ms;
  if (freshness->goal_index == context->last_applied) freshness->current_ms = freshness->goal_ms;
}

void freshness_update(struct freshness *freshness, bool has_queued) {
  const struct raft_context *context = freshness->context;
  const struct raft *core = &context->core;
  if (raft_leads(core) || raft_is_fixed_leader(core))
    freshness->leader_seen_ms = context->now_ms;
  else if (core->leader != RAFT_NONE && core->leader_contact_ms > freshness->leader_seen_ms)
    freshness->leader_seen_ms = core->leader_contact_ms;

  /* An entry of a later term comes after all committed entries, unless a rollback of the majority has lost them. */
  if (core->last_term > freshness->commit_term && core->last_index < freshness->leader_commit)
    freshness->leader_commit = core->commit_index;

  /* One large command can take many turns. A received snapshot does not show that the later entries can arrive. */
  bool has_applied = context->last_applied != freshness->applied && context->last_applied != context->snapshot.index;
  bool is_applying = has_applied || context->last_applied < core->commit_index;
  if (is_applying || freshness_lag(freshness) == 0) freshness->followed_ms = context->now_ms;
  freshness->applied = context->last_applied;

  bool knows_commit = raft_leads(core) || freshness->leader_commit > 0;
  if (!freshness->has_caught_up)
    freshness->has_caught_up = knows_commit && freshness_lag(freshness) == 0 && has_applied_this_term(context);
  update_age(freshness);

  if (freshness->is_fence_queued && !has_queued) {
    freshness->is_fence_queued = false;
    freshness->fence_index = core->last_index;
    freshness->fence_term = core->hard_state.term;
  }
}

void freshness_fence(struct freshness *freshness) {
  freshness->is_fence_queued = true;
}

static uint64_t idle_ms(const struct freshness *freshness) {
  uint64_t seen_ms = freshness->leader_seen_ms, followed_ms = freshness->followed_ms;
  return freshness->context->now_ms - (seen_ms < followed_ms ? seen_ms : followed_ms);
}

static enum status check_contact(const struct freshness *freshness) {
  const struct raft_context *context = freshness->context;
  uint64_t limit_ms = raft_timeouts_ms(&context->core, LEADERLESS_TIMEOUTS);
  if (context->is_removed) return STATUS_REMOVED;
  return idle_ms(freshness) < limit_ms ? STATUS_OK : STATUS_NO_LEADER;
}

static uint64_t pending_index(const struct freshness *freshness) {
  const struct raft_context *context = freshness->context;
  const struct raft *core = &context->core;
  if (!raft_leads(core)) return 0;
  uint64_t index = freshness->fence_term == core->hard_state.term ? freshness->fence_index : core->term_first_index;
  if (freshness->is_fence_queued) return core->last_index;
  return index > context->last_applied ? index : 0;
}

static uint64_t age_ms(const struct freshness *freshness) {
  const struct raft_context *context = freshness->context;
  if (!freshness->has_caught_up) return RAFT_AGE_UNKNOWN;
  uint64_t passed_ms = context->now_ms - freshness->current_ms;
  /* No member votes for another leader so soon after it has heard from this one, unless its port refuses. */
  bool is_sole_leader = raft_leads(&context->core) && freshness->applied_term == context->core.hard_state.term &&
                        passed_ms < context->options.election_min_ms;
  return is_sole_leader ? 0 : passed_ms;
}

struct raft_freshness freshness_get(const struct freshness *freshness) {
  const struct raft_context *context = freshness->context;
  uint64_t lost_ms = freshness_leader_lost_ms(freshness), committed = context->last_applied + freshness_lag(freshness);
  if (committed < freshness->read_index) committed = freshness->read_index;
  bool has_leader = lost_ms != UINT64_MAX && context->now_ms < lost_ms;
  return (struct raft_freshness){.contact = check_contact(freshness),
                                 .leader = context->core.leader,
                                 .reaches_leader = has_leader && !context->is_removed,
                                 .round_trip_ms = freshness->round_trip_ms,
                                 .committed_index = committed,
                                 .taken_index = context->core.commit_index,
                                 .is_whole = freshness->has_caught_up && freshness_lag(freshness) == 0,
                                 .age_ms = age_ms(freshness),
                                 .doubt_ms =
                                     age_ms(freshness) == 0 ? freshness->context->now_ms - freshness->current_ms : 0,
                                 .idle_ms = idle_ms(freshness),
                                 .pending_index = pending_index(freshness)};
}
