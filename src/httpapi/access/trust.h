/* Keeps a node from answering with a state that is too old for the request. The column `trusts` of a route says
 * which state it may trust. Only the loop thread may use this module.
 *
 * A request whose route cannot trust the state is held. The node confirms its state with a linearizable read, and then
 * handles the request from the beginning. If the confirmation fails, the client gets a 503.
 *
 * Stale reads with a token would be as slow as linearizable reads if each of them needed a confirmation. So the node
 * accepts the tokens that it knows for TRUST_TOKENS_MS after a confirmation has begun. In return, the leader delays its
 * response to the removal of a token by this time. After that response, no node accepts the token.
 *
 * A follower that is behind (request/lag.h) cannot confirm its state. It passes the client's credentials on, and the
 * leader judges them by its own tokens. */
#ifndef KV_HTTPAPI_ACCESS_TRUST_H
#define KV_HTTPAPI_ACCESS_TRUST_H

#include "httpapi/request/api.h"

enum {
  TRUST_TOKENS_MS = 250, /* must be the same at all members, so it is not an option */
  TRUST_MARGIN_MS = 50   /* added to the leader's delay, for clocks that run at different rates */
};

struct trust;

/* Keeps `api`. Destroy all connections before trust_destroy. */
struct trust *trust_create(struct httpapi *api);
void trust_destroy(struct trust *trust);

/* Returns whether the leader must judge and answer a request, in place of trust_admit and the route. */
bool trust_needs_leader(const struct request *request);
/* Returns whether the state is new enough to check the token of the request, and to run its route. If it is not, holds
 * the request or responds with an error. */
bool trust_admit(const struct request *request);
/* Like trust_admit, for a write. The write must not follow the removal of its token in the log, so it is
 * held while the leader may have changes of the tokens that are not applied. Call this again right before the write is
 * proposed, because decoding a large body takes several turns. */
bool trust_admit_write(const struct request *request);
/* Like trust_admit, for an asynchronous write. No commit precedes its response, so a deposed leader would accept a
 * removed token. */
bool trust_admit_async(const struct request *request);
/* Like trust_admit, for a change of the tokens or the members, which the leader may answer from its state. */
bool trust_admit_change(const struct request *request);
/* Returns whether the state has all writes that were acknowledged before the request arrived. */
bool trust_is_confirmed(const struct httpapi *api, const struct http_exchange *exchange);
/* Returns whether the request is being admitted after a linearizable read of its own. This relies on no clock. */
bool trust_has_just_confirmed(const struct httpapi *api, const struct http_exchange *exchange);
/* Ends the wait of all held requests. Call this when the node has stopped following the log (api->contact). */
void trust_give_up(struct httpapi *api);
/* Admits those held requests again that the leader can judge. Call this in each turn in which the node is behind. */
void trust_leave_to_leader(struct httpapi *api);
/* See httpapi_set_starting. */
void trust_set_starting(struct httpapi *api, bool is_starting);

#endif
