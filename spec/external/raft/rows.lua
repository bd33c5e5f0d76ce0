--- The table of habits and bugs: which scenarios run on the small Raft, and which verdicts are true.
--
--     for _, row in ipairs(rows.all()) do print(row.name) end
--     rows.find "acks_early with pre_vote"
--
-- There are three kinds of rows:
--
--   "HABIT in FILE"     A correct server passes each scenario of the file, except as its habit says below.
--   "BUG first"         The milestones run in their order. The first failure is in the bug's file, and names its rule.
--   "BUG with HABIT"    The scenario about the bug does not pass. With the habit "plain", it fails and names the rule.
local M = {}

local MILESTONES <const> = {
  "m0_single_node", "m1_replication", "m2_elections", "m3_log_repair", "m4_reads", "m5_snapshots",
}

-- ---- habits ----

local CUTS <const> = { "unfinished ones", "is not elected", "milestone [45]" }
local STORM <const> = "in a storm" -- it has a cut only with some seeds
local ANY_CUTS <const> = { STORM, table.unpack(CUTS) }
local UNSEEN_FOLLOWERS <const> = "writes reach all nodes"
local UNSEEN_SNAPSHOT <const> = "from a snapshot"
local OF_KV_API <const> = { "a batch", "bad input", "redirects writes" }

-- Each habit is a list of switches, with these fields. The lists have patterns for the names of scenarios.
--   undecided  scenarios that may be undecided, because kvserver cannot cut the links, or cannot see something
--   bypasses   true: the cuts have no effect. A scenario with cuts must be undecided, and name the field `address`
--   skipped    scenarios that need something that the server does not claim
local HABITS <const> = {
  { "slow_elections" }, -- first, because its rows take longest
  { "plain" },

  { "own_port" },
  { "no_timeouts" },
  { "one_way" },
  { "short_connections" },
  { "short_connections", "no_timeouts" },
  { "short_connections", "one_way", undecided = ANY_CUTS }, -- a sender has gone before it can be found
  { "datagrams" },
  { "tells_address", undecided = ANY_CUTS, bypasses = true },
  { "tells_address", "short_connections", undecided = ANY_CUTS, bypasses = true },
  { "tells_address", "datagrams", undecided = ANY_CUTS, bypasses = true },
  { "tells_address_late", undecided = ANY_CUTS, bypasses = true },

  { "restless" },
  { "awkward_elections" },
  { "awkward_elections", "only_leader_reads", "no_first_entry", undecided = { UNSEEN_FOLLOWERS } },
  { "pre_vote" },
  { "check_quorum" },
  { "no_first_entry" },
  { "late_commit" },
  { "commit_with_entries", "stale_reads", skipped = { "milestone 4" } },

  { "only_leader_reads", undecided = { UNSEEN_FOLLOWERS } },
  { "forwards", undecided = { UNSEEN_FOLLOWERS }, skipped = OF_KV_API },
  { "forwards_directly", "own_port", undecided = { UNSEEN_FOLLOWERS, table.unpack(ANY_CUTS) }, skipped = OF_KV_API },
  { "stale_reads", skipped = { "milestone 4" } },
  { "no_deduplication", skipped = { "a repeated request", "recognizes a retry" } },

  { "no_status", undecided = { UNSEEN_SNAPSHOT } },
  { "no_status", "only_leader_reads", undecided = { UNSEEN_FOLLOWERS, UNSEEN_SNAPSHOT } },
  { "only_role", "capital_roles", undecided = { UNSEEN_SNAPSHOT } },
  { "state_roles" },
  { "hanging_status", undecided = { "milestone [2-5]", STORM } },
  { "cli", skipped = OF_KV_API },
}

-- ---- bugs ----

local MAJORITY <const> = "a leader acknowledges a write only when a majority has stored it"
local SNAPSHOT <const> = "a follower that lacks removed entries gets a snapshot, which replaces its keys"
local STALE <const> = "the description allows old values"
local NO_TABLE <const> = "the server has no table of requests"

