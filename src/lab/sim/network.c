/* The simulated network. It has two modes (sim_config.connections):
 *
 * - Without connections, each message travels separately. It can be lost, delayed, duplicated or overtaken. This is
 *   harder for Raft than a real network.
 * - With connections, messages travel as in production (raft/transporthttp/, http/client/). Each pair of nodes has
 *   one connection per lane. Requests arrive in order, and responses are sent in the order of the requests. So a
 *   response that waits for a disk delays all later responses. While a link is cut, its packets wait. A connection
 *   breaks when a response is late, or when the receiver stops or restarts. The sender notices the break once, and its
 *   next requests wait for a while. Requests that were in flight can still arrive.
 *
 * In both modes, messages in flight survive a crash of their sender, and can reach a receiver that has restarted.
 * Packets that wait at a cut link, or for bandwidth, are still in the kernel of their sender, so its power cut loses
 * them. Messages that sim_world_hold has held back count as in flight.
 *
 * HTTP itself is not simulated: no bytes, no parser, no limits of the server. bandwidth.c limits the rate of a link.
 *
 * With sim_config.wire, no message enters this network. tcp.c then uses its links and their faults. */
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "lab/sim/recorder.h"

enum {
  /* Without connections: the probability that the sender notices a lost message, and the longest time this takes. */
  LOSS_NOTICED_PPM = 60000,
  LOSS_NOTICED_US = 50000,

  /* With connections: */
  BACKOFF_MIN_US = 10000,      /* as in transporthttp.c */
  BACKOFF_MAX_US = 320000,     /* as in transporthttp.c */
  RESET_NOTICED_US = 2000,     /* longest time until a node notices a reset */
  RETRANSMIT_US_MAX = 1000000, /* longest time until packets continue after a cut */
  STILL_ARRIVES_PPM = 500000   /* fraction of requests on a broken connection that still arrive */
};

/* ---- packets ---- */

static struct sim_packet *make_packet(struct sim_world *world, uint8_t from, uint8_t to,
                                      const struct raft_message *message, struct bytes entries) {
  struct sim_packet *packet = world->packets_free;
  if (packet == NULL) {
    packet = xcalloc(1, sizeof *packet);
    packet->next_all = world->packets_all;
    world->packets_all = packet;
  } else {
    world->packets_free = packet->next;
  }
  packet->exchange = NULL;
  packet->is_free = false;
  packet->late_us = 0;
  packet->from = from;
  packet->to = to;
  packet->is_empty = false;
  packet->is_ordered = false;
  packet->was_held = false;
  packet->record_id = 0;
  packet->message = *message;
  buffer_clear(&packet->entries);
  if (entries.len > 0) buffer_append_bytes(&packet->entries, entries);
  return packet;
}

void sim_packet_free(struct sim_world *world, struct sim_packet *packet) {
  if (packet->record_id != 0) sim_record_lost(world, packet->record_id, "connection");
  packet->is_free = true;
  packet->next = world->packets_free;
  world->packets_free = packet;
}

void sim_packets_add(struct sim_packets *packets, struct sim_packet *packet) {
  packet->next = NULL;
  if (packets->last == NULL) {
    packets->first = packet;
  } else {
    packets->last->next = packet;
  }
  packets->last = packet;
}

struct sim_packet *sim_packets_take(struct sim_packets *packets) {
  struct sim_packet *packet = packets->first;
  if (packet == NULL) return NULL;
  packets->first = packet->next;
  if (packets->first == NULL) packets->last = NULL;
  return packet;
}

uint64_t sim_draw_delay(struct sim_world *world, const struct sim_direction *direction) {
  const struct sim_net *net = &direction->net;
  uint64_t us = net->delay_us + sim_below(&world->net_random, net->jitter_us);
  if (!sim_chance(&world->net_random, net->tail_ppm)) return us;
  world->faults[SIM_FAULT_DELAYED]++;
  return us + sim_below(&world->net_random, net->tail_us);
}

/* ---- connections: exchanges ---- */

