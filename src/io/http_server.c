/* The callbacks of a turn pass the received bytes to http_connection_feed, and put the connection on a ready list. If
 * a turn has no time left to read from a connection, the connection waits in `arrived` until a later turn. The hook
 * end_of_turn runs after the Raft node has completed requests. This hook serves the ready connections until the time of
 * the turn is used up. Each served connection gets one step (http_connection_resume) and one write.
 *
 * Short requests should not wait for many long ones. So a connection that had a long step is on the list READY_LONG
 * for a while. The server alternates between this list and READY_SHORT.
 *
 * A throttled connection with unprocessed input waits in the queue `throttled`. The input can be in the socket or in
 * the connection's buffer. A timer gives this queue a small, fixed share of the time.
 *
 * One timer serves the deadlines of all connections. Most deadlines are postponed before they pass, so the timer is
 * not rearmed for each change. When the timer fires, scan_deadlines checks all connections and arms the timer for the
 * next deadline. The scan runs at the end of a turn, after received bytes were read. So a pause of this process does
 * not make clients time out. */
#include "io/http_server.h"

#include "base/check.h"
#include "base/hash.h"
#include "base/log.h"
#include "io/fair_queue.h"
#include "io/handshakes.h"

#include <stdlib.h>
#include <sys/resource.h>

enum {
  /* Number of loop turns before a drain closes idle connections. The delay lets requests in transit get a response. */
  DRAIN_TURNS = 4,
  SCAN_INTERVAL_MIN_MS = 50, /* the shortest time between two scans for expired deadlines */
  SHORT_SCAN_MS = 500,
  THROTTLE_PAUSE_MS = 1,
  CANDIDATES = 64,      /* number of connections that are compared to find one to disconnect */
  OTHER_FILES = 256,    /* number of descriptors that the process needs in addition to client sockets */
  SEND_STEPS_MAX = 8,   /* number of send-only steps between two readings of the clock */
  LONG_STEP_US = 150,   /* step duration above which a connection moves to READY_LONG */
  LONG_STAY_US = 100000 /* the time that a connection stays on READY_LONG */
};

enum ready { READY_MEMBER, READY_SHORT, READY_LONG, READY_LISTS };

struct http_server {
  struct io_hook end_of_turn; /* the hook that serves ready connections; must be the first member */
  struct io_loop *loop;
  struct io_listener *listener; /* the listening socket, owned; NULL while draining */
  uint16_t port;
  const struct http_handler *handler;
  const struct http_limits *limits;
  struct io_handshakes *handshakes; /* owned; NULL: connections are not encrypted */
  bool tls_required;
  struct list connections;        /* struct connection by `link`: all open connections, owned */
  struct list ready[READY_LISTS]; /* struct connection by `ready`: to be served at the end of the turn */
  bool long_is_next;              /* whether READY_LONG is served before READY_SHORT if both have connections */
  uint64_t turn;
  uint64_t served_us;              /* when serve_ready or serve last read the clock */
  uint32_t send_steps;             /* number of send-only steps since `served_us` */
  struct list arrived;             /* struct connection by `arrived`: readable connections that wait for a later turn */
  struct io_hook read_arrived;     /* hook that reads from `arrived`; deferred while that list is not empty */
  struct fair_queue throttled;     /* struct connection by `throttled`: throttled connections whose input waits */
  struct io_timer *throttle_timer; /* owned; armed while `throttled` is not empty */
  uint64_t reading_since_us;       /* when this turn began to read from clients; 0: not yet */
  size_t connections_count;
  size_t connections_max;
  size_t member_connections;       /* number of additional connections that only cluster members can use */
  struct list reserved;            /* struct connection by `reserved`: the reserved connections, oldest first */
  size_t reserved_count;           /* number of open connections that are reserved for members */
  uint32_t clients[CLIENT_HASHES]; /* number of connections, by hash of the client's address */
  uint64_t seed;
  uint64_t accepted;
  uint64_t refused;
  bool overload_logged;
  bool memory_logged;
  struct io_timer *scan_timer;
  bool scan_is_due;
  uint64_t scan_at_ms; /* the time for which scan_timer is armed; UINT64_MAX: none */
  uint64_t scanned_at_ms;
  struct io_timer *drain_timer;   /* owned; timer that closes the remaining connections when a drain times out */
  int drain_turns;                /* turns left until a drain closes the idle connections; 0: no countdown */
  bool is_closing;                /* the countdown has ended; each connection is drained after one more read */
  void (*drained)(void *context); /* callback for the end of the drain; NULL before a drain and after the callback */
  void *drained_context;
};

