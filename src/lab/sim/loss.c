/* Decides which disks can be lost without harm to the cluster. Raft needs a majority of the voters. So at most a
 * minority of the voters can be lost in each configuration that is still relevant. A configuration is relevant if it is
 * in force in the log of a node, or is in a message that can still arrive. */
#include "lab/sim/world_state.h"

static bool is_lost(const struct sim_world *world, uint64_t disk) {
  const struct sim_node *node = &world->nodes[sim_disk_node(disk)];
  return node->disk != disk || node->is_on_copy;
}

static bool is_voter_leaving(const struct sim_world *world) {
  for (uint8_t i = 0; i < world->config.nodes_count; i++)
    if (world->nodes[i].up && raft_node_is_removing_voter(world->nodes[i].raft)) return true;
  return false;
}

/* Returns whether this configuration and the next one survive the loss of the disk of node `number`. The leader does
 * not notice the loss while earlier replies of the node still arrive. So in the next configuration, the leader can
 * promote a lost learner to voter. It can also demote or remove another voter at the request of a client. */
static bool survives(const struct sim_world *world, const struct sim_configuration *configuration, uint8_t number) {
  if (configuration == NULL || sim_check_is_replaced(&world->check, configuration)) return true;
  const struct raft_members *members = &configuration->members;
  uint32_t voters = 0, lost_voters = 0, lost_learners = 0;
  bool is_member = false;
  for (uint8_t i = 0; i < members->count; i++) {
    const struct raft_member *member = &members->list[i];
    bool was_lost = is_lost(world, member->number), is_it = sim_disk_node(member->number) == number;
    if (member->role == MEMBER_READER) continue;
    is_member |= is_it && !was_lost;
    voters += member->role == MEMBER_VOTER;
    if (was_lost || is_it) ++*(member->role == MEMBER_VOTER ? &lost_voters : &lost_learners);
  }
  uint32_t promoted = lost_learners > 0 ? 1 : 0, leaving = is_voter_leaving(world) ? 1 : 0;
  return !is_member || 2 * (lost_voters + promoted) + leaving < voters + promoted;
}

/* Returns whether the configuration in force in this log survives the loss of the disk of node `number`. Returns true
 * for a log with at most one entry, because such a log belongs to no cluster yet (raft/core/raft.h). */
static bool log_survives(struct sim_world *world, const struct sim_chain *log, uint8_t number) {
  return log->last < 2 || survives(world, sim_check_members(&world->check, log), number);
}

static bool message_survives(struct sim_world *world, const struct sim_packet *packet, uint8_t number) {
  if (packet->is_free || packet->is_empty || packet->message.type != RAFT_APPEND) return true;
  struct bytes rest = buffer_view(&packet->entries);
  struct log_entry entry;
  for (uint64_t index = packet->message.as.append.prev_index + 1; log_entry_next(&rest, &entry); index++)
    if (index > 1 && !survives(world, sim_check_members_in(&world->check, index, entry.term), number)) return false;
  return true;
}

/* Returns true if the first entry is committed, or if a majority of the founders would still have their disks after one
 * more disk is lost. */
static bool founding_survives(const struct sim_world *world) {
  const struct sim_check *check = &world->check;
  uint32_t founders = world->config.founders_count == 0 ? world->config.nodes_count : world->config.founders_count;
  uint32_t lost = 1;
  for (size_t i = 0; i < check->disks_count; i++)
    lost += check->disks[i].is_gone && check->disks[i].node < founders;
  return check->committed_last > 0 || lost <= (founders - 1) / 2;
}

bool sim_may_lose_disk(struct sim_world *world, uint8_t number) {
  if (!founding_survives(world)) return false;
  for (uint8_t i = 0; i < world->config.nodes_count; i++) {
    const struct sim_ledger *ledger = &world->nodes[i].storage.ledger;
    if (world->nodes[i].is_on_copy) continue;
    if (!log_survives(world, &ledger->log, number) || !log_survives(world, &ledger->durable, number)) return false;
  }
  for (const struct sim_packet *packet = world->packets_all; packet != NULL; packet = packet->next_all)
    if (!message_survives(world, packet, number)) return false;
  return true;
}

bool sim_is_disk_left(const struct sim_world *world, uint8_t number) {
  for (uint8_t i = 0; i < world->config.nodes_count; i++)
    if (i != number && !world->nodes[i].is_on_copy && world->nodes[i].storage.ledger.durable.last > 1) return true;
  return false;
}

static bool log_knows(struct sim_world *world, const struct sim_chain *log, const struct sim_copy *copy) {
  const struct sim_configuration *newest = sim_check_members(&world->check, log);
  int position = newest == NULL || log->last < 2 ? -1 : raft_position_of(&newest->members, copy->disk);
  return position >= 0 && newest->starts[position] >> 32 > copy->starts;
}

/* Returns whether a node would lead at once with this copy. This is the case if the copy's configuration has a single
 * voter, or if the copy belongs to no cluster. */
static bool leads_alone(struct sim_world *world, const struct sim_copy *copy) {
  const struct sim_configuration *newest = sim_check_members(&world->check, &copy->ledger.log);
  uint32_t voters = 0;
  for (uint8_t i = 0; newest != NULL && i < newest->members.count; i++)
    voters += newest->members.list[i].role == MEMBER_VOTER;
  return copy->ledger.log.last < 2 || voters < 2;
}

bool sim_is_copy_known(struct sim_world *world, uint8_t number) {
  if (leads_alone(world, &world->nodes[number].copy)) return false;
  for (uint8_t i = 0; i < world->config.nodes_count; i++) {
    const struct sim_ledger *ledger = &world->nodes[i].storage.ledger;
    const struct sim_copy *copy = &world->nodes[number].copy;
    if (i != number && (!log_knows(world, &ledger->log, copy) || !log_knows(world, &ledger->durable, copy)))
      return false;
  }
  return true;
}