static struct sim_exchange *make_exchange(struct sim_world *world, struct sim_connection *connection) {
  struct sim_exchange *exchange = world->exchanges_free;
  if (exchange == NULL) {
    exchange = xcalloc(1, sizeof *exchange);
    exchange->next_all = world->exchanges_all;
    world->exchanges_all = exchange;
  } else {
    world->exchanges_free = exchange->next;
  }
  exchange->next = NULL;
  exchange->connection = connection;
  exchange->state = SIM_EXCHANGE_SENT;
  exchange->sent_us = world->now_us;
  exchange->response = NULL;
  *(connection->first == NULL ? &connection->first : &connection->last->next) = exchange;
  connection->last = exchange;
  if (connection->unanswered == NULL) connection->unanswered = exchange;
  return exchange;
}

static void free_exchange(struct sim_world *world, struct sim_exchange *exchange) {
  exchange->next = world->exchanges_free;
  world->exchanges_free = exchange;
}

/* Returns the arrival time of a message in the mode without connections. Messages can overtake each other, but
 * `ordered` messages arrive in the order in which they were sent. */
static uint64_t draw_arrival(struct sim_world *world, struct sim_direction *direction, uint64_t left_us, bool ordered) {
  uint64_t at_us = left_us + sim_draw_delay(world, direction);
  if (ordered || !sim_chance(&world->net_random, direction->net.reorder_ppm)) {
    if (at_us < direction->ordered_at_us) at_us = direction->ordered_at_us;
    direction->ordered_at_us = at_us;
  }
  if (at_us < direction->newest_at_us) world->faults[SIM_FAULT_OVERTAKEN]++;
  if (at_us > direction->newest_at_us) direction->newest_at_us = at_us;
  return at_us;
}

void sim_packet_travel(struct sim_world *world, struct sim_packet *packet) {
  const struct sim_exchange *exchange = packet->exchange;
  struct sim_direction *direction = &world->directions[packet->from][packet->to];
  uint64_t at_us = world->now_us + packet->late_us;
  at_us = exchange == NULL ? draw_arrival(world, direction, at_us, packet->is_ordered)
                           : at_us + sim_draw_delay(world, direction);
  if (exchange != NULL && exchange->connection != NULL) {
    struct sim_connection *connection = exchange->connection;
    uint64_t *newest_us = &connection->newest_us[exchange->state == SIM_EXCHANGE_RETURNS];
    if (at_us < *newest_us) at_us = *newest_us;
    *newest_us = at_us;
    if (exchange == connection->first) connection->progress_us = world->now_us;
  }
  sim_push(world, at_us, SIM_MESSAGE, packet->to, 0, packet);
}

static void send_packet(struct sim_world *world, struct sim_packet *packet) {
  struct sim_direction *direction = &world->directions[packet->from][packet->to];
  if (!direction->is_cut) {
    packet->late_us += world->nodes[packet->from].spent_us;
    sim_bandwidth_send(world, packet);
    return;
  }
  direction->sent++;
  world->faults[SIM_FAULT_BLOCKED]++;
  sim_packets_add(&direction->stopped, packet);
}

static void send_answer(struct sim_world *world, struct sim_packet *packet) {
  struct sim_exchange *exchange = packet->exchange;
  if (exchange->connection == NULL) {
    sim_packet_free(world, packet);
    free_exchange(world, exchange);
    return;
  }
  exchange->state = SIM_EXCHANGE_ANSWERED;
  exchange->response = packet;
  struct sim_connection *connection = exchange->connection;
  while (connection->unanswered != NULL && connection->unanswered->state == SIM_EXCHANGE_ANSWERED) {
    exchange = connection->unanswered;
    exchange->state = SIM_EXCHANGE_RETURNS;
    connection->unanswered = exchange->next;
    send_packet(world, exchange->response);
  }
}

static void answer_nothing(struct sim_world *world, struct sim_exchange *exchange) {
  const struct raft_message nothing = {0};
  const struct sim_connection *connection = exchange->connection;
  uint8_t from = connection != NULL ? connection->to : 0, to = connection != NULL ? connection->from : 0;
  struct sim_packet *packet = make_packet(world, from, to, &nothing, bytes_make(NULL, 0));
  packet->exchange = exchange;
  packet->is_empty = true;
  send_answer(world, packet);
}

