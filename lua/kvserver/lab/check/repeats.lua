--- Looks for a write that has taken effect twice, for check.exactly_once.
--
--     local found = repeats.find(plain.of(history))
--
-- Each acknowledged operation shows a value that its key had at some moment between the call and the return. A value
-- that was written once has a single *stay* in the key. The stay had begun when the first operation that shows it
-- returned, and had not ended when the last one was called. Two stays cannot each begin before the other one ends
-- (the zones of Gibbons and Korach, "Testing shared memories", 1997).
local histories = require "kvserver.scenario.history"

local M = {}

local precedes <const> = histories.precedes

-- Returns the keys in the order of their first use. Each has `name`, its acknowledged `operations`, and `writers`: for
-- each value, the operations that may have written it.
local function keys_of(history)
  local keys <const>, by_name <const> = {}, {}
  for _, op in ipairs(history) do
    if op.outcome ~= "fail" and not op.stale then
      local key <const> = by_name[op.key] or { name = op.key, operations = {}, writers = {} }
      if not by_name[op.key] then keys[#keys + 1], by_name[op.key] = key, key end
      if op.outcome == "ok" then table.insert(key.operations, op) end
      if op.value and op.saw ~= false then
        key.writers[op.value] = key.writers[op.value] or {}
        table.insert(key.writers[op.value], op)
      end
    end
  end
  return keys
end

-- Calls f(op, value) for each value that an operation shows. nil stands for a missing key.
local function each_sighting(key, f)
  for _, op in ipairs(key.operations) do
    if op.kind == "get" then
      f(op, op.saw)
    elseif op.kind == "put" or op.kind == "delete" then
      f(op, op.value)
    elseif op.kind == "cas" and op.saw then
      f(op, op.expected)
      f(op, op.value)
    end
  end
end

-- Returns the stays of a key, and the stay of each unique value. A stay has `value`, and the operations `first` and
-- `last`. A value that is not unique has a stay for each sighting. This includes a value that the key had before its
-- only write in the history.
local function stays_of(key)
  local stays <const>, by_value <const>, is_repeated <const> = {}, {}, {}
  each_sighting(key, function(op, value)
    local writers <const> = key.writers[value]
    if writers and (writers[2] or precedes(op, writers[1])) then is_repeated[value] = true end
  end)
  each_sighting(key, function(op, value)
    local stay = by_value[value]
    if not stay then
      stay = { value = value, first = op, last = op }
      stays[#stays + 1] = stay
      if value and not is_repeated[value] then by_value[value] = stay end
    end
    if histories.has_returned_first(op, stay.first) then stay.first = op end
    if histories.is_called_first(stay.last, op) then stay.last = op end
  end)
  return stays, by_value
end

-- Returns a stay, and another one that must have interrupted it; or nil.
local function find_interruption(stays)
  local long <const>, short <const> = {}, {}
  for _, stay in ipairs(stays) do table.insert(precedes(stay.first, stay.last) and long or short, stay) end
  table.sort(long, function(a, b) return histories.has_returned_first(a.first, b.first) end)
  for i = 2, #long do
    if precedes(long[i].first, long[i - 1].last) then return long[i - 1], long[i] end
  end
  -- The long stays are disjoint. So only the latest one that began before a short stay can surround it.
  for _, stay in ipairs(short) do
    local low, high = 0, #long
    while low < high do
      local middle <const> = (low + high + 1) // 2
      if precedes(long[middle].first, stay.last) then low = middle else high = middle - 1 end
    end
    if low > 0 and precedes(stay.first, long[low].last) then return long[low], stay end
  end
end

-- Returns a finding with these operations, without nils and duplicates.
local function finding(why, ...)
  local operations <const>, is_listed <const> = {}, {}
  for i = 1, select("#", ...) do
    local op <const> = select(i, ...)
    if op and not is_listed[op] then operations[#operations + 1], is_listed[op] = op, true end
  end
  return { why = why, operations = operations }
end

-- A cas tells more than other writes: it ends the stay of its expected value, or has not written its new value.
local function find_odd_cas(key, by_value)
  local replaced_by <const> = {}
  for _, cas in ipairs(key.operations) do
    local stay <const> = cas.kind == "cas" and by_value[cas.saw and cas.expected or not cas.saw and cas.value]
    local function found(text, other) return finding(histories.what(cas) .. text, cas, other) end
    if stay and not cas.saw and not key.writers[cas.value] then
      return found(" was refused, but a read returned its new value", stay.first)
    elseif stay and cas.saw and cas.expected ~= cas.value then
      if replaced_by[stay] then return found(" replaced a value that another cas replaced, too", replaced_by[stay]) end
      if precedes(cas, stay.last) then
        return found(" replaced a value that a later read returned again", stay.last)
      end
      replaced_by[stay] = cas
    end
  end
end

-- Returns the read of a key that returned last, or nil.
local function last_read(key)
  local last
  for _, op in ipairs(key.operations) do
    if op.kind == "get" and (not last or histories.has_returned_first(last, op)) then last = op end
  end
  return last
end

--- Looks for the proof that a write has taken effect twice.
-- @tparam table history as kvserver.check.plain returns it
-- @treturn ?table the proof: `why` and `operations`
-- @treturn ?boolean without a proof, whether a read could have seen a value that was written only once
-- @treturn ?boolean without a proof, whether the history has a read
function M.find(history)
  local is_checked, has_read = false, false
  for _, key in ipairs(keys_of(history)) do
    local stays <const>, by_value <const> = stays_of(key)
    local odd <const> = find_odd_cas(key, by_value)
    if odd then return odd end
    local stay <const>, other <const> = find_interruption(stays)
    if stay then
      return finding(("the value of %s was %s, then %s, and then %s again"):format(key.name, stay.value,
        other.value or "nothing", stay.value), stay.last, other.first, other.last, stay.first,
        (key.writers[stay.value] or {})[1])
    end
    local read <const> = last_read(key)
    has_read = has_read or read ~= nil
    for _, writers in pairs(read and not is_checked and key.writers or {}) do
      is_checked = is_checked or not writers[2] and not precedes(read, writers[1])
    end
  end
  return nil, is_checked, has_read
end

return M
