/* On the wire, the kinds differ in these fields. A dash means that the field has its usual meaning. "Checked" means
 * that it carries checked_start, "hidden" that it carries the sender's hidden start, and "none" is RAFT_NONE. "Own" is
 * the sender's number, and "another node" is any other number.
 *
 *   kind      type           to            start           outdated_start   term is 0
 *   hello     RAFT_HELLO     none          -               -                -
 *   claim     RAFT_HELLO     another node  -, or checked   -                unless is_from_leader
 *   question  RAFT_HELLO     none          checked         checked          always
 *   look-up   RAFT_HELLO     none or own   checked         0                if is_from_pending_node
 *   identity  RAFT_IDENTITY  -             -               -                -
 *   finding   RAFT_IDENTITY  -             -               checked          as in a receipt, if it is passed on
 *   receipt   RAFT_IDENTITY  -             hidden          checked          unless says_wait */
#include "raft/members/discovery_message.h"

struct discovery_message discovery_message_make(const struct raft_context *context, enum discovery_kind kind,
                                                uint64_t to) {
  const struct raft_message own = raft_context_message(context, RAFT_HELLO, to);
  return (struct discovery_message){.kind = kind,
                                    .from = own.from,
                                    .to = to,
                                    .cluster = own.cluster,
                                    .start = own.start,
                                    .at = context->options.self,
                                    .program = context->options.program};
}

static enum discovery_kind kind_of(const struct raft_message *wire) {
  const bool is_start_hidden = start_is_hidden(wire->start);
  if (wire->type == RAFT_IDENTITY) {
    if (!start_is_hidden(wire->as.identity.outdated_start)) return DISCOVERY_IDENTITY;
    return is_start_hidden ? DISCOVERY_RECEIPT : DISCOVERY_FINDING;
  }
  if (is_start_hidden && wire->as.identity.outdated_start == wire->start) return DISCOVERY_QUESTION;
  if (wire->to != RAFT_NONE && wire->to != wire->from && wire->cluster != 0) return DISCOVERY_CLAIM;
  return is_start_hidden ? DISCOVERY_LOOK_UP : DISCOVERY_HELLO;
}

struct discovery_message discovery_message_decode(const struct raft_message *wire, struct bytes payload) {
  const struct raft_identity *identity = &wire->as.identity;
  struct discovery_message message = {.kind = kind_of(wire),
                                      .from = wire->from,
                                      .to = wire->to,
                                      .cluster = wire->cluster,
                                      .start = wire->start,
                                      .at = identity->at,
                                      .program = identity->program,
                                      .asked_at = identity->at,
                                      .removed_index = identity->removed_index};
  if (payload.len > 0) node_address_parse(payload, &message.asked_at);
  if (message.kind == DISCOVERY_FINDING || message.kind == DISCOVERY_RECEIPT) {
    message.checked_start = identity->outdated_start;
  } else if (wire->type == RAFT_HELLO && start_is_hidden(wire->start)) {
    message.checked_start = wire->start;
    message.is_from_pending_node = wire->term == 0;
  } else {
    message.outdated_start = identity->outdated_start;
  }
  message.is_from_leader = message.kind == DISCOVERY_CLAIM && wire->term != 0;
  message.says_wait = message.kind == DISCOVERY_RECEIPT && wire->term != 0;
  return message;
}

static bool has_term(const struct discovery_message *message) {
  if (message->kind == DISCOVERY_CLAIM) return message->is_from_leader;
  if (message->kind == DISCOVERY_RECEIPT || message->is_passed_on) return message->says_wait;
  return !message->is_from_pending_node;
}

static struct raft_message encode(const struct raft_context *context, const struct discovery_message *message) {
  const bool is_reply = discovery_message_is_reply(message);
  struct raft_message wire = raft_context_message(context, is_reply ? RAFT_IDENTITY : RAFT_HELLO, message->to);
  wire.from = message->from;
  wire.cluster = message->cluster;
  wire.start = message->start;
  wire.as.identity =
      (struct raft_identity){message->at, message->program, message->outdated_start, message->removed_index};
  if (!has_term(message)) wire.term = 0;
  if (message->checked_start == 0) return wire;
  if (!is_reply) wire.start = message->checked_start;
  if (is_reply || message->kind == DISCOVERY_QUESTION) wire.as.identity.outdated_start = message->checked_start;
  return wire;
}

void discovery_message_send(const struct raft_context *context, const struct node_address *to,
                            const struct discovery_message *request) {
  const struct raft_message wire = encode(context, request);
  context->transport->ops->send(context->transport, to, &wire, bytes_make(NULL, 0));
}

void discovery_message_reply(const struct raft_context *context, const struct node_address *to, void *token,
                             const struct discovery_message *reply) {
  const struct raft_message wire = encode(context, reply);
  if (token != NULL) context->transport->ops->reply(context->transport, to, token, &wire);
}