static void lose_exchange(struct sim_world *world, struct sim_exchange *exchange) {
  exchange->state = SIM_EXCHANGE_LOST;
  if (exchange->connection == NULL) free_exchange(world, exchange);
}

void sim_packet_discard(struct sim_world *world, struct sim_packet *packet) {
  world->faults[SIM_FAULT_LOST]++;
  if (packet->exchange != NULL) lose_exchange(world, packet->exchange);
  sim_packet_free(world, packet);
}

/* ---- connections: timeouts and resets ---- */

/* Returns when the oldest request times out. On the lanes for data, the timeout measures silence, so that a large
 * request can cross a slow link. */
static uint64_t deadline_us(const struct sim_world *world, const struct sim_connection *connection) {
  uint64_t since_us = connection->first->sent_us;
  if (connection->lane != RAFT_LANE_CONTROL) {
    if (connection->progress_us > since_us) since_us = connection->progress_us;
    if (sim_bandwidth_is_uploading(world, connection)) since_us = world->now_us;
  }
  return since_us + (uint64_t)world->config.options.election_max_ms * 1000 * LINK_TIMEOUTS;
}

static void look_at(struct sim_world *world, struct sim_connection *connection, uint64_t at_us) {
  struct sim_event event = {
      .at_us = at_us, .kind = SIM_CONNECTION, .node = connection->from, .number = connection->to, .data = connection};
  connection->look = sim_events_push(&world->events, &event);
}

static void reset_connection(struct sim_world *world, struct sim_connection *connection) {
  if (connection->first == NULL) connection->peer_start = 0; /* the next request opens a new connection */
  if (connection->is_reset || connection->first == NULL) return;
  connection->is_reset = true;
  uint64_t sent_us = world->now_us > connection->retry_us ? world->now_us : connection->retry_us;
  look_at(world, connection, sent_us + prng_below(&world->net_random, RESET_NOTICED_US));
}

/* Closes a connection and drops its exchanges. An exchange that a node or a packet still refers to is freed later. */
static void close_connection(struct sim_world *world, struct sim_connection *connection) {
  while (connection->first != NULL) {
    struct sim_exchange *exchange = connection->first;
    connection->first = exchange->next;
    exchange->connection = NULL;
    if (exchange->state == SIM_EXCHANGE_ANSWERED) sim_packet_free(world, exchange->response);
    if (exchange->state == SIM_EXCHANGE_ANSWERED || exchange->state == SIM_EXCHANGE_LOST)
      free_exchange(world, exchange);
  }
  connection->unanswered = NULL;
  connection->peer_start = 0;
  connection->is_reset = false;
  connection->is_silent = false;
  connection->look = 0;
}

bool sim_connection_look(struct sim_world *world, const struct sim_event *event) {
  struct sim_connection *connection = event->data;
  if (event->sequence != connection->look) return false;
  connection->look = 0;
  bool waits = connection->first != NULL;
  if (waits && !connection->is_reset && deadline_us(world, connection) > world->now_us) {
    look_at(world, connection, deadline_us(world, connection));
    return false;
  }
  if (waits || connection->is_reset) close_connection(world, connection);
  if (!waits) return false;
  uint64_t backoff_us = (uint64_t)BACKOFF_MIN_US << connection->failures;
  if (backoff_us < BACKOFF_MAX_US) connection->failures++;
  connection->retry_us = world->now_us + backoff_us / 2 + 1 + prng_below(&world->net_random, backoff_us / 2);
  return true;
}

void sim_connections_end(struct sim_world *world, uint8_t number) {
  for (uint8_t to = 0; to < world->config.nodes_count; to++) {
    for (int lane = 0; lane < RAFT_LANES; lane++) {
      struct sim_connection *connection = &world->connections[number][to][lane];
      close_connection(world, connection);
      connection->failures = 0;
      connection->retry_us = 0;
    }
  }
}

