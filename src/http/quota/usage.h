/* Counts what each client uses, in one record per client, so that no client can use more than its share (exceeds_share
 * in types/limits.h). Also decides which connections are throttled. memory.h hands out the memory. Only the loop thread
 * may use this module.
 *
 * A client is an address or an access token. Both are identified by a hash below CLIENT_HASHES; the hash of a token is
 * never 0. A request is counted until it is answered. This holds even if its connection closes first, because the
 * request still waits in the queues of the node. */
#ifndef KV_HTTP_QUOTA_USAGE_H
#define KV_HTTP_QUOTA_USAGE_H

#include "types/limits.h"

#include <stdint.h>

enum http_sender {
  HTTP_SENDER_STRANGER, /* the node requires tokens, and has not seen a valid one in this request */
  HTTP_SENDER_CLIENT,
  HTTP_SENDER_FORWARDER /* a member that forwards the requests of many clients */
};
enum { HTTP_STRANGER_REQUESTS = 16 }; /* enough for a client that sends its token only after a 401 */

/* What one client uses. An address and a token can have the same hash, so they have separate counters. */
struct http_client_usage {
  uint32_t address_connections;
  uint32_t address_requests;
  uint32_t token_connections;
  uint32_t token_requests;
  uint64_t throttled_until_ms; /* loop time */
  size_t memory_bytes;         /* bytes that the client holds, plus its claims in http_memory.small and .large */
  size_t forwarded_requests;   /* requests that wait for another member */
  size_t forwarded_bytes;
};

/* The totals of all connections of a server. Initialize with zeros; the server sets `connections_max`. */
struct http_usage {
  size_t requests;    /* number of requests in flight */
  size_t urgent;      /* see http_usage_add_urgent */
  size_t connections; /* number of open connections, not counting those reserved for members */
  size_t connections_max;
  size_t requests_withheld; /* the part of HTTP_REQUESTS_MAX for which the memory is lacking */
  struct http_client_usage clients[CLIENT_HASHES];
};

/* The client that a request or a connection is counted against. */
struct http_account {
  struct http_usage *totals; /* NULL: nothing is counted, and there are no limits */
  uint32_t address;
  uint32_t token; /* 0: none */
};

struct http_connection_usage {
  struct http_account account;
  bool is_reserved;           /* the connection is reserved for members */
  enum http_sender sender;    /* the highest value of http_usage_set_sender */
  uint32_t stranger_requests; /* number of requests with HTTP_SENDER_STRANGER, up to HTTP_STRANGER_REQUESTS */
};

/* Returns the hash that identifies the client: that of its token, or that of its address if it has no token. */
static inline uint32_t http_account_client(const struct http_account *account) {
  return account->token != 0 ? account->token : account->address;
}

/* ---- connections ---- */

/* Starts to count a connection. Keeps `totals`. */
void http_usage_add_connection(struct http_connection_usage *connection, struct http_usage *totals, bool is_reserved);
/* Counts an ordinary connection as a reserved one from now on. */
void http_usage_reserve_connection(struct http_connection_usage *connection);
void http_usage_remove_connection(const struct http_connection_usage *connection);
/* Counts the connection for this token, instead of its earlier token. Returns false if the token has too many
 * connections. */
bool http_usage_bind_token(struct http_connection_usage *connection, uint32_t token);
/* Returns whether a connection with `pipelined` requests can have another one. All clients share HTTP_REQUESTS_MAX: the
 * more requests are in flight, the fewer each connection can have. */
bool http_usage_may_pipeline(const struct http_connection_usage *connection, size_t pipelined);

/* ---- requests ---- */

/* Starts to count a request of this connection for its address. Returns the account of the request. */
struct http_account http_usage_add_request(const struct http_connection_usage *connection);
/* Stops counting a request. Call this once, when the request is answered or will never be answered. */
void http_usage_remove_request(const struct http_account *request);
/* Returns whether the address has too many requests in flight. Waiting reads and watches count, too. */
bool http_usage_address_exceeds(const struct http_account *request);
/* Counts a request for its token, too. Returns false if the token has too many requests in flight. */
bool http_usage_set_token(struct http_account *request, uint32_t token);

/* Returns true if an urgent request may be in flight beside the pipeline of its connection. A pipeline advances by only
 * HTTP_PIPELINE_MAX writes per sync, so a client with thousands of leases would lose some while their renewals wait.
 * After true, call http_usage_remove_urgent when the request is freed. */
bool http_usage_add_urgent(const struct http_account *request);
void http_usage_remove_urgent(const struct http_account *request);

/* ---- throttling ---- */

/* Records which kind of sender has sent a request. http_usage_is_throttled depends on the senders of a connection. */
void http_usage_set_sender(struct http_connection_usage *connection, enum http_sender sender);
/* Throttles the client of a request until this loop time. Has no effect on a forwarded request. */
void http_usage_throttle(const struct http_connection_usage *connection, const struct http_account *request,
                         uint64_t until_ms);
/* See http_connection_is_throttled. */
bool http_usage_is_throttled(const struct http_connection_usage *connection, uint64_t now_ms);

#endif
