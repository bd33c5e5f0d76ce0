/* Counts the buffers of sockets, and disconnects clients that do not read when their output fills its memory.
 *
 * The kernel does not tell when a client has read, and asking it after each write would slow down small requests. So
 * written bytes count as unread until the socket is measured: after many further bytes, or by a timer that visits the
 * sockets in turn. */
#include "base/log.h"
#include "http/server/internal.h"

enum {
  IGNORED_BYTES = 2048, /* less output is not worth a system call */
  SWEPT_MAX = 256,      /* sockets per run of the timer */
  SWEEP_MS = 100,
  HURRIED_SWEEP_MS = 20,   /* from HTTP_UNREAD_HALF on */
  URGENT_SILENCE_MS = 1000 /* longer than a round trip with a lost packet */
};

static void report(const struct connection *connection) {
  const struct socket_buffers *buffers = &connection->buffers;
  const size_t added_bytes = buffers->added_bytes < IGNORED_BYTES ? 0 : buffers->added_bytes;
  http_connection_set_socket(connection->http, buffers->measured.output_bytes + added_bytes, buffers->is_backed_up);
}

static void measure(struct connection *connection) {
  const struct io_buffers measured = io_tcp_buffers(connection->tcp);
  connection->server->input_bytes += measured.input_bytes - connection->buffers.measured.input_bytes;
  connection->buffers.measured = measured;
  connection->buffers.added_bytes = 0;
}

static bool needs_visits(const struct connection *connection) {
  return connection->buffers.measured.input_bytes > 0 || http_connection_unread(connection->http) > 0 ||
         !http_connection_wants_input(connection->http);
}

static void sweep_later(const struct http_server *server) {
  const bool hurries = http_memory_unread(server->limits->memory) >= HTTP_UNREAD_HALF;
  io_timer_arm(server->buffers_timer, hurries ? HURRIED_SWEEP_MS : SWEEP_MS);
}

/* Stops further output until the kernel has sent what it has. Members never wait for the memory of clients. */
static void await_sent(struct connection *connection) {
  if (!http_connection_is_member(connection->http))
    connection->buffers.is_backed_up = io_tcp_await_sent(connection->tcp);
}

void http_buffers_send(struct connection *connection, uint64_t now) {
  struct http_server *server = connection->server;
  struct socket_buffers *buffers = &connection->buffers;
  const struct bytes output = http_connection_output(connection->http);
  const size_t sent = io_tcp_write(connection->tcp, output);
  if (sent > 0) {
    const bool is_scarce = http_memory_unread(server->limits->memory) >= HTTP_UNREAD_HALF;
    connection->written_bytes += sent;
    buffers->added_bytes += sent;
    if (buffers->added_bytes >= (is_scarce ? IGNORED_BYTES : HTTP_STEP_BYTES)) {
      measure(connection);
      if (is_scarce && buffers->measured.output_bytes > 0) await_sent(connection);
    }
    report(connection); /* first, so that the bytes are not free for a moment */
    http_connection_sent(connection->http, sent);
  }
  /* The output of a closed socket would stay in the kernel for minutes, where nobody counts it. */
  if (http_connection_finished(connection->http) && http_connection_unread(connection->http) > 0)
    await_sent(connection);
  if (sent == output.len && !buffers->is_backed_up)
    connection->unsent_since_ms = UINT64_MAX;
  else if (connection->unsent_since_ms == UINT64_MAX)
    http_deadlines_watch(connection, now);

  if (!list_empty(&buffers->link) || !needs_visits(connection)) return;
  if (list_empty(&server->buffered)) sweep_later(server);
  list_push_back(&server->buffered, &buffers->link);
  buffers->read_ms = now;
}

void http_buffers_on_writable(struct connection *connection) {
  connection->buffers.is_backed_up = false;
  measure(connection);
  report(connection);
}

void http_buffers_forget(struct connection *connection) {
  list_remove(&connection->buffers.link);
  connection->server->input_bytes -= connection->buffers.measured.input_bytes;
}

/* Returns whether the client has left its output unread for longer than the memory allows. */
static bool has_stopped_reading(struct connection *connection, uint64_t now) {
  const struct http_limits *limits = connection->server->limits;
  struct socket_buffers *buffers = &connection->buffers;
  const size_t unread = http_connection_unread(connection->http);
  const size_t unacknowledged = unread > 0 ? io_tcp_unacknowledged(connection->tcp) : 0;
  const int64_t acked_bytes = (int64_t)connection->written_bytes - (int64_t)unacknowledged;
  if (unread == 0 || acked_bytes > buffers->acked_bytes) buffers->read_ms = now;
  buffers->acked_bytes = acked_bytes;

  const enum http_unread level = http_memory_unread(limits->memory);
  const bool is_needed = level >= HTTP_UNREAD_MOST || (limits->memory != NULL && limits->memory->is_relay_full);
  if (!is_needed || http_connection_is_from_node(connection->http)) return false;
  if (!list_empty(&connection->ready) || !list_empty(&connection->arrived)) return false; /* it is the node's turn */
  const bool delays_others =
      level == HTTP_UNREAD_EXCESS && unread > HTTP_SMALL_BYTES && http_memory_is_short(limits->memory);
  const uint64_t silent_ms = now - buffers->read_ms;
  return silent_ms >= limits->request_timeout_ms || (delays_others && silent_ms >= URGENT_SILENCE_MS);
}

void http_buffers_sweep(void *context) {
  struct http_server *server = context;
  const uint64_t now = io_loop_now_ms(server->loop);
  const struct list *first_kept = &server->buffered;
  uint64_t cuts = 0;
  for (int i = 0; i < SWEPT_MAX && server->buffered.next != first_kept; i++) {
    struct connection *connection = CONTAINER_OF(list_pop_front(&server->buffered), struct connection, buffers.link);
    measure(connection);
    report(connection);
    if (has_stopped_reading(connection, now)) {
      http_acceptor_drop(connection);
      cuts++;
    } else if (needs_visits(connection)) {
      list_push_back(&server->buffered, &connection->buffers.link);
      if (first_kept == &server->buffered) first_kept = &connection->buffers.link;
    }
  }
  if (cuts > 0)
    LOG_WARN("http", "clients_not_reading", LOG_U64("disconnected", cuts),
             LOG_U64("limit", server->limits->memory->unread_max));
  if (!list_empty(&server->buffered)) sweep_later(server);
}
