#include "raft/node.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "base/log.h"
#include "base/prng.h"
#include "raft/applier.h"
#include "raft/digests.h"
#include "raft/freshness.h"
#include "raft/lease_clock.h"
#include "raft/member_request.h"
#include "raft/membership.h"
#include "raft/outbox.h"
#include "raft/proposals.h"
#include "raft/reads.h"
#include "raft/rivals.h"
#include "raft/snapshot_receiver.h"
#include "raft/snapshot_sender.h"
#include "raft/snapshot_taker.h"
#include "raft/status.h"

struct raft_node {
  struct consensus base; /* must be the first member */
  struct raft_context context;

  struct membership membership;
  struct rivals rivals;
  struct member_request member_request;
  struct lease_clock lease_clock;
  struct proposals proposals;
  struct reads reads;
  struct outbox outbox;
  struct digests digests;
  struct applier applier;
  struct snapshot_taker taker;
  struct snapshot_receiver receiver;
  struct snapshot_sender sender;
  struct readiness readiness;
  struct freshness freshness;

  struct prng prng;
  struct raft_output out;         /* the output of the last step */
  struct raft_output members_out; /* the output of the last RAFT_EVENT_MEMBERS */
  uint64_t core_deadline_ms;
  uint64_t sync_wanted;    /* number of the newest sync that the core needs, if not requested yet; otherwise 0 */
  uint64_t space_wanted;   /* free space that the node needs to accept entries again after the disk was full */
  struct buffer terms;     /* uint64_t: terms of the entries in an incoming message */
  struct buffer batch;     /* struct log_entry: the entries that are being appended */
  struct list works_done;  /* struct raft_work */
  bool unsupported_logged; /* this node has logged that it does not understand a command from the leader */
  uint64_t last_leader;    /* the last known leader, for the metrics; RAFT_NONE: there was none yet */
  struct node_address founders[MEMBERS_MAX];
};

static struct raft_node *node_of(struct raft_context *context) {
  return CONTAINER_OF(context, struct raft_node, context);
}

/* ---- functions of context.h ---- */

void raft_context_fail(struct raft_context *context) {
  if (context->failed) return;
  context->failed = true;
  if (context->refused.text[0] != '\0') return; /* logged already */
  LOG_ERROR("raft", "storage_failed",
            LOG_STR("effect", "this node accepts and acknowledges nothing until it restarts"));
}

struct raft_message raft_context_message(const struct raft_context *context, enum raft_message_type type, uint64_t to) {
  const struct raft_members *members = &context->core.members;
  return (struct raft_message){.type = type,
                               .from = context->options.number,
                               .to = to,
                               .cluster = members->is_founded ? members->cluster : 0,
                               .start = context->options.start,
                               .term = context->core.hard_state.term};
}

void raft_context_reply(const struct raft_context *context, void *token, const struct raft_message *message) {
  const struct member *to = message != NULL ? members_find_number(&context->members, message->to) : NULL;
  if (token == NULL) return;
  context->transport->ops->reply(context->transport, to != NULL ? raft_context_address(context, to) : NULL, token,
                                 message);
}

void raft_context_refuse(struct raft_context *context, const char *format, ...) {
  if (context->failed) return;
  va_list arguments;
  va_start(arguments, format);
  vsnprintf(context->refused.text, sizeof context->refused.text, format, arguments);
  va_end(arguments);
  LOG_ERROR("raft", "directory_refused", LOG_STR("why", context->refused.text));
  raft_context_fail(context);
}

static void must_store(struct raft_context *context, enum status status) {
  if (status != STATUS_OK) raft_context_fail(context);
}

static void encode_visited(void *context, const struct log_entry *entry) {
  log_entry_encode(context, entry->term, entry->command);
}

enum status raft_context_read_entries(struct raft_context *context, uint64_t first, uint64_t last, struct buffer *out) {
  struct log_store *log = context->storage->log;
  return log->ops->read_range(log, first, last, encode_visited, out);
}

enum status raft_context_decode(const struct raft_context *context, struct bytes encoded, struct command *out,
                                char why[COMMAND_REASON_MAX]) {
  uint64_t level = context->options.program.level;
  enum status status = command_decode(encoded, out);
  if (status == STATUS_OK && command_level(encoded) > level) status = STATUS_UNSUPPORTED;
  if (status == STATUS_UNSUPPORTED) command_explain_unsupported(encoded, level, why);
  return status;
}

