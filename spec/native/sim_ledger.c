/* native.sim_ledger: tests for the ledger of the simulator (lab/sim/check/ledger.h). When a node starts, the ledger
 * checks whether a crash could have left the disk in the state that the node finds.
 *
 *   local cases = require "native.sim_ledger"
 *   local possible, more = cases["exactly the durable entries"]()
 *     possible: whether the ledger accepts the state of the disk
 *     more: whether the disk has more than the durable entries
 *
 * In each case, the entries 1 and 2 of term 1 are durable. An unfinished disk job is writing the entries 3 and 4
 * of term 2 together. Entry 5 was appended later, so no job is writing it yet. */
#include <lauxlib.h>
#include <lua.h>

#include "lab/sim/check/ledger.h"

enum { ENTRIES = 5, DURABLE = 2, TERM_2_FROM = 3 };

int luaopen_native_sim_ledger(lua_State *L);

struct fixture {
  struct sim_ledger ledger;
  struct sim_link links[ENTRIES];
  struct sim_found found; /* the state that the node finds; each case starts from the durable state and changes it */
};

static void save(struct fixture *fixture, uint64_t term) {
  const struct raft_hard_state state = {.term = term, .voted_for = 1};
  sim_ledger_save(&fixture->ledger, &state);
}

static void append(struct fixture *fixture, uint64_t index) {
  const struct log_entry entry = {index, index < TERM_2_FROM ? 1 : 2, bytes_of(&"abcde"[index - 1])};
  sim_ledger_append(&fixture->ledger, &entry);
  fixture->links[index - 1] = sim_link_make(0, entry.term, entry.command);
}

static void open_fixture(struct fixture *fixture) {
  sim_ledger_init(&fixture->ledger);
  save(fixture, 1);
  append(fixture, 1);
  append(fixture, 2);
  sim_ledger_sync(&fixture->ledger, 1);
  sim_ledger_synced(&fixture->ledger, 1);
  save(fixture, 2);
  append(fixture, 3);
  append(fixture, 4);
  sim_ledger_sync(&fixture->ledger, 2);
  append(fixture, 5);
  fixture->found = (struct sim_found){
      .hard_state = {.term = 1, .voted_for = 1}, .first_index = 1, .last_index = DURABLE, .links = fixture->links};
}

static void only_durable_entries(struct fixture *fixture) {
  (void)fixture;
}

static void whole_batch(struct fixture *fixture) {
  fixture->found.hard_state.term = 2;
  fixture->found.last_index = 4;
}

static void part_of_batch(struct fixture *fixture) {
  fixture->found.hard_state.term = 2;
  fixture->found.last_index = 3;
}

static void unwritten_entry(struct fixture *fixture) {
  fixture->found.hard_state.term = 2;
  fixture->found.last_index = 5;
}

static void entries_without_term(struct fixture *fixture) {
  fixture->found.last_index = 4;
}

static void fewer_entries(struct fixture *fixture) {
  fixture->found.last_index = 1;
}

static void another_entry(struct fixture *fixture) {
  fixture->links[0] = sim_link_make(0, 1, bytes_of("x"));
}

static void another_vote(struct fixture *fixture) {
  fixture->found.hard_state.voted_for = 2;
}

static void without_first_entry(struct fixture *fixture) {
  fixture->found.first_index = 2;
  fixture->found.base_term = 1;
  fixture->found.links = fixture->links + 1;
}

static const struct {
  const char *name;
  void (*change)(struct fixture *fixture);
} cases[] = {
    {"exactly the durable entries", only_durable_entries},
    {"the durable entries and a complete batch", whole_batch},
    {"the durable entries and a part of a batch", part_of_batch},
    {"an entry that no disk job has written yet", unwritten_entry},
    {"new entries without the earlier change of the term", entries_without_term},
    {"fewer entries than were durable", fewer_entries},
    {"a different entry than was written", another_entry},
    {"a different vote than was written", another_vote},
    {"a log without its first entry, and no snapshot", without_first_entry},
};

static int run(lua_State *L) {
  lua_Integer number = lua_tointeger(L, lua_upvalueindex(1));
  struct fixture fixture;
  bool more;
  open_fixture(&fixture);
  cases[number].change(&fixture);
  lua_pushboolean(L, sim_ledger_found(&fixture.ledger, &fixture.found, &more));
  lua_pushboolean(L, more);
  sim_ledger_deinit(&fixture.ledger);
  return 2;
}

int luaopen_native_sim_ledger(lua_State *L) {
  lua_newtable(L);
  for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
    lua_pushinteger(L, (lua_Integer)i);
    lua_pushcclosure(L, run, 1);
    lua_setfield(L, -2, cases[i].name);
  }
  return 1;
}
