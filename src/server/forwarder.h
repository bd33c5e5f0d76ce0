/* Carries requests to other members, and their responses back. Only the loop thread may use this module.
 *
 * The node opens up to FORWARDER_LINKS connections to each member. The writes that one HTTP/1.1 connection has in
 * flight use the same connection to the member, so they take effect in order. This module never sends a request twice.
 *
 * A large write waits while the link to the member is congested (server/uploads.h). Small writes of other clients pass
 * it, on connections without large ones.
 *
 * A large response passes through a spool. If the spools fill up, its link pauses until the client has read more. The
 * rest of the response then waits at the member, as it would for a client of its own. */
#ifndef KV_SERVER_FORWARDER_H
#define KV_SERVER_FORWARDER_H

#include "httpapi/httpapi.h"
#include "types/config.h"

struct forwarder;
struct io_loop;
struct tls;

enum { FORWARDER_LINKS = 32 };

/* Creates a forwarder. Keeps all arguments. If `tls` is NULL, connections to members are not encrypted. Returns
 * owned. */
struct forwarder *forwarder_create(struct io_loop *loop, struct tls *tls, const struct config *config);
/* Sets the limit for requests in flight, and that for unread responses. At first, both are --connections-bytes. */
void forwarder_resize(struct forwarder *forwarder, size_t bytes_max);
size_t forwarder_bytes(const struct forwarder *forwarder); /* the size of both */
/* Returns whether unread responses take so much memory that a link with a large response can have to pause. */
bool forwarder_is_congested(const struct forwarder *forwarder);
/* Ends the requests in flight, whose receivers must not send again. The readers of all spools must have left. */
void forwarder_destroy(struct forwarder *forwarder);
/* Sends a request to the member at `to`. Borrows both. receiver->done runs once, possibly during this call. */
void forwarder_send(struct forwarder *forwarder, const struct node_address *to, const struct forward_request *request,
                    struct forward_receiver *receiver);
/* Ends the requests that wait for a replaced leader, and pauses or continues links. Call this once per turn, after the
 * clients were served. `leader` is the id of the leader; NULL: unknown. `term` is the current term. For
 * `reaches_leader`, see struct raft_freshness. */
void forwarder_turn(struct forwarder *forwarder, const char *leader, uint64_t term, bool reaches_leader);
/* Returns whether a connection to the member `id` hangs, or an attempt to connect has just failed. */
bool forwarder_cannot_connect(const struct forwarder *forwarder, const char *id);

#endif
