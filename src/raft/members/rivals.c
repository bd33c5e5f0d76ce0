#include "raft/members/rivals.h"

#include <inttypes.h>
#include <string.h>

#include "base/log.h"

/* Returns whether the node is the only member of its cluster. */
static bool is_alone(const struct raft_context *context) {
  return raft_context_self(context) != NULL && context->members.count == 1;
}

static bool is_restored(const struct raft_context *context) {
  return context->core.last_index >= RESTORED_INDEX_MIN;
}

void rivals_init(struct rivals *rivals, struct discovery *discovery, const struct copy_check *copy_check) {
  struct raft_context *context = discovery->context;
  const struct raft_node_options *options = &context->options;
  *rivals = (struct rivals){.context = context, .discovery = discovery, .copy_check = copy_check};
  bool founds_alone = !context->core.members.is_founded && options->founders_count == 1;
  /* A directory has its first start after a restore, and after it was refused. A node with --join or with other nodes
   * in --peers was not meant to be alone. */
  bool is_doubtful = options->start >> 32 <= 1 || options->founders_count != 1;
  if (options->listen_ms > 0 && (founds_alone || (is_alone(context) && is_doubtful))) {
    rivals->listen_until_ms = context->now_ms + options->listen_ms;
    rivals->listen_limit_ms = rivals->listen_until_ms + raft_timeouts_ms(&context->core, LISTEN_LONGER_TIMEOUTS);
  }
}

/* ---- another cluster ---- */

/* Sends a claim if `reply` shows that a node of another cluster, or of none, has a member's id and address. */
static void send_claim(struct rivals *rivals, const struct discovery_message *reply) {
  const struct raft_context *context = rivals->context;
  const struct member *member = members_find(&context->members, reply->at.id);
  if (raft_context_self(context) == NULL || context->is_removed || reply->cluster == context->members.cluster) return;
  if (member == NULL || member->number == reply->from || member == raft_context_self(context)) return;
  uint64_t *next_ms = &rivals->claim_ms[member - context->members.list];
  if (!node_address_equal(&reply->asked_at, raft_context_address(context, member))) return;
  if (context->now_ms < *next_ms) return;
  *next_ms = context->now_ms + discovery_gap_ms(context); /* the reply to a claim would cause the next one */
  struct discovery_message claim = discovery_message_make(context, DISCOVERY_CLAIM, member->number);
  claim.is_from_leader = raft_leads(&context->core) && raft_has_contact(&context->core);
  if (!copy_check_has_passed(rivals->copy_check)) claim.checked_start = start_hide(claim.start);
  discovery_message_send(context, &reply->asked_at, &claim);
}

/* Returns when a follower sends a hello to its silent leader; UINT64_MAX: never. A wiped leader must get a claim while
 * it still listens for one. The hellos after an election timeout can be too late, and a reader has no such timeout. */
static uint64_t ask_for_leader_ms(const struct rivals *rivals) {
  const struct raft_context *context = rivals->context;
  const struct raft *core = &context->core;
  if (core->role != RAFT_FOLLOWER || members_find_number(&context->members, core->leader) == NULL) return UINT64_MAX;
  uint64_t silent_ms = core->leader_contact_ms + discovery_gap_ms(context);
  return silent_ms > rivals->ask_ms ? silent_ms : rivals->ask_ms;
}

static bool is_claim_of_rival(const struct raft_context *context, const struct discovery_message *message) {
  bool is_own_cluster = context->core.members.is_founded && message->cluster == context->members.cluster;
  return message->kind == DISCOVERY_CLAIM && message->to != context->options.number && !is_own_cluster;
}

/* Stops the node. If it is alone, the next start counts as the first one, so that the node listens before it serves. */
static void stop_for_rival(struct raft_context *context, const struct discovery_message *message, const char *relation,
                           const char *otherwise) {
  char address[ADDRESS_CHARS_MAX];
  node_address_format(&message->at, address);
  context->must_reset_starts = is_alone(context);
  raft_context_refuse(context,
                      "this node has a cluster of its own (%016" PRIx64 "), but %s at %.100s belongs to the cluster "
                      "%016" PRIx64 " %s; keep this directory, which --restore can read, because its writes may be "
                      "unique; to be a member of that cluster, start this node with an empty directory and "
                      "--join %s; to keep this cluster, %s",
                      context->members.cluster, message->at.id, address, message->cluster, relation, address,
                      otherwise);
}

/* Warns once when members of a replaced cluster return, and once more when they have elected a leader. */
static void log_claim(struct rivals *rivals, const struct discovery_message *message) {
  const struct node_address *at = &message->at;
  const bool is_from_leader = message->is_from_leader;
  if (message->cluster == (is_from_leader ? rivals->serving_cluster : rivals->claiming_cluster)) return;
  if (is_from_leader) rivals->serving_cluster = message->cluster;
  LOG_WARN("raft", "other_cluster", LOG_STR("node", at->id), LOG_STR("host", at->host), LOG_U64("port", at->port),
           LOG_STR("effect", is_from_leader ? "that cluster accepts writes that this one never gets; stop one of them"
                                            : "that cluster lists this node, and may accept writes of its own"));
}

