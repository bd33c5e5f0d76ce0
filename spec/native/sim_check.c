/* native.sim_check: tests for the checks of the simulator (lab/sim/check/check.h). Most cases violate a guarantee of
 * Raft, and the checks must report this violation.
 *
 *   local cases = require "native.sim_check"
 *   cases["two nodes lead in one term"]()   -> the text of the violation
 *   cases["no violation"]()                 -> nil
 *
 * Each case sets the state of three nodes directly: the entries in each ledger and the fields of each Raft core. */
#include <lauxlib.h>
#include <lua.h>
#include <stdio.h>
#include <stdlib.h>

#include "lab/sim/check/check.h"
#include "types/command.h"

enum { NODES = 3 };
#define DISK(node) sim_disk_make(0, node)

int luaopen_native_sim_check(lua_State *L);

struct fixture {
  struct sim_check check;
  struct sim_ledger ledgers[NODES];
  struct raft cores[NODES];
  uint64_t syncs;
};

static void open_fixture(struct fixture *fixture) {
  memset(fixture, 0, sizeof *fixture);
  sim_check_init(&fixture->check, NODES);
  for (int i = 0; i < NODES; i++) {
    sim_ledger_init(&fixture->ledgers[i]);
    sim_check_disk(&fixture->check, (uint8_t)i, DISK((uint8_t)i), false, &fixture->ledgers[i]);
    sim_check_started(&fixture->check, (uint8_t)i);
    struct raft_members *members = &fixture->cores[i].members;
    *members = (struct raft_members){.cluster = 1, .is_founded = true, .count = NODES};
    for (uint32_t member = 0; member < NODES; member++)
      members->list[member] = (struct raft_member){DISK((uint8_t)member), MEMBER_VOTER};
  }
}

static void close_fixture(struct fixture *fixture) {
  for (int i = 0; i < NODES; i++)
    sim_ledger_deinit(&fixture->ledgers[i]);
  sim_check_deinit(&fixture->check);
}

/* ---- actions of nodes ---- */

static void append_command(struct fixture *fixture, uint8_t node, uint64_t term, struct bytes command) {
  struct sim_ledger *ledger = &fixture->ledgers[node];
  struct log_entry entry = {ledger->log.last + 1, term, command};
  sim_ledger_append(ledger, &entry);
  sim_check_appended(&fixture->check, node, &fixture->cores[node], &entry);
  fixture->cores[node].last_index = entry.index;
}

static void append(struct fixture *fixture, uint8_t node, uint64_t term, const char *command) {
  append_command(fixture, node, term, bytes_of(command));
}

static void sync(struct fixture *fixture, uint8_t node) {
  sim_ledger_sync(&fixture->ledgers[node], ++fixture->syncs);
  sim_ledger_synced(&fixture->ledgers[node], fixture->syncs);
}

static void save(struct fixture *fixture, uint8_t node, uint64_t term, uint64_t voted_for) {
  struct raft_hard_state state = {term, voted_for};
  fixture->cores[node].hard_state = state;
  sim_ledger_save(&fixture->ledgers[node], &state);
}

static void step(struct fixture *fixture, uint8_t node) {
  sim_check_stepped(&fixture->check, node, &fixture->cores[node]);
}

static void lead(struct fixture *fixture, uint8_t node, uint64_t term) {
  save(fixture, node, term, DISK(node));
  sync(fixture, node);
  fixture->cores[node].role = RAFT_LEADER;
  step(fixture, node);
}

static void commit(struct fixture *fixture, uint8_t node, uint64_t index) {
  fixture->cores[node].commit_index = index;
  step(fixture, node);
}

static void apply(struct fixture *fixture, uint8_t node, struct bytes command, struct apply_result result,
                  uint64_t state) {
  uint64_t index = fixture->check.nodes[node].applied + 1;
  struct log_entry entry = {index, 1, command};
  sim_check_applied(&fixture->check, node, &entry, &result, (struct hash128){state, 0});
}

