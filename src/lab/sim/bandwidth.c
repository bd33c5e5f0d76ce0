/* The limited bandwidth of a simulated link.
 *
 * A real link interleaves the packets of its TCP connections, so a heartbeat does not wait behind a window of entries.
 * The simulator models this with one queue for each flow. The first messages of all queues are transmitted at the same
 * time, and share the bandwidth equally. A message begins its delay (network.c) when its last byte is transmitted.
 *
 * A cut link transmits nothing. The messages of a closed connection are discarded, and use no bandwidth. */
#include "lab/sim/world_state.h"

static uint64_t active_flows(const struct sim_bottleneck *bottleneck) {
  uint64_t count = 0;
  for (int flow = 0; flow < SIM_FLOWS; flow++)
    count += bottleneck->queues[flow].first != NULL;
  return count;
}

/* Transmits the bytes for the time since the last call. Call this before the rate or the active flows change. */
static void transmit(const struct sim_world *world, struct sim_bottleneck *bottleneck) {
  const uint64_t elapsed_us = world->now_us - bottleneck->updated_us, flows = active_flows(bottleneck);
  bottleneck->updated_us = world->now_us;
  if (flows == 0) return;
  const uint64_t share = elapsed_us * bottleneck->bytes_per_second / flows;
  for (int flow = 0; flow < SIM_FLOWS; flow++) {
    struct sim_packet *packet = bottleneck->queues[flow].first;
    if (packet != NULL)
      packet->unsent_microbytes -= share < packet->unsent_microbytes ? share : packet->unsent_microbytes;
  }
}

static bool is_discarded(const struct sim_packet *packet) {
  return packet->exchange != NULL && packet->exchange->connection == NULL;
}

void sim_bandwidth_update(struct sim_world *world, uint8_t from, uint8_t to) {
  struct sim_direction *direction = &world->directions[from][to];
  struct sim_bottleneck *bottleneck = &direction->bottleneck;
  transmit(world, bottleneck);
  bottleneck->bytes_per_second = direction->is_cut ? 0 : direction->net.bandwidth;
  bottleneck->event = 0;
  if (direction->is_cut) return;
  uint64_t least = UINT64_MAX;
  for (int flow = 0; flow < SIM_FLOWS; flow++) {
    struct sim_packets *queue = &bottleneck->queues[flow];
    while (queue->first != NULL) {
      if (is_discarded(queue->first))
        sim_packet_discard(world, sim_packets_take(queue));
      else if (queue->first->unsent_microbytes == 0 || direction->net.bandwidth == 0)
        sim_packet_travel(world, sim_packets_take(queue));
      else
        break;
    }
    if (queue->first != NULL && queue->first->unsent_microbytes < least) least = queue->first->unsent_microbytes;
  }
  if (least == UINT64_MAX) return;
  const uint64_t wait_us = least * active_flows(bottleneck) / bottleneck->bytes_per_second + 1;
  const struct sim_event event = {.at_us = world->now_us + wait_us, .kind = SIM_BANDWIDTH, .node = from, .number = to};
  bottleneck->event = sim_events_push(&world->events, &event);
}

void sim_bandwidth_event(struct sim_world *world, const struct sim_event *event) {
  if (event->sequence == world->directions[event->node][event->number].bottleneck.event)
    sim_bandwidth_update(world, (uint8_t)event->node, (uint8_t)event->number);
}

void sim_bandwidth_send(struct sim_world *world, struct sim_packet *packet) {
  struct sim_direction *direction = &world->directions[packet->from][packet->to];
  if (direction->net.bandwidth == 0 && active_flows(&direction->bottleneck) == 0) {
    sim_packet_travel(world, packet);
    return;
  }
  const bool is_reply = packet->is_empty || raft_is_reply(&packet->message);
  transmit(world, &direction->bottleneck);
  packet->unsent_microbytes = (SIM_HEAD_BYTES + packet->entries.len) * SIM_MILLION;
  sim_packets_add(&direction->bottleneck.queues[is_reply ? RAFT_LANES : raft_lane_of(&packet->message)], packet);
  sim_bandwidth_update(world, packet->from, packet->to);
}

bool sim_bandwidth_is_uploading(const struct sim_world *world, const struct sim_connection *connection) {
  const struct sim_direction *direction = &world->directions[connection->from][connection->to];
  const struct sim_packet *packet = direction->bottleneck.queues[connection->lane].first;
  return !direction->is_cut && packet != NULL && packet->exchange == connection->first;
}
