/* Faults of nodes, disks and clocks. The faults of the network are in network.c. */
#include "base/check.h"
#include "lab/sim/damage.h"
#include "lab/sim/recorder.h"
#include "server/datadir.h"
#include "server/restore.h"

enum {
  /* Without connections (config.connections is false): the probability that another node notices a crash, and the
   * longest time that this takes. */
  CRASH_NOTICED_PPM = 500000,
  CRASH_NOTICED_US = 20000,
  /* The probability that a resumed node handles its timers before the messages that arrived during the pause. On a real
   * machine, this happens when epoll_wait returns without events after SIGCONT. */
  TIME_FIRST_PPM = 400000,
  /* The probability, otherwise, that the pause came between reading the clock and reading the sockets. */
  OLD_TIME_PPM = 300000
};

void sim_fault_count(struct sim_world *world, enum sim_fault fault, uint8_t node, uint8_t peer, uint64_t value) {
  world->faults[fault]++;
  sim_trace(world,
            (struct sim_trace_record){
                .kind = SIM_TRACE_FAULT, .what = (uint8_t)fault, .node = node, .peer = peer, .numbers = {value}});
  /* The records of the affected message already show these faults. */
  if (fault == SIM_FAULT_DROPPED || fault == SIM_FAULT_HELD) return;
  sim_record_fault(world, sim_fault_name(fault), node, peer, value);
  if (node != SIM_NO_NODE) sim_record_node(world, node);
}

static struct sim_node *node_of(struct sim_world *world, uint8_t number) {
  CHECK(number < world->config.nodes_count);
  return &world->nodes[number];
}

/* Resets the connections to a node, as an operating system does when a process is killed or restarted. */
static void reset_connections(struct sim_world *world, uint8_t number) {
  for (uint8_t i = 0; i < world->config.nodes_count; i++)
    sim_connections_reset(world, i, number);
}

/* Stops the node if it is up, and loses the unsynced writes and the unsent packets of its machine. */
static void cut_power(struct sim_node *node, enum sim_last_work last) {
  sim_tcp_cut_power(node->world, node->number);
  if (node->up) sim_node_stop(node, last);
  sim_storage_power_cut(&node->storage);
  sim_net_cut_power(node->world, node->number);
}

bool sim_world_crash(struct sim_world *world, uint8_t number, enum sim_last_work last, bool power) {
  struct sim_node *node = node_of(world, number);
  if (!node->up) return false;
  if (sim_world_leader(world) == number) world->faults[SIM_FAULT_LEADER_CRASH]++;
  if (power)
    cut_power(node, last);
  else
    sim_node_stop(node, last);
  node->has_power = !power;
  if (world->config.connections) {
    sim_connections_end(world, number);
    if (!power) reset_connections(world, number);
  } else {
    for (uint8_t i = 0; i < world->config.nodes_count; i++) {
      if (i == number || !sim_chance(&world->net_random, CRASH_NOTICED_PPM)) continue;
      uint64_t at_us = world->now_us + prng_below(&world->net_random, CRASH_NOTICED_US);
      sim_push(world, at_us, SIM_PEER_DOWN, i, number, NULL);
    }
  }
  for (uint8_t i = 0; i < world->config.nodes_count && !power; i++)
    sim_connections_refuse(world, number, i);
  sim_fault_count(world, power ? SIM_FAULT_CRASH : SIM_FAULT_KILL, number, SIM_NO_NODE, last);
  return true;
}

bool sim_world_stop(struct sim_world *world, uint8_t number) {
  struct sim_node *node = node_of(world, number);
  if (!node->up || node->paused || raft_node_failed(node->raft)) return false;
  sim_node_signal(node);
  return true;
}

void sim_world_configure(struct sim_world *world, const struct config *options) {
  world->config.options = *options;
  if (options->retry_window_ms < world->check.retry_window_ms) world->check.retry_window_ms = options->retry_window_ms;
}

void sim_world_use_production_sizes(struct sim_world *world) {
  static const enum threshold sizes[] = {THRESHOLD_MESSAGE_BYTES_MAX, THRESHOLD_INSTALL_BYTES,
                                         THRESHOLD_INSTALL_WINDOW};
  uint64_t *values = world->config.thresholds;
  for (size_t i = 0; i < sizeof sizes / sizeof *sizes; i++)
    values[sizes[i]] = threshold_of_production(sizes[i]);
  for (uint8_t i = 0; i < world->config.nodes_count; i++)
    if (world->nodes[i].up)
      raft_node_set_message_sizes(world->nodes[i].raft, values[THRESHOLD_MESSAGE_BYTES_MAX],
                                  (uint32_t)values[THRESHOLD_INSTALL_BYTES],
                                  (uint32_t)values[THRESHOLD_INSTALL_WINDOW]);
}

