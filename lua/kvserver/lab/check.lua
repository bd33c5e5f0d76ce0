--- Checks for scenarios. A check that fails ends the scenario with an explanation. A check that finds nothing to look
-- at makes the scenario undecided. If a check returns, its result is true for `assert` and for conditions.
--
--     local check = require "kvserver.check"
--     kv.always("raft safety", check.raft(c))
--     check.linearizable(load.history)
local agreement = require "kvserver.check.agreement"
local failure = require "kvserver.world.failure"
local gaps = require "kvserver.scenario.history.gaps"
local histories = require "kvserver.scenario.history"
local linear = require "kvserver.linear"
local plain = require "kvserver.check.plain"
local raft = require "kvserver.check.raft"
local repeats = require "kvserver.check.repeats"
local execution = require "kvserver.scenario.run.execution"
local signature = require "kvserver.base.signature"
local texts = require "kvserver.base.texts"
local verbs = require "kvserver.scenario.verbs.signatures"
local watches = require "kvserver.check.watches"

local M = {}

local MAX_GAP <const> = "2s"
local SAME_STATE_WITHIN <const> = "30s"
local WATCHERS_WITHIN_MS <const> = 10000

local function fail(text, ...)
  failure.raise { failed = text:format(...) }
end

local GUARANTEES <const> = {
  linearizability = "Each key behaves as if every operation took effect at one moment between call and response.",
  ["exactly once"] = "A write takes effect at most once, although its client may have sent it several times.",
  ["acknowledged writes"] = "An acknowledged write is never lost.",
  watch = "A watcher gets each change once, in the order of the log.",
  availability = "The clients never wait longer than max_gap for the next response.",
  ["same state"] = "Nodes that have applied the same entries are in the same state.",
}