bool raft_context_disk_is_full(struct raft_context *context) {
  return context->storage->ops->full(context->storage) && !snapshot_taker_can_free_space(&node_of(context)->taker);
}

uint64_t raft_context_clock_us(const struct raft_context *context) {
  return context->options.clock_us != NULL ? context->options.clock_us(context->options.clock_context) : 0;
}

void raft_context_add_duration(const struct raft_context *context, struct histogram *histogram, uint64_t since_us) {
  if (context->options.clock_us != NULL) histogram_add(histogram, raft_context_clock_us(context) - since_us);
}

void raft_context_begin_slice(struct raft_context *context) {
  context->slice_end_us = raft_context_clock_us(context) + NODE_SLICE_US;
}

bool raft_context_slice_is_over(const struct raft_context *context) {
  return raft_context_clock_us(context) >= context->slice_end_us;
}

/* ---- steps of the core (raft/core/raft.h) ---- */

/* Appends the entries that the core has accepted or created to the log. `entries` contains encoded entries, either
 * received or proposed. Proposed entries get their term here. */
static void append_entries(struct raft_node *node, struct bytes entries) {
  const struct raft_output *out = &node->out;
  struct log_store *log = node->context.storage->log;
  struct buffer own = {0}; /* buffer for a command that this node creates itself */
  if (out->append == RAFT_APPEND_NONE) return;
  buffer_clear(&node->batch);
  if (out->append == RAFT_APPEND_FOUNDING) membership_found(&node->membership, &own);
  if (out->append == RAFT_APPEND_TAKE_BACK) membership_take_back_growth(&node->membership, &own);
  if (out->append == RAFT_APPEND_NOOP) membership_begin_term(&node->membership, &own);
  struct log_entry entry = {.index = out->append_index, .term = out->append_term, .command = buffer_view(&own)};
  for (uint32_t i = 0; i < out->append_skip + out->append_count; i++) {
    bool given = out->append == RAFT_APPEND_PROPOSED || out->append == RAFT_APPEND_RECEIVED;
    if (given) CHECK(log_entry_next(&entries, &entry)); /* the entries were checked before the step */
    if (out->append == RAFT_APPEND_PROPOSED) entry.term = out->append_term;
    if (i < out->append_skip) continue;
    buffer_append(&node->batch, &entry, sizeof entry);
    membership_appended(&node->membership, entry.index, entry.command);
    entry.index++;
  }
  const struct log_entry *batch = (const struct log_entry *)(void *)node->batch.data;
  must_store(&node->context, log->ops->append(log, batch, out->append_count));
  buffer_deinit(&own);
}

static void install(struct raft_node *node, enum raft_install_action action) {
  snapshot_receiver_install(&node->receiver, action);
  if (!node->context.failed) membership_reset(&node->membership);
}

static void carry_out_disk(struct raft_node *node, struct bytes entries) {
  const struct raft_output *out = &node->out;
  struct raft_storage *storage = node->context.storage;
  if (out->sync == 0) return;
  if (out->truncate_from != 0) {
    must_store(&node->context, storage->log->ops->delete_from(storage->log, out->truncate_from));
    membership_cut(&node->membership, out->truncate_from);
    proposals_orphan_from(&node->proposals, out->truncate_from);
  }
  if (out->install == RAFT_INSTALL_RESET) proposals_orphan_from(&node->proposals, node->context.core.last_index + 1);
  if (out->install == RAFT_INSTALL_KEEP || out->install == RAFT_INSTALL_RESET) install(node, out->install);
  append_entries(node, entries);
  if (out->hard_state_changed)
    must_store(&node->context, storage->stable->ops->save(storage->stable, &out->hard_state));
  node->sync_wanted = out->sync;
}

static void count_elections(struct raft_node *node, enum raft_role role_before, uint64_t term_before) {
  const struct raft *core = &node->context.core;
  struct raft_node_metrics *metrics = &node->context.metrics;
  bool elects = !core->config.has_fixed_leader;
  bool stands = core->role == RAFT_CANDIDATE || core->role == RAFT_LEADER;
  if (elects && stands && core->hard_state.term > term_before) metrics->elections_started++;
  if (elects && core->role == RAFT_LEADER && role_before != RAFT_LEADER) metrics->elections_won++;
  if (core->leader == RAFT_NONE || core->leader == node->last_leader) return;
  node->last_leader = core->leader;
  metrics->leader_changes++;
}

