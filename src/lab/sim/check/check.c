#include "lab/sim/check/check.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "types/command.h"

enum {
  COMMITTED_CAPACITY_MIN = 1024,
  CLOCK_SLACK_MS = 20 /* tolerance for the cluster time, which is counted in whole milliseconds */
};

static uint64_t matching_key(uint64_t index, uint64_t term) {
  return hash64_mix(hash64_mix(0, index), term) | 1;
}

/* ---- creation and destruction ---- */

void sim_check_init(struct sim_check *check, uint8_t nodes_count) {
  CHECK(nodes_count >= 1 && nodes_count <= SIM_NODES_MAX);
  memset(check, 0, sizeof *check);
  check->nodes_count = nodes_count;
  check->newest_elections = xcalloc(SIM_ELECTIONS_KEPT, sizeof check->newest_elections[0]);
}

void sim_check_deinit(struct sim_check *check) {
  for (size_t i = 0; i < check->disks_count; i++)
    free(check->disks[i].durable.links);
  free(check->disks);
  free(check->configurations);
  sim_table_deinit(&check->configuration_at);
  sim_table_deinit(&check->owners);
  sim_table_deinit(&check->refused);
  sim_table_deinit(&check->leaders);
  sim_table_deinit(&check->votes);
  sim_table_deinit(&check->matching);
  sim_table_deinit(&check->seqs);
  sim_table_deinit(&check->seq_indices);
  sim_table_deinit(&check->keys);
  buffer_deinit(&check->scratch);
  free(check->committed);
  free(check->newest_elections);
}

bool sim_check_failed(const struct sim_check *check) {
  return check->violation[0] != '\0';
}

bool sim_check_is_over(const struct sim_check *check) {
  return sim_check_failed(check) || check->is_off;
}

void sim_check_fail(struct sim_check *check, enum sim_rule rule, uint8_t node, const char *format, ...) {
  char what[SIM_VIOLATION_BYTES_MAX];
  va_list arguments;
  va_start(arguments, format);
  vsnprintf(what, sizeof what, format, arguments);
  va_end(arguments);
  if (sim_check_failed(check)) return;
  check->violated_rule = rule;
  check->violated_by = node;
  char name[16] = "";
  if (node != SIM_NO_NODE) snprintf(name, sizeof name, "n%u: ", node + 1u);
  snprintf(check->violation, sizeof check->violation, "at %llu.%06llu s: %s%.400s",
           (unsigned long long)(check->now_us / 1000000), (unsigned long long)(check->now_us % 1000000), name, what);
}

void sim_check_disk(struct sim_check *check, uint8_t node, uint64_t number, bool is_copy,
                    const struct sim_ledger *ledger) {
  struct sim_checked_node *seen = &check->nodes[node];
  if (seen->ledger != NULL) {
    struct sim_checked_disk *previous = &check->disks[seen->disk];
    previous->is_gone = true;
    sim_chain_copy(&previous->durable, &seen->ledger->durable);
  }
  if (check->disks_count == check->disks_capacity) {
    check->disks_capacity = check->disks_capacity == 0 ? SIM_NODES_MAX : 2 * check->disks_capacity;
    check->disks = xrealloc(check->disks, check->disks_capacity * sizeof check->disks[0]);
  }
  check->disks[check->disks_count] = (struct sim_checked_disk){.number = number, .node = node, .is_copy = is_copy};
  seen->ledger = ledger;
  seen->disk = check->disks_count++;
  seen->said_term = 0;
}

void sim_check_started(struct sim_check *check, uint8_t node) {
  struct sim_checked_node *seen = &check->nodes[node];
  *seen = (struct sim_checked_node){
      .ledger = seen->ledger, .disk = seen->disk, .start = seen->start + 1, .said_term = seen->said_term};
}

/* The name of a disk in messages: "n2" for the first disk of node 2, "n2 (disk 2)" for the second one. */
struct disk_name {
  char text[32];
};

