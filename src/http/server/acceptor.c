/* Decides which connections a server accepts, and which it closes when connections or memory run out. */
#include "base/check.h"
#include "base/hash.h"
#include "base/log.h"
#include "http/server/internal.h"

#include <stdlib.h>

enum { CANDIDATES = 64 }; /* number of connections that are compared to find one to disconnect */

void http_acceptor_count(struct connection *connection) {
  size_t bytes = sizeof *connection + io_tcp_memory(connection->tcp) + http_connection_own_memory(connection->http);
  if (bytes < HTTP_CONNECTION_BYTES) bytes = HTTP_CONNECTION_BYTES;
  if (connection->refusal != 0) bytes = 0; /* the reserve has its own limit */
  connection->server->own_bytes += bytes - connection->own_bytes;
  connection->own_bytes = bytes;
}

/* Returns how many connections like the open ones fit into the memory; at most `limit`. */
static size_t count_affordable(const struct http_server *server, size_t limit) {
  const size_t count = server->connections_count - server->reserved_count;
  const size_t fitting = server->admitted_bytes / (count > 0 ? server->own_bytes / count : HTTP_CONNECTION_BYTES);
  return fitting < limit ? fitting : limit;
}

uint32_t http_server_connections_max(const struct http_server *server) {
  return (uint32_t)count_affordable(server, server->connections_max);
}

void http_server_afford(struct http_server *server, size_t admitted_bytes, size_t kept_bytes) {
  server->admitted_bytes = admitted_bytes;
  server->kept_bytes = kept_bytes;
  server->usage->connections_max = count_affordable(server, server->connections_shared);
}

void http_acceptor_free(struct connection *connection) {
  http_buffers_forget(connection);
  connection->server->own_bytes -= connection->own_bytes;
  list_remove(&connection->link);
  list_remove(&connection->ready);
  list_remove(&connection->arrived);
  list_remove(&connection->reserved);
  fair_queue_remove(&connection->server->throttled, &connection->throttled);
  connection->server->connections_count--;
  connection->server->reserved_count -= connection->refusal != 0;
  connection->server->usage->clients[connection->client].address_connections--;
  http_connection_destroy(connection->http);
  free(connection);
}

void http_acceptor_cut(struct connection *connection) {
  io_tcp_close(connection->tcp);
  http_acceptor_free(connection);
}

void http_acceptor_drop(struct connection *connection) {
  (http_connection_unread(connection->http) > 0 ? io_tcp_reset : io_tcp_close)(connection->tcp);
  http_acceptor_free(connection);
}

void http_acceptor_refuse(struct http_server *server, struct io_tcp *tcp, int status, const char *extra,
                          const char *text, bool head_only) {
  struct buffer body;
  struct buffer response;
  buffer_init(&body);
  buffer_init(&response);
  server->handler->error_body(server->handler->context, status, text, &body);
  struct bytes common = http_common_headers_with(&server->common_headers, http_handler_headers(server->handler));
  http_encode_response(&response, status, "application/json", common, bytes_of(extra), buffer_view(&body), head_only,
                       true);
  io_tcp_write(tcp, buffer_view(&response)); /* the response fits into the buffer of a new socket */
  io_tcp_close_lingering(tcp);
  buffer_deinit(&response);
  buffer_deinit(&body);
}

/* Examines the next CANDIDATES connections, and returns the client connection with the largest result of `weigh`.
 * Returns NULL if all results are 0. */
static struct connection *find_heaviest(struct http_server *server, size_t (*weigh)(const struct connection *)) {
  struct connection *heaviest = NULL;
  size_t weight_max = 0;
  for (size_t i = 0; i < CANDIDATES && i < server->connections_count; i++) {
    struct connection *candidate = (struct connection *)list_pop_front(&server->connections);
    list_push_back(&server->connections, &candidate->link);
    size_t weight = http_connection_is_member(candidate->http) ? 0 : weigh(candidate);
    if (weight <= weight_max) continue;
    weight_max = weight;
    heaviest = candidate;
  }
  return heaviest;
}

