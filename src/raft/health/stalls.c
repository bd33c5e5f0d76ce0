#include "raft/health/stalls.h"

static void update(struct stall *stall, bool waits, uint64_t progress, uint64_t passed_ms) {
  bool still_waits = waits && stall->waits && progress == stall->progress;
  *stall = (struct stall){progress, still_waits ? stall->waited_ms + passed_ms : 0, waits};
}

void stalls_update(struct stalls *stalls, const struct raft_context *context, bool has_queued) {
  const struct raft *core = &context->core;
  bool leads = raft_leads(core);
  /* A long time between two turns means that the whole process was paused, which is not the fault of the disk. */
  uint64_t passed_ms = context->now_ms - stalls->now_ms;
  if (passed_ms > context->options.election_min_ms) passed_ms = context->options.election_min_ms;
  stalls->now_ms = context->now_ms;
  uint64_t parts = context->storage->ops->progress(context->storage);
  update(&stalls->sync, core->synced + 1 < core->sync_next, core->synced + parts, passed_ms);
  update(&stalls->behind, leads && core->durable_index < core->commit_index, core->synced + parts, passed_ms);
  update(&stalls->queue, leads && has_queued, core->last_index + parts, passed_ms);
  update(&stalls->commit, leads && core->commit_index < core->last_index, core->commit_index, passed_ms);
}

static bool is_stalled(const struct stall *stall, const struct raft_context *context) {
  return stall->waited_ms >= raft_timeouts_ms(&context->core, STALL_TIMEOUTS);
}

bool stalls_disk_hangs(const struct stalls *stalls, const struct raft_context *context) {
  return is_stalled(&stalls->sync, context) || is_stalled(&stalls->queue, context);
}

bool stalls_should_hand_over(const struct stalls *stalls, const struct raft_context *context) {
  return is_stalled(&stalls->behind, context) || (is_stalled(&stalls->queue, context) && !stalls->commit.waits);
}

bool stalls_block_writes(const struct stalls *stalls, const struct raft_context *context) {
  return is_stalled(&stalls->commit, context) || is_stalled(&stalls->queue, context);
}
