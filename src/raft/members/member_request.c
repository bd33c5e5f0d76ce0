#include "raft/members/member_request.h"

#include <stdio.h>

#include "raft/intake.h"

static struct apply_result refusal(enum err_code code, const char *why) {
  return (struct apply_result){.err_code = code, .err_msg = why};
}

static struct raft_wait *wait_of(const struct member_request *request) {
  return list_empty(&request->waits) ? NULL : raft_wait_of(request->waits.next);
}

static void refuse(struct member_request *request, enum err_code code, const char *why) {
  struct apply_result result = refusal(code, why);
  proposals_end(request->proposals, wait_of(request), STATUS_OK, &result);
}

/* Ends a request that needs no log entry. */
static void succeed(struct member_request *request) {
  proposals_end(request->proposals, wait_of(request), STATUS_OK, &(struct apply_result){.ok = true, .err_msg = ""});
}

void member_request_init(struct member_request *request, struct raft_context *context, struct proposals *proposals,
                         struct handover *handover) {
  request->context = context;
  request->proposals = proposals;
  request->handover = handover;
  list_init(&request->waits);
}

void member_request_deinit(struct member_request *request) {
  if (!list_empty(&request->waits)) proposals_end(request->proposals, wait_of(request), STATUS_CLOSED, NULL);
}

/* ---- beginning ---- */

/* Runs the checks that apply to new requests and to retries. Returns the refusal; err_code is 0 if all checks pass. */
static struct apply_result check(const struct member_request *request, const struct member_change *change) {
  const struct raft_context *context = request->context;
  bool keeps_leader = change->kind == MEMBER_LEAD && strcmp(change->at.id, context->options.self.id) == 0;
  const char *fault =
      command_validate_head(&(struct command){.op = OP_MEMBERS, .client_id = change->client_id, .seq = change->seq});
  if (fault != NULL) return refusal(ERR_BAD_REQUEST, fault);
  if (context->core.config.has_fixed_leader && !keeps_leader)
    return refusal(ERR_BAD_REQUEST, "the members of a cluster with a fixed leader cannot change");
  if (change->at.port != 0 && node_address_is_wildcard(&change->at))
    return refusal(ERR_BAD_REQUEST, "address: other members cannot connect to a wildcard address; use an IP address "
                                    "or a name of the machine");
  if (!list_empty(&request->waits))
    return refusal(ERR_CHANGE_IN_PROGRESS, "another membership change is in progress; try again when it is done");
  return refusal(ERR_NONE, "");
}

/* Sets the deadline for replies from other nodes. */
static void set_deadline(struct member_request *request) {
  const struct raft_context *context = request->context;
  request->deadline_ms = context->now_ms + raft_timeouts_ms(&context->core, NODE_REPLY_TIMEOUTS);
  if (request->deadline_ms > wait_of(request)->deadline_ms) request->deadline_ms = wait_of(request)->deadline_ms;
}

enum status member_request_begin(struct member_request *request, const struct member_change *change,
                                 struct raft_wait *wait, struct apply_result *refused) {
  enum status status = proposals_admit(request->proposals);
  if (status == STATUS_DISK_FULL && change->kind == MEMBER_LEAD) status = STATUS_OK;
  if (status != STATUS_OK) return status;
  *refused = check(request, change);
  if (refused->err_code != ERR_NONE) return STATUS_INVALID;
  request->change = *change;
  request->client = client_request_make(change->client_id, change->seq, change->token);
  request->client.fingerprint = change->fingerprint;
  request->found = (struct member){0};
  request->hello_ms = 0;
  request->has_transferred = false;
  request->round = 0;
  proposals_begin(request->proposals, wait);
  list_init(&wait->due); /* request->deadline_ms applies until the change is in the log */
  list_push_back(&request->waits, &wait->link);
  set_deadline(request);
  return STATUS_OK;
}

/* Ends the request if its client has used the seq already, or if the cluster cannot store the seq yet. Returns true if
 * the request can continue now. */
static bool check_seq(struct member_request *request) {
  const struct raft_context *context = request->context;
  const struct client_request *client = &request->client;
  struct apply_result stored;
  if (client->seq == 0) return true;
  /* An earlier attempt of this request can be in the log, but not applied yet. */
  if (context->last_applied < context->core.members.index) return false;
  struct command command = {.op = OP_MEMBERS,
                            .client_id = bytes_make(client->client_id, client->client_id_bytes),
                            .seq = client->seq,
                            .token = client->token,
                            .fingerprint = client->fingerprint};
  if (context->writer->ops->answer_retry(context->writer, &command, &stored)) {
    proposals_end(request->proposals, wait_of(request), STATUS_OK, &stored);
    return false;
  }
  if (context->level >= MEMBERS_SEQ_LEVEL) return true;
  proposals_end(request->proposals, wait_of(request), STATUS_UNSUPPORTED, NULL);
  return false;
}