static struct disk_name disk_name(const struct sim_check *check, uint64_t number) {
  struct disk_name name;
  uint8_t node = sim_disk_node(number);
  unsigned count = 0;
  for (size_t i = 0; i < check->disks_count; i++) {
    const struct sim_checked_disk *disk = &check->disks[i];
    if (disk->node == node && !disk->is_copy) count++;
    if (disk->number == number) break;
  }
  snprintf(name.text, sizeof name.text, count < 2 ? "n%u" : "n%u (disk %u)", node + 1u, count);
  return name;
}

/* ---- members ---- */

static const struct sim_configuration *configuration_at(struct sim_check *check, uint64_t chain) {
  uint64_t position = chain == 0 ? 0 : *sim_table_at(&check->configuration_at, chain);
  return position == 0 ? NULL : &check->configurations[position - 1];
}

const struct sim_configuration *sim_check_members(struct sim_check *check, const struct sim_chain *log) {
  return configuration_at(check, log->links[log->links[log->last].members].chain);
}

const struct sim_configuration *sim_check_members_in(struct sim_check *check, uint64_t index, uint64_t term) {
  uint64_t chain = *sim_table_at(&check->matching, matching_key(index, term));
  return chain == 0 ? NULL : configuration_at(check, chain | 1);
}

bool sim_check_is_replaced(const struct sim_check *check, const struct sim_configuration *configuration) {
  uint64_t index = configuration->members.index;
  return index <= check->committed_last && check->committed[index].link.chain == configuration->chain &&
         check->committed[check->committed_last].link.members > index;
}

/* Stores the configuration that `entry` contains, unless it is already stored. Checks that no disk has moved to a
 * different member. */
static void add_configuration(struct sim_check *check, uint8_t node, const struct log_entry *entry, uint64_t chain) {
  struct command command;
  struct members members;
  uint64_t *position = sim_table_at(&check->configuration_at, chain);
  if (*position != 0) return;
  CHECK(command_decode(entry->command, &command) == STATUS_OK && members_decode(command.value, &members) == STATUS_OK);
  if (check->configurations_count == check->configurations_capacity) {
    size_t capacity = check->configurations_capacity == 0 ? MEMBERS_MAX : 2 * check->configurations_capacity;
    check->configurations = xrealloc(check->configurations, capacity * sizeof check->configurations[0]);
    check->configurations_capacity = capacity;
  }
  struct sim_configuration *added = &check->configurations[check->configurations_count];
  *position = ++check->configurations_count;
  *added = (struct sim_configuration){
      .chain = chain, .members = {.cluster = members.cluster, .index = entry->index, .count = members.count}};
  for (uint8_t i = 0; i < members.count; i++) {
    const struct member *member = &members.list[i];
    added->members.list[i] = (struct raft_member){member->number, member->role};
    added->starts[i] = member->start;
    uint64_t id = hash128_of(bytes_of(member->at.id), 0).low;
    uint64_t *owner = sim_table_at(&check->owners, hash64_mix(0, member->number) | 1);
    if (*owner == 0) *owner = id;
    if (*owner != id)
      sim_check_fail(check, SIM_RULE_MEMBERS, node,
                     "members: at index %llu, %s has a disk that belonged to another member",
                     (unsigned long long)entry->index, member->at.id);
  }
}

static bool is_equal(const struct raft_members *a, const struct raft_members *b) {
  bool equal = a->cluster == b->cluster && a->count == b->count;
  for (uint8_t i = 0; equal && i < a->count; i++)
    equal = a->list[i].number == b->list[i].number && a->list[i].role == b->list[i].role;
  return equal;
}

void sim_check_used_members(struct sim_check *check, uint8_t node, const struct raft *core) {
  if (sim_check_is_over(check)) return;
  const struct sim_chain *log = &check->nodes[node].ledger->log;
  const struct sim_configuration *newest = sim_check_members(check, log);
  bool is_founded = log->last > 1; /* with a single entry, the attempt to found the cluster can still fail */
  if (core->members.is_founded != is_founded)
    sim_check_fail(check, SIM_RULE_MEMBERS, node,
                   "members: the node's log ends at index %llu, but the node %s to a cluster",
                   (unsigned long long)log->last, is_founded ? "does not belong" : "belongs");
  else if (is_founded && (newest == NULL || !is_equal(&newest->members, &core->members)))
    sim_check_fail(check, SIM_RULE_MEMBERS, node,
                   "members: the node does not use the newest configuration in its log, which is at index %llu",
                   (unsigned long long)log->links[log->last].members);
}