static void update_members(struct raft_node *node) {
  struct raft_context *context = &node->context;
  struct raft_members members;
  if (context->failed || !membership_take_change(&node->membership, &members)) return;
  struct raft_event event = {.type = RAFT_EVENT_MEMBERS, .members = &members, .now_ms = context->now_ms};
  event.random = prng_next(&node->prng);
  raft_step(&context->core, &event, &node->members_out);
  CHECK(node->members_out.sync == 0 && node->members_out.messages_count == 0);
  node->core_deadline_ms = node->members_out.deadline_ms;
  if (node->members_out.leader_changed) reads_restart(&node->reads);
}

/* Steps the core and carries out its output. `entries` contains one of the following:
 * - proposed entries;
 * - the entries of an incoming message;
 * - the snapshot piece of an incoming message.
 * `token` identifies the request to which the core replies. After a storage failure, the core is no longer stepped,
 * because the log can lack entries that the core has accepted. */
static void step(struct raft_node *node, struct raft_event *event, struct bytes entries, void *token) {
  struct raft_context *context = &node->context;
  struct raft_output *out = &node->out;
  if (context->failed) {
    out->accepted = false;
    raft_context_reply(&node->context, token, NULL);
    return;
  }
  event->now_ms = context->now_ms;
  event->random = prng_next(&node->prng);
  enum raft_role role_before = context->core.role;
  uint64_t term_before = context->core.hard_state.term;
  raft_step(&context->core, event, out);
  count_elections(node, role_before, term_before);
  node->core_deadline_ms = out->deadline_ms;
  carry_out_disk(node, entries);
  update_members(node);
  if (out->install == RAFT_INSTALL_TAKE && !context->failed) {
    snapshot_receiver_take(&node->receiver, event->message, entries, token);
    token = NULL;
  }
  for (uint32_t i = 0; i < out->messages_count; i++) {
    bool is_reply = raft_is_reply(&out->messages[i]);
    digests_fill(&node->digests, &out->messages[i]);
    readiness_fill(&node->readiness, context, &out->messages[i]);
    outbox_send(&node->outbox, &out->messages[i], is_reply ? token : NULL);
    if (is_reply) token = NULL;
  }
  raft_context_reply(&node->context, token, NULL);
  if (out->leader_changed) reads_restart(&node->reads);
}

const struct raft_output *raft_context_step(struct raft_context *context, struct raft_event event) {
  step(node_of(context), &event, bytes_make(NULL, 0), NULL);
  return &node_of(context)->out;
}

static uint64_t append_own(struct raft_context *context, struct raft_event event, struct bytes entries) {
  step(node_of(context), &event, entries, NULL);
  return node_of(context)->out.accepted ? node_of(context)->out.append_index : 0;
}

uint64_t raft_context_propose(struct raft_context *context, uint32_t count, struct bytes entries) {
  return append_own(context, (struct raft_event){.type = RAFT_EVENT_PROPOSE, .count = count}, entries);
}

uint64_t raft_context_write(struct raft_context *context, const struct command *command,
                            const struct raft_members *members) {
  struct raft_event event = {.type = RAFT_EVENT_PROPOSE, .count = 1};
  if (members != NULL) event = (struct raft_event){.type = RAFT_EVENT_CHANGE, .members = members};
  struct buffer encoded = {0}, entry = {0};
  command_encode(command, &encoded);
  log_entry_encode(&entry, 0, buffer_view(&encoded));
  uint64_t index = append_own(context, event, buffer_view(&entry));
  buffer_deinit(&encoded);
  buffer_deinit(&entry);
  return index;
}

/* ---- disk space ---- */

static void set_disk_full(struct raft_node *node, bool full) {
  if (full == node->context.core.disk_full) return;
  if (full)
    LOG_WARN("raft", "disk_full", LOG_STR("effect", "this node accepts no new entries until disk space is freed"));
  else
    LOG_INFO("raft", "disk_has_space", LOG_STR("effect", "this node accepts new entries again"));
  raft_context_step(&node->context, (struct raft_event){.type = RAFT_EVENT_DISK, .disk_full = full});
}

