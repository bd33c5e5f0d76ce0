#include "raft/reads.h"

#include <stdlib.h>

#include "base/check.h"
#include "raft/health/leader_pings.h"

/* A follower's request for a read index, while it waits on the leader. */
struct remote_read {
  struct list link;
  void *token;
  uint64_t id;
  uint64_t to_start;
  uint64_t from;
  uint64_t round;
  uint64_t index;
};

static struct remote_read *remote_of(struct list *link) {
  return (struct remote_read *)(void *)link;
}

void reads_init(struct reads *reads, struct raft_context *context, struct freshness *freshness) {
  reads->context = context;
  reads->freshness = freshness;
  reads->retry_ms = UINT64_MAX;
  list_init(&reads->unsent);
  list_init(&reads->sent);
  for (int bit = 0; bit <= INDEX_BITS; bit++)
    list_init(&reads->applying[bit]);
  list_init(&reads->ready);
  list_init(&reads->remote_unsent);
  list_init(&reads->remote_sent);
}

void reads_cancel(struct reads *reads, struct raft_wait *wait) {
  list_remove(&wait->link);
  list_remove(&wait->due);
  reads->waiting--;
}

void reads_end(struct reads *reads, struct raft_wait *wait, enum status status) {
  reads_cancel(reads, wait);
  wait->done(wait, status, NULL);
}

static void end_all(struct reads *reads, enum status status) {
  struct list waits;
  list_init(&waits);
  reads_restart(reads);
  list_move_all(&reads->unsent, &waits);
  for (int bit = 0; bit <= INDEX_BITS; bit++)
    list_move_all(&reads->applying[bit], &waits);
  list_move_all(&reads->ready, &waits);
  while (!list_empty(&waits))
    reads_end(reads, raft_wait_of(waits.next), status);
}

void reads_deinit(struct reads *reads) {
  end_all(reads, STATUS_CLOSED);
}

/* ---- waiting for an index to be applied ---- */

/* Returns the position of the highest bit in which the numbers differ, counted from 1. Returns 0 if they are equal. */
static int highest_difference(uint64_t a, uint64_t b) {
  return a == b ? 0 : INDEX_BITS - __builtin_clzll(a ^ b);
}

/* Makes a read wait until wait->index is applied. Reads are grouped into lists by the highest bit in which their index
 * differs from the applied index (a radix heap). So a read moves to a different list at most INDEX_BITS times. */
static void reads_await(struct reads *reads, struct raft_wait *wait) {
  bool is_ready = wait->index <= reads->applied;
  int bit = highest_difference(wait->index, reads->applied);
  list_push_back(is_ready ? &reads->ready : &reads->applying[bit], &wait->link);
}

void reads_finish(struct reads *reads) {
  struct raft_context *context = reads->context;
  if (context->lacks_keys) return;
  int highest = highest_difference(context->last_applied, reads->applied);
  struct list moving;
  list_init(&moving);
  for (int bit = 1; bit <= highest; bit++)
    list_move_all(&reads->applying[bit], &moving);
  reads->applied = context->last_applied;
  while (!list_empty(&moving))
    reads_await(reads, raft_wait_of(list_pop_front(&moving)));

  raft_context_begin_slice(context);
  while (!list_empty(&reads->ready)) {
    reads_end(reads, raft_wait_of(reads->ready.next), STATUS_OK);
    if (raft_context_slice_is_over(context)) break;
  }
  if (!list_empty(&reads->ready)) context->has_work = true;
}

static enum status add(struct reads *reads, struct raft_wait *wait) {
  if (reads->waiting >= NODE_READS_MAX) {
    reads->context->metrics.reads_overloaded++;
    return STATUS_OVERLOADED;
  }
  deadlines_add(&reads->context->deadlines, wait);
  reads->waiting++;
  reads->context->has_work = true;
  wait->is_write = false;
  return STATUS_OK;
}

enum status reads_queue(struct reads *reads, struct raft_wait *wait) {
  const struct raft_context *context = reads->context;
  bool stopped = context->failed || atomic_load(&context->stopping);
  if (context->is_removed) return STATUS_REMOVED;
  /* A fixed leader may wait for another member before it begins its term (raft/members/copy_check.h). */
  bool knows_leader = context->core.leader != RAFT_NONE || raft_is_fixed_leader(&context->core);
  if (stopped || !knows_leader) return STATUS_NO_LEADER;
  enum status status = add(reads, wait);
  if (status != STATUS_OK) return status;
  wait->index = 0;
  wait->request_id = 0;
  list_push_back(&reads->unsent, &wait->link);
  return STATUS_OK;
}

enum status reads_queue_applied(struct reads *reads, struct raft_wait *wait) {
  if (atomic_load(&reads->context->stopping)) return STATUS_CLOSED;
  enum status status = add(reads, wait);
  if (status == STATUS_OK) reads_await(reads, wait);
  return status;
}

/* ---- leader ---- */

static void reply_remote(struct reads *reads, struct remote_read *read, bool ok) {
  const struct raft_context *context = reads->context;
  struct raft_message reply = raft_context_message(context, RAFT_READ_REPLY, read->from);
  reply.as.read_reply = (struct raft_read_reply){read->id, read->to_start, ok, read->index};
  raft_context_reply(context, read->token, &reply);
  list_remove(&read->link);
  reads->remote_count--;
  free(read);
}