static size_t weigh_memory(const struct connection *connection) {
  size_t bytes = http_connection_memory(connection->http);
  return bytes > HTTP_SMALL_BYTES ? bytes + http_connection_client_memory(connection->http) : 0;
}

/* An idle client loses no request with its connection, and a watcher can resume. */
static size_t weigh_own_memory(const struct connection *connection) {
  if (http_connection_is_from_node(connection->http)) return 0;
  const bool loses_little = http_connection_is_idle(connection->http) || http_connection_only_watches(connection->http);
  return (loses_little ? 16 : 1) * connection->own_bytes;
}

/* Closes connections whose memory the data has taken since they were admitted. */
static void cut_unaffordable(struct http_server *server) {
  uint64_t cuts = 0;
  for (; cuts < CANDIDATES && server->own_bytes > server->kept_bytes; cuts++) {
    struct connection *heaviest = find_heaviest(server, weigh_own_memory);
    if (heaviest == NULL) break;
    http_acceptor_drop(heaviest);
  }
  if (cuts > 0)
    LOG_WARN("http", "connections_exceed_memory", LOG_U64("disconnected", cuts), LOG_U64("limit", server->kept_bytes));
}

void http_acceptor_free_memory(struct http_server *server) {
  const struct http_memory *memory = server->limits->memory;
  cut_unaffordable(server);
  if (memory == NULL || !http_memory_exceeded(memory)) {
    server->memory_logged = false;
    return;
  }
  if (!server->memory_logged) LOG_WARN("http", "memory_exceeded", LOG_U64("limit", memory->bytes_max));
  server->memory_logged = true;
  for (size_t cuts = 0; cuts < CANDIDATES && http_memory_exceeded(memory); cuts++) {
    struct connection *heaviest = find_heaviest(server, weigh_memory);
    if (heaviest == NULL) return;
    http_acceptor_drop(heaviest);
  }
}

static size_t weigh_client(const struct connection *connection) {
  return http_connection_is_idle(connection->http)
             ? connection->server->usage->clients[connection->client].address_connections
             : 0;
}

/* Closes an idle connection of a client that has more connections than `client`. Call this when all connections are in
 * use, before `client` gets another one. */
static void close_idle_for(struct http_server *server, uint32_t client) {
  struct connection *heaviest = find_heaviest(server, weigh_client);
  if (heaviest != NULL && weigh_client(heaviest) > server->usage->clients[client].address_connections + 1)
    http_acceptor_cut(heaviest);
}

static size_t weigh_excess(const struct connection *connection) {
  return connection->refusal == 0 ? 1 + weigh_client(connection) : 0;
}

void http_acceptor_cut_excess(struct http_server *server) {
  for (size_t tries = server->connections_count; tries > 0; tries--) {
    if (server->connections_count - server->reserved_count <= server->connections_max) return;
    struct connection *heaviest = find_heaviest(server, weigh_excess);
    if (heaviest != NULL) http_acceptor_cut(heaviest);
  }
}

/* Returns 0 if `client` can have another connection, otherwise the HTTP status of the refusal. */
static int find_refusal(struct http_server *server, uint32_t client) {
  size_t max = http_server_connections_max(server);
  if (server->connections_count - server->reserved_count >= max) close_idle_for(server, client);
  size_t used = server->connections_count - server->reserved_count;
  if (used >= max) return 503;
  return exceeds_share(server->usage->clients[client].address_connections, used, server->usage->connections_max) ? 429
                                                                                                                 : 0;
}

/* Refuses a connection without waiting for its request, so the method is unknown and the response has a body. */
static void refuse(struct http_server *server, struct io_tcp *tcp, int refusal) {
  server->refused++;
  http_acceptor_refuse(server, tcp, refusal, HTTP_RETRY_AFTER,
                       refusal == 429 ? HTTP_TOO_MANY_OF_CLIENT : HTTP_TOO_MANY_CONNECTIONS, false);
}