static void check_space(struct raft_node *node) {
  struct raft_storage *storage = node->context.storage;
  if (node->context.failed) return;
  bool full = raft_context_disk_is_full(&node->context);
  if (!full) node->space_wanted = NODE_SPACE_MIN;
  set_disk_full(node, full && storage->ops->space(storage) < node->space_wanted);
}

/* Tells the core whether to hand over the leadership because the disk hangs. */
static void check_stalls(struct raft_node *node) {
  struct raft_context *context = &node->context;
  stalls_update(&node->readiness.stalls, context, node->proposals.queued_count > 0);
  bool hangs = stalls_should_hand_over(&node->readiness.stalls, context);
  if (hangs == context->core.disk_hangs || context->failed) return;
  if (hangs) LOG_WARN("raft", "disk_hangs", LOG_STR("effect", "this node transfers its leadership, if it can"));
  raft_context_step(context, (struct raft_event){.type = RAFT_EVENT_HANG, .disk_hangs = hangs});
}

/* Returns true if received entries must be dropped, because the disk has no space for them. Informs the core if the
 * disk is full.
 *
 * Without its entries, the message acts as a heartbeat, and the leader resends the entries later. Entries that do not
 * fit must not enter the log: records are written in order, so these entries would block the record of the next
 * snapshot, and that snapshot is needed to free space. While this node reports a full disk, the leader sends it no
 * entries. */
static bool must_drop(struct raft_node *node, struct bytes entries) {
  struct raft_storage *storage = node->context.storage;
  if (entries.len <= storage->ops->space(storage)) return false;
  if (raft_context_disk_is_full(&node->context)) {
    if (entries.len > node->space_wanted) node->space_wanted = entries.len;
    set_disk_full(node, true); /* the reply then reports the full disk */
  }
  return !storage->ops->want_space(storage, entries.len);
}

/* ---- events: they only step the core or add to a queue ---- */

static void begin_event(struct raft_node *node, uint64_t now_ms) {
  node->context.now_ms = now_ms;
  node->context.has_work = true;
}

/* Parses the entries of a message. Returns false if the bytes are not `count` valid entries, or if an entry needs a
 * newer version of the program. */
static bool parse_entries(struct raft_node *node, uint32_t count, struct bytes entries) {
  buffer_clear(&node->terms);
  struct log_entry entry;
  for (uint32_t i = 0; i < count; i++) {
    struct command command;
    char why[COMMAND_REASON_MAX];
    if (!log_entry_next(&entries, &entry)) return false;
    enum status status =
        entry.command.len == 0 ? STATUS_OK : raft_context_decode(&node->context, entry.command, &command, why);
    if (status == STATUS_UNSUPPORTED && !node->unsupported_logged) {
      LOG_ERROR("raft", "entries_refused", LOG_STR("why", why));
      node->unsupported_logged = true;
    }
    if (status != STATUS_OK) return false;
    buffer_append(&node->terms, &entry.term, sizeof entry.term);
  }
  return entries.len == 0;
}

static void receive_append(struct raft_node *node, const struct raft_message *message, struct bytes entries,
                           void *token) {
  struct raft_message parsed = *message;
  if (!parse_entries(node, message->as.append.entries_count, entries)) {
    raft_context_reply(&node->context, token, NULL);
    return;
  }
  parsed.as.append.terms = (const uint64_t *)(void *)node->terms.data;
  if (must_drop(node, entries)) {
    parsed.as.append.entries_count = 0;
    entries = bytes_make(NULL, 0);
  }
  struct raft_event event = {.type = RAFT_EVENT_MESSAGE, .message = &parsed};
  step(node, &event, entries, token);
  readiness_receive(&node->readiness, &node->context, message);
  freshness_receive(&node->freshness, message);
  digests_receive(&node->digests, message);
}

