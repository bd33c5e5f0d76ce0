--- Mistakes in the Lua code on which the verdict of a scenario rests. Each would give a false verdict, a wrong exit
-- code or a wrong history. The format is as in list.lua.
local LUA <const> = "lua/kvserver/lab/"
local SCENARIO <const> = LUA .. "scenario/"
local RUN <const> = SCENARIO .. "run/"

local mutants <const> = {}

-- `spec` is a path below spec/ without "_spec.lua", and `title` a part of the title of its test that must fail.
local function add(name, bug, spec, title, path, from, to)
  mutants[#mutants + 1] = {
    name = "verdict-" .. name, seen = "this project", bug = bug, edits = { { path, from, to } },
    spec = ("spec/%s_spec.lua"):format(spec), expect = { title },
  }
end

-- ---- checks ----

add("blind-delete-counts", "a delete that has seen nothing counts as a read",
  "scenario/every_check", "the history has no read",
  LUA .. "check.lua", 'op.kind ~= "put" and not op.saw_any', 'op.kind ~= "put"')

add("write-after-final-read", "a write that begins after the final read explains a lost write",
  "scenario/check_models", "agrees with its model",
  LUA .. "check.lua", "and not (read and histories.precedes(read, op))", "")

add("unknown-cas-no-write", "a cas with an unknown outcome cannot explain a final value",
  "scenario/check_models", "agrees with its model",
  LUA .. "check.lua", '(op.kind ~= "cas" or op.saw ~= false)', '(op.kind ~= "cas" or op.saw)')

add("scan-covers-after", "a scan after a key claims that this key is missing",
  "scenario/keys", "and a history that passes the checks, in ",
  LUA .. "check/plain.lua", [[(op.after or "") .. "\0"]], [[(op.after or "")]])

add("term-back-after-restart", "check.raft lets a term decrease in a restart",
  "scenario/safety", "reports a term that decreased, even after a restart",
  LUA .. "check/raft.lua", " or seen.synced_terms[node.id] or 0", " or 0")

add("unsynced-term-must-stay", "check.raft demands that a restart keeps a term that was not synced",
  "scenario/safety", "lets a restart lose the terms that were not synced",
  LUA .. "check/raft.lua", "if not status.term_unsynced then", "if true then")

add("learned-term-counts-as-synced", "a status shows a term as synced unless the node is storing a vote",
  "server/term_unsynced", "from a leader",
  "src/raft/health/status.c", "core->term_sync > core->synced", "core->is_storing_vote")

add("synced-term-counts-late", "a status shows a term as synced only after a later sync",
  "server/term_unsynced", "from a candidate",
  "src/raft/health/status.c", "core->term_sync > core->synced", "core->term_sync >= core->synced")

add("two-cas-same-value", "two cas can replace the same unique value",
  "scenario/check", "reports two concurrent cas that have both replaced the same value",
  LUA .. "check/repeats.lua", "      replaced_by[stay] = cas\n", "")

add("watch-value-ignored", "check.watches accepts an event with a wrong value",
  "scenario/check_models", "check.watches agrees with its model",
  LUA .. "check/watches.lua", "if not change or change.value ~= op.value then", "if not change then")

-- ---- histories ----

add("return-order-of-call", "operations that overlap within one moment count as ordered",
  "scenario/check_models", "agrees with its model",
  SCENARIO .. "history.lua", "op.return_order = #self", "op.return_order = op.id")

add("last-release-counts", "a key can end early only after the last release of a lease",
  "scenario/sequential_client", "lets a key end with the first of several releases",
  SCENARIO .. "history.lua", "self.first_release_at or self.cluster.world:now()", "self.cluster.world:now()")

add("partial-mdelete", "an mdelete that has found some keys is recorded as having found all",
  "scenario/keys", "and a history that passes the checks, in ",
  SCENARIO .. "history/operations.lua", "response.deleted == #ops or response.deleted == 0",
  "response.deleted <= #ops or response.deleted == 0")

add("check-reads-in-gaps", "the reads of a check count for the availability",
  "scenario/every_check", "at least two responses",
  SCENARIO .. "history/gaps.lua", " and not op.is_of_check then", " then")

add("unsure-async-fails", "an applied asynchronous write is recorded as failed if its retry fails",
  "scenario/client", "unknown if only the entry of its retry is replaced",
  SCENARIO .. "verbs/client.lua", 'return entry.unsure and "unknown" or "fail"', 'return "fail"')

add("load-answered-by-others", "a response to another client counts for a load",
  "scenario/idle", "is undecided if only another client has got a response",
  SCENARIO .. "verbs/load.lua", 'if self.names[op.client] and op.outcome == "ok" then', 'if op.outcome == "ok" then')

-- ---- results and conditions ----

add("poll-in-any-line", "a response in another line excuses a failed read that was taken for data",
  "scenario/source", 'while client:get("k").value ~= nil do end',
  SCENARIO .. "verbs/results.lua", "note.place == place and note.cluster == cluster", "note.cluster == cluster")

add("tested-failure-judged", "a later response excuses a failure that was taken for true",
  "scenario/source", 'if client:put("k", "v") then kv.mark "done" end',
  SCENARIO .. "verbs/results.lua", "if is_judged and not note.misread and not note.is_tested then",
  "if is_judged and not note.misread then")

add("assertion-of-any-task", "an assertion of another task proves a condition",
  "scenario/idle", "is not proven by the assertions of another task",
  RUN .. "assertions.lua", "(not wait.thread or wait.thread == coroutine.running()) and wait.f()", "wait.f()")