struct connection {
  struct list link;           /* link in server->connections; must be the first member */
  struct list ready;          /* link in a ready list; self-linked when not on any of these lists */
  struct list arrived;        /* link in server->arrived; self-linked when not on this list */
  struct fair_item throttled; /* item of server->throttled */
  struct list reserved;       /* link in server->reserved if `refusal` is set; otherwise self-linked */
  uint64_t served_turn;
  uint64_t long_until_us;      /* time (clock_us) until which the connection is on READY_LONG */
  bool was_read;               /* bytes of a request were read */
  int refusal;                 /* HTTP status from find_refusal; unless 0, only a member can use the connection */
  uint64_t handshake_until_ms; /* the deadline of a TLS handshake; UINT64_MAX: already checked, or no data yet */
  uint32_t client;
  struct http_server *server;
  struct io_tcp *tcp;
  struct http_connection *http;
  /* Start of the period (read_timeout_ms) in which the client must read something; UINT64_MAX: all output is sent. */
  uint64_t unsent_since_ms;
  uint64_t written_bytes; /* total number of bytes that the kernel has accepted for sending */
  uint64_t acked_bytes;   /* number of bytes that the client had acknowledged at unsent_since_ms */
};

static struct connection *connection_of_ready(struct list *ready) {
  return CONTAINER_OF(ready, struct connection, ready);
}

static uint64_t clock_us(const struct http_server *server) {
  const struct http_handler *handler = server->handler;
  return handler->clock_us != NULL ? handler->clock_us(handler->context) : io_clock_us();
}

static void mark_ready(struct connection *connection) {
  if (!list_empty(&connection->ready)) return;
  struct http_server *server = connection->server;
  enum ready list = connection->long_until_us > server->served_us ? READY_LONG : READY_SHORT;
  if (http_connection_is_member(connection->http)) list = READY_MEMBER;
  list_push_back(&server->ready[list], &connection->ready);
}

static void connection_free(struct connection *connection) {
  list_remove(&connection->link);
  list_remove(&connection->ready);
  list_remove(&connection->arrived);
  list_remove(&connection->reserved);
  fair_queue_remove(&connection->server->throttled, &connection->throttled);
  connection->server->connections_count--;
  connection->server->reserved_count -= connection->refusal != 0;
  connection->server->clients[connection->client]--;
  http_connection_destroy(connection->http);
  free(connection);
}

static void connection_cut(struct connection *connection) {
  io_tcp_close(connection->tcp);
  connection_free(connection);
}

static void scan_no_later_than(struct http_server *server, uint64_t deadline_ms) {
  uint64_t earliest = server->scanned_at_ms + SCAN_INTERVAL_MIN_MS;
  uint64_t at = deadline_ms > earliest ? deadline_ms : earliest;
  if (deadline_ms == UINT64_MAX || at >= server->scan_at_ms) return;
  uint64_t now = io_loop_now_ms(server->loop);
  server->scan_at_ms = at;
  io_timer_arm(server->scan_timer, at > now ? at - now : 0);
}

/* Returns whether this turn has time to read from clients. The time for reading is `shares` times HTTP_TURN_US. */
static bool has_time_to_read(struct http_server *server, uint64_t shares) {
  uint64_t now_us = clock_us(server);
  if (server->reading_since_us == 0) server->reading_since_us = now_us;
  return now_us - server->reading_since_us < shares * HTTP_TURN_US;
}

static void read_arrived_later(struct http_server *server) {
  if (!list_empty(&server->arrived) && list_empty(&server->read_arrived.link))
    io_defer(server->loop, &server->read_arrived);
}

