/* One simulated node. It runs the production code: the Raft node, the log and snapshots on a simulated disk, the state
 * machine and DistributedKV. The simulator provides its clock, its event loop and its worker threads.
 *
 * An event starts a turn of the node's event loop. Virtual time does not advance during the turn. After the turn, the
 * node is busy for the time that the turn would have taken. Events that reach a busy or paused node wait for the next
 * turn. That turn handles client requests only for a limited time; the remaining requests wait for a later turn.
 *
 * A job of another thread (a log write, a snapshot) ends after a random time, and then takes effect atomically. So the
 * simulator cannot find races between threads. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "sim/recorder.h"

enum {
  TURN_US = 20,
  ITEM_US = 10,       /* fixed time per message, request, entry and response; the time for its bytes is added */
  BINARY_SPEEDUP = 4, /* factor by which binary entries are processed faster than JSON */
  /* time limit for client requests in one turn; the remaining requests wait for the next turn */
  CLIENT_BUDGET_US = 2000,
  SPARE_JOB_FACTOR = 3,    /* longest time to prepare a segment, as a multiple of the sync time */
  SNAPSHOT_JOB_FACTOR = 2, /* longest time for a snapshot job, as a multiple of the sync time */
  SPACE_RETRY_US = 300000, /* interval between checks for free space while the disk is full */
  HISTORY_BYTES = 1 << 20, /* memory for the latest changes, which watches read */
  CUT_SHORT_CALLS = 16,    /* an interrupted job makes fewer disk calls than this */
  WAITING_CAPACITY_MIN = 64,
  COPY_PPM = 300000, /* the probability that a start keeps a copy of the disk, for sim_world_use_copy */
  SLOWEST_PPM = SIM_MILLION / 2
};

static uint64_t local_us(const struct sim_node *node) {
  const struct sim_clock *clock = &node->clock;
  return clock->base_local_us + (node->world->now_us - clock->base_us) * clock->rate_ppm / SIM_MILLION;
}

uint64_t sim_node_now_ms(const struct sim_node *node) {
  return local_us(node) / 1000;
}

/* Returns the virtual time at which the node's clock shows `ms`, rounded up. */
static uint64_t when_local(const struct sim_node *node, uint64_t ms) {
  const struct sim_clock *clock = &node->clock;
  if (ms * 1000 <= clock->base_local_us) return node->world->now_us;
  return clock->base_us + ((ms * 1000 - clock->base_local_us) * SIM_MILLION + clock->rate_ppm - 1) / clock->rate_ppm;
}

static void schedule(struct sim_node *node) {
  uint64_t deadline_ms = raft_node_deadline_ms(node->raft);
  if (deadline_ms == UINT64_MAX) return;
  struct sim_world *world = node->world;
  uint64_t at_us = when_local(node, deadline_ms);
  if (at_us < node->busy_until_us) at_us = node->busy_until_us;
  if (at_us >= node->timer_at_us) return; /* an earlier timer event is pending, and will set the timer again */
  struct sim_event event = {.at_us = at_us, .kind = SIM_TIMER, .node = node->number, .number = node->start};
  node->timer_at_us = at_us;
  node->timer_sequence = sim_events_push(&world->events, &event);
}

void sim_node_set_rate(struct sim_node *node, uint64_t rate_ppm) {
  CHECK(rate_ppm >= SLOWEST_PPM);
  uint64_t local = local_us(node);
  node->clock = (struct sim_clock){node->world->now_us, local, rate_ppm};
  node->timer_at_us = UINT64_MAX;
  if (node->up) schedule(node);
}

void sim_node_set_clock(struct sim_node *node, uint64_t local_ms) {
  uint64_t local = local_us(node);
  if (local_ms * 1000 > local) local = local_ms * 1000;
  node->clock = (struct sim_clock){node->world->now_us, local, node->clock.rate_ppm};
}

void sim_node_spend(struct sim_node *node, uint64_t bytes) {
  node->spent_us += ITEM_US + bytes * node->world->config.byte_ns / 1000;
}

static uint64_t clock_us(void *context) {
  const struct sim_node *node = context;
  return local_us(node) + node->spent_us;
}

static uint64_t clock_ms(void *context) {
  return sim_node_now_ms(context);
}

/* ---- jobs for other threads ---- */

