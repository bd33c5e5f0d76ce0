#include "raft/members/membership.h"

#include <inttypes.h>
#include <string.h>

#include "base/check.h"
#include "base/hash.h"
#include "base/log.h"
#include "types/command.h"

/* ---- the configuration in force ---- */

static bool is_founded(const struct raft_context *context) {
  struct log_store *log = context->storage->log;
  return context->snapshot.index > 0 || log->ops->last_index(log) > 1;
}

struct client_request client_request_make(struct bytes client_id, uint64_t seq, uint64_t token) {
  if (client_id.len == 0 || client_id.len > CLIENT_ID_BYTES_MAX || seq == 0) return (struct client_request){.seq = 0};
  struct client_request request = {.client_id_bytes = client_id.len, .seq = seq, .token = token};
  memcpy(request.client_id, client_id.data, client_id.len);
  return request;
}

void membership_appended(struct membership *membership, uint64_t index, struct bytes encoded) {
  struct command command;
  if (index == 2) membership->changed = true; /* the second entry completes the founding of the cluster */
  if (!command_is_members(encoded)) return;
  CHECK(command_decode(encoded, &command) == STATUS_OK); /* the command was checked before it entered the log */
  membership->before = membership->in_force;
  CHECK(members_decode(command.value, &membership->in_force) == STATUS_OK);
  membership->request = client_request_make(command.client_id, command.seq, command.token);
  membership->index = index;
  membership->changed = true;
}

static void note_entry(void *context, const struct log_entry *entry) {
  membership_appended(context, entry->index, entry->command);
}

/* Reads the last two configurations. The state machine has the last applied one, and the log has the later ones. */
void membership_reset(struct membership *membership) {
  struct raft_context *context = membership->context;
  struct log_store *log = context->storage->log;
  uint64_t first = context->last_applied + 1, last = log->ops->last_members(log, first, log->ops->last_index(log));
  uint64_t indices[] = {last > first ? log->ops->last_members(log, first, last - 1) : 0, last};
  membership->changed = true;
  membership->before.count = 0;
  membership->index = kvsm_members(context->sm, &membership->in_force);
  for (size_t i = 0; i < 2; i++)
    if (indices[i] != 0 && log->ops->read_range(log, indices[i], indices[i], note_entry, membership) != STATUS_OK)
      raft_context_fail(context);
}

void membership_cut(struct membership *membership, uint64_t index) {
  if (index <= 2) membership->changed = true;
  if (index <= membership->index) membership_reset(membership);
}

/* ---- other nodes ---- */

static struct seen_node *find_seen(struct membership *membership, const char *id) {
  for (uint32_t i = 0; i < membership->seen_count; i++)
    if (strcmp(membership->seen[i].at.id, id) == 0) return &membership->seen[i];
  return NULL;
}

static const struct node_address *find_founder(const struct membership *membership, const char *id) {
  const struct raft_node_options *options = &membership->context->options;
  for (uint8_t i = 0; i < options->founders_count; i++)
    if (strcmp(options->founders[i].id, id) == 0) return &options->founders[i];
  return NULL;
}

bool membership_is_founder(const struct membership *membership, const char *id) {
  return find_founder(membership, id) != NULL;
}

/* Determines the address to use for each member. A member whose address has changed reports the new address. Only a
 * leader can store this address in the configuration, but the nodes may need the address to elect a leader. */
static void find_addresses(struct membership *membership) {
  struct raft_context *context = membership->context;
  for (uint8_t i = 0; i < context->members.count; i++) {
    const struct member *member = &context->members.list[i];
    const struct seen_node *seen = find_seen(membership, member->at.id);
    bool is_newer = seen != NULL && seen->number == member->number && seen->start != member->start &&
                    !start_is_older(seen->start, member->start);
    context->addresses[i] = is_newer ? seen->at : member->at;
  }
}

/* A node that listens on all interfaces may not know its own host. It keeps the host in the configuration, unless it is
 * the only member. */
static void replace_wildcard(const struct membership *membership, struct node_address *at) {
  const struct member *member = members_find(&membership->in_force, at->id);
  if (member != NULL && membership->in_force.count > 1 && node_address_is_wildcard(at))
    memcpy(at->host, member->at.host, sizeof at->host);
}

