/* One simulated machine, which runs the production server (server/server.h) on a virtual loop. This file provides the
 * machine's clock, its threads and its processor, and shows the node's state to the checks.
 *
 * An event starts a turn of the node's loop. Virtual time does not advance during the turn, but the node's clock does.
 * After the turn, the node is busy for the time that the turn would have taken. Events that reach a busy or paused node
 * wait for the next turn.
 *
 * A job of another thread (a log write, a snapshot) ends after a random time, and then takes effect atomically. So the
 * simulator cannot find races between threads. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "base/time_units.h"
#include "lab/sim/recorder.h"
#include "server/datadir.h"

enum {
  TURN_US = 20,
  ITEM_US = 10,         /* fixed time per message, entry, read and write; the time for its bytes is added */
  HEAD_BYTES = 256,     /* the bytes of a read or write that take no time, because they stand for an HTTP head */
  BINARY_SPEEDUP = 4,   /* factor by which binary entries are processed faster than JSON */
  PACKET_US = 150,      /* the time that a packet of this machine takes to arrive */
  POOL_JOB_FACTOR = 2,  /* longest time for a job of the thread pool, as a multiple of the sync time */
  CUT_SHORT_CALLS = 16, /* an interrupted job makes fewer disk calls than this */
  COPY_PPM = 300000,    /* the probability that a start keeps a copy of the disk, for sim_world_use_copy */
  SLOWEST_PPM = SIM_MILLION / 2,
  LOG_BYTES_MAX = 1 << 20 /* when a node's log exceeds this size, its older half is removed */
};
#define FIRST_WALL_MS UINT64_C(1700000000000) /* the time of day at which every run begins */

/* ---- the machine ---- */

static uint64_t local_us_at(const struct sim_node *node, uint64_t at_us) {
  const struct sim_clock *clock = &node->clock;
  return clock->base_local_us + (at_us - clock->base_us) * clock->rate_ppm / SIM_MILLION;
}

/* Returns the processing time of the current turn so far. */
static uint64_t spent_us(const struct sim_node *node) {
  return node->spent_us + sim_work_us(node);
}

uint64_t sim_node_now_ms(const struct sim_node *node) {
  return local_us_at(node, node->world->now_us + spent_us(node)) / US_PER_MS;
}

/* Returns the virtual time at which the node's clock shows `ms`, rounded up. */
static uint64_t when_local(const struct sim_node *node, uint64_t ms) {
  const struct sim_clock *clock = &node->clock;
  if (ms == UINT64_MAX) return UINT64_MAX;
  if (ms * US_PER_MS <= clock->base_local_us) return node->world->now_us;
  return clock->base_us +
         ((ms * US_PER_MS - clock->base_local_us) * SIM_MILLION + clock->rate_ppm - 1) / clock->rate_ppm;
}

static uint64_t syncs_of(const struct sim_node *node) {
  return simdisk_calls(node->storage.files, SIMDISK_SYNC) + simdisk_calls(node->storage.files, SIMDISK_SYNC_DIRECTORY);
}

/* Returns how long the running job has waited for its syncs so far; 0 outside of a job. */
static uint64_t job_waited_us(const struct sim_node *node) {
  return node->job_syncs == UINT64_MAX ? 0 : (syncs_of(node) - node->job_syncs) * node->sync_latency_us;
}

static uint64_t clock_ns(struct machine *machine) {
  const struct sim_node *node = CONTAINER_OF(machine, struct sim_node, machine);
  return local_us_at(node, node->world->now_us + spent_us(node) + job_waited_us(node)) * 1000;
}

static uint64_t wall_ms(struct machine *machine) {
  return FIRST_WALL_MS + sim_world_now_us((CONTAINER_OF(machine, struct sim_node, machine))->world) / US_PER_MS;
}

/* A new data directory takes the first random number of a start as its number. The checks know this number already. */
static uint64_t draw(struct machine *machine) {
  struct sim_node *node = CONTAINER_OF(machine, struct sim_node, machine);
  uint64_t bytes;
  if (!simdisk_file_bytes(node->storage.files, "FORMAT", &bytes)) return node->disk;
  return prng_next(&node->world->node_random);
}

