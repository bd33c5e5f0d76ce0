#include "raft/members/copy_check.h"

#include "base/log.h"

/* Rounds of questions per discovery_gap_ms. A member returns its finding only when it is asked again, so even a short
 * timeout must span several rounds. */
enum { ROUNDS_PER_GAP = 3 };

/* Returns the sender of the message if it is another member of this node's cluster; otherwise NULL. */
static const struct member *other_member(const struct raft_context *context, const struct discovery_message *message) {
  if (!context->core.members.is_founded || message->from == context->options.number) return NULL;
  return members_find_number(&context->members, message->from);
}

void copy_check_init(struct copy_check *check, struct discovery *discovery) {
  struct raft_context *context = discovery->context;
  const struct raft_node_options *options = &context->options;
  const struct member *listed = raft_context_self(context);
  *check = (struct copy_check){.context = context, .discovery = discovery};
  if (listed == NULL) return;
  const struct seen_node own = discovery_self(discovery);
  const bool may_resolve_elsewhere = options->has_host_name && context->members.count > 1;
  check->has_moved = !node_address_equal(&listed->at, &own.at);
  check->expects_member = !check->has_moved && !raft_can_commit_alone(&context->core);
  check->is_pending =
      options->is_advertised || may_resolve_elsewhere || !node_address_equal(&listed->at, &options->self);
}

/* ---- messages ---- */

static void send_look_up(const struct copy_check *check, const struct node_address *at, uint64_t to,
                         uint64_t checked_start) {
  struct discovery_message look_up = discovery_message_make(check->context, DISCOVERY_LOOK_UP, to);
  look_up.checked_start = checked_start;
  look_up.is_from_pending_node = check->is_pending;
  discovery_message_send(check->context, at, &look_up);
}

/* Returns whether a look-up has found a process other than the one that is being checked. */
static bool shows_other_process(const struct discovery_message *reply) {
  return reply->kind == DISCOVERY_FINDING && start_hide(reply->start) != reply->checked_start;
}

/* ---- helping other members ---- */

static const struct copy_finding *finding_for(const struct copy_check *check, uint64_t number, uint64_t hidden_start) {
  for (size_t i = 0; i < MEMBERS_MAX; i++)
    if (check->findings[i].number == number && check->findings[i].hidden_start == hidden_start)
      return &check->findings[i];
  return NULL;
}

static void store_finding(struct copy_check *check, const struct discovery_message *reply) {
  const struct member *member = other_member(check->context, reply);
  if (member == NULL || !shows_other_process(reply)) return;
  if (finding_for(check, member->number, reply->checked_start) != NULL) return;
  if (start_is_older(reply->start, member->start)) return; /* an older copy is no original */
  check->findings[check->next_finding] = (struct copy_finding){member->number, reply->checked_start, reply->start};
  check->next_finding = (uint8_t)((check->next_finding + 1) % MEMBERS_MAX);
}

/* Returns whether this node leads, and already sends to the address in the question. The asking node must then wait for
 * these messages. A real member loses nothing, because it is of no use without them. But a copy that did not wait would
 * lock out an original that is only down for a moment. */
static bool should_wait(const struct copy_check *check, const struct member *member, struct node_address at) {
  const struct raft_context *context = check->context;
  discovery_replace_wildcard(check->discovery, &at);
  return raft_leads(&context->core) && raft_has_contact(&context->core) &&
         node_address_equal(&at, raft_context_address(context, member));
}

/* Passes on a finding if this node has one. Otherwise sends a look-up, whose result serves a later question. */
static void answer_question(const struct copy_check *check, const struct discovery_message *question, void *token) {
  const struct raft_context *context = check->context;
  const struct member *member = other_member(context, question);
  const struct copy_finding *finding = finding_for(check, question->from, question->checked_start);
  struct discovery_message reply = discovery_message_make(context, DISCOVERY_RECEIPT, question->from);
  reply.start = start_hide(reply.start);
  reply.checked_start = question->checked_start;
  reply.removed_index = discovery_removed_index(context, question->from);
  reply.says_wait = member != NULL && should_wait(check, member, question->at);
  if (member != NULL && finding != NULL) {
    reply.kind = DISCOVERY_FINDING;
    reply.is_passed_on = true;
    reply.from = member->number;
    reply.start = finding->original_start;
    reply.at = *raft_context_address(context, member);
  } else if (member != NULL) {
    send_look_up(check, raft_context_address(context, member), RAFT_NONE, question->checked_start);
  }
  discovery_message_reply(context, &question->at, token, &reply);
}

static void answer_look_up(const struct raft_context *context, const struct discovery_message *look_up, void *token) {
  struct discovery_message reply = discovery_message_make(context, DISCOVERY_FINDING, look_up->from);
  reply.checked_start = look_up->checked_start;
  discovery_message_reply(context, &look_up->at, token, &reply);
}

/* ---- the check of this node ---- */

static void refuse_copy(struct raft_context *context, const struct node_address *original) {
  char address[ADDRESS_CHARS_MAX];
  node_address_format(original, address);
  context->must_reset_starts = true;
  raft_context_refuse(context,
                      "the data directory is a copy, and the node %s runs with the original at %s; to add a member, "
                      "start a node with another id, an empty directory and --join; to get a separate cluster with "
                      "this data, use --restore",
                      context->options.self.id, address);
}

