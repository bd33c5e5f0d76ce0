/* The queue of events, the loop that handles them, and functions that return the state of a world. */
#include "lab/sim/world.h"

#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "httpapi/httpapi.h"
#include "lab/sim/recorder.h"

enum {
  EVENTS_CAPACITY_MIN = 256,
  SCRIPTS_ADDRESS = SIM_NETWORK + 100,
  QUIET_US = 60000000 /* virtual time without an event after which sim_world_step returns */
};

static bool is_before(const struct sim_event *a, const struct sim_event *b) {
  return a->at_us != b->at_us ? a->at_us < b->at_us : a->sequence < b->sequence;
}

uint64_t sim_events_push(struct sim_events *events, const struct sim_event *event) {
  if (events->count == events->capacity) {
    events->capacity = events->capacity == 0 ? EVENTS_CAPACITY_MIN : 2 * events->capacity;
    events->heap = xrealloc(events->heap, events->capacity * sizeof events->heap[0]);
  }
  struct sim_event item = *event;
  item.sequence = ++events->sequence;
  size_t position = events->count++;
  while (position > 0) {
    size_t parent = (position - 1) / 2;
    if (!is_before(&item, &events->heap[parent])) break;
    events->heap[position] = events->heap[parent];
    position = parent;
  }
  events->heap[position] = item;
  return item.sequence;
}

static struct sim_event pop_event(struct sim_events *events) {
  struct sim_event first = events->heap[0];
  struct sim_event last = events->heap[--events->count];
  size_t position = 0;
  for (;;) {
    size_t child = 2 * position + 1;
    if (child >= events->count) break;
    if (child + 1 < events->count && is_before(&events->heap[child + 1], &events->heap[child])) child++;
    if (!is_before(&events->heap[child], &last)) break;
    events->heap[position] = events->heap[child];
    position = child;
  }
  if (events->count > 0) events->heap[position] = last;
  return first;
}

static void init_randoms(struct sim_world *world) {
  struct prng seeds;
  prng_init(&seeds, world->config.seed);
  prng_init(&world->net_random, prng_next(&seeds));
  prng_init(&world->disk_random, prng_next(&seeds));
  prng_init(&world->node_random, prng_next(&seeds));
  prng_init(&world->load_random, prng_next(&seeds));
  prng_init(&world->policy_random, prng_next(&seeds));
}

struct sim_world *sim_world_create(const struct sim_config *config) {
  struct sim_world *world = xcalloc(1, sizeof *world);
  world->config = *config;
  init_randoms(world);
  sim_trace_init(&world->trace);
  sim_check_init(&world->check, config->nodes_count);
  world->check.retry_window_ms = config->options.retry_window_ms;
  sim_net_init(world);
  list_init(&world->tcp_connections);
  list_init(&world->calls);
  io_network_init(&world->network, &world->now_us);
  sim_clients_init(&world->scripts, world, SCRIPTS_ADDRESS);
  for (uint8_t i = 0; i < config->nodes_count; i++)
    sim_node_init(world, i);
  for (uint8_t i = 0; i < config->nodes_count && !config->is_down; i++)
    CHECK(sim_node_start(&world->nodes[i], NULL) == STATUS_OK);
  return world;
}

void sim_world_destroy(struct sim_world *world) {
  /* The recorder must not read nodes that are already destroyed. */
  world->recorder.is_on = false;
  for (uint8_t i = 0; i < world->config.nodes_count; i++)
    sim_node_deinit(&world->nodes[i]);
  sim_load_destroy(world->load);
  sim_clients_deinit(&world->scripts);
  sim_net_deinit(world);
  sim_tcp_deinit(world);
  sim_wiretap_deinit(world);
  sim_check_deinit(&world->check);
  sim_trace_deinit(&world->trace);
  sim_recorder_deinit(&world->recorder);
  free(world->events.heap);
  free(world);
}

void sim_push(struct sim_world *world, uint64_t at_us, enum sim_event_kind kind, uint8_t node, uint64_t number,
              void *data) {
  struct sim_event event = {.at_us = at_us, .kind = kind, .node = node, .number = number, .data = data};
  sim_events_push(&world->events, &event);
}