/* ---- asking other nodes ---- */

/* Returns whether the node at the requested address has replied. Until that node replies, sends a hello to the
 * address repeatedly, because messages can be lost. */
static bool has_found_node(struct member_request *request) {
  const struct raft_context *context = request->context;
  if (request->found.number != 0) return true;
  if (context->now_ms < request->hello_ms) return false;
  request->hello_ms = context->now_ms + context->options.heartbeat_ms;
  discovery_say_hello(context, &request->change.at, 0);
  return false;
}

void member_request_meet(struct member_request *request, const struct discovery_message *identity) {
  const struct raft_context *context = request->context;
  const struct node_address at = identity->asked_at;
  if (list_empty(&request->waits) || request->hello_ms == 0 || request->found.number != 0) return;
  if (strcmp(at.id, request->change.at.id) != 0 || !node_address_equal(&at, &request->change.at)) return;
  if (request->change.kind == MEMBER_UPDATE) {
    const struct member *member = members_find(&context->members, at.id);
    if (member != NULL && member->number == identity->from && !start_is_older(identity->start, member->start))
      request->found = *member;
    return;
  }
  if (identity->cluster != 0 && identity->cluster != context->members.cluster) {
    refuse(request, ERR_FOREIGN,
           "the node at this address belongs to another cluster; if that cluster no longer needs the node, "
           "keep its directory for --restore, and start it with an empty data directory");
    return;
  }
  if (identity->program.level < context->level) {
    refuse(request, ERR_UNSUPPORTED,
           "the node at this address runs an old version, which does not understand all commands of the cluster; "
           "install the version that the members run");
    return;
  }
  request->found = (struct member){.at = at, .number = identity->from, .start = identity->start};
  request->found.program = identity->program;
  request->found.role = request->change.role == MEMBER_READER ? MEMBER_READER : MEMBER_LEARNER;
}

/* Starts a round of heartbeats for this request, as for a linearizable read, unless it was already started. Returns
 * false if the core cannot start the round yet. A reply to this round proves that the member was running after the
 * request began. The member's contact_ms cannot prove this, because the core moves it forward after a pause of the
 * leader. */
static bool has_round(struct member_request *request) {
  if (request->round > 0) return true;
  const struct raft_output *out = raft_context_step(request->context, (struct raft_event){.type = RAFT_EVENT_READ});
  if (out->accepted) request->round = out->read_round;
  return request->round > 0;
}

/* Returns whether the member is this node, or has replied since the request began. */
static bool is_running(struct member_request *request, const struct member *member) {
  const struct raft *core = &request->context->core;
  if (member->number == core->config.self) return true;
  return has_round(request) &&
         core->peers[raft_position_of(&core->members, member->number)].acked_round >= request->round;
}

/* ---- adding ---- */

static bool has_wildcard(const struct members *members) {
  for (uint8_t i = 0; i < members->count; i++)
    if (node_address_is_wildcard(&members->list[i].at)) return true;
  return false;
}

static bool must_refuse_growth(const struct member_request *request) {
  const struct raft_context *context = request->context;
  return context->options.must_stay_alone && request->change.kind == MEMBER_ADD &&
         members_find(&context->members, request->change.at.id) == NULL;
}

/* The message ends with the options to add. A node with --join founds no cluster, so it needs its data to restart. */
static void refuse_growth(struct member_request *request) {
  const struct raft_node_options *options = &request->context->options;
  char address[ADDRESS_CHARS_MAX], advertise[sizeof "--advertise HOST:65535 "] = "";
  node_address_format(&request->change.at, address);
  if (node_address_is_wildcard(&options->self))
    snprintf(advertise, sizeof advertise, "--advertise HOST:%u ", (unsigned)options->self.port);
  snprintf(request->advice, sizeof request->advice,
           "the options of %s name no other member, so after the loss of its data it might create a second cluster; "
           "before you add a member, %s %s--join %s",
           options->self.id,
           options->is_in_memory ? "start all nodes anew with --peers, which loses the keys in its memory; or save "
                                   "them with kvctl backup, use --restore, and start it with that directory and"
                                 : "restart it: keep its options, and add",
           advertise, address);
  refuse(request, ERR_BAD_REQUEST, request->advice);
}

/* Adds the node to `next` after the node has reported its member number. If a member with the same id has lost its
 * directory, the request waits until the leader has replaced the old directory in the configuration (changes.c). */