/* If the connection is throttled, makes its input wait for serve_throttled, and returns true. */
static bool throttle(struct connection *connection) {
  struct http_server *server = connection->server;
  if (fair_item_waits(&connection->throttled)) return true;
  if (server->is_closing || !http_connection_is_throttled(connection->http, io_loop_now_ms(server->loop))) return false;
  if (fair_queue_is_empty(&server->throttled)) io_timer_arm(server->throttle_timer, THROTTLE_PAUSE_MS);
  list_remove(&connection->arrived);
  fair_queue_add(&server->throttled, &connection->throttled, http_connection_client(connection->http), false);
  return true;
}

/* Moves a connection to the end of `arrived`, so that read_arrived reads from it once without throttling. */
static void read_later(struct connection *connection) {
  fair_queue_remove(&connection->server->throttled, &connection->throttled);
  list_remove(&connection->arrived);
  list_push_back(&connection->server->arrived, &connection->arrived);
  read_arrived_later(connection->server);
}

/* Continues throttled connections for HTTP_THROTTLED_US. Stops early at a connection that needs a step of
 * http_connection_resume: this step runs at the end of the turn, so its duration is not known here. */
static void serve_throttled(void *context) {
  struct http_server *server = context;
  uint64_t until_us = clock_us(server) + HTTP_THROTTLED_US;
  for (bool has_time = true; has_time && !fair_queue_is_empty(&server->throttled);) {
    struct connection *connection = CONTAINER_OF(fair_queue_pop(&server->throttled), struct connection, throttled);
    bool resumes = http_connection_wants_resume(connection->http);
    if (resumes) mark_ready(connection);
    if (http_connection_is_throttled(connection->http, io_loop_now_ms(server->loop))) {
      io_tcp_receive(connection->tcp, http_connection_read_bytes(connection->http));
      has_time = !resumes && clock_us(server) < until_us;
    } else {
      read_later(connection);
    }
  }
  if (!fair_queue_is_empty(&server->throttled)) io_timer_arm(server->throttle_timer, THROTTLE_PAUSE_MS);
}

/* Decides whether to read from a connection now or in a later turn. Connections of members are always read at once. A
 * new connection may belong to a member, so new connections get twice the time budget of other clients. */
static size_t on_readable(void *context) {
  struct connection *connection = context;
  struct http_server *server = connection->server;
  if (!connection->was_read && connection->handshake_until_ms == UINT64_MAX) {
    connection->handshake_until_ms = io_loop_now_ms(server->loop) + server->limits->request_timeout_ms;
    scan_no_later_than(server, connection->handshake_until_ms);
  }
  if (!list_empty(&connection->arrived) || (connection->was_read && throttle(connection))) return 0;
  if (http_connection_is_member(connection->http) || (!connection->was_read && has_time_to_read(server, 2)) ||
      (list_empty(&server->arrived) && has_time_to_read(server, 1)))
    return http_connection_read_bytes(connection->http);
  list_push_back(&server->arrived, &connection->arrived);
  read_arrived_later(server);
  return 0;
}

static void read_arrived(struct io_hook *hook) {
  struct http_server *server = CONTAINER_OF(hook, struct http_server, read_arrived);
  while (!list_empty(&server->arrived) && has_time_to_read(server, 1)) {
    struct connection *connection = CONTAINER_OF(list_pop_front(&server->arrived), struct connection, arrived);
    if (server->is_closing) mark_ready(connection);
    io_tcp_receive(connection->tcp, http_connection_read_bytes(connection->http));
  }
}

/* Responds to a client that cannot be served, and closes the connection. */
static void respond_and_close(struct http_server *server, struct io_tcp *tcp, int status, const char *extra,
                              const char *text) {
  struct buffer body;
  struct buffer response;
  buffer_init(&body);
  buffer_init(&response);
  server->handler->error_body(server->handler->context, status, text, &body);
  http_encode_response(&response, status, "application/json", http_common_headers(server->handler), bytes_of(extra),
                       buffer_view(&body), false, true);
  io_tcp_write(tcp, buffer_view(&response)); /* the response fits into the buffer of a new socket */
  io_tcp_close_lingering(tcp);
  buffer_deinit(&response);
  buffer_deinit(&body);
}

