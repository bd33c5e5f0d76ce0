#include "raft/flow/backlog.h"

static uint64_t allowance_of(struct backlog *backlog, const struct raft_context *context, uint8_t position) {
  const struct member *member = &context->members.list[position];
  const struct raft_peer *peer = &context->core.peers[position];
  uint64_t last = context->core.last_index, piece_bytes = context->options.snapshots.install_bytes;
  bool learns = context->core.role == RAFT_LEADER && member->role == MEMBER_LEARNER;
  if (!learns || peer->state != RAFT_PEER_REPLICATE ||
      raft_context_log_bytes(context, peer->next_index, context->core.commit_index) <= piece_bytes) {
    backlog->number = RAFT_NONE;
    return UINT64_MAX;
  }
  if (backlog->number != member->number)
    *backlog = (struct backlog){.number = member->number, .next_index = peer->next_index, .last_index = last};
  if (context->now_ms < backlog->pace.resume_ms) return 0;
  backlog->sent_bytes += raft_context_log_bytes(context, backlog->next_index, peer->next_index - 1);
  backlog->growth_bytes += raft_context_log_bytes(context, backlog->last_index + 1, last);
  backlog->next_index = peer->next_index;
  backlog->last_index = last;
  uint64_t total_bytes = backlog->sent_bytes + raft_context_log_bytes(context, peer->next_index, last);
  struct pace_progress progress = {last, backlog->sent_bytes, total_bytes, backlog->growth_bytes,
                                   total_bytes / PACE_GROWTH_DIVISOR};
  return pace_pauses(&backlog->pace, context->now_ms, progress) ? piece_bytes : UINT64_MAX;
}

const uint64_t *backlogs_allowance(struct backlogs *backlogs, const struct raft_context *context) {
  for (uint8_t i = 0; i < context->members.count; i++)
    backlogs->allowance[i] = allowance_of(&backlogs->of[i], context, i);
  return backlogs->allowance;
}

uint64_t backlogs_deadline_ms(const struct backlogs *backlogs, const struct raft_context *context) {
  uint64_t deadline_ms = UINT64_MAX;
  for (uint8_t i = 0; i < context->members.count; i++) {
    uint64_t resume_ms = pace_deadline_ms(&backlogs->of[i].pace, context->now_ms);
    if (resume_ms < deadline_ms) deadline_ms = resume_ms;
  }
  return deadline_ms;
}