static void keep_line(struct machine *machine, struct bytes line) {
  struct buffer *log = &(CONTAINER_OF(machine, struct sim_node, machine))->log;
  buffer_append_bytes(log, line);
  if (log->len <= LOG_BYTES_MAX) return;
  const uint8_t *end = memchr(log->data + log->len / 2, '\n', log->len - log->len / 2);
  buffer_consume(log, (size_t)(end + 1 - log->data));
}

static void spend(struct sim_node *node, uint64_t bytes) {
  const struct sim_config *config = &node->world->config;
  uint64_t slow = config->slow_bytes_max > 0 && bytes > config->slow_bytes_max ? config->slow_bytes_max : bytes;
  node->spent_us += ITEM_US + (slow + (bytes - slow) / SIM_SCALE) * config->byte_ns / 1000;
}

/* ---- the host of the loop ---- */

static struct sim_node *node_of(const struct io_host *host) {
  return CONTAINER_OF(host, struct sim_node, host);
}

/* Makes sure that the node has a turn at `at_us`, or as soon as it is no longer busy. */
static void wake_at(struct io_host *host, uint64_t at_us) {
  struct sim_node *node = node_of(host);
  if (at_us < node->world->now_us) at_us = node->world->now_us;
  if (at_us < node->busy_until_us) at_us = node->busy_until_us;
  if (!node->up || node->paused || at_us >= node->wake_us) return;
  struct sim_event event = {.at_us = at_us, .kind = SIM_WAKE, .node = node->number};
  node->wake_us = at_us;
  node->wake = sim_events_push(&node->world->events, &event);
}

static uint64_t next_turn_us(const struct sim_node *node) {
  if (node->waiting.len > 0) return 0;
  uint64_t timer_us = when_local(node, io_virtual_next_ms(node->loop)), socket_us = io_virtual_next_us(node->loop);
  return timer_us < socket_us ? timer_us : socket_us;
}

void sim_node_schedule(struct sim_node *node) {
  if (node->up) wake_at(&node->host, next_turn_us(node));
}

/* The delay is not random, so that a script gets the response to its write before a watch reports the write. */
static uint64_t delay_us(struct io_host *host, const struct io_host *to) {
  const struct sim_node *node = node_of(host);
  const bool uses_link = node->world->config.delay_forwarded && to->delay_us == delay_us;
  return spent_us(node) +
         (uses_link ? node->world->directions[node->number][node_of(to)->number].net.delay_us : PACKET_US);
}

/* The cuts between nodes also block the requests that they forward. Clients reach every node. */
static bool hears(struct io_host *host, const struct io_host *from) {
  const struct sim_node *node = node_of(host);
  return from->hears != hears || !node->world->directions[node_of(from)->number][node->number].is_cut;
}

static enum io_virtual_entry admits(struct io_host *host, const struct io_host *from) {
  const struct sim_node *node = node_of(host);
  return from->hears == hears || node->blocks_clients ? node->incoming : IO_VIRTUAL_OPEN;
}

static void moved(struct io_host *host, size_t bytes) {
  spend(node_of(host), bytes > HEAD_BYTES ? bytes - HEAD_BYTES : 0);
}

static void schedule_job(struct sim_node *node, struct sim_job *job) {
  struct sim_world *world = node->world;
  uint64_t bound_us = ((uint64_t)world->config.sync_us + node->slow_disk_us) * (job->is_urgent ? 1 : POOL_JOB_FACTOR);
  job->hangs = false;
  sim_push(world, world->now_us + sim_below(&world->disk_random, bound_us), SIM_JOB, node->number, node->start,
           job->job);
}

static void submit(struct io_host *host, struct io_virtual_job *job, bool is_urgent) {
  struct sim_node *node = node_of(host);
  CHECK(node->jobs_count < SIM_JOBS_MAX);
  node->jobs[node->jobs_count] = (struct sim_job){.job = job, .is_urgent = is_urgent};
  schedule_job(node, &node->jobs[node->jobs_count++]);
}