static void vote(struct fixture *fixture, uint8_t node, uint64_t term, uint8_t candidate) {
  struct raft_message reply = {.type = RAFT_VOTE_REPLY, .from = DISK(node), .to = DISK(candidate), .term = term};
  reply.as.vote_reply = (struct raft_vote_reply){.granted = true, .vote_term = term};
  sim_check_sent(&fixture->check, sim_disk_node(reply.from), &reply);
}

/* Writes `count` entries of term 1 to the disks of nodes 1 and 2. Node 1 commits these entries. */
static void commit_entries(struct fixture *fixture, int count) {
  for (uint8_t node = 0; node < 2; node++) {
    for (int i = 0; i < count; i++)
      append(fixture, node, 1, "entry");
    sync(fixture, node);
  }
  lead(fixture, 0, 1);
  commit(fixture, 0, (uint64_t)count);
}

static struct bytes put_of(struct buffer *memory, const char *client, uint64_t seq) {
  struct command command = {.op = OP_PUT, .client_id = bytes_of(client), .seq = seq, .key = bytes_of("k")};
  command_encode(&command, memory);
  return buffer_view(memory);
}

/* Writes `count` copies of one put (client "c", seq 1) to the disks of nodes 1 and 2. Both nodes commit the copies. */
static void commit_puts(struct fixture *fixture, struct buffer *memory, int count) {
  struct bytes command = put_of(memory, "c", 1);
  for (uint8_t node = 0; node < 2; node++) {
    for (int i = 0; i < count; i++)
      append_command(fixture, node, 1, command);
    sync(fixture, node);
  }
  lead(fixture, 0, 1);
  commit(fixture, 0, (uint64_t)count);
  commit(fixture, 1, (uint64_t)count);
}

static const struct apply_result done = {.ok = true, .err_msg = ""};

/* ---- the cases ---- */

static void no_violation(struct fixture *fixture) {
  struct buffer memory = {0};
  commit_puts(fixture, &memory, 2);
  struct apply_result replayed = {.ok = true, .err_msg = "", .replay = REPLAY_SAME};
  for (uint8_t node = 0; node < 2; node++) {
    apply(fixture, node, buffer_view(&memory), done, 1);
    apply(fixture, node, buffer_view(&memory), replayed, 1);
  }
  sim_check_acked(&fixture->check, 0, 1, fixture->check.committed[1].request);
  sim_check_read(&fixture->check, 1, 1, 1);
  save(fixture, 2, 2, DISK(1));
  sync(fixture, 2);
  vote(fixture, 2, 2, 1);
  lead(fixture, 1, 2);
  buffer_deinit(&memory);
}

static void two_leaders(struct fixture *fixture) {
  lead(fixture, 0, 3);
  lead(fixture, 1, 3);
}

static void leader_is_replaced(struct fixture *fixture) {
  lead(fixture, 0, 3);
  fixture->check.expectation = SIM_EXPECT_NO_ELECTION;
  lead(fixture, 1, 4);
}

static void follow(struct fixture *fixture, uint8_t node, uint64_t term) {
  fixture->cores[node].hard_state.term = term;
  fixture->cores[node].role = RAFT_FOLLOWER;
  step(fixture, node);
}

static void leader_steps_down(struct fixture *fixture) {
  lead(fixture, 0, 3);
  fixture->check.expectation = SIM_EXPECT_PERSISTENCE;
  follow(fixture, 0, 3);
}

static void leader_learns_new_term(struct fixture *fixture) {
  lead(fixture, 0, 3);
  fixture->check.expectation = SIM_EXPECT_PERSISTENCE;
  lead(fixture, 1, 4);
  follow(fixture, 0, 3); /* a leader can step down before it learns the new term */
  follow(fixture, 0, 4);
}

static void leads_twice(struct fixture *fixture) {
  lead(fixture, 0, 3);
  sim_check_started(&fixture->check, 0);
  lead(fixture, 0, 3);
}

