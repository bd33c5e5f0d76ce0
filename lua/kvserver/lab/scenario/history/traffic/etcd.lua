--- Describes the calls of etcd's API (src/manual/reference/etcd.md) for kvserver.scenario.history.traffic, which also
-- defines the two functions of this module.
local http = require "kvserver.scenario.history.traffic.http"
local json = require "kvserver.json"
local messages = require "kvserver.scenario.history.traffic.etcd_messages"
local queues = require "kvserver.scenario.history.traffic.etcd_queues"
local spelling = require "kvserver.base.spelling"
local texts = require "kvserver.base.texts"

local M = {}

local OK <const>, TIMEOUT <const>, SERVER_ERROR <const>, UNIMPLEMENTED <const> = 200, 408, 500, 501
local UNAUTHORIZED <const> = 401
local MS_PER_SECOND <const> = 1000
local TARGETS <const> = { [0] = "VERSION", "CREATE", "MOD", "VALUE" }
-- With one of these fields, a range does not show the current keys.
local FILTERS <const> = {
  "revision", "min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision",
}

local function is_set(number)
  return (number or 0) ~= 0
end

local function lease_path(id)
  return ("/leases/%d"):format(id or 0)
end

-- Returns the key of a request, or a prefix of all keys in its interval; true for an interval; and whether the interval
-- lacks some keys with this prefix.
local function scope_of(request)
  local key <const>, limit <const> = request.key or "", request.range_end or ""
  if limit == "" then return key end
  if limit == "\0" then return "", true, key ~= "\0" end
  local same = 0
  while same < #key and key:byte(same + 1) == limit:byte(same + 1) do same = same + 1 end
  local ends_prefix <const> = #limit == same + 1 and key:byte(#limit) == limit:byte(-1) - 1
  return key:sub(1, ends_prefix and #limit or same), true, not ends_prefix or #key > #limit
end

-- Returns the field `range` of the history for a watch, or for a range with a filter.
local function range_of(request)
  local key <const>, is_prefix <const> = scope_of(request)
  local range <const> = { key = texts.printable(key), is_prefix = is_prefix }
  for _, name in ipairs { "start_revision", table.unpack(FILTERS) } do
    range[name] = is_set(request[name]) and request[name] or nil
  end
  return range
end

-- ---- keys ----

-- Each function takes a request. It returns an operation, and a function that records the response and its revision.
local convert <const> = {}

function convert.range(request)
  for _, name in ipairs(FILTERS) do
    if is_set(request[name]) then return nil end
  end
  local key <const>, is_prefix <const>, is_part <const> = scope_of(request)
  local op <const> = { kind = "get", key = key, is_prefix = is_prefix }
  return op, function(response)
    local found <const> = response.kvs or {}
    op.skipped = (is_part or response.more or request.count_only) and true or nil
    if op.skipped then return end
    local entries <const> = json.array {}
    for i, kv in ipairs(found) do
      entries[i] = { key = spelling.of(kv.key), value = not request.keys_only and (kv.value or "") or nil }
    end
    if is_prefix then
      op.entries = entries
    elseif found[1] then
      op.saw, op.modified, op.skipped = entries[1].value, found[1].mod_revision, not entries[1].value or nil
    end
  end
end

function convert.put(request)
  if request.ignore_value then return nil end
  local op <const> = {
    kind = "put", key = request.key or "", value = request.value or "",
    expires = (is_set(request.lease) or request.ignore_lease) and true or nil,
  }
  return op, function(_, revision) op.modified, op.saw = revision, op.condition and true end
end

function convert.delete_range(request)
  local key <const>, is_prefix <const>, is_part <const> = scope_of(request)
  local op <const> = { kind = "delete", key = key, is_prefix = is_prefix, saw_any = is_prefix, more = is_part or nil }
  return op, function(response) op.saw = is_set(response.deleted) end
end

-- Returns a condition of the history that the compares of a transaction imply for a key.
local function condition_of(compares, key)
  for _, compare in ipairs(compares) do
    local is_of_key <const> = compare.key == key and (compare.range_end or "") == ""
    if is_of_key and (compare.result == "EQUAL" or not is_set(compare.result)) then
      local target <const> = TARGETS[compare.target or 0] or compare.target
      if target == "MOD" then return { modified = compare.mod_revision or 0 } end
      if target == "VALUE" then return { value = compare.value or "" } end
      if target == "VERSION" then return { exists = is_set(compare.version) } end
      if target == "CREATE" then return { exists = is_set(compare.create_revision) } end
    end
  end
  return nil
end

-- Adds an operation of a transaction to an action, and its step to a list. `find` takes the response to the call, and
-- returns that to the operation, or nil if another branch has run.
local function add_operation(action, steps, item, compares, find)
  local kind <const> = item.request_put and "put" or item.request_delete_range and "delete_range" or "range"
  local request <const> = item["request_" .. kind] or {}
  local op <const>, see <const> = convert[kind](request)
  table.insert(action.keys, (scope_of(request)))
  action.writes = action.writes or kind ~= "range"
  if is_set(request.lease) then action.uses_lease = lease_path(request.lease) end
  action.stale = action.stale ~= false and kind == "range" and request.serializable == true
  -- The history cannot say that an unknown value begins to expire.
  action.is_unreadable = action.is_unreadable or request.ignore_value and is_set(request.lease)
  if op then
    op.condition = compares and kind ~= "range" and not op.is_prefix and condition_of(compares, op.key) or nil
    table.insert(action.ops, op)
    steps[#steps + 1] = { op = op, see = see, kind = kind, find = find, lease = request.lease }
  elseif kind == "range" then
    action.range = action.range or range_of(request)
  end
end

-- Like add_operation, for a transaction with all nested ones.
local function add_txn(action, steps, request, find)
  local compares <const> = request.compare or {}
  action.is_conditional = action.is_conditional or compares[1] ~= nil
  for _, branch in ipairs { "success", "failure" } do
    for position, item in ipairs(request[branch] or {}) do
      local function find_item(message)
        local response <const> = find(message)
        local has_run <const> = response and (response.succeeded == true) == (branch == "success")
        return has_run and response.responses[position] or nil
      end
      if item.request_txn then
        add_txn(action, steps, item.request_txn, function(message) return (find_item(message) or {}).response_txn end)
      else
        add_operation(action, steps, item, branch == "success" and compares or nil, find_item)
      end
    end
  end
  for _, compare in ipairs(compares) do table.insert(action.keys, (scope_of(compare))) end
end

local function txn(request)
  local action <const>, steps <const> = { ops = {}, keys = {}, is_batch = true }, {}
  add_txn(action, steps, request, function(message) return message end)
  function action.see(reply)
    for _, step in ipairs(steps) do
      local response <const> = step.find(reply.message)
      if response then
        step.see(response["response_" .. step.kind] or {}, reply.message.header.revision)
      else
        step.op.skipped = true
      end
    end
  end
  function action.leases(_, known)
    local lease
    for _, step in ipairs(steps) do lease = lease or not step.op.skipped and known.leases[step.lease] or nil end
    return lease
  end
  return action
end

-- A call with one operation is a transaction without compares.
local function single(kind)
  return function(request)
    local action <const> = txn { success = { { ["request_" .. kind] = request } } }
    local see <const> = action.see
    action.is_batch = nil
    function action.see(reply)
      if action.range and not request.count_only then action.range.found = #(reply.message.kvs or {}) end
      local responses <const> = { { ["response_" .. kind] = reply.message } }
      see { message = { header = reply.message.header, succeeded = true, responses = responses } }
    end
    return action
  end
end

local function watch(request)
  local first <const> = request.create_request
  return { keys = { first and (scope_of(first)) }, range = first and range_of(first) }
end

-- ---- leases ----

local function keep_lease(request)
  local path <const> = is_set(request.ID) and lease_path(request.ID) or nil
  return { writes = true, uses_lease = path, leases = function(reply, known)
    local id <const>, ttl <const> = reply.message.ID, reply.message.TTL or 0
    if ttl <= 0 then return nil end
    known.leases[id] = known.leases[id] or { path = lease_path(id), lasts_ms = ttl * MS_PER_SECOND }
    return known.leases[id]
  end }
end

local function revoke(request)
  local path <const> = lease_path(request.ID)
  return { writes = true, uses_lease = path, leases = function() return nil, path end }
end

-- ---- the services Lock and Election ----

-- If the client leaves, the node deletes the key. To the checks, that looks like the end of its lease.
local function contend(request)
  local queue <const>, key <const> = queues.keys_of(request)
  local action <const> = { writes = true, waits = true, is_conditional = true }
  if key then
    action.ops = { { kind = "put", key = key, value = request.value or "", expires = true } }
    action.uses_lease = lease_path(request.lease)
    function action.leases(_, known) return known.leases[request.lease] end
  else
    action.ops, action.keys = { { kind = "request", unchecked_prefix = queue } }, { queue }
  end
  return action
end

local function unlock(request)
  return { writes = true, ops = { { kind = "delete", key = request.key or "", saw_any = true } } }
end

local function proclaim(request)
  local key <const> = (request.leader or {}).key or ""
  local op <const> = { kind = "put", key = key, value = request.value or "", expires = true }
  return { writes = true, is_conditional = true, ops = { op } }
end

-- The response does not say whether the key was deleted. The history has such a deletion only for a prefix.
local function resign(request)
  local key <const> = (request.leader or {}).key or ""
  local op <const> = { kind = "delete", key = key, is_prefix = true, more = true, saw_any = true }
  return { writes = true, is_conditional = true, ops = { op } }
end

local function read_queue(request)
  return { keys = { (queues.keys_of(request)) } }
end

-- ---- all calls ----

local CALLS <const> = {
  ["lock/lock"] = contend, ["lock/unlock"] = unlock, ["election/campaign"] = contend, ["election/proclaim"] = proclaim,
  ["election/resign"] = resign, ["election/leader"] = read_queue, ["election/observe"] = read_queue,
  ["kv/range"] = single "range", ["kv/put"] = single "put", ["kv/deleterange"] = single "delete_range",
  ["kv/txn"] = txn, ["kv/compaction"] = function() return { writes = true } end, watch = watch,
  ["lease/grant"] = keep_lease, ["lease/keepalive"] = keep_lease, ["lease/revoke"] = revoke,
}
local CHANGES_KEYS <const> = {
  ["kv/put"] = true, ["kv/deleterange"] = true, ["kv/txn"] = true, ["lock/lock"] = true, ["lock/unlock"] = true,
  ["election/campaign"] = true, ["election/proclaim"] = true, ["election/resign"] = true,
}

--- Returns the action of a request. Adds the first key to `request.line`, because the path has none.
-- @tparam table request the result of http.parse
-- @tparam table known what the recorder has learned from earlier responses
-- @treturn table
function M.describe(request, known)
  local call <const> = messages.call_of(request.path)
  local describe <const> = CALLS[call.name]
  local message <const> = describe and messages.decode(call, "request", request.body)
  local action <const> = message and describe(message)
    or { writes = CHANGES_KEYS[call.name], is_unreadable = CHANGES_KEYS[call.name] }
  action.etcd, action.waits = call, action.waits or call.has_events
  if message then action.contender, action.has_turn = queues.describe(call.name, message, known.contenders) end
  request.line = http.with_key(request.line, (action.keys or {})[1] or ((action.ops or {})[1] or {}).key)
  for _, op in ipairs(action.ops or {}) do op.key = op.key and spelling.of(op.key) end -- as in the other APIs
  for i, key in ipairs(action.keys or {}) do action.keys[i] = spelling.of(key) end
  return action
end

--- Decodes a response.
-- @tparam table response status, headers and body; body is nil if it is incomplete
-- @tparam table action the result of M.describe
-- @treturn table the reply
-- @treturn string its class
function M.decode(response, action)
  local status <const> = response.status
  local reply <const> = { status = status, ok = status == OK }
  if reply.ok then
    reply.message = response.body and messages.decode(action.etcd, "response", response.body)
    return reply, (reply.message or action.waits) and "done" or "unknown"
  end
  local text <const> = (response.headers or {})["grpc-message"] or (http.json(response.body) or {}).message
  reply.err_code = text and http.unescape(text):match "^etcdserver: ([ -~]+)"
  local is_refused <const> = status < SERVER_ERROR and status ~= TIMEOUT or status == UNIMPLEMENTED
    or reply.err_code == "no leader"
  if reply.err_code == "requested lease not found" or text == "election: not leader" then return reply, "refused" end
  -- A token can end while its call waits, and so after the write.
  if action.waits and action.writes and status == UNAUTHORIZED then return reply, "unknown" end
  return reply, is_refused and "refused" or "unknown"
end

return M
