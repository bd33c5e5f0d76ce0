/* Forwards requests to other members, and returns their responses to the clients. Only the loop thread may use this
 * module.
 *
 * The node opens up to FORWARDER_LINKS connections to each member. The writes that one HTTP/1.1 connection has in
 * flight use the same connection to the member, so they take effect in order. A write is never sent twice. */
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
/* Destroys the forwarder, and responds to the requests in flight with an error. */
void forwarder_destroy(struct forwarder *forwarder);
/* Forwards the request to the member at `to`, and relays the member's response to the client. If this fails, the client
 * gets one of these errors:
 *   429 too_many_requests   this client has too many requests or bytes in flight (exceeds_share)
 *   431 too_large           the headers are too large to be forwarded
 *   503 overloaded          too many requests, or more than --connections-bytes, are in flight
 *   503 no_leader           the member cannot be reached, or is not the leader; nothing was done
 *   504 timeout             the member did not respond, so the outcome of a write is unknown
 * If `receiver` is not NULL, it gets the response or the error instead of the client, possibly during this call. */
void forwarder_send(struct forwarder *forwarder, const struct node_address *to, const struct http_message *request,
                    struct http_exchange *exchange, struct forward_receiver *receiver);

#endif