/* Stores what a node has reported about itself. Ignores nodes that are neither founders nor members. */
static void note(struct membership *membership, const struct seen_node *node) {
  const struct raft_context *context = membership->context;
  struct seen_node *seen = find_seen(membership, node->at.id);
  if (seen == NULL) {
    if (!membership_is_founder(membership, node->at.id) && members_find(&membership->in_force, node->at.id) == NULL)
      return;
    /* A full table contains nodes that are no longer members. Clear the table; the current members will report their
     * details again. */
    if (membership->seen_count == 2 * MEMBERS_MAX) membership->seen_count = 0;
    seen = &membership->seen[membership->seen_count++];
  }
  bool is_new = seen->number != node->number || seen->cluster != node->cluster || seen->start != node->start;
  struct seen_node before = *seen;
  *seen = *node;
  replace_wildcard(membership, &seen->at);
  if (seen->replied_ms == 0 && seen->number == before.number) seen->replied_ms = before.replied_ms;
  if (seen->program.level == 0 && seen->start == before.start) seen->program = before.program;
  if (is_new && !is_founded(context)) membership->changed = true;
  find_addresses(membership);
  if (is_new && is_founded(context) && node->cluster != 0 && node->cluster != membership->in_force.cluster)
    LOG_WARN("raft", "other_cluster", LOG_STR("node", node->at.id), LOG_STR("host", node->at.host),
             LOG_U64("port", node->at.port));
}

static struct seen_node self(const struct raft_context *context) {
  const struct raft *core = &context->core;
  return (struct seen_node){.at = context->options.self,
                            .number = context->options.number,
                            .cluster = core->members.is_founded ? core->members.cluster : 0,
                            .start = context->options.start,
                            .program = context->options.program};
}

/* Returns the commit index if the committed configuration does not contain the disk `number`; otherwise 0. */
static uint64_t removed_index(const struct raft_context *context, uint64_t number) {
  const struct raft *core = &context->core;
  bool is_committed = core->members.is_founded && core->members.index <= core->commit_index;
  return is_committed && members_find_number(&context->members, number) == NULL ? core->commit_index : 0;
}

/* If a member and the leader have both moved, neither can reach the other. So a follower answers the RAFT_HELLO of a
 * member that has moved with the identity of the leader. Returns the leader in this case; otherwise NULL. */
static const struct member *leader_to_introduce(const struct raft_context *context,
                                                const struct raft_message *request) {
  const struct raft *core = &context->core;
  const struct member *sender = members_find_number(&context->members, request->from);
  if (request->type != RAFT_HELLO || sender == NULL || sender->start == request->start) return NULL;
  if (!core->members.is_founded || core->role != RAFT_FOLLOWER || core->leader == request->from) return NULL;
  if (request->to != RAFT_NONE || node_address_equal(&sender->at, &request->as.identity.at)) return NULL;
  return members_find_number(&context->members, core->leader);
}

static void reply_identity(const struct raft_context *context, const struct raft_message *request, void *token,
                           uint64_t outdated_start) {
  struct raft_message reply = raft_context_message(context, RAFT_IDENTITY, request->from);
  reply.as.identity = (struct raft_identity){.at = context->options.self,
                                             .program = context->options.program,
                                             .outdated_start = outdated_start,
                                             .removed_index = removed_index(context, request->from)};
  const struct member *leader = outdated_start == 0 ? leader_to_introduce(context, request) : NULL;
  if (leader != NULL) {
    reply.from = leader->number;
    reply.start = leader->start;
    reply.as.identity = (struct raft_identity){.at = leader->at, .program = leader->program};
  }
  if (request->type == RAFT_HELLO && token != NULL)
    context->transport->ops->reply(context->transport, &request->as.identity.at, token, &reply);
  else
    raft_context_reply(context, token, &reply);
}

struct raft_message membership_hello(const struct raft_context *context, uint64_t to) {
  struct raft_message hello = raft_context_message(context, RAFT_HELLO, to);
  hello.as.identity = (struct raft_identity){.at = context->options.self, .program = context->options.program};
  return hello;
}

