#include "raft/outbox.h"

#include <stdlib.h>

#include "base/check.h"
#include "raft/health/damage.h"

void outbox_init(struct outbox *outbox, struct raft_context *context) {
  outbox->context = context;
  outbox->held = xmalloc(NODE_HELD_MAX * sizeof *outbox->held);
}

void outbox_deinit(struct outbox *outbox) {
  outbox_drop(outbox);
  buffer_deinit(&outbox->entries);
  free(outbox->held);
}

static void deliver(struct outbox *outbox, const struct raft_message *message, void *token) {
  struct raft_context *context = outbox->context;
  struct raft_transport *transport = context->transport;
  if (raft_is_reply(message)) {
    raft_context_reply(context, token, message);
    return;
  }
  const struct member *to = members_find_number(&context->members, message->to);
  if (to == NULL) return; /* the member was removed while the message waited */
  buffer_clear(&outbox->entries);
  if (message->type == RAFT_APPEND && message->as.append.entries_count > 0) {
    uint64_t prev = message->as.append.prev_index;
    enum status status =
        raft_context_read_entries(context, prev + 1, prev + message->as.append.entries_count, &outbox->entries);
    if (status == STATUS_NOT_FOUND) return; /* the entries were removed: the peer needs a snapshot */
    if (status != STATUS_OK) {
      damage_note_entries(context, prev + 1, prev + message->as.append.entries_count);
      return;
    }
  }
  struct raft_message timed;
  if (message->type == RAFT_APPEND && raft_lane_of(message) == RAFT_LANE_CONTROL) {
    timed = *message;
    timed.sent_us = raft_context_clock_us(context);
    message = &timed;
  }
  transport->ops->send(transport, raft_context_address(context, to), message, buffer_view(&outbox->entries));
}

void outbox_send(struct outbox *outbox, const struct raft_message *message, void *token) {
  struct raft_context *context = outbox->context;
  bool must_wait = message->after_sync > context->core.synced;
  if (context->failed || (must_wait && outbox->held_count == NODE_HELD_MAX)) {
    raft_context_reply(context, token, NULL);
  } else if (must_wait) {
    outbox->held[outbox->held_count++] = (struct held_message){*message, token};
  } else {
    deliver(outbox, message, token);
  }
}

/* Returns true if a held message is still valid. An AppendEntries reads its entries from the log only at the time of
 * sending, so it is valid only while this node is the leader of the message's term. */
static bool is_still_valid(const struct raft *core, const struct raft_message *message) {
  return message->type != RAFT_APPEND || (core->role == RAFT_LEADER && message->term == core->hard_state.term);
}

/* Messages can be reordered here. For example, the reply to a heartbeat waits only until the term is durable, so it can
 * be sent before the reply to an earlier AppendEntries with entries. */
void outbox_release(struct outbox *outbox) {
  const struct raft_context *context = outbox->context;
  uint32_t kept = 0;
  for (uint32_t i = 0; i < outbox->held_count; i++) {
    const struct held_message held = outbox->held[i];
    if (context->failed || held.message.after_sync > context->core.synced)
      outbox->held[kept++] = held;
    else if (is_still_valid(&context->core, &held.message))
      deliver(outbox, &held.message, held.token);
  }
  outbox->held_count = kept;
}

void outbox_drop(struct outbox *outbox) {
  for (uint32_t i = 0; i < outbox->held_count; i++)
    raft_context_reply(outbox->context, outbox->held[i].token, NULL);
  outbox->held_count = 0;
}
