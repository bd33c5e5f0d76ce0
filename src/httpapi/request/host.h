/* What the HTTP API and the server that hosts it give to each other. The server includes httpapi/httpapi.h. */
#ifndef KV_HTTPAPI_REQUEST_HOST_H
#define KV_HTTPAPI_REQUEST_HOST_H

#include "http/connection.h"
#include "http/spool.h"
#include "httpapi/request/waits.h"
#include "metrics/histogram.h"
#include "types/result.h"
#include "types/shares.h"

struct io_loop;

/* A member adds this header when it forwards a client's request. The receiver must not forward the request again.
 * The value is the id of the member. */
#define FORWARDED_HEADER "X-Forwarded-By-Member"
/* A second FORWARDED_HEADER has this text and the name in the client's certificate. A member never forwards a
 * client's own FORWARDED_HEADER, so a client cannot forge it. */
#define FORWARDED_NAME "certificate="
/* Replaces FORWARDED_HEADER if the client has the certificate of a member, whose id is the value. */
#define FOR_MEMBER_HEADER "X-Forwarded-For-Member"
/* The header with the client's address in a forwarded request. Only its first occurrence counts. The audit log and the
 * limits per client use this address. */
#define CLIENT_ADDRESS_HEADER "X-Client-Address"
/* The header with the id of the cluster. Every response has it. A request can use it to name the expected cluster. */
#define CLUSTER_HEADER "X-Cluster"
/* The header with the id of the member that responds to a forwarded request, so that the forwarding member notices an
 * outdated address. A leader leaves it out for writes, because a write that reaches it has found the right member. */
#define RESPONDER_HEADER "X-Responding-Member"

/* The client whose share pays for a forwarded request. The functions http_exchange_* give these values. */
struct forward_origin {
  struct http_client_usage *usage;
  uint64_t connection;
  uint32_t client;
  uint32_t route;
  bool is_ordered;
};

/* Each kind has its own connections to a member, because a connection answers in order. */
enum forward_kind { FORWARD_WRITE, FORWARD_SHORT_READ, FORWARD_LONG_READ };

struct forward_request {
  const char *to; /* the id of a member; NULL: the leader */
  const char *method;
  struct bytes target;  /* the path and the query */
  struct bytes headers; /* complete lines */
  struct bytes body;
  struct bytes cluster; /* the CLUSTER_HEADER that the response must have; kept. Empty: unknown */
  struct forward_origin origin;
  enum forward_kind kind;
  bool is_optional;   /* this node could answer, so the request ends with ERR_TIMEOUT as soon as the leader is lost */
  bool is_repeatable; /* the request ends with ERR_TIMEOUT as soon as another member leads */
  bool takes_spool;   /* see forward_outcome.rest */
};

/* The end of a forwarded request. The receiver borrows everything but `rest`. */
struct forward_outcome {
  /* ERR_NONE: the member has responded. ERR_TIMEOUT: the request may have taken effect. Otherwise nothing was done:
   *   ERR_NO_LEADER          the member cannot be reached, or does not lead
   *   ERR_TOO_MANY_REQUESTS  this client has too many requests or bytes in flight (exceeds_share)
   *   ERR_OVERLOADED         too many requests, or more than --connections-bytes, are in flight
   *   ERR_TOO_LARGE          the headers are too large */
  enum err_code failure;
  const char *why;  /* the text of the failure */
  bool is_declined; /* ERR_NO_LEADER: the member is alive, and expects that another attempt will soon find a leader */

  const struct http_message *head; /* the status and the headers of the response */
  uint64_t index;                  /* its X-Raft-Index; 0: none */
  uint64_t revision;               /* see dialect.adopt_response; 0: none */
  uint64_t due_index;              /* this node should apply it before a client gets the response; 0: none */
  struct bytes body;
  /* Unless it is NULL, `body` is only the beginning. The receiver becomes the reader of this spool, which is empty. */
  struct spool *rest;
  uint64_t rest_bytes; /* the size of the rest, or HTTP_LENGTH_UNKNOWN */
};
struct forward_receiver {
  void (*done)(struct forward_receiver *receiver, const struct forward_outcome *outcome);
};

/* Functions and limits that the server provides. `context` is passed to all functions that have this argument. */
struct httpapi_options {
  struct io_loop *loop; /* for timers */
  struct share *shares; /* indexed by enum share_name; the API counts its watches, reads and views */
  void *context;
  uint64_t (*now_ms)(void *context); /* the loop's time, for deadlines */
  uint64_t (*clock_us)(void);
  uint64_t (*wall_ms)(void);                                /* milliseconds since 1970, for the expiry of tokens */
  void (*write_metrics)(void *context, struct buffer *out); /* appends the response to GET /metrics */
  uint64_t (*sync_p99_ms)(void *context, uint64_t now_ms);  /* for GET /status; NULL: there is no disk */
  /* Returns whether a path is for requests from other cluster members. `handle_member` handles these requests. */
  bool (*is_member_path)(struct bytes path);
  void (*handle_member)(void *context, const struct http_message *request, struct http_exchange *exchange);
  /* Sends a request to another member. Borrows `request`. Returns false if the member is unknown, or is this node.
   * Otherwise receiver->done runs once, possibly during the call. */
  bool (*forward)(void *context, const struct forward_request *request, struct forward_receiver *receiver);
  const struct http_limits *member_limits; /* limits for requests from other members; NULL: the limits for clients */
  /* Returns whether the current certificate of the node lists a DNS name. Can be NULL. */
  bool (*certificate_lists)(void *context, struct bytes name);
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
  uint64_t passed_reads;     /* reads that this node has sent to the leader, because it was behind */
  size_t waiting[WAITS];     /* the requests in each wait */
  bool is_behind;            /* lag.is_in_stretch */
  size_t watchers;
  uint64_t watch_events; /* number of events that were sent to watchers */
};

#endif