static uint32_t voters_missing(const struct raft_members *from, const struct raft_members *in) {
  uint32_t count = 0;
  for (uint8_t i = 0; i < from->count; i++) {
    int position = raft_position_of(in, from->list[i].number);
    count += from->list[i].role == MEMBER_VOTER && (position < 0 || in->list[position].role != MEMBER_VOTER);
  }
  return count;
}

/* Checks the configuration in the newest committed entry. It must belong to the same cluster as the previous
 * configuration, and the two may differ in at most one voter. Notes the disk of a member that it removes. */
static void check_change(struct sim_check *check, uint8_t node) {
  uint64_t index = check->committed_last, before = check->committed[index - 1].link.members;
  const struct sim_configuration *new = configuration_at(check, check->committed[index].link.chain);
  const struct sim_configuration *old = configuration_at(check, check->committed[before].link.chain);
  if (new == NULL || old == NULL) return;
  for (uint8_t i = 0; i < check->nodes_count; i++) {
    struct sim_checked_disk *disk = &check->disks[check->nodes[i].disk];
    if (raft_position_of(&old->members, disk->number) >= 0 && raft_position_of(&new->members, disk->number) < 0)
      disk->removed_at = index;
  }
  uint32_t changes = voters_missing(&old->members, &new->members) + voters_missing(&new->members, &old->members);
  if (changes > 1)
    sim_check_fail(check, SIM_RULE_MEMBERS, node,
                   "members: the configurations at indices %llu and %llu differ in %u voters; expected at most 1",
                   (unsigned long long)before, (unsigned long long)index, changes);
  else if (new->members.cluster != old->members.cluster)
    sim_check_fail(check, SIM_RULE_MEMBERS, node,
                   "members: the configurations at indices %llu and %llu belong to different clusters",
                   (unsigned long long)before, (unsigned long long)index);
}

/* Checks that all logs on disks belong to the same cluster as the log of this node. Call this when the node's log gets
 * its second entry: from then on, the log belongs to a cluster. */
static void check_founding(struct sim_check *check, uint8_t node) {
  uint64_t chain = check->nodes[node].ledger->log.links[1].chain;
  bool is_same = check->committed_last == 0 || check->committed[1].link.chain == chain;
  for (uint8_t i = 0; is_same && i < check->nodes_count; i++) {
    const struct sim_chain *log = &check->nodes[i].ledger->durable;
    is_same = log->last < 2 || log->links[1].chain == chain;
  }
  if (!is_same)
    sim_check_fail(check, SIM_RULE_MEMBERS, node, "members: this node and another node belong to different clusters");
}

/* ---- the log ---- */

void sim_check_appended(struct sim_check *check, uint8_t node, const struct raft *core, const struct log_entry *entry) {
  if (sim_check_is_over(check)) return;
  uint64_t index = entry->index;
  const struct sim_link *links = check->nodes[node].ledger->log.links;
  const struct sim_link *link = &links[index];
  if (link->members == index) add_configuration(check, node, entry, link->chain);
  if (index == 2) check_founding(check, node);
  if (link->term < links[index - 1].term) {
    sim_check_fail(check, SIM_RULE_TERMS, node, "the term decreases from %llu to %llu at index %llu of the log",
                   (unsigned long long)links[index - 1].term, (unsigned long long)link->term,
                   (unsigned long long)index);
  }
  uint64_t *chain = sim_table_at(&check->matching, matching_key(index, link->term));
  /* A single voter writes entries before its term is durable. After a crash, it can use the same term again, for other
   * entries. So until the term is durable, `matching` stores chain - 1, which another chain may replace. */
  bool is_term_durable = core->role != RAFT_LEADER || check->nodes[node].ledger->hard_state.term >= link->term;
  if ((*chain & 1) == 0) *chain = is_term_durable ? link->chain : link->chain - 1;
  if ((*chain | 1) == link->chain) return;
  sim_check_fail(check, SIM_RULE_LOG_MATCHING, node,
                 "log matching: another node has an entry with the same index %llu and term %llu, but its "
                 "command or an earlier entry differs",
                 (unsigned long long)index, (unsigned long long)link->term);
}