static uint64_t when_done(struct sim_node *node, uint64_t slower) {
  struct sim_world *world = node->world;
  uint64_t bound_us = ((uint64_t)world->config.sync_us + node->slow_disk_us) * slower;
  return world->now_us + sim_below(&world->disk_random, bound_us);
}

void sim_node_submit_job(struct sim_node *node, enum sim_job job) {
  bool log = job == SIM_JOB_LOG;
  uint64_t at_us = when_done(node, log ? 1 : SPARE_JOB_FACTOR);
  sim_push(node->world, at_us, log ? SIM_LOG_JOB : SIM_SPARE_JOB, node->number, node->start, NULL);
}

static void submit_work(void *context, struct raft_work *work) {
  struct sim_node *node = context;
  CHECK(node->works_count < SIM_WORKS_MAX);
  node->works[node->works_count++] = work;
  sim_push(node->world, when_done(node, SNAPSHOT_JOB_FACTOR), SIM_WORK, node->number, node->start, work);
}

static void on_applied(void *context, const struct log_entry *entry, const struct apply_result *result) {
  struct sim_node *node = context;
  struct sim_check *check = &node->world->check;
  struct kvsm_stats stats;
  kvsm_stats(node->sm, &stats);
  sim_node_spend(node, entry->command.len / BINARY_SPEEDUP);
  sim_check_stepped(check, node->number, raft_node_core(node->raft));
  sim_check_applied(check, node->number, entry, result, stats.digest);
  struct kvsm_lease_stats leases;
  kvsm_lease_stats(node->sm, &leases);
  sim_check_changed(check, node->number, entry->index, kvsm_history(node->sm), stats.keys_digest, leases.time_ms);
  sim_record_violation(node->world);
}

static void on_installed(void *context, struct snapshot_mark mark) {
  struct sim_node *node = context;
  struct sim_check *check = &node->world->check;
  struct kvsm_stats stats;
  kvsm_stats(node->sm, &stats);
  sim_check_stepped(check, node->number, raft_node_core(node->raft));
  sim_check_installed(check, node->number, mark.index, stats.digest);
}

struct node_address sim_world_address(uint8_t number) {
  struct node_address address = {.host = "sim", .port = (uint16_t)(number + 1)};
  snprintf(address.id, sizeof address.id, "n%u", number + 1u);
  return address;
}

void sim_node_init(struct sim_world *world, uint8_t number) {
  struct sim_node *node = &world->nodes[number];
  node->world = world;
  node->number = number;
  node->transport.ops = &sim_transport_ops;
  node->timer_at_us = UINT64_MAX;
  node->clock = (struct sim_clock){0, prng_below(&world->node_random, 1000000000), SIM_MILLION};
  node->address = sim_world_address(number);
  uint8_t founders_count = world->config.founders_count == 0 ? world->config.nodes_count : world->config.founders_count;
  if (number < founders_count) node->founders = (uint8_t)((1u << founders_count) - 1);
  node->disk = sim_disk_make(prng_next(&world->node_random), number);
  sim_storage_init(&node->storage, node);
  sim_ledger_init(&node->copy.ledger);
  sim_check_disk(&world->check, number, node->disk, false, &node->storage.ledger);
}

void sim_node_deinit(struct sim_node *node) {
  if (node->up) sim_node_stop(node, SIM_WORK_NOT_BEGUN);
  sim_storage_deinit(&node->storage);
  if (node->copy.files != NULL) simdisk_destroy(node->copy.files);
  sim_ledger_deinit(&node->copy.ledger);
  free(node->waiting);
}

/* Stores `files`, the disk as it was before this start, as the node's older copy. */
static void keep_copy(struct sim_node *node, struct simdisk *files) {
  struct sim_copy *copy = &node->copy;
  if (copy->files != NULL) simdisk_destroy(copy->files);
  copy->files = files;
  copy->disk = node->disk;
  copy->starts = node->starts;
  sim_ledger_copy(&copy->ledger, &node->storage.ledger);
}