static void votes_twice(struct fixture *fixture) {
  save(fixture, 2, 4, DISK(0));
  sync(fixture, 2);
  vote(fixture, 2, 4, 0);
  sim_check_started(&fixture->check, 2);
  save(fixture, 2, 4, DISK(1));
  sync(fixture, 2);
  vote(fixture, 2, 4, 1);
}

static void votes_early(struct fixture *fixture) {
  save(fixture, 2, 4, RAFT_NONE);
  sync(fixture, 2);
  save(fixture, 2, 4, DISK(0));
  vote(fixture, 2, 4, 0);
}

static void sends_term_early(struct fixture *fixture) {
  save(fixture, 0, 5, DISK(0));
  sim_check_sent(&fixture->check, 0,
                 &(struct raft_message){.type = RAFT_APPEND, .from = DISK(0), .to = DISK(1), .term = 5});
}

static void sends_lower_term(struct fixture *fixture) {
  save(fixture, 0, 5, DISK(0));
  sync(fixture, 0);
  sim_check_sent(&fixture->check, 0,
                 &(struct raft_message){.type = RAFT_APPEND, .from = DISK(0), .to = DISK(1), .term = 5});
  sim_check_sent(&fixture->check, 0,
                 &(struct raft_message){.type = RAFT_APPEND, .from = DISK(0), .to = DISK(1), .term = 4});
}

static void term_decreases(struct fixture *fixture) {
  fixture->cores[0].hard_state.term = 5;
  step(fixture, 0);
  fixture->cores[0].hard_state.term = 4;
  step(fixture, 0);
}

static void acknowledges_early(struct fixture *fixture) {
  save(fixture, 1, 1, DISK(0));
  sync(fixture, 1);
  append(fixture, 1, 1, "entry");
  struct raft_message reply = {.type = RAFT_APPEND_REPLY, .from = DISK(1), .to = DISK(0), .term = 1};
  reply.as.append_reply = (struct raft_append_reply){.success = true, .match_index = 1};
  sim_check_sent(&fixture->check, sim_disk_node(reply.from), &reply);
}

static void leader_cuts(struct fixture *fixture) {
  append(fixture, 0, 1, "entry");
  lead(fixture, 0, 1);
  sim_check_cutting(&fixture->check, 0, &fixture->cores[0], 1);
}

static void cuts_committed(struct fixture *fixture) {
  commit_entries(fixture, 2);
  commit(fixture, 1, 2);
  sim_check_cutting(&fixture->check, 1, &fixture->cores[1], 2);
}

static void logs_do_not_match(struct fixture *fixture) {
  append(fixture, 0, 1, "one");
  append(fixture, 1, 1, "other");
}

static void logs_differ_before(struct fixture *fixture) {
  append(fixture, 0, 1, "first");
  append(fixture, 1, 1, "first");
  append(fixture, 0, 1, "one");
  append(fixture, 1, 2, "one");
  append(fixture, 0, 3, "same");
  append(fixture, 1, 3, "same");
}

static void term_falls_in_log(struct fixture *fixture) {
  append(fixture, 0, 2, "one");
  append(fixture, 0, 1, "two");
}

static void commits_on_a_minority(struct fixture *fixture) {
  append(fixture, 0, 1, "entry");
  append(fixture, 1, 1, "entry");
  sync(fixture, 0);
  lead(fixture, 0, 1);
  commit(fixture, 0, 1);
}

static void commits_an_old_term(struct fixture *fixture) {
  append(fixture, 0, 1, "entry");
  append(fixture, 1, 1, "entry");
  sync(fixture, 0);
  sync(fixture, 1);
  lead(fixture, 0, 2);
  commit(fixture, 0, 1);
}

static void commits_another_entry(struct fixture *fixture) {
  commit_entries(fixture, 1);
  append(fixture, 2, 2, "another");
  commit(fixture, 2, 1);
}

