/* TCP between simulated nodes, for sim_config.wire. It carries Raft's lanes, forwarded requests and connection checks.
 *
 * The model includes the mechanisms that determine how long a fault lasts for the nodes:
 *   - A packet that cannot pass is repeated after 200 ms, and a SYN after 1 s. Each further wait is twice as long.
 *   - A machine without power sends nothing. Its peers keep half-open connections until they get a reset from the
 *     restarted machine, or until their keepalive probes have failed.
 *   - A firewall refuses or drops new connections, or also the open ones.
 *   - The connections of a link take turns to use its bandwidth.
 *
 * There is no slow start and no queue in a router. Acknowledgements of data take no time. Whether a packet passes is
 * decided when it leaves, so only a packet that cannot pass is repeated. */
#include <errno.h>
#include <stdlib.h>

#include "base/check.h"
#include "io/tcp.h"
#include "lab/sim/world_state.h"
#include "lab/virtual/wire.h"
#include "raft/transporthttp/transporthttp.h"

enum {
  DATA_RETRY_US = 200000,
  SYN_RETRY_US = 1000000,
  RETRY_US_MAX = 64000000, /* the kernel gives up instead of waiting longer */
  KEEPALIVE_IDLE_US = KEEPALIVE_IDLE_SECONDS * SIM_MILLION,
  KEEPALIVE_INTERVAL_US = KEEPALIVE_INTERVAL_SECONDS * SIM_MILLION,
  KEEPALIVE_TIMEOUT_US = KEEPALIVE_IDLE_US + KEEPALIVE_PROBES * KEEPALIVE_INTERVAL_US,
  WINDOW_BYTES = IO_WIRE_BUFFER_BYTES,
  PACKET_BYTES = 1448,
  PACKETS_PER_SECOND_MAX = 1000, /* a faster link has larger packets, which saves events */
  SPLIT_PPM = 50000              /* the probability that a write arrives in pieces */
};

/* What a SIM_TCP event brings to an end of a connection. */
enum step {
  PACKET_SYN,
  PACKET_SYN_ACK,
  PACKET_ACK, /* completes the handshake */
  PACKET_DATA,
  PACKET_FIN,
  PACKET_PROBE, /* has no effect, unless the receiver no longer knows the connection */
  PACKET_RESET,
  TIMER_SYN,
  TIMER_SEND,
  TIMER_KEEPALIVE,
  STEPS
};

enum end_state {
  END_UNUSED, /* the accepting end, before the handshake is complete */
  END_CONNECTING,
  END_OPEN,
  END_GONE /* the kernel no longer knows the connection */
};

struct end {
  struct io_wire wire; /* must be the first member */
  struct connection *connection;
  struct end *peer;
  struct sim_node *node;
  struct io_socket *socket; /* NULL: not accepted yet, or closed. The kernel still sends the rest of a closed socket */
  enum end_state state;

  struct buffer out;   /* the written bytes */
  size_t acknowledged; /* a position in `out` */
  size_t sent;         /* a position in `out`, not before `acknowledged` */
  size_t unread;       /* the number of sent bytes that the peer's process has not read */
  bool owes_ack, owes_fin, owes_probe;
  bool awaits_timer; /* nothing leaves before the next TIMER_SEND */
  uint64_t retry_us; /* the last wait for a repetition; 0: the last packet has passed */

  uint64_t written_us; /* when the process made its last write, including its processing time in that turn */
  uint64_t arrival_us; /* of the newest packet; no later one overtakes it */
  uint64_t heard_us;   /* the last sign of life from the peer */
};

struct connection {
  struct list link; /* in sim_world.tcp_connections; must be the first member */
  struct end client, server;
  uint16_t port;
  enum raft_lane lane; /* RAFT_LANES: it carries no Raft messages */
  bool is_silent;      /* all its packets are lost */
  uint32_t events;     /* the number of queued events that refer to it */
};

static uint64_t later(uint64_t a, uint64_t b) {
  return a > b ? a : b;
}