void sim_check_counted(struct sim_check *check, uint8_t node, const struct log_entry *entry, uint64_t turn_ms,
                       uint64_t clock_ms) {
  struct sim_checked_node *seen = &check->nodes[node];
  struct command command;
  if (sim_check_is_over(check) || entry->command.len == 0) return;
  if (command_decode(entry->command, &command) != STATUS_OK || command.op != OP_TIME) return;
  if (entry->term != seen->clock_term) {
    seen->clock_term = entry->term;
    seen->clock_ms = turn_ms; /* the rest of this turn may be counted in the next entry */
    seen->counted_ms = 0;
    return;
  }
  seen->counted_ms += command.elapsed_ms;
  if (seen->counted_ms <= clock_ms - seen->clock_ms + CLOCK_SLACK_MS) return;
  sim_check_fail(check, SIM_RULE_LEASES, node,
                 "leases: the leader of term %llu advances the cluster time by %llu ms, but its own clock "
                 "advanced by only %llu ms",
                 (unsigned long long)entry->term, (unsigned long long)seen->counted_ms,
                 (unsigned long long)(clock_ms - seen->clock_ms));
}

void sim_check_cutting(struct sim_check *check, uint8_t node, const struct raft *core, uint64_t index) {
  if (sim_check_is_over(check)) return;
  if (raft_leads(core)) {
    sim_check_fail(check, SIM_RULE_APPEND_ONLY, node,
                   "leader append-only: the leader of term %llu truncates its log from index %llu",
                   (unsigned long long)core->hard_state.term, (unsigned long long)index);
  }
  if (index <= check->nodes[node].commit_index) {
    sim_check_fail(check, SIM_RULE_APPEND_ONLY, node,
                   "the node truncates its log from index %llu, although entries up to %llu are committed",
                   (unsigned long long)index, (unsigned long long)check->nodes[node].commit_index);
  }
}

/* ---- messages ---- */

static uint64_t committed_chain(const struct sim_check *check, uint64_t index) {
  return index == 0 ? 0 : check->committed[index].link.chain;
}

static void voted(struct sim_check *check, uint8_t node, uint64_t term, uint64_t candidate) {
  uint64_t *vote = sim_table_at(&check->votes, matching_key(check->nodes[node].disk, term));
  if (*vote != 0 && *vote != candidate) {
    sim_check_fail(check, SIM_RULE_VOTES, node, "the node votes twice in term %llu: for %s and for %s",
                   (unsigned long long)term, disk_name(check, *vote).text, disk_name(check, candidate).text);
  }
  *vote = candidate;
  const struct raft_hard_state *durable = &check->nodes[node].ledger->hard_state;
  bool on_disk = durable->term > term || (durable->term == term && durable->voted_for == candidate);
  if (on_disk) return;
  sim_check_fail(check, SIM_RULE_VOTES, node, "the node's vote in term %llu for %s is sent before it is durable",
                 (unsigned long long)term, disk_name(check, candidate).text);
}

/* Checks that the entries which a follower acknowledges are durable. Skips the check if the follower's durable term is
 * later than the message's term, because the entries may have been replaced. */