static void say_hello(const struct raft_context *context, const struct node_address *to, uint64_t outdated_start) {
  struct raft_message hello = membership_hello(context, RAFT_NONE);
  hello.as.identity.outdated_start = outdated_start;
  context->transport->ops->send(context->transport, to, &hello, bytes_make(NULL, 0));
}

void membership_say_hello(const struct raft_context *context, const struct node_address *to) {
  say_hello(context, to, 0);
}

/* Returns whether a member's first reply after its restart shows that its disk lacks an entry that used to be durable
 * on that disk. Such a disk is an older copy. start_is_older does not detect a copy that was made after the previous
 * start of the member. */
static bool lacks_durable_entry(const struct raft_context *context, const struct raft_message *message) {
  const struct raft *core = &context->core;
  const struct raft_append_reply *reply = &message->as.append_reply;
  int position = raft_position_of(&core->members, message->from);
  if (message->type != RAFT_APPEND_REPLY || reply->success || position < 0) return false;
  if (!raft_leads(core) || message->term != core->hard_state.term) return false;
  const struct raft_peer *peer = &core->peers[position];
  uint64_t missing = reply->conflict_term == 0 ? reply->conflict_index : reply->prev_index;
  bool is_restart = peer->start != 0 && message->start != peer->start && !start_is_older(message->start, peer->start);
  return is_restart && missing != 0 && missing <= peer->match_index;
}

bool membership_accepts(struct membership *membership, const struct raft_message *message, void *token) {
  struct raft_context *context = membership->context;
  if (message->to != context->options.number) {
    if (!raft_is_reply(message)) reply_identity(context, message, token, 0);
    return false;
  }
  if (message->type == RAFT_APPEND && message->as.append.commit_index > membership->member_index) {
    membership->member_index = message->as.append.commit_index;
    if (membership->member_index >= membership->removed_index) context->is_removed = false;
  }
  const struct member *member = members_find_number(&context->members, message->from);
  if (member == NULL && message->type == RAFT_READ && removed_index(context, message->from) > 0) {
    reply_identity(context, message, token, 0); /* a removed member would otherwise wait for entries forever */
    return false;
  }
  if (member == NULL) return true;
  bool is_outdated = start_is_older(message->start, member->start) || lacks_durable_entry(context, message);
  if (!is_outdated && message->start == member->start) return true;
  if (is_outdated) {
    if (raft_is_reply(message))
      say_hello(context, raft_context_address(context, member), message->start);
    else
      reply_identity(context, message, token, message->start);
    return false;
  }
  /* A reply proves that the member is at the address to which the request was sent. A request does not contain the
   * address of its sender, so nothing is stored for a request. */
  if (raft_is_reply(message))
    note(membership, &(struct seen_node){.at = *raft_context_address(context, member),
                                         .number = message->from,
                                         .cluster = message->cluster,
                                         .start = message->start,
                                         .replied_ms = context->now_ms});
  return true;
}

/* Returns whether the node trusts its data directory. It does once an election timeout has passed since it found a
 * leader. From then on, it keeps running even if the nodes in --peers report a different cluster. */
static bool is_trusted(const struct membership *membership) {
  return membership->trusted_ms != 0 && membership->context->now_ms >= membership->trusted_ms;
}

/* Returns the cluster to which most nodes in --peers belong. Returns 0 in these cases:
 * - There is no such cluster.
 * - This node belongs to that cluster, or to no cluster.
 * - This node already trusts its data directory. */
static uint64_t other_cluster(const struct membership *membership) {
  const struct raft_context *context = membership->context;
  const struct raft_node_options *options = &context->options;
  uint64_t own = context->core.members.cluster;
  if (!context->core.members.is_founded || is_trusted(membership)) return 0;
  for (uint32_t i = 0; i < membership->seen_count; i++) {
    uint64_t other = membership->seen[i].cluster;
    uint8_t count = 0;
    for (uint32_t j = 0; j < membership->seen_count; j++) {
      const struct seen_node *seen = &membership->seen[j];
      if (seen->cluster == other && seen->replied_ms != 0 && membership_is_founder(membership, seen->at.id)) count++;
    }
    if (other != 0 && other != own && count > options->founders_count / 2) return other;
  }
  return 0;
}

