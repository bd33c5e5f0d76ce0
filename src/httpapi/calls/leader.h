/* Brings a write to the leader. Only the loop thread may use this module.
 *
 * Normally, a follower redirects the client, or forwards the request if params.forwards is set. The client sees every
 * error, and retries itself.
 *
 * If the dialect hides the leader, the follower relays the request: it holds the request in its connection meanwhile,
 * so that it can admit the request again until the request timeout. That happens only after an error that says that
 * nothing was done. A write with an unknown outcome is never repeated. */
#ifndef KV_HTTPAPI_CALLS_LEADER_H
#define KV_HTTPAPI_CALLS_LEADER_H

#include "httpapi/request/api.h"

/* Responds to a request for which api_is_for_leader is true, at once or later. */
void leader_pass(const struct request *request);

#endif