static void commit_index_decreases(struct fixture *fixture) {
  commit_entries(fixture, 2);
  commit(fixture, 0, 1);
}

static void commits_more_than_it_has(struct fixture *fixture) {
  commit_entries(fixture, 2);
  commit(fixture, 0, 3);
}

static void match_index_decreases(struct fixture *fixture) {
  struct raft *core = &fixture->cores[0];
  core->peers[1].match_index = 5;
  lead(fixture, 0, 1);
  core->members.list[1].number = sim_disk_make(1, 1); /* a new disk may have a lower match index */
  core->peers[1].match_index = 3;
  step(fixture, 0);
  core->peers[1].match_index = 2;
  step(fixture, 0);
}

static void incomplete_leader(struct fixture *fixture) {
  commit_entries(fixture, 1);
  lead(fixture, 2, 2);
}

static void applies_uncommitted(struct fixture *fixture) {
  append(fixture, 0, 1, "");
  apply(fixture, 0, bytes_of(""), done, 1);
}

static void applies_with_a_gap(struct fixture *fixture) {
  commit_entries(fixture, 2);
  struct log_entry entry = {2, 1, bytes_of("entry")};
  sim_check_applied(&fixture->check, 0, &entry, &done, (struct hash128){1, 0});
}

static void applies_another_entry(struct fixture *fixture) {
  commit_entries(fixture, 1);
  apply(fixture, 0, bytes_of(""), done, 1);
}

static void results_differ(struct fixture *fixture) {
  struct buffer memory = {0};
  commit_puts(fixture, &memory, 1);
  apply(fixture, 0, buffer_view(&memory), done, 1);
  apply(fixture, 1, buffer_view(&memory), (struct apply_result){.err_code = ERR_CAS_FAILED, .err_msg = ""}, 1);
  buffer_deinit(&memory);
}

static void states_differ(struct fixture *fixture) {
  struct buffer memory = {0};
  commit_puts(fixture, &memory, 1);
  apply(fixture, 0, buffer_view(&memory), done, 1);
  apply(fixture, 1, buffer_view(&memory), done, 2);
  buffer_deinit(&memory);
}

static void applies_twice(struct fixture *fixture) {
  struct buffer memory = {0};
  commit_puts(fixture, &memory, 2);
  apply(fixture, 0, buffer_view(&memory), done, 1);
  apply(fixture, 0, buffer_view(&memory), done, 2);
  buffer_deinit(&memory);
}

static void treats_new_as_duplicate(struct fixture *fixture) {
  struct buffer memory = {0};
  commit_puts(fixture, &memory, 1);
  struct apply_result replayed = {.ok = true, .err_msg = "", .replay = REPLAY_OLDER};
  apply(fixture, 0, buffer_view(&memory), replayed, 1);
  buffer_deinit(&memory);
}

static void acked_write_is_lost(struct fixture *fixture) {
  commit_entries(fixture, 1);
  sim_check_acked(&fixture->check, 0, 2, 1);
}

static void apply_put(struct fixture *fixture) {
  struct buffer memory = {0};
  commit_puts(fixture, &memory, 1);
  apply(fixture, 0, buffer_view(&memory), done, 1);
  buffer_deinit(&memory);
}

static void acks_another_request(struct fixture *fixture) {
  apply_put(fixture);
  sim_check_acked(&fixture->check, 0, 1, fixture->check.committed[1].request + 2);
}

static void refuses_applied_write(struct fixture *fixture) {
  apply_put(fixture);
  sim_check_refused(&fixture->check, 0, fixture->check.committed[1].request, 0);
}

static void count_time(struct fixture *fixture, uint64_t elapsed_ms, uint64_t turn_ms, uint64_t clock_ms) {
  struct buffer command = {0};
  command_encode(&(struct command){.op = OP_TIME, .elapsed_ms = elapsed_ms}, &command);
  const struct log_entry entry = {.term = 1, .command = buffer_view(&command)};
  sim_check_counted(&fixture->check, 0, &entry, turn_ms, clock_ms);
  buffer_deinit(&command);
}

