--- Compares the events of a load's watchers with the acknowledged writes, for check.watches.
--
--     local compared, why, op = watches.compare(history, history.watches[1])
local histories = require "kvserver.scenario.history"
local spelling = require "kvserver.base.spelling"
local place = require("kvserver.check.plain").place

local M = {}

-- Returns the index at which an operation has certainly changed a key with this prefix, or nil.
local function index_of(op, prefix)
  if op.outcome ~= "ok" or not op.key or op.skipped or not spelling.has_prefix(op.key, prefix) then return nil end
  if op.kind == "delete" then return op.saw and op.index end
  return op.value and op.saw ~= false and op.modified
end

--- Returns the index of the last acknowledged change of the keys with a prefix; 0 if there is none.
-- @tparam table history
-- @tparam string prefix
-- @treturn integer
function M.last_index(history, prefix)
  local last = 0
  for _, op in ipairs(history) do last = math.max(last, index_of(op, prefix) or 0) end
  return last
end

-- Returns whether a later operation of the same transaction has changed the key again.
local function is_replaced(history, position)
  local op <const> = history[position]
  for i = position + 1, op.batch and #history or 0 do
    local other <const> = history[i]
    if other.batch ~= op.batch and other.client == op.client then break end
    local writes <const> = other.kind ~= "get" and not other.skipped
    if writes and other.batch == op.batch and other.key == op.key then return true end
  end
  return false
end

--- Checks that a watch has its events in the order of the log, and each acknowledged change up to its last event.
-- @tparam table history
-- @tparam table watch an item of `history.watches`
-- @treturn ?integer the number of changes that were compared; or nil, what is wrong, and the missed operation
function M.compare(history, watch)
  local last, reported <const>, compared = watch.after, {}, 0
  for _, event in ipairs(watch.events) do
    if event.index <= last then return nil, ("a watcher got index %d after index %d"):format(event.index, last) end
    last = event.index
    for _, change in ipairs(event.changes) do reported[place(change.key, last)] = change end
  end
  for position, op in ipairs(history) do
    local index <const> = index_of(op, watch.prefix)
    if index and index > watch.after and index <= last and not is_replaced(history, position) then
      local change <const> = reported[place(op.key, index)]
      if not change or change.value ~= op.value then
        return nil, ("a watcher missed the write at index %d: %s"):format(index, histories.sentence(op)), op
      end
      compared = compared + 1
    end
  end
  return compared
end

return M