/* Handles a report from the member `by`: at the committed index `index`, the configuration does not contain this node's
 * disk. Ignores the report if this node has newer information. For example, a member that lags does not know a disk
 * that has just been added. */
static void note_removal(struct membership *membership, uint64_t index, const char *by) {
  struct raft_context *context = membership->context;
  const struct raft_members *members = &context->core.members;
  if (!members->is_founded || index <= members->index || context->is_removed) return;
  if (index <= membership->member_index) return;
  context->is_removed = true;
  membership->removed_index = index;
  LOG_WARN("raft", "removed", LOG_STR("by", by), LOG_U64("index", index));
}

void membership_meet(struct membership *membership, const struct raft_message *message, void *token) {
  struct raft_context *context = membership->context;
  const struct raft_identity *from = &message->as.identity;
  const struct member *member = members_find_number(&context->members, message->from);
  bool outdated = member != NULL && start_is_older(message->start, member->start);
  if (message->from == context->options.number) outdated = message->start != context->options.start; /* a copy */
  if (from->outdated_start != 0 && from->outdated_start == context->options.start) {
    context->is_outdated = true;
    raft_context_refuse(
        context,
        "the data directory is an older copy, or has lost data: the members have seen a later state of this node; "
        "start the node with an empty directory, and it will get all data from the other members");
  }
  if (!outdated && strcmp(from->at.id, context->options.self.id) != 0)
    note(membership, &(struct seen_node){.at = from->at,
                                         .number = message->from,
                                         .cluster = message->cluster,
                                         .start = message->start,
                                         .program = from->program,
                                         .replied_ms = message->type == RAFT_IDENTITY ? context->now_ms : 0});
  if (message->type == RAFT_HELLO) reply_identity(context, message, token, outdated ? message->start : 0);
  /* The message can be a late reply that is addressed to a previous disk of this node. */
  if (message->cluster == membership->in_force.cluster && message->to == context->options.number)
    note_removal(membership, from->removed_index, from->at.id);
  uint64_t other = other_cluster(membership);
  if (other != 0)
    raft_context_refuse(context,
                        "the data directory belongs to the cluster %016" PRIx64 ", but most of the other nodes in "
                        "--peers belong to the cluster %016" PRIx64 "; choose the right directory with --data, or "
                        "correct --peers",
                        context->core.members.cluster, other);
}

uint64_t membership_deadline_ms(const struct membership *membership) {
  const struct raft_context *context = membership->context;
  bool has_leader = context->core.leader != RAFT_NONE;
  bool lacks_peers = context->members.count == 1 && context->options.founders_count > 1; /* see raft/members/rivals.c */
  return has_leader && is_trusted(membership) && !lacks_peers ? UINT64_MAX : membership->hello_ms;
}

/* Sends RAFT_HELLO to all other nodes, so that the nodes learn each other's disk numbers and addresses. Does so after
 * this node has started, and whenever there is no leader. Takes the addresses from both --peers and the configuration,
 * or what a member has reported since, because either can be outdated. */
static void say_hellos(struct membership *membership) {
  const struct raft_context *context = membership->context;
  const struct raft_node_options *options = &context->options;
  if (context->now_ms < membership_deadline_ms(membership)) return;
  membership->hello_ms = context->now_ms + options->election_min_ms / 2;
  for (uint8_t i = 0; i < options->founders_count; i++)
    if (strcmp(options->founders[i].id, options->self.id) != 0) say_hello(context, &options->founders[i], 0);
  for (uint8_t i = 0; i < membership->in_force.count; i++) {
    const struct node_address *at = is_founded(context) ? &context->addresses[i] : &membership->in_force.list[i].at;
    const struct node_address *founder = find_founder(membership, at->id);
    bool is_in_peers = founder != NULL && node_address_equal(founder, at);
    if (strcmp(at->id, options->self.id) != 0 && !is_in_peers) say_hello(context, at, 0);
  }
}

