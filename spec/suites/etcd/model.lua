--- What etcd's calls do, without a cluster. A state is a list of KeyValues, sorted by key. No function changes the
-- state that it gets.
--
--     local result = model.execute({}, { success = { { request_put = { key = "a", value = "1" } } } }, 7)
--     model.find(model.apply({}, result.events), "a").mod_revision   --> 7
local M = {}

--- The field of a KeyValue for each target of a compare or of a sort.
M.FIELDS = {
  KEY = "key", VALUE = "value", VERSION = "version", CREATE = "create_revision", MOD = "mod_revision", LEASE = "lease",
}

-- Returns the position of a key, or of the next larger one.
local function position(state, key)
  local low, high = 1, #state + 1
  while low < high do
    local middle <const> = (low + high) // 2
    if state[middle].key < key then low = middle + 1 else high = middle end
  end
  return low
end

--- Looks a key up.
-- @tparam table state
-- @tparam string key
-- @treturn ?table its KeyValue
function M.find(state, key)
  local entry <const> = state[position(state, key)]
  return entry and entry.key == key and entry or nil
end

--- Returns whether a key is in the interval of a request.
-- @tparam table request key, range_end
-- @tparam string key
-- @treturn boolean
function M.covers(request, key)
  if not request.range_end then return key == request.key end
  return key >= request.key and (request.range_end == "\0" or key < request.range_end)
end

--- Returns the state after some events.
-- @tparam table state
-- @tparam table events
-- @treturn table
function M.apply(state, events)
  local after <const> = table.move(state, 1, #state, 1, {})
  for _, event in ipairs(events) do
    local at <const> = position(after, event.kv.key)
    if after[at] and after[at].key == event.kv.key then table.remove(after, at) end
    if event.type ~= "DELETE" then table.insert(after, at, event.kv) end
  end
  return after
end

local function is_between(number, min, max)
  return number >= (min or number) and number <= (max or number)
end

--- Selects, filters and sorts the keys of a RangeRequest, but does not apply its limit. Ties are in the order of keys.
-- @tparam table state
-- @tparam table request
-- @treturn table the KeyValues
-- @treturn integer the number of keys in the interval
function M.range(state, request)
  local entries <const>, count = {}, 0
  for i = position(state, request.key), #state do
    local entry <const> = state[i]
    if not M.covers(request, entry.key) then break end
    count = count + 1
    if is_between(entry.mod_revision, request.min_mod_revision, request.max_mod_revision)
      and is_between(entry.create_revision, request.min_create_revision, request.max_create_revision) then
      entries[#entries + 1] = entry
    end
  end
  if request.sort_order then
    local field <const>, ascends <const> = M.FIELDS[request.sort_target], request.sort_order == "ASCEND"
    table.sort(entries, function(a, b)
      if a[field] == b[field] then return a.key < b.key end
      return a[field] < b[field] == ascends
    end)
  end
  return entries, count
end

local function holds(state, compare)
  local entry <const>, field <const> = M.find(state, compare.key), M.FIELDS[compare.target]
  if not entry and field == "value" then return false end
  local own <const>, given <const> = entry and entry[field] or 0, compare[field]
  if compare.result == "NOT_EQUAL" then return own ~= given end
  return compare.result == (own == given and "EQUAL" or own < given and "LESS" or "GREATER")
end

local function events_of(state, step, revision)
  local events <const>, put <const> = {}, step.request_put
  if put then
    local old <const> = M.find(state, put.key) or { create_revision = revision, version = 0 }
    events[1] = { kv = {
      key = put.key, value = (put.ignore_value and old or put).value, lease = (put.ignore_lease and old or put).lease,
      create_revision = old.create_revision, mod_revision = revision, version = old.version + 1,
    } }
  elseif step.request_delete_range then
    for i, entry in ipairs((M.range(state, step.request_delete_range))) do
      events[i] = { type = "DELETE", kv = { key = entry.key, mod_revision = revision } }
    end
  end
  return events
end

--- Executes a TxnRequest.
-- @tparam table state
-- @tparam table txn
-- @tparam integer revision the revision of its changes
-- @treturn table `succeeded`, `steps` (the chosen branch), `states` (the state before each step), and `events`
function M.execute(state, txn, revision)
  local succeeded, states <const>, events <const> = true, {}, {}
  for _, compare in ipairs(txn.compare or {}) do succeeded = succeeded and holds(state, compare) end
  local steps <const> = txn[succeeded and "success" or "failure"] or {}
  for i, step in ipairs(steps) do
    local more <const> = events_of(state, step, revision)
    table.move(more, 1, #more, #events + 1, events)
    states[i], state = state, more[1] and M.apply(state, more) or state
  end
  return { succeeded = succeeded, steps = steps, states = states, events = events }
end

return M