static enum status open_storage(struct sim_node *node, struct error *err) {
  bool copies = !node->storage.damaged && !node->is_on_copy && sim_chance(&node->world->disk_random, COPY_PPM);
  struct simdisk *files = copies ? simdisk_clone(node->storage.files) : NULL;
  enum status status = sim_storage_open(&node->storage, err);
  if (status != STATUS_OK) {
    if (files != NULL) simdisk_destroy(files);
    return status;
  }
  struct buffer links = {0};
  struct sim_found found;
  bool more = false;
  status = sim_storage_found(&node->storage, &found, &links);
  if (status != STATUS_OK) {
    error_set(err, status, "its log cannot be read");
  } else if (!sim_ledger_found(&node->storage.ledger, &found, &more)) {
    sim_check_found(&node->world->check, node->number, &found);
    status = error_set(err, STATUS_INVALID, "no crash can explain the state on its disk");
  }
  buffer_deinit(&links);
  if (files != NULL && status == STATUS_OK)
    keep_copy(node, files);
  else if (files != NULL)
    simdisk_destroy(files);
  if (status != STATUS_OK) return status;
  if (more) sim_fault_count(node->world, SIM_FAULT_UNTOLD, node->number, SIM_NO_NODE, found.last_index);
  return STATUS_OK;
}

static enum status restore(struct sim_node *node, struct error *err) {
  struct sim_check *check = &node->world->check;
  struct kvsm_stats stats;
  sim_check_started(check, node->number);
  enum status status = raft_restart(&node->storage.base, node->sm, err);
  if (status != STATUS_OK) return status;
  kvsm_stats(node->sm, &stats);
  if (stats.last_applied < node->storage.ledger.published.index)
    return error_set(err, STATUS_INVALID, "a durable snapshot is missing");
  if (stats.last_applied > 0) sim_check_installed(check, node->number, stats.last_applied, stats.digest);
  sim_storage_note_snapshot(&node->storage);
  return STATUS_OK;
}

/* Returns the number of the node's next start (types/members.h). The number contains a start count, which stays the
 * same for all starts on an older copy of the disk. If the count increased, it could exceed the count that the other
 * members know, and they would no longer recognize the copy. */
static uint64_t next_start(struct sim_node *node) {
  uint32_t count = node->starts + 1;
  if (!node->is_on_copy) node->starts = count;
  return start_make(count, (uint32_t)node->start);
}

static void go_up(struct sim_node *node) {
  struct sim_world *world = node->world;
  const struct sim_config *config = &world->config;
  struct node_address founders[SIM_NODES_MAX];
  uint8_t founders_count = 0;
  for (uint8_t i = 0; i < config->nodes_count; i++)
    if ((node->founders >> i & 1) != 0) founders[founders_count++] = sim_world_address(i);
  const struct raft_node_options raft_options = {
      .self = node->address,
      .number = node->disk,
      .start = next_start(node),
      .program = {1, node->start == 1 ? config->command_level : COMMAND_LEVEL},
      .new_cluster = prng_next(&world->node_random),
      .founders = founders,
      .founders_count = founders_count,
      .fixed_leader = config->fixed_leader < config->nodes_count ? world->nodes[config->fixed_leader].address.id : "",
      .heartbeat_ms = config->heartbeat_ms,
      .election_min_ms = config->election_min_ms,
      .election_max_ms = config->election_max_ms,
      .inflight_max = config->inflight_max,
      .message_bytes_max = config->message_bytes_max,
      .seed = prng_next(&world->node_random),
      .snapshots = config->snapshots,
      .worker = {node, submit_work},
      .observer = {node, on_applied, on_installed},
      .clock_us = clock_us,
      .clock_context = node};
  node->raft = raft_node_create(&raft_options, &node->storage.base, &node->transport, node->sm, sim_node_now_ms(node));
  const struct dkv_options dkv_options = {.read_policy = READ_POLICY_READINDEX,
                                          .write_mode = WRITE_MODE_SYNC,
                                          .async_result_ttl_seconds = config->async_result_ttl_seconds,
                                          .async_ops_max = ASYNC_OPS_MAX,
                                          .id = node->address.id,
                                          .start = raft_node_core(node->raft)->start,
                                          .now_ms = clock_ms,
                                          .now_context = node};
  dkv_init(&node->dkv, raft_node_consensus(node->raft), node->sm, &dkv_options);
  node->up = true;
  node->paused = false;
  node->timer_at_us = UINT64_MAX;
  node->busy_until_us = 0;
  node->spent_us = 0;
  node->wake = 0;
  node->time_first = false;
  wal_make_space(node->storage.wal);
  sim_push(world, world->now_us, SIM_TURN, node->number, node->start, NULL);
}

