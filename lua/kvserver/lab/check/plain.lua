--- Simplifies a history for kvserver.check, whose checks know only get, put, cas and delete of single keys.
--
--     for _, op in ipairs(plain.of(load.history)) do print(op.kind, op.key) end
local execution = require "kvserver.scenario.run.execution"
local spelling = require "kvserver.base.spelling"
local texts = require "kvserver.base.texts"

local M = {}

local next <const> = next -- for copies; the `next` of the sandbox sorts the keys

local NAMES_BYTES_MAX <const> = 80 -- a longer list of keys is shortened in the output
local CLOCK_RATE_MAX <const> = 2 -- a TTL is measured by the leader's clock, which a scenario can make this fast

--- Returns a string that stands for a key together with a value or a version.
-- @tparam string key
-- @param value
-- @treturn string
function M.place(key, value)
  return key .. "\0" .. (value or "")
end

local place <const> = M.place

local function values_by_version(history)
  local values <const> = {}
  for i = 1, #history do
    local op <const> = history[i]
    local value <const> = op.kind == "get" and op.saw or op.saw ~= false and op.value
    if value and op.modified and op.key then
      values[op.key] = values[op.key] or {}
      values[op.key][op.modified] = value
    end
  end
  return values
end

-- Returns a function (key, version) that looks up the value that the key had at this version. That function has two
-- results: whether the value is unknown, and the value. The value is nil if it is unknown, or if the key did not exist.
local function versions_of(history)
  local values -- built for the first call, because most histories have no conditions
  return function(key, modified)
    values = values or values_by_version(history)
    local value <const> = values[key] and values[key][modified]
    return modified ~= 0 and not value, value
  end
end

-- Returns a copy of an operation, without its condition, and with new values of `kind`, `expected` and `saw`. The field
-- `original` of the copy is the operation itself.
local function changed(op, kind, expected, saw)
  local copy = { original = op }
  for name, value in next, op do copy[name] = value end
  copy.kind, copy.expected, copy.saw, copy.condition = kind, expected, saw, nil
  return copy
end

-- Converts a conditional put or delete to an operation without a condition:
-- * If the response says that the condition was false, the operation becomes a get. The version of the key in the
--   response determines the value. If this value is unknown, returns nil.
-- * Any other put becomes a cas if its condition determines the old value, and this value is known.
-- * In all other cases, only the condition is removed.
local function without_condition(op, value_of)
  local is_unknown, value
  if op.outcome == "ok" and op.saw == false then
    if not op.modified then return nil end
    is_unknown, value = value_of(op.key, op.modified)
    return not is_unknown and changed(op, "get", nil, value) or nil
  end
  local condition <const> = op.condition
  if condition.value then
    value = condition.value
  elseif condition.exists == nil and condition.modified then
    is_unknown, value = value_of(op.key, condition.modified)
  else
    is_unknown = condition.exists ~= false
  end
  if op.kind == "delete" or is_unknown then return changed(op, op.kind, nil, op.saw) end
  return changed(op, "cas", value, op.outcome == "ok" or nil)
end

-- Returns the least key that an operation on a prefix covers, and its exclusive upper bound, if it has one.
local function range_of(op)
  local least <const>, bound <const> = spelling.bytes(op.after or "") .. "\0", op.before and spelling.bytes(op.before)
  if not op.last then return least, bound end
  if op.reverse then return spelling.bytes(op.last), bound end
  return least, spelling.bytes(op.last) .. "\0"
end