static void on_data(void *context, struct bytes data) {
  struct connection *connection = context;
  const struct http_server *server = connection->server;
  if (!connection->was_read && server->tls_required && !io_tcp_is_encrypted(connection->tcp)) {
    respond_and_close(connection->server, connection->tcp, 400, "",
                      "connection: expected TLS (https://), see --tls-required");
    connection_free(connection);
    return;
  }
  if (!connection->was_read && io_tcp_is_encrypted(connection->tcp))
    http_connection_set_encrypted(connection->http, io_tcp_member(connection->tcp));
  connection->was_read = true;
  connection->handshake_until_ms = UINT64_MAX;
  http_connection_feed(connection->http, data, io_loop_now_ms(connection->server->loop));
  mark_ready(connection);
}

static void on_end(void *context) {
  struct connection *connection = context;
  http_connection_end(connection->http, io_loop_now_ms(connection->server->loop));
  mark_ready(connection);
}

static void on_closed(void *context, const char *why) {
  (void)why;
  connection_cut(context);
}

static void on_writable(void *context) {
  mark_ready(context);
}

/* Marks a connection as ready when it has a new response. A response can appear after end_of_turn or between turns, so
 * this function also wakes the loop. */
static void on_response_ready(void *context) {
  struct connection *connection = context;
  mark_ready(connection);
  io_loop_wake(connection->server->loop);
}

/* ---- deadlines ---- */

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

static uint64_t deadline_of(const struct connection *connection) {
  uint64_t deadline = http_connection_deadline_ms(connection->http);
  if (connection->handshake_until_ms < deadline) deadline = connection->handshake_until_ms;
  if (connection->unsent_since_ms == UINT64_MAX) return deadline;
  uint64_t unsent_until_ms = connection->unsent_since_ms + read_timeout_ms(connection);
  return deadline < unsent_until_ms ? deadline : unsent_until_ms;
}

static void watch_client(struct connection *connection, uint64_t now) {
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
  watch_client(connection, now);
  uint64_t wanted_bytes = is_memory_short(connection) ? elapsed_ms * HTTP_BYTES_PER_MS_MIN : 1;
  return connection->acked_bytes - acked_before >= wanted_bytes;
}

static void on_scan_due(void *context) {
  ((struct http_server *)context)->scan_is_due = true;
}

static void scan_deadlines(struct http_server *server, uint64_t now) {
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
      connection_cut(connection);
      continue;
    }
    if (http_connection_deadline_ms(connection->http) <= now) {
      http_connection_tick(connection->http, now);
      mark_ready(connection);
    }
    uint64_t deadline = deadline_of(connection);
    if (deadline < nearest) nearest = deadline;
  }
  server->scan_is_due = false;
  server->scanned_at_ms = now;
  server->scan_at_ms = UINT64_MAX;
  scan_no_later_than(server, nearest);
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

/* Disconnects the clients that use the most memory, until the total is within the memory limit. Such clients usually
 * pipeline many requests, or do not read their responses. */
static void free_memory(struct http_server *server) {
  const struct http_memory *memory = server->limits->memory;
  if (memory == NULL || !http_memory_exceeded(memory)) {
    server->memory_logged = false;
    return;
  }
  if (!server->memory_logged) LOG_WARN("http", "memory_exceeded", LOG_U64("limit", memory->bytes_max));
  server->memory_logged = true;
  for (size_t cuts = 0; cuts < CANDIDATES && http_memory_exceeded(memory); cuts++) {
    struct connection *heaviest = find_heaviest(server, weigh_memory);
    if (heaviest == NULL) return;
    connection_cut(heaviest);
  }
}

/* ---- the end of a turn ---- */