void sim_connections_reset(struct sim_world *world, uint8_t from, uint8_t to) {
  for (int lane = 0; lane < RAFT_LANES; lane++)
    reset_connection(world, &world->connections[from][to][lane]);
}

void sim_connections_refuse(struct sim_world *world, uint8_t number, uint8_t observer) {
  const struct sim_direction *out = &world->directions[number][observer], *back = &world->directions[observer][number];
  if (world->config.wire) return; /* the observer tries the port itself */
  if (world->config.options.failover != FAILOVER_FAST || number == observer || out->is_cut || back->is_cut) return;
  uint64_t at_us = world->now_us + sim_draw_delay(world, out);
  for (int lane = 0; lane < RAFT_LANES; lane++) { /* the end of a connection arrives after its requests */
    uint64_t last_us = world->connections[number][observer][lane].newest_us[0];
    if (last_us > at_us) at_us = last_us;
  }
  at_us += sim_draw_delay(world, back);
  sim_push(world, at_us + sim_draw_delay(world, out), SIM_PEER_GONE, observer, number, NULL);
}

/* ---- messages leave ---- */

static void send_request(struct sim_world *world, struct sim_packet *packet) {
  struct sim_connection *connection = &world->connections[packet->from][packet->to][raft_lane_of(&packet->message)];
  size_t bytes = packet->entries.len;
  if (world->now_us < connection->retry_us) packet->late_us += connection->retry_us - world->now_us;
  packet->exchange = make_exchange(world, connection);
  if (connection->look == 0) look_at(world, connection, deadline_us(world, connection));
  if (connection->fatal_bytes != 0 && SIM_HEAD_BYTES + bytes >= connection->fatal_bytes) connection->is_silent = true;
  enum io_virtual_entry entry = world->nodes[packet->to].incoming;
  if (entry == IO_VIRTUAL_REFUSED) reset_connection(world, connection);
  if (entry != IO_VIRTUAL_OPEN) connection->is_silent = true;
  if (connection->is_silent)
    sim_packet_discard(world, packet);
  else
    send_packet(world, packet);
}

static void post(struct sim_world *world, struct sim_packet *packet, bool ordered) {
  if (world->config.connections) {
    if (packet->exchange == NULL)
      send_request(world, packet);
    else
      send_answer(world, packet);
    return;
  }
  packet->late_us += world->nodes[packet->from].spent_us;
  packet->is_ordered = ordered;
  sim_bandwidth_send(world, packet);
}

/* Loses a message. Without connections, the sender notices some of these losses. */
static void lose(struct sim_world *world, uint8_t from, uint8_t to, struct sim_exchange *exchange) {
  if (exchange != NULL) answer_nothing(world, exchange);
  if (world->config.connections || !sim_chance(&world->net_random, LOSS_NOTICED_PPM)) return;
  uint64_t at_us = world->now_us + prng_below(&world->net_random, LOSS_NOTICED_US);
  sim_push(world, at_us, SIM_PEER_DOWN, from, to, NULL);
}

/* Returns whether sim_world_drop_next drops this message, and counts the drop. A drop for this message type takes
 * precedence over a drop for any type. */
static bool take_drop(struct sim_direction *direction, enum raft_message_type type) {
  uint32_t *count = &direction->drop_next[direction->drop_next[type] > 0 ? (uint32_t)type : SIM_MESSAGE_TYPES];
  if (*count == 0) return false;
  --*count;
  return true;
}

/* Returns and clears the delay that sim_world_delay_next has set for this message; 0: none. A delay for this message
 * type takes precedence over a delay for any type. */
static uint64_t take_delay(struct sim_direction *direction, enum raft_message_type type) {
  uint64_t *delay_us =
      &direction->delay_next_us[direction->delay_next_us[type] > 0 ? (uint32_t)type : SIM_MESSAGE_TYPES];
  uint64_t us = *delay_us;
  *delay_us = 0;
  return us;
}

