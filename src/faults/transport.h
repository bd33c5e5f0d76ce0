/* A transport that injects faults between the Raft node and the real transport. It is only used with --enable-faults.
 * It can drop, delay and hold the requests and replies that this node sends. It can also duplicate and reorder
 * requests. Each peer has its own faults. To inject a one-way partition, set the faults at the sender.
 *
 * HTTP sends the responses of a connection in order, so a missing reply would block all later replies. Therefore, an
 * empty response (204) replaces a lost reply. The peer's transport ignores empty responses. But while the direction to
 * a peer is cut, no response is sent at all, so that the peer's requests time out as in a real partition. When the cut
 * ends, empty responses replace the withheld replies. Because responses must stay in order, only requests can be
 * duplicated or reordered.
 *
 * Call all functions on the loop thread. */
#ifndef KV_FAULTS_TRANSPORT_H
#define KV_FAULTS_TRANSPORT_H

#include "raft/base/transport.h"

struct io_loop;
struct fault_transport;

enum {
  FAULT_MILLION = 1000000,    /* a probability of 100 %, in parts per million */
  FAULT_DELAY_MS_MAX = 60000, /* upper limit of delay_ms and of jitter_ms */
  /* The maximum number of delayed or held messages per direction. If there are more, the oldest message is dropped. */
  FAULT_WAITING_MAX = 1024,
  /* The maximum total size of the log entries in the delayed or held messages. A message that waits alone may exceed
   * this limit. */
  FAULT_WAITING_BYTES_MAX = 1 << 26,
  /* The maximum number of withheld replies per direction. It is larger than the number of requests that can wait on the
   * peer's open connections. */
  FAULT_WITHHELD_MAX = 256,
  FAULT_TYPES = RAFT_IDENTITY + 1,  /* number of message types; as a `type` argument, it means "any type" */
  FAULT_PEERS_MAX = 2 * MEMBERS_MAX /* number of nodes that can have their own faults */
};

/* The faults that are injected into messages to one peer. If all fields are zero, there are no faults. */
struct fault_link {
  bool cut;             /* all messages are lost; a waiting message is lost when it is due */
  uint32_t delay_ms;    /* delay of each message; up to FAULT_DELAY_MS_MAX */
  uint32_t jitter_ms;   /* the largest random addition to the delay; up to FAULT_DELAY_MS_MAX */
  uint32_t drop_ppm;    /* fraction of messages that are lost; all *_ppm fields are at most FAULT_MILLION */
  uint32_t dup_ppm;     /* fraction of requests that are sent twice */
  uint32_t reorder_ppm; /* fraction of requests that can overtake earlier requests with a longer delay */
};

struct fault_link_view {
  struct fault_link link;
  bool held;
  uint64_t sent;                       /* number of messages, including the lost ones */
  uint32_t waiting;                    /* number of delayed or held messages */
  uint32_t withheld;                   /* number of replies that are withheld because of a cut */
  uint32_t drop_next[FAULT_TYPES + 1]; /* number of messages to drop, by type; last element: any type */
};

/* Counters of the messages that faults have affected since the node started, summed over all peers. */
struct fault_counts {
  uint64_t dropped;
  uint64_t delayed;
  uint64_t duplicated;
  uint64_t overtaking; /* messages that overtook an earlier message */
  uint64_t held;
};

/* Creates a transport that sends through `inner`. Keeps `loop` and `inner`. `seed` determines all random choices.
 * The caller owns the result. */
struct fault_transport *fault_transport_create(struct io_loop *loop, struct raft_transport *inner, uint64_t seed);
/* Destroys the transport. Takes `transport`. Sends an empty response through `inner` in place of each waiting reply.
 * Call this after the Raft node is destroyed, and before `inner` is destroyed. */
void fault_transport_destroy(struct fault_transport *transport);
struct raft_transport *fault_transport_base(struct fault_transport *transport);

/* In the following functions, `peer` is the id of another node. */

/* Replaces the faults for messages to `peer`. Messages that are already waiting are delayed by at most the new delay,
 * counted from now. If `link` is NULL, all faults for this peer end, including those set by fault_transport_hold and
 * fault_transport_drop_next. */
void fault_transport_link(struct fault_transport *transport, const char *peer, const struct fault_link *link);
/* Drops the next `count` messages of this type (FAULT_TYPES: of any type). */
void fault_transport_drop_next(struct fault_transport *transport, const char *peer, unsigned type, uint32_t count);
/* Holds all messages until fault_transport_release. If too many messages wait, the oldest ones are lost. */
void fault_transport_hold(struct fault_transport *transport, const char *peer);
void fault_transport_release(struct fault_transport *transport, const char *peer);

/* Returns whether the transport has had a message or a fault for this peer. */
bool fault_transport_knows(const struct fault_transport *transport, const char *peer);
void fault_transport_view(const struct fault_transport *transport, const char *peer, struct fault_link_view *out);
struct fault_counts fault_transport_counts(const struct fault_transport *transport);

#endif