static void counts_slow_turn(struct fixture *fixture) {
  count_time(fixture, 500, 1000, 1100);
  count_time(fixture, 500, 1500, 1500);
}

static void counts_too_much(struct fixture *fixture) {
  count_time(fixture, 500, 1000, 1100);
  count_time(fixture, 600, 1500, 1500);
}

static void stale_read(struct fixture *fixture) {
  sim_check_read(&fixture->check, 1, 6, 7);
}

/* ---- snapshots ---- */

static void apply_all(struct fixture *fixture, uint8_t node, uint64_t state) {
  while (fixture->check.nodes[node].applied < fixture->check.committed_last)
    apply(fixture, node, bytes_make(NULL, 0), done, state);
}

static void commit_noops(struct fixture *fixture, int count) {
  for (uint8_t node = 0; node < 2; node++) {
    for (int i = 0; i < count; i++)
      append_command(fixture, node, 1, bytes_make(NULL, 0));
    sync(fixture, node);
  }
  lead(fixture, 0, 1);
  commit(fixture, 0, (uint64_t)count);
  apply_all(fixture, 0, 9);
}

static void reset(struct fixture *fixture, uint8_t node, uint64_t index, uint64_t term) {
  struct snapshot_mark mark = {index, term};
  struct sim_link *links = sim_check_resetting(&fixture->check, node, mark);
  if (links != NULL) sim_ledger_reset(&fixture->ledgers[node], mark, links);
  free(links);
}

static void install_reply(struct fixture *fixture, uint8_t node, uint64_t index) {
  struct raft_message reply = {.type = RAFT_INSTALL_REPLY, .from = DISK(node), .to = DISK(0)};
  reply.as.install_reply = (struct raft_install_reply){.index = index, .term = 1, .done = true};
  sim_check_sent(&fixture->check, sim_disk_node(reply.from), &reply);
}

static void no_violation_with_snapshot(struct fixture *fixture) {
  commit_noops(fixture, 3);
  sim_check_recording(&fixture->check, 0, (struct snapshot_mark){3, 1});
  sim_ledger_snapshot(&fixture->ledgers[0], (struct snapshot_mark){3, 1});
  sim_check_truncating(&fixture->check, 0, 3);
  reset(fixture, 2, 3, 1);
  sim_check_installed(&fixture->check, 2, 3, (struct hash128){9, 0});
  sim_ledger_publish(&fixture->ledgers[2], (struct snapshot_mark){3, 1});
  install_reply(fixture, 2, 3);
  commit(fixture, 2, 3);
}

static void records_uncommitted(struct fixture *fixture) {
  commit_noops(fixture, 3);
  sim_check_recording(&fixture->check, 0, (struct snapshot_mark){4, 1});
}

static void truncates_uncovered(struct fixture *fixture) {
  commit_noops(fixture, 3);
  sim_ledger_snapshot(&fixture->ledgers[0], (struct snapshot_mark){2, 1});
  sim_check_truncating(&fixture->check, 0, 3);
}

static void resets_matching(struct fixture *fixture) {
  commit_noops(fixture, 3);
  reset(fixture, 1, 3, 1);
}

static void resets_leader(struct fixture *fixture) {
  commit_noops(fixture, 3);
  reset(fixture, 0, 3, 1);
}

static void installs_unknown(struct fixture *fixture) {
  commit_noops(fixture, 3);
  sim_check_installed(&fixture->check, 2, 4, (struct hash128){9, 0});
}

static void installs_older(struct fixture *fixture) {
  commit_noops(fixture, 3);
  sim_check_installed(&fixture->check, 0, 2, (struct hash128){9, 0});
}

static void installs_another(struct fixture *fixture) {
  commit_noops(fixture, 3);
  sim_check_installed(&fixture->check, 2, 3, (struct hash128){8, 0});
}

