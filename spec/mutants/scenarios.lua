--- Bugs that scenarios must find, at least one for each check of kvserver.check. The explanation of the failed check
-- must identify the bug.
--
-- The format is as in list.lua, with two differences: `scenario` names the scenario file and the world, and
-- `expect` is a text that the explanation must contain.
local list = require "spec.mutants.list"
local syncs = require "spec.mutants.syncs"

-- Returns a list of the given edits, followed by the edits of the bug `name` in list.lua or syncs.lua.
local function edits_of(name, ...)
  for _, source in ipairs { list, syncs } do
    for _, mutant in ipairs(source) do
      local edits <const> = { ... }
      if mutant.name == name then return table.move(mutant.edits, 1, #mutant.edits, #edits + 1, edits) end
    end
  end
  error("no bug is called " .. name)
end

-- Returns a bug that a scenario must find. `only` is a pattern that selects scenarios in the file by name.
local function scenario(check, bug, file, world, edits, expect, only)
  return {
    name = "scenario-" .. check, seen = file .. ", " .. world, bug = bug, edits = edits, expect = { expect },
    scenario = { file = "scenarios/" .. file .. ".lua", world = world, only = only },
  }
end

local CLIENTS <const> = "src/kvsm/apply/kvsm_clients.c"
local EXECUTE <const> = "src/kvsm/apply/kvsm_execute.c"
local NO_DEDUPE <const> = {
  { CLIENTS, "if (!kvsm_has_used_seq(own, command->seq))", "if (own->last_seq <= command->seq)" },
}
local FORGETS_LAST <const> = {
  { "src/kvsm/apply/kvsm_items.c", "      else\n        kvsm_put_key(sm->state, index, keys[i],",
    "else if (rest->len > 0 || i + 1 < count)\n kvsm_put_key(sm->state, index, keys[i]," },
}
local CURRENT <const> = "found ? key_versions_split(old, NULL) : no_bytes"
local COMPARES_LENGTHS <const> = {
  { EXECUTE, "!bytes_equal(" .. CURRENT .. ", command->expected)", "(" .. CURRENT .. ").len != command->expected.len" },
}
local WRITES_WHAT_WAS_EXPECTED <const> = {
  { EXECUTE, "  if (!bytes_equal(" .. CURRENT .. ", command->expected)) return false;",
    "  bool equal = bytes_equal(" .. CURRENT .. ", command->expected);" },
  { EXECUTE, "&cursor, old, command->key, command->value, 0);\n  return true;",
    "&cursor, old, command->key, equal ? command->value : command->expected, 0);\n  return equal;" },
}
local IGNORES_TIMEOUT_NOW <const> = {
  { "src/raft/core/succession.c",
    "  if (raft_send(raft, out, RAFT_TIMEOUT_NOW, raft->transfer_to) != NULL) raft->transfer_sent = true;",
    "  (void)out;\n  raft->transfer_sent = true;" },
}
local VERSIONS_BEGIN_AGAIN <const> = {
  { CLIENTS, "OP_REPORTS_VERSION)) result->modified = index;",
    "OP_REPORTS_VERSION)) result->modified = index;\n" ..
      "  if (command->condition.type == CONDITION_MODIFIED) result->modified = command->condition.index + 1;" },
}
local HIDES_LEASED_KEYS <const> = {
  { EXECUTE, "  kvsm_record_change(", "  if (lease == 0) kvsm_record_change(" },
}

-- Turns off the comparison of the members' states. This comparison would find the bug before the scenario does.
local NODES_DO_NOT_COMPARE <const> = {
  "src/raft/health/digests.c", "  if (theirs->index == 0 || ", "  if (theirs != NULL || ",
}

-- The simulator itself checks the rules of Raft after each event, so it can find a bug before the scenario does. For
-- such a bug, the scenario runs in the world `inproc`, which does not have these checks.
return {
  scenario("raft", "entries of old terms are committed by counting replicas", "failover", "sim",
    edits_of "commits-old-term", "by counting"),
  scenario("raft-dedupe", "a repeated request is applied again", "failover", "sim", NO_DEDUPE, "exactly once: seq"),
  scenario("linearizable", "a cas compares only the lengths of the values", "failover", "sim", COMPARES_LENGTHS,
    "not linearizable: no order of the operations on"),
  scenario("exactly_once", "a failed cas writes the expected value to the key", "duplicate_requests", "sim",
    WRITES_WHAT_WAS_EXPECTED, "a write took effect twice", "at the next leader"),
  scenario("no_acked_write_lost", "a batch does not write its last key", "power_cut_all",
    "sim", FORGETS_LAST, "an acknowledged write is lost"),
  scenario("same_state", "the dedupe table is lost when a node starts from a snapshot", "lagging_follower_snapshot",
    "inproc", edits_of("sessions-not-restored", NODES_DO_NOT_COMPARE), "are in different states"),
  scenario("availability", "the leader transfers its leadership without a TimeoutNow message", "rolling_restart", "sim",
    IGNORES_TIMEOUT_NOW, "no client received a response for"),
  scenario("watches", "watchers are not told of writes with a lease", "watch", "inproc", HIDES_LEASED_KEYS,
    "a watcher missed the write", "each change once"),
  scenario("fencing", "the version of a new key is 1, so all holders of a lock get the same token", "lock", "sim",
    VERSIONS_BEGIN_AGAIN, "the store accepted a former holder after a later holder", "whatever the clocks do"),
  scenario("early-expiry", "a lease ends before its TTL has passed", "lock", "sim", edits_of "lease-ends-early",
    "a lease ended early", "whatever the clocks do"),
}