static void acknowledged(struct sim_check *check, uint8_t node, const struct raft_message *message) {
  const struct sim_ledger *ledger = check->nodes[node].ledger;
  uint64_t match_index = message->as.append_reply.match_index;
  if (match_index <= sim_ledger_safe_index(ledger) || ledger->hard_state.term > message->term) return;
  sim_check_fail(check, SIM_RULE_ACKNOWLEDGED_ENTRIES, node,
                 "the node acknowledges entries up to %llu, but only those up to %llu are durable",
                 (unsigned long long)match_index, (unsigned long long)sim_ledger_safe_index(ledger));
}

static void took_snapshot(struct sim_check *check, uint8_t node, const struct raft_message *message) {
  uint64_t index = message->as.install_reply.index;
  if (index <= check->committed_last && index <= sim_ledger_safe_index(check->nodes[node].ledger)) return;
  sim_check_fail(check, SIM_RULE_ACKNOWLEDGED_ENTRIES, node,
                 "the node acknowledges a snapshot of index %llu, but this snapshot is not durable",
                 (unsigned long long)index);
}

/* Returns whether the term of this message must be durable. Pre-votes and messages about reads do not depend on
 * durable state. */
static bool needs_durable_term(const struct raft_message *message) {
  switch (message->type) {
  case RAFT_APPEND:
  case RAFT_APPEND_REPLY:
  case RAFT_INSTALL:
  case RAFT_INSTALL_REPLY:
    return true;
  case RAFT_VOTE:
    return !message->as.vote.pre;
  case RAFT_VOTE_REPLY:
    return !message->as.vote_reply.pre;
  case RAFT_TIMEOUT_NOW:
  case RAFT_READ:
  case RAFT_READ_REPLY:
  case RAFT_HELLO:
  case RAFT_IDENTITY:
    break;
  }
  return false;
}

static void check_message_term(struct sim_check *check, uint8_t node, uint64_t term) {
  struct sim_checked_node *seen = &check->nodes[node];
  if (term > seen->ledger->hard_state.term) {
    sim_check_fail(check, SIM_RULE_TERMS, node, "the node's message has term %llu, which is not durable",
                   (unsigned long long)term);
  }
  if (term < seen->said_term) {
    sim_check_fail(check, SIM_RULE_TERMS, node, "the node's message has term %llu, after a message with term %llu",
                   (unsigned long long)term, (unsigned long long)seen->said_term);
  }
  seen->said_term = term;
}

void sim_check_sent(struct sim_check *check, uint8_t node, const struct raft_message *message) {
  if (sim_check_is_over(check) || !needs_durable_term(message)) return;
  check_message_term(check, node, message->term);
  if (message->type == RAFT_VOTE) voted(check, node, message->term, message->from);
  if (message->type == RAFT_VOTE_REPLY && message->as.vote_reply.granted)
    voted(check, node, message->as.vote_reply.vote_term, message->to);
  if (message->type == RAFT_APPEND_REPLY && message->as.append_reply.success) acknowledged(check, node, message);
  if (message->type == RAFT_INSTALL_REPLY && message->as.install_reply.done) took_snapshot(check, node, message);
}

/* ---- commitment ---- */

/* Returns whether a member has the entry on disk. An older copy does not count, because the other members must refuse
 * it. After its member was removed, they have forgotten the original, and the copy can join like any other disk. */
static bool disk_holds(const struct sim_check *check, uint64_t number, uint64_t index, uint64_t chain) {
  for (size_t i = 0; i < check->disks_count; i++) {
    const struct sim_checked_disk *disk = &check->disks[i];
    if (disk->number != number || (disk->is_copy && disk->removed_at == 0)) continue;
    const struct sim_chain *durable = disk->is_gone ? &disk->durable : &check->nodes[disk->node].ledger->durable;
    if (sim_chain_holds(durable, index, chain)) return true;
  }
  return false;
}

/* Returns how many voters in the leader's configuration have the entry on disk, and sets *voters to the number of
 * voters. A lost disk counts if it had the entry. */
static uint32_t holders(const struct sim_check *check, const struct raft *core, uint64_t index, uint64_t chain,
                        uint32_t *voters) {
  uint32_t count = 0;
  *voters = 0;
  for (uint8_t i = 0; i < core->members.count; i++) {
    const struct raft_member *member = &core->members.list[i];
    if (member->role != MEMBER_VOTER) continue;
    ++*voters;
    count += disk_holds(check, member->number, index, chain);
  }
  return count;
}