-- Expands an operation on a prefix: appends to `list` one operation for each of `keys` that has this prefix. If a
-- request did not delete all keys with the prefix, it is unknown which of the deletes took effect. A listing without
-- values only tells which keys are missing.
local function add_expanded(list, keys, op)
  if op.kind == "get" and not op.entries then return end
  local found <const> = {}
  for _, entry in ipairs(op.entries or {}) do found[entry.key] = entry end
  local prefix <const>, least <const>, bound <const> = spelling.bytes(op.key), range_of(op)
  for _, key in ipairs(keys) do
    local bytes <const> = spelling.bytes(key)
    local is_covered <const> = bytes:sub(1, #prefix) == prefix and bytes >= least and (not bound or bytes < bound)
    if is_covered and (not found[key] or found[key].value) then
      local one <const> = changed(op, op.kind, nil, found[key] and found[key].value)
      one.key, one.is_prefix, one.entries = key, nil, nil
      if op.more then one.outcome, one.returned = "unknown", nil end
      -- A failure must show this key, and not the whole listing.
      if op.kind == "get" then one.original, one.response, one.is_listed = nil, nil, true end
      list[#list + 1] = one
    end
  end
end

-- Returns whether a client with record = false has written a key.
local function is_omitted(history, key)
  for prefix in next, history.omitted_prefixes or {} do
    if spelling.has_prefix(key, prefix) then return true end
  end
  return history.omitted_keys and history.omitted_keys[key]
end

local function log_left_out(text, keys)
  if not keys[1] then return end
  execution.log("check: %s: %s", text, texts.short(table.concat(keys, ", "), NAMES_BYTES_MAX, NAMES_BYTES_MAX))
end

-- Returns the keys of a history, the set of the keys that the checks must leave out, and the set of the keys that may
-- have had an empty value. Counters are left out, because the checks do not know sums.
local function keys_of(history, is_quiet)
  local keys <const>, seen <const>, left_out <const>, emptied <const>, unchecked = {}, {}, {}, {}, nil
  local unchecked_prefixes <const> = {}
  for i = 1, #history do
    local op <const> = history[i]
    unchecked = unchecked or op.unchecked and op
    if op.unchecked_prefix then unchecked_prefixes[op.unchecked_prefix] = true end
    local key <const> = op.key
    if key and not op.is_prefix then
      if not seen[key] then keys[#keys + 1], seen[key] = key, true end
      if op.kind == "add" and op.outcome ~= "fail" and not op.skipped then left_out[key] = true end
      if op.value == "" then emptied[key] = true end
    end
  end
  local counters <const>, omitted <const>, chosen <const> = {}, {}, {}
  for _, key in ipairs(keys) do
    counters[#counters + 1] = left_out[key] and key or nil
    if is_omitted(history, key) then omitted[#omitted + 1], left_out[key] = key, true end
    if next(unchecked_prefixes) and unchecked_prefixes[spelling.bytes(key):match "^.*/"] then
      chosen[#chosen + 1], left_out[key] = key, true
    end
    if unchecked then left_out[key] = true end
  end
  if is_quiet then return keys, left_out, emptied end
  if unchecked then
    execution.log("check: all keys are left out, because the effect of %s is unknown", unchecked.request)
  else
    log_left_out("counters are left out", counters)
    log_left_out("the keys of clients with record = false are left out", omitted)
    log_left_out("the keys of locks and elections without a lease are left out", chosen)
  end
  return keys, left_out, emptied
end

-- Returns the operation on one key in the form that `of` describes, or nil if the checks learn nothing from it.
local function simplified(op, value_of, emptied)
  if op.skipped then
    if op.kind ~= "get" or not op.modified then return nil end
    local is_unknown <const>, value <const> = value_of(op.key, op.modified) -- the response has only the version
    return not is_unknown and changed(op, "get", nil, value) or nil
  end
  if op.condition then return without_condition(op, value_of) end
  -- A cas that expects a missing key also replaces an empty value.
  if op.kind == "cas" and not op.expected and op.saw ~= false and emptied[op.key] then return changed(op, "put") end
  return op
end

-- Returns the operation that stands for the expiry of a put's value. It is called at the earliest time for that.
local function expiry_of(history, op)
  local ttl_ms <const> = math.type(op.ttl_ms) and op.ttl_ms or 0
  local at <const> = math.min(op.called + ttl_ms / CLOCK_RATE_MAX, history.first_release_at or math.huge)
  return {
    kind = "expire", key = op.key, client = "expiry", called = math.max(op.called, at), outcome = "unknown",
    follows = op,
  }
end

--- Converts a history to one with only operations on single keys, without conditions and expiring keys. After a put
-- with a TTL or a lease, the key can expire. So the function adds an operation of the kind "expire" for each such put,
-- with an unknown outcome. The end of a session is a delete instead, because later writes keep the holder.
-- These added operations have the put in their field `follows`.
-- @tparam table history
-- @tparam[opt] boolean is_quiet true: the output does not name the keys that are left out
-- @treturn table
function M.of(history, is_quiet)
  local list <const>, value_of, held <const> = {}, versions_of(history), {}
  local keys <const>, left_out <const>, emptied <const> = keys_of(history, is_quiet)
  for i = 1, #history do
    local op <const> = history[i]
    local is_refused <const> = op.skipped or op.condition and op.saw == false or op.outcome == "fail"
    if op.is_prefix and not is_refused then
      add_expanded(list, keys, op)
    elseif op.key and not op.is_prefix then
      list[#list + 1] = simplified(op, value_of, emptied)
    end
    if op.expires and not is_refused then
      list[#list + 1] = expiry_of(history, op)
    elseif op.ends_with and not is_refused and not held[place(op.key, op.ends_with)] then
      held[place(op.key, op.ends_with)] = true
      list[#list + 1] = {
        kind = "delete", key = op.key, client = "expiry", called = op.called, outcome = "unknown", follows = op,
      }
    end
  end
  list.cluster = history.cluster
  if not next(left_out) then return list end
  local kept <const> = { cluster = history.cluster }
  for _, op in ipairs(list) do kept[#kept + 1] = not left_out[op.key] and op or nil end
  return kept
end

return M