/* Returns whether a reserved connection is free for `client`, which may be a member. If all reserved connections are in
 * use, tries to close one whose peer has not proven to be a member. Among these, it chooses the oldest connection of
 * the address with the most connections. So non-members cannot keep members out by connecting and sending nothing. */
static bool free_reserved_for(struct http_server *server, uint32_t client) {
  struct connection *victim = NULL;
  if (server->reserved_count < server->member_connections) return true;
  for (struct list *item = server->reserved.next; item != &server->reserved; item = item->next) {
    struct connection *candidate = CONTAINER_OF(item, struct connection, reserved);
    if (http_connection_is_member(candidate->http)) continue;
    if (victim == NULL || server->usage->clients[candidate->client].address_connections >
                              server->usage->clients[victim->client].address_connections)
      victim = candidate;
  }
  if (victim == NULL ||
      server->usage->clients[victim->client].address_connections < server->usage->clients[client].address_connections)
    return false;
  refuse(server, victim->tcp, victim->refusal);
  http_acceptor_free(victim);
  return true;
}

static void log_refusal(struct http_server *server, uint32_t client, int refusal) {
  if (refusal != 0 && !server->overload_logged)
    LOG_WARN("http", "too_many_connections", LOG_U64("limit", http_server_connections_max(server)),
             LOG_U64("of_client", server->usage->clients[client].address_connections));
  server->overload_logged = refusal != 0;
}

bool http_acceptor_confirm(struct connection *connection) {
  struct http_server *server = connection->server;
  if (connection->refusal != 0 || server->own_bytes - connection->own_bytes <= server->admitted_bytes) return true;
  log_refusal(server, connection->client, 503);
  server->usage->clients[connection->client].address_connections--; /* it competes like a new connection */
  const bool is_reserved = free_reserved_for(server, connection->client);
  server->usage->clients[connection->client].address_connections++;
  if (!is_reserved) {
    refuse(server, connection->tcp, 503);
    http_acceptor_free(connection);
    return false;
  }
  connection->refusal = 503;
  http_connection_refuse(connection->http, 503);
  list_push_back(&server->reserved, &connection->reserved);
  server->reserved_count++;
  http_acceptor_count(connection);
  return true;
}

void http_acceptor_accept(void *context, struct io_tcp *tcp) {
  struct http_server *server = context;
  /* The last byte is added after hashing, so that two addresses of one small network never get the same number. */
  struct bytes peer = io_tcp_peer(tcp);
  uint64_t network = hash64_of(bytes_make(peer.data, peer.len - 1), server->seed);
  uint32_t client = (uint32_t)((network + peer.data[peer.len - 1]) % CLIENT_HASHES);
  int refusal = find_refusal(server, client);
  log_refusal(server, client, refusal);
  if (refusal != 0 && !free_reserved_for(server, client)) {
    refuse(server, tcp, refusal);
    return;
  }
  server->accepted++;
  struct connection *connection = xcalloc(1, sizeof *connection);
  connection->server = server;
  connection->tcp = tcp;
  connection->http = http_connection_create(server->handler, server->limits, refusal, io_loop_now_ms(server->loop));
  http_connection_set_common_headers(connection->http, &server->common_headers);
  connection->refusal = refusal;
  list_init(&connection->reserved);
  if (refusal != 0) list_push_back(&server->reserved, &connection->reserved);
  server->reserved_count += refusal != 0;
  connection->unsent_since_ms = UINT64_MAX;
  connection->handshake_until_ms = UINT64_MAX;
  connection->client = client;
  server->usage->clients[client].address_connections++;
  http_connection_set_client(connection->http, peer, client);
  list_init(&connection->ready);
  list_init(&connection->arrived);
  list_push_back(&server->connections, &connection->link);
  server->connections_count++;
  list_init(&connection->buffers.link);
  http_acceptor_count(connection);
  http_connection_on_ready(connection->http, http_server_on_response, connection);
  if (server->handshakes != NULL) io_tcp_offer_tls(tcp, server->handshakes, client);
  io_tcp_set_events(tcp, &http_server_events, connection);
  http_deadlines_scan_by(server, http_deadlines_of(connection));
}