void raft_node_receive(struct raft_node *node, const struct raft_message *message, struct bytes entries, void *token,
                       uint64_t now_ms) {
  begin_event(node, now_ms);
  if (node->context.failed || !rivals_receive(&node->rivals, message, entries)) {
    raft_context_reply(&node->context, token, NULL);
  } else if (message->type == RAFT_HELLO || message->type == RAFT_IDENTITY) {
    membership_meet(&node->membership, message, token);
    if (message->type == RAFT_IDENTITY) member_request_meet(&node->member_request, message, entries);
    update_members(node);
  } else if (!membership_accepts(&node->membership, message, token)) {
    return;
  } else if (message->type == RAFT_READ) {
    reads_receive_request(&node->reads, message, token);
  } else if (message->type == RAFT_READ_REPLY) {
    reads_receive_reply(&node->reads, message);
  } else if (message->type == RAFT_APPEND) {
    receive_append(node, message, entries, token);
  } else {
    struct raft_event event = {.type = RAFT_EVENT_MESSAGE, .message = message};
    step(node, &event, entries, token);
    digests_receive(&node->digests, message);
    if (message->type == RAFT_INSTALL_REPLY) snapshot_sender_receive(&node->sender, message);
  }
}

void raft_node_peer_down(struct raft_node *node, uint64_t peer, uint64_t now_ms) {
  if (node->context.failed) return;
  begin_event(node, now_ms);
  if (peer == node->context.options.number) {
    rivals_found_no_original(&node->rivals);
    return;
  }
  raft_context_step(&node->context, (struct raft_event){.type = RAFT_EVENT_PEER_DOWN, .peer = peer});
  snapshot_sender_link_down(&node->sender, peer);
}

void raft_node_synced(struct raft_node *node, uint64_t number, uint64_t last_index, uint64_t now_ms) {
  if (node->context.failed) return;
  begin_event(node, now_ms);
  struct raft_event event = {.type = RAFT_EVENT_SYNCED, .sync = number, .index = last_index};
  raft_context_step(&node->context, event);
  outbox_release(&node->outbox);
}

enum status raft_node_transfer(struct raft_node *node, const char *id, uint64_t now_ms) {
  const struct member *member = members_find(&node->context.members, id);
  if (member == NULL || member->role != MEMBER_VOTER) return STATUS_NOT_FOUND;
  if (member->number == node->context.options.number && raft_leads(&node->context.core)) return STATUS_INVALID;
  begin_event(node, now_ms);
  struct raft_event event = {.type = RAFT_EVENT_TRANSFER, .peer = member->number};
  return raft_context_step(&node->context, event)->accepted ? STATUS_OK : STATUS_NOT_LEADER;
}

enum status raft_node_create_snapshot(struct raft_node *node, uint64_t now_ms) {
  node->context.now_ms = now_ms;
  return snapshot_taker_begin(&node->taker);
}

void raft_node_work_done(struct raft_node *node, struct raft_work *work) {
  list_push_back(&node->works_done, &work->link);
  node->context.has_work = true;
}

/* ---- the turn ---- */

static void finish_works(struct raft_node *node) {
  while (!list_empty(&node->works_done)) {
    struct raft_work *work = (struct raft_work *)(void *)list_pop_front(&node->works_done);
    work->done(work);
  }
}

static void begin_sync(struct raft_node *node) {
  struct raft_storage *storage = node->context.storage;
  if (node->sync_wanted == 0 || node->context.failed) return;
  must_store(&node->context, storage->ops->sync(storage, node->sync_wanted));
  node->sync_wanted = 0;
}

/* Ends the requests whose deadline has passed. Thousands of deadlines can pass at the same time. Their errors are not
 * urgent, so only a few of these requests end per turn. If this makes them too late, they get a whole time slice. */
static void check_deadlines(struct raft_node *node) {
  struct raft_context *context = &node->context;
  struct raft_wait *wait;
  for (int ended = 0; (wait = deadlines_first_late(&context->deadlines, context->now_ms)) != NULL; ended++) {
    if (ended == NODE_TIMEOUTS_PER_TURN) raft_context_begin_slice(context);
    bool is_overdue = context->now_ms - wait->deadline_ms >= NODE_OVERDUE_MS;
    if (ended >= NODE_TIMEOUTS_PER_TURN && (!is_overdue || raft_context_slice_is_over(context))) {
      context->has_work = true;
      return;
    }
    if (wait->is_write)
      proposals_end_late(&node->proposals, wait);
    else
      reads_end(&node->reads, wait, STATUS_TIMEOUT);
  }
}