static void add_committed(struct sim_check *check, struct sim_link link, uint64_t in_term) {
  if (check->committed_last + 1 >= check->committed_capacity) {
    check->committed_capacity = check->committed_capacity == 0 ? COMMITTED_CAPACITY_MIN : 2 * check->committed_capacity;
    check->committed = xrealloc(check->committed, check->committed_capacity * sizeof check->committed[0]);
    check->committed[0] = (struct sim_committed){0};
  }
  check->committed[++check->committed_last] = (struct sim_committed){.link = link, .in_term = in_term};
}

static void extend_committed(struct sim_check *check, uint8_t node, const struct raft *core) {
  const struct sim_chain *log = &check->nodes[node].ledger->log;
  const struct sim_link *link = &log->links[core->commit_index];
  if (link->term != core->hard_state.term) {
    sim_check_fail(check, SIM_RULE_COMMITMENT, node,
                   "the node commits index %llu of term %llu by counting replicas, but its own term is %llu",
                   (unsigned long long)core->commit_index, (unsigned long long)link->term,
                   (unsigned long long)core->hard_state.term);
  }
  uint32_t voters, count = holders(check, core, core->commit_index, link->chain, &voters);
  if (count <= voters / 2) {
    sim_check_fail(check, SIM_RULE_COMMITMENT, node,
                   "the node commits index %llu in term %llu, but only %u of %u voters have the entry on disk",
                   (unsigned long long)core->commit_index, (unsigned long long)core->hard_state.term, count, voters);
  }
  while (check->committed_last < core->commit_index) {
    add_committed(check, log->links[check->committed_last + 1], core->hard_state.term);
    if (check->committed[check->committed_last].link.members == check->committed_last) check_change(check, node);
  }
}

static void check_commit(struct sim_check *check, uint8_t node, const struct raft *core) {
  struct sim_checked_node *seen = &check->nodes[node];
  uint64_t commit = core->commit_index;
  if (commit == seen->commit_index) return;
  const struct sim_chain *log = &seen->ledger->log;
  if (commit < seen->commit_index || commit > log->last) {
    sim_check_fail(check, SIM_RULE_PROGRESS, node,
                   "the node's commit index goes from %llu to %llu; its log ends at %llu, and the commit index "
                   "must neither decrease nor exceed this index",
                   (unsigned long long)seen->commit_index, (unsigned long long)commit, (unsigned long long)log->last);
    return;
  }
  seen->commit_index = commit;
  uint64_t known = commit < check->committed_last ? commit : check->committed_last;
  if (!sim_chain_holds(log, known, committed_chain(check, known))) {
    sim_check_fail(check, SIM_RULE_STATE_MACHINE_SAFETY, node,
                   "state machine safety: the node's log up to index %llu differs from the entries that were "
                   "committed before",
                   (unsigned long long)known);
    return;
  }
  if (commit > check->committed_last) extend_committed(check, node, core);
}

/* ---- elections ---- */

static void check_completeness(struct sim_check *check, uint8_t node, uint64_t term) {
  uint64_t index = check->committed_last;
  while (index > 0 && check->committed[index].in_term >= term)
    index--; /* skip entries that were committed in `term` or later: this leader does not need them */
  if (sim_chain_holds(&check->nodes[node].ledger->log, index, committed_chain(check, index))) return;
  sim_check_fail(check, SIM_RULE_LEADER_COMPLETENESS, node,
                 "leader completeness: the new leader of term %llu lacks an entry that was committed at or "
                 "before index %llu",
                 (unsigned long long)term, (unsigned long long)index);
}

