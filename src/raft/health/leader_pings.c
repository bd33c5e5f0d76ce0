#include "raft/health/leader_pings.h"

enum {
  PINGS_TOLERATED = 3, /* unanswered regular pings; a follower sends one per election timeout */
  LEASE_PING_MS = 200, /* interval of extra pings while leases exist, to reveal a fault before the leases expire */
  SLACK_DIVISOR = 10   /* a heartbeat is late by at most this fraction of its interval */
};

static uint64_t min_u64(uint64_t a, uint64_t b) {
  return a < b ? a : b;
}

/* ---- follower ---- */

static void postpone(struct leader_pings *pings) {
  const struct raft_context *context = pings->context;
  *pings = (struct leader_pings){.context = context,
                                 .freshness = pings->freshness,
                                 .leader = context->core.leader,
                                 .due_ms = context->now_ms + raft_timeouts_ms(&context->core, PING_AFTER_TIMEOUTS),
                                 .traffic_ms = context->now_ms,
                                 .owed_ms = pings->owed_ms,
                                 .offer_term = pings->offer_term,
                                 .offer_until_ms = pings->offer_until_ms};
}

static void ping_others(struct leader_pings *pings) {
  const struct raft_context *context = pings->context;
  pings->reaches_others = raft_is_quorum(&context->core, pings->repliers | raft_own_bit(&context->core));
  pings->repliers = 0;
  for (uint8_t i = 0; i < context->members.count; i++) {
    const struct member *member = &context->members.list[i];
    if (member->role == MEMBER_VOTER && member->number != pings->leader && member->number != context->options.number)
      freshness_ask(pings->freshness, member, PING_ID);
  }
}

static bool leases_need_ping(const struct leader_pings *pings) {
  struct kvsm_lease_stats stats;
  if (pings->context->now_ms < pings->traffic_ms + LEASE_PING_MS) return false;
  kvsm_lease_stats(pings->context->sm, &stats);
  return stats.first_deadline_ms != 0;
}

/* Counts pings instead of time, so that a pause of this process is not taken for a silence of the leader. */
void leader_pings_run(struct leader_pings *pings) {
  const struct raft_context *context = pings->context;
  const struct raft *core = &context->core;
  if (context->failed || context->is_removed || core->leader == RAFT_NONE || !core->members.is_founded) return;
  if (core->leader != pings->leader) postpone(pings);
  bool counts = context->now_ms >= pings->due_ms;
  if (core->role == RAFT_LEADER || (!counts && !leases_need_ping(pings))) return;
  const struct member *leader = members_find_number(&context->members, core->leader);
  if (leader != NULL) freshness_ask(pings->freshness, leader, PING_ID); /* a new node may not know the address yet */
  pings->traffic_ms = context->now_ms;
  if (pings->missed_ms == 0) pings->missed_ms = context->now_ms + context->options.election_min_ms;
  if (!counts) return;
  pings->due_ms = context->now_ms + context->options.election_max_ms;
  pings->count++;
  if (pings->count >= PINGS_TOLERATED) ping_others(pings);
}

void leader_pings_link_down(struct leader_pings *pings, uint64_t peer) {
  if (peer == pings->leader && pings->missed_ms != 0) pings->missed_ms = pings->context->now_ms;
}

bool leader_pings_are_unanswered(const struct leader_pings *pings) {
  return pings->count > PINGS_TOLERATED;
}

void leader_pings_offer_replacement(struct leader_pings *pings, uint64_t until_ms) {
  pings->offer_term = pings->context->core.hard_state.term;
  pings->offer_until_ms = until_ms;
}

void leader_pings_fill(const struct leader_pings *pings, struct raft_message *message) {
  const struct raft_context *context = pings->context;
  if (message->type != RAFT_APPEND_REPLY || message->to != pings->leader) return;
  const bool misses = pings->missed_ms != 0 && context->now_ms >= pings->missed_ms;
  const bool offers = message->term == pings->offer_term && context->now_ms < pings->offer_until_ms;
  if (!misses && !offers) return;
  const bool could_replace = leader_pings_are_unanswered(pings) && pings->reaches_others;
  message->as.append_reply.health.misses_leader = misses;
  message->as.append_reply.health.could_replace = offers || could_replace;
}

/* ---- leader ---- */

/* The pings of all followers together take the place of one heartbeat, so that they add no traffic to an idle cluster.
 * A missing heartbeat would bring the followers close to their timeouts, so several ones come a little later. */
static void note_ping(struct leader_pings *pings) {
  uint64_t interval_ms = pings->context->options.heartbeat_ms, members = pings->context->members.count;
  if (members > 1) pings->owed_ms = min_u64(pings->owed_ms + interval_ms / (members - 1) + 1, 2 * interval_ms);
}

uint64_t leader_pings_heartbeat_slack_ms(const struct leader_pings *pings) {
  const struct raft_node_options *options = &pings->context->options;
  uint64_t room_ms = min_u64(options->heartbeat_ms, options->election_min_ms - options->heartbeat_ms);
  return pings->context->core.role == RAFT_LEADER ? min_u64(pings->owed_ms, room_ms / SLACK_DIVISOR) : 0;
}

void leader_pings_note_late_heartbeat(struct leader_pings *pings, uint64_t late_ms) {
  pings->owed_ms -= min_u64(late_ms, leader_pings_heartbeat_slack_ms(pings));
}

/* ---- both ---- */

void leader_pings_receive(struct leader_pings *pings, const struct raft_message *message) {
  const struct raft *core = &pings->context->core;
  if (message->type == RAFT_READ) {
    if (raft_leads(core) && message->as.read.id == PING_ID) note_ping(pings);
    return;
  }
  int position = raft_position_of(&core->members, message->from);
  if (message->from == core->leader)
    postpone(pings);
  else if (position >= 0)
    pings->repliers |= UINT64_C(1) << position;
}
