--- Mistakes in the code that judges other servers: the world `external`, its descriptions, and the milestones. Each
-- would give a false verdict, or a misleading message.
--
-- The format is as in list.lua. An edit can also change a file in scenarios/.
local LUA <const> = "lua/kvserver/lab/"
local WORLD <const> = LUA .. "world/external.lua"
local PARTS <const> = LUA .. "world/external/"
local MILESTONES <const> = "scenarios/milestones/"

local mutants <const> = {}

-- `spec` is the name of a file in spec/external, and `title` a part of the title of its test that must fail.
local function add(name, bug, spec, title, edit)
  mutants[#mutants + 1] = {
    name = "external-" .. name, seen = "this project", bug = bug, edits = { edit },
    spec = ("spec/external/%s_spec.lua"):format(spec), expect = { title },
  }
end

-- ---- the table of doubts ----

for _, row in ipairs {
  { "bypass", "a connection past the relays" }, { "no_link", "unused relays" }, { "trouble", "a failed fault" },
  { "many_lost_messages", "11 lost messages" }, { "lost_messages", "a lost message" },
  { "hidden_status", "a hidden status" }, { "stall", "a stall" }, { "lost_files", "lost files" },
  { "idle_cut", "a power cut that could take nothing" }, { "slow_copies", "slow copies" },
  { "interrupted_sync", "an interrupted sync" },
} do
  add("doubt-" .. row[1], ("the doubt %s makes no run undecided"):format(row[1]), "doubts", row[2],
    { PARTS .. "diagnosis.lua", ("  { %s, "):format(row[1]), "  { function() end, " })
end

add("doubt-no_retry", "a write that cannot be retried fails the run",
  "verdicts", "leaves the run undecided if c.kv cannot retry it",
  { PARTS .. "diagnosis.lua", "  { no_retry, ", "  { function() end, " })

-- ---- links ----

add("cut-is-no-fault", "without a status, the last write names the leader even after a cut",
  "verdicts", "is not guessed after a cut",
  { WORLD, "    self.bypass:update()\n    self.faults_count = self.faults_count + 1\n", "    self.bypass:update()\n" })

add("restarted-node-sends-nothing", "a message of an unknown sender cannot have come from a node that was restarted",
  "doubts", "can come from a node that was restarted",
  { PARTS .. "relays.lua", "function Relays:launch(id)\n  self.senders[id] = true\n", "function Relays:launch(id)\n" })

add("one-look-per-cut", "the world looks for connections past the relays only at the beginning of a cut",
  "doubts", "are seen if they connect late in a cut",
  { PARTS .. "bypass.lua", "if not self.timer:is_closing() then self:update() end", "" })

add("ipv6-socket-differs", "the two ends of a connection do not match if one is a socket of IPv6",
  "faults", "has the same text for an address of IPv4 in a socket of IPv6",
  { LUA .. "world/socket_owners.lua", "here:sub(-#ANY_ADDRESS), there:sub(-#ANY_ADDRESS)", "here, there" })
