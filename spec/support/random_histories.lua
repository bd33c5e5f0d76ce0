--- Records small random histories of a store that sometimes misbehaves, for the comparison of checks with models.
--
--     local history, calls = random_histories.new(random)
--
-- The clock seldom advances, so most calls and returns have equal times. `calls` has the same operations for the
-- models, in a form that owes nothing to the history: kind, key, value, expected, ttl_ms, saw, stale, outcome, `at` and
-- `until_at` (the times), and `from` and `to` (the numbers of the steps in which the call began and returned).
local histories = require "kvserver.scenario.history"
local operations = require "kvserver.scenario.history.operations"

local M = {}

local KINDS <const> = { "put", "put", "put", "cas", "cas", "delete" }

local function draw_call(random, number, reads_percent)
  local call <const> = { key = random.chance(90) and "x" or "y" }
  call.kind = random.chance(reads_percent) and "get" or random.pick(KINDS)
  call.stale = call.kind == "get" and random.chance(10)
  if call.kind == "put" or call.kind == "cas" then
    call.value = "v" .. (random.chance(80) and number or random.int(number))
  end
  call.ttl_ms = call.kind == "put" and random.chance(25) and random.pick { 2, 4, 1000 } or nil
  return call
end

-- Lets a call take effect, and sets its result.
local function execute(store, call)
  local old <const> = store[call.key]
  if call.kind == "get" then call.saw = old end
  if call.kind == "cas" then call.saw = old == call.expected end
  if call.kind == "delete" then call.saw = old ~= nil end
  if call.kind ~= "get" and (call.kind ~= "cas" or call.saw) then store[call.key] = call.value end
end

--- Returns a history of two to seven operations, and its calls. The history has a cluster for the reads of a check,
-- which it appends to `calls.final`, by key.
-- @tparam table random of spec.support.seeded
-- @treturn table
-- @treturn table
function M.new(random)
  local now, step, store <const>, calls <const>, running <const> = 0, 0, {}, { final = {} }, {}
  local cluster <const> = { world = { now = function() return now end } }
  local history <const> = histories.new(cluster)
  local function begin(call)
    step = step + 1
    local ops <const>, see <const> = operations.of {
      op = call.kind, key = call.key, value = call.value, expected = call.expected, ttl_ms = call.ttl_ms,
      read = call.stale and "stale" or nil,
    }
    ops[1].client, call.from, call.at = "c" .. step, step, now
    history:begin(ops[1])
    return function(outcome)
      step = step + 1
      if outcome == "ok" then see { ok = call.saw, value = call.saw, deleted = call.saw and 1 or 0 } end
      history:set_outcome(ops[1], outcome)
      call.outcome, call.to, call.until_at = outcome, step, now
    end
  end
  local count <const>, reads_percent <const>, clients <const> = random.int(2, 7), random.pick { 15, 50 }, random.int(3)
  while #calls < count or running[1] do
    if random.chance(15) then now = now + 1 end
    if calls[1] and random.chance(12) then -- a write is applied again, or a key is lost or expires
      local old <const> = random.pick(calls)
      store[old.key] = random.chance(70) and old.value or nil
    end
    local at <const> = random.int(clients)
    local one <const> = running[at]
    if not one and #calls < count then
      local call <const> = draw_call(random, #calls + 1, reads_percent)
      if call.kind == "cas" then call.expected = random.chance(70) and store[call.key] or (calls[1] or {}).value end
      calls[#calls + 1], running[#running + 1] = call, { call = call, finish = begin(call) }
    elseif one and not one.outcome then
      one.outcome = random.chance(80) and "ok" or random.pick { "unknown", "unknown", "fail" }
      local chance <const> = ({ ok = 100, unknown = 50, fail = 10 })[one.outcome]
      if random.chance(chance) then execute(store, one.call) end
      if one.call.kind == "cas" and random.chance(10) then execute(store, one.call) end -- a retry without a seq
    elseif one then
      table.remove(running, at).finish(one.outcome)
    end
  end
  local function get(_, key)
    local call <const> = { kind = "get", key = key, saw = store[key] }
    begin(call) "ok"
    calls.final[key] = call
    return { outcome = "ok", value = call.saw }
  end
  function cluster.client() return { get = get } end
  return history, calls
end

return M