enum status sim_node_start(struct sim_node *node, struct error *err) {
  node->start++;
  node->sm = kvsm_create();
  kvsm_keep_history(node->sm, HISTORY_BYTES);
  enum status status = open_storage(node, err);
  if (status == STATUS_OK) status = restore(node, err);
  if (status == STATUS_OK) {
    go_up(node);
    return STATUS_OK;
  }
  kvsm_destroy(node->sm);
  node->sm = NULL;
  sim_storage_close(&node->storage);
  return status;
}

static void run_job(struct sim_node *node, enum sim_job job) {
  if (sim_storage_busy(&node->storage, job)) sim_storage_run(&node->storage, job);
}

/* Runs all submitted jobs. The job of the log runs first or last, at random. */
static void run_all(struct sim_node *node) {
  bool log_first = prng_below(&node->world->disk_random, 2) == 0;
  if (log_first) run_job(node, SIM_JOB_LOG);
  run_job(node, SIM_JOB_SPARE);
  for (uint32_t i = 0; i < node->works_count; i++)
    node->works[i]->run(node->works[i]);
  if (!log_first) run_job(node, SIM_JOB_LOG);
}

static void end_work(struct sim_node *node, enum sim_last_work last) {
  if (last == SIM_WORK_CUT_SHORT && !node->storage.faulty) {
    struct prng *random = &node->world->disk_random;
    /* Favours small numbers, because most jobs make few disk calls. */
    uint64_t after = prng_below(random, 1 + prng_below(random, CUT_SHORT_CALLS));
    struct simdisk_fault fault = {.call = SIMDISK_CALLS, .after = after, .status = STATUS_IO};
    sim_storage_fail(&node->storage, &fault);
    run_all(node);
    if (simdisk_failed(node->storage.files))
      sim_fault_count(node->world, SIM_FAULT_CUT_SHORT, node->number, SIM_NO_NODE, fault.after);
  } else if (last == SIM_WORK_DONE) {
    run_all(node);
  }
  node->works_count = 0;
  node->looks_for_space = false;
}

static void drop_event(struct sim_node *node, const struct sim_event *event, bool refused) {
  if (event->kind == SIM_MESSAGE) sim_packet_drop(node->world, event->data);
  if (event->kind == SIM_REQUEST) sim_call_drop(event->data, refused ? SIM_REFUSED : SIM_BROKEN);
}

void sim_node_stop(struct sim_node *node, enum sim_last_work last) {
  CHECK(node->up);
  end_work(node, last);
  node->up = false;
  sim_snapshots_add(&node->world->snapshots, &raft_node_metrics(node->raft)->snapshots);
  raft_node_destroy(node->raft);
  dkv_deinit(&node->dkv);
  kvsm_destroy(node->sm);
  node->raft = NULL;
  node->sm = NULL;
  if (node->tokens != 0) {
    sim_check_fail(&node->world->check, SIM_RULE_REPLIES, node->number,
                   "the node went down without a reply to %llu requests of other members",
                   (unsigned long long)node->tokens);
  }
  node->tokens = 0;
  for (size_t i = 0; i < node->waiting_count; i++)
    drop_event(node, &node->waiting[i], false);
  node->waiting_count = 0;
  sim_storage_close(&node->storage);
}

/* ---- completed jobs of other threads ---- */

static void complete_syncs(struct sim_node *node) {
  uint64_t number, last_index;
  while (sim_storage_take_completed(&node->storage, &number, &last_index)) {
    sim_trace(node->world, (struct sim_trace_record){.kind = SIM_TRACE_SYNCED,
                                                     .node = node->number,
                                                     .peer = SIM_NO_NODE,
                                                     .numbers = {number, last_index}});
    raft_node_synced(node->raft, number, last_index, sim_node_now_ms(node));
  }
}

/* If the disk is full, schedules the next check for free space. In a real server, a timer causes these checks. */
static void look_for_space(struct sim_node *node) {
  if (!sim_storage_is_full(&node->storage) || node->looks_for_space) return;
  node->looks_for_space = true;
  sim_push(node->world, node->world->now_us + SPACE_RETRY_US, SIM_SPACE, node->number, node->start, NULL);
}

static void end_job(struct sim_node *node, enum sim_job job) {
  sim_storage_run(&node->storage, job);
  sim_storage_done(&node->storage, job);
  look_for_space(node);
  complete_syncs(node);
}

static void end_raft_work(struct sim_node *node, struct raft_work *work) {
  uint32_t position = 0;
  while (node->works[position] != work)
    position++;
  node->works_count--;
  for (; position < node->works_count; position++)
    node->works[position] = node->works[position + 1];
  work->run(work);
  sim_storage_note_snapshot(&node->storage);
  raft_node_work_done(node->raft, work);
}