static void send_output(struct connection *connection, uint64_t now) {
  struct bytes output = http_connection_output(connection->http);
  if (output.len == 0) return;
  size_t sent = io_tcp_write(connection->tcp, output);
  if (sent > 0) http_connection_sent(connection->http, sent);
  connection->written_bytes += sent;
  if (sent == output.len)
    connection->unsent_since_ms = UINT64_MAX;
  else if (connection->unsent_since_ms == UINT64_MAX)
    watch_client(connection, now);
}

/* Serves a connection: one step and one write. The step comes first, because it can produce output. */
static void serve(struct connection *connection, uint64_t now) {
  struct http_server *server = connection->server;
  if (server->is_closing && list_empty(&connection->arrived)) http_connection_drain(connection->http);
  bool may_be_long = http_connection_resume(connection->http, now);
  list_remove(&connection->ready);
  if (http_connection_failed(connection->http)) {
    io_tcp_reset(connection->tcp);
    connection_free(connection);
    return;
  }
  send_output(connection, now);
  if (may_be_long || ++server->send_steps == SEND_STEPS_MAX) {
    uint64_t now_us = clock_us(server);
    if (may_be_long && now_us - server->served_us > LONG_STEP_US) connection->long_until_us = now_us + LONG_STAY_US;
    server->served_us = now_us;
    server->send_steps = 0;
  }
  connection->served_turn = server->turn;
  if (http_connection_finished(connection->http)) {
    io_tcp_close_lingering(connection->tcp);
    connection_free(connection);
    return;
  }
  if (http_connection_wants_resume(connection->http) && !throttle(connection)) mark_ready(connection);
  io_tcp_read(connection->tcp, http_connection_wants_input(connection->http));
  scan_no_later_than(server, deadline_of(connection));
}

/* After DRAIN_TURNS, gives each connection one last read, because a request may have waited unread for all these turns.
 * `serve` then drains the connection. */
static void count_drain_turn(struct http_server *server) {
  if (server->drain_turns == 0) return;
  io_loop_wake(server->loop);
  if (--server->drain_turns > 0) return;
  server->is_closing = true;
  for (struct list *item = server->connections.next; item != &server->connections; item = item->next)
    read_later((struct connection *)item);
}

/* Returns the first connection of a ready list; NULL if all connections of the list were served in this turn. A
 * connection that is still ready after its step goes to the end, so it is enough to check the first one. */
static struct connection *first_ready(const struct http_server *server, enum ready list) {
  if (list_empty(&server->ready[list])) return NULL;
  struct connection *first = connection_of_ready(server->ready[list].next);
  return first->served_turn != server->turn ? first : NULL;
}

static struct connection *next_ready(struct http_server *server) {
  struct connection *member = first_ready(server, READY_MEMBER);
  if (member != NULL) return member;
  struct connection *with_short = first_ready(server, READY_SHORT);
  struct connection *with_long = first_ready(server, READY_LONG);
  if (with_short == NULL || with_long == NULL) return with_short != NULL ? with_short : with_long;
  server->long_is_next = !server->long_is_next;
  return server->long_is_next ? with_short : with_long;
}

/* Serves all ready member connections. Then serves client connections until the time of this turn is used up. At least
 * one client is served. */
static void serve_ready(struct http_server *server, uint64_t now) {
  uint64_t start_us = clock_us(server);
  server->served_us = start_us;
  struct connection *next;
  bool any_client = false;
  while ((next = next_ready(server)) != NULL) {
    bool is_client = !http_connection_is_member(next->http);
    if (is_client && any_client && server->served_us - start_us >= HTTP_TURN_US) return;
    any_client = any_client || is_client;
    serve(next, now);
  }
}

static void end_of_turn(struct io_hook *hook) {
  struct http_server *server = (struct http_server *)hook;
  uint64_t now = io_loop_now_ms(server->loop);
  server->turn++;
  count_drain_turn(server);
  if (server->scan_is_due) scan_deadlines(server, now);
  serve_ready(server, now);
  free_memory(server);
  if (server->limits->memory != NULL && http_memory_is_short(server->limits->memory))
    scan_no_later_than(server, now + SHORT_SCAN_MS);
  for (enum ready list = 0; list < READY_LISTS; list++) {
    if (!list_empty(&server->ready[list])) io_loop_wake(server->loop);
  }
  server->reading_since_us = 0;
  read_arrived_later(server);
  if (server->drained != NULL && server->connections_count == 0) {
    void (*drained)(void *context) = server->drained;
    server->drained = NULL;
    io_timer_disarm(server->drain_timer);
    drained(server->drained_context);
  }
}