void sim_node_hang_disk(struct sim_node *node, bool hangs) {
  node->disk_hangs = hangs;
  for (uint32_t i = 0; i < node->jobs_count && !hangs; i++)
    if (node->jobs[i].hangs) schedule_job(node, &node->jobs[i]);
}

void sim_node_set_rate(struct sim_node *node, uint64_t rate_ppm) {
  CHECK(rate_ppm >= SLOWEST_PPM);
  node->clock = (struct sim_clock){node->world->now_us, local_us_at(node, node->world->now_us), rate_ppm};
  sim_node_schedule(node);
}

void sim_node_set_clock(struct sim_node *node, uint64_t local_ms) {
  uint64_t local = local_us_at(node, node->world->now_us);
  if (local_ms * US_PER_MS > local) local = local_ms * US_PER_MS;
  node->clock = (struct sim_clock){node->world->now_us, local, node->clock.rate_ppm};
  sim_node_schedule(node);
}

/* ---- what the checks see ---- */

static void on_applied(void *context, const struct log_entry *entry, const struct apply_result *result) {
  struct sim_node *node = context;
  struct sim_check *check = &node->world->check;
  struct kvsm_stats stats;
  kvsm_stats(node->sm, &stats);
  spend(node, entry->command.len / BINARY_SPEEDUP);
  node->backlog.applied_term = entry->term;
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

static void on_synced(struct server_harness *harness, uint64_t number, uint64_t last_index) {
  struct sim_node *node = CONTAINER_OF(harness, struct sim_node, harness);
  CHECK(node->world->check.is_off || sim_ledger_synced(&node->storage.ledger, number));
  sim_trace(node->world,
            (struct sim_trace_record){
                .kind = SIM_TRACE_SYNCED, .node = node->number, .peer = SIM_NO_NODE, .numbers = {number, last_index}});
}

/* Checks the recovered log against the ledger, and puts the ledger between the node and its log. */
static enum status on_opened(struct server_harness *harness, struct wal *wal, struct raft_storage **out,
                             struct error *err) {
  struct sim_node *node = CONTAINER_OF(harness, struct sim_node, harness);
  struct buffer links = {0};
  struct sim_found found;
  bool more = false;
  sim_storage_attach(&node->storage, wal);
  *out = wal_base(wal);
  if (node->world->check.is_off) return STATUS_OK;
  enum status status = sim_storage_found(&node->storage, &found, &links);
  if (status != STATUS_OK) {
    error_set(err, status, "its log cannot be read");
  } else if (!sim_ledger_found(&node->storage.ledger, &found, &more)) {
    sim_check_found(&node->world->check, node->number, &found);
    if (node->storage.damaged && !node->storage.end_may_lag)
      sim_check_fail(&node->world->check, SIM_RULE_DAMAGE, node->number,
                     "damage: the node accepts a log that has lost durable records; it ends at index %llu",
                     (unsigned long long)found.last_index);
    status = error_set(err, STATUS_INVALID, "no crash can explain the state on its disk");
  }
  buffer_deinit(&links);
  if (status != STATUS_OK) return status;
  if (more) sim_fault_count(node->world, SIM_FAULT_UNTOLD, node->number, SIM_NO_NODE, found.last_index);
  if (node->next_copy != NULL) sim_ledger_copy(&node->next_ledger, &node->storage.ledger);
  sim_check_started(&node->world->check, node->number);
  *out = &node->storage.base;
  return STATUS_OK;
}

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
    bool may_refuse = node->is_on_copy || node->storage.damaged;
    if (node->storage.faulty || (server_is_refused(node->server) && may_refuse)) return;
    sim_check_fail(&node->world->check, SIM_RULE_STORAGE, node->number,
                   "the node's storage failed without a disk fault: %s", server_failure(node->server));
    return;
  }
  struct sim_check *check = &node->world->check;
  const struct raft *core = raft_node_core(node->raft);
  sim_check_stepped(check, node->number, core);
  sim_check_used_members(check, node->number, core);
  /* A copy gets the entry that removed its member only if it was added again. It is then an ordinary disk. */
  uint64_t removed_at = check->disks[check->nodes[node->number].disk].removed_at;
  if (removed_at != 0 && core->commit_index >= removed_at) node->is_on_copy = false;
  if (!check->is_off && core->disputed_index != 0)
    sim_check_fail(check, SIM_RULE_LEADER_COMPLETENESS, node->number,
                   "the node finds that its leader lacks the committed entry %llu",
                   (unsigned long long)core->disputed_index);
  if (!check->is_off && core->last_index != node->storage.ledger.log.last) {
    sim_check_fail(check, SIM_RULE_STORAGE, node->number, "the node's last index is %llu, but its log ends at %llu",
                   (unsigned long long)core->last_index, (unsigned long long)node->storage.ledger.log.last);
  }
  sim_record_violation(node->world);
}