/* ---- turns ---- */

/* Adds the node's state to the digest. If its role, term or leader has changed, also adds a record to the trace. */
static void trace_state(struct sim_node *node) {
  const struct raft *core = raft_node_core(node->raft);
  sim_trace_fold(&node->world->trace, core->last_index << 32 ^ core->commit_index, raft_node_last_applied(node->raft));
  uint8_t leader = core->leader == RAFT_NONE ? SIM_NO_NODE : sim_disk_node(core->leader);
  uint64_t state = core->hard_state.term << 16 | (uint64_t)core->role << 8 | leader;
  if (state == node->seen_state) return;
  node->seen_state = state;
  sim_trace(node->world, (struct sim_trace_record){
                             .kind = SIM_TRACE_STATE,
                             .node = node->number,
                             .peer = leader,
                             .numbers = {core->role, core->hard_state.term, core->last_index, core->commit_index}});
}

/* Checks the node after a step. Skips a node that has stopped because of a disk fault, because its state can be newer
 * than its log. */
static void check_now(struct sim_node *node) {
  if (raft_node_failed(node->raft)) {
    const char *refused = raft_node_refused(node->raft);
    if (node->storage.faulty || (refused != NULL && node->is_on_copy)) return;
    const char *why = refused != NULL ? refused : wal_failure(node->storage.wal);
    sim_check_fail(&node->world->check, SIM_RULE_STORAGE, node->number,
                   "the node's storage failed without a disk fault: %s", why == NULL ? "unknown reason" : why);
    return;
  }
  struct sim_check *check = &node->world->check;
  const struct raft *core = raft_node_core(node->raft);
  sim_check_stepped(check, node->number, core);
  sim_check_used_members(check, node->number, core);
  if (core->last_index != node->storage.ledger.log.last) {
    sim_check_fail(check, SIM_RULE_STORAGE, node->number, "the node's last index is %llu, but its log ends at %llu",
                   (unsigned long long)core->last_index, (unsigned long long)node->storage.ledger.log.last);
  }
  sim_record_violation(node->world);
}

static void end_turn(struct sim_node *node) {
  struct sim_world *world = node->world;
  raft_node_turn(node->raft, sim_node_now_ms(node));
  complete_syncs(node); /* a sync with nothing to write completes at once */
  check_now(node);
  trace_state(node);
  sim_record_node(world, node->number);
  uint64_t taken_us = TURN_US + sim_below(&world->node_random, world->config.turn_us) + node->spent_us;
  node->busy_until_us = world->now_us + taken_us;
  node->spent_us = 0;
  schedule(node);
}

static void receive(struct sim_node *node, struct sim_packet *packet) {
  struct sim_world *world = node->world;
  void *token;
  if (sim_packet_receive(node, packet, &token)) {
    sim_trace(world, sim_trace_message(packet->from, packet->to, &packet->message));
    sim_record_received(world, packet->record_id);
    packet->record_id = 0;
    world->messages_count++;
    if (token != NULL) node->tokens++;
    sim_node_spend(node, packet->entries.len / BINARY_SPEEDUP);
    raft_node_receive(node->raft, &packet->message, buffer_view(&packet->entries), token, sim_node_now_ms(node));
  }
  sim_packet_free(world, packet);
}

static void take(struct sim_node *node, const struct sim_event *event) {
  switch (event->kind) {
  case SIM_MESSAGE:
    receive(node, event->data);
    break;
  case SIM_LOG_JOB:
    end_job(node, SIM_JOB_LOG);
    break;
  case SIM_SPARE_JOB:
    end_job(node, SIM_JOB_SPARE);
    break;
  case SIM_WORK:
    end_raft_work(node, event->data);
    break;
  case SIM_SPACE:
    node->looks_for_space = false;
    wal_make_space(node->storage.wal);
    look_for_space(node);
    break;
  case SIM_TIMER:
  case SIM_TURN:
    sim_trace(node->world,
              (struct sim_trace_record){.kind = SIM_TRACE_TURN, .node = node->number, .peer = SIM_NO_NODE});
    break;
  case SIM_PEER_DOWN:
  case SIM_CONNECTION:
    sim_trace(node->world, (struct sim_trace_record){
                               .kind = SIM_TRACE_PEER_DOWN, .node = node->number, .peer = (uint8_t)event->number});
    raft_node_peer_down(node->raft, node->world->nodes[event->number].disk, sim_node_now_ms(node));
    break;
  case SIM_REQUEST:
    sim_call_arrive(node, event->data);
    break;
  case SIM_WAKE:
  case SIM_RESPONSE:
  case SIM_CLIENT:
  case SIM_DEADLINE:
    CHECK(!"this kind of event is not handled by a node");
  }
  check_now(node);
}