static void acknowledges_snapshot_early(struct fixture *fixture) {
  commit_noops(fixture, 3);
  reset(fixture, 2, 3, 1);
  install_reply(fixture, 2, 3);
}

static void finds_unwritten_entry(struct fixture *fixture) {
  commit_noops(fixture, 3);
  struct sim_link links[] = {fixture->ledgers[0].log.links[1], sim_link_make(0, 1, bytes_of("made up"))};
  const struct sim_found found = {.first_index = 1, .last_index = 2, .links = links};
  sim_check_found(&fixture->check, 2, &found);
}

/* ---- members ---- */

/* Returns a configuration. `roles` has a letter for each node: v for a voter, l for a learner, - for a non-member. */
static struct members members_with(const char *roles) {
  struct members members = {.cluster = 1};
  for (uint8_t i = 0; roles[i] != '\0'; i++) {
    if (roles[i] == '-') continue;
    struct member member = {.at = {.host = "sim", .port = 1}, .number = DISK(i)};
    snprintf(member.at.id, sizeof member.at.id, "n%u", i + 1u);
    member.role = roles[i] == 'v' ? MEMBER_VOTER : MEMBER_LEARNER;
    members_put(&members, &member);
  }
  return members;
}

static void append_configuration(struct fixture *fixture, uint8_t node, uint64_t term, const struct members *members) {
  struct buffer encoded = {0}, command = {0};
  members_encode(members, &encoded);
  command_encode(&(struct command){.op = OP_MEMBERS, .value = buffer_view(&encoded)}, &command);
  append_command(fixture, node, term, buffer_view(&command));
  buffer_deinit(&encoded);
  buffer_deinit(&command);
}

static void append_members(struct fixture *fixture, uint8_t node, uint64_t term, const char *roles) {
  struct members members = members_with(roles);
  append_configuration(fixture, node, term, &members);
}

/* Writes two entries to the disks of nodes 1 and 2: a three-voter configuration, then a no-op. Node 1 commits both. */
static void found(struct fixture *fixture) {
  for (uint8_t node = 0; node < 2; node++) {
    append_members(fixture, node, 1, "vvv");
    append(fixture, node, 1, "");
    sync(fixture, node);
  }
  lead(fixture, 0, 1);
  commit(fixture, 0, 2);
}

static void set_role(struct fixture *fixture, uint8_t node, uint8_t member, enum member_role role) {
  fixture->cores[node].members.list[member].role = role;
}

static void uses_members(struct fixture *fixture) {
  found(fixture);
  append_members(fixture, 0, 1, "vvl");
  set_role(fixture, 0, 2, MEMBER_LEARNER);
  sim_check_used_members(&fixture->check, 0, &fixture->cores[0]);
}

static void uses_old_members(struct fixture *fixture) {
  found(fixture);
  append_members(fixture, 0, 1, "vvl");
  sim_check_used_members(&fixture->check, 0, &fixture->cores[0]);
}

static void belongs_before_founding(struct fixture *fixture) {
  append_members(fixture, 0, 1, "vvv");
  sim_check_used_members(&fixture->check, 0, &fixture->cores[0]);
}

static void change(struct fixture *fixture, uint64_t cluster, const char *roles) {
  struct members members = members_with(roles);
  members.cluster = cluster;
  found(fixture);
  for (uint8_t node = 0; node < 2; node++) {
    append_configuration(fixture, node, 1, &members);
    sync(fixture, node);
  }
  commit(fixture, 0, 3);
}

static void changes_one_voter(struct fixture *fixture) {
  change(fixture, 1, "vvl");
}

static void changes_two_voters(struct fixture *fixture) {
  change(fixture, 1, "vll");
}

static void changes_the_cluster(struct fixture *fixture) {
  change(fixture, 2, "vvv");
}

static void founds_again(struct fixture *fixture) {
  found(fixture);
  append_members(fixture, 2, 2, "--v");
  append(fixture, 2, 2, "");
}

