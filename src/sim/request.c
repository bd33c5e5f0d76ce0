/* Sends requests to simulated nodes, and returns their responses. A request is copied into a struct sim_call, reaches
 * its node as an event, and ends with one call of `done`. Successful responses are checked: a write must be in the
 * committed log, and a linearizable read must see all writes that were acknowledged before the read began.
 *
 * The second half of this file keeps the requests that scripts submit, until a script calls sim_world_forget. */
#include "sim/request.h"

#include <stdlib.h>
#include <string.h>

#include "base/bytes.h"
#include "base/check.h"
#include "base/encoding.h"
#include "sim/world_state.h"

enum { LENGTH_BYTES = 4, US_PER_MS = 1000, CAPACITY_MIN = 64 };

static void append_sized(struct buffer *out, struct bytes view) {
  buffer_append_le(out, view.len, LENGTH_BYTES);
  buffer_append_bytes(out, view);
}

static struct bytes next_sized(struct bytes *rest) {
  struct bytes view = bytes_make(rest->data + LENGTH_BYTES, (size_t)le_load(rest->data, LENGTH_BYTES));
  *rest = bytes_make(view.data + view.len, rest->len - LENGTH_BYTES - view.len);
  return view;
}

/* ---- the request ---- */

void sim_call_send(struct sim_call *call, const struct sim_request *request, uint64_t at_us) {
  call->policy = request->policy;
  call->limit = request->limit;
  call->is_prefix = request->is_prefix;
  call->has_after = request->has_after;
  call->after = request->after;
  call->deadline_ms = request->deadline_ms;
  call->change = request->change;
  call->request = (struct dkv_request){.mode = request->mode, .min_index = request->min_index};
  call->outcome = (struct sim_outcome){.kind = request->kind, .mode = request->mode, .op_id = request->op_id};
  buffer_clear(&call->body);
  buffer_clear(&call->found);
  if (request->kind == SIM_WRITE) command_encode(&request->command, &call->body);
  for (size_t i = 0; i < request->keys_count; i++)
    append_sized(&call->body, request->keys[i]);
  sim_push(call->world, at_us, SIM_REQUEST, call->node, 0, call);
}

/* Starts a read. Validates the arguments first, as the HTTP API does before it calls DistributedKV. */
static enum status begin_read(struct distributedkv *dkv, struct sim_call *call) {
  const char **why = &call->outcome.why;
  if (call->has_after) { /* chooses the read policy as route_watch of the HTTP API does */
    bool is_reached = call->after <= history_last(kvsm_history(dkv->sm));
    call->policy = is_reached ? READ_POLICY_STALE : READ_POLICY_READINDEX;
  }
  for (struct bytes rest = buffer_view(&call->body); rest.len > 0 && *why == NULL;) {
    struct bytes text = next_sized(&rest);
    if (call->outcome.kind != SIM_SCAN && !call->is_prefix) {
      *why = key_validate(text);
    } else if (text.len > 0 && (!utf8_valid(text) || memchr(text.data, '\0', text.len) != NULL)) {
      *why = "prefix, after: expected UTF-8 without NUL";
    }
  }
  return *why != NULL ? STATUS_INVALID : dkv_read(dkv, &call->request, call->policy);
}

/* ---- the response ---- */

static void read_keys(struct sim_call *call) {
  struct buffer *found = &call->found;
  for (struct bytes rest = buffer_view(&call->body); rest.len > 0;) {
    struct bytes key = next_sized(&rest);
    size_t at = found->len;
    buffer_append_le(found, 0, LENGTH_BYTES);
    if (dkv_get(call->request.dkv, key, found, &call->outcome.versions))
      le_store(found->data + at, found->len - at - LENGTH_BYTES + 1, LENGTH_BYTES);
  }
}

static void read_entries(struct sim_call *call) {
  struct kvsm *sm = call->request.dkv->sm;
  struct bytes rest = buffer_view(&call->body), key, value;
  struct bytes prefix = next_sized(&rest), after = next_sized(&rest);
  struct kvsm_view *view = kvsm_view_take(sm);
  struct kvsm_scan scan;
  kvsm_scan_begin(&scan, view, prefix, after, call->limit, SCAN_BYTES_MAX);
  while (kvsm_scan_next(&scan, &key, &value, NULL)) {
    append_sized(&call->found, key);
    append_sized(&call->found, value);
  }
  call->outcome.more = scan.more;
  kvsm_view_release(sm, view);
}

/* Appends those changes in a record that affect the watched key or prefix. */
static void append_changes(struct sim_call *call, const struct history_record *record) {
  struct bytes rest = buffer_view(&call->body), text = next_sized(&rest), changes = record->changes;
  struct buffer *found = &call->found;
  size_t begin = found->len, head_bytes = 8 + LENGTH_BYTES;
  buffer_append_le(found, record->index, 8);
  buffer_append_le(found, 0, LENGTH_BYTES);
  struct change change;
  for (struct bytes before = changes; change_next(&changes, &change); before = changes) {
    struct bytes start = bytes_make(change.key.data, change.key.len < text.len ? change.key.len : text.len);
    if (bytes_equal(call->is_prefix ? start : change.key, text))
      buffer_append(found, before.data, before.len - changes.len);
  }
  if (found->len == begin + head_bytes)
    found->len = begin;
  else
    le_store(found->data + begin + 8, found->len - begin - head_bytes, LENGTH_BYTES);
}

