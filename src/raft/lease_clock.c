#include "raft/lease_clock.h"

#include "types/command.h"

enum { ENTRY_BYTES_MAX = 64 }; /* upper limit for the size of an encoded OP_TIME */

/* Starts counting time if this node has just become the leader. Returns whether this node leads. */
static bool begin_term(struct lease_clock *clock) {
  const struct raft_context *context = clock->context;
  uint64_t term = raft_leads(&context->core) ? context->core.hard_state.term : 0;
  if (term != clock->term)
    *clock = (struct lease_clock){.context = clock->context, .term = term, .counted_ms = context->now_ms};
  return term != 0;
}

static void write_time(struct lease_clock *clock) {
  struct raft_context *context = clock->context;
  uint64_t elapsed_ms = context->now_ms - clock->counted_ms;
  struct command command = {.op = OP_TIME, .elapsed_ms = elapsed_ms < ELAPSED_MS_MAX ? elapsed_ms : ELAPSED_MS_MAX};
  uint64_t index = raft_context_write(context, &command, NULL);
  if (index != 0) {
    clock->index = index;
    clock->counted_ms = context->now_ms;
  }
}

void lease_clock_count(struct lease_clock *clock) {
  if (begin_term(clock) && clock->context->now_ms > clock->counted_ms) write_time(clock);
}

/* Returns whether this leader accepts writes. A leader that refuses writes does not advance the cluster time, because
 * clients cannot renew their leases. */
static bool accepts_writes(const struct raft_context *context) {
  struct raft_storage *storage = context->storage;
  return !context->failed && raft_leads(&context->core) && context->core.transfer_to == RAFT_NONE &&
         raft_has_contact(&context->core) && raft_has_space(&context->core) &&
         storage->ops->space(storage) >= ENTRY_BYTES_MAX;
}

uint64_t lease_clock_deadline_ms(const struct lease_clock *clock) {
  const struct raft_context *context = clock->context;
  struct kvsm_lease_stats stats;
  if (clock->term == 0) return UINT64_MAX;
  kvsm_lease_stats(context->sm, &stats);
  if (stats.leases == 0 || !accepts_writes(context)) return UINT64_MAX;
  uint64_t deadline_ms = clock->counted_ms + LEASE_CLOCK_MS;
  if (context->last_applied < clock->index) return deadline_ms; /* the previous OP_TIME can still end leases */
  uint64_t rest_ms = stats.first_deadline_ms >= stats.time_ms ? stats.first_deadline_ms - stats.time_ms + 1 : 0;
  return clock->counted_ms + rest_ms < deadline_ms ? clock->counted_ms + rest_ms : deadline_ms;
}

void lease_clock_run(struct lease_clock *clock) {
  if (begin_term(clock) && clock->context->now_ms >= lease_clock_deadline_ms(clock)) write_time(clock);
}
