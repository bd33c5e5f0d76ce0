--- Checks whether a history of operations on keys is linearizable.
--
--     local linear = require "kvserver.linear"
--     local verdict, why = linear.check {
--       { client = "a", kind = "put", key = "k", value = "1", outcome = "ok", called = 0, returned = 10 },
--       { client = "b", kind = "get", key = "k", saw = nil, outcome = "ok", called = 20, returned = 30 },
--     }
--     --> "fail", "get of k by b, called at 20, returned at 30, saw nothing; it could have seen 1"
--
-- Fields of an operation:
--
--   kind              "get", "put", "cas", "delete" or "expire"
--   lease             optional, from 1 on: an "expire" deletes the key if its last write had the same number
--   client, key       the client that sent the operation, and the key that it uses; both can have any type
--   value             the new value of a put or cas
--   expected          the expected value of a cas; nil means no value
--   saw               for a get, the value that it returned; for a cas or delete, whether it changed the key
--   outcome           "ok", "fail" (never took effect) or "unknown" (may take effect at any later time, or never)
--   called, returned  the start and end time. Operation A precedes operation B if A returned before B was called
--   call_order, return_order  optional, from 1 on: at equal times, A precedes B if A.return_order < B.call_order
local sim = require "kvserver.sim"

local M = {}

-- Returns a function that assigns a number to each distinct value, and a list that maps these numbers back to the
-- values. The numbers start at 1; nil has the number 0.
local function numbering()
  local numbers, things = {}, {}
  return function(thing)
    if thing == nil then return 0 end
    if not numbers[thing] then
      things[#things + 1] = thing
      numbers[thing] = #things
    end
    return numbers[thing]
  end, things
end

local function as_numbers(history)
  local key_number = numbering()
  local value_number, values = numbering()
  local ops = {}
  for i, op in ipairs(history) do
    local saw = op.saw
    if op.kind == "get" then saw = value_number(saw) else saw = saw and 1 or 0 end
    ops[i] = {
      key = key_number(op.key), kind = op.kind, outcome = op.outcome, value = value_number(op.value),
      expected = value_number(op.expected), saw = saw, called = op.called, returned = op.returned,
      call_order = op.call_order, return_order = op.return_order, lease = op.lease,
    }
  end
  return ops, values
end

local function shown(value)
  return value == nil and "nothing" or tostring(value)
end

local function what_it_saw(op)
  if op.kind == "get" then return "saw " .. shown(op.saw) end
  if op.kind == "delete" then return op.saw and "found a value" or "found no value" end
  if op.kind == "cas" then
    return ("%s %s"):format(op.saw and "found" or "did not find", shown(op.expected))
  end
  return "wrote " .. shown(op.value)
end

--- Describes an operation whose result is impossible in a linearizable history.
-- @tparam table op
-- @tparam table states the values that the key could have had, at the indexes 1 to `count`; nil means no value
-- @tparam integer count
-- @treturn string
function M.explain(op, states, count)
  local could = {}
  for i = 1, count do could[i] = shown(states[i]) end
  return ("%s of %s by %s, called at %s, returned at %s, %s; it could have seen %s"):format(
    op.kind, shown(op.key), shown(op.client), op.called, shown(op.returned), what_it_saw(op),
    table.concat(could, " or "))
end

--- Searches for an order of the operations that explains the result of each operation.
-- @tparam table history the operations, in any order
-- @tparam[opt] integer steps the maximum number of search steps for all keys together (default: 4,000,000, which
-- take a few seconds). If the search needs more steps, the verdict is "undecided"
-- @treturn string "pass", "fail" or "undecided"
-- @treturn ?string after "fail": the description of an operation that no order explains
-- @treturn ?table after "fail": the arguments for M.explain, in the fields `op`, `states` and `count`
function M.check(history, steps)
  local ops, values = as_numbers(history)
  local verdict, report = sim.linear(ops, steps)
  if verdict ~= "fail" then return verdict end
  local states = {}
  for i, number in ipairs(report.states) do states[i] = values[number] end
  local op <const>, count <const> = history[report.op], #report.states
  return verdict, M.explain(op, states, count), { op = op, states = states, count = count }
end

-- Converts an operation of a simulated world for M.explain. In the world, values are numbers, and 0 means no value.
local function from_world(op)
  local function value(number)
    return number ~= 0 and number or nil
  end
  local saw = op.saw
  if op.kind == "get" then saw = value(saw) else saw = saw ~= 0 end
  return {
    kind = op.kind, key = "k" .. op.key, client = "l" .. op.client, value = value(op.value),
    expected = value(op.expected), saw = saw, called = op.called, returned = op.returned,
  }
end

--- Checks whether the history of a simulated world is linearizable.
-- @param world the simulated world (see kvserver.sim)
-- @tparam[opt] integer steps the maximum number of search steps (see M.check)
-- @treturn string "pass", "fail" or "undecided"
-- @treturn ?string after "fail": the description that M.check returns, with times in microseconds
-- @treturn ?string after "fail": the id that the recording has for the described operation
function M.check_world(world, steps)
  local verdict, report = world:check_history(steps)
  if verdict ~= "fail" then return verdict end
  local states = {}
  for i, number in ipairs(report.states) do states[i] = number ~= 0 and number or nil end
  local op <const> = world:history()[report.op]
  return verdict, M.explain(from_world(op), states, #report.states), "load-" .. op.id
end

return M
