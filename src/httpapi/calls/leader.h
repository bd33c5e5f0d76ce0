/* Lets another member answer a request. Only the loop thread may use this module.
 *
 * Normally, a follower redirects the client, or forwards the request if params.forwards is set. The client sees every
 * error, and retries itself. In three cases, the follower admits the request again, for a limited time:
 *   - The dialect hides the leader, and the request has reached none.
 *   - The request is a read or a renewal, and its response is lost, or the leader has been replaced.
 *   - Nothing was done, because the leader has changed, hands over, or has closed an idle connection. A write whose
 *     HTTP/1.1 connection has gone on to the next request fails instead, so pipelined writes keep their order.
 * No other write with an unknown outcome is ever repeated.
 *
 * A healthy follower applies a write before it relays a response with a revision, and answers reads itself. A follower
 * that is behind (request/lag.h) relays each response at once, and passes its reads to the leader, too. */
#ifndef KV_HTTPAPI_CALLS_LEADER_H
#define KV_HTTPAPI_CALLS_LEADER_H

#include "httpapi/calls/forward.h"

/* Responds to a request for which api_is_for_leader is true, at once or later. */
void leader_pass(const struct request *request);
/* Responds with the response of the member `to` (NULL: the leader). Returns false instead if forward_pass does. */
bool leader_relay(const struct request *request, const char *to);
/* Like leader_relay, for a read for which api_leader_can_answer is true. */
bool leader_relay_read(const struct request *request);
/* Responds with an outcome that is no failure. Borrows `call` and `outcome`, but takes its spool. */
void leader_respond(struct http_exchange *exchange, const struct forward_call *call,
                    const struct forward_outcome *outcome);
/* Relays the responses that wait until this node has applied their writes, because it stops or is behind. */
void leader_end_waits(struct httpapi *api);

#endif