static void elected(struct sim_check *check, uint8_t node, uint64_t term) {
  uint64_t *leader = sim_table_at(&check->leaders, term);
  uint64_t self = 1u + node + check->nodes[node].start * SIM_NODES_MAX;
  if (*leader != 0 && *leader != self) {
    sim_check_fail(check, SIM_RULE_ELECTION_SAFETY, node,
                   "election safety: the node leads in term %llu, but n%llu was already leader in this term",
                   (unsigned long long)term, (unsigned long long)((*leader - 1) % SIM_NODES_MAX + 1));
    return;
  }
  if (*leader == self) return;
  *leader = self;
  check->newest_elections[check->elections++ % SIM_ELECTIONS_KEPT] =
      (struct sim_election){.term = term, .at_us = check->now_us, .node = node};
  if (check->last_leader != 0 && check->last_leader != node + 1u) check->leader_changes++;
  check->last_leader = node + 1u;
  if (check->expectation == SIM_EXPECT_NO_ELECTION)
    sim_check_fail(check, SIM_RULE_NEEDLESS_ELECTION, node,
                   "needless election: the node leads in term %llu, although nothing stopped the previous leader",
                   (unsigned long long)term);
  check_completeness(check, node, term);
}

/* Checks that the match index of a member never decreases in a term, not even after a late or duplicate reply. */
static void check_peers(struct sim_check *check, uint8_t node, const struct raft *core) {
  struct sim_checked_node *seen = &check->nodes[node];
  struct sim_checked_peer peers[MEMBERS_MAX] = {{0}};
  for (uint8_t i = 0; i < core->members.count; i++) {
    peers[i] = (struct sim_checked_peer){core->members.list[i].number, core->peers[i].match_index};
    for (uint32_t j = 0; j < MEMBERS_MAX; j++) {
      if (seen->peers[j].number != peers[i].number || peers[i].match_index >= seen->peers[j].match_index) continue;
      sim_check_fail(check, SIM_RULE_PROGRESS, node, "the node's match index for n%u decreases from %llu to %llu",
                     sim_disk_node(peers[i].number) + 1u, (unsigned long long)seen->peers[j].match_index,
                     (unsigned long long)peers[i].match_index);
    }
  }
  memcpy(seen->peers, peers, sizeof peers);
}

static bool any_later_term(const struct sim_check *check, uint64_t term) {
  for (uint8_t i = 0; i < check->nodes_count; i++)
    if (check->nodes[i].term > term) return true;
  return false;
}

void sim_check_stepped(struct sim_check *check, uint8_t node, const struct raft *core) {
  if (sim_check_is_over(check)) return;
  struct sim_checked_node *seen = &check->nodes[node];
  uint64_t term = core->hard_state.term;
  /* A single voter leads before its term is durable. After a crash, it can use the same term again. So it counts as the
   * leader only when its term is durable. */
  bool leads = raft_leads(core) && seen->ledger->hard_state.term == term;
  if (term < seen->term) {
    sim_check_fail(check, SIM_RULE_TERMS, node, "the node's term decreases from %llu to %llu",
                   (unsigned long long)seen->term, (unsigned long long)term);
  }
  if (leads && (!seen->leads || term != seen->term)) {
    memset(seen->peers, 0, sizeof seen->peers);
    elected(check, node, term);
  }
  if (leads) check_peers(check, node, core);
  bool gives_up = seen->leads && !leads && term == seen->term;
  if (gives_up && check->expectation != SIM_EXPECT_NOTHING && !any_later_term(check, term))
    sim_check_fail(check, SIM_RULE_NEEDLESS_ELECTION, node,
                   "needless election: the node steps down in term %llu, although a majority was reachable",
                   (unsigned long long)term);
  seen->leads = leads;
  seen->term = term;
  check_commit(check, node, core);
}

/* ---- snapshots and damage ---- */

static bool is_committed(const struct sim_check *check, struct snapshot_mark mark) {
  return mark.index >= 1 && mark.index <= check->committed_last && check->committed[mark.index].link.term == mark.term;
}

