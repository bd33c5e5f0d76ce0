/* Skips idle time. Events and monotonic clocks keep their own time, which does not jump. The skipped time is added to
 * all times that the world shows, to the time of day, and to the time that the leader has counted for the leases. */
#include "base/check.h"
#include "base/time_units.h"
#include "lab/sim/world_state.h"

static uint64_t term_of(const struct sim_node *node) {
  return raft_node_core(node->raft)->hard_state.term;
}

bool sim_world_lease_time(const struct sim_world *world, uint64_t *time_ms, uint64_t *deadline_ms) {
  const uint8_t number = sim_world_leader(world);
  if (number == SIM_NO_NODE) return false;
  const struct sim_node *leader = &world->nodes[number];
  struct kvsm_lease_stats leases;
  kvsm_lease_stats(leader->sm, &leases);
  *time_ms = leases.time_ms;
  *deadline_ms = leases.first_deadline_ms;
  if (leader->backlog.applied_term != term_of(leader)) return false;
  return term_of(leader) > world->skips.term || leases.time_ms >= world->skips.time_ms || *deadline_ms == 0;
}

void sim_world_skip(struct sim_world *world, uint32_t ms) {
  CHECK(ms <= SIM_SKIP_MS_MAX);
  world->skips.total_us += (uint64_t)ms * US_PER_MS;
  uint64_t time_ms, deadline_ms;
  if (!sim_world_lease_time(world, &time_ms, &deadline_ms) || deadline_ms == 0) return;
  struct sim_node *leader = &world->nodes[sim_world_leader(world)];
  world->skips.term = term_of(leader);
  world->skips.time_ms = time_ms + ms;
  leader->machine.skipped_ms += ms;
  for (uint8_t i = 0; i < world->config.nodes_count; i++)
    world->nodes[i].machine.has_skipped = true;
  io_loop_wake(leader->loop);
  sim_node_schedule(leader);
}