/* Handles the next event. If no event is due by `end_us`, advances the time to `end_us` and returns false. */
static bool handle_next(struct sim_world *world, uint64_t end_us) {
  if (world->events.count == 0 || world->events.heap[0].at_us > end_us) {
    world->now_us = end_us;
    return false;
  }
  struct sim_event event = pop_event(&world->events);
  world->now_us = event.at_us;
  world->check.now_us = sim_world_now_us(world);
  if (event.kind == SIM_CLIENTS) {
    sim_clients_turn(event.data);
  } else if (event.kind == SIM_CLIENT) {
    sim_load_wake(world, &event);
  } else if (event.kind == SIM_TCP) {
    sim_tcp_event(&event);
  } else if (event.kind == SIM_BANDWIDTH) {
    sim_bandwidth_event(world, &event);
  } else {
    sim_node_event(&world->nodes[event.node], &event);
  }
  return true;
}

static void run(struct sim_world *world, uint64_t us, bool until_ended) {
  uint64_t end_us = world->now_us + us;
  while (!sim_check_failed(&world->check)) {
    if (until_ended && world->has_news) break;
    if (sim_world_stopped(world) || !handle_next(world, end_us)) break;
  }
}

bool sim_world_run(struct sim_world *world, uint64_t us) {
  run(world, us, false);
  world->has_news = false;
  return !sim_check_failed(&world->check);
}

bool sim_world_run_until_ended(struct sim_world *world, uint64_t us, bool *ended) {
  run(world, us, true);
  *ended = world->has_news;
  world->has_news = false;
  return !sim_check_failed(&world->check);
}

void sim_world_stop_at(struct sim_world *world, uint64_t event) {
  world->stop_at = event;
}

bool sim_world_stopped(const struct sim_world *world) {
  return world->stop_at != 0 && world->events_count + 1 >= world->stop_at;
}

/* Stops after QUIET_US without a counted event. Nodes that are down or paused cause events forever, but these events
 * are not counted. */
uint64_t sim_world_step(struct sim_world *world, uint64_t events) {
  uint64_t before = world->events_count, seen = before, end_us = world->now_us + QUIET_US;
  while (!sim_check_failed(&world->check) && world->events_count - before < events) {
    if (!handle_next(world, end_us)) break;
    if (world->events_count != seen) end_us = world->now_us + QUIET_US;
    seen = world->events_count;
  }
  return world->events_count - before;
}

void sim_world_expect(struct sim_world *world, enum sim_expectation expectation) {
  world->check.expectation = expectation;
}

uint8_t sim_world_nodes_count(const struct sim_world *world) {
  return world->config.nodes_count;
}

bool sim_world_is_wired(const struct sim_world *world) {
  return world->config.wire;
}

const struct node_address *sim_world_address(const struct sim_world *world, uint8_t number) {
  return &world->nodes[number].address;
}

struct bytes sim_world_node_log(const struct sim_world *world, uint8_t number) {
  return buffer_view(&world->nodes[number].log);
}

void sim_world_append_status(struct sim_world *world, uint8_t number, struct buffer *out) {
  struct sim_node *node = &world->nodes[number];
  if (node->up) server_append_status(node->server, sim_node_now_ms(node), out);
}

const char *sim_world_console_secret(const struct sim_world *world, uint8_t number) {
  return world->nodes[number].up ? server_console_secret(world->nodes[number].server) : NULL;
}

struct script_request {
  struct sim_world *world;
  http_client_done *done;
  void *context;
};

static void on_response(void *context, enum status status, const struct http_message *response, const char *why) {
  struct script_request *request = context;
  request->world->has_news = true;
  request->done(request->context, status, response, why);
  free(request);
}

struct sim_stream *sim_world_connect(struct sim_world *world, uint8_t number) {
  return sim_stream_open(&world->scripts, number);
}

void sim_world_set_client_bandwidth(struct sim_world *world, uint32_t bytes_per_ms) {
  world->scripts.host.bytes_per_ms = bytes_per_ms;
}

void sim_world_set_node_bandwidth(struct sim_world *world, uint8_t number, uint32_t bytes_per_ms) {
  world->nodes[number].host.bytes_per_ms = bytes_per_ms;
}