static void shares_a_disk(struct fixture *fixture) {
  struct members members = {.cluster = 1};
  append_members(fixture, 0, 1, "vvv");
  members_put(&members, &(struct member){.at = {"n9", "sim", 1}, .number = DISK(1), .role = MEMBER_VOTER});
  append_configuration(fixture, 0, 1, &members);
}

static void counts_a_learner(struct fixture *fixture) {
  found(fixture);
  append(fixture, 0, 1, "");
  append(fixture, 1, 1, "");
  sync(fixture, 0);
  sync(fixture, 1);
  set_role(fixture, 0, 1, MEMBER_LEARNER);
  commit(fixture, 0, 3);
}

static void give_disk(struct fixture *fixture, uint8_t node, uint64_t number, bool is_copy) {
  sim_check_disk(&fixture->check, node, number, is_copy, &fixture->ledgers[node]);
  sim_ledger_wipe(&fixture->ledgers[node]);
}

/* Node 2 loses its disk after it has acknowledged entry 3. Then node 1 appends entry 4, and commits all entries up to
 * `index`. The lost disk counts towards the majority for entry 3, but not for entry 4. */
static void counts_lost_disk(struct fixture *fixture, uint64_t index) {
  found(fixture);
  append(fixture, 0, 1, "");
  append(fixture, 1, 1, "");
  sync(fixture, 1);
  give_disk(fixture, 1, sim_disk_make(1, 1), false);
  append(fixture, 0, 1, "");
  sync(fixture, 0);
  commit(fixture, 0, index);
}

static void counts_what_was_acknowledged(struct fixture *fixture) {
  counts_lost_disk(fixture, 3);
}

static void counts_lost_disk_later(struct fixture *fixture) {
  counts_lost_disk(fixture, 4);
}

/* Node 3 gets an older copy of its disk. Nodes 1 and 2 commit a configuration with `roles`, and then one with all three
 * voters. Only node 1 and the copy have the next entry, which node 1 commits. */
static void counts_copy(struct fixture *fixture, const char *roles) {
  found(fixture);
  give_disk(fixture, 2, DISK(2), true);
  append_members(fixture, 2, 1, "vvv");
  append(fixture, 2, 1, "");
  for (uint8_t node = 0; node < 3; node++) {
    append_members(fixture, node, 1, roles);
    append_members(fixture, node, 1, "vvv");
    if (node != 1) append(fixture, node, 1, "");
    sync(fixture, node);
  }
  commit(fixture, 0, 4);
  commit(fixture, 0, 5);
}

static void counts_copy_that_stayed(struct fixture *fixture) {
  counts_copy(fixture, "vvl");
}

static void counts_copy_that_joined_again(struct fixture *fixture) {
  counts_copy(fixture, "vv-");
}

static void next_disk_votes(struct fixture *fixture) {
  save(fixture, 2, 4, DISK(0));
  sync(fixture, 2);
  vote(fixture, 2, 4, 0);
  give_disk(fixture, 2, sim_disk_make(1, 2), false);
  save(fixture, 2, 4, DISK(1));
  sync(fixture, 2);
  vote(fixture, 2, 4, 1);
}