uint64_t sim_net_note_sent(struct sim_world *world, uint8_t from, uint8_t to, const struct raft_message *message,
                           struct bytes entries) {
  sim_check_sent(&world->check, from, message);
  struct sim_direction *direction = &world->directions[from][to];
  direction->sent++;
  if (message->type == RAFT_APPEND) direction->entry_bytes += entries.len;
  uint64_t record_id = sim_record_sent(world, from, to, message);
  sim_record_violation(world);
  return record_id;
}

/* Sends a message, unless a fault drops or holds it. For a reply on a connection, `exchange` is the exchange of the
 * request. For other messages, it is NULL. */
static void send_message(struct sim_world *world, uint8_t from, uint8_t to, const struct raft_message *message,
                         struct bytes entries, struct sim_exchange *exchange) {
  struct sim_direction *direction = &world->directions[from][to];
  uint64_t record_id = sim_net_note_sent(world, from, to, message, entries);
  bool is_blocked = world->nodes[to].incoming != IO_VIRTUAL_OPEN && !raft_is_reply(message);
  if ((direction->is_cut || is_blocked) && !world->config.connections) {
    world->faults[SIM_FAULT_BLOCKED]++;
    sim_record_lost(world, record_id, "cut");
    lose(world, from, to, exchange);
    return;
  }
  if (take_drop(direction, message->type)) {
    sim_fault_count(world, SIM_FAULT_DROPPED, to, from, message->type);
    sim_record_lost(world, record_id, "dropped");
    if (exchange != NULL) answer_nothing(world, exchange);
    return;
  }
  bool is_held = (direction->held_types & (UINT32_C(1) << message->type | UINT32_C(1) << SIM_MESSAGE_TYPES)) != 0;
  if (!is_held && sim_chance(&world->net_random, direction->net.loss_ppm)) {
    world->faults[SIM_FAULT_LOST]++;
    sim_record_lost(world, record_id, "network");
    lose(world, from, to, exchange);
    return;
  }
  struct sim_packet *packet = make_packet(world, from, to, message, entries);
  packet->exchange = exchange;
  packet->record_id = record_id;
  packet->late_us = take_delay(direction, message->type);
  if (packet->late_us > 0) sim_fault_count(world, SIM_FAULT_DELAYED, to, from, packet->late_us);
  if (is_held) {
    packet->was_held = true;
    sim_packets_add(&direction->held, packet);
    sim_fault_count(world, SIM_FAULT_HELD, to, from, message->type);
    return;
  }
  post(world, packet, false);
  if (exchange != NULL || !sim_chance(&world->net_random, direction->net.duplicate_ppm)) return;
  world->faults[SIM_FAULT_DUPLICATED]++;
  packet = make_packet(world, from, to, message, entries);
  packet->record_id = record_id;
  post(world, packet, false);
}

static struct sim_node *sender(struct raft_transport *transport) {
  return CONTAINER_OF(transport, struct sim_node, transport);
}

static void transport_send(struct raft_transport *transport, const struct node_address *address,
                           const struct raft_message *message, struct bytes entries) {
  struct sim_node *node = sender(transport);
  struct sim_world *world = node->world;
  CHECK(message->from == node->disk);
  for (uint8_t to = 0; node->up && to < world->config.nodes_count; to++) {
    const struct node_address *present = &world->nodes[to].address;
    if (strcmp(address->host, present->host) != 0) continue;
    if (address->port == present->port)
      send_message(world, node->number, to, message, entries, NULL);
    else if (to == node->number) /* the node has moved, and its old port refuses the connection */
      sim_push(world, world->now_us, SIM_PEER_DOWN, to, to, NULL);
  }
}

/* Replies to a request. With connections, the token is the exchange. Without connections, it is the number of the
 * requesting node plus 1. A node that goes down replies to all open requests, but these replies are lost. */
static void transport_reply(struct raft_transport *transport, const struct node_address *address, void *token,
                            const struct raft_message *message) {
  (void)address;
  struct sim_node *node = sender(transport);
  struct sim_exchange *exchange = node->world->config.connections ? token : NULL;
  CHECK(token != NULL && node->tokens > 0);
  node->tokens--;
  if (message != NULL && node->up) {
    uint8_t to = exchange == NULL ? (uint8_t)((uintptr_t)token - 1) : sim_disk_node(message->to);
    CHECK(message->from == node->disk || message->type == RAFT_IDENTITY); /* a follower can introduce its leader */
    send_message(node->world, node->number, to, message, bytes_make(NULL, 0), exchange);
  } else if (exchange != NULL && node->up) {
    answer_nothing(node->world, exchange);
  } else if (exchange != NULL) {
    lose_exchange(node->world, exchange);
  }
}

