/* An HTTP server: moves bytes between sockets and http/connection.h, and enforces limits and deadlines. Only the
 * loop thread may use it.
 *
 * Time: in one turn of the loop, the server reads from clients for about HTTP_TURN_US, and makes and sends responses
 * for the same time. Connections that were not served come first in the next turn. Cluster members are always served.
 *
 * Memory: the server disconnects a client that reads nothing of its response for the idle timeout. While other
 * clients wait for memory (http/memory.h), it also disconnects clients that read less than HTTP_BYTES_PER_MS_MIN
 * during a request timeout. If all clients together use too much memory, it disconnects those that use most. */
#ifndef KV_IO_HTTP_SERVER_H
#define KV_IO_HTTP_SERVER_H

#include "http/connection.h"
#include "io/tcp.h"

struct http_server;
struct tls;

enum {
  /* The number of connections that are reserved for members. Each of the other members can have three connections, one
   * per lane (raft/core/message.h), and three broken connections that are not closed yet. */
  HTTP_MEMBER_CONNECTIONS = 96,
  HTTP_TURN_US = 3000
};

/* Listens and serves. Keeps `handler` and `limits`. The caller owns *out. The errors are those of io_listen (tcp.h).
 *
 * If `connections_max` connections are open, a new connection replaces an idle connection of another client that has
 * more connections. If there is no such client, the new connection gets a 503 and is closed. It gets a 429 if its
 * client has too many connections (exceeds_share). If the handler has limits_of, there are HTTP_MEMBER_CONNECTIONS
 * more connections. They only serve cluster members, so clients cannot keep members out. The limit of open files of the
 * process is raised accordingly, if possible.
 *
 * This call adds a hook that sends the responses. Hooks that complete requests must be added before this call. */
enum status http_server_open(struct io_loop *loop, const char *host, uint16_t port, uint32_t connections_max,
                             const struct http_handler *handler, const struct http_limits *limits,
                             struct http_server **out, struct error *err);
/* Serves connections with TLS on the same port. If `required` is true, connections without TLS get a 400. Keeps
 * `tls`. */
void http_server_use_tls(struct http_server *server, struct tls *tls, bool required);
uint16_t http_server_port(const struct http_server *server);
size_t http_server_connections(const struct http_server *server);
uint64_t http_server_accepted(const struct http_server *server);
uint64_t http_server_refused(const struct http_server *server);
/* Stops listening, and closes each connection after its requests were answered. At `deadline_ms` (loop time), closes
 * the remaining connections at once. `drained` runs once, when no connection is left, and never during this call. */
void http_server_drain(struct http_server *server, uint64_t deadline_ms, void (*drained)(void *context), void *context);
void http_server_close(struct http_server *server); /* takes `server`; closes all its connections */

#endif
