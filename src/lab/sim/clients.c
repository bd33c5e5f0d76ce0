#include "lab/sim/clients.h"

#include <stdlib.h>

#include "base/check.h"
#include "base/time_units.h"
#include "lab/sim/world_state.h"

enum {
  DELAY_US = 400,    /* upper bound for the random time that a packet takes to arrive */
  LATE_US = 1500000, /* upper bound for the additional time of a late packet */
  RESPONSE_BYTES_MAX = 1 << 26
};

struct connection {
  struct list link; /* in sim_clients.idle or .busy; must be the first member */
  struct sim_clients *clients;
  struct http_client *http;
  uint8_t node;
  uint64_t start; /* the number of the node's start during which the connection was made */
  http_client_done *done;
  void *context;
};

static uint64_t clock_ns(struct machine *machine) {
  return (CONTAINER_OF(machine, struct sim_clients, machine))->world->now_us * 1000;
}

static void wake_at(struct io_host *host, uint64_t at_us) {
  struct sim_clients *clients = CONTAINER_OF(host, struct sim_clients, host);
  if (at_us < clients->world->now_us) at_us = clients->world->now_us;
  if (at_us >= clients->wake_us) return;
  clients->wake_us = at_us;
  sim_push(clients->world, at_us, SIM_CLIENTS, SIM_NO_NODE, 0, clients);
}

static uint64_t delay_us(struct io_host *host, const struct io_host *to) {
  (void)to;
  struct sim_clients *clients = CONTAINER_OF(host, struct sim_clients, host);
  struct prng *random = &clients->world->load_random;
  uint64_t us = prng_below(random, DELAY_US);
  return sim_chance(random, clients->late_ppm) ? us + prng_below(random, LATE_US) : us;
}

void sim_clients_init(struct sim_clients *clients, struct sim_world *world, uint32_t address) {
  *clients = (struct sim_clients){
      .world = world,
      .machine = {.clock_ns = clock_ns},
      .host = {.network = &world->network, .address = address, .wake_at = wake_at, .delay_us = delay_us},
      .wake_us = UINT64_MAX};
  for (size_t i = 0; i < SIM_NODES_MAX; i++)
    list_init(&clients->idle[i]);
  list_init(&clients->busy);
  list_init(&clients->streams);
  struct machine *outer = machine_use(&clients->machine);
  clients->loop = io_virtual_create(&clients->host);
  machine_use(outer);
}

static void close_first(struct list *connections) {
  struct connection *connection = (struct connection *)(void *)list_pop_front(connections);
  http_client_destroy(connection->http);
  free(connection);
}

void sim_clients_deinit(struct sim_clients *clients) {
  struct machine *outer = machine_use(&clients->machine);
  clients->is_closing = true;
  while (!list_empty(&clients->streams))
    sim_stream_control((struct sim_stream *)(void *)clients->streams.next, SIM_STREAM_CLOSE);
  while (!list_empty(&clients->busy))
    close_first(&clients->busy);
  for (size_t i = 0; i < SIM_NODES_MAX; i++)
    while (!list_empty(&clients->idle[i]))
      close_first(&clients->idle[i]);
  io_loop_destroy(clients->loop);
  machine_use(outer);
}

static void on_done(void *context, enum status status, const struct http_message *response, const char *why) {
  struct connection *connection = context;
  list_remove(&connection->link);
  if (!connection->clients->is_closing) list_push_back(&connection->clients->idle[connection->node], &connection->link);
  connection->done(connection->context, status, response, why);
}

static struct connection *take_connection(struct sim_clients *clients, uint8_t node) {
  const struct sim_node *target = &clients->world->nodes[node];
  const struct node_address *address = &target->address;
  struct list *idle = &clients->idle[node];
  while (!list_empty(idle) && (!target->up || ((struct connection *)(void *)idle->next)->start != target->start))
    close_first(idle); /* a script can kill a node and send a request in one instant, before the reset has arrived */
  if (!list_empty(idle)) return (struct connection *)(void *)list_pop_front(idle);
  struct connection *connection = xmalloc(sizeof *connection);
  *connection = (struct connection){.clients = clients, .node = node, .start = target->start};
  connection->http = http_client_create(clients->loop, address->host, address->port, RESPONSE_BYTES_MAX);
  return connection;
}

void sim_clients_send(struct sim_clients *clients, uint8_t node, const struct sim_request *request,
                      http_client_done *done, void *context) {
  struct machine *outer = machine_use(&clients->machine);
  struct connection *connection = take_connection(clients, node);
  connection->done = done;
  connection->context = context;
  list_push_back(&clients->busy, &connection->link);
  CHECK(http_client_send(connection->http, request->method, request->target, request->headers, request->body,
                         request->timeout_ms, on_done, connection) == STATUS_OK);
  wake_at(&clients->host, clients->world->now_us);
  machine_use(outer);
}

void sim_clients_turn(struct sim_clients *clients) {
  if (clients->wake_us != clients->world->now_us) return; /* an earlier turn has replaced this one */
  struct machine *outer = machine_use(&clients->machine);
  io_loop_turn(clients->loop, IO_TURN_NOWAIT);
  machine_use(outer);
  clients->wake_us = UINT64_MAX;
  uint64_t next_ms = io_virtual_next_ms(clients->loop), next_us = io_virtual_next_us(clients->loop);
  wake_at(&clients->host, next_ms != UINT64_MAX && next_ms * US_PER_MS < next_us ? next_ms * US_PER_MS : next_us);
}
