#include "raft/health/digests.h"

#include "base/advice.h"
#include "base/log.h"

static const char different_state[] =
    "the state of this node differs from that of most members, because they were rolled back, or because this node has "
    "faulty memory, a faulty disk or a bug; " ADVICE_SAVE_BOTH ". Then check or replace the machine. " ADVICE_REJOIN;

enum { DIGEST_VERSION_BITS = 8, DIGEST_BITS = 64 - DIGEST_VERSION_BITS };

static bool are_comparable(const struct state_digest *a, const struct state_digest *b) {
  return a->index == b->index && a->digest >> DIGEST_BITS == b->digest >> DIGEST_BITS;
}

static struct state_digest *slot(struct digests *digests, uint64_t index) {
  return &digests->own[index / DIGEST_INTERVAL % DIGESTS_KEPT];
}

void digests_applied(struct digests *digests, uint64_t index) {
  struct kvsm_stats stats;
  if (index % DIGEST_INTERVAL != 0) return;
  kvsm_stats(digests->context->sm, &stats);
  uint64_t digest = (stats.digest.low ^ stats.digest.high) >> DIGEST_VERSION_BITS;
  *slot(digests, index) = (struct state_digest){index, digest | (uint64_t)KVSM_DIGEST_VERSION << DIGEST_BITS};
}

void digests_fill(const struct digests *digests, struct raft_message *message) {
  const struct raft_context *context = digests->context;
  if (message->type == RAFT_APPEND) {
    int position = raft_position_of(&context->core.members, message->to);
    message->as.append.health.differs =
        position >= 0 && digests->members[position].differs && digests->members[position].number == message->to;
  } else if (message->type == RAFT_APPEND_REPLY) {
    uint64_t index = context->last_applied / DIGEST_INTERVAL * DIGEST_INTERVAL;
    const struct state_digest *own = &digests->own[index / DIGEST_INTERVAL % DIGESTS_KEPT];
    if (own->index != index) return;
    message->as.append_reply.health.digest_index = own->index;
    message->as.append_reply.health.digest = own->digest;
  }
}

/* Returns the number of voters whose digest equals `wanted`. Sets *known to the number of voters whose digest at
 * wanted->index is known and comparable. */
static uint32_t count_equal(const struct digests *digests, const struct state_digest *wanted, uint32_t *known) {
  const struct raft *core = &digests->context->core;
  uint32_t equal = 0;
  *known = 0;
  for (uint8_t i = 0; i < core->members.count; i++) {
    if (core->members.list[i].role != MEMBER_VOTER) continue;
    bool is_self = core->members.list[i].number == core->config.self;
    const struct state_digest *newest = &digests->members[i].newest;
    if (is_self) newest = &digests->own[wanted->index / DIGEST_INTERVAL % DIGESTS_KEPT];
    if (!is_self && digests->members[i].number != core->members.list[i].number) continue;
    if (!are_comparable(newest, wanted)) continue;
    ++*known;
    equal += newest->digest == wanted->digest;
  }
  return equal;
}

static void compare(struct digests *digests, uint8_t position) {
  struct raft_context *context = digests->context;
  const struct state_digest *theirs = &digests->members[position].newest;
  const struct state_digest *own = slot(digests, theirs->index);
  uint32_t voters = 0, known;
  if (theirs->index == 0 || !are_comparable(own, theirs) || own->digest == theirs->digest) return;
  for (uint8_t i = 0; i < context->core.members.count; i++)
    voters += context->core.members.list[i].role == MEMBER_VOTER;
  if (count_equal(digests, own, &known) > voters / 2) {
    digests->members[position].differs = true;
  } else if (count_equal(digests, theirs, &known) > voters / 2) {
    raft_context_refuse(context, "%s", different_state);
  } else if (known == voters && digests->logged_index != own->index) {
    digests->logged_index = own->index;
    LOG_ERROR("raft", "states_differ", LOG_U64("index", own->index),
              LOG_STR("effect",
                      "no majority has the same state, so no member stops; both sides may have unique writes, "
                      "so save both, and compare the data of the members"));
  }
}

void digests_receive(struct digests *digests, const struct raft_message *message) {
  struct raft_context *context = digests->context;
  if (message->type == RAFT_APPEND && message->as.append.health.differs && message->from == context->core.leader)
    raft_context_refuse(context, "%s", different_state);
  if (message->type != RAFT_APPEND_REPLY || !raft_leads(&context->core)) return;
  int position = raft_position_of(&context->core.members, message->from);
  if (position < 0 || message->as.append_reply.health.digest_index == 0) return;
  if (digests->members[position].number != message->from) {
    digests->members[position].number = message->from;
    digests->members[position].differs = false;
  }
  digests->members[position].newest =
      (struct state_digest){message->as.append_reply.health.digest_index, message->as.append_reply.health.digest};
  compare(digests, (uint8_t)position);
}