static void on_stepped(struct server_harness *harness) {
  check_now(CONTAINER_OF(harness, struct sim_node, harness));
}

/* ---- turns ---- */

static void receive(struct sim_node *node, struct sim_packet *packet) {
  struct sim_world *world = node->world;
  void *token;
  if (sim_packet_receive(node, packet, &token)) {
    sim_trace(world, sim_trace_message(packet->from, packet->to, &packet->message));
    sim_record_received(world, packet->record_id);
    packet->record_id = 0;
    world->messages_count++;
    if (token != NULL) node->tokens++;
    spend(node, packet->entries.len / BINARY_SPEEDUP);
    raft_node_receive(node->raft, &packet->message, buffer_view(&packet->entries), token, io_loop_now_ms(node->loop));
  }
  sim_packet_free(world, packet);
}

static struct raft_transport *tap_transport(struct server_harness *harness, struct raft_transport *own) {
  struct sim_node *node = CONTAINER_OF(harness, struct sim_node, harness);
  node->real_transport = own;
  return &node->transport;
}

static void on_received(struct server_harness *harness, const struct raft_message *message, struct bytes entries,
                        void *token) {
  struct sim_node *node = CONTAINER_OF(harness, struct sim_node, harness);
  sim_wiretap_received(node, message, token);
  spend(node, entries.len / BINARY_SPEEDUP);
}

/* Lets a job take effect. Returns how much later it is done. */
static uint64_t run_job(struct sim_node *node, struct sim_job *job) {
  struct machine_work before = node->machine.work; /* the work of another thread does not delay the loop */
  node->job_syncs = syncs_of(node);
  io_virtual_job_run(job->job);
  uint64_t waited_us = job_waited_us(node);
  node->job_syncs = UINT64_MAX;
  node->machine.work = before;
  job->has_run = true;
  sim_storage_note_snapshot(&node->storage);
  return waited_us;
}

/* When a job of the log is done, the log may submit its next job at once, with all changes so far. So the end of these
 * changes is marked in the ledger first. */
static void end_job(struct sim_node *node, struct io_virtual_job *job) {
  uint32_t position = 0;
  while (node->jobs[position].job != job)
    position++;
  node->jobs[position].hangs = node->disk_hangs;
  if (node->disk_hangs) return;
  if (!node->jobs[position].has_run) {
    uint64_t waited_us = run_job(node, &node->jobs[position]);
    if (waited_us > 0) {
      sim_push(node->world, node->world->now_us + waited_us, SIM_JOB, node->number, node->start, job);
      return;
    }
  }
  node->jobs_count--;
  memmove(&node->jobs[position], &node->jobs[position + 1], (node->jobs_count - position) * sizeof node->jobs[0]);
  sim_ledger_boundary(&node->storage.ledger);
  io_virtual_job_done(job);
}

static void take(struct sim_node *node, const struct sim_event *event) {
  if (event->kind == SIM_MESSAGE) {
    receive(node, event->data);
  } else if (event->kind == SIM_JOB) {
    end_job(node, event->data);
  } else if (event->kind == SIM_PEER_GONE) {
    raft_node_peer_gone(node->raft, node->world->nodes[event->number].disk, io_loop_now_ms(node->loop));
  } else {
    sim_trace(node->world, (struct sim_trace_record){
                               .kind = SIM_TRACE_PEER_DOWN, .node = node->number, .peer = (uint8_t)event->number});
    const struct sim_connection *connection = event->data;
    raft_node_peer_down(node->raft, node->world->nodes[event->number].disk,
                        connection != NULL ? connection->lane : RAFT_LANES, io_loop_now_ms(node->loop));
  }
  check_now(node);
}