void sim_world_set_founders(struct sim_world *world, uint8_t number, uint8_t founders) {
  node_of(world, number)->founders = founders;
}

bool sim_world_move(struct sim_world *world, uint8_t number) {
  struct sim_node *node = node_of(world, number);
  if (!node->up) node->address.port++;
  return !node->up;
}

/* Starts a node, and counts the result. A start that fails without a disk fault is a violation. */
static bool start(struct sim_world *world, struct sim_node *node, struct error *err) {
  struct sim_storage *storage = &node->storage;
  bool faulty = storage->faulty;
  enum status status = sim_node_start(node, err);
  if (status == STATUS_OK) {
    storage->damaged = false; /* the damage did not affect any data in use */
    storage->end_may_lag = faulty || storage->crowded;
    sim_fault_count(world, SIM_FAULT_RESTART, node->number, SIM_NO_NODE, 0);
  } else if (status == STATUS_DISK_FULL && storage->crowded) {
    sim_fault_count(world, SIM_FAULT_FULL_START, node->number, SIM_NO_NODE, 0);
  } else if ((status == STATUS_CORRUPT || status == STATUS_INVALID) && storage->damaged) {
    sim_fault_count(world, SIM_FAULT_ROT_FOUND, node->number, SIM_NO_NODE, 0);
  } else if (!faulty) {
    sim_check_fail(&world->check, SIM_RULE_STORAGE, node->number,
                   "the node cannot start, although its disk has no fault: %s", err->text);
  }
  node->has_power = true;
  reset_connections(world, node->number);
  return status == STATUS_OK;
}

bool sim_world_restart(struct sim_world *world, uint8_t number, struct error *why) {
  struct sim_node *node = node_of(world, number);
  if (!node->up) return start(world, node, why);
  error_set(why, STATUS_INVALID, "the node is already running");
  return false;
}

bool sim_world_cut_start(struct sim_world *world, uint8_t number, uint64_t calls) {
  struct sim_node *node = node_of(world, number);
  if (node->up) return false;
  const struct simdisk_fault fault = {.call = SIMDISK_CALLS, .after = calls, .status = STATUS_IO};
  sim_storage_fail(&node->storage, &fault);
  struct error err;
  start(world, node, &err);
  cut_power(node, SIM_WORK_NOT_BEGUN);
  sim_fault_count(world, SIM_FAULT_START_CUT, number, SIM_NO_NODE, calls);
  return true;
}

/* Replaces the disk of the node with an empty one. Also chooses at random how an operator starts the node: with --join,
 * or with an updated --peers. With an outdated --peers, nodes could found a second cluster. */
static void lose_disk(struct sim_node *node) {
  struct sim_world *world = node->world;
  if (world->check.committed_last > 0 && prng_below(&world->node_random, 2) == 0) node->founders = 0;
  for (uint8_t i = 0; i < world->config.nodes_count && node->founders != 0; i++)
    if (sim_world_membership(world, i) != SIM_STRANGER) node->founders |= (uint8_t)(1u << i);
  /* If the node were the only founder, it would found a second cluster at once. */
  if (world->check.committed_last > 0 && node->founders == 1u << node->number) node->founders = 0;
  node->disk = sim_disk_make(prng_next(&world->node_random), node->number);
  node->is_on_copy = false;
  sim_check_disk(&world->check, node->number, node->disk, false, &node->storage.ledger);
  sim_storage_wipe(&node->storage);
  sim_fault_count(world, SIM_FAULT_WIPE, node->number, SIM_NO_NODE, 0);
}

bool sim_world_wipe(struct sim_world *world, uint8_t number, bool always) {
  struct sim_node *node = node_of(world, number);
  if (node->up || !(always ? sim_is_disk_left(world, number) : sim_may_lose_disk(world, number))) return false;
  lose_disk(node);
  return true;
}