-- Fails the scenario because `operations` violate the guarantee named `rule`. The report marks these operations.
local function refuse(rule, operations, text, ...)
  local ids <const> = {}
  for _, op in pairs(operations) do ids[#ids + 1] = op.id end
  failure.raise {
    failed = text:format(...), kind = "proven", rule = rule, guarantee = GUARANTEES[rule], operations = ids,
  }
end

local function passed(text, ...)
  execution.passed(text, ...)
  return true
end

local function undecided(name, text, ...)
  execution.undecided(("check.%s: %s"):format(name, text:format(...)))
  return true
end

-- ---- histories ----

local US_PER_MS <const> = 1000

local function us(ms)
  return ms and ms * US_PER_MS // 1 | 0
end

-- Converts the operations of a history to the format of kvserver.linear, and omits stale reads. In each converted
-- operation, the field `original` is the operation of the history. If it is unknown whether a deleted key existed, the
-- delete becomes a put of nil.
local function registers(list)
  local ops <const>, leases <const> = {}, {}
  for i, op in ipairs(list) do
    if op.kind == "expire" then leases[op.follows] = i end
  end
  for _, op in ipairs(list) do
    if not op.stale then
      ops[#ops + 1] = {
        kind = op.saw_any and "put" or op.kind, key = op.key, client = op.client, value = op.value,
        expected = op.expected, saw = op.saw, outcome = op.outcome, called = us(op.called), returned = us(op.returned),
        call_order = op.call_order, return_order = op.return_order, original = op.original or op,
        lease = leases[op.follows or op.original or op],
      }
    end
  end
  return ops
end

-- Returns the operation that wrote a value, or nil. The clients of a load never write the same value twice.
local function writer_of(history, key, value)
  for _, op in ipairs(history) do
    if value and op.key == key and op.value == value and op.outcome ~= "fail" then return op end
  end
  return nil
end

local function values_text(states, count)
  local list = {}
  for i = 1, count do list[i] = states[i] == nil and "nothing" or tostring(states[i]) end
  return table.concat(list, " or ")
end

local function explain_register(history, report)
  local op <const> = report.op.original
  local around = { op }
  local lines = {
    ("not linearizable: no order of the operations on %s explains the result of this operation:"):format(op.key),
    "  " .. histories.sentence(op),
    ("  during this operation, the value of %s could only be %s"):format(op.key,
      values_text(report.states, report.count)),
  }
  around[#around + 1] = op.kind == "get" and writer_of(history, op.key, op.saw) or nil
  if op.kind == "get" and op.saw then
    local writer <const> = writer_of(history, op.key, op.saw)
    lines[#lines + 1] = writer and "  the returned value was written by " .. histories.sentence(writer)
      or "  no operation wrote the returned value"
  end
  for i = 1, report.count do
    local writer <const> = writer_of(history, op.key, report.states[i])
    if writer then
      lines[#lines + 1] = ("  %s was written by %s"):format(report.states[i], histories.sentence(writer))
      around[#around + 1] = writer
    end
  end
  lines[#lines + 1] = histories.draw(history, around)
  return around, table.concat(lines, "\n")
end

-- Returns how many operations of the history are in a simplified one, and whether one of them has seen a key. Writes
-- alone fit every order.
local function count_checked(list)
  local count, is_counted <const>, has_seen = 0, {}, false
  for _, op in ipairs(list) do
    if not op.stale and not op.follows and (op.outcome == "ok" or op.kind ~= "get") then
      has_seen = has_seen or op.outcome == "ok" and op.kind ~= "put" and not op.saw_any
      count, is_counted[op.id or op] = count + (is_counted[op.id or op] and 0 or 1), true
    end
  end
  return count, has_seen
end

-- Tells why a history has no result that a check can use.
local function why_blind(history)
  if not history[1] then return "the history is empty" end
  local reads, answered, stale = 0, 0, 0
  for _, op in ipairs(history) do
    if op.kind == "get" then
      reads, answered = reads + 1, answered + (op.outcome == "ok" and 1 or 0)
      stale = stale + (op.outcome == "ok" and op.stale and 1 or 0)
    end
  end
  return reads == 0 and "the history has no read" or answered == 0 and "no read got a response"
    or stale == answered and "all reads are stale, and the check ignores such reads; assert their values instead"
    or "no read is about a key that the check can judge"
end

-- Returns whether a request of the history covers several keys. The checks do not see whether it was atomic.
local function has_several_keys(history)
  local key_of <const> = {} -- a batch -> one of its keys
  for _, op in ipairs(history) do
    if op.is_prefix or op.has_other_keys then return true end
    if op.batch and op.key then
      if (key_of[op.batch] or op.key) ~= op.key then return true end
      key_of[op.batch] = op.key
    end
  end
  return false
end

--- Checks that each key behaves as if every operation took effect at one moment between its call and its return
-- (Herlihy and Wing, 1990). Ignores stale reads. Needs at least one read, cas or delete with a result. It does not
-- check that a request with several keys is atomic; its line then ends with "key by key". Use c:invariant, or assert
-- the values of a read. The scenario is undecided if the search exceeds a fixed amount of work. This can happen if more
-- than about 15 acknowledged writes to one key overlap; use more keys, or fewer clients.
-- @verb check.linearizable(history)
-- @tparam table history the field `history` of a load or a cluster
function M.linearizable(history)
  local list <const> = plain.of(history)
  local verdict, _, report = linear.check(registers(list))
  if verdict == "fail" then
    local operations <const>, why = explain_register(history, report)
    refuse("linearizability", operations, "%s", why)
  end
  if verdict == "undecided" then
    execution.undecided "the history is too complex to be checked in time"
    return true
  end
  local count <const>, has_seen <const> = count_checked(list)
  if not has_seen then return undecided("linearizable", "%s", why_blind(history)) end
  local stale = 0
  for _, op in ipairs(history) do stale = stale + (op.stale and 1 or 0) end
  return passed("%d operations are linearizable%s%s%s", count,
    count < #history and (", and %d are left out"):format(#history - count) or "",
    stale > 0 and ("; the check ignores the stale reads (%d)"):format(stale) or "",
    has_several_keys(history) and "; checked key by key" or "")
end

--- Checks that no write took effect twice: no read returns a value that was already overwritten, and no read returns
-- the new value of a refused cas. Ignores values that several operations wrote to a key; c:load has no such values.
-- Needs a read of a key that has such a unique value.
-- @verb check.exactly_once(history)
-- @tparam table history
function M.exactly_once(history)
  local list <const> = plain.of(history)
  local found <const>, is_checked <const>, has_read <const> = repeats.find(list)
  if found then
    local lines <const> = {}
    for i, op in ipairs(found.operations) do
      lines[i] = ("  %s: %s\n"):format(op.kind == "get" and "read" or "write", histories.sentence(op))
    end
    refuse("exactly once", found.operations, "a write took effect twice: %s\n%s%s", found.why, table.concat(lines),
      histories.draw(list, found.operations))
  end
  if is_checked then return passed "no write took effect twice" end
  return undecided("exactly_once", "%s", has_read and "no key that was read has a value that was written only once"
    or why_blind(history))
end

-- Returns the sorted keys, and a table that maps each key to all writes that may have taken effect.
local function writes_by_key(history)
  local by_key, keys = {}, {}
  for _, op in ipairs(history) do
    local writes <const> = op.kind ~= "get" and op.kind ~= "add" and (op.kind ~= "cas" or op.saw ~= false)
    if writes and op.outcome ~= "fail" then
      if not by_key[op.key] then
        keys[#keys + 1] = op.key
        by_key[op.key] = {}
      end
      table.insert(by_key[op.key], op)
    end
  end
  table.sort(keys)
  return keys, by_key
end

local function newest_acknowledged(writes)
  local newest
  for _, op in ipairs(writes) do
    if op.outcome == "ok" and (not newest or histories.is_called_first(newest, op)) then newest = op end
  end
  return newest
end

-- Returns a write that explains the value that `read` has found, and that need not precede the write `newest`; or nil.
-- A key can expire only while the put that made it expire is the last one, or while a session holds it.
local function last_writer(writes, newest, value, read)
  local found
  for _, op in ipairs(writes) do
    local cause <const> = op.kind == "expire" and op.follows or op
    local could_be_last <const> = (cause.outcome == "unknown" or not histories.precedes(cause, newest))
      and not (read and histories.precedes(read, op))
    if (op.kind ~= "delete" and op.value or nil) == value and could_be_last and not (found and op.follows) then
      found = op
    end
  end
  return found
end

local function final_value(reader, key)
  local response <const> = reader:get(key)
  if response.outcome ~= "ok" then
    failure.raise {
      failed = ("the final value of %s cannot be read: %s; the cluster must be available for this check"):format(key,
        tostring(response.err_code)),
      kind = "late",
    }
  end
  return response.value
end

-- Returns the keys whose final value can contradict the history. An outage leaves many keys with nothing but writes of
-- unknown outcome, which may be present or missing. Any other key is read: if a read has shown such a write, or if a
-- write was refused, the other checks judge the final read.
local function keys_to_read(history, keys)
  local has_outcome <const>, chosen <const> = {}, {}
  for _, op in ipairs(history) do
    if op.outcome == "ok" or op.outcome == "fail" and op.kind ~= "get" then has_outcome[op.key] = true end
  end
  for _, key in ipairs(keys) do
    if has_outcome[key] then chosen[#chosen + 1] = key end
  end
  chosen[1] = chosen[1] or keys[1] -- a cluster that answers nothing must still fail the check
  return chosen
end

--- Checks that the current value of each key comes from its last acknowledged write, or from a later write. Needs an
-- acknowledged write that has not expired. A later write hides the loss of an earlier one, so use many keys.
-- @verb check.no_acked_write_lost(history)
-- @tparam table history
function M.no_acked_write_lost(history)
  local list <const> = plain.of(history)
  local written <const>, before <const> = writes_by_key(list)
  local keys <const> = keys_to_read(list, written)
  local newest <const>, final <const>, reads <const>, count = {}, {}, {}, 0
  for _, key in ipairs(keys) do newest[key] = newest_acknowledged(before[key]) end
  local reader <const> = keys[1] and history.cluster:client { id = false, timeout = "10s", read = "readindex" }
  for _, key in ipairs(keys) do
    reader.is_of_check = true
    final[key] = final_value(reader, key)
    reads[key] = history.latest and history.latest[coroutine.running()]
  end
  history = plain.of(history, true) -- clients can have written during the reads
  local _, writes <const> = writes_by_key(history)
  for _, key in ipairs(keys) do
    local lost <const> = writes[key] and newest[key]
    local writer <const> = lost and last_writer(writes[key], lost, final[key], reads[key])
    if lost and not writer then
      local there <const> = writer_of(history, key, final[key])
      refuse("acknowledged writes", { lost, there },
        "an acknowledged write is lost: the final value of %s is %s\n  lost: %s\n%s%s", key, final[key] or "nothing",
        histories.sentence(lost), there and "  found: " .. histories.sentence(there) .. "\n" or "",
        histories.draw(history, { lost, there }))
    end
    if writer and not writer.follows then count = count + 1 end
  end
  if count == 0 then
    return undecided("no_acked_write_lost", "no key that the check can judge has an acknowledged write that must last")
  end
  return passed("no acknowledged write to the %d keys is lost, as far as their final values show", count)
end

-- Waits until the watchers have the last acknowledged write. Returns a watcher that lacks it, and the write's index.
local function await_watchers(history)
  local cluster <const> = history.cluster
  for _, watcher in ipairs(history.watchers or {}) do
    local goal <const> = math.min(watcher.goal, watches.last_index(history, watcher.prefix))
    local function has_goal() return watcher.position >= goal or watcher.task.is_killed end
    if not (has_goal() or cluster.world:wait_until(has_goal, WATCHERS_WITHIN_MS + cluster.slack_ms)) then
      return watcher, goal
    end
  end
end

--- Checks that each watcher of c:load got each event once, in the order of the log, and missed no acknowledged write.
-- Waits up to 10 s for the watchers to get the last write.
-- @verb check.watches(history)
-- @tparam table history
function M.watches(history)
  local late <const>, goal <const> = await_watchers(history)
  local events, compared = 0, 0
  for _, watch in ipairs(history.watches or {}) do
    local count <const>, why, op = watches.compare(history, watch)
    if not count then refuse("watch", { op }, "%s", why) end
    events, compared = events + #watch.events, compared + count
  end
  if events == 0 then fail "watches: expected a history with events; start the load with the option watchers" end
  if late then
    return undecided("watches", "a watcher has the changes only up to index %d, but index %d was acknowledged",
      late.position, goal)
  end
  if compared == 0 then return undecided("watches", "no event belongs to an acknowledged write of the history") end
  return passed("the watchers got %d events, and missed no write", events)
end

--- Checks that the clients never wait longer than max_gap for the next response. Time without a request does not
-- count. The scenario is undecided if such a time is longer than max_gap, and follows a failure or hides an election.
-- @verb check.availability(history, {max_gap="2s"})
-- @tparam table history
-- @tparam table options max_gap, kind (such as "put": ignores all other operations)
-- @treturn number the longest wait in milliseconds
function M.availability(history, options)
  local run <const> = execution.current()
  options = options or {}
  local max_gap <const> = options.max_gap or MAX_GAP
  local limit <const> = texts.ms(max_gap) + (run and run.cluster.slack_ms or 0)
  local longest, since, blind = 0, nil, nil
  local responses <const> = gaps.each(history, options.kind, function(from, began, pause, to)
    local waited <const> = to - began - (pause > limit and pause or 0)
    if waited > longest then longest, since = waited, began end
    if pause > limit then blind = blind or ("for %.0f ms after a request had failed"):format(pause) end
    for _, at in ipairs(began - from > limit and history.cluster and history.cluster.elections or {}) do
      if at > from and at <= began then blind = blind or ("during the election before %.1f ms"):format(at) end
    end
  end)
  if longest > limit then
    failure.raise {
      failed = ("no client received a response for %.0f ms, from %.1f ms on; expected at most %s between two responses")
        :format(longest, since, max_gap),
      kind = "late", rule = "availability", guarantee = GUARANTEES.availability, from = since, to = since + longest,
    }
  end
  if responses < 2 then fail "availability: expected a history with at least two responses" end
  if blind then
    undecided("availability", "no client sent a request %s", blind)
  else
    passed("the longest time without a response was %.0f ms", longest)
  end
  return longest
end

-- ---- clusters ----

-- Returns the index and state digest of each running member if all have applied the same index; otherwise nil.
local function settled(cluster)
  local list = {}
  for _, node in ipairs(cluster:member_nodes()) do
    local status <const> = node:status()
    if node:state() == "up" and not status then return nil end
    if status then
      list[#list + 1] = { node = node, index = status.last_applied, digest = status.state_digest,
        version = status.digest_version }
    end
    if status and status.last_applied ~= list[1].index then return nil end
  end
  return #list > 0 and list or nil
end

local function same_keys(cluster, within)
  local nodes <const>, keys <const> = {}, agreement.keys_of(cluster.history)
  for _, node in ipairs(cluster.list) do nodes[#nodes + 1] = node:state() == "up" and node or nil end
  local can <const>, why <const> = cluster:can "local_reads"
  if not can then return undecided("same_state", "the server has no digests, and %s", why) end
  if not nodes[2] then return undecided("same_state", "fewer than two nodes run, so there is nothing to compare") end
  if not keys[1] then return undecided("same_state", "the server has no digests, and the history has no write") end
  agreement.await(cluster, nodes, keys, within)
  return passed("%d nodes have the same values for the %d keys of the history", #nodes, #keys)
end

local function has_digests(cluster)
  if not cluster.is_other_server then return true end
  for _, status in pairs(cluster:status()) do
    if rawget(status, "state_digest") then return true end
  end
  return false
end

--- Checks that all running members reach the same index, and have the same state at this index. No client may write
-- during this check. Needs two running members. For another server, compares the keys of the history at each node.
-- @verb check.same_state(c, {within="30s"})
function M.same_state(cluster, options)
  local within <const> = options and options.within or SAME_STATE_WITHIN
  if not has_digests(cluster) then return same_keys(cluster, within) end
  local list
  cluster:await(within, function() return "the nodes have not reached the same index" end, function()
    list = settled(cluster)
    return list
  end)
  local count = 0 -- of the nodes that were compared with another one
  for _, one in ipairs(list) do
    local is_compared = false
    for _, other in ipairs(list) do
      if raft.differ(one, other) then
        refuse("same state", {}, "%s and %s have applied the same %d entries, but are in different states: %s and %s",
          one.node.id, other.node.id, one.index, one.digest, other.digest)
      end
      is_compared = is_compared or other ~= one and other.version == one.version
    end
    count = count + (is_compared and 1 or 0)
  end
  if count == 0 then
    return undecided("same_state", "%s", list[2] and "the nodes compute their digests in different versions"
      or ("only %s runs, so there is nothing to compare"):format(list[1].node.id))
  end
  return passed("%d nodes are in the same state, at index %d", count, list[1].index)
end

--- Returns a condition for kv.always that checks the guarantees of Raft. With real nodes, the condition only samples
-- their status. The simulator checks the following guarantees after every event. A term has at most one leader. A
-- leader only appends to its log, and has all committed entries. The logs match. An index has only one command. No
-- index decreases. Votes and acknowledgements are durable. Acknowledged writes are kept, and are applied once. If
-- nobody calls the condition, the scenario checks it by itself. Another server must show its terms. With the option
-- `memory`, the condition compares only the statuses since the last start of any node.
-- @verb check.raft(c)
-- @treturn function
function M.raft(cluster)
  local condition <const> = raft.condition(cluster)
  cluster.uncalled_check = condition
  if cluster.run then
    cluster.run:watch_once("raft safety", function()
      if not cluster.uncalled_check then return true end
      return cluster.uncalled_check()
    end)
  end
  return function()
    if cluster.uncalled_check == condition then cluster.uncalled_check = nil end
    return condition()
  end
end

signature.functions(M, "check.", verbs.check)

return M