/* ---- founding ---- */

/* Returns the founders as the voters of a new cluster. Returns an empty list if the disk of a founder is still unknown,
 * or already belongs to a cluster. */
static struct members founding_members(struct membership *membership) {
  const struct raft_node_options *options = &membership->context->options;
  const struct members none = {.cluster = membership->in_force.cluster};
  struct members members = none;
  if (!membership_may_found(membership)) return none;
  for (uint8_t i = 0; i < options->founders_count; i++) {
    const struct seen_node *seen = find_seen(membership, options->founders[i].id);
    if (seen == NULL || seen->cluster != 0) return none;
    members_put(&members, &(struct member){.at = options->founders[i],
                                           .number = seen->number,
                                           .start = seen->start,
                                           .program = seen->program,
                                           .role = MEMBER_VOTER});
  }
  return members;
}

void membership_forbid_founding(struct membership *membership) {
  membership->founders_hash = 0;
  membership->changed = true;
}

static void encode_command(const struct members *members, struct buffer *out) {
  struct buffer encoded = {0};
  members_encode(members, &encoded);
  command_encode(&(struct command){.op = OP_MEMBERS, .value = buffer_view(&encoded)}, out);
  buffer_deinit(&encoded);
}

void membership_found(struct membership *membership, struct buffer *out) {
  const struct raft_context *context = membership->context;
  struct members members = context->members;
  members.cluster =
      hash64_mix(context->options.new_cluster, context->core.hard_state.term) | 1; /* each attempt gets a new number */
  encode_command(&members, out);
}

/* ---- the configuration for the core ---- */

/* Returns the number of voters, and sets *last to the disk of the last one. */
static uint32_t count_voters(const struct members *members, uint64_t *last) {
  uint32_t count = 0;
  for (uint8_t i = 0; i < members->count; i++) {
    if (members->list[i].role != MEMBER_VOTER) continue;
    *last = members->list[i].number;
    count++;
  }
  return count;
}

/* Returns the value of raft_members.grown_from. */
static uint64_t grown_from(const struct membership *membership) {
  uint64_t voter = RAFT_NONE;
  return count_voters(&membership->in_force, &voter) == 2 && count_voters(&membership->before, &voter) == 1 ? voter
                                                                                                            : RAFT_NONE;
}

bool membership_take_change(struct membership *membership, struct raft_members *out) {
  struct raft_context *context = membership->context;
  if (!membership->changed) return false;
  membership->changed = false;
  context->is_removed = false;
  bool founded = is_founded(context);
  context->members = founded ? membership->in_force : founding_members(membership);
  find_addresses(membership);
  *out = (struct raft_members){.cluster = context->members.cluster,
                               .is_founded = founded,
                               .index = membership->index,
                               .founders = founded ? 0 : membership->founders_hash,
                               .grown_from = founded && membership->index > 1 ? grown_from(membership) : RAFT_NONE,
                               .count = context->members.count};
  for (uint8_t i = 0; i < out->count; i++) {
    const struct member *member = &context->members.list[i];
    out->list[i] = (struct raft_member){member->number, member->role};
    if (strcmp(member->at.id, context->options.fixed_leader) == 0) out->fixed_leader = member->number;
  }
  return true;
}

/* ---- changes at a leader ---- */

uint64_t membership_propose(struct raft_context *context, const struct members *next,
                            const struct client_request *request) {
  struct raft_members core = {.cluster = next->cluster, .is_founded = true, .count = next->count};
  struct buffer encoded = {0};
  for (uint8_t i = 0; i < next->count; i++)
    core.list[i] = (struct raft_member){next->list[i].number, next->list[i].role};
  members_encode(next, &encoded);
  struct command command = {.op = OP_MEMBERS, .value = buffer_view(&encoded)};
  if (request != NULL) {
    command.client_id = bytes_make(request->client_id, request->client_id_bytes);
    command.seq = request->seq;
    command.token = request->token;
    if (context->level >= FINGERPRINT_LEVEL) command.fingerprint = request->fingerprint;
  }
  uint64_t index = raft_context_write(context, &command, &core);
  buffer_deinit(&encoded);
  return index;
}

