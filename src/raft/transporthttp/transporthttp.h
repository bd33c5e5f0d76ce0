/* Sends Raft messages over HTTP. A request to another member is a POST to a path below /raft/, and the HTTP response
 * contains the reply. dto.h describes the bodies.
 *
 * A node has one connection per lane (raft/core/message.h) to each member, and pipelines its requests. Sending never
 * blocks. Each request gets a response, or its failure is reported. After a failure, new requests on that lane wait
 * before they are sent. This delay doubles with each failure, up to a limit. While a member accepts no new connections,
 * a lane without a connection uses that of the control lane. If a response may come from another node than the peer,
 * the connection is replaced.
 *
 * The node and the transport refer to each other, so the order of the calls matters:
 *   - to start: transporthttp_create, raft_node_create, transporthttp_start;
 *   - to stop: raft_node_destroy, transporthttp_destroy.
 *
 * All functions run on the loop thread. */
#ifndef KV_RAFT_TRANSPORTHTTP_TRANSPORTHTTP_H
#define KV_RAFT_TRANSPORTHTTP_TRANSPORTHTTP_H

#include "http/connection.h"
#include "raft/base/transport.h"

struct io_loop;
struct tls;
struct transporthttp;

/* A request to a member gets a millisecond of extra time for this many bytes, its own and those ahead of it. */
enum { LINK_BYTES_PER_MS_MIN = 1024 };

/* The connection of a lane has a label (io_tcp_label). Other connections have the label 0 and the lane RAFT_LANES. */
static inline uint8_t transporthttp_label_of(enum raft_lane lane) {
  return (uint8_t)(lane + 1);
}
static inline enum raft_lane transporthttp_lane_of_label(uint8_t label) {
  return label == 0 ? RAFT_LANES : (enum raft_lane)(label - 1);
}

struct transporthttp_options {
  struct io_loop *loop; /* kept */
  const char *id;       /* the id of this node, for JSON messages; kept */
  bool json;            /* send JSON instead of the binary encoding; incoming requests can have either encoding */
  uint32_t timeout_ms;  /* the timeout of a request to a peer; must be longer than a slow write to the peer's disk */
  uint64_t seed;        /* seed for the random jitter of the delays before reconnecting */
  struct tls *tls;      /* TLS context for the connections to members; NULL: no TLS; kept */
  bool tls_required;    /* never use an unencrypted connection to a member */
};

/* Callbacks of the node. The transport calls them from the event loop, never inside `send`. Their arguments are
 * borrowed. */
struct transporthttp_events {
  void *context;
  /* Called for each incoming message. For a request, the node must reply with `token`. For a reply, `token` is NULL. */
  void (*receive)(void *context, const struct raft_message *message, struct bytes payload, void *token,
                  uint64_t now_ms);
  /* Called when the requests on a lane fail, so they may have been lost. `peer` is the peer's member number. */
  void (*peer_down)(void *context, uint64_t peer, enum raft_lane lane, uint64_t now_ms);
  uint64_t self; /* the member number of this node */
  /* the configuration in force, used to complete hand-written JSON messages (dto_identify); kept */
  const struct members *members;
  /* Called when a connection has ended on which `peer` has sent an AppendEntries; NULL: nobody wants to know. */
  void (*leader_left)(void *context, uint64_t peer);
  /* A heartbeat and its reply can carry a report (server/reachability.h); 0 stands for none. It travels in a header.
   * `report_for` returns the report for a heartbeat. `take_report` handles a report, and
   * returns the one for the reply. Both can be NULL. As an exception, `report_for` runs inside `send`. */
  uint8_t (*report_for)(void *context, uint64_t peer);
  uint8_t (*take_report)(void *context, uint64_t peer, uint8_t report);
  /* Returns whether `peer` is known to accept no new connections. It can be NULL, and runs inside `send`, too. */
  bool (*is_closed)(void *context, uint64_t peer);
};

struct transporthttp *transporthttp_create(const struct transporthttp_options *options);
/* Destroys the transport. The node must have replied to all tokens. */
void transporthttp_destroy(struct transporthttp *transport);
struct raft_transport *transporthttp_base(struct transporthttp *transport);
/* Starts sending messages and passing incoming messages to `events`. Before this call, all messages are dropped. */
void transporthttp_start(struct transporthttp *transport, const struct transporthttp_events *events);

/* Returns true if requests for this path must be passed to transporthttp_handle. The HTTP server must classify these
 * requests as writes (HTTP_EFFECT_WRITE). */
bool transporthttp_has_path(struct bytes path);
/* Decodes a request and passes it to the node, or responds with an HTTP error:
 *   - 400: the body is malformed;
 *   - 403: the sender is not a member of this cluster, or has the certificate of a different node;
 *   - 404: the path is unknown;
 *   - 405: the method is not POST;
 *   - 415: the Content-Type is not supported. */
void transporthttp_handle(struct transporthttp *transport, const struct http_message *request,
                          struct http_exchange *exchange);

#endif
