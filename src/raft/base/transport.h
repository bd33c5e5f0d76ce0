/* The interface through which the Raft node sends messages. Implementations: raft/transporthttp/ and the simulated
 * network. For incoming messages and broken connections, the transport calls functions of raft/node.h. Messages can be
 * lost, delayed, duplicated or reordered. Only the loop thread calls these functions.
 *
 * A transport has no window: the node limits what it sends. Unless a fault is injected, each request gets a response,
 * or raft_node_peer_down reports its lane.
 *
 * A reply has the `sent_us` of its request, and the reply to a piece of a snapshot also its offset. A transport that
 * does not carry these fields must remember them.
 *
 * Three types of messages have a payload, which is passed beside struct raft_message:
 * - RAFT_APPEND: the log entries, encoded as in raft/storage/storage.h.
 * - RAFT_INSTALL: a piece of 1 to RAFT_PIECE_BYTES_MAX bytes (types/limits.h). The last piece can be empty.
 * - An incoming RAFT_IDENTITY: the HOST:PORT to which the request was sent, if the transport knows it. A node can be
 *   reachable at several addresses, so the address in the message can differ. */
#ifndef KV_RAFT_BASE_TRANSPORT_H
#define KV_RAFT_BASE_TRANSPORT_H

#include "base/bytes.h"
#include "raft/core/message.h"
#include "types/members.h"

struct raft_transport;
struct raft_transport_ops {
  /* Sends a request to the node at the address `to`. Never blocks. Borrows all arguments. */
  void (*send)(struct raft_transport *transport, const struct node_address *to, const struct raft_message *message,
               struct bytes payload);
  /* Replies to the request that came with `token`. Each token gets one reply. If `message` is NULL, the reply is empty.
   * `to` is the address of the receiver; NULL: unknown. */
  void (*reply)(struct raft_transport *transport, const struct node_address *to, void *token,
                const struct raft_message *message);
  /* Transmits the requests that `send` has collected now, instead of in the next turn of the loop. NULL: the transport
   * collects none. */
  void (*flush)(struct raft_transport *transport);
};

struct raft_transport {
  const struct raft_transport_ops *ops;
};

static inline void raft_transport_flush(struct raft_transport *transport) {
  if (transport->ops->flush != NULL) transport->ops->flush(transport);
}

#endif