bool membership_is_settled(const struct raft_context *context) {
  const struct raft *core = &context->core;
  return raft_leads(core) && core->transfer_to == RAFT_NONE && core->commit_index >= core->term_first_index &&
         core->members.index <= core->commit_index;
}

/* Returns whether `seen` has information that `member` lacks: a later start, or the version of the program. */
static bool has_news(const struct member *member, const struct seen_node *seen) {
  if (seen->number != member->number || start_is_older(seen->start, member->start)) return false;
  return seen->start != member->start || (seen->program.level != 0 && member->program.level == 0);
}

/* Returns whether this member has lost the disk that the configuration lists. This is the case if, within the last
 * election timeout, the node has replied with a different disk number, and never with the listed number. Older replies
 * do not count: they can come from a disk that the node used before the listed disk. */
static bool has_lost_disk(const struct raft_context *context, uint8_t position, const struct seen_node *seen) {
  const struct members *members = &context->members;
  uint64_t silent_ms = context->now_ms - context->core.peers[position].contact_ms;
  bool replies = seen->replied_ms != 0 && context->now_ms - seen->replied_ms < context->options.election_max_ms;
  return seen->number != members->list[position].number && replies && silent_ms >= context->options.election_max_ms &&
         (seen->cluster == 0 || seen->cluster == members->cluster) &&
         members_find_number(members, seen->number) == NULL;
}

/* Gives *member its new disk if it has lost the listed one. Returns whether it has. */
static bool replace_lost_disk(struct membership *membership, uint8_t position, struct member *member) {
  const struct seen_node *seen = find_seen(membership, member->at.id);
  if (seen == NULL || !has_lost_disk(membership->context, position, seen)) return false;
  LOG_INFO("raft", "disk_replaced", LOG_STR("member", member->at.id),
           LOG_STR("effect", "the new disk receives all data; a former voter votes again once it has caught up"));
  member->at = seen->at;
  member->number = seen->number;
  member->start = seen->start;
  member->program = seen->program;
  if (member->role == MEMBER_VOTER) member->role = MEMBER_LEARNER;
  return true;
}

/* Measures how long the learner takes to reply and to store the entry `target` on its disk. Returns true if this took
 * less than an election timeout. If it took longer, begins the next measurement. */
static bool has_caught_up(struct membership *membership, uint8_t position) {
  const struct raft_context *context = membership->context;
  const struct raft_peer *peer = &context->core.peers[position];
  struct catch_up *learner = &membership->learners[position];
  uint64_t number = context->members.list[position].number;
  bool known = learner->number == number;
  if (known && (peer->match_index < learner->target || peer->contact_ms < learner->since_ms)) return false;
  bool soon = known && context->now_ms - learner->since_ms < context->options.election_min_ms;
  if (!soon) *learner = (struct catch_up){number, context->core.commit_index, context->now_ms};
  return soon;
}

/* Updates *member if a change is due that needs no client request. Returns false if no such change is due. A change is
 * due in these cases:
 * - The node has reported a later start or its version.
 * - The node has lost its disk.
 * - The node is a learner that has caught up. */
static bool make_due_change(struct membership *membership, uint8_t position, struct member *member) {
  const struct raft_context *context = membership->context;
  struct seen_node own = self(context);
  replace_wildcard(membership, &own.at);
  bool is_self = member->number == context->options.number;
  /* The count of a lone node's starts may have been reset (raft/members/rivals.c). */
  bool was_reset = is_self && context->members.count == 1 && member->start != own.start;
  const struct seen_node *seen = is_self ? &own : find_seen(membership, member->at.id);
  if (was_reset || (seen != NULL && has_news(member, seen))) {
    member->at = seen->at;
    member->start = seen->start;
    member->program = seen->program;
    return true;
  }
  if (is_self) return false;
  if (replace_lost_disk(membership, position, member)) return true;
  if (member->role != MEMBER_LEARNER || !has_caught_up(membership, position)) return false;
  LOG_INFO("raft", "learner_votes", LOG_STR("member", member->at.id));
  member->role = MEMBER_VOTER;
  return true;
}

