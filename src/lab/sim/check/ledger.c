#include "lab/sim/check/ledger.h"

#include <stdlib.h>
#include <string.h>

#include "base/check.h"
#include "base/hash.h"
#include "types/command.h"

enum { CHAIN_CAPACITY_MIN = 1024, CHANGES_CAPACITY_MIN = 64 };

struct sim_link sim_link_of(uint64_t chain, uint64_t term, uint64_t command) {
  return (struct sim_link){.term = term, .command = command, .chain = hash64_mix(hash64_mix(chain, term), command) | 1};
}

struct sim_link sim_link_make(uint64_t chain, uint64_t term, struct bytes command) {
  return sim_link_of(chain, term, hash128_of(command, 0).low);
}

static void chain_reserve(struct sim_chain *log, uint64_t index) {
  if (index < log->capacity) return;
  uint64_t capacity = log->capacity == 0 ? CHAIN_CAPACITY_MIN : log->capacity;
  while (capacity <= index)
    capacity *= 2;
  log->links = xrealloc(log->links, capacity * sizeof log->links[0]);
  log->capacity = capacity;
}

static void chain_set(struct sim_chain *log, uint64_t index, struct sim_link link) {
  chain_reserve(log, index);
  log->links[index] = link;
  log->last = index;
}

static void chain_init(struct sim_chain *log) {
  *log = (struct sim_chain){0};
  chain_set(log, 0, (struct sim_link){0});
}

/* Replaces the log with links[1 .. last]. */
static void chain_take(struct sim_chain *log, const struct sim_link *links, uint64_t last) {
  chain_reserve(log, last);
  memcpy(log->links + 1, links + 1, last * sizeof links[0]);
  log->last = last;
}

void sim_chain_copy(struct sim_chain *to, const struct sim_chain *from) {
  chain_reserve(to, 0);
  to->links[0] = (struct sim_link){0};
  chain_take(to, from->links, from->last);
}

void sim_ledger_init(struct sim_ledger *ledger) {
  *ledger = (struct sim_ledger){0};
  chain_init(&ledger->log);
  chain_init(&ledger->durable);
}

void sim_ledger_deinit(struct sim_ledger *ledger) {
  free(ledger->log.links);
  free(ledger->durable.links);
  free(ledger->changes);
}

static void add_change(struct sim_ledger *ledger, const struct sim_change *change) {
  uint64_t capacity = ledger->changes_capacity;
  if (ledger->changes_end - ledger->changes_first == capacity) {
    uint64_t larger = capacity == 0 ? CHANGES_CAPACITY_MIN : 2 * capacity;
    struct sim_change *changes = xmalloc(larger * sizeof changes[0]);
    for (uint64_t i = ledger->changes_first; i < ledger->changes_end; i++)
      changes[i & (larger - 1)] = ledger->changes[i & (capacity - 1)];
    free(ledger->changes);
    ledger->changes = changes;
    ledger->changes_capacity = larger;
  }
  ledger->changes[ledger->changes_end++ & (ledger->changes_capacity - 1)] = *change;
}

void sim_ledger_append(struct sim_ledger *ledger, const struct log_entry *entry) {
  struct sim_chain *log = &ledger->log;
  CHECK(entry->index == log->last + 1);
  struct sim_link link = sim_link_make(log->links[log->last].chain, entry->term, entry->command);
  link.members = command_is_members(entry->command) ? entry->index : log->links[log->last].members;
  chain_set(log, entry->index, link);
  add_change(ledger, &(struct sim_change){.kind = SIM_CHANGE_ENTRY, .index = entry->index, .link = link});
}

void sim_ledger_cut(struct sim_ledger *ledger, uint64_t index) {
  CHECK(index >= 1);
  if (index > ledger->log.last) return;
  ledger->log.last = index - 1;
  add_change(ledger, &(struct sim_change){.kind = SIM_CHANGE_CUT, .index = index});
}

void sim_ledger_save(struct sim_ledger *ledger, const struct raft_hard_state *state) {
  add_change(ledger, &(struct sim_change){.kind = SIM_CHANGE_STATE, .hard_state = *state});
}

void sim_ledger_snapshot(struct sim_ledger *ledger, struct snapshot_mark mark) {
  ledger->snapshot = mark;
  add_change(ledger, &(struct sim_change){.kind = SIM_CHANGE_SNAPSHOT, .index = mark.index, .term = mark.term});
}

void sim_ledger_reset(struct sim_ledger *ledger, struct snapshot_mark mark, const struct sim_link *links) {
  chain_take(&ledger->log, links, mark.index);
  ledger->snapshot = mark;
  add_change(ledger, &(struct sim_change){.kind = SIM_CHANGE_RESET, .index = mark.index, .term = mark.term});
}