const struct raft_transport_ops sim_transport_ops = {.send = transport_send, .reply = transport_reply};

/* ---- messages arrive ---- */

/* Ends the exchange whose response has arrived. Responses arrive in the order of the requests, so this exchange is the
 * oldest on its connection. Returns false if the response contains no message, arrived after the connection broke, or
 * follows a response that a power cut has lost. */
static bool take_answer(struct sim_world *world, const struct sim_packet *packet) {
  struct sim_exchange *exchange = packet->exchange;
  struct sim_connection *connection = exchange->connection;
  if (connection != NULL && connection->first->state == SIM_EXCHANGE_LOST) {
    lose_exchange(world, exchange);
    return false;
  }
  struct sim_exchange *next = exchange->next;
  free_exchange(world, exchange);
  if (connection == NULL) return false;
  CHECK(connection->first == exchange);
  connection->first = next;
  connection->progress_us = world->now_us;
  connection->failures = 0;
  return !packet->is_empty;
}

static bool receive_on_connection(struct sim_node *node, const struct sim_packet *packet, void **token) {
  struct sim_world *world = node->world;
  struct sim_exchange *exchange = packet->exchange;
  struct sim_connection *connection = exchange->connection;
  *token = NULL;
  if (exchange->state == SIM_EXCHANGE_RETURNS) return take_answer(world, packet);
  if (connection != NULL && connection->peer_start == 0) connection->peer_start = node->start;
  bool arrives =
      connection != NULL ? connection->peer_start == node->start : sim_chance(&world->net_random, STILL_ARRIVES_PPM);
  if (!arrives) {
    if (connection != NULL) reset_connection(world, connection);
    lose_exchange(world, exchange);
    return false;
  }
  exchange->state = SIM_EXCHANGE_TAKEN;
  *token = exchange;
  return true;
}

bool sim_packet_receive(struct sim_node *node, struct sim_packet *packet, void **token) {
  if (packet->exchange != NULL) return receive_on_connection(node, packet, token);
  *token = raft_is_reply(&packet->message) ? NULL : (void *)(uintptr_t)(packet->from + 1u);
  return true;
}

/* Drops a packet whose receiver is down. The receiver's machine resets the connection only if it has power. */
void sim_packet_drop(struct sim_world *world, struct sim_packet *packet) {
  struct sim_exchange *exchange = packet->exchange;
  if (exchange != NULL) {
    struct sim_connection *connection = exchange->connection;
    if (exchange->state == SIM_EXCHANGE_SENT && connection != NULL && world->nodes[packet->to].has_power)
      reset_connection(world, connection);
    lose_exchange(world, exchange);
  }
  if (packet->record_id != 0) sim_record_lost(world, packet->record_id, "down");
  packet->record_id = 0;
  sim_packet_free(world, packet);
}

void sim_net_init(struct sim_world *world) {
  for (uint8_t from = 0; from < world->config.nodes_count; from++) {
    for (uint8_t to = 0; to < world->config.nodes_count; to++) {
      world->directions[from][to].net = world->config.net;
      for (int lane = 0; lane < RAFT_LANES; lane++) {
        world->connections[from][to][lane].from = from;
        world->connections[from][to][lane].to = to;
        world->connections[from][to][lane].lane = (enum raft_lane)lane;
      }
    }
  }
}

void sim_net_deinit(struct sim_world *world) {
  while (world->packets_all != NULL) {
    struct sim_packet *packet = world->packets_all;
    world->packets_all = packet->next_all;
    buffer_deinit(&packet->entries);
    free(packet);
  }
  while (world->exchanges_all != NULL) {
    struct sim_exchange *exchange = world->exchanges_all;
    world->exchanges_all = exchange->next_all;
    free(exchange);
  }
}