void raft_node_turn(struct raft_node *node, uint64_t now_ms) {
  struct raft_context *context = &node->context;
  context->now_ms = now_ms;
  context->has_work = false;
  if (context->storage->ops->failed(context->storage)) raft_context_fail(context);
  finish_works(node);
  check_space(node);
  check_stalls(node);
  rivals_run(&node->rivals);
  if (now_ms >= node->core_deadline_ms && rivals_allow_election(&node->rivals))
    raft_context_step(context, (struct raft_event){.type = RAFT_EVENT_TIMEOUT});
  uint64_t taken_back = rivals_allow_messages(&node->rivals) ? membership_run(&node->membership) : 0;
  if (taken_back != 0) proposals_give_up(&node->proposals, taken_back);
  member_request_run(&node->member_request);
  lease_clock_run(&node->lease_clock);

  proposals_append(&node->proposals);
  reads_start(&node->reads);
  raft_context_step(context, (struct raft_event){.type = RAFT_EVENT_FLUSH}); /* sends AppendEntries */
  snapshot_sender_run(&node->sender);
  begin_sync(node);

  if (context->failed) {
    reads_restart(&node->reads);
    outbox_drop(&node->outbox);
  } else {
    proposals_measure_commits(&node->proposals);
    applier_run(&node->applier);
    readiness_update(&node->readiness, context);
    freshness_update(&node->freshness, node->proposals.queued_count > 0);
    snapshot_taker_run(&node->taker);
    snapshot_receiver_run(&node->receiver);
    reads_confirm(&node->reads);
  }
  reads_finish(&node->reads);
  check_deadlines(node);
}

uint64_t raft_node_deadline_ms(const struct raft_node *node) {
  const struct raft_context *context = &node->context;
  uint64_t deadline_ms = UINT64_MAX;
  if (context->has_work) return context->now_ms;
  if (!context->failed) {
    if (context->last_applied < context->core.commit_index && !context->lacks_keys) return context->now_ms;
    deadline_ms = rivals_allow_election(&node->rivals) ? node->core_deadline_ms : rivals_deadline_ms(&node->rivals);
    uint64_t ready_ms = readiness_deadline_ms(context);
    if (ready_ms < deadline_ms) deadline_ms = ready_ms;
    if (node->reads.retry_ms < deadline_ms) deadline_ms = node->reads.retry_ms;
    uint64_t sender_ms = snapshot_sender_deadline_ms(&node->sender);
    if (sender_ms < deadline_ms) deadline_ms = sender_ms;
    uint64_t hello_ms = membership_deadline_ms(&node->membership);
    if (hello_ms < deadline_ms && rivals_allow_messages(&node->rivals)) deadline_ms = hello_ms;
    uint64_t request_ms = member_request_deadline_ms(&node->member_request);
    if (request_ms < deadline_ms) deadline_ms = request_ms;
    uint64_t lease_ms = lease_clock_deadline_ms(&node->lease_clock);
    if (lease_ms < deadline_ms) deadline_ms = lease_ms;
  }
  bool waiting = node->proposals.waiting > 0 || node->reads.waiting > 0;
  uint64_t tick_ms = deadlines_next_ms(&node->context.deadlines);
  return waiting && tick_ms < deadline_ms ? tick_ms : deadline_ms;
}

/* ---- the interface for DistributedKV ---- */

static struct raft_node *node_of_base(struct consensus *base) {
  return (struct raft_node *)(void *)base;
}

static enum status node_propose(struct consensus *base, struct bytes command, struct raft_wait *wait) {
  return proposals_queue(&node_of_base(base)->proposals, command, wait);
}

static enum status node_read_index(struct consensus *base, struct raft_wait *wait) {
  return reads_queue(&node_of_base(base)->reads, wait);
}

static enum status node_wait_applied(struct consensus *base, struct raft_wait *wait) {
  return reads_queue_applied(&node_of_base(base)->reads, wait);
}

static void node_cancel(struct consensus *base, struct raft_wait *wait) {
  struct raft_node *node = node_of_base(base);
  list_remove(&wait->link);
  list_remove(&wait->due);
  if (wait->is_write)
    node->proposals.waiting--;
  else
    node->reads.waiting--;
}

static bool node_is_leader(struct consensus *base) {
  return raft_leads(&node_of_base(base)->context.core);
}

