#include "raft/health/round_trips.h"

static uint64_t median_us(const struct peer_round_trips *peer) {
  const uint64_t count = peer->count < ROUND_TRIPS_KEPT ? peer->count : ROUND_TRIPS_KEPT;
  uint64_t sorted[ROUND_TRIPS_KEPT] = {0};
  for (uint64_t i = 0; i < count; i++) {
    uint64_t place = i;
    for (; place > 0 && sorted[place - 1] > peer->us[i]; place--)
      sorted[place] = sorted[place - 1];
    sorted[place] = peer->us[i];
  }
  return sorted[count / 2];
}

uint64_t round_trips_receive(struct round_trips *trips, const struct raft_message *message) {
  const struct raft *core = &trips->context->core;
  if (message->type != RAFT_APPEND_REPLY) return 0;
  const int position = raft_position_of(&core->members, message->from);
  if (position < 0 || message->term != core->hard_state.term) return 0;
  struct peer_round_trips *peer = &trips->peers[position];
  if (peer->member != message->from || peer->term != message->term)
    *peer = (struct peer_round_trips){.member = message->from, .term = message->term};
  if (message->sent_us != 0) {
    const uint64_t now_us = raft_context_clock_us(trips->context);
    peer->us[peer->count++ % ROUND_TRIPS_KEPT] = now_us > message->sent_us ? now_us - message->sent_us : 1;
  }
  return median_us(peer);
}

void round_trips_fill_status(const struct round_trips *trips, struct raft_status *out) {
  const struct raft_context *context = trips->context;
  uint32_t row = 0;
  for (uint8_t i = 0; i < context->members.count && row < out->peers_count; i++) {
    const uint64_t member = context->members.list[i].number;
    if (member == context->options.number) continue;
    const struct peer_round_trips *peer = &trips->peers[i];
    out->peers[row++].round_trip_us = peer->member == member && peer->term == out->term ? median_us(peer) : 0;
  }
}