/* ---- faults ---- */

static struct sim_direction *direction_of(struct sim_world *world, uint8_t from, uint8_t to) {
  CHECK(from < world->config.nodes_count && to < world->config.nodes_count);
  return &world->directions[from][to];
}

void sim_world_net(struct sim_world *world, uint8_t from, uint8_t to, const struct sim_net *net) {
  struct sim_direction *direction = direction_of(world, from, to);
  if (direction->net.bandwidth != net->bandwidth) direction->free_us = world->now_us; /* drops the old rate's backlog */
  direction->net = *net;
  sim_bandwidth_update(world, from, to);
}

void sim_world_cut(struct sim_world *world, uint8_t from, uint8_t to) {
  struct sim_direction *direction = direction_of(world, from, to);
  if (!direction->is_cut) direction->cut_at_us = world->now_us;
  direction->is_cut = true;
  sim_bandwidth_update(world, from, to);
  sim_fault_count(world, SIM_FAULT_CUT, to, from, 0);
}

/* Ends a cut. The packets that the cut blocked continue after a random delay. The maximum delay grows with the length
 * of the cut, because TCP waits longer before each retransmission. */
void sim_world_reconnect(struct sim_world *world, uint8_t from, uint8_t to) {
  struct sim_direction *direction = direction_of(world, from, to);
  uint64_t cut_us = world->now_us - direction->cut_at_us;
  uint64_t late_us = sim_below(&world->net_random, cut_us < RETRANSMIT_US_MAX ? cut_us : RETRANSMIT_US_MAX);
  if (direction->is_cut) sim_record_fault(world, "reconnect", to, from, 0);
  direction->is_cut = false;
  sim_bandwidth_update(world, from, to);
  struct sim_packet *packet;
  while ((packet = sim_packets_take(&direction->stopped)) != NULL) {
    packet->late_us += late_us;
    sim_bandwidth_send(world, packet);
  }
  sim_node_schedule(&world->nodes[to]); /* forwarded requests can arrive now */
}

/* Loses the packets of a queue that have not left their sender. */
static void lose_unsent(struct sim_world *world, struct sim_packets *queue) {
  struct sim_packets waiting = *queue;
  *queue = (struct sim_packets){0};
  struct sim_packet *packet;
  while ((packet = sim_packets_take(&waiting)) != NULL) {
    if (packet->was_held)
      sim_packets_add(queue, packet);
    else
      sim_packet_discard(world, packet);
  }
}

void sim_net_cut_power(struct sim_world *world, uint8_t number) {
  for (uint8_t to = 0; to < world->config.nodes_count; to++) {
    struct sim_direction *direction = &world->directions[number][to];
    lose_unsent(world, &direction->stopped);
    sim_bandwidth_update(world, number, to); /* lets the packets leave that are transmitted by now */
    for (int flow = 0; flow < SIM_FLOWS; flow++)
      lose_unsent(world, &direction->bottleneck.queues[flow]);
    sim_bandwidth_update(world, number, to);
    if (direction->is_cut && world->nodes[to].up) /* forwarded requests, and their responses */
      io_virtual_lose_input(world->nodes[to].loop, &world->nodes[number].host, direction->cut_at_us);
  }
}

void sim_world_drop_next(struct sim_world *world, uint8_t from, uint8_t to, uint32_t type) {
  CHECK(type <= SIM_MESSAGE_TYPES);
  direction_of(world, from, to)->drop_next[type]++;
}

void sim_world_delay_next(struct sim_world *world, uint8_t from, uint8_t to, uint32_t type, uint64_t us) {
  CHECK(type <= SIM_MESSAGE_TYPES);
  direction_of(world, from, to)->delay_next_us[type] = us;
}

struct sim_pending sim_world_pending(struct sim_world *world, uint8_t from, uint8_t to, uint32_t type) {
  CHECK(type <= SIM_MESSAGE_TYPES);
  const struct sim_direction *direction = direction_of(world, from, to);
  return (struct sim_pending){.drops = direction->drop_next[type],
                              .is_delayed = direction->delay_next_us[type] > 0,
                              .has_held = direction->held.first != NULL,
                              .sent = direction->sent};
}