static enum status restore_once(struct sim_node *node, struct bytes backup, struct error *err) {
  struct disk *disk = simdisk_base(node->storage.files);
  struct restore_report report = {.source_bytes = backup.len};
  struct config config;
  sim_node_configure(node, &config);
  struct kvsm *sm = kvsm_create();
  struct kvsm_restore *reader = kvsm_restore_begin();
  enum status status = kvsm_restore_feed(reader, backup, err);
  if (status == STATUS_OK)
    status = kvsm_restore_finish(reader, sm, err);
  else
    kvsm_restore_abort(reader);
  struct machine *outer = machine_use(&node->machine);
  struct restore_clock clock = {.now_us = RESTORE_EPOCH_US + RESTORED_INDEX_MIN + node->world->now_us};
  if (status == STATUS_OK) status = restore_prepare(disk, &config, node->disk, err);
  if (status == STATUS_OK) status = restore_write(disk, &config, node->disk, sm, clock, &report, err);
  if (status == STATUS_OK) status = datadir_end_restore(disk, err);
  machine_use(outer);
  kvsm_destroy(sm);
  return status;
}

bool sim_world_restore(struct sim_world *world, uint8_t number, struct bytes backup, uint64_t calls,
                       struct error *why) {
  struct sim_node *node = node_of(world, number);
  for (uint8_t i = 0; i < world->config.nodes_count; i++)
    if (world->nodes[i].up) return error_set(why, STATUS_INVALID, "n%u is running", i + 1u) == STATUS_OK;
  world->check.is_off = true;
  struct simdisk *older_files = node->storage.older_files; /* somebody can copy them into the new directory */
  node->storage.older_files = NULL;
  for (uint8_t i = 0; i < world->config.nodes_count; i++) {
    lose_disk(&world->nodes[i]);
    world->nodes[i].founders = (uint8_t)(i == number ? 1u << i : 0);
  }
  node->storage.older_files = older_files;
  sim_storage_fail(&node->storage, &(struct simdisk_fault){.call = SIMDISK_CALLS, .after = calls, .status = STATUS_IO});
  bool is_done = restore_once(node, backup, why) == STATUS_OK;
  sim_storage_detach(&node->storage);
  cut_power(node, SIM_WORK_NOT_BEGUN);
  uint64_t bytes;
  if (is_done || simdisk_file_bytes(node->storage.files, "FORMAT", &bytes)) return true;
  return restore_once(node, backup, why) == STATUS_OK;
}

bool sim_world_use_copy(struct sim_world *world, uint8_t number) {
  struct sim_node *node = node_of(world, number);
  struct sim_copy *copy = &node->copy;
  bool has_copy = copy->files != NULL && copy->disk == node->disk && !node->is_on_copy;
  if (node->up || !has_copy || !sim_may_lose_disk(world, number) || !sim_is_copy_known(world, number)) return false;
  sim_check_disk(&world->check, number, node->disk, true, &node->storage.ledger);
  sim_storage_replace(&node->storage, copy->files, &copy->ledger);
  copy->files = NULL;
  node->copy_starts = 0;
  node->is_on_copy = true;
  sim_fault_count(world, SIM_FAULT_OLD_COPY, number, SIM_NO_NODE, copy->starts);
  return true;
}

bool sim_world_rot(struct sim_world *world, uint8_t number) {
  struct sim_node *node = node_of(world, number);
  struct error err = {.text = ""};
  if (node->up || node->storage.faulty || node->storage.crowded || !sim_may_lose_disk(world, number)) return false;
  sim_damage_any(&node->storage);
  sim_fault_count(world, SIM_FAULT_ROT, number, SIM_NO_NODE, 0);
  if (start(world, node, &err)) return true;
  lose_disk(node);
  return start(world, node, &err);
}

void sim_world_keep_files(struct sim_world *world, uint8_t number) {
  sim_damage_keep_files(&node_of(world, number)->storage);
}

bool sim_world_damage(struct sim_world *world, uint8_t number, const char *name, enum sim_damage how) {
  if (!sim_damage_file(&node_of(world, number)->storage, name, how)) return false;
  sim_fault_count(world, SIM_FAULT_ROT, number, SIM_NO_NODE, how);
  return true;
}

bool sim_world_flip(struct sim_world *world, uint8_t number, const char *name, uint64_t *offset) {
  struct sim_node *node = node_of(world, number);
  if (node->up || !sim_storage_flip(&node->storage, name, offset)) return false;
  sim_fault_count(world, SIM_FAULT_FLIP, number, SIM_NO_NODE, *offset);
  return true;
}

bool sim_world_pause(struct sim_world *world, uint8_t number) {
  struct sim_node *node = node_of(world, number);
  if (!node->up || node->paused) return false;
  node->paused = true;
  sim_fault_count(world, SIM_FAULT_PAUSE, number, SIM_NO_NODE, 0);
  return true;
}