/* Returns whether the node must ignore an event, because the event belongs to an earlier start or to a timer that was
 * rescheduled. */
static bool is_obsolete(struct sim_node *node, const struct sim_event *event) {
  if (event->kind == SIM_CONNECTION) return !sim_connection_look(node->world, event);
  bool shared = event->kind == SIM_MESSAGE || event->kind == SIM_PEER_DOWN || event->kind == SIM_REQUEST;
  if (!shared && event->number != node->start) return true;
  if (event->kind != SIM_TIMER) return false;
  if (event->sequence != node->timer_sequence) return true;
  node->timer_at_us = UINT64_MAX;
  if (raft_node_deadline_ms(node->raft) <= sim_node_now_ms(node)) return false;
  schedule(node);
  return true;
}

/* ---- waiting events ---- */

/* Returns the rank of an event within a turn. Connection timers come first, then messages and disk jobs, then client
 * requests. */
static int rank_of(const struct sim_event *event) {
  if (event->kind == SIM_CONNECTION) return 0;
  return event->kind == SIM_REQUEST ? 2 : 1;
}

static void wake_at(struct sim_node *node, uint64_t at_us) {
  struct sim_event event = {.at_us = at_us, .kind = SIM_WAKE, .node = node->number};
  node->wake = sim_events_push(&node->world->events, &event);
}

static void wait_in_line(struct sim_node *node, const struct sim_event *event) {
  if (node->waiting_count == node->waiting_capacity) {
    node->waiting_capacity = node->waiting_capacity == 0 ? WAITING_CAPACITY_MIN : 2 * node->waiting_capacity;
    node->waiting = xrealloc(node->waiting, node->waiting_capacity * sizeof node->waiting[0]);
  }
  node->waiting[node->waiting_count++] = *event;
  if (node->wake == 0 && !node->paused) wake_at(node, node->busy_until_us);
}

/* Handles the waiting events. Client requests are handled only for a limited time; the remaining ones keep waiting. */
static void take_waiting(struct sim_node *node) {
  size_t count = node->waiting_count, left = 0;
  for (int rank = 0; rank < 2; rank++) {
    for (size_t i = 0; i < count; i++) {
      const struct sim_event *event = &node->waiting[i];
      if (rank_of(event) == rank && !is_obsolete(node, event)) take(node, event);
    }
  }
  uint64_t end_us = node->spent_us + CLIENT_BUDGET_US;
  for (size_t i = 0; i < count; i++) {
    const struct sim_event event = node->waiting[i];
    if (rank_of(&event) < 2) continue;
    if (node->spent_us < end_us)
      take(node, &event);
    else
      node->waiting[left++] = event;
  }
  node->waiting_count = left;
}

void sim_node_resume(struct sim_node *node, bool time_first) {
  CHECK(node->paused);
  uint64_t now_us = node->world->now_us;
  node->paused = false;
  node->time_first = time_first;
  wake_at(node, node->busy_until_us > now_us ? node->busy_until_us : now_us);
}

static void wake(struct sim_node *node, const struct sim_event *event) {
  if (!node->up || event->sequence != node->wake) return;
  node->wake = 0;
  if (node->paused) return;
  sim_event_begin(node->world);
  if (!node->time_first) take_waiting(node);
  node->time_first = false;
  end_turn(node);
  if (node->waiting_count > 0) wake_at(node, node->busy_until_us);
}

static bool is_busy(const struct sim_node *node) {
  return node->paused || node->waiting_count > 0 || node->world->now_us < node->busy_until_us;
}

void sim_node_event(struct sim_node *node, const struct sim_event *event) {
  if (event->kind == SIM_WAKE) {
    wake(node, event);
  } else if (!node->up) {
    drop_event(node, event, true);
  } else if (is_busy(node)) {
    wait_in_line(node, event);
  } else if (!is_obsolete(node, event)) {
    sim_event_begin(node->world);
    take(node, event);
    end_turn(node);
  }
}