add("eventually-keeps-asserted", "kv.eventually counts the assertion of an earlier evaluation",
  "scenario/idle", "is not proven by an assertion that has failed in an earlier evaluation",
  RUN .. "conditions.lua", "    self.has_asserted = false\n", "")

add("doubt-not-sticky", "a harmless failed read erases the doubt about a condition",
  "scenario/idle", "stays undecided after a failed read has made it false",
  RUN .. "conditions.lua", "self.is_doubted or is_broken or is_tested", "is_broken or is_tested")

add("violation-needs-error", "a scenario that returns passes despite a violation in the simulator",
  "scenario/verdict", "is a violation in the simulator, even if no wait has raised it",
  RUN .. "verdict.lua", "if violation then --", "if violation and not ending.ok then --")

-- ---- tasks ----

add("later-failure-wins", "a second failure replaces the first one",
  "world/tasks", "is still the first one when code outside the tasks waits",
  LUA .. "world/tasks.lua", "  if self.failure then return end\n  self.failure = failure", "  self.failure = failure")

add("join-hides-error", "`join` returns normally after the task has failed",
  "world/tasks", "passes its results or its error to `join`",
  LUA .. "world/tasks.lua", "  if self.failure and results[1] then error(self.failure.why, 0) end\n", "")

add("recover-keeps-event", "the failure of a test also ends the waits of the next test",
  "world/tasks", "ends no wait after `recover`, but the next failure does",
  LUA .. "world/tasks.lua", "self.failure, self.failed = nil, task.event()", "self.failure = nil")

add("late-join-fails", "an error fails the scenario although its task was joined later",
  "scenario/own_lua", "has the handles of real tasks",
  LUA .. "world/host.lua", "if not handle.is_joined then return handle.failure end",
  "if handle.results then return handle.results[2] end")

add("unjoined-failure-stays", "an error that nobody has joined also fails the next test",
  "scenario/plain", "that nobody has joined on only one test",
  LUA .. "world/host.lua", "  local failed <const> = self.failed\n  self.failed = {}\n",
  "  local failed <const> = self.failed\n")

add("event-set-twice", "a second event:set replaces the values, such as a failure",
  "lua_vm/task", "gives them the values from the first call to event:set",
  "lua/kvserver/task.lua", "  if self.values then return end\n", "")

-- ---- the runner ----

add("chance-hides-doubt", "an idle nemesis hides a check without a result",
  "scenario/idle", "is undecided by chance if this seed has drawn no fault",
  RUN .. "execution.lua", "(not run.doubt or run.is_chance and not is_chance)", "not run.doubt")

add("inner-cluster-not-closed", "a scenario misses the failure of a cluster that it has left open",
  "scenario/execution", "fails if a task of its second cluster fails",
  RUN .. "execution.lua", "  M.close_rest()\n  if not self.by_hand", "  if not self.by_hand")

add("strict-hides-failure", "an undecided scenario hides the exit code of a failed one",
  "scenario/seed", "makes the exit code 3 if something is undecided and nothing has failed",
  RUN .. "runner.lua", "if counts.fail > 0 then return", "if counts.fail > 0 and counts.undecided == 0 then return")

add("crash-after-pass", "a seed passes although its process fails afterwards",
  "scenario/campaign", "fails if the process of a seed fails after its scenario has passed",
  RUN .. "search.lua", 'if not one or not ended.has_succeeded and one.verdict ~= "fail" then', "if not one then")

add("doubt-of-earlier-test", "the doubt of a failed test makes a later test pending",
  "scenario/busted_scenario", "gives its verdict to a test, wherever it is declared",
  RUN .. "busted.lua", "has_ended, doubt, strict_doubt = false, nil, nil", "has_ended, strict_doubt = false, nil")

add("signal-is-success", "a script with --seeds exits with 0 after a signal has ended a seed",
  "scenario/seed", "fails a script with kv.cluster if a signal ends its process",
  RUN .. "script_search.lua", 'if verdict == "fail" then return EXIT.FAILED', 'if verdict == "fail" then return 0')

add("early-exit-in-folder", "a file of a folder passes although it exits before its last scenario",
  "scenario/folder", "counts a file that does not load or that ends early as a failure",
  RUN .. "folder.lua", "if why or count > 0 and not ending then", "if why then")

-- ---- the user's Lua ----

add("verb-without-signature", "a verb takes any misspelt option",
  "lua_modules/declarations", "includes every verb of the scenarios",
  SCENARIO .. "verbs/signatures.lua", "  wait_leader = { options(WITHIN, { among = NODES }) },\n", "")

add("server-error-above-503", "an asserted 503 of c:connect passes",
  "scenario/own_lua", "leaves the scenario undecided if it is asserted and not read",
  SCENARIO .. "verbs/results.lua", "if status >= CLIENT_ERROR then", "if status > 503 then")

add("poll-not-excused", "a server error in an early attempt of kv.eventually leaves the run undecided",
  "scenario/own_lua", "does not count in an attempt of kv.eventually that has not held",
  RUN .. "conditions.lua", "then return excuse() end", "then return false end")

add("task-counts-as-success", "a test whose task has failed also counts as a success",
  "scenario/busted_tasks", "makes its test an error, and no other test",
  RUN .. "busted_tasks.lua", 'if is_in_test then event[4] = "error" end', "")

add("task-judged-early", "a failed task is an error although a later test joins it",
  "scenario/busted_tasks", "is no error if the test, a hook or a later test joins it",
  RUN .. "busted_tasks.lua", "(is_last or is_decided(held[1].failures))", "true")

return mutants
