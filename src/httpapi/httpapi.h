/* The HTTP API of a node (src/manual/http-api.md). It uses DistributedKV, but never Raft, sockets or files directly.
 * Only the loop thread may use it. */
#ifndef KV_HTTPAPI_HTTPAPI_H
#define KV_HTTPAPI_HTTPAPI_H

#include "distributedkv/distributedkv.h"
#include "http/connection.h"
#include "metrics/histogram.h"
#include "types/config.h"

struct httpapi;

/* A member adds this header when it forwards a client's request. The receiver must not forward the request again.
 * For Consul's API, the value is the id of the member. */
#define FORWARDED_HEADER "X-Forwarded-By-Member"
/* The header with the client's address in a forwarded request. Only its first occurrence counts. The audit log and the
 * limits per client use this address. */
#define CLIENT_ADDRESS_HEADER "X-Client-Address"
/* The header with the id of the cluster. Every response has it. A request can use it to name the expected cluster. */
#define CLUSTER_HEADER "X-Cluster"

/* The end of a forwarded request. The views are borrowed. */
struct forward_outcome {
  enum err_code failure; /* ERR_NONE: the member has responded; otherwise `body` is the text of the error */
  int status;
  struct bytes headers; /* complete lines */
  struct bytes body;
};
struct forward_receiver {
  void (*done)(struct forward_receiver *receiver, const struct forward_outcome *outcome);
};

/* Functions and limits that the server provides. `context` is passed to all functions that have this argument. */
struct httpapi_options {
  void *context;
  uint64_t (*now_ms)(void *context); /* the loop's time, for deadlines */
  uint64_t (*clock_us)(void);
  uint64_t (*wall_ms)(void);                                /* milliseconds since 1970, for the expiry of tokens */
  void (*write_metrics)(void *context, struct buffer *out); /* appends the response to GET /metrics */
  /* Returns whether a path is for requests from other cluster members. `handle_member` handles these requests. */
  bool (*is_member_path)(struct bytes path);
  void (*handle_member)(void *context, const struct http_message *request, struct http_exchange *exchange);
  /* Forwards a request to the member `to` (NULL: the leader), and relays the response to the client. Returns false if:
   *   - no such member is known,
   *   - the member is this node, or
   *   - another member has already forwarded the request. */
  bool (*forward)(void *context, const char *to, const struct http_message *request, struct http_exchange *exchange);
  /* Like `forward`, but does not respond. If it returns true, receiver->done runs once, possibly during the call. */
  bool (*relay)(void *context, const char *to, const struct http_message *request, struct http_exchange *exchange,
                struct forward_receiver *receiver);
  const struct http_limits *member_limits; /* limits for requests from other members; NULL: the limits for clients */
};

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

/* Releases the oldest views of the state if views keep too much memory in use. Call this once per turn of the loop. */
void httpapi_release_views(struct httpapi *api);
/* Continues the backups that have yielded to other requests, and ends the oldest backup if its client reads too slowly.
 * Call this once per turn of the loop. If it returns true, the next turn must begin within a millisecond. */
bool httpapi_run_backups(struct httpapi *api);

/* Reloads the tokens if they have changed, and wakes the clients that watch changed keys. Call this after entries were
 * applied. Returns true if changes are left for the next turn. */
bool httpapi_wake_watchers(struct httpapi *api);
/* Returns the secret that gives the console of this node all rights; "" without --tokens. Borrowed from `api`. */
const char *httpapi_console_secret(const struct httpapi *api);

/* ---- metrics ---- */

enum { HTTPAPI_ROUTES_MAX = 64, HTTPAPI_STATUSES = 25 };

/* The HTTP statuses that are counted. The last element, 0, stands for all other statuses. */
extern const int httpapi_statuses[HTTPAPI_STATUSES];

struct httpapi_route_metrics {
  const char *method; /* "": several methods */
  const char *route;  /* a path template such as /kv/{key} */
  uint64_t answers[HTTPAPI_STATUSES];
  struct histogram durations;
};

struct httpapi_metrics {
  struct httpapi_route_metrics routes[HTTPAPI_ROUTES_MAX];
  size_t routes_count;
  size_t requests_in_flight; /* requests that need DistributedKV and have no response yet */
  size_t watchers;
  uint64_t watch_events; /* number of events that were sent to watchers */
};

const struct httpapi_metrics *httpapi_metrics(const struct httpapi *api); /* borrowed from `api` */

#endif
