#include "raft/flow/pending_work.h"

#include "raft/base/context.h"

/* Another leader can replace the entries of an earlier term, so that their indices are never applied. */
static void forget_earlier_term(struct pending_work *pending) {
  uint64_t term = pending->context->core.hard_state.term;
  if (term == pending->term) return;
  pending->term = term;
  tally_remove(&pending->work, UINT64_MAX);
}

void pending_work_add(struct pending_work *pending, uint64_t work) {
  forget_earlier_term(pending);
  tally_add(&pending->work, (struct tally_batch){.last_index = pending->context->core.last_index, .amount = work});
}

void pending_work_update(struct pending_work *pending) {
  const struct raft_context *context = pending->context;
  forget_earlier_term(pending);
  tally_remove(&pending->work, context->last_applied);
  if (context->last_applied < pending->lag_index) return;
  pending->lag_index = context->core.commit_index;
  pending->lag_since_ms = context->now_ms;
}

uint64_t pending_work_lag_ms(const struct pending_work *pending) {
  const struct raft_context *context = pending->context;
  bool waits = context->last_applied < pending->lag_index && context->now_ms > pending->lag_since_ms;
  return waits ? context->now_ms - pending->lag_since_ms : 0;
}
