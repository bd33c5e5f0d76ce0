/* Holds the requests that have reached no leader, and admits them again in rounds. A round begins as soon as a new
 * leader is known, and otherwise after a short pause. Only the loop thread may use this module.
 *
 * A client can give up a held write, and write the same key again. The old write must not overwrite the new one. It
 * cannot be dropped either, because a client that has left looks like one that has only closed its sending side. So the
 * writes that reach this node over HTTP/1.1 and through the same API keep their order of arrival:
 *   - A round admits them one after the other, the oldest first.
 *   - A new write waits for the next round while an earlier one, which has found no leader, is held.
 *   - After its admission, a write can still be overtaken, for example on its way to the leader. So if its client has
 *     closed the connection, the later writes of connected clients also wait until it is in the log, or has failed.
 *
 * A write that is pipelined behind a held one arrives here only after that one, and so has no place in this order.
 * HTTP/2 needs none of this: a client resets the stream of a request that it gives up, which drops the request. */
#ifndef KV_HTTPAPI_REQUEST_RETRIES_H
#define KV_HTTPAPI_REQUEST_RETRIES_H

#include "httpapi/request/api.h"

struct retries *retries_create(struct httpapi *api); /* returns owned */
void retries_destroy(struct retries *retries);       /* no request may be held */

/* Holds a request until the next round. Call this only in `handle` or in a step (http/connection.h). Returns false if
 * the request cannot wait any longer. */
bool api_retry_later(struct httpapi *api, struct http_exchange *exchange);
/* Like api_retry_later, for a request that a handover has refused. It can be called at any time. Also returns false if
 * the connection no longer has the request, or if the request has waited for longer than a handover may take. */
bool api_retry_after_handover(struct httpapi *api, struct http_exchange *exchange);
/* Tells a forwarding member that no handover has caused a refusal. Only 0.11.0 reads it, during a rolling upgrade:
 * without it, that version would hold the request as if a handover were under way. */
#define NO_HANDOVER_HEADER "X-No-Handover"
/* Keeps a handover from failing a request that has had no effect: holds it, or lets the member that has forwarded it
 * try again. Returns false if there is no handover, or if the request cannot wait; the caller must then respond. */
bool api_outwait_handover(struct httpapi *api, struct http_exchange *exchange, bool is_forwarded);

/* Holds a new request, and returns true, if it must not overtake an earlier write. */
bool retries_hold_new(const struct request *request);
/* Notes that no later write can overtake this request, because it has its place in the log, or has ended. */
void retries_release(const struct waits *waits);

/* The pause before another attempt to reach a leader. Its owner removes `link` when the timer fires or is destroyed. */
struct api_pause {
  struct list link; /* in httpapi.pauses; must be the first member */
  struct io_timer *timer;
};
/* Makes the timer fire as soon as a new leader is known, or else after a short time. */
void api_pause_begin(struct httpapi *api, struct api_pause *pause);
void api_set_leader(struct httpapi *api, uint64_t leader); /* see httpapi_set_leader */

#endif