void sim_world_send(struct sim_world *world, uint8_t number, const struct sim_request *request, http_client_done *done,
                    void *context) {
  struct script_request *sent = xmalloc(sizeof *sent);
  *sent = (struct script_request){world, done, context};
  sim_clients_send(&world->scripts, number, request, on_response, sent);
}

uint64_t sim_world_now_us(const struct sim_world *world) {
  return world->now_us + world->skips.total_us;
}

uint64_t sim_world_next_event_us(const struct sim_world *world) {
  return world->events.count > 0 ? world->events.heap[0].at_us + world->skips.total_us : UINT64_MAX;
}

const char *sim_world_violated_rule(const struct sim_world *world) {
  return sim_check_failed(&world->check) ? sim_rule_name(world->check.violated_rule) : NULL;
}

const char *sim_world_violation(const struct sim_world *world) {
  return sim_check_failed(&world->check) ? world->check.violation : NULL;
}

uint64_t sim_world_random(struct sim_world *world, uint64_t bound) {
  return prng_below(&world->policy_random, bound);
}

void sim_world_node(struct sim_world *world, uint8_t number, struct sim_node_view *out) {
  CHECK(number < world->config.nodes_count);
  struct sim_node *node = &world->nodes[number];
  *out = (struct sim_node_view){.up = node->up,
                                .paused = node->paused,
                                .faulty = node->storage.faulty,
                                .is_on_copy = node->is_on_copy,
                                .joins = node->founders == 0,
                                .disk_full = sim_storage_is_full(&node->storage),
                                .disk_bytes = simdisk_used_bytes(node->storage.files),
                                .memory_bytes = (uint64_t)node->machine.memory_bytes,
                                .memory_bytes_peak = (uint64_t)node->machine.memory_bytes_peak};
  if (!node->up) return;
  const struct raft_members *members = &raft_node_core(node->raft)->members;
  bool is_committed = members->is_founded && members->index <= raft_node_core(node->raft)->commit_index;
  int position = is_committed ? raft_position_of(members, node->disk) : -1;
  out->votes = position >= 0 && members->list[position].role == MEMBER_VOTER;
  out->failed = raft_node_failed(node->raft);
  struct kvsm_stats stats;
  dkv_status(server_dkv(node->server), &out->status, &stats);
  out->state = stats.digest;
  out->keys = stats.keys;
  out->clients = stats.clients;
  out->level = stats.level;
  dkv_leader_hint(server_dkv(node->server), &out->hint);
}

struct sim_position sim_world_position(struct sim_world *world, uint8_t number) {
  CHECK(number < world->config.nodes_count && world->nodes[number].up);
  const struct raft *core = raft_node_core(world->nodes[number].raft);
  struct log_store *log = &world->nodes[number].storage.log;
  bool founds = core->role == RAFT_LEADER && !raft_leads(core);
  return (struct sim_position){.role = raft_role_name(founds ? RAFT_CANDIDATE : core->role),
                               .term = core->hard_state.term,
                               .first_index = log->ops->first_index(log),
                               .last_index = core->last_index,
                               .last_term = core->last_term};
}

enum sim_state sim_world_state(const struct sim_world *world, uint8_t number) {
  CHECK(number < world->config.nodes_count);
  const struct sim_node *node = &world->nodes[number];
  if (!node->up) return SIM_DOWN;
  if (raft_node_failed(node->raft)) return SIM_FAILED;
  return node->paused ? SIM_PAUSED : SIM_UP;
}

enum sim_membership sim_world_membership(struct sim_world *world, uint8_t number) {
  const struct sim_check *check = &world->check;
  if (check->committed_last == 0) return SIM_STRANGER;
  const struct sim_link *last = &check->committed[check->committed_last].link;
  const struct sim_configuration *newest =
      sim_check_members_in(&world->check, last->members, check->committed[last->members].link.term);
  for (uint8_t i = 0; newest != NULL && i < newest->members.count; i++) {
    const struct raft_member *member = &newest->members.list[i];
    if (sim_disk_node(member->number) != number) continue;
    if (member->number != world->nodes[number].disk || world->nodes[number].is_on_copy) return SIM_LOST;
    return member->role == MEMBER_VOTER ? SIM_VOTER : member->role == MEMBER_LEARNER ? SIM_LEARNER : SIM_READER;
  }
  return SIM_STRANGER;
}

