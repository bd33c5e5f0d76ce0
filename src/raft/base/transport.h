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
 * A node can be reachable at several addresses. So when the transport delivers a RAFT_IDENTITY, `entries` holds the
 * HOST:PORT to which the matching request was sent. If `entries` is empty, the node uses the address in the message. */
#ifndef KV_RAFT_BASE_TRANSPORT_H
#define KV_RAFT_BASE_TRANSPORT_H

#include "base/bytes.h"
#include "raft/core/message.h"
#include "types/members.h"

struct raft_transport;
struct raft_transport_ops {
  /* Sends a request to the node at the address `to`. Never blocks. Borrows all arguments. The
   * content of `entries` depends on the message type:
   * - RAFT_APPEND: the log entries, encoded as in raft/storage/storage.h.
   * - RAFT_INSTALL: a piece of 1 to RAFT_PIECE_BYTES_MAX bytes (types/limits.h). The last piece can be empty. */
  void (*send)(struct raft_transport *transport, const struct node_address *to, const struct raft_message *message,
               struct bytes entries);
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