void sim_world_hold(struct sim_world *world, uint8_t from, uint8_t to, uint32_t type) {
  CHECK(type <= SIM_MESSAGE_TYPES);
  direction_of(world, from, to)->held_types |= UINT32_C(1) << type;
}

void sim_world_release(struct sim_world *world, uint8_t from, uint8_t to) {
  struct sim_direction *direction = direction_of(world, from, to);
  struct sim_packet *packet;
  direction->held_types = 0;
  while ((packet = sim_packets_take(&direction->held)) != NULL)
    post(world, packet, true);
}

void sim_world_silence(struct sim_world *world, uint8_t from, uint8_t to, enum raft_lane lane, size_t bytes) {
  if (bytes != 0)
    world->connections[from][to][lane].fatal_bytes = bytes;
  else if (world->config.wire)
    sim_tcp_silence(world, from, to, lane);
  else
    world->connections[from][to][lane].is_silent = true;
}

void sim_world_silence_forwarding(struct sim_world *world, uint8_t from, uint8_t to) {
  if (world->config.wire) { /* TCP stalls in both directions, whichever node has made the connection */
    sim_tcp_silence(world, from, to, RAFT_LANES);
    sim_tcp_silence(world, to, from, RAFT_LANES);
  } else if (world->nodes[to].up) {
    io_virtual_silence(world->nodes[to].loop, &world->nodes[from].host);
  }
}

void sim_world_block_incoming(struct sim_world *world, uint8_t number, enum io_virtual_entry entry,
                              bool blocks_clients) {
  struct sim_node *node = &world->nodes[number];
  node->incoming = entry;
  node->blocks_clients = blocks_clients;
  if (node->up) io_virtual_review_incoming(node->loop);
  for (uint8_t from = 0; from < world->config.nodes_count && entry == IO_VIRTUAL_REFUSED; from++)
    sim_tcp_reset(world, from, number);
}

void sim_world_block_new(struct sim_world *world, uint8_t number, enum io_virtual_entry entry) {
  CHECK(world->config.wire);
  world->nodes[number].new_connections = entry;
}

void sim_world_misdirect(struct sim_world *world, uint8_t number, uint8_t other) {
  CHECK(world->config.wire);
  world->nodes[number].misdirected_to = &world->nodes[other];
}

void sim_world_heal(struct sim_world *world) {
  for (uint8_t from = 0; from < world->config.nodes_count; from++) {
    world->nodes[from].misdirected_to = NULL;
    world->nodes[from].incoming = world->nodes[from].new_connections = IO_VIRTUAL_OPEN;
    for (uint8_t to = 0; to < world->config.nodes_count; to++) {
      sim_world_reconnect(world, from, to);
      sim_world_release(world, from, to);
      struct sim_direction *direction = &world->directions[from][to];
      memset(direction->drop_next, 0, sizeof direction->drop_next);
      memset(direction->delay_next_us, 0, sizeof direction->delay_next_us);
      for (int lane = 0; lane < RAFT_LANES; lane++)
        world->connections[from][to][lane].fatal_bytes = 0;
    }
  }
  sim_fault_count(world, SIM_FAULT_HEAL, SIM_NO_NODE, SIM_NO_NODE, 0);
}

bool sim_world_link_down(struct sim_world *world, uint8_t number, uint8_t peer) {
  CHECK(number < world->config.nodes_count && peer < world->config.nodes_count);
  if (!world->nodes[number].up || number == peer) return false;
  if (world->config.wire) {
    sim_tcp_reset(world, number, peer);
  } else if (world->config.connections) {
    sim_connections_reset(world, number, peer);
  } else {
    sim_push(world, world->now_us, SIM_PEER_DOWN, number, peer, NULL);
  }
  sim_connections_refuse(world, number, peer); /* the worst cause of a reset: a firewall that rejects */
  sim_fault_count(world, SIM_FAULT_LINK_DOWN, number, peer, 0);
  return true;
}