static uint64_t now_us(const struct end *end) {
  return end->node->world->now_us;
}

static struct sim_direction *direction_of(const struct end *sender) {
  return &sender->node->world->directions[sender->node->number][sender->peer->node->number];
}

static void schedule(struct end *end, uint64_t at_us, enum step step, size_t bytes) {
  end->connection->events++;
  sim_push(end->node->world, at_us, SIM_TCP, end->node->number, bytes * STEPS + step, end);
}

static void fail(struct end *end, int error) {
  if (end->state != END_GONE && end->socket != NULL) io_wire_fail(end->socket, error);
  end->state = END_GONE;
}

/* ---- the network ---- */

/* Returns whether the link loses the unsent bytes for their size, as it does with a wrong MTU (sim_world_silence). */
static bool is_too_large(const struct end *sender) {
  const struct connection *connection = sender->connection;
  if (sender != &connection->client || connection->lane == RAFT_LANES) return false;
  const size_t fatal_bytes =
      sender->node->world->connections[sender->node->number][sender->peer->node->number][connection->lane].fatal_bytes;
  return fatal_bytes != 0 && sender->out.len - sender->sent >= fatal_bytes;
}

static bool is_blocked(const struct end *sender) {
  const struct connection *connection = sender->connection;
  if (connection->is_silent || connection->server.node->incoming == IO_VIRTUAL_SILENT) return true;
  if (!sender->node->has_power || !sender->peer->node->has_power) return true;
  if (direction_of(sender)->is_cut || is_too_large(sender)) return true;
  /* If the acknowledgements are lost, new packets leave only until the first repetition is due. */
  const struct sim_direction *back = direction_of(sender->peer);
  return back->is_cut && now_us(sender) >= back->cut_at_us + DATA_RETRY_US;
}

/* Returns the time at which the link has transmitted a packet. Its sender waits for this, so others get their turn. */
static uint64_t use_bandwidth(struct end *sender, size_t bytes) {
  struct sim_direction *direction = direction_of(sender);
  if (direction->net.bandwidth == 0 || bytes == 0) return now_us(sender);
  direction->free_us = later(now_us(sender), direction->free_us) + bytes * SIM_MILLION / direction->net.bandwidth;
  sender->awaits_timer = true;
  schedule(sender, direction->free_us, TIMER_SEND, 0);
  return direction->free_us;
}

/* Sends a packet. Returns false if it will not arrive. */
static bool transmit(struct end *sender, enum step packet, size_t bytes) {
  struct sim_world *world = sender->node->world;
  struct sim_direction *direction = direction_of(sender);
  direction->sent++;
  if (is_blocked(sender)) {
    world->faults[SIM_FAULT_BLOCKED]++;
    return false;
  }
  if (sim_chance(&world->net_random, direction->net.loss_ppm)) {
    world->faults[SIM_FAULT_LOST]++;
    return false;
  }
  const uint64_t left_us = later(use_bandwidth(sender, bytes), sender->written_us);
  sender->arrival_us = later(sender->arrival_us, left_us + sim_draw_delay(world, direction));
  schedule(sender->peer, sender->arrival_us, packet, bytes);
  return true;
}

/* ---- sending ---- */

/* Schedules the next repetition. Ends the connection if there have been enough. */
static void back_off(struct end *end, uint64_t first_us, enum step timer) {
  end->retry_us = end->retry_us == 0 ? first_us : 2 * end->retry_us;
  if (end->retry_us > RETRY_US_MAX)
    fail(end, ETIMEDOUT);
  else
    schedule(end, now_us(end) + end->retry_us, timer, 0);
}

static void send_syn(struct end *client) {
  back_off(client, SYN_RETRY_US, TIMER_SYN);
  if (client->state == END_CONNECTING) transmit(client, PACKET_SYN, 0);
}

static void stall(struct end *end) {
  end->awaits_timer = true;
  back_off(end, DATA_RETRY_US, TIMER_SEND);
}