/* Handles the waiting events, the timers of connections first. */
static void take_waiting(struct io_host *host) {
  struct sim_node *node = node_of(host);
  struct sim_event *events = (struct sim_event *)(void *)node->waiting.data;
  size_t count = node->waiting.len / sizeof *events;
  for (size_t i = 0; i < count; i++)
    if (events[i].kind == SIM_CONNECTION && sim_connection_look(node->world, &events[i])) take(node, &events[i]);
  for (size_t i = 0; i < count; i++)
    if (events[i].kind != SIM_CONNECTION) take(node, &events[i]);
  buffer_clear(&node->waiting);
}

static void turn(struct sim_node *node) {
  struct sim_world *world = node->world;
  sim_event_begin(world);
  if (node->waiting.len == 0)
    sim_trace(world, (struct sim_trace_record){.kind = SIM_TRACE_TURN, .node = node->number, .peer = SIM_NO_NODE});
  struct machine *outer = machine_use(&node->machine);
  io_loop_turn(node->loop, IO_TURN_NOWAIT);
  machine_use(outer);
  sim_work_check(node);
  check_now(node);
  trace_state(node);
  sim_record_node(world, node->number);
  node->busy_until_us =
      world->now_us + TURN_US + sim_below(&world->node_random, world->config.turn_us) + spent_us(node);
  node->spent_us = 0;
  node->machine.work = (struct machine_work){0};
  if (node->has_stopped) sim_world_crash(world, node->number, SIM_WORK_NOT_BEGUN, false);
  sim_node_schedule(node);
}

void sim_node_resume(struct sim_node *node, enum io_virtual_turn first_turn) {
  CHECK(node->paused);
  node->paused = false;
  node->host.next_turn = first_turn;
  io_loop_wake(node->loop);
  sim_node_schedule(node);
}

static void wake(struct sim_node *node, const struct sim_event *event) {
  if (event->sequence != node->wake) return;
  node->wake_us = UINT64_MAX;
  if (!node->up || node->paused) return;
  if (node->busy_until_us <= event->at_us && next_turn_us(node) <= event->at_us)
    turn(node);
  else
    sim_node_schedule(node);
}

void sim_node_event(struct sim_node *node, const struct sim_event *event) {
  if (event->kind == SIM_WAKE) {
    wake(node, event);
    return;
  }
  if (!node->up && event->kind == SIM_MESSAGE) sim_packet_drop(node->world, event->data);
  if (!node->up || (event->kind == SIM_JOB && event->number != node->start)) return;
  bool is_free = !node->paused && node->waiting.len == 0 && node->world->now_us >= node->busy_until_us;
  struct sim_event waiting = *event;
  if (is_free && event->kind == SIM_CONNECTION) { /* most of these events need no turn */
    if (!sim_connection_look(node->world, event)) return;
    waiting.kind = SIM_PEER_DOWN;
  }
  buffer_append(&node->waiting, &waiting, sizeof waiting);
  if (is_free)
    turn(node);
  else
    sim_node_schedule(node);
}

/* ---- starting and stopping ---- */

void sim_node_init(struct sim_world *world, uint8_t number) {
  struct sim_node *node = &world->nodes[number];
  *node = (struct sim_node){.world = world,
                            .number = number,
                            .has_power = world->config.wire,
                            .job_syncs = UINT64_MAX,
                            .machine = {.clock_ns = clock_ns,
                                        .wall_ms = wall_ms,
                                        .random = draw,
                                        .log = keep_line,
                                        .thresholds = world->config.thresholds},
                            .host = {.network = &world->network,
                                     .address = SIM_NETWORK + number + 1u,
                                     .wake_at = wake_at,
                                     .poll = take_waiting,
                                     .delay_us = delay_us,
                                     .hears = hears,
                                     .admits = admits,
                                     .moved = moved,
                                     .dial = world->config.wire ? sim_tcp_dial : NULL,
                                     .submit = submit},
                            .transport.ops = world->config.wire ? &sim_wiretap_ops : &sim_transport_ops,
                            .address.port = SIM_PORT};
  snprintf(node->address.id, sizeof node->address.id, "n%u", number + 1u);
  snprintf(node->address.host, sizeof node->address.host, "10.0.0.%u", number + 1u);
  node->clock = (struct sim_clock){0, prng_below(&world->node_random, 1000000000), SIM_MILLION};
  uint8_t founders_count = world->config.founders_count == 0 ? world->config.nodes_count : world->config.founders_count;
  if (number < founders_count) node->founders = (uint8_t)((1u << founders_count) - 1);
  node->disk = sim_disk_make(prng_next(&world->node_random), number);
  sim_storage_init(&node->storage, node);
  sim_ledger_init(&node->copy.ledger);
  sim_ledger_init(&node->next_ledger);
  sim_check_disk(&world->check, number, node->disk, false, &node->storage.ledger);
}