static bool add(struct member_request *request, struct members *next) {
  const struct member_change *change = &request->change;
  const struct member *member = members_find(next, change->at.id);
  if (member == NULL && next->count == MEMBERS_MAX) {
    refuse(request, ERR_TOO_LARGE, "the cluster has 16 members, which is the limit; remove a member first");
    return false;
  }
  if (must_refuse_growth(request)) {
    /* Ask the node first. If it belongs to another cluster, the advice to join it would be wrong. */
    if (has_found_node(request)) refuse_growth(request);
    return false;
  }
  if (member == NULL && has_wildcard(next)) {
    refuse(request, ERR_BAD_REQUEST,
           "a member has a wildcard address, such as 0.0.0.0, to which the new node could not connect; restart that "
           "member with --advertise HOST:PORT (GET /cluster lists the addresses)");
    return false;
  }
  bool is_found = has_found_node(request);
  if (member == NULL) return is_found && members_put(next, &request->found);
  if (!node_address_equal(&change->at, &member->at) || (is_found && request->found.number != member->number)) {
    if (is_running(request, member))
      refuse(request, ERR_ID_USED, "id: a running member has this id; choose another id");
    return false;
  }
  if (!is_found) return false;
  if (change->role != 0 && (change->role == MEMBER_READER) != (member->role == MEMBER_READER))
    refuse(request, ERR_ID_USED,
           "id: this node is already a member with another role; change its role with PUT /cluster/members/{id}");
  else if (request->client.seq == 0)
    succeed(request);
  else
    return true; /* the entry changes no member, but stores the seq */
  return false;
}

/* ---- removing ---- */

/* Returns whether a majority of the voters other than `member` has replied to a read round that began after the request
 * arrived. */
static bool can_do_without(struct member_request *request, const struct member *member) {
  const struct raft *core = &request->context->core;
  if (!has_round(request)) return false;
  uint32_t voters = 0, answered = 0;
  for (uint8_t i = 0; i < core->members.count; i++) {
    const struct raft_member *other = &core->members.list[i];
    if (other->role != MEMBER_VOTER || other->number == member->number) continue;
    voters++;
    answered += other->number == core->config.self || core->peers[i].acked_round >= request->round;
  }
  return answered > voters / 2;
}

/* ---- transferring the leadership ---- */

/* Transfers the leadership, because a leader neither removes itself nor becomes a reader. Once another node leads,
 * member_request_run ends the request, and the client retries it at the new leader. */
static void hand_over(struct member_request *request, const struct member *self) {
  const struct raft *core = &request->context->core;
  bool is_only_voter = true;
  for (uint8_t i = 0; i < core->members.count; i++)
    if (core->members.list[i].role == MEMBER_VOTER && core->members.list[i].number != self->number)
      is_only_voter = false;
  if (is_only_voter) {
    refuse(request, ERR_WOULD_LOSE_QUORUM, "this member is the only voter; add another voter first");
  } else if (request->change.is_dry_run) {
    if (can_do_without(request, self)) succeed(request);
  } else if (can_do_without(request, self)) {
    handover_begin(request->handover, raft_successor(core, request->round), RAFT_LOSS_REMOVAL,
                   wait_of(request)->deadline_ms);
    request->round = 0; /* if this transfer fails, the next one needs new replies */
  }
}

static bool is_unfit_target(const struct member_request *request) {
  const struct member *member = members_find(&request->context->members, request->change.at.id);
  return request->change.kind == MEMBER_LEAD && member != NULL &&
         raft_reports_unfit(&request->context->core, member->number);
}

/* Transfers the leadership to `member` once that member has replied, and can serve. Tries only once, because a transfer
 * blocks writes. */
static void make_leader(struct member_request *request, const struct member *member) {
  if (member == NULL || member->role != MEMBER_VOTER) {
    refuse(request, ERR_NOT_FOUND, "id: expected the id of a voter");
  } else if (!request->has_transferred && is_running(request, member) && !is_unfit_target(request)) {
    handover_begin(request->handover, member->number, RAFT_LOSS_TRANSFER, wait_of(request)->deadline_ms);
    request->has_transferred = true;
    set_deadline(request);
  }
}

/* ---- work in each turn ---- */

/* Returns whether the request changes the address of a member. */
static bool is_moving(const struct member_request *request) {
  const struct member_change *change = &request->change;
  const struct member *member = members_find(&request->context->members, change->at.id);
  return change->kind == MEMBER_UPDATE && change->at.port != 0 && member != NULL &&
         !node_address_equal(&change->at, &member->at);
}