static size_t draw_packet_bytes(const struct end *end) {
  struct prng *random = &end->node->world->net_random;
  const uint32_t bandwidth = direction_of(end)->net.bandwidth;
  const size_t packet_bytes = later(PACKET_BYTES, bandwidth / PACKETS_PER_SECOND_MAX);
  size_t bytes = end->out.len - end->sent;
  if (bytes > WINDOW_BYTES - end->unread) bytes = WINDOW_BYTES - end->unread;
  if (bandwidth != 0 && bytes > packet_bytes) bytes = packet_bytes;
  return sim_chance(random, SPLIT_PPM) ? 1 + prng_below(random, bytes) : bytes;
}

/* Returns the packet that is due next; STEPS: none. */
static enum step next_packet(const struct end *end) {
  if (end->state != END_OPEN || end->awaits_timer) return STEPS;
  if (end->owes_ack) return PACKET_ACK;
  if (end->sent < end->out.len && end->unread < WINDOW_BYTES) return PACKET_DATA;
  if (end->sent == end->out.len && end->owes_fin) return PACKET_FIN;
  return end->owes_probe ? PACKET_PROBE : STEPS;
}

static void send_packets(struct end *end) {
  enum step packet;
  while ((packet = next_packet(end)) != STEPS) {
    const size_t bytes = packet == PACKET_DATA ? draw_packet_bytes(end) : 0;
    if (!transmit(end, packet, bytes)) {
      stall(end);
      return;
    }
    end->sent += bytes;
    end->unread += bytes;
    end->retry_us = 0;
    end->owes_ack = end->owes_probe = false;
    if (packet == PACKET_FIN) end->owes_fin = false;
  }
}

static void keep_alive(struct end *end) {
  if (end->state != END_OPEN || end->socket == NULL) return;
  const uint64_t idle_us = now_us(end) - end->heard_us;
  if (idle_us < KEEPALIVE_IDLE_US) {
    schedule(end, end->heard_us + KEEPALIVE_IDLE_US, TIMER_KEEPALIVE, 0);
  } else if (idle_us < KEEPALIVE_TIMEOUT_US) {
    if (!end->owes_ack) transmit(end, PACKET_PROBE, 0);
    schedule(end, now_us(end) + KEEPALIVE_INTERVAL_US, TIMER_KEEPALIVE, 0);
  } else {
    fail(end, ETIMEDOUT);
  }
}

/* ---- receiving ---- */

static void establish(struct end *end) {
  end->state = END_OPEN;
  end->retry_us = 0;
  end->heard_us = now_us(end);
  keep_alive(end);
}

static bool accepts(const struct end *server) {
  const struct sim_node *node = server->node;
  return node->up && node->incoming != IO_VIRTUAL_REFUSED && io_wire_has_listener(node->loop, server->connection->port);
}

static void take_syn(struct end *server) {
  const enum io_virtual_entry entry = server->node->new_connections;
  if (server->state != END_UNUSED || entry == IO_VIRTUAL_SILENT) return;
  transmit(server, entry == IO_VIRTUAL_OPEN && accepts(server) ? PACKET_SYN_ACK : PACKET_RESET, 0);
}

static void take_syn_ack(struct end *client) {
  if (client->state != END_CONNECTING) return;
  establish(client);
  io_wire_open(client->socket);
  client->owes_ack = true;
  send_packets(client);
}

/* Answers a packet for which no socket exists. If the reset is lost, the sender repeats its packet. */
static void reject(struct end *end) {
  struct end *sender = end->peer;
  end->state = END_GONE;
  if (transmit(end, PACKET_RESET, 0) || sender->state != END_OPEN) return;
  sender->owes_probe = true;
  if (!sender->awaits_timer) stall(sender);
}

static void take_ack(struct end *server) {
  if (server->state != END_UNUSED || !accepts(server)) {
    reject(server);
    return;
  }
  server->socket =
      io_wire_accept(server->node->loop, server->connection->port, &server->peer->node->host, &server->wire);
  establish(server);
}