void sim_node_deinit(struct sim_node *node) {
  if (node->up) sim_node_stop(node, SIM_WORK_NOT_BEGUN);
  sim_storage_deinit(&node->storage);
  if (node->copy.files != NULL) simdisk_destroy(node->copy.files);
  sim_ledger_deinit(&node->copy.ledger);
  sim_ledger_deinit(&node->next_ledger);
  buffer_deinit(&node->waiting);
  buffer_deinit(&node->log);
}

void sim_node_configure(const struct sim_node *node, struct config *config) {
  struct sim_world *world = node->world;
  *config = world->config.options;
  memcpy(config->id, node->address.id, sizeof config->id);
  memcpy(config->listen_host, node->address.host, sizeof config->listen_host);
  config->listen_port = node->address.port;
  config->self = node->address;
  config->joins = node->founders == 0;
  config->must_stay_alone = false; /* the world chooses the options anew when a node loses its disk */
  config->peers_count = 0;
  for (uint8_t i = 0; i < world->config.nodes_count; i++)
    if ((node->founders >> i & 1) != 0) config->peers[config->peers_count++] = world->nodes[i].address;
  config->seed = prng_next(&world->node_random);
  if (node->start > 1) config->command_level = COMMAND_LEVEL;
}

/* Makes the disk as it was before this start the node's older copy. */
static void keep_copy(struct sim_node *node) {
  struct sim_copy *copy = &node->copy;
  if (copy->files != NULL) simdisk_destroy(copy->files);
  copy->files = node->next_copy;
  copy->disk = node->disk;
  copy->starts = (uint32_t)(raft_node_core(node->raft)->start >> 32) - 1;
  sim_ledger_copy(&copy->ledger, &node->next_ledger);
  node->next_copy = NULL;
}

static enum status open_server(struct sim_node *node, struct error *err) {
  struct config config;
  struct kvsm_stats stats;
  sim_node_configure(node, &config);
  node->harness = (struct server_harness){.sizes = node->world->config.sizes,
                                          .disk = simdisk_base(node->storage.files),
                                          .transport = node->world->config.wire ? NULL : &node->transport,
                                          .is_advertised = node->world->config.advertised,
                                          .tap = tap_transport,
                                          .received = on_received,
                                          .observer = {node, on_applied, on_installed},
                                          .opened = on_opened,
                                          .synced = on_synced,
                                          .stepped = on_stepped};
  node->loop = io_virtual_create(&node->host);
  node->server = server_create(node->loop, &config, &node->harness);
  node->sm = server_kvsm(node->server);
  /* A copy that is started often enough is no longer recognized (manual/recovery.md), which is not under test. */
  enum status status =
      node->copy_starts++ > 0 && node->is_on_copy ? datadir_reset_starts(node->harness.disk, err) : STATUS_OK;
  if (status == STATUS_OK) status = server_open(node->server, err);
  node->machine.work = (struct machine_work){0}; /* a worker thread opens the data directory */
  if (status != STATUS_OK) return status;
  kvsm_stats(node->sm, &stats);
  if (stats.last_applied < node->storage.ledger.published.index)
    return error_set(err, STATUS_INVALID, "a durable snapshot is missing");
  if (stats.last_applied > 0) sim_check_installed(&node->world->check, node->number, stats.last_applied, stats.digest);
  sim_storage_note_snapshot(&node->storage);
  return server_serve(node->server, err);
}