/* Returns the highest command level that all members understand. This node may run an older version than the
 * configuration lists, so the result is also limited to this node's own level. */
static uint64_t common_level(const struct membership *membership) {
  uint64_t level = members_level(&membership->in_force), own = membership->context->options.program.level;
  return level < own ? level : own;
}

static void load_level(struct raft_context *context) {
  struct kvsm_stats stats;
  kvsm_stats(context->sm, &stats);
  context->level = stats.level;
}

void membership_take_back_growth(struct membership *membership, struct buffer *out) {
  LOG_WARN("raft", "change_taken_back", LOG_U64("index", membership->index),
           LOG_STR("why", "the second voter does not reply, and was not confirmed"));
  load_level(membership->context);
  encode_command(&membership->before, out);
}

void membership_begin_term(struct membership *membership, struct buffer *out) {
  struct raft_context *context = membership->context;
  load_level(context);
  uint64_t level = common_level(membership);
  if (level <= context->level) return;
  command_encode(&(struct command){.op = OP_LEVEL, .level = level}, out);
  context->level = level;
}

static void raise_level(const struct membership *membership) {
  struct raft_context *context = membership->context;
  uint64_t level = common_level(membership);
  if (!membership_is_settled(context) || level <= context->level) return;
  if (raft_context_write(context, &(struct command){.op = OP_LEVEL, .level = level}, NULL) != 0) context->level = level;
}

/* Restores the last committed configuration if too few voters reply to commit the change that follows it. For example,
 * the second voter of a cluster can lose its disk before storing the entry that made it a voter. The new entry has the
 * same client_id and seq as the change, so that the client can retry the change (types/command.h). Returns the index of
 * the change that was taken back; 0: none. */
static uint64_t take_back(struct membership *membership) {
  struct raft_context *context = membership->context;
  struct members settled;
  uint64_t index = context->core.members.index;
  if (!raft_must_take_back(&context->core)) return 0;
  if (kvsm_members(context->sm, &settled) != context->core.settled.index) return 0; /* not applied yet */
  if (membership_propose(context, &settled, &membership->request) == 0) return 0;
  LOG_WARN("raft", "change_taken_back", LOG_U64("index", index),
           LOG_STR("why", "the last membership change cannot be committed, because too few voters reply"));
  return index;
}

static void change(struct membership *membership) {
  struct raft_context *context = membership->context;
  bool is_settled = membership_is_settled(context);
  if (is_settled && raft_must_confirm_growth(&context->core)) {
    membership_propose(context, &context->members, NULL);
    return;
  }
  if (!is_settled && (!raft_may_drop_other_voter(&context->core) || context->core.transfer_to != RAFT_NONE)) return;
  for (uint8_t i = 0; i < context->members.count; i++) {
    struct member member = context->members.list[i];
    bool is_other_voter = member.role == MEMBER_VOTER && member.number != context->options.number;
    bool is_due = is_settled ? make_due_change(membership, i, &member)
                             : is_other_voter && replace_lost_disk(membership, i, &member);
    if (!is_due) continue;
    struct members next = context->members;
    members_put(&next, &member);
    membership_propose(context, &next, NULL);
    return;
  }
  raise_level(membership);
}

uint64_t membership_run(struct membership *membership) {
  struct raft_context *context = membership->context;
  if (context->failed || atomic_load(&context->stopping)) return 0;
  if (context->core.leader != RAFT_NONE && membership->trusted_ms == 0)
    membership->trusted_ms = context->now_ms + context->options.election_max_ms;
  say_hellos(membership);
  change(membership);
  return take_back(membership);
}

/* ---- start ---- */

void membership_init(struct membership *membership, struct raft_context *context) {
  const struct raft_node_options *options = &context->options;
  membership->context = context;
  membership_reset(membership);
  const struct seen_node own = self(context);
  /* The hashes are added, so the order of the founders does not matter. */
  for (uint8_t i = 0; i < options->founders_count; i++)
    membership->founders_hash += hash128_of(bytes_of(options->founders[i].id), 0).low | 1;
  note(membership, &own);
}