/* Reads the changes after an index. The node never waits for changes, so the client must poll. */
static void read_changes(struct sim_call *call) {
  const struct history *history = kvsm_history(call->request.dkv->sm);
  uint64_t last = history_last(history);
  call->outcome.index = last;
  call->outcome.result = (struct apply_result){.ok = true, .err_msg = ""};
  if (!call->has_after) return;
  if (call->after < history_start(history) || call->after > last) {
    call->outcome.result = (struct apply_result){.err_code = ERR_COMPACTED, .err_msg = "after: changes are missing"};
    return;
  }
  struct history_record record;
  for (uint64_t number = history_find(history, call->after); history_get(history, number, &record); number++)
    append_changes(call, &record);
}

static void take_answer(struct sim_call *call, const struct apply_result *result) {
  struct sim_outcome *outcome = &call->outcome;
  struct sim_check *check = &call->world->check;
  switch (outcome->kind) {
  case SIM_WRITE:
    if (result == NULL) { /* an asynchronous write that the node has accepted */
      outcome->op_id = call->request.op_id;
      return;
    }
    outcome->result = *result;
    buffer_append_bytes(&call->found, result->results);
    outcome->result.results = buffer_view(&call->found);
    sim_check_acked(check, call->node, outcome->index, call->request.wait.term,
                    hash128_of(buffer_view(&call->body), 0).low);
    return;
  case SIM_CHANGE:
    CHECK(result != NULL);
    outcome->result = *result;
    if (outcome->index > 0) sim_check_acked(check, call->node, outcome->index, call->request.wait.term, 0);
    return;
  case SIM_OPERATION: /* only an applied write has a result with an index */
    outcome->index = outcome->op_found == OP_FOUND ? outcome->operation.index : 0;
    if (outcome->index > 0) sim_check_acked(check, call->node, outcome->index, 0, call->command);
    return;
  case SIM_GET:
  case SIM_MGET:
    read_keys(call);
    break;
  case SIM_SCAN:
    read_entries(call);
    break;
  case SIM_WATCH:
    read_changes(call);
    break;
  }
  sim_node_spend(&call->world->nodes[call->node], call->found.len);
  if (call->policy == READ_POLICY_READINDEX) sim_check_read(check, call->node, outcome->index, call->acked_index);
}

static bool takes_vote(const struct sim_call *call) {
  return call->outcome.kind == SIM_CHANGE &&
         (call->change.kind == MEMBER_REMOVE ||
          (call->change.kind == MEMBER_UPDATE && call->change.role == MEMBER_READER));
}

static void on_done(struct dkv_request *request, enum status status, const struct apply_result *result) {
  struct sim_call *call = (struct sim_call *)(void *)request;
  struct sim_outcome *outcome = &call->outcome;
  outcome->status = status;
  outcome->index = request->index;
  if (takes_vote(call)) call->world->leaving--;
  if (status == STATUS_OK) take_answer(call, result);
  if (status == STATUS_CLOSED) outcome->failure = SIM_BROKEN;
  if (status == STATUS_NOT_LEADER) dkv_leader_hint(request->dkv, &outcome->hint);
  call->done(call);
}

void sim_call_drop(struct sim_call *call, enum sim_failure failure) {
  call->outcome.failure = failure;
  call->outcome.status = STATUS_CLOSED;
  call->done(call);
}

void sim_call_arrive(struct sim_node *node, struct sim_call *call) {
  if (call->start != 0 && call->start != node->start) {
    sim_call_drop(call, SIM_BROKEN);
    return;
  }
  if (call->labels[3] != 0) {
    struct sim_trace_record trace = {.kind = SIM_TRACE_REQUEST, .node = node->number, .peer = SIM_NO_NODE};
    memcpy(trace.numbers, call->labels, sizeof trace.numbers);
    sim_trace(node->world, trace);
  }
  struct sim_outcome *outcome = &call->outcome;
  call->request.done = on_done;
  call->request.dkv = &node->dkv;
  call->request.wait.deadline_ms = sim_node_now_ms(node) + call->deadline_ms;
  call->acked_index = node->world->check.acked_index;
  sim_node_spend(node, call->body.len);
  if (takes_vote(call)) node->world->leaving++;
  enum status status = STATUS_OK;
  bool ends_now = false;
  if (outcome->kind == SIM_OPERATION) {
    outcome->op_found = dkv_find_operation(&node->dkv, &outcome->op_id, &outcome->operation);
    ends_now = true;
  } else if (outcome->kind == SIM_WRITE) {
    struct command command;
    CHECK(command_decode(buffer_view(&call->body), &command) == STATUS_OK);
    status = dkv_write(&node->dkv, &call->request, &command, &outcome->why);
    ends_now = outcome->mode == WRITE_MODE_ASYNC;
  } else if (outcome->kind == SIM_CHANGE) {
    status = dkv_change_members(&node->dkv, &call->request, &call->change, &outcome->result);
  } else {
    status = begin_read(&node->dkv, call);
  }
  if (status != STATUS_OK || ends_now) on_done(&call->request, status, NULL);
}

