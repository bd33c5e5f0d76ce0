/* What the HTTP API and the server that hosts it give to each other. The server includes httpapi/httpapi.h. */
#ifndef KV_HTTPAPI_REQUEST_HOST_H
#define KV_HTTPAPI_REQUEST_HOST_H

#include "http/connection.h"
#include "metrics/histogram.h"
#include "types/result.h"

struct io_loop;

/* A member adds this header when it forwards a client's request. The receiver must not forward the request again.
 * After httpapi_options.relay, the value is the id of the member. */
#define FORWARDED_HEADER "X-Forwarded-By-Member"
/* A second FORWARDED_HEADER has this text and the name in the client's certificate. No version forwards a client's own
 * FORWARDED_HEADER, whereas an older member would pass on a header with a new name. */
#define FORWARDED_NAME "certificate="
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
  struct io_loop *loop; /* for timers */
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

/* ---- metrics ---- */

enum { HTTPAPI_STATUSES = 25 };

/* The HTTP statuses that are counted. The last element, 0, stands for all other statuses. */
extern const int httpapi_statuses[HTTPAPI_STATUSES];

struct httpapi_route_metrics {
  const char *method; /* "": several methods */
  const char *route;  /* a path template such as /kv/{key} */
  uint64_t answers[HTTPAPI_STATUSES];
  struct histogram durations;
};

struct httpapi_metrics {
  struct httpapi_route_metrics *routes;
  size_t routes_count;
  size_t requests_in_flight; /* requests that need DistributedKV and have no response yet */
  size_t watchers;
  uint64_t watch_events; /* number of events that were sent to watchers */
};

#endif