void sim_check_recording(struct sim_check *check, uint8_t node, struct snapshot_mark mark) {
  if (sim_check_is_over(check) || is_committed(check, mark)) return;
  sim_check_fail(check, SIM_RULE_SNAPSHOTS, node,
                 "snapshots: the node records a snapshot of index %llu and term %llu, but this entry is not committed",
                 (unsigned long long)mark.index, (unsigned long long)mark.term);
}

void sim_check_truncating(struct sim_check *check, uint8_t node, uint64_t index) {
  const struct sim_ledger *ledger = check->nodes[node].ledger;
  if (sim_check_is_over(check) || index <= ledger->snapshot.index) return;
  sim_check_fail(check, SIM_RULE_SNAPSHOTS, node,
                 "snapshots: the node removes entries up to %llu, but its newest snapshot ends at index %llu",
                 (unsigned long long)index, (unsigned long long)ledger->snapshot.index);
}

static const char *why_not_reset(const struct sim_check *check, uint8_t node, struct snapshot_mark mark) {
  const struct sim_checked_node *seen = &check->nodes[node];
  if (!is_committed(check, mark)) return "the snapshot's last entry is not committed";
  if (seen->leads) return "the node is the leader";
  if (mark.index <= seen->commit_index) return "the node has already committed this index";
  uint64_t chain = check->committed[mark.index].link.chain;
  return sim_chain_holds(&seen->ledger->log, mark.index, chain) ? "the log matches the snapshot" : NULL;
}

struct sim_link *sim_check_resetting(struct sim_check *check, uint8_t node, struct snapshot_mark mark) {
  if (sim_check_is_over(check)) return NULL;
  const char *why = why_not_reset(check, node, mark);
  if (why != NULL) {
    sim_check_fail(check, SIM_RULE_SNAPSHOTS, node,
                   "snapshots: a snapshot of index %llu replaces the node's log, but %s",
                   (unsigned long long)mark.index, why);
    return NULL;
  }
  struct sim_link *links = xcalloc(mark.index + 1, sizeof links[0]);
  for (uint64_t i = 1; i <= mark.index; i++)
    links[i] = check->committed[i].link;
  return links;
}

void sim_check_installed(struct sim_check *check, uint8_t node, uint64_t index, struct hash128 state) {
  if (sim_check_is_over(check)) return;
  struct sim_checked_node *seen = &check->nodes[node];
  if (index > check->applied_last) {
    sim_check_fail(check, SIM_RULE_SNAPSHOTS, node,
                   "snapshots: the node has the state of index %llu, which no node has applied",
                   (unsigned long long)index);
  } else if (index < seen->applied) {
    sim_check_fail(check, SIM_RULE_SNAPSHOTS, node, "snapshots: the node's applied index decreases from %llu to %llu",
                   (unsigned long long)seen->applied, (unsigned long long)index);
  } else if (!hash128_equal(check->committed[index].state, state)) {
    sim_check_fail(check, SIM_RULE_STATE_MACHINE_SAFETY, node,
                   "state machine safety: the node's snapshot of index %llu differs from the state of other nodes",
                   (unsigned long long)index);
  } else {
    seen->applied = index;
    seen->applied_chain = check->committed[index].link.chain;
  }
}

void sim_check_found(struct sim_check *check, uint8_t node, const struct sim_found *found) {
  if (sim_check_is_over(check)) return;
  uint64_t before = found->first_index - 1;
  if (before > check->committed_last) {
    sim_check_fail(check, SIM_RULE_DAMAGE, node,
                   "damage: the node's log starts after index %llu, which is not committed",
                   (unsigned long long)before);
    return;
  }
  uint64_t chain = before == 0 ? 0 : check->committed[before].link.chain;
  for (uint64_t i = found->first_index; i <= found->last_index; i++) {
    const struct sim_link *link = &found->links[i - found->first_index];
    chain = sim_link_of(chain, link->term, link->command).chain;
    if ((*sim_table_at(&check->matching, matching_key(i, link->term)) | 1) == chain) continue;
    sim_check_fail(check, SIM_RULE_DAMAGE, node,
                   "damage: the node's log has an entry at index %llu that no node has written", (unsigned long long)i);
    return;
  }
}
