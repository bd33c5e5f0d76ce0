--- Typical bugs of a student's Raft. The milestones must find each of them in the world `external`, with and without a
-- status, and name the rule that is broken. A crash does not count.
--
-- The format is as in scenarios.lua. `scenario.server` is the description of the server, `scenario.env` configures it,
-- and `scenario.variant` tells the two runs apart.
local list = require "spec.mutants.list"

local CORE <const> = "src/raft/core/"

local function edits_of(name)
  for _, mutant in ipairs(list) do
    if mutant.name == name then return mutant.edits end
  end
  error("no bug is called " .. name)
end

-- ---- defences that a student's server lacks ----

-- Each mutant is plain Raft, as in the specification: it has no PreVote and no CheckQuorum, a node votes although it
-- hears a leader, and no digests of the states are compared, neither by the nodes nor through their status.
local PLAIN_RAFT <const> = {
  edits_of "no-pre-vote", edits_of "leader-never-steps-down",
  { { CORE .. "vote.c", "= vote->transfer && !vote->pre;", "= !vote->pre;" } },
  { { "src/raft/health/digests.c", "  if (theirs->index == 0 || ", "  if (theirs != NULL || " } },
  { { "src/httpapi/native/node.c", [[\"digest_version\":", KVSM]], [[\"unused\":", KVSM]] } },
}

-- A student's follower does not notice that its leader lacks committed entries. Ours would refuse such a leader.
local BELIEVES_LEADERS <const> = {
  { CORE .. "follower.c", "if (index == 0 || index > raft->commit_index) return false;", "return false;" },
}

-- A follower of kvserver keeps its committed entries, and reports them to a leader that lacks them. That leader would
-- ignore the reply or stop, and never commit.
local BELIEVES_FOLLOWERS <const> = {
  { CORE .. "replication.c", "  if (possible) advance(raft, peer, reply->match_index, reply->received_index);",
    "  (void)possible;\n  advance(raft, peer, raft_min(reply->match_index, raft->last_index),\n"
      .. "          raft_min(reply->received_index, raft->last_index));" },
  { CORE .. "replication.c", "peer->is_ahead = reply->received_index > raft->last_index;", "peer->is_ahead = false;" },
}

-- ---- bugs that list.lua lacks ----

local HALF_COMMITS <const> = {
  { CORE .. "leader.c", "? 0 : values[voters / 2];",
    "? 0 : values[voters / 2 - (value_of == match_index_of && voters > 1)];" },
}
local ONLY_LEADER_REMEMBERS <const> = {
  { "src/raft/applier.c", "  if (entry->command.len == 0) {\n",
    "  extern bool applies_as_leader;\n  applies_as_leader = context->core.role == RAFT_LEADER;\n"
      .. "  if (entry->command.len == 0) {\n" },
  { "src/kvsm/apply/kvsm_apply.c", "static bool apply_part(", "bool applies_as_leader;\n\nstatic bool apply_part(" },
  { "src/kvsm/apply/kvsm_apply.c", "  if (is_deduped) kvsm_remember(",
    "  if (is_deduped && applies_as_leader) kvsm_remember(" },
}
local FOLLOWER_READS_LOCALLY <const> = {
  { "src/raft/reads.c", "  if (stopped || !knows_leader) return STATUS_NO_LEADER;\n",
    "  wait->index = 0;\n"
      .. "  if (!stopped && context->core.role != RAFT_LEADER) return reads_queue_applied(reads, wait);\n"
      .. "  if (stopped) return STATUS_NO_LEADER;\n" },
}

local BUGS <const> = {
  {
    name = "commit-without-majority", file = "m3_log_repair", changes = { HALF_COMMITS },
    bug = "a leader commits an entry that n / 2 nodes have, instead of n / 2 + 1",
    rule = "a leader acknowledges a write only when a majority has stored it",
  },
  {
    name = "vote-ignores-log", file = "m3_log_repair",
    changes = { edits_of "log-not-compared", BELIEVES_FOLLOWERS, BELIEVES_LEADERS },
    bug = "a node votes without a look at the candidate's log",
    rule = "a node votes only for a candidate whose log is at least as up to date",
  },
  {
    name = "previous-entry-unchecked", file = "m3_log_repair",
    changes = { edits_of "no-consistency-check", BELIEVES_LEADERS },
    bug = "a follower does not compare the term of the previous entry",
    rule = "a follower accepts entries only if its previous entry has the same index and term",
  },
  {
    name = "retry-at-new-leader", file = "m3_log_repair", changes = { ONLY_LEADER_REMEMBERS },
    bug = "only the leader records client_id and seq, so the next leader applies a retry again",
    rule = "the state machine of each node remembers client_id and seq",
  },
  {
    name = "read-at-follower", file = "m4_reads", changes = { FOLLOWER_READS_LOCALLY },
    bug = "a follower answers reads from its own state, without ReadIndex",
    rule = "a follower answers a read only after it has applied the leader's commit index",
  },
  {
    name = "read-at-deposed-leader", file = "m4_reads", changes = { edits_of "reads-without-confirmation" },
    bug = "a leader answers reads without asking whether it still leads",
    rule = "before a leader answers a read, a majority must confirm that it still leads",
  },
  {
    name = "read-at-new-leader", file = "m4_reads", changes = { edits_of "reads-before-noop" },
    bug = "a new leader answers reads before it has committed an entry of its term",
    rule = "a new leader answers reads only after it has committed an entry of its own term",
  },
  {
    name = "snapshot-without-clients", file = "m5_snapshots", changes = { edits_of "sessions-not-restored" },
    bug = "a snapshot restores the keys, but not the table of client_id and seq",
    rule = "a snapshot has the table of client_id and seq",
    undecided = { ["no-status"] = "perhaps without a snapshot" }, -- only a status can show that one was sent
  },
}

local VARIANTS <const> = {
  { name = "status", env = { KVSERVER_SPEC_STATUS = "1" } },
  { name = "no-status", env = { KVSERVER_SPEC_STATUS = "0" } },
}

local mutants <const> = {}
for _, row in ipairs(BUGS) do
  local edits <const> = {}
  for _, changes in ipairs { PLAIN_RAFT, row.changes } do
    for _, change in ipairs(changes) do table.move(change, 1, #change, #edits + 1, edits) end
  end
  for _, variant in ipairs(VARIANTS) do
    mutants[#mutants + 1] = {
      name = ("milestone-%s-%s"):format(row.name, variant.name), seen = row.file, bug = row.bug, edits = edits,
      expect = { "broken rule: " .. row.rule },
      scenario = {
        file = "scenarios/milestones/" .. row.file .. ".lua", world = "external",
        server = "spec/support/external_kvserver.lua", env = variant.env, variant = variant.name,
        undecided = row.undecided and row.undecided[variant.name],
      },
    }
  end
end
return mutants