static void wait_for_leader(struct copy_check *check, const struct discovery_message *receipt) {
  const struct raft_context *context = check->context;
  check->waited_ms = 0;
  /* The leader may first have to give up a connection to the previous machine. */
  if (check->warning_ms == 0) check->warning_ms = context->now_ms + raft_timeouts_ms(&context->core, 2 * LINK_TIMEOUTS);
  if (context->now_ms < check->warning_ms) return;
  char address[ADDRESS_CHARS_MAX];
  const struct seen_node own = discovery_self(check->discovery);
  node_address_format(&own.at, address);
  check->warning_ms = UINT64_MAX;
  LOG_WARN("raft", "address_unreachable", LOG_STR("address", address), LOG_STR("leader", receipt->at.id),
           LOG_STR("effect", "this node waits until a member reaches it at this address; check DNS and the firewall, "
                             "or stop the node if this machine is a copy"));
}

/* Handles a reply to a question or a look-up of this process's own check. */
static void take_reply(struct copy_check *check, const struct discovery_message *reply) {
  struct raft_context *context = check->context;
  const bool is_own = reply->from == context->options.number;
  if (is_own && shows_other_process(reply)) {
    /* Once the members have accepted this start, they stop the original. Only one of the two may stop. */
    if (!check->is_pending && context->members.count > 1) return;
    struct node_address at = reply->at;
    discovery_replace_wildcard(check->discovery, &at);
    refuse_copy(context, &at);
  } else if (check->is_pending) {
    /* If a node with a new address finds itself at the listed one, it may be a clone that resolves the name wrongly. */
    const bool is_doubtful = is_own && check->has_moved && !raft_can_commit_alone(&context->core);
    const bool is_at_listed = is_own || node_address_equal(&reply->asked_at, &raft_context_self(context)->at);
    if (is_at_listed && !is_doubtful) check->address_is_free = true;
    if (reply->removed_index > context->core.members.index) check->expects_member = false;
    if (reply->says_wait && !check->was_reached) wait_for_leader(check, reply);
  }
}

/* Returns whether a request for the directory `to` shows that the members find this process at the address of its
 * member. A node that has moved also gets requests because it is in --peers, which proves nothing. */
static bool is_addressed(const struct copy_check *check, uint64_t to) {
  return !check->has_moved || to == check->context->options.number;
}

/* The check goes on for a few rounds, because another member may still be connected to an original. */
static void note_reached(struct copy_check *check, bool is_by_pending_node) {
  if (!is_by_pending_node) check->was_reached = true; /* two copies can reach each other */
  check->expects_member = false;
  check->address_is_free = true;
}

bool copy_check_accepts(struct copy_check *check, const struct raft_message *message, void *token) {
  if (!check->is_pending) return true;
  if (message->from != check->context->options.number) {
    check->has_heard = true;
    if (!raft_is_reply(message) && is_addressed(check, message->to)) note_reached(check, false);
  }
  raft_context_reply(check->context, token, NULL);
  return false;
}

bool copy_check_receive(struct copy_check *check, const struct discovery_message *message, void *token) {
  const struct raft_context *context = check->context;
  const bool is_own = message->from == context->options.number;
  const bool is_request = !discovery_message_is_reply(message);
  const bool serves_own_check = message->checked_start == start_hide(context->options.start);
  if (check->is_pending && !is_own) {
    check->has_heard = true;
    if (is_request && (is_addressed(check, message->to) || serves_own_check))
      note_reached(check, message->is_from_pending_node);
  }
  if (message->checked_start == 0) {
    /* A request with this node's own number comes from a copy, so it is handled even during the check. */
    if (!check->is_pending || (is_request && is_own)) return true;
    if (is_request) discovery_note_sender(check->discovery, message); /* it may have moved, too */
    raft_context_reply(context, token, NULL);
  } else if (message->kind == DISCOVERY_QUESTION) {
    answer_question(check, message, token);
  } else if (is_request) {
    answer_look_up(context, message, token);
  } else if (serves_own_check) {
    take_reply(check, message);
  } else {
    store_finding(check, message);
  }
  return false;
}

void copy_check_link_down(struct copy_check *check) {
  check->address_is_free = true;
}

/* Returns how long the node waits for a finding. If nothing suggests that it is a copy, a few round trips are enough,
 * and the wait ends before the first election timeout. */
static uint64_t timeout_ms(const struct copy_check *check) {
  const struct raft_context *context = check->context;
  if (!check->address_is_free || check->expects_member) return raft_timeouts_ms(&context->core, NODE_REPLY_TIMEOUTS);
  return context->members.count == 1 ? 0 : context->options.election_min_ms / 2;
}

void copy_check_run(struct copy_check *check) {
  const struct raft_context *context = check->context;
  if (!check->is_pending || context->failed) return;
  const uint32_t interval_ms = (discovery_gap_ms(context) + ROUNDS_PER_GAP - 1) / ROUNDS_PER_GAP;
  const bool is_due = context->now_ms >= check->round_ms;
  if (is_due && check->round_ms != 0) {
    if (check->has_heard || raft_can_commit_alone(&context->core))
      check->waited_ms += interval_ms;
    else if (check->waited_ms == 0)
      check->address_is_free = false; /* a look-up also fails if the network is not up yet */
  }
  check->is_pending = check->waited_ms < timeout_ms(check);
  if (!check->is_pending || !is_due) return;

  check->has_heard = false;
  check->round_ms = context->now_ms + interval_ms;
  const uint64_t hidden_start = start_hide(context->options.start);
  send_look_up(check, &raft_context_self(context)->at, context->options.number, hidden_start);
  if (context->members.count == 1) return;
  struct discovery_message question = discovery_message_make(context, DISCOVERY_QUESTION, RAFT_NONE);
  question.checked_start = hidden_start;
  question.is_from_pending_node = true;
  discovery_send_to_all(check->discovery, &question);
}
