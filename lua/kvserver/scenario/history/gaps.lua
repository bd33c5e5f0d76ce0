--- Finds the times in a history in which no client received a response.
--
--     local ms, from = gaps.longest(c.history, "put")
--
-- A gap lies between two responses, between the first request and the first response, or between the last response and
-- the last moment at which a client still waited for one.
local M = {}

local next <const> = next -- the order does not matter, and the `next` of the sandbox is slower

-- Returns a function that tells until when the client of an operation has waited.
local function end_finder(history)
  local now <const> = history.latest and not history.cluster.is_gone and history.cluster.world:now()
  local is_running <const> = {}
  for thread, op in next, now and history.latest or {} do is_running[op] = coroutine.status(thread) ~= "dead" end
  return function(op) return op.returned or op.gave_up or is_running[op] and now or op.called end
end

-- Returns the sorted bounds of the gaps, the number of responses, and the operations in which a client has waited.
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
  return bounds, responses, waiting
end

--- Returns the longest gap.
-- @tparam table history
-- @tparam[opt] string kind the kind of operations to consider, such as "put" (default: all)
-- @treturn ?number milliseconds; nil if the history has no operation, or only one with a response
-- @treturn ?number the time at which this gap began
-- @treturn integer the number of responses
function M.longest(history, kind)
  local bounds <const>, responses <const> = bounds_of(history, kind, end_finder(history))
  if #history == 1 and responses == 1 then return nil, nil, responses end
  local longest, at
  for i = 2, #bounds do
    local gap <const> = bounds[i] - bounds[i - 1]
    if gap > (longest or -1) then longest, at = gap, bounds[i - 1] end
  end
  return longest, at, responses
end

--- Returns the longest gap, but counts each gap only from the moment at which a client began to wait. The time before
-- says nothing about the cluster.
-- @tparam table history
-- @tparam[opt] string kind as for M.longest
-- @treturn number milliseconds
-- @treturn ?number the time at which the wait began
function M.longest_wait(history, kind)
  local end_of <const> = end_finder(history)
  local bounds <const>, _, ops <const> = bounds_of(history, kind, end_of)
  table.sort(ops, function(a, b) return a.called < b.called end)
  local longest, at, following, waited_until = 0, nil, 1, -math.huge
  for i = 2, #bounds do
    local from <const> = bounds[i - 1]
    while ops[following] and ops[following].called <= from do
      waited_until, following = math.max(waited_until, end_of(ops[following])), following + 1
    end
    local began <const> = waited_until > from and from or ops[following] and ops[following].called or math.huge
    if bounds[i] - began > longest then longest, at = bounds[i] - began, began end
  end
  return longest, at
end

return M