bool sim_world_resume(struct sim_world *world, uint8_t number) {
  struct sim_node *node = node_of(world, number);
  if (!node->up || !node->paused) return false;
  sim_node_resume(node, sim_chance(&world->node_random, TIME_FIRST_PPM) ? IO_VIRTUAL_TIMERS_ONLY
                        : sim_chance(&world->node_random, OLD_TIME_PPM) ? IO_VIRTUAL_OLD_TIME
                                                                        : IO_VIRTUAL_NORMAL);
  sim_fault_count(world, SIM_FAULT_RESUME, number, SIM_NO_NODE, 0);
  return true;
}

bool sim_world_transfer(struct sim_world *world, uint8_t number, uint8_t to) {
  struct sim_node *node = node_of(world, number);
  if (!node->up || node->paused || raft_node_failed(node->raft)) return false;
  const char *id = world->nodes[to].address.id;
  struct machine *outer = machine_use(&node->machine);
  bool accepted = server_transfer(node->server, id) == STATUS_OK;
  machine_use(outer);
  sim_node_schedule(node);
  if (accepted) sim_fault_count(world, SIM_FAULT_TRANSFER, number, to, 0);
  return accepted;
}

bool sim_world_campaign(struct sim_world *world, uint8_t number) {
  struct sim_node *node = node_of(world, number);
  if (!node->up || node->paused || raft_node_failed(node->raft)) return false;
  const struct raft *core = raft_node_core(node->raft);
  if (raft_leads(core)) return false;
  io_loop_wake(node->loop);
  sim_node_set_clock(node, core->election_deadline_ms);
  sim_fault_count(world, SIM_FAULT_CAMPAIGN, number, SIM_NO_NODE, 0);
  return true;
}

void sim_world_slow_disk(struct sim_world *world, uint8_t number, uint32_t us) {
  struct sim_node *node = node_of(world, number);
  if (us == 0 && node->slow_disk_us > 0) sim_record_fault(world, "normal_disk", number, SIM_NO_NODE, 0);
  node->slow_disk_us = us;
  if (us > 0) sim_fault_count(world, SIM_FAULT_SLOW_DISK, number, SIM_NO_NODE, us);
}

void sim_world_sync_latency(struct sim_world *world, uint8_t number, uint32_t us) {
  node_of(world, number)->sync_latency_us = us;
  sim_record_fault(world, us > 0 ? "slow_disk" : "normal_disk", number, SIM_NO_NODE, us);
}

void sim_world_hang_disk(struct sim_world *world, uint8_t number, bool hangs) {
  sim_node_hang_disk(node_of(world, number), hangs);
  sim_record_fault(world, hangs ? "slow_disk" : "normal_disk", number, SIM_NO_NODE, 0);
}

bool sim_world_fail_disk(struct sim_world *world, uint8_t number, const struct simdisk_fault *fault) {
  struct sim_node *node = node_of(world, number);
  if (node->storage.faulty) return false;
  sim_storage_fail(&node->storage, fault);
  enum sim_fault kind = fault->call == SIMDISK_SYNC ? SIM_FAULT_FAIL_SYNC : SIM_FAULT_FAIL_DISK;
  sim_fault_count(world, kind, number, SIM_NO_NODE, fault->after);
  return true;
}

void sim_world_repair_disk(struct sim_world *world, uint8_t number) {
  struct sim_storage *storage = &node_of(world, number)->storage;
  if (simdisk_failed(storage->files)) return;
  simdisk_heal(storage->files);
  storage->faulty = false;
}

void sim_world_set_memory(struct sim_world *world, uint8_t number, uint64_t bytes) {
  node_of(world, number)->machine.memory_bytes_max = bytes;
}

void sim_world_set_free_space(struct sim_world *world, uint8_t number, uint64_t bytes) {
  sim_storage_set_free_space(&node_of(world, number)->storage, bytes);
  if (bytes != SIMDISK_UNLIMITED) sim_fault_count(world, SIM_FAULT_FULL_DISK, number, SIM_NO_NODE, bytes);
}

bool sim_world_copy_on_write(struct sim_world *world, uint8_t number) {
  struct sim_node *node = node_of(world, number);
  if (!node->up) simdisk_copy_on_write(node->storage.files);
  return !node->up;
}

uint64_t sim_world_disk_calls(const struct sim_world *world, uint8_t number, enum simdisk_call call) {
  CHECK(number < world->config.nodes_count);
  return simdisk_calls(world->nodes[number].storage.files, call);
}

void sim_world_clock_rate(struct sim_world *world, uint8_t number, uint32_t ppm) {
  sim_node_set_rate(node_of(world, number), ppm);
  sim_fault_count(world, SIM_FAULT_CLOCK_RATE, number, SIM_NO_NODE, ppm);
}
