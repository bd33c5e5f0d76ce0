/* Sends messages to other members. A message can depend on data that is not durable yet, for example on a vote. Such a
 * message is held here until the sync with the number raft_message.after_sync is complete. */
#ifndef KV_RAFT_OUTBOX_H
#define KV_RAFT_OUTBOX_H

#include "raft/base/context.h"

struct held_message {
  struct raft_message message;
  void *token; /* identifies the request to which this message replies; NULL: the message is a request */
};

struct outbox {
  struct raft_context *context;
  struct buffer entries;     /* entries of the message that is being sent */
  struct held_message *held; /* the held messages, oldest first; an owned array of NODE_HELD_MAX elements */
  uint32_t held_count;
};

void outbox_init(struct outbox *outbox, struct raft_context *context);
void outbox_deinit(struct outbox *outbox);
/* Sends a message when its sync is complete. `token` identifies the request to which the message replies, and is NULL
 * if the message is itself a request. The message is dropped in these cases:
 * - The node has failed.
 * - The message must wait, and NODE_HELD_MAX messages are already held.
 * If a reply is dropped, an empty reply is sent instead. */
void outbox_send(struct outbox *outbox, const struct raft_message *message, void *token);
/* Sends the held messages whose sync is complete. Call this after each sync. */
void outbox_release(struct outbox *outbox);
/* Drops all held messages. Requests whose reply is dropped get an empty reply. */
void outbox_drop(struct outbox *outbox);

#endif
