#include "raft/flow/pending_work.h"

static struct pending_batch *batch_at(struct pending_work *pending, uint32_t position) {
  return &pending->batches[(pending->batches_first + position) % PENDING_BATCHES_MAX];
}

/* Another leader can replace the entries of an earlier term, so that their indices are never applied. */
static void forget_earlier_term(struct pending_work *pending) {
  uint64_t term = pending->context->core.hard_state.term;
  if (term == pending->term) return;
  pending->term = term;
  pending->work = 0;
  pending->batches_count = 0;
}

void pending_work_add(struct pending_work *pending, uint64_t work) {
  forget_earlier_term(pending);
  if (pending->batches_count < PENDING_BATCHES_MAX) batch_at(pending, pending->batches_count++)->work = 0;
  struct pending_batch *newest = batch_at(pending, pending->batches_count - 1);
  newest->last_index = pending->context->core.last_index;
  newest->work += work;
  pending->work += work;
}

void pending_work_update(struct pending_work *pending) {
  const struct raft_context *context = pending->context;
  forget_earlier_term(pending);
  while (pending->batches_count > 0 && batch_at(pending, 0)->last_index <= context->last_applied) {
    pending->work -= batch_at(pending, 0)->work;
    pending->batches_first = (pending->batches_first + 1) % PENDING_BATCHES_MAX;
    pending->batches_count--;
  }
  if (context->last_applied < pending->lag_index) return;
  pending->lag_index = context->core.commit_index;
  pending->lag_since_ms = context->now_ms;
}

uint64_t pending_work_lag_ms(const struct pending_work *pending) {
  const struct raft_context *context = pending->context;
  bool waits = context->last_applied < pending->lag_index && context->now_ms > pending->lag_since_ms;
  return waits ? context->now_ms - pending->lag_since_ms : 0;
}