/* Makes the requested change in `next`. Returns false if this is not possible yet, or if the request has ended. */
static bool make_change(struct member_request *request, struct members *next) {
  const struct member_change *change = &request->change;
  if (change->kind == MEMBER_ADD) return add(request, next);
  const struct member *found = members_find(next, change->at.id);
  if (change->kind == MEMBER_LEAD) {
    make_leader(request, found);
    return false;
  }
  if (found == NULL) {
    refuse(request, ERR_NOT_FOUND, "id: no member has this id; GET /cluster lists the members");
    return false;
  }
  struct member member = *found;
  if (is_moving(request) && (!has_found_node(request) || request->found.number != member.number)) return false;
  bool stops_voting = change->kind == MEMBER_REMOVE || change->role == MEMBER_READER;
  if (stops_voting && member.number == request->context->options.number) {
    hand_over(request, &member);
    return false;
  }
  if (stops_voting && member.role == MEMBER_VOTER && !can_do_without(request, &member)) return false;
  if (change->kind == MEMBER_REMOVE) {
    members_remove(next, member.at.id);
    return true;
  }
  if (change->at.port != 0) member.at = change->at;
  if (change->role == MEMBER_READER) member.role = MEMBER_READER;
  if (change->role == MEMBER_VOTER && member.role == MEMBER_READER) member.role = MEMBER_LEARNER;
  return members_put(next, &member);
}

static void give_up(struct member_request *request) {
  const struct raft_context *context = request->context;
  /* changes_is_settled is false during a transfer. If this request has caused it, do not blame an earlier change. */
  bool hands_over =
      context->core.transfer_to != RAFT_NONE && strcmp(request->change.at.id, context->options.self.id) == 0;
  bool is_settled =
      changes_is_settled(context) && (request->client.seq == 0 || context->last_applied >= context->core.members.index);
  if (request->has_transferred)
    refuse(request, ERR_UNREACHABLE,
           "id: this member did not become the leader in time; try again when it has caught up");
  else if (!hands_over && !is_settled)
    refuse(request, ERR_CHANGE_IN_PROGRESS, "an earlier change is not committed yet; try again when it is done");
  else if (is_unfit_target(request))
    refuse(request, ERR_UNREACHABLE,
           "id: this member cannot serve as the leader now; its /readyz or the leader's log names the cause; "
           "wait, or choose another one");
  else if (request->change.kind == MEMBER_LEAD)
    refuse(request, ERR_UNREACHABLE, "id: this member does not reply; start it, or choose another member");
  else if (is_moving(request) && request->found.number == 0)
    refuse(request, ERR_UNREACHABLE,
           "address: this member does not reply at this address; start it there with its data directory first");
  else if (must_refuse_growth(request))
    refuse_growth(request);
  else if (request->change.kind == MEMBER_ADD)
    refuse(request, ERR_UNREACHABLE, "address: no node with this id replies at this address; start the node first");
  else
    refuse(request, ERR_WOULD_LOSE_QUORUM,
           "without this member, too few voters would reply; first repair or remove the members that do not reply");
}

void member_request_run(struct member_request *request) {
  struct raft_context *context = request->context;
  struct raft_wait *wait = wait_of(request);
  if (wait == NULL) return;
  const struct member *leader = members_find_number(&context->members, context->core.leader);
  if (request->change.kind == MEMBER_LEAD && leader != NULL && strcmp(leader->at.id, request->change.at.id) == 0) {
    succeed(request);
    return;
  }
  bool leader_is_unknown = context->core.leader == RAFT_NONE && context->now_ms < request->deadline_ms;
  if (!context->failed && leader_is_unknown)
    return; /* waits for a new leader, so that the client can be redirected to it */
  if (context->failed || !raft_leads(&context->core)) {
    proposals_end(request->proposals, wait, proposals_not_leading(context), NULL);
    return;
  }
  if (handover_waits(request->handover) && context->now_ms < wait->deadline_ms) {
    set_deadline(request); /* the wait for writes must not use up the time for replies */
    return;
  }
  struct members next = context->members;
  if (changes_is_settled(context) && check_seq(request) && make_change(request, &next)) {
    if (request->change.is_dry_run) {
      succeed(request);
      return;
    }
    uint64_t index = changes_propose(context, &next, &request->client);
    if (index != 0) {
      proposals_place(request->proposals, wait, index);
      deadlines_add(&context->deadlines, wait);
      return;
    }
  }
  if (wait_of(request) == wait && context->now_ms >= request->deadline_ms) give_up(request);
}

uint64_t member_request_deadline_ms(const struct member_request *request) {
  return list_empty(&request->waits) ? UINT64_MAX : request->deadline_ms;
}