static const struct io_tcp_events connection_events = {.on_readable = on_readable,
                                                       .on_data = on_data,
                                                       .on_end = on_end,
                                                       .on_closed = on_closed,
                                                       .on_writable = on_writable};

static size_t weigh_client(const struct connection *connection) {
  return http_connection_is_idle(connection->http) ? connection->server->clients[connection->client] : 0;
}

/* Closes an idle connection of a client that has more connections than `client`. Call this when all connections are in
 * use, before `client` gets another one. */
static void close_idle_for(struct http_server *server, uint32_t client) {
  struct connection *heaviest = find_heaviest(server, weigh_client);
  if (heaviest != NULL && weigh_client(heaviest) > server->clients[client] + 1) connection_cut(heaviest);
}

/* Returns 0 if `client` can have another connection, otherwise the HTTP status of the refusal. */
static int find_refusal(struct http_server *server, uint32_t client) {
  size_t max = server->connections_max;
  if (server->connections_count - server->reserved_count >= max) close_idle_for(server, client);
  size_t used = server->connections_count - server->reserved_count;
  if (used < max) return exceeds_share(server->clients[client], used, max) ? 429 : 0;
  return 503;
}

static void refuse(struct http_server *server, struct io_tcp *tcp, int refusal) {
  server->refused++;
  respond_and_close(server, tcp, refusal, HTTP_RETRY_AFTER,
                    refusal == 429 ? HTTP_TOO_MANY_OF_CLIENT : HTTP_TOO_MANY_CONNECTIONS);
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
    if (victim == NULL || server->clients[candidate->client] > server->clients[victim->client]) victim = candidate;
  }
  if (victim == NULL || server->clients[victim->client] < server->clients[client]) return false;
  refuse(server, victim->tcp, victim->refusal);
  connection_free(victim);
  return true;
}

static void on_accept(void *context, struct io_tcp *tcp) {
  struct http_server *server = context;
  /* The last byte is added after hashing, so that two addresses of one small network never get the same number. */
  struct bytes peer = io_tcp_peer(tcp);
  uint64_t network = hash64_of(bytes_make(peer.data, peer.len - 1), server->seed);
  uint32_t client = (uint32_t)((network + peer.data[peer.len - 1]) % CLIENT_HASHES);
  int refusal = find_refusal(server, client);
  if (refusal != 0 && !server->overload_logged)
    LOG_WARN("http", "too_many_connections", LOG_U64("limit", server->connections_max),
             LOG_U64("of_client", server->clients[client]));
  server->overload_logged = refusal != 0;
  if (refusal != 0 && !free_reserved_for(server, client)) {
    refuse(server, tcp, refusal);
    return;
  }
  server->accepted++;
  struct connection *connection = xcalloc(1, sizeof *connection);
  connection->server = server;
  connection->tcp = tcp;
  connection->http = http_connection_create(server->handler, server->limits, refusal, io_loop_now_ms(server->loop));
  connection->refusal = refusal;
  list_init(&connection->reserved);
  if (refusal != 0) list_push_back(&server->reserved, &connection->reserved);
  server->reserved_count += refusal != 0;
  connection->unsent_since_ms = UINT64_MAX;
  connection->handshake_until_ms = UINT64_MAX;
  connection->client = client;
  server->clients[client]++;
  http_connection_set_client(connection->http, peer, client);
  list_init(&connection->ready);
  list_init(&connection->arrived);
  list_push_back(&server->connections, &connection->link);
  server->connections_count++;
  http_connection_on_ready(connection->http, on_response_ready, connection);
  if (server->handshakes != NULL) io_tcp_offer_tls(tcp, server->handshakes, client);
  io_tcp_set_events(tcp, &connection_events, connection);
  scan_no_later_than(server, deadline_of(connection));
}