/* Handles a claim. The claim of a member without a working leader can come from the rest of a dead cluster. Such a
 * claim must not stop the cluster that has replaced the dead one: a restored node, or several new founders. */
static void heed_claim(struct rivals *rivals, const struct discovery_message *message) {
  struct raft_context *context = rivals->context;
  bool is_from_leader = message->is_from_leader, is_only_founder = context->options.founders_count == 1;
  if (context->core.members.is_founded) {
    bool stops = is_alone(context) ? is_from_leader || !is_restored(context) : is_from_leader && is_only_founder;
    if (stops)
      stop_for_rival(context, message, "which lists the id and the address of this node",
                     "remove this node from that cluster, or stop that cluster");
    else
      log_claim(rivals, message);
    rivals->claiming_cluster = message->cluster;
  } else if (discovery_may_found(rivals->discovery) && (is_only_founder || is_from_leader)) {
    /* A node in --peers that belongs to a cluster already prevents the founding (discovery.h). */
    if (discovery_is_founder(rivals->discovery, message->at.id)) return;
    LOG_INFO("raft", "cluster_found", LOG_STR("by", message->at.id),
             LOG_STR("effect", "a cluster lists this node, so the node founds none, and waits for the data"));
    discovery_forbid_founding(rivals->discovery);
    rivals->listen_until_ms = 0;
  }
}

static void stop_for_foreign_peer(struct rivals *rivals) {
  if (rivals->foreign.cluster != 0 && rivals->foreign.cluster != rivals->claiming_cluster)
    stop_for_rival(rivals->context, &rivals->foreign, "and is in --peers",
                   "start this node without --peers, and the others with empty directories and --join; "
                   "one node must keep its cluster");
}

/* Handles the reply of a node in --peers that belongs to another cluster, while this node is alone. This happens if a
 * backup was restored on each node. The node that starts later stops at the end of its listening. If the nodes could
 * not reach each other at that time, both stop when they have heard each other for a while.
 *
 * The rest of the cluster that a restore has replaced is no reason to stop. It reveals itself by a claim, which comes
 * after its reply. */
static void meet_foreign_peer(struct rivals *rivals, const struct discovery_message *identity) {
  struct raft_context *context = rivals->context;
  uint64_t timeout_ms = context->options.election_max_ms;
  if (identity->cluster == rivals->claiming_cluster) return;
  const struct discovery_message *last = &rivals->foreign;
  if (last->cluster == 0 || last->cluster == rivals->claiming_cluster ||
      context->now_ms - rivals->foreign_ms > timeout_ms)
    rivals->foreign_since_ms = context->now_ms;
  else if (identity->from != last->from || identity->start != last->start)
    return; /* count only one start of one peer: a peer that stops after each restart never serves clients */
  rivals->foreign_ms = context->now_ms;
  rivals->foreign = *identity;
  if (is_restored(context) && context->now_ms - rivals->foreign_since_ms >= FOREIGN_TIMEOUTS * timeout_ms)
    stop_for_foreign_peer(rivals);
}

/* ---- events ---- */

void rivals_receive(struct rivals *rivals, const struct discovery_message *message) {
  struct raft_context *context = rivals->context;
  if (discovery_message_is_reply(message)) {
    send_claim(rivals, message);
    bool is_foreign = message->cluster != 0 && message->cluster != context->members.cluster;
    if (is_alone(context) && is_foreign && discovery_is_founder(rivals->discovery, message->at.id))
      meet_foreign_peer(rivals, message);
  } else if (is_claim_of_rival(context, message)) {
    heed_claim(rivals, message);
  } else {
    rivals_note_traffic(rivals, message->cluster);
  }
}

void rivals_note_traffic(struct rivals *rivals, uint64_t cluster) {
  const struct raft_context *context = rivals->context;
  if (rivals->listen_until_ms == 0 || cluster == 0 || context->core.members.is_founded) return;
  uint64_t until_ms = context->now_ms + context->options.listen_ms;
  rivals->listen_until_ms = until_ms < rivals->listen_limit_ms ? until_ms : rivals->listen_limit_ms;
}

void rivals_run(struct rivals *rivals) {
  const struct raft_context *context = rivals->context;
  if (rivals->listen_until_ms != 0 && context->now_ms >= rivals->listen_until_ms) {
    rivals->listen_until_ms = 0;
    stop_for_foreign_peer(rivals);
  }
  if (context->now_ms < ask_for_leader_ms(rivals) || context->failed) return;
  rivals->ask_ms = context->now_ms + discovery_gap_ms(context);
  const struct member *leader = members_find_number(&context->members, context->core.leader);
  discovery_say_hello(context, raft_context_address(context, leader), 0);
}

uint64_t rivals_deadline_ms(const struct rivals *rivals) {
  return rivals->listen_until_ms != 0 ? rivals->listen_until_ms : ask_for_leader_ms(rivals);
}