uint8_t sim_world_leader(const struct sim_world *world) {
  uint8_t leader = SIM_NO_NODE;
  uint64_t term = 0;
  for (uint8_t i = 0; i < world->config.nodes_count; i++) {
    const struct sim_node *node = &world->nodes[i];
    if (!node->up || node->paused || raft_node_failed(node->raft)) continue;
    const struct raft *core = raft_node_core(node->raft);
    if (!raft_leads(core) || core->hard_state.term < term) continue;
    leader = i;
    term = core->hard_state.term;
  }
  return leader;
}

void sim_world_log(struct sim_world *world, uint8_t number, uint64_t lo, uint64_t hi, log_visit *visit, void *context) {
  if (!world->nodes[number].up) return;
  struct log_store *log = &world->nodes[number].storage.log;
  uint64_t first = log->ops->first_index(log), last = log->ops->last_index(log);
  if (lo < first) lo = first;
  if (hi > last) hi = last;
  if (lo <= hi) (void)log->ops->read_range(log, lo, hi, visit, context); /* if the disk fails, entries are left out */
}

void sim_world_files(const struct sim_world *world, uint8_t number, simdisk_visit *visit, void *context) {
  CHECK(number < world->config.nodes_count);
  simdisk_files(world->nodes[number].storage.files, visit, context);
}

void sim_snapshots_add(struct raft_snapshot_metrics *sum, const struct raft_snapshot_metrics *counts) {
  sum->taken += counts->taken;
  sum->installed += counts->installed;
  sum->sent += counts->sent;
  sum->resumed += counts->resumed;
  sum->cut += counts->cut;
}

static struct raft_snapshot_metrics count_snapshots(const struct sim_world *world) {
  struct raft_snapshot_metrics sum = world->snapshots;
  for (uint8_t i = 0; i < world->config.nodes_count; i++) {
    if (world->nodes[i].up) sim_snapshots_add(&sum, &raft_node_metrics(world->nodes[i].raft)->snapshots);
  }
  return sum;
}

static uint64_t count_expired(const struct sim_world *world) {
  uint64_t most = 0;
  for (uint8_t i = 0; i < world->config.nodes_count; i++) {
    struct kvsm_lease_stats leases = {.ended = 0};
    if (world->nodes[i].up) kvsm_lease_stats(world->nodes[i].sm, &leases);
    if (leases.ended > most) most = leases.ended;
  }
  return most;
}

void sim_world_stats(const struct sim_world *world, struct sim_stats *out) {
  *out = (struct sim_stats){.events = world->events_count,
                            .messages = world->messages_count,
                            .commits = world->check.committed_last,
                            .elections = world->check.elections,
                            .leader_changes = world->check.leader_changes,
                            .leases_expired = count_expired(world),
                            .longest_work_us = world->longest_work_us,
                            .longest_backlog_us = world->longest_backlog_us,
                            .snapshots = count_snapshots(world)};
  memcpy(out->faults, world->faults, sizeof out->faults);
  if (world->load != NULL) sim_load_stats(world->load, out);
  for (uint8_t i = 0; i < world->config.nodes_count; i++)
    if (world->nodes[i].up) out->unanswered += server_http_metrics(world->nodes[i].server)->requests_in_flight;
}

uint64_t sim_world_entry_bytes(const struct sim_world *world, uint8_t from, uint8_t to) {
  CHECK(from < world->config.nodes_count && to < world->config.nodes_count);
  return world->directions[from][to].entry_bytes;
}

struct sim_trace *sim_world_trace(struct sim_world *world) {
  return &world->trace;
}

const struct sim_election *sim_world_election(const struct sim_world *world, uint64_t number) {
  uint64_t count = world->check.elections;
  if (number == 0 || number > count || number + SIM_ELECTIONS_KEPT <= count) return NULL;
  return &world->check.newest_elections[(number - 1) % SIM_ELECTIONS_KEPT];
}