void reads_receive_request(struct reads *reads, const struct raft_message *message, void *token) {
  const struct raft_context *context = reads->context;
  struct remote_read *read = xcalloc(1, sizeof *read);
  read->token = token;
  read->id = message->as.read.id;
  read->to_start = message->start;
  read->from = message->from;
  reads->remote_count++;
  list_push_back(&reads->remote_unsent, &read->link);
  bool leads = !context->failed && raft_leads(&context->core);
  if (!leads || read->id == PING_ID || reads->remote_count > NODE_REMOTE_READS_MAX) {
    reply_remote(reads, read, false);
    return;
  }
  struct raft_event event = {.type = RAFT_EVENT_PEER_READ, .peer = message->from, .term = message->term};
  const struct raft_output *out = raft_context_step(reads->context, event);
  if (!out->accepted) return;
  read->index = out->read_index;
  reply_remote(reads, read, true);
}

static void begin_round(struct reads *reads) {
  const struct raft_output *out = raft_context_step(reads->context, (struct raft_event){.type = RAFT_EVENT_READ});
  if (!out->accepted) return; /* no entry of this term is committed yet: the next turn tries again */
  for (struct list *link = reads->unsent.next; link != &reads->unsent; link = link->next) {
    raft_wait_of(link)->round = out->read_round;
    raft_wait_of(link)->index = out->read_index;
  }
  for (struct list *link = reads->remote_unsent.next; link != &reads->remote_unsent; link = link->next) {
    remote_of(link)->round = out->read_round;
    remote_of(link)->index = out->read_index;
  }
  list_move_all(&reads->unsent, &reads->sent);
  list_move_all(&reads->remote_unsent, &reads->remote_sent);
}

void reads_confirm(struct reads *reads) {
  const struct raft *core = &reads->context->core;
  if (core->role != RAFT_LEADER) return;
  uint64_t confirmed = core->confirmed_round;
  while (!list_empty(&reads->sent) && raft_wait_of(reads->sent.next)->round <= confirmed)
    reads_await(reads, raft_wait_of(list_pop_front(&reads->sent)));
  while (!list_empty(&reads->remote_sent) && remote_of(reads->remote_sent.next)->round <= confirmed)
    reply_remote(reads, remote_of(reads->remote_sent.next), true);
}

/* ---- follower ---- */

static uint64_t next_request_ms(const struct reads *reads) {
  return raft_next_round_ms(reads->request_id - reads->replied_id, reads->request_ms, reads->freshness->round_trip_ms);
}

static void ask_leader(struct reads *reads) {
  const struct raft_context *context = reads->context;
  const struct member *leader = members_find_number(&context->members, context->core.leader);
  if (leader == NULL) return; /* this node is new, and does not know the leader's address yet */
  freshness_ask(reads->freshness, leader, ++reads->request_id);
  reads->request_ms = context->now_ms;
  for (struct list *link = reads->unsent.next; link != &reads->unsent; link = link->next)
    if (raft_wait_of(link)->request_id == 0) raft_wait_of(link)->request_id = reads->request_id;
  list_move_all(&reads->unsent, &reads->sent);
  if (reads->retry_ms == UINT64_MAX) reads->retry_ms = context->now_ms + context->options.election_min_ms / 2;
}

/* A reply is valid for all reads that arrived before the matching request was sent, even if this node has sent more
 * requests since then. */
void reads_receive_reply(struct reads *reads, const struct raft_message *message) {
  const struct raft_read_reply *reply = &message->as.read_reply;
  const struct raft *core = &reads->context->core;
  if (core->role == RAFT_LEADER || reply->to_start != core->start) return;
  if (reply->id > reads->replied_id && reply->id <= reads->request_id) reads->replied_id = reply->id;
  if (!reply->ok) return;
  struct raft_event event = {.type = RAFT_EVENT_LEARN, .term = message->term, .index = reply->index};
  raft_context_step(reads->context, event);
  struct list *next = reads->sent.next;
  while (next != &reads->sent) {
    struct raft_wait *wait = raft_wait_of(next);
    next = next->next;
    if (reply->id < wait->request_id) continue;
    wait->index = reply->index;
    list_remove(&wait->link);
    reads_await(reads, wait);
  }
  if (list_empty(&reads->sent)) reads->retry_ms = UINT64_MAX;
}

void reads_start(struct reads *reads) {
  const struct raft_context *context = reads->context;
  if (context->failed) return;
  if (context->is_removed) { /* a removed member receives no entries any more */
    end_all(reads, STATUS_REMOVED);
    return;
  }
  if (context->core.role == RAFT_LEADER) {
    if (!list_empty(&reads->unsent) || !list_empty(&reads->remote_unsent)) begin_round(reads);
    return;
  }
  if (context->now_ms >= reads->retry_ms) { /* the reply was lost, or the leader refused the request */
    list_move_all(&reads->sent, &reads->unsent);
    reads->retry_ms = UINT64_MAX;
  }
  bool is_due = context->now_ms >= next_request_ms(reads);
  if (!list_empty(&reads->unsent) && context->core.leader != RAFT_NONE && is_due) ask_leader(reads);
}

uint64_t reads_deadline_ms(const struct reads *reads) {
  const uint64_t request_ms = next_request_ms(reads);
  const bool waits = !list_empty(&reads->unsent) && request_ms > reads->context->now_ms;
  return waits && request_ms < reads->retry_ms ? request_ms : reads->retry_ms;
}

static void refuse_remote(struct reads *reads, struct list *remote) {
  while (!list_empty(remote))
    reply_remote(reads, remote_of(remote->next), false);
}

void reads_restart(struct reads *reads) {
  for (struct list *link = reads->sent.next; link != &reads->sent; link = link->next)
    raft_wait_of(link)->request_id = 0;
  list_move_all(&reads->sent, &reads->unsent);
  reads->replied_id = reads->request_id;
  reads->retry_ms = UINT64_MAX;
  refuse_remote(reads, &reads->remote_unsent);
  refuse_remote(reads, &reads->remote_sent);
}