static const struct {
  const char *name;
  void (*run)(struct fixture *fixture);
} cases[] = {
    {"no violation", no_violation},
    {"no violation when a new leader replaces the old one", leader_learns_new_term},
    {"a leader is replaced although no election is allowed", leader_is_replaced},
    {"a leader steps down without a reason", leader_steps_down},
    {"two nodes lead in one term", two_leaders},
    {"a restarted leader leads again in the same term", leads_twice},
    {"a restarted node votes again in the same term", votes_twice},
    {"a node sends a vote that is not on disk", votes_early},
    {"a node sends a term that is not on disk", sends_term_early},
    {"a node sends a lower term than before", sends_lower_term},
    {"the term of a node decreases", term_decreases},
    {"entries are acknowledged before they are on disk", acknowledges_early},
    {"a leader truncates its log", leader_cuts},
    {"a committed entry is removed", cuts_committed},
    {"entries with equal index and term have different commands", logs_do_not_match},
    {"logs differ before an entry with equal index and term", logs_differ_before},
    {"the terms in a log decrease", term_falls_in_log},
    {"an entry that only a minority has on disk is committed", commits_on_a_minority},
    {"an entry of an old term is committed by counting replicas", commits_an_old_term},
    {"different entries are committed at one index", commits_another_entry},
    {"a commit index decreases", commit_index_decreases},
    {"a commit index is greater than the last index of the log", commits_more_than_it_has},
    {"the match index of a peer decreases", match_index_decreases},
    {"a new leader lacks a committed entry", incomplete_leader},
    {"an uncommitted entry is applied", applies_uncommitted},
    {"an entry is applied before the previous entry", applies_with_a_gap},
    {"an applied entry differs from the committed entry", applies_another_entry},
    {"nodes get different results from one entry", results_differ},
    {"nodes get different states from one entry", states_differ},
    {"a request is applied twice", applies_twice},
    {"a new request is treated as a duplicate", treats_new_as_duplicate},
    {"an acknowledged write is not committed", acked_write_is_lost},
    {"an acknowledged write is another request", acks_another_request},
    {"a refused write is applied", refuses_applied_write},
    {"a read misses an acknowledged write", stale_read},
    {"no violation when a leader counts the rest of a slow turn", counts_slow_turn},
    {"a leader counts more time than has passed", counts_too_much},
    {"no violation with a snapshot", no_violation_with_snapshot},
    {"a snapshot contains uncommitted entries", records_uncommitted},
    {"entries that no snapshot contains are removed", truncates_uncovered},
    {"a snapshot replaces a log that matches the snapshot", resets_matching},
    {"a snapshot replaces the log of a leader", resets_leader},
    {"an installed snapshot has an index that no node has applied", installs_unknown},
    {"an installed snapshot is older than the state of the node", installs_older},
    {"an installed snapshot differs from the state of other nodes", installs_another},
    {"a snapshot is acknowledged before it is durable", acknowledges_snapshot_early},
    {"a damaged log has an entry that no node wrote", finds_unwritten_entry},
    {"no violation when a node uses its newest configuration", uses_members},
    {"a node uses an earlier configuration than the newest one in its log", uses_old_members},
    {"a node belongs to a cluster whose founding is not complete", belongs_before_founding},
    {"no violation when one voter changes", changes_one_voter},
    {"two voters change at once", changes_two_voters},
    {"a configuration belongs to another cluster than the previous one", changes_the_cluster},
    {"a second cluster is founded", founds_again},
    {"a disk belongs to two members", shares_a_disk},
    {"an entry is committed with the help of a learner", counts_a_learner},
    {"no violation when a disk is lost after it has acknowledged an entry", counts_what_was_acknowledged},
    {"an entry is committed with the help of a disk that was lost before it got the entry", counts_lost_disk_later},
    {"an entry is committed with the help of an older copy of a disk", counts_copy_that_stayed},
    {"no violation when an older copy counts after its member was removed and added", counts_copy_that_joined_again},
    {"no violation when the new disk of a node votes in the same term", next_disk_votes},
};

static int run(lua_State *L) {
  lua_Integer number = lua_tointeger(L, lua_upvalueindex(1));
  static struct fixture fixture; /* the Raft cores are too large for the stack */
  open_fixture(&fixture);
  cases[number].run(&fixture);
  lua_pushstring(L, sim_check_failed(&fixture.check) ? fixture.check.violation : NULL);
  close_fixture(&fixture);
  return 1;
}

int luaopen_native_sim_check(lua_State *L) {
  lua_newtable(L);
  for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
    lua_pushinteger(L, (lua_Integer)i);
    lua_pushcclosure(L, run, 1);
    lua_setfield(L, -2, cases[i].name);
  }
  return 1;
}
