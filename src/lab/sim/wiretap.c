/* With sim_config.wire, the Raft node sends through this file to its real transport. So the checks and the recorder
 * see each message, as they do in the simulated network.
 *
 * The recorder needs to know which message has arrived, but messages have no id on the wire. A connection keeps their
 * order, so the oldest message in flight with the same content counts as the one that has arrived. A node that
 * works off the backlogs of several connections at once can confuse this, which affects only the recording. */
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "lab/sim/recorder.h"

/* A request and its reply, while the recorder is on. */
struct call {
  struct list link; /* in sim_world.calls; must be the first member */
  uint8_t caller, callee;
  enum raft_lane lane;
  uint64_t record_id;             /* of the request or reply in flight; 0: the callee has the request */
  struct sim_trace_record flying; /* the content of this message */
  void *token;                    /* while the callee has the request */
  const void *closed;             /* the connection of the request, if the caller has closed it; otherwise NULL */
};

static struct call *call_at(struct list *link) {
  return (struct call *)(void *)link;
}

static void end_call(struct call *call) {
  list_remove(&call->link);
  free(call);
}

/* ---- sending ---- */

static struct sim_node *node_of(struct raft_transport *transport) {
  return CONTAINER_OF(transport, struct sim_node, transport);
}

static void tap_send(struct raft_transport *transport, const struct node_address *address,
                     const struct raft_message *message, struct bytes entries) {
  struct sim_node *node = node_of(transport);
  struct sim_world *world = node->world;
  if (!node->up) return;
  node->real_transport->ops->send(node->real_transport, address, message, entries);
  for (uint8_t to = 0; to < world->config.nodes_count; to++) {
    if (strcmp(address->host, world->nodes[to].address.host) != 0) continue;
    const uint64_t record_id = sim_net_note_sent(world, node->number, to, message, entries);
    if (!world->recorder.is_on) return;
    struct call *call = xmalloc(sizeof *call);
    *call = (struct call){.caller = node->number,
                          .callee = to,
                          .lane = raft_lane_of(message),
                          .record_id = record_id,
                          .flying = sim_trace_message(node->number, to, message)};
    list_push_back(&world->calls, &call->link);
  }
}

static struct call *find_taken(struct sim_world *world, const void *token) {
  for (struct list *link = world->calls.next; link != &world->calls; link = link->next)
    if (call_at(link)->token == token) return call_at(link);
  return NULL;
}

static void tap_reply(struct raft_transport *transport, const struct node_address *address, void *token,
                      const struct raft_message *message) {
  struct sim_node *node = node_of(transport);
  struct sim_world *world = node->world;
  struct call *call = find_taken(world, token);
  if (!node->up) message = NULL;
  node->real_transport->ops->reply(node->real_transport, address, token, message);
  const uint8_t to = message != NULL ? sim_disk_node(message->to) : SIM_NO_NODE;
  if (to >= world->config.nodes_count) { /* the reply is empty, or a script has sent the request */
    if (call != NULL) end_call(call);
    return;
  }
  const uint64_t record_id = sim_net_note_sent(world, node->number, to, message, bytes_make(NULL, 0));
  if (call == NULL) { /* the caller has closed the connection */
    sim_record_lost(world, record_id, "connection");
    return;
  }
  call->token = NULL;
  call->record_id = record_id;
  call->flying = sim_trace_message(node->number, to, message);
}

static void tap_flush(struct raft_transport *transport) {
  raft_transport_flush(node_of(transport)->real_transport);
}

const struct raft_transport_ops sim_wiretap_ops = {.send = tap_send, .reply = tap_reply, .flush = tap_flush};

/* ---- receiving ---- */

static bool carries(const struct call *call, const struct sim_trace_record *arrived) {
  const struct sim_trace_record *flying = &call->flying;
  if (call->record_id == 0 || flying->peer != arrived->peer || flying->node != arrived->node) return false;
  return flying->what == arrived->what && memcmp(flying->numbers, arrived->numbers, sizeof flying->numbers) == 0;
}

/* Returns the oldest call on a closed connection that carries a message; if `closed` is NULL, on an open one. */
static struct call *find_flying(struct sim_world *world, const void *closed, const struct sim_trace_record *arrived) {
  for (struct list *link = world->calls.next; link != &world->calls; link = link->next)
    if (call_at(link)->closed == closed && carries(call_at(link), arrived)) return call_at(link);
  return NULL;
}

void sim_wiretap_received(struct sim_node *node, const struct raft_message *message, void *token) {
  struct sim_world *world = node->world;
  /* In a RAFT_IDENTITY, a follower can introduce its leader. */
  const uint8_t from = message->type == RAFT_IDENTITY ? node->last_read.peer : sim_disk_node(message->from);
  const struct sim_trace_record arrived = sim_trace_message(from, node->number, message);
  sim_trace(world, arrived);
  world->messages_count++;
  struct call *call = find_flying(world, node->last_read.connection, &arrived);
  if (call == NULL) call = find_flying(world, NULL, &arrived);
  if (call == NULL) return;
  sim_record_received(world, call->record_id);
  call->record_id = 0;
  call->token = token;
  if (token == NULL || call->closed != NULL) end_call(call);
}

/* ---- losses ---- */

static void lose_call(struct sim_world *world, struct call *call) {
  if (call->record_id != 0) sim_record_lost(world, call->record_id, "connection");
  end_call(call);
}

void sim_wiretap_closed(struct sim_node *node, uint8_t peer, enum raft_lane lane, const void *connection) {
  struct sim_world *world = node->world;
  if (node->up)
    sim_trace(world, (struct sim_trace_record){.kind = SIM_TRACE_PEER_DOWN, .node = node->number, .peer = peer});
  for (struct list *link = world->calls.next, *next; link != &world->calls; link = next) {
    struct call *call = call_at(link);
    next = link->next;
    if (call->caller != node->number || call->callee != peer || call->lane != lane || call->closed != NULL) continue;
    const bool has_request_in_flight = call->record_id != 0 && call->flying.node == peer;
    if (has_request_in_flight)
      call->closed = connection;
    else
      lose_call(world, call);
  }
}

void sim_wiretap_lose(struct sim_node *caller, const void *connection) {
  struct sim_world *world = caller->world;
  for (struct list *link = world->calls.next, *next; link != &world->calls; link = next) {
    next = link->next;
    if (call_at(link)->caller == caller->number && call_at(link)->closed == connection) lose_call(world, call_at(link));
  }
}

void sim_wiretap_deinit(struct sim_world *world) {
  for (struct list *link; (link = list_pop_front(&world->calls)) != NULL;)
    free(call_at(link));
}
