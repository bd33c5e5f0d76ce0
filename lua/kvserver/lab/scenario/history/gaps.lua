--- Finds the times in a history in which no client received a response.
--
--     local ms, from = gaps.longest(c.history, "put")
--
-- A gap lies between two responses, between the first request and the first response, or between the last response and
-- the last moment at which a client still waited for one.
-- The stalls of a nemesis belong to no gap, because the clients do not run then.
local scenario_clock = require "kvserver.world.scenario_clock"

local M = {}

local next <const> = next -- the order does not matter, and the `next` of the sandbox is slower

-- Returns a function that tells until when the client of an operation has waited.
local function end_finder(history)
  local now <const> = history.latest and not history.cluster.is_gone and history.cluster.world:now()
  local is_running <const> = {}
  for thread, op in next, now and history.latest or {} do is_running[op] = coroutine.status(thread) ~= "dead" end
  return function(op) return op.returned or op.gave_up or is_running[op] and now or op.called end
end

-- Returns the sorted bounds of the gaps, the number of responses, the operations in which a client has waited, and the
-- set of the bounds at which a part of a stall begins.
local function bounds_of(history, kind, end_of)
  local bounds <const>, waiting <const>, first, last = {}, {}, math.huge, -math.huge
  for i = 1, #history do
    local op <const> = history[i]
    if (not kind or op.kind == kind) and not op.is_of_check then
      if op.outcome == "ok" then bounds[#bounds + 1] = op.returned end
      if op.called and not op.waits then
        waiting[#waiting + 1], first, last = op, math.min(first, op.called), math.max(last, end_of(op))
      end
    end
  end
  local responses <const> = #bounds
  table.sort(bounds)
  if first < (bounds[1] or math.huge) then table.insert(bounds, 1, first) end
  if bounds[1] and last > bounds[#bounds] then bounds[#bounds + 1] = last end
  local is_stall <const> = {}
  local world <const> = bounds[1] and history.cluster and history.cluster.world
  for _, stop in ipairs(world and scenario_clock.of(world).stops or {}) do
    for _, at in ipairs { stop.from, stop.to } do
      if at > bounds[1] and at < bounds[#bounds] then table.insert(bounds, #bounds, at) end
    end
    for _, at in ipairs(bounds) do is_stall[at] = is_stall[at] or at >= stop.from and at < stop.to end
  end
  if next(is_stall) then table.sort(bounds) end
  return bounds, responses, waiting, is_stall
end

-- The operations of a recorded history are in this order already.
local function sort_by_call(ops)
  for i = 2, #ops do
    if ops[i].called < ops[i - 1].called then return table.sort(ops, function(a, b) return a.called < b.called end) end
  end
end

--- Returns the gaps, without the time in which no client had sent a request yet.
-- @tparam table history
-- @tparam[opt] string kind the kind of operations to consider, such as "put" (default: all)
-- @tparam function visit called for each gap with its start, the moment at which a client began to wait, the length of
-- the last pause (see below), and its end. If the clients have given up and have paused before the request that got the
-- response, the cluster may have recovered at any time in this pause
-- @treturn integer the number of responses
function M.each(history, kind, visit)
  local end_of <const> = end_finder(history)
  local bounds <const>, responses <const>, ops <const>, is_stall <const> = bounds_of(history, kind, end_of)
  sort_by_call(ops)
  local following, waited_until = 1, -math.huge
  for i = 2, #bounds do
    local from <const>, to <const>, pause = bounds[i - 1], bounds[i], 0
    while ops[following] and ops[following].called <= from do
      waited_until, following = math.max(waited_until, end_of(ops[following])), following + 1
    end
    local began = waited_until > from and from or nil
    while ops[following] and ops[following].called < to do
      local op <const> = ops[following]
      if op.outcome ~= "ok" and end_of(op) <= to then
        pause = 0
      elseif began and op.called > waited_until then
        pause = op.called - waited_until
      end
      began, waited_until, following = began or op.called, math.max(waited_until, end_of(op)), following + 1
    end
    if not is_stall[from] then visit(from, began or to, pause, to) end
  end
  return responses
end

--- Returns the longest time for which the clients have waited for a response.
-- @tparam table history
-- @tparam[opt] string kind as for M.each
-- @treturn ?number milliseconds; nil if the history has no operation, or only one with a response
-- @treturn ?number the time at which this wait began
function M.longest(history, kind)
  local longest, at
  local responses <const> = M.each(history, kind, function(_, began, pause, to)
    if to - began - pause > (longest or -1) then longest, at = to - began - pause, began end
  end)
  if #history == 1 and responses == 1 then return nil end
  return longest, at
end

return M