static void raise_file_limit(uint64_t connections_max) {
  struct rlimit limit;
  rlim_t wanted = (rlim_t)connections_max + LINGERING_MAX + OTHER_FILES;
  if (getrlimit(RLIMIT_NOFILE, &limit) != 0 || limit.rlim_cur >= wanted) return;
  limit.rlim_cur = wanted < limit.rlim_max ? wanted : limit.rlim_max;
  setrlimit(RLIMIT_NOFILE, &limit); /* failure is tolerable: the listener pauses when descriptors run out */
}

enum status http_server_open(struct io_loop *loop, const char *host, uint16_t port, uint32_t connections_max,
                             const struct http_handler *handler, const struct http_limits *limits,
                             struct http_server **out, struct error *err) {
  struct http_server *server = xcalloc(1, sizeof *server);
  enum status status = io_listen(loop, host, port, on_accept, server, &server->listener, err);
  if (status != STATUS_OK) {
    free(server);
    return status;
  }
  if (handler->limits_of != NULL) server->member_connections = HTTP_MEMBER_CONNECTIONS;
  raise_file_limit(connections_max + server->member_connections);
  server->loop = loop;
  server->port = io_listener_port(server->listener);
  server->seed = io_clock_ns(); /* prevents clients from choosing addresses with equal hashes */
  server->handler = handler;
  server->limits = limits;
  server->connections_max = connections_max;
  server->scan_at_ms = UINT64_MAX;
  list_init(&server->connections);
  list_init(&server->reserved);
  for (enum ready list = 0; list < READY_LISTS; list++)
    list_init(&server->ready[list]);
  list_init(&server->arrived);
  fair_queue_init(&server->throttled);
  list_init(&server->read_arrived.link);
  server->read_arrived.run = read_arrived;
  server->throttle_timer = io_timer_create(loop, serve_throttled, server);
  server->scan_timer = io_timer_create(loop, on_scan_due, server);
  server->end_of_turn.run = end_of_turn;
  server->end_of_turn.name = "responses";
  io_hook_add(loop, &server->end_of_turn);
  *out = server;
  return STATUS_OK;
}

void http_server_use_tls(struct http_server *server, struct tls *tls, bool required) {
  server->handshakes = io_handshakes_create(server->loop, tls);
  server->tls_required = required;
}

uint16_t http_server_port(const struct http_server *server) {
  return server->port;
}

size_t http_server_connections(const struct http_server *server) {
  return server->connections_count;
}

uint64_t http_server_accepted(const struct http_server *server) {
  return server->accepted;
}

uint64_t http_server_refused(const struct http_server *server) {
  return server->refused;
}

static void cut_all(void *context) {
  struct http_server *server = context;
  while (!list_empty(&server->connections))
    connection_cut((struct connection *)server->connections.next);
}

void http_server_drain(struct http_server *server, uint64_t deadline_ms, void (*drained)(void *context),
                       void *context) {
  CHECK(server->listener != NULL);
  io_listener_close(server->listener);
  server->listener = NULL;
  server->drained = drained;
  server->drained_context = context;
  server->drain_turns = DRAIN_TURNS;
  uint64_t now = io_loop_now_ms(server->loop);
  server->drain_timer = io_timer_create(server->loop, cut_all, server);
  io_timer_arm(server->drain_timer, deadline_ms > now ? deadline_ms - now : 0);
  io_loop_wake(server->loop);
}

void http_server_close(struct http_server *server) {
  io_hook_remove(&server->end_of_turn);
  list_remove(&server->read_arrived.link);
  cut_all(server);
  if (server->handshakes != NULL) io_handshakes_destroy(server->handshakes);
  if (server->listener != NULL) io_listener_close(server->listener);
  if (server->drain_timer != NULL) io_timer_destroy(server->drain_timer);
  io_timer_destroy(server->scan_timer);
  io_timer_destroy(server->throttle_timer);
  free(server);
}
