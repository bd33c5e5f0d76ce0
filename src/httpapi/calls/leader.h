/* Lets another member answer a request. Only the loop thread may use this module.
 *
 * Normally, a follower redirects the client, or forwards the request if params.forwards is set. The client sees every
 * error, and retries itself. In two cases, the follower holds the request in its connection meanwhile, and admits it
 * again until the request timeout:
 *   - The dialect hides the leader, and the request has reached none.
 *   - The request is a read or a renewal, and its response is lost, or the leader has been replaced.
 * No other write with an unknown outcome is ever repeated. */
#ifndef KV_HTTPAPI_CALLS_LEADER_H
#define KV_HTTPAPI_CALLS_LEADER_H

#include "httpapi/request/api.h"

/* Responds to a request for which api_is_for_leader is true, at once or later. */
void leader_pass(const struct request *request);
/* Responds with the response of the member `to` (NULL: the leader). Returns false instead if forward_pass does. */
bool leader_relay(const struct request *request, const char *to);
/* Relays the responses that wait until this node has applied their writes. A node that stops gets no more entries. */
void leader_end_waits(struct httpapi *api);

#endif