static void node_leader_hint(struct consensus *base, struct leader_hint *out) {
  const struct raft_context *context = &node_of_base(base)->context;
  const struct member *leader = members_find_number(&context->members, context->core.leader);
  memset(out, 0, sizeof *out);
  if (leader == NULL || !context->core.members.is_founded || context->is_removed) return;
  memcpy(out->leader_id, leader->at.id, sizeof out->leader_id);
  node_address_format(raft_context_address(context, leader), out->leader_addr);
}

static void node_status(struct consensus *base, struct raft_status *out) {
  const struct raft_node *node = node_of_base(base);
  raft_status_fill(&node->context, &node->readiness, out);
}

static struct raft_freshness node_freshness(struct consensus *base) {
  return freshness_get(&node_of_base(base)->freshness);
}

static void node_fence(struct consensus *base) {
  freshness_fence(&node_of_base(base)->freshness);
}

static enum status node_create_snapshot(struct consensus *base) {
  return snapshot_taker_begin(&node_of_base(base)->taker);
}

static enum status node_change_members(struct consensus *base, const struct member_change *change,
                                       struct raft_wait *wait, struct apply_result *refused) {
  return member_request_begin(&node_of_base(base)->member_request, change, wait, refused);
}

static const struct members *node_members(struct consensus *base) {
  return raft_node_members(node_of_base(base));
}

static uint64_t node_cluster(struct consensus *base) {
  const struct raft_members *members = &node_of_base(base)->context.core.members;
  return members->is_founded ? members->cluster : 0;
}

static const struct consensus_ops consensus_ops = {.propose = node_propose,
                                                   .read_index = node_read_index,
                                                   .wait_applied = node_wait_applied,
                                                   .cancel = node_cancel,
                                                   .is_leader = node_is_leader,
                                                   .leader_hint = node_leader_hint,
                                                   .status = node_status,
                                                   .members = node_members,
                                                   .cluster = node_cluster,
                                                   .change_members = node_change_members,
                                                   .freshness = node_freshness,
                                                   .fence = node_fence,
                                                   .create_snapshot = node_create_snapshot};

struct consensus *raft_node_consensus(struct raft_node *node) {
  return &node->base;
}

/* ---- start and end ---- */

static uint64_t log_first_index(void *log) {
  struct log_store *store = log;
  return store->ops->first_index(store);
}

static uint64_t log_term_at(void *log, uint64_t index) {
  struct log_store *store = log;
  uint64_t term = 0;
  CHECK(store->ops->term_at(store, index, &term) == STATUS_OK);
  return term;
}

static uint64_t log_batch_end(void *log, uint64_t lo, uint64_t last, uint64_t bytes_max) {
  struct log_store *store = log;
  return store->ops->batch_end(store, lo, last, bytes_max);
}

static void start_core(struct raft_node *node, uint64_t now_ms) {
  struct raft_context *context = &node->context;
  const struct raft_node_options *options = &context->options;
  struct stable_store *stable = context->storage->stable;
  struct log_store *log = context->storage->log;
  struct raft_config config = {.self = options->number,
                               .has_fixed_leader = options->fixed_leader[0] != '\0',
                               .heartbeat_ms = options->heartbeat_ms,
                               .election_min_ms = options->election_min_ms,
                               .election_max_ms = options->election_max_ms,
                               .inflight_max = options->inflight_max,
                               .message_bytes_max = options->message_bytes_max,
                               .log = {log, log_first_index, log_term_at, log_batch_end}};
  struct raft_start start = {.last_index = log->ops->last_index(log),
                             .snapshot_index = context->snapshot.index,
                             .unsynced = context->snapshot.index > 0, /* raft_restart may have written a record */
                             .start = options->start};
  membership_init(&node->membership, context);
  membership_take_change(&node->membership, &start.members);
  stable->ops->load(stable, &start.hard_state);
  if (start.last_index > 0) start.last_term = log_term_at(log, start.last_index);
  node->sync_wanted = start.unsynced ? 1 : 0;
  context->has_work = start.unsynced;
  raft_init(&context->core, &config, &start, now_ms, prng_next(&node->prng));
}