mutants[#mutants].luck = "the machine must have IPv6"

add("reply-passes-cut", "a cut does not stop a datagram to a port that the description does not name",
  "faults", "passes on datagrams from any socket of a node",
  { PARTS .. "datagrams.lua", "receiver.id or links.GONE", "receiver.id" })

add("no-look-without-cut", "a failure without a cut does not name a connection past the relays",
  "doubts", "are named beside a failure without a cut",
  { PARTS .. "bypass.lua", "if has_failed and self.world.ids[2] then", "if false then" })

add("late-list-is-empty", "a list of the sockets that comes too late shows that no node talks past the relays",
  "doubts", "cannot be ruled out if the kernel does not list its sockets in time",
  { PARTS .. "bypass.lua", 'self.world.trouble = self.world.trouble or "the kernel', 'local _ = "the kernel' })

-- ---- statuses and leaders ----

add("status-missing-for-ever", "a status that was missing once excuses each later failure",
  "doubts", "excuses no later assertion if it has answered again",
  { PARTS .. "statuses.lua", "self.misses[id].is_over = true", "self.misses[id].is_over = false" })

add("wait-has-no-end", "a status that was missing at the end of a wait does not excuse the wait",
  "doubts", "leaves a wait undecided if it was missing at the end of this wait",
  { LUA .. "world/failure.lua", "{ kind = details.kind, at_ms = details.at_ms }", "{ kind = details.kind }" })

add("half-is-majority", "a leader that reaches half of the nodes counts as working",
  "verdicts", "cannot commit with half of the nodes",
  { PARTS .. "leaders.lua", "count > #world.ids // 2", "count >= #world.ids / 2" })

add("raft-unchecked", "check.raft accepts two leaders of one term",
  "verdicts", "finds two leaders of one term",
  { LUA .. "check/raft.lua", "cluster.is_other_server and check_terms or check_all",
    "cluster.is_other_server and function() end or check_all" })

-- ---- requests ----

add("second-refusal-has-no-effect", "a write counts as not applied if its node refuses its second request",
  "verdicts", "has an unknown outcome if the node refuses its second request",
  { PARTS .. "requests.lua", 'kind == "connect" and is_first', 'kind == "connect"' })

add("error-acknowledges", 'the status 200 with "ok": false acknowledges a write',
  "verdicts", "takes no error with the status 200 for an acknowledgement",
  { LUA .. "servers/kv.lua", ' or fields.ok == false then return failure(response) end\n  return "ok"',
    ' then return failure(response) end\n  return "ok"' })

add("no-catch-up", "a current read at a server with stale reads does not wait until the node shows a new write",
  "verdicts", "waits until the node shows a new write",
  { PARTS .. "requests.lua", "or 0) >= written.number", "or 0) >= 0" })

-- ---- descriptions and processes ----

add("env-ignored", "a node does not get the `env` of its description",
  "verdicts", "gives the nodes its `env`",
  { WORLD, "{ ENVIRONMENT, server.env or {} }", "{ ENVIRONMENT }" })

add("client-without-env", "a command-line client does not get the `env` of its description",
  "cli", "passes words without a shell",
  { PARTS .. "cli.lua", "run(words, stdin, self.world.env, ", "run(words, stdin, {}, " })

add("slack-ignored", "a wait does not get the `slack` of the description",
  "verdicts", "and each wait its `slack`",
  { LUA .. "scenario/verbs/cluster.lua", 'ms + texts.ms(own, "0s")', "ms" })

add("sigterm-unchecked", "n:stop succeeds although the server ignores SIGTERM",
  "verdicts", "fails if the server ignores SIGTERM",
  { WORLD, "  if not has_ended then\n", "  if false then\n" })

add("log-without-end", "the log of a node has no limit",
  "faults", "ends with a note after 256 MiB",
  { WORLD, "if not bytes or program.log_bytes > LOG_BYTES_MAX then", "if not bytes then" })

add("fault-follows-status", "a kill always finds the node right after its status",
  "faults", "lets time pass after the last status",
  { WORLD, "if has_other_clients and not", "if false and not" })

-- ---- milestones ----

add("stuck-leader-unnamed", "a leader that applies nothing is blamed for the rule of the current step",
  "steps", "blames a leader that does not apply its writes",
  { MILESTONES .. "lib/steps.lua", "test.is_leader_stuck and APPLY or rule", "rule" })

add("election-unwatched", "milestone 3 misses a wrong election that only the status shows",
  "steps", "fails if only the status shows that a node without a write has won",
  { MILESTONES .. "m3_log_repair.lua", "~= term + 1 then return end", "~= term + 2 then return end" })

add("idle-rounds-count", "milestone 4 ends although no round has hidden a commit from the followers",
  "steps", "goes on until a leader has acknowledged a write whose commit the followers cannot know of",
  { MILESTONES .. "m4_reads.lua", " and test.sure_count >= SURE_ROUNDS then", " then" })

add("slow-follower-fails", "milestone 5 fails a follower that catches up slowly, without a snapshot",
  "steps", "waits a minute for a follower that does not catch up",
  { MILESTONES .. "m5_snapshots.lua", 'if had_snapshot or why.kind ~= "late" then', "if true then" })

add("late-write-is-proven", "a value that a write with an unknown outcome explains fails a milestone",
  "steps", "is undecided if a write with an unknown outcome overwrites a later one",
  { MILESTONES .. "lib/steps.lua", 'if result.outcome == "unknown" then self.unsure', "if false then self.unsure" })

add("repeated-delete-is-counted", "milestone 0 expects a repeated DELETE to find its key",
  "steps", "does not judge the count of a DELETE whose first attempt may have been applied",
  { MILESTONES .. "lib/steps.lua", 'is_first and tried.outcome ~= "unknown"', 'is_first and tried.outcome ~= "fail"' })

add("unseen-followers-pass", "milestone 1 passes although it has not seen the keys of the followers",
  "steps", "is undecided if the followers answer no reads",
  { MILESTONES .. "m1_replication.lua", "if not test.sees_followers then", "if test.sees_followers == nil then" })

add("write-past-relays-is-proven", "milestone 3 fails a leader that has reached its majority past the relays",
  "steps", "is undecided if a leader that is cut off reaches its majority past the relays",
  { MILESTONES .. "m3_log_repair.lua", '"cut_off", result.node', '"proven", result.node' })

add("one-snapshot-passes", "milestone 5 passes although only the sender or the receiver shows a snapshot",
  "steps", "is undecided if only one of the two nodes shows a snapshot",
  { MILESTONES .. "m5_snapshots.lua", "had_snapshot and has_snapshot(away)", "had_snapshot or has_snapshot(away)" })

return mutants