static void close_server(struct sim_node *node) {
  struct machine *outer = machine_use(&node->machine);
  /* A busy node has already seen the end of its turn. Its clock must not go back for the requests that end now. */
  const struct sim_clock clock = node->clock;
  if (node->busy_until_us > node->world->now_us)
    node->clock = (struct sim_clock){node->world->now_us, local_us_at(node, node->busy_until_us), clock.rate_ppm};
  node->jobs_count = 0;
  server_destroy(node->server);
  io_loop_destroy(node->loop);
  node->clock = clock;
  machine_use(outer);
  node->server = NULL;
  node->loop = NULL;
  node->raft = NULL;
  node->sm = NULL;
  node->spent_us = 0;
  node->machine.work = (struct machine_work){0};
  sim_storage_detach(&node->storage);
}

enum status sim_node_start(struct sim_node *node, struct error *err) {
  node->start++;
  node->backlog = (struct sim_backlog){0};
  node->machine.memory_bytes = 0;
  node->machine.skipped_ms = 0;
  bool copies = !node->storage.damaged && !node->is_on_copy && sim_chance(&node->world->disk_random, COPY_PPM);
  node->next_copy = copies ? simdisk_clone(node->storage.files) : NULL;
  struct machine *outer = machine_use(&node->machine);
  enum status status = open_server(node, err);
  machine_use(outer);
  if (status != STATUS_OK) {
    if (copies) simdisk_destroy(node->next_copy);
    close_server(node);
    return status;
  }
  node->raft = server_raft(node->server);
  if (copies) keep_copy(node);
  node->up = true;
  node->paused = node->is_stopping = node->has_stopped = false;
  node->host.next_turn = IO_VIRTUAL_NORMAL;
  node->wake_us = UINT64_MAX;
  node->busy_until_us = 0;
  sim_node_schedule(node);
  return STATUS_OK;
}

/* Runs all submitted jobs. The job of the log runs first or last, at random. */
static void run_all(struct sim_node *node) {
  bool log_first = prng_below(&node->world->disk_random, 2) == 0;
  for (int round = 0; round < 2; round++)
    for (uint32_t i = 0; i < node->jobs_count; i++)
      if (!node->jobs[i].has_run && node->jobs[i].is_urgent == (log_first == (round == 0)))
        io_virtual_job_run(node->jobs[i].job);
}

static void end_work(struct sim_node *node, enum sim_last_work last) {
  struct machine *outer = machine_use(&node->machine);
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
  machine_use(outer);
}

static void on_stopped(void *context) {
  ((struct sim_node *)context)->has_stopped = true;
}

void sim_node_signal(struct sim_node *node) {
  struct machine *outer = machine_use(&node->machine);
  if (!node->is_stopping) server_stop(node->server, SERVER_GRACE_MS, on_stopped, node);
  machine_use(outer);
  node->is_stopping = true;
  io_loop_wake(node->loop);
  sim_node_schedule(node);
}

void sim_node_stop(struct sim_node *node, enum sim_last_work last) {
  CHECK(node->up);
  end_work(node, last);
  node->up = false;
  sim_snapshots_add(&node->world->snapshots, &raft_node_metrics(node->raft)->snapshots);
  if (node->has_stopped)
    sim_ledger_boundary(&node->storage.ledger); /* the server writes all changes */
  else
    io_virtual_kill(node->loop);
  close_server(node);
  sim_wiretap_lose(node, NULL);
  if (node->tokens != 0) {
    sim_check_fail(&node->world->check, SIM_RULE_REPLIES, node->number,
                   "the node went down without a reply to %llu requests of other members",
                   (unsigned long long)node->tokens);
  }
  node->tokens = 0;
  const struct sim_event *events = (const struct sim_event *)(void *)node->waiting.data;
  for (size_t i = 0; i < node->waiting.len / sizeof *events; i++)
    if (events[i].kind == SIM_MESSAGE) sim_packet_drop(node->world, events[i].data);
  buffer_clear(&node->waiting);
}