-- Each bug is a switch, with these fields:
--   file, only  the file and a pattern for the name of the scenario about the bug
--   rule        a part of the rule that the failure names
--   without     switch -> why a habit with this switch removes the bug, or puts it out of reach
local BUGS <const> = {
  { "elects_once", file = "m2_elections", only = "a dead leader",
    rule = "a follower that hears no leader starts an election" },
  { "never_steps_down", file = "m2_elections", only = "a silent leader",
    rule = "a leader that sees a higher term becomes a follower",
    without = { check_quorum = "the leader steps down for another reason" } },
  { "acks_early", file = "m3_log_repair", only = "acknowledged writes survive", rule = MAJORITY },
  { "replicates_late", file = "m3_log_repair", only = "acknowledged writes survive", rule = MAJORITY },
  { "votes_blindly", file = "m3_log_repair", only = "is not elected",
    rule = "a node votes only for a candidate whose log is at least as up to date as its own" },
  { "ignores_previous_term", file = "m3_log_repair", only = "unfinished ones are replaced",
    rule = "a follower accepts entries only if its previous entry has the same index and term" },
  { "never_goes_back", file = "m3_log_repair", only = "unfinished ones are replaced",
    rule = "when a follower rejects entries, the leader goes back in its log" },
  { "only_leader_remembers", file = "m3_log_repair", only = "recognizes a retry",
    rule = "the state machine of each node remembers client_id and seq", without = { no_deduplication = NO_TABLE } },
  { "follower_reads_locally", file = "m4_reads", only = "is cut off",
    rule = "a follower answers a read only after it has applied the leader's commit index",
    without = { stale_reads = STALE, only_leader_reads = "a follower answers no reads" } },
  { "unconfirmed_reads", file = "m4_reads", only = "is cut off",
    rule = "before a leader answers a read, a majority must confirm that it still leads",
    without = { stale_reads = STALE } },
  { "early_reads", file = "m4_reads", only = "a new leader",
    rule = "a new leader answers reads only after it has committed an entry of its own term",
    without = { stale_reads = STALE } },
  { "snapshot_lacks_requests", file = "m5_snapshots", only = "from a snapshot",
    rule = "a snapshot has the table of client_id and seq", without = { no_deduplication = NO_TABLE } },
  { "snapshot_lacks_keys", file = "m5_snapshots", only = "from a snapshot", rule = SNAPSHOT },
  { "snapshot_keeps_keys", file = "m5_snapshots", only = "from a snapshot", rule = SNAPSHOT },
  { "acks_before_write", file = "faults", only = "a kill of a busy node",
    rule = "a node acknowledges a write only when its file has it",
    without = { cli = "a client's process needs more than 1 ms to end, so the node has written before each kill" } },
}

-- ---- rows ----

local function path_of(file)
  if file == "faults" then return "spec/external/raft/faults.lua" end
  return ("scenarios/milestones/%s.lua"):format(file)
end

local function switches_of(habit, bug)
  local list <const> = { bug and bug[1] }
  if habit[1] ~= "plain" then table.move(habit, 1, #habit, #list + 1, list) end
  return table.concat(list, ",")
end

local function removes(habit, bug)
  for _, switch in ipairs(habit) do
    if (bug.without or {})[switch] then return true end
  end
  return false
end

local function first_failure_row(bug)
  local paths <const> = {}
  for i, file in ipairs(MILESTONES) do
    paths[i] = path_of(file)
    if file == bug.file then return { name = bug[1] .. " first", switches = bug[1], paths = paths, rule = bug.rule } end
  end
  return nil
end

--- Returns all rows.
-- @treturn {table,...} each has `name`, `switches`, the `paths` of its files, and perhaps the pattern `only`. The row
-- of a correct server has its `habit`, and perhaps patterns in `must_not_pass`. The row of a bug has a `rule` if it
-- must fail
function M.all()
  local rows <const> = {}
  for _, bug in ipairs(BUGS) do rows[#rows + 1] = first_failure_row(bug) end
  for _, habit in ipairs(HABITS) do
    local name <const> = table.concat(habit, ",")
    for _, file in ipairs { "faults", table.unpack(MILESTONES) } do
      rows[#rows + 1] = {
        name = name .. " in " .. file, switches = switches_of(habit), paths = { path_of(file) }, habit = habit,
        must_not_pass = habit.bypasses and CUTS,
      }
    end
    for _, bug in ipairs(BUGS) do
      rows[#rows + 1] = not removes(habit, bug) and {
        name = bug[1] .. " with " .. name, switches = switches_of(habit, bug), paths = { path_of(bug.file) },
        only = bug.only, rule = name == "plain" and bug.rule or nil,
      } or nil
    end
  end
  return rows
end

--- Returns the row with a name.
-- @tparam string name
-- @treturn table
function M.find(name)
  for _, row in ipairs(M.all()) do
    if row.name == name then return row end
  end
  error("there is no row " .. name, 2)
end

return M
