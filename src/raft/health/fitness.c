#include "raft/health/fitness.h"

#include "base/log.h"

/* Returns for how long this node has not kept up with the commit index. */
static uint64_t measure_lag(struct fitness *fitness, const struct raft_context *context, uint64_t lag) {
  if (context->last_applied >= fitness->target_index) {
    bool was_soon = context->now_ms - fitness->target_ms < context->options.election_min_ms;
    if (was_soon || lag == 0 || fitness->target_index == 0) fitness->kept_up_ms = context->now_ms;
    fitness->target_index = lag > 0 ? context->last_applied + lag : 0;
    fitness->target_ms = context->now_ms;
  }
  return context->now_ms - fitness->kept_up_ms;
}

/* Returns why this node is unfit; NULL if it is fit. */
static const char *why_unfit(const struct fitness *fitness, const struct raft_context *context,
                             const struct stalls *stalls, bool is_leaving, uint64_t lag_ms) {
  const struct raft *core = &context->core;
  static const char lags[] = "this node is far behind in applying the log";
  if (is_leaving) return "this node is stopping";
  if (context->lacks_keys) return "this node is loading a snapshot";
  if (core->role == RAFT_LEADER) {
    bool has_backlog = context->last_applied < core->commit_index && context->last_applied < core->term_first_index;
    return has_backlog && lag_ms >= raft_timeouts_ms(core, LEADER_LAG_TIMEOUTS) ? lags : NULL;
  }
  if (context->now_ms < fitness->closed_until_ms) return "this node accepts no new connections";
  if (stalls_disk_hangs(stalls, context)) return "the disk of this node hangs";
  return lag_ms >= context->options.election_min_ms ? lags : NULL;
}

void fitness_update(struct fitness *fitness, struct raft_context *context, const struct freshness *freshness,
                    const struct stalls *stalls, bool is_leaving) {
  const struct raft *core = &context->core;
  if (core->was_stuck && !fitness->was_stuck && raft_leads(core))
    LOG_WARN("raft", "entries_lost", LOG_STR("effect", "this node commits nothing, but leads until another voter can"));
  fitness->was_stuck = core->was_stuck;
  if (raft_is_unreachable(core) && !fitness->is_unreachable)
    LOG_WARN("raft", "leader_unreachable", LOG_STR("effect", "this node transfers its leadership, if it can"));
  fitness->is_unreachable = raft_is_unreachable(core);
  const uint64_t lag_ms = measure_lag(fitness, context, freshness_lag(freshness));
  const char *why = why_unfit(fitness, context, stalls, is_leaving, lag_ms);
  bool is_unfit = why != NULL, hangs = stalls_should_hand_over(stalls, context);
  if (context->failed || (is_unfit == core->is_unfit && hangs == core->disk_hangs)) return;
  if (hangs && !core->disk_hangs)
    LOG_WARN("raft", "disk_hangs", LOG_STR("effect", "this node transfers its leadership, if it can"));
  if (is_unfit && !core->is_unfit) LOG_DEBUG("raft", "unfit_to_lead", LOG_STR("why", why));
  const enum raft_loss reason = is_leaving ? RAFT_LOSS_STOPPING : RAFT_LOSS_CATCHING_UP;
  raft_context_step(
      context,
      (struct raft_event){.type = RAFT_EVENT_FITNESS, .disk_hangs = hangs, .is_unfit = is_unfit, .reason = reason});
}

void fitness_note_closed(struct fitness *fitness, uint64_t until_ms) {
  fitness->closed_until_ms = until_ms;
}

void fitness_fill(const struct raft_context *context, struct raft_message *message) {
  if (message->type == RAFT_APPEND_REPLY && context->core.is_unfit) message->as.append_reply.health.is_unfit = true;
}
