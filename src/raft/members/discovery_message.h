/* The messages with which nodes find out which data directory runs at which address. There are seven kinds, but the
 * wire has only two types, RAFT_HELLO for requests and RAFT_IDENTITY for replies, because members of 0.11.0 must be
 * able to decode them all. Only discovery_message.c knows how the kinds share the fields of these types.
 *
 * A hidden start (types/members.h) identifies a start without making the members accept it. They
 * take it for the start of an older copy: they store nothing, and repeat it in their reply. */
#ifndef KV_RAFT_MEMBERS_DISCOVERY_MESSAGE_H
#define KV_RAFT_MEMBERS_DISCOVERY_MESSAGE_H

#include "raft/base/context.h"

enum discovery_kind {
  DISCOVERY_HELLO,    /* request: introduces the sender, and asks which directory the receiver has (discovery.h) */
  DISCOVERY_IDENTITY, /* the reply to a hello or a claim, and to a Raft request that discovery_screen refuses */
  DISCOVERY_CLAIM,    /* a hello which says that the sender's cluster lists the directory `to` here (rivals.h) */
  DISCOVERY_QUESTION, /* request: a node that may be a copy asks a member to send a look-up (copy_check.h) */
  DISCOVERY_LOOK_UP,  /* request: asks which process runs at the listed address of the node that may be a copy */
  DISCOVERY_FINDING,  /* the reply to a look-up; a member passes it on as its reply to a later question */
  DISCOVERY_RECEIPT   /* the reply to a question while the member has no finding */
};

struct discovery_message {
  enum discovery_kind kind;
  uint64_t from;    /* the member number of the node that the message describes; normally the sender */
  uint64_t to;      /* the member number that the sender expects at the address; RAFT_NONE: any */
  uint64_t cluster; /* the cluster of `from`; 0: none */
  uint64_t start;   /* the start of `from`; it is hidden in a receipt, and unused in a request with a checked_start */
  struct node_address at; /* the id and the address that `from` reports */
  struct program program;

  /* Incoming replies: `at`, with the host and the port to which the request was sent. A node can have several. */
  struct node_address asked_at;
  uint64_t removed_index;  /* replies: a committed index at which the receiver is not a member; 0: unknown */
  uint64_t outdated_start; /* hello, identity: the receiver's start if its directory is an older copy; otherwise 0 */
  /* The hidden start of the node whose copy check the message serves; 0: none. It ties a reply to one start, however
   * late the reply arrives. A claim has one while the sender's check is pending, and is then answered as a look-up. */
  uint64_t checked_start;
  bool is_from_leader;       /* claim: the sender is a leader with a majority */
  bool is_from_pending_node; /* requests: the sender has not passed its own copy check */
  bool says_wait;            /* reply to a question: the sender leads, and already sends to the receiver's address */
  bool is_passed_on;         /* outgoing finding: it replies to a question, and describes another node */
};

static inline bool discovery_message_is_reply(const struct discovery_message *message) {
  return message->kind == DISCOVERY_IDENTITY || message->kind == DISCOVERY_FINDING ||
         message->kind == DISCOVERY_RECEIPT;
}

/* Returns a new message that describes this node. */
struct discovery_message discovery_message_make(const struct raft_context *context, enum discovery_kind kind,
                                                uint64_t to);
/* Decodes a RAFT_HELLO or a RAFT_IDENTITY. For `payload`, see raft/base/transport.h. */
struct discovery_message discovery_message_decode(const struct raft_message *wire, struct bytes payload);
void discovery_message_send(const struct raft_context *context, const struct node_address *to,
                            const struct discovery_message *request);
/* Replies to the request that `token` identifies; ignores a NULL token. `to` is the requester's address, or NULL. */
void discovery_message_reply(const struct raft_context *context, const struct node_address *to, void *token,
                             const struct discovery_message *reply);

#endif
