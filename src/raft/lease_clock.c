#include "raft/lease_clock.h"

#include "types/command.h"

enum {
  ENTRY_BYTES_MAX = 64,   /* upper limit for the size of an encoded OP_TIME */
  BATCH_ENTRIES_MIN = 16, /* limit for the entries of a batch; it grows by one per millisecond that leases are late */
  BATCH_ENTRIES_MAX = 512 /* the highest limit; such a batch ends the leases of the largest mput */
};

static uint64_t min_u64(uint64_t a, uint64_t b) {
  return a < b ? a : b;
}

/* Starts counting time if this node has just become the leader. Returns whether this node leads. */
static bool begin_term(struct lease_clock *clock) {
  const struct raft_context *context = clock->context;
  uint64_t term = raft_leads(&context->core) ? context->core.hard_state.term : 0;
  if (term != clock->term)
    *clock = (struct lease_clock){.context = clock->context, .term = term, .counted_ms = context->now_ms};
  return term != 0;
}

/* Advances the cluster time to the clock reading `now_ms`, and ends overdue leases. Writes nothing if there is nothing
 * to do. The other parameters are those of lease_clock_count. */
static void write_time(struct lease_clock *clock, uint64_t now_ms, uint64_t leases_max, uint64_t bytes) {
  struct raft_context *context = clock->context;
  struct kvsm_lease_stats stats;
  kvsm_lease_stats(context->sm, &stats);
  bool begins_batch = context->last_applied >= clock->batch_index;
  uint64_t count_max = (leases_max + KVSM_ENDED_PER_COMMAND_MIN - 1) / KVSM_ENDED_PER_COMMAND_MIN;
  if (begins_batch) count_max += min_u64(BATCH_ENTRIES_MIN + stats.late_ms, BATCH_ENTRIES_MAX);
  uint64_t space = context->storage->ops->space(context->storage);
  count_max = min_u64(count_max, (space - min_u64(space, bytes)) / ENTRY_BYTES_MAX);
  uint64_t count = kvsm_count_endings(context->sm, count_max);
  uint64_t elapsed_ms = now_ms > clock->counted_ms ? now_ms - clock->counted_ms : 0;
  if (count == 0 && elapsed_ms == 0) return;
  struct command command = {.op = OP_TIME, .elapsed_ms = min_u64(elapsed_ms, ELAPSED_MS_MAX)};
  for (uint64_t i = 0; i == 0 || i < count; i++) {
    uint64_t index = raft_context_write(context, &command, NULL);
    if (index == 0) return;
    if (i == 0) clock->counted_ms += elapsed_ms;
    if (begins_batch) clock->batch_index = index;
    clock->index = index;
    command.elapsed_ms = 0;
  }
}

void lease_clock_count(struct lease_clock *clock, uint64_t leases_max, uint64_t bytes) {
  /* The time of the turn was read before the requests were. If the process was paused in between, a request is newer
   * than that time, and the pause would count against its TTL. So the clock is read again. */
  uint64_t now_ms = raft_context_clock_us(clock->context) / 1000;
  if (now_ms < clock->context->now_ms) now_ms = clock->context->now_ms;
  if (begin_term(clock)) write_time(clock, now_ms, leases_max, bytes);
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
  if (stats.leases + stats.sessions + stats.delays == 0 || !accepts_writes(context)) return UINT64_MAX;
  uint64_t deadline_ms = clock->counted_ms + LEASE_CLOCK_MS;
  if (context->last_applied < clock->index) return deadline_ms; /* the previous OP_TIME can still end leases */
  uint64_t rest_ms = stats.first_deadline_ms >= stats.time_ms ? stats.first_deadline_ms - stats.time_ms + 1 : 0;
  return clock->counted_ms + rest_ms < deadline_ms ? clock->counted_ms + rest_ms : deadline_ms;
}

void lease_clock_run(struct lease_clock *clock) {
  if (begin_term(clock) && clock->context->now_ms >= lease_clock_deadline_ms(clock))
    write_time(clock, clock->context->now_ms, 0, 0);
}