static void take_data(struct end *end, size_t bytes) {
  struct end *sender = end->peer;
  io_wire_deliver(end->socket, bytes_make(sender->out.data + sender->acknowledged, bytes));
  sender->acknowledged += bytes;
  if (sender->socket != NULL) io_wire_acknowledge(sender->socket);
  if (2 * sender->acknowledged < sender->out.len) return; /* moving the rest each time would take quadratic time */
  buffer_consume(&sender->out, sender->acknowledged);
  sender->sent -= sender->acknowledged;
  sender->acknowledged = 0;
}

/* Handles the packets that follow the handshake. */
static void take_packet(struct end *end, enum step packet, size_t bytes) {
  if (end->state == END_OPEN && end->socket == NULL && packet == PACKET_FIN) return; /* both ends have closed */
  if (end->state != END_OPEN || end->socket == NULL) {
    reject(end);
    return;
  }
  end->heard_us = end->peer->heard_us = now_us(end);
  if (packet == PACKET_DATA) take_data(end, bytes);
  if (packet == PACKET_FIN) io_wire_end(end->socket);
}

static void destroy(struct connection *connection) {
  list_remove(&connection->link);
  buffer_deinit(&connection->client.out);
  buffer_deinit(&connection->server.out);
  free(connection);
}

/* Returns whether the server's process can still read something. */
static bool can_deliver(const struct connection *connection) {
  const struct end *server = &connection->server;
  if (server->state == END_UNUSED) return connection->client.state == END_OPEN;
  return server->socket != NULL;
}

static void clean_up(struct connection *connection) {
  if (connection->client.socket != NULL) return;
  if (!can_deliver(connection)) sim_wiretap_lose(connection->client.node, connection);
  if (connection->events == 0 && connection->server.socket == NULL) destroy(connection);
}

void sim_tcp_event(const struct sim_event *event) {
  struct end *end = event->data;
  const enum step step = (enum step)(event->number % STEPS);
  switch (step) {
  case PACKET_SYN:
    take_syn(end);
    break;
  case PACKET_SYN_ACK:
    take_syn_ack(end);
    break;
  case PACKET_ACK:
    take_ack(end);
    break;
  case PACKET_DATA:
  case PACKET_FIN:
  case PACKET_PROBE:
    take_packet(end, step, event->number / STEPS);
    break;
  case PACKET_RESET:
    fail(end, end->state == END_CONNECTING ? ECONNREFUSED : ECONNRESET);
    break;
  case TIMER_SYN:
    if (end->state == END_CONNECTING) send_syn(end);
    break;
  case TIMER_SEND:
    end->awaits_timer = false;
    send_packets(end);
    break;
  case TIMER_KEEPALIVE:
    keep_alive(end);
    break;
  case STEPS:
    UNREACHABLE("not a step");
  }
  end->connection->events--;
  clean_up(end->connection);
}

/* ---- the calls of the sockets ---- */

static struct end *end_of(struct io_wire *wire) {
  return (struct end *)(void *)wire;
}

/* The time for a Raft message is charged when it has been decoded, as in a world without `wire`. */
static void charge(const struct end *end, size_t bytes) {
  if (end->connection->lane == RAFT_LANES) end->node->host.moved(&end->node->host, bytes);
}

static void wire_label(struct io_wire *wire, uint8_t label) {
  end_of(wire)->connection->lane = transporthttp_lane_of_label(label);
}

static void wire_send(struct io_wire *wire, struct bytes data) {
  struct end *end = end_of(wire);
  charge(end, data.len);
  end->written_us = now_us(end) + end->node->spent_us;
  buffer_append_bytes(&end->out, data);
  send_packets(end);
}

static size_t wire_unacknowledged(const struct io_wire *wire) {
  const struct end *end = (const struct end *)(const void *)wire;
  return end->out.len - end->acknowledged;
}

