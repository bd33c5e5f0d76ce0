/* An HTTP server: moves bytes between sockets and http/connection.h, and enforces limits and deadlines. Only the loop
 * thread may use it.
 *
 * Time: in one turn of the loop, the server spends up to about HTTP_TURN_US on reading from clients, and as much again
 * on building and sending responses. Connections that were not served come first in the next turn. Cluster members are
 * always served. All throttled connections (http_connection_is_throttled) together get about HTTP_THROTTLED_US per
 * millisecond, so a flood of refused requests hardly delays other clients.
 *
 * Memory: the server disconnects a client in these cases:
 *   - The client reads nothing of its response until the idle timeout expires.
 *   - Other clients wait for memory (http/quota/memory.h), and this client reads more slowly than
 *     HTTP_BYTES_PER_MS_MIN, averaged over one request timeout.
 *   - The memory for unread output runs out, and this client has stopped reading (buffers.c).
 *   - The connections themselves no longer fit (http_server_afford).
 *   - All clients together use too much memory, and this client is among those that use the most. */
#ifndef KV_HTTP_SERVER_SERVER_H
#define KV_HTTP_SERVER_SERVER_H

#include "http/connection.h"
#include "io/tcp.h"

struct http_server;
struct tls;

enum {
  /* Another member can have three connections, one per lane (raft/core/message.h), and three broken connections that
   * are not closed yet. */
  HTTP_CONNECTIONS_PER_MEMBER = 6,
  HTTP_CONNECTION_BYTES = 5 << 10, /* the least memory for a connection: in HTTP/1.1, without TLS */
  HTTP_TURN_US = 3000,
  HTTP_THROTTLED_US = 100
};

/* Starts a server that listens on `host` and `port`. Keeps `handler` and `limits`. The caller owns *out. Returns the
 * same errors as io_listen (tcp.h).
 *
 * Limits on connections:
 *   - If `connections_max` connections are open, a new connection replaces an idle connection of a client that has more
 *     connections than the new connection's client. If there is none, the new connection gets a 503 and is closed.
 *   - A new connection gets a 429 if its client already has too many connections (exceeds_share).
 *   - If `handler->limits_of` is set, additional connections are reserved for MEMBERS_MAX cluster members, so clients
 *     cannot keep members out. A probe (http_handler.is_probe) can use one for its request.
 * If possible, this call raises the process's limit on open files to allow all these connections: see http_server_fit.
 *
 * This call adds a hook that sends the responses. Hooks that complete requests must be added before this call. */
enum status http_server_open(struct io_loop *loop, const char *host, uint16_t port, uint32_t connections_max,
                             const struct http_handler *handler, const struct http_limits *limits,
                             struct http_server **out, struct error *err);
/* Divides the descriptors of the process, which needs `outgoing` of them for its own connections. If they are scarce,
 * the reserve shrinks first, to what `members` need, but to at most a third of the connections that fit. Then the limit
 * for clients falls, and the clients beyond it are disconnected. Do not call this from a handler. */
void http_server_fit(struct http_server *server, uint32_t members, uint32_t outgoing);
/* Accepts TLS connections on the port of the server. If `required` is true, connections without TLS get a 400. Keeps
 * `tls`. */
void http_server_use_tls(struct http_server *server, struct tls *tls, bool required);
uint16_t http_server_port(const struct http_server *server);
size_t http_server_connections(const struct http_server *server);
uint32_t http_server_connections_max(const struct http_server *server); /* the limit in force */
/* Returns the memory that the connections of clients need themselves, without what http_limits.memory counts. */
size_t http_server_memory(const struct http_server *server);
/* Limits this memory. At `admitted_bytes`, new connections are refused. Above `kept_bytes`, open ones are closed. */
void http_server_afford(struct http_server *server, size_t admitted_bytes, size_t kept_bytes);
/* Returns the memory that the kernel needs for the input of connections whose requests must wait. */
size_t http_server_waiting_input(const struct http_server *server);
uint64_t http_server_accepted(const struct http_server *server);
uint64_t http_server_refused(const struct http_server *server);
/* Stops listening, and closes each connection after its requests were answered. At `deadline_ms` (loop time), closes
 * the remaining connections at once. `drained` runs once, when no connection is left, and never during this call. */
void http_server_drain(struct http_server *server, uint64_t deadline_ms, void (*drained)(void *context), void *context);
void http_server_close(struct http_server *server); /* takes `server`; closes all its connections */

#endif
