#include "raft/freshness.h"

void freshness_init(struct freshness *freshness, struct raft_context *context) {
  *freshness =
      (struct freshness){.context = context, .leader_seen_ms = context->now_ms, .followed_ms = context->now_ms};
}

bool freshness_receive(struct freshness *freshness, const struct raft_message *message) {
  const struct raft *core = &freshness->context->core;
  if (core->leader != message->from || message->term != core->hard_state.term) return false;
  freshness->leader_term = message->term;
  if (message->as.append.commit_index > freshness->leader_commit)
    freshness->leader_commit = message->as.append.commit_index;
  return true;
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
  return core->leader_contact_ms + (uint64_t)NODE_SILENT_TIMEOUTS * freshness->context->options.election_max_ms;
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

void freshness_update(struct freshness *freshness, bool has_queued) {
  const struct raft_context *context = freshness->context;
  const struct raft *core = &context->core;
  uint64_t leader_seen_ms = raft_leads(core) ? context->now_ms : core->leader_contact_ms;
  if (core->leader != RAFT_NONE && leader_seen_ms > freshness->leader_seen_ms)
    freshness->leader_seen_ms = leader_seen_ms;

  /* One large command can take many turns. */
  bool is_applying = context->last_applied != freshness->applied || context->last_applied < core->commit_index;
  if (is_applying || freshness_lag(freshness) == 0) freshness->followed_ms = context->now_ms;
  freshness->applied = context->last_applied;

  bool knows_commit = raft_leads(core) || freshness->leader_commit > 0;
  if (!freshness->has_caught_up)
    freshness->has_caught_up = knows_commit && freshness_lag(freshness) == 0 && has_applied_this_term(context);

  if (freshness->is_fence_queued && !has_queued) {
    freshness->is_fence_queued = false;
    freshness->fence_index = core->last_index;
    freshness->fence_term = core->hard_state.term;
  }
}

void freshness_fence(struct freshness *freshness) {
  freshness->is_fence_queued = true;
}

static enum status check_contact(const struct freshness *freshness) {
  const struct raft_context *context = freshness->context;
  uint64_t limit_ms = (uint64_t)NODE_LEADERLESS_TIMEOUTS * context->options.election_max_ms;
  if (context->is_removed) return STATUS_REMOVED;
  if (context->now_ms - freshness->leader_seen_ms >= limit_ms) return STATUS_NO_LEADER;
  return context->now_ms - freshness->followed_ms < limit_ms ? STATUS_OK : STATUS_NO_LEADER;
}

static uint64_t pending_index(const struct freshness *freshness) {
  const struct raft_context *context = freshness->context;
  const struct raft *core = &context->core;
  if (!raft_leads(core)) return 0;
  uint64_t index = freshness->fence_term == core->hard_state.term ? freshness->fence_index : core->term_first_index;
  if (freshness->is_fence_queued) return core->last_index;
  return index > context->last_applied ? index : 0;
}

struct raft_freshness freshness_get(const struct freshness *freshness) {
  return (struct raft_freshness){.contact = check_contact(freshness),
                                 .is_whole = freshness->has_caught_up && freshness_lag(freshness) == 0,
                                 .pending_index = pending_index(freshness)};
}
