--- Finds the operation of a history that has caused a committed change.
--
--     local ops, is_certain = authors.of(cluster.history, feed:take())
local M = {}

local function may_have_written(op)
  return op.key and op.kind ~= "get" and op.outcome ~= "fail" and not op.skipped and op.saw ~= false
end

local function can_cause(op, change)
  if op.kind == "delete" then
    return change.op == "delete" and (op.is_prefix and change.key:sub(1, #op.key) or change.key) == op.key
  end
  if op.key ~= change.key or change.op ~= "put" then return false end
  return op.value == nil or op.value == change.value
end

local function has_unrecorded_writer(history, key)
  for prefix in pairs(history.omitted_prefixes) do
    if key:sub(1, #prefix) == prefix then return true end
  end
  return history.omitted_keys[key]
end

--- Returns the operation whose response has the index of an event. If there is none, because the response is late or
-- lost, returns all operations that fit the event's first change.
-- @tparam table history
-- @tparam table event `index` and `changes`, as in a watch
-- @treturn {table,...}
-- @treturn boolean whether a response has the index
function M.of(history, event)
  local not_before = 0 -- the write took effect after each write with a lower index was called
  for _, op in ipairs(history) do
    local index <const> = may_have_written(op) and op.log_index
    if index == event.index then return { op }, true end
    if index and index < event.index then not_before = op.called end
  end
  local change <const>, found <const> = event.changes[1], {}
  if change.reason == "expired" or has_unrecorded_writer(history, change.key) then return found, false end
  for _, op in ipairs(history) do
    local is_open <const> = not op.log_index and (op.returned or math.huge) >= not_before
    if is_open and may_have_written(op) and can_cause(op, change) then found[#found + 1] = op end
  end
  return found, false
end

return M
