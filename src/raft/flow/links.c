#include "raft/flow/links.h"

static uint64_t min_u64(uint64_t a, uint64_t b) {
  return a < b ? a : b;
}

/* Returns a - b, but at least 0. */
static uint64_t excess(uint64_t a, uint64_t b) {
  return a > b ? a - b : 0;
}

static uint64_t term_with_links(const struct raft_context *context) {
  const struct raft *core = &context->core;
  if (context->failed || !raft_leads(core) || raft_can_decide(core, raft_own_bit(core))) return 0;
  return core->hard_state.term;
}

static uint64_t backlog_bytes(const struct links *links) {
  const struct raft_context *context = links->context;
  if (links->term == 0 || links->term != context->core.hard_state.term) return 0;
  return raft_context_log_bytes(context, links->received_index + 1, context->core.last_index);
}

static struct large_batch *batch_at(struct links *links, uint32_t position) {
  return &links->batches[(links->batches_first + position) % LINKS_BATCHES_MAX];
}

void links_add_large(struct links *links, uint64_t bytes) {
  if (links->term == 0 || bytes == 0) return;
  if (links->batches_count < LINKS_BATCHES_MAX) batch_at(links, links->batches_count++)->bytes = 0;
  struct large_batch *newest = batch_at(links, links->batches_count - 1);
  newest->last_index = links->context->core.last_index;
  newest->bytes += bytes;
  links->large_bytes += bytes;
}

static void forget_received(struct links *links) {
  while (links->batches_count > 0 && batch_at(links, 0)->last_index <= links->received_index) {
    links->large_bytes -= batch_at(links, 0)->bytes;
    links->batches_first = (links->batches_first + 1) % LINKS_BATCHES_MAX;
    links->batches_count--;
  }
}

/* The oldest batch may have arrived in part. */
static uint64_t large_backlog_bytes(const struct links *links) {
  return min_u64(links->large_bytes, backlog_bytes(links));
}

void links_update(struct links *links, bool has_waiting) {
  const struct raft_context *context = links->context;
  const struct raft *core = &context->core;
  const uint64_t term = term_with_links(context);
  if (term != links->term) {
    const uint64_t known_index =
        core->commit_index > core->term_first_index ? core->commit_index : core->term_first_index;
    *links = (struct links){.context = context, .term = term, .received_index = known_index};
  }
  if (term == 0) return;

  const struct raft_delivery delivery = raft_delivery(core);
  struct link_sample sample = {.now_ms = context->now_ms, .is_saturated = has_waiting};
  if (delivery.received_index > links->received_index) {
    sample.delivered_bytes = raft_context_log_bytes(context, links->received_index + 1, delivery.received_index);
    links->received_index = delivery.received_index;
    forget_received(links);
  } else { /* if all sent entries have arrived, the others wait for a window that a disk keeps full */
    sample.is_blocked = delivery.sent_index == delivery.received_index && delivery.sent_index < core->last_index;
  }
  if (backlog_bytes(links) <= LINK_BACKLOG_BYTES) links->round_trip_ms = delivery.round_trip_ms;
  /* A longer backlog could fill the queue of a router, and delay heartbeats until a follower starts an election. */
  sample.horizon_ms = context->options.election_min_ms + links->round_trip_ms;
  link_meter_update(&links->meter, sample);
}

bool links_have_room(const struct links *links, uint64_t queued_bytes) {
  return links->term == 0 || link_meter_has_room(&links->meter, large_backlog_bytes(links) + queued_bytes);
}

bool links_refuse(const struct links *links, uint64_t queued_bytes, const struct held_write *write,
                  uint64_t behind_bytes) {
  const struct raft_context *context = links->context;
  const uint64_t earlier_bytes = backlog_bytes(links) + queued_bytes;
  /* A follower takes a message as a whole, so the write also waits for the later ones that will share its message. */
  const uint64_t room_bytes = min_u64(excess(links->meter.recent_bytes, earlier_bytes),
                                      excess(context->options.message_bytes_max, write->command_bytes));
  const uint64_t sharing_bytes = min_u64(behind_bytes, room_bytes);
  return link_meter_refuses(&links->meter,
                            (struct link_write){.ahead_bytes = earlier_bytes + write->command_bytes + sharing_bytes,
                                                .behind_bytes = behind_bytes - sharing_bytes,
                                                .waited_ms = context->now_ms - write->since_ms,
                                                .timeout_ms = excess(write->wait->deadline_ms, write->since_ms)});
}
