/* The deadlines of the connections of a server.
 *
 * One timer serves the deadlines of all connections. Most deadlines are postponed before they pass, so the timer is
 * not rearmed for each change. When the timer fires, http_deadlines_scan checks all connections and arms the timer for
 * the next deadline. The scan runs at the end of a turn, after received bytes were read. So a pause of this process
 * does not make clients time out. */
#include "http/server/internal.h"

enum { SCAN_INTERVAL_MIN_MS = 50 }; /* the shortest time between two scans for expired deadlines */

void http_deadlines_scan_by(struct http_server *server, uint64_t deadline_ms) {
  uint64_t earliest = server->scanned_at_ms + SCAN_INTERVAL_MIN_MS;
  uint64_t at = deadline_ms > earliest ? deadline_ms : earliest;
  if (deadline_ms == UINT64_MAX || at >= server->scan_at_ms) return;
  uint64_t now = io_loop_now_ms(server->loop);
  server->scan_at_ms = at;
  io_timer_arm(server->scan_timer, at > now ? at - now : 0);
}

static bool is_memory_short(const struct connection *connection) {
  const struct http_memory *memory = connection->server->limits->memory;
  return memory != NULL && http_memory_is_short(memory) && !http_connection_is_member(connection->http);
}

/* Returns the time after which a client that reads nothing of its response is disconnected. */
static uint64_t read_timeout_ms(const struct connection *connection) {
  const struct http_limits *limits = connection->server->limits;
  bool is_short = is_memory_short(connection) && limits->request_timeout_ms < limits->idle_timeout_ms;
  return is_short ? limits->request_timeout_ms : limits->idle_timeout_ms;
}

uint64_t http_deadlines_of(const struct connection *connection) {
  uint64_t deadline = http_connection_deadline_ms(connection->http);
  if (connection->handshake_until_ms < deadline) deadline = connection->handshake_until_ms;
  if (connection->unsent_since_ms == UINT64_MAX) return deadline;
  uint64_t unsent_until_ms = connection->unsent_since_ms + read_timeout_ms(connection);
  return deadline < unsent_until_ms ? deadline : unsent_until_ms;
}

void http_deadlines_watch(struct connection *connection, uint64_t now) {
  connection->unsent_since_ms = now;
  connection->acked_bytes = connection->written_bytes - io_tcp_unacknowledged(connection->tcp);
}

/* Returns whether the client reads its responses. While other clients wait for memory, the client must also read at
 * least HTTP_BYTES_PER_MS_MIN. */
static bool keeps_up(struct connection *connection, uint64_t now) {
  if (connection->unsent_since_ms == UINT64_MAX) return true;
  uint64_t elapsed_ms = now - connection->unsent_since_ms;
  if (elapsed_ms < read_timeout_ms(connection)) return true;
  uint64_t acked_before = connection->acked_bytes;
  http_deadlines_watch(connection, now);
  uint64_t wanted_bytes = is_memory_short(connection) ? elapsed_ms * HTTP_BYTES_PER_MS_MIN : 1;
  return connection->acked_bytes - acked_before >= wanted_bytes;
}

void http_deadlines_scan(struct http_server *server, uint64_t now) {
  uint64_t nearest = UINT64_MAX;
  for (struct list *item = server->connections.next, *next; item != &server->connections; item = next) {
    next = item->next;
    struct connection *connection = (struct connection *)item;
    if (!list_empty(&connection->arrived)) { /* bytes have arrived, but were not read yet */
      nearest = now;
      continue;
    }
    bool is_late = connection->handshake_until_ms <= now;
    if (is_late) connection->handshake_until_ms = UINT64_MAX;
    if (!keeps_up(connection, now) || (is_late && io_tcp_in_handshake(connection->tcp))) {
      http_acceptor_drop(connection);
      continue;
    }
    if (http_connection_deadline_ms(connection->http) <= now) {
      http_connection_tick(connection->http, now);
      http_server_mark_ready(connection);
    }
    uint64_t deadline = http_deadlines_of(connection);
    if (deadline < nearest) nearest = deadline;
  }
  server->scan_is_due = false;
  server->scanned_at_ms = now;
  server->scan_at_ms = UINT64_MAX;
  http_deadlines_scan_by(server, nearest);
}
