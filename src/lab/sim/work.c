/* Checks how much work a node does at once, and how much it lets pile up (sim_config.turn_work_ms and backlog_ms).
 *
 * The cost of an entry is known only when it is applied. So the check notes the leader's commit index, and measures the
 * time that the leader then spends on applying, until it has reached this index. Other members are not checked, because
 * they have a backlog of any size after a restart or a partition. So does a leader, until it applies its own term. */
#include "lab/sim/world_state.h"

#include "base/time_units.h"

uint64_t sim_work_us(const struct sim_node *node) {
  const struct sim_config *config = &node->world->config;
  const struct machine_work *work = &node->machine.work;
  return (work->keys * config->key_ns + work->bytes * config->copy_ns) / 1000;
}

static void check_turn(struct sim_node *node) {
  struct sim_world *world = node->world;
  uint64_t us = sim_work_us(node), limit_ms = world->config.turn_work_ms;
  if (us > world->longest_work_us) world->longest_work_us = us;
  if (limit_ms == 0 || us <= limit_ms * US_PER_MS) return;
  sim_check_fail(&world->check, SIM_RULE_WORK, node->number,
                 "work: one turn visits %llu keys and copies %llu bytes, which takes %llu ms; expected at most %llu ms",
                 (unsigned long long)node->machine.work.keys, (unsigned long long)node->machine.work.bytes,
                 (unsigned long long)(us / US_PER_MS), (unsigned long long)limit_ms);
}

static void check_backlog(struct sim_node *node) {
  struct sim_world *world = node->world;
  struct sim_backlog *backlog = &node->backlog;
  const struct raft *core = raft_node_core(node->raft);
  if (!raft_leads(core) || backlog->applied_term != core->hard_state.term) {
    backlog->index = 0;
    return;
  }
  uint64_t total_us = raft_node_metrics(node->raft)->apply.sum_us, limit_ms = world->config.backlog_ms;
  uint64_t us = backlog->index == 0 ? 0 : total_us - backlog->since_us, applied = raft_node_last_applied(node->raft);
  if (us > world->longest_backlog_us) world->longest_backlog_us = us;
  if (limit_ms != 0 && us > limit_ms * US_PER_MS)
    sim_check_fail(&world->check, SIM_RULE_WORK, node->number,
                   "backlog: since the leader committed index %llu, it has applied entries for more than %llu ms, and "
                   "is only at index %llu",
                   (unsigned long long)backlog->index, (unsigned long long)limit_ms, (unsigned long long)applied);
  if (applied < backlog->index) return;
  backlog->index = core->commit_index > applied ? core->commit_index : 0;
  backlog->since_us = total_us;
}

void sim_work_check(struct sim_node *node) {
  check_turn(node);
  check_backlog(node);
}