/* ---- requests that scripts submit ---- */

struct sim_submitted {
  struct sim_call call; /* must be the first member */
  struct list ended_link;
  uint64_t number;
  bool is_held; /* the request is on its way or at its node, so its memory is in use */
  bool has_ended;
  bool is_late; /* there was no response before the deadline */
  bool is_forgotten;
};

static struct sim_submitted *find(const struct sim_world *world, uint64_t number) {
  CHECK(number >= 1 && number <= world->submissions.count);
  struct sim_submitted *submitted = world->submissions.items[number - 1];
  return submitted == NULL || submitted->is_forgotten ? NULL : submitted;
}

static void free_submitted(struct sim_submissions *submissions, struct sim_submitted *submitted) {
  submissions->items[submitted->number - 1] = NULL;
  list_remove(&submitted->ended_link);
  buffer_deinit(&submitted->call.body);
  buffer_deinit(&submitted->call.found);
  free(submitted);
}

static void end(struct sim_submitted *submitted) {
  if (submitted->has_ended || submitted->is_forgotten) return;
  struct sim_submissions *submissions = &submitted->call.world->submissions;
  submitted->has_ended = true;
  submissions->has_news = true;
  list_push_back(&submissions->ended, &submitted->ended_link);
}

static void on_submitted_done(struct sim_call *call) {
  struct sim_submitted *submitted = (struct sim_submitted *)(void *)call;
  submitted->is_held = false;
  end(submitted);
  if (submitted->is_forgotten) free_submitted(&call->world->submissions, submitted);
}

uint64_t sim_world_submit(struct sim_world *world, uint8_t number, const struct sim_request *request) {
  CHECK(number < world->config.nodes_count);
  struct sim_submissions *submissions = &world->submissions;
  if (submissions->count == submissions->capacity) {
    submissions->capacity = submissions->capacity == 0 ? CAPACITY_MIN : 2 * submissions->capacity;
    submissions->items = xrealloc(submissions->items, submissions->capacity * sizeof submissions->items[0]);
  }
  struct sim_submitted *submitted = xcalloc(1, sizeof *submitted);
  submissions->items[submissions->count++] = submitted;
  submitted->call.world = world;
  submitted->call.node = number;
  submitted->call.done = on_submitted_done;
  submitted->number = submissions->count;
  submitted->call.start = world->nodes[number].start;
  submitted->is_held = true;
  list_init(&submitted->ended_link);
  sim_call_send(&submitted->call, request, world->now_us);
  sim_push(world, world->now_us + request->deadline_ms * US_PER_MS, SIM_DEADLINE, number, submitted->number, NULL);
  return submitted->number;
}

void sim_submitted_deadline(struct sim_world *world, uint64_t number) {
  struct sim_submitted *submitted = find(world, number);
  if (submitted == NULL || submitted->has_ended) return;
  submitted->is_late = true;
  end(submitted);
}

bool sim_world_outcome(const struct sim_world *world, uint64_t number, struct sim_outcome *out) {
  const struct sim_submitted *submitted = find(world, number);
  if (submitted == NULL || !submitted->has_ended) return false;
  const struct sim_outcome *outcome = &submitted->call.outcome;
  if (submitted->is_late) {
    *out = (struct sim_outcome){.kind = outcome->kind, .failure = SIM_LATE, .status = STATUS_TIMEOUT};
  } else {
    *out = *outcome;
    out->found = buffer_view(&submitted->call.found);
  }
  return true;
}

void sim_world_forget(struct sim_world *world, uint64_t number) {
  struct sim_submitted *submitted = find(world, number);
  if (submitted == NULL) return;
  list_remove(&submitted->ended_link);
  submitted->is_forgotten = true;
  if (!submitted->is_held) free_submitted(&world->submissions, submitted);
}

uint64_t sim_world_submitted(const struct sim_world *world) {
  return world->submissions.count;
}

uint64_t sim_world_next_ended(struct sim_world *world) {
  struct list *first = list_pop_front(&world->submissions.ended);
  if (first == NULL) {
    world->submissions.has_news = false;
    return 0;
  }
  return (CONTAINER_OF(first, struct sim_submitted, ended_link))->number;
}

void sim_submissions_deinit(struct sim_submissions *submissions) {
  for (uint64_t i = 0; i < submissions->count; i++)
    if (submissions->items[i] != NULL) free_submitted(submissions, submissions->items[i]);
  free(submissions->items);
}