struct raft_node *raft_node_create(const struct raft_node_options *options, struct raft_storage *storage,
                                   struct raft_transport *transport, struct kvsm *sm, uint64_t now_ms) {
  struct raft_node *node = xcalloc(1, sizeof *node);
  struct raft_context *context = &node->context;
  struct kvsm_stats stats;
  kvsm_stats(sm, &stats);
  node->base.ops = &consensus_ops;
  context->options = *options;
  context->options.founders = node->founders;
  if (options->founders_count > 0)
    memcpy(node->founders, options->founders, options->founders_count * sizeof node->founders[0]);
  context->storage = storage;
  context->transport = transport;
  context->sm = sm;
  context->now_ms = now_ms;
  context->last_applied = stats.last_applied;
  node->lease_clock.context = context;
  proposals_init(&node->proposals, context, &node->lease_clock);
  member_request_init(&node->member_request, context, &node->proposals);
  reads_init(&node->reads, context);
  outbox_init(&node->outbox, context);
  node->digests.context = context;
  node->applier = (struct applier){.context = context, .proposals = &node->proposals, .digests = &node->digests};
  snapshot_sender_init(&node->sender, context);
  snapshot_taker_init(&node->taker, context, &node->sender);
  CHECK(context->last_applied == context->snapshot.index);
  snapshot_receiver_init(&node->receiver, context, &node->outbox, &node->applier, &node->taker);
  prng_init(&node->prng, options->seed);
  node->space_wanted = NODE_SPACE_MIN;
  deadlines_init(&context->deadlines, now_ms);
  freshness_init(&node->freshness, context);
  list_init(&node->works_done);
  start_core(node, now_ms);
  rivals_init(&node->rivals, context, &node->membership);
  return node;
}

void raft_node_set_port(struct raft_node *node, uint16_t port) {
  struct raft_node_options *options = &node->context.options;
  if (options->self.port != 0) return;
  options->self.port = port;
  for (uint8_t i = 0; i < options->founders_count; i++)
    if (strcmp(options->founders[i].id, options->self.id) == 0) node->founders[i].port = port;
  node->membership.changed = true; /* the address of a founder has changed */
  update_members(node);
  rivals_init(&node->rivals, &node->context, &node->membership);
}

void raft_node_stop_work(struct raft_node *node) {
  atomic_store(&node->context.stopping, true);
}

void raft_node_destroy(struct raft_node *node) {
  raft_node_stop_work(node);
  member_request_deinit(&node->member_request);
  proposals_deinit(&node->proposals);
  reads_deinit(&node->reads);
  outbox_deinit(&node->outbox);
  snapshot_taker_deinit(&node->taker);
  snapshot_receiver_deinit(&node->receiver);
  snapshot_sender_deinit(&node->sender);
  buffer_deinit(&node->applier.entries);
  buffer_deinit(&node->terms);
  buffer_deinit(&node->batch);
  free(node);
}

/* ---- for status, metrics and checkers ---- */

size_t raft_node_writes_waiting(const struct raft_node *node) {
  return node->proposals.waiting;
}

size_t raft_node_reads_waiting(const struct raft_node *node) {
  return node->reads.waiting;
}

bool raft_node_failed(const struct raft_node *node) {
  return node->context.failed;
}

bool raft_node_is_outdated(const struct raft_node *node) {
  return node->context.is_outdated;
}

const char *raft_node_refused(const struct raft_node *node) {
  return node->context.refused.text[0] != '\0' ? node->context.refused.text : NULL;
}

const struct members *raft_node_members(const struct raft_node *node) {
  return &node->membership.in_force;
}

const struct node_address *raft_node_address(const struct raft_node *node, const char *id) {
  const struct member *member = members_find(&node->context.members, id);
  return member != NULL ? raft_context_address(&node->context, member) : NULL;
}

bool raft_node_will_lead(const struct raft_node *node) {
  const struct raft_context *context = &node->context;
  bool is_alone = context->members.count == 1 && context->members.list[0].number == context->options.number;
  return is_alone && !context->failed && !raft_leads(&context->core);
}

const struct raft *raft_node_core(const struct raft_node *node) {
  return &node->context.core;
}

uint64_t raft_node_last_applied(const struct raft_node *node) {
  return node->context.last_applied;
}

uint64_t raft_node_snapshot_bytes(const struct raft_node *node) {
  return node->context.snapshot_bytes;
}

const struct raft_node_metrics *raft_node_metrics(const struct raft_node *node) {
  return &node->context.metrics;
}