static void wire_consume(struct io_wire *wire, size_t bytes) {
  struct end *end = end_of(wire);
  charge(end, bytes);
  end->node->last_read = (struct sim_read){end->connection, end->peer->node->number};
  end->peer->unread -= bytes;
  send_packets(end->peer);
}

static void wire_shutdown(struct io_wire *wire) {
  end_of(wire)->owes_fin = true;
  send_packets(end_of(wire));
}

static void wire_close(struct io_wire *wire, bool resets) {
  struct end *end = end_of(wire);
  struct connection *connection = end->connection;
  if (resets && end->state == END_OPEN) transmit(end, PACKET_RESET, 0);
  if (resets || end->state == END_CONNECTING) end->state = END_GONE;
  end->socket = NULL;
  if (end == &connection->client && connection->lane != RAFT_LANES)
    sim_wiretap_closed(end->node, end->peer->node->number, connection->lane, connection);
  clean_up(connection);
}

struct io_wire *sim_tcp_dial(struct io_host *host, uint32_t address, uint16_t port, struct io_socket *socket) {
  static const struct io_wire_ops ops = {.label = wire_label,
                                         .send = wire_send,
                                         .unacknowledged = wire_unacknowledged,
                                         .consume = wire_consume,
                                         .shutdown = wire_shutdown,
                                         .close = wire_close};
  struct sim_node *node = CONTAINER_OF(host, struct sim_node, host);
  struct sim_world *world = node->world;
  uint32_t to = address - SIM_NETWORK - 1;
  if (to >= world->config.nodes_count) return NULL;
  if (world->nodes[to].misdirected_to != NULL) to = world->nodes[to].misdirected_to->number;
  if (to == node->number) return NULL;
  struct connection *connection = xmalloc(sizeof *connection);
  *connection = (struct connection){
      .client = {.wire.ops = &ops, .connection = connection, .peer = &connection->server, .node = node},
      .server = {.wire.ops = &ops, .connection = connection, .peer = &connection->client, .node = &world->nodes[to]},
      .port = port,
      .lane = RAFT_LANES};
  list_push_back(&world->tcp_connections, &connection->link);
  connection->client.socket = socket;
  connection->client.state = END_CONNECTING;
  send_syn(&connection->client);
  return &connection->client.wire;
}

/* ---- faults ---- */

static struct connection *connection_at(struct list *link) {
  return (struct connection *)(void *)link;
}

static bool is_open_between(const struct connection *connection, uint8_t from, uint8_t to) {
  return connection->client.node->number == from && connection->server.node->number == to &&
         connection->client.state != END_CONNECTING;
}

void sim_tcp_cut_power(struct sim_world *world, uint8_t number) {
  for (struct list *link = world->tcp_connections.next; link != &world->tcp_connections; link = link->next) {
    struct connection *connection = connection_at(link);
    if (connection->client.node->number == number) connection->client.state = END_GONE;
    if (connection->server.node->number == number && connection->server.state == END_OPEN)
      connection->server.state = END_GONE;
  }
}

void sim_tcp_reset(struct sim_world *world, uint8_t from, uint8_t to) {
  for (struct list *link = world->tcp_connections.next; link != &world->tcp_connections; link = link->next) {
    struct connection *connection = connection_at(link);
    if (!is_open_between(connection, from, to)) continue;
    fail(&connection->client, ECONNRESET);
    fail(&connection->server, ECONNRESET);
  }
}

void sim_tcp_silence(struct sim_world *world, uint8_t from, uint8_t to, enum raft_lane lane) {
  for (struct list *link = world->tcp_connections.next; link != &world->tcp_connections; link = link->next) {
    struct connection *connection = connection_at(link);
    if (is_open_between(connection, from, to) && connection->lane == lane) connection->is_silent = true;
  }
}

void sim_tcp_deinit(struct sim_world *world) {
  for (struct list *link; (link = list_pop_front(&world->tcp_connections)) != NULL;)
    destroy(connection_at(link));
}
