/* The HTTP API of a node (src/manual/http-api.md). It uses DistributedKV, but never Raft, sockets or files directly.
 * Only the loop thread may use it.
 *
 * Every request passes dispatch.c, which does what the row of its route and the dialect of this row declare. The
 * folders are layers, lowest first:
 *   - request/: the types of requests, routes and dialects; the responses with errors
 *   - access/:  the token, its rights, and whether the state is new enough
 *   - input/:   the parameters and fields that a row declares, and the input that it does not declare
 *   - calls/:   reads and writes that wait for DistributedKV or for another member
 *   - watch/:   responses that wait for changes of keys
 *   - one folder per dialect, with its routes, such as native/. dialects.c lists all. */
#ifndef KV_HTTPAPI_HTTPAPI_H
#define KV_HTTPAPI_HTTPAPI_H

#include "distributedkv/distributedkv.h"
#include "http/connection.h"
#include "httpapi/request/host.h"
#include "types/config.h"

struct httpapi;

/* Creates the API of a node. Keeps `dkv` and `config` until httpapi_destroy. The caller owns the result. */
struct httpapi *httpapi_create(struct distributedkv *dkv, const struct config *config,
                               const struct httpapi_options *options);
/* Cancels the calls in flight; their clients get no response. Destroy all connections first, because they own the reads
 * that wait for space. */
void httpapi_destroy(struct httpapi *api);
const struct http_handler *httpapi_handler(struct httpapi *api);

/* While `is_starting` is true, requests wait instead of getting 503, except for health checks and other open routes. So
 * a client can use a single node as soon as its port is open. */
void httpapi_set_starting(struct httpapi *api, bool is_starting);
/* Makes /readyz report that the node is stopping, and ends the responses to clients that watch keys. */
void httpapi_set_stopping(struct httpapi *api);
/* Returns whether the node still needs the cluster to clean up after requests that have ended. */
bool httpapi_has_errands(const struct httpapi *api);

/* Releases the oldest views of the state if views keep too much memory in use, and continues the backups that have
 * yielded to other requests. Call this once per turn of the loop. */
void httpapi_end_turn(struct httpapi *api);

/* Reloads the tokens if they have changed, and wakes the clients that watch changed keys. Call this after entries were
 * applied. Also frees memory of reads that have ended. Returns true if work is left for the next turn. */
bool httpapi_wake_watchers(struct httpapi *api);
/* Call this in each turn with the disk number of the leader, or 0. Requests that wait for a new leader then go on. */
void httpapi_set_leader(struct httpapi *api, uint64_t leader);
/* Returns whether a client has been redirected since the last call. */
bool httpapi_take_redirected(struct httpapi *api);
/* Appends the body of GET /status, as a client with all rights gets it. Reads no clock, and changes nothing. */
void httpapi_append_status(struct httpapi *api, uint64_t now_ms, struct buffer *out);
/* Returns the secret that gives the console of this node all rights; "" without --tokens. Borrowed from `api`. */
const char *httpapi_console_secret(const struct httpapi *api);

const struct httpapi_metrics *httpapi_metrics(const struct httpapi *api); /* borrowed from `api` */

#endif