void sim_ledger_publish(struct sim_ledger *ledger, struct snapshot_mark mark) {
  if (mark.index > ledger->published.index) ledger->published = mark;
}

uint64_t sim_ledger_safe_index(const struct sim_ledger *ledger) {
  uint64_t last = ledger->durable.last, published = ledger->published.index;
  return last > published ? last : published;
}

void sim_ledger_boundary(struct sim_ledger *ledger) {
  uint64_t last = ledger->changes_end - 1;
  if (ledger->changes_first == ledger->changes_end ||
      ledger->changes[last & (ledger->changes_capacity - 1)].kind == SIM_CHANGE_BOUNDARY)
    return;
  add_change(ledger, &(struct sim_change){.kind = SIM_CHANGE_BOUNDARY});
}

void sim_ledger_sync(struct sim_ledger *ledger, uint64_t number) {
  CHECK(number > 0);
  add_change(ledger, &(struct sim_change){.kind = SIM_CHANGE_BOUNDARY, .index = number});
}

/* Applies a change to the durable state. For a reset, copies the links of the snapshot's entries from the log in
 * memory. That log still has the links, because the entries are committed. */
static void make_durable(struct sim_ledger *ledger, const struct sim_change *change) {
  switch (change->kind) {
  case SIM_CHANGE_STATE:
    ledger->hard_state = change->hard_state;
    return;
  case SIM_CHANGE_ENTRY:
    chain_set(&ledger->durable, change->index, change->link);
    return;
  case SIM_CHANGE_CUT:
    ledger->durable.last = change->index - 1;
    return;
  case SIM_CHANGE_RESET:
    chain_take(&ledger->durable, ledger->log.links, change->index);
    break;
  case SIM_CHANGE_SNAPSHOT:
    break;
  case SIM_CHANGE_BOUNDARY:
    return;
  }
  ledger->durable_snapshot = (struct snapshot_mark){change->index, change->term};
}

/* Makes the changes up to the next boundary durable. Returns false if there is no boundary. */
static bool reach_boundary(struct sim_ledger *ledger, uint64_t *sync) {
  while (ledger->changes_first < ledger->changes_end) {
    const struct sim_change *change = &ledger->changes[ledger->changes_first++ & (ledger->changes_capacity - 1)];
    make_durable(ledger, change);
    if (change->kind != SIM_CHANGE_BOUNDARY) continue;
    *sync = change->index;
    return true;
  }
  return false;
}

bool sim_ledger_synced(struct sim_ledger *ledger, uint64_t number) {
  uint64_t sync = 0;
  while (sync != number)
    if (!reach_boundary(ledger, &sync)) return false;
  return true;
}

static bool agrees(const struct sim_ledger *ledger, const struct sim_found *found) {
  const struct raft_hard_state *state = &ledger->hard_state;
  const struct sim_chain *log = &ledger->durable;
  if (found->hard_state.term != state->term || found->hard_state.voted_for != state->voted_for) return false;
  if (found->snapshot.index != ledger->durable_snapshot.index || found->snapshot.term != ledger->durable_snapshot.term)
    return false;
  if (found->last_index != log->last || found->first_index > found->snapshot.index + 1) return false;
  if (found->base_term != log->links[found->first_index - 1].term) return false;
  for (uint64_t i = found->last_index; i >= found->first_index; i--) {
    const struct sim_link *link = &found->links[i - found->first_index];
    if (link->term != log->links[i].term || link->command != log->links[i].command) return false;
  }
  return true;
}

static void settle(struct sim_ledger *ledger) {
  ledger->changes_first = ledger->changes_end;
  chain_take(&ledger->log, ledger->durable.links, ledger->durable.last);
  ledger->snapshot = ledger->durable_snapshot;
}

bool sim_ledger_found(struct sim_ledger *ledger, const struct sim_found *found, bool *more) {
  uint64_t sync;
  for (*more = false; !agrees(ledger, found); *more = true)
    if (!reach_boundary(ledger, &sync)) return false;
  settle(ledger);
  return true;
}

void sim_ledger_wipe(struct sim_ledger *ledger) {
  ledger->durable.last = 0;
  ledger->durable_snapshot = ledger->published = (struct snapshot_mark){0};
  ledger->hard_state = (struct raft_hard_state){0};
  settle(ledger);
}

void sim_ledger_copy(struct sim_ledger *to, const struct sim_ledger *from) {
  sim_chain_copy(&to->durable, &from->durable);
  to->durable_snapshot = from->durable_snapshot;
  to->published = from->published;
  to->hard_state = from->hard_state;
  settle(to);
}
