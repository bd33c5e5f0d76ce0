#include "raft/flow/links.h"

static uint64_t term_with_links(const struct raft_context *context) {
  const struct raft *core = &context->core;
  if (context->failed || !raft_leads(core) || raft_can_decide(core, raft_own_bit(core))) return 0;
  return core->hard_state.term;
}

uint64_t links_backlog_bytes(const struct links *links) {
  const struct raft_context *context = links->context;
  if (links->term == 0 || links->term != context->core.hard_state.term) return 0;
  return raft_context_log_bytes(context, links->received_index + 1, context->core.last_index);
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
  } else { /* if all sent entries have arrived, the others wait for a window that a disk keeps full */
    sample.is_blocked = delivery.sent_index == delivery.received_index && delivery.sent_index < core->last_index;
  }
  if (links_backlog_bytes(links) <= LINK_BACKLOG_BYTES) links->round_trip_ms = delivery.round_trip_ms;
  /* A longer backlog could fill the queue of a router, and delay heartbeats until a follower starts an election. */
  sample.horizon_ms = context->options.election_min_ms + links->round_trip_ms;
  link_meter_update(&links->meter, sample);
}

bool links_have_room(const struct links *links, uint64_t queued_bytes) {
  return links->term == 0 || link_meter_has_room(&links->meter, links_backlog_bytes(links) + queued_bytes);
}
