--- Describes the requests and responses of Consul's API (src/manual/reference/consul.md) for
-- kvserver.scenario.history.traffic, which also defines the two functions of this module.
--
-- The history has no version for a write of this API, because a write that changes nothing keeps the old version.
local errors = require "kvserver.errors"
local http = require "kvserver.scenario.history.traffic.http"
local json = require "kvserver.json"
local types = require "kvserver.types"

local M = {}

local OK <const>, NOT_FOUND <const>, CONFLICT <const> = 200, 404, 409
local TTL_FACTOR <const> = 2 -- a session lives for twice its TTL
local DELAY_MS_DEFAULT <const>, DELAY_MS_MAX <const> = 15000, 60000
local NS_PER_MS <const>, MS_PER_SECOND <const> = 1000000, 1000

-- The beginnings of the errors with status 500 that prove that nothing was done.
local REFUSALS <const> = { "No cluster leader", "No path to datacenter", "invalid session", "missing session" }

-- Returns a copy of a JSON object with its names in lower case, because they can have any letter case.
local function fields_of(object)
  local fields <const> = {}
  for name, value in pairs(type(object) == "table" and object or {}) do fields[tostring(name):lower()] = value end
  return fields
end

local function value_of(entry)
  return types.base64_decode(entry.Value or "")
end

local function entries_of(found)
  local entries <const> = json.array {}
  for i, entry in ipairs(found) do
    entries[i] = http.text(entry) and { key = entry } or { key = entry.Key, value = value_of(entry) }
  end
  return entries
end

-- ---- sessions ----

local function session_path(id)
  return "/v1/session/info/" .. id:lower()
end

-- Stores a session, given by the fields of the request that created it or of the response to its renewal. Returns its
-- lease.
local function keep_session(known, id, fields)
  local delay_ms = http.text(fields.lockdelay) and types.duration_ms(fields.lockdelay) or DELAY_MS_DEFAULT
  if type(fields.lockdelay) == "number" then -- nanoseconds, but a small number means seconds
    delay_ms = fields.lockdelay < 1000 and fields.lockdelay * MS_PER_SECOND or math.ceil(fields.lockdelay / NS_PER_MS)
  end
  local ttl_ms <const> = http.text(fields.ttl) and types.duration_ms(fields.ttl)
  delay_ms = math.min(delay_ms, DELAY_MS_MAX)
  local lease <const> = ttl_ms and ttl_ms > 0
    and { path = session_path(id), lasts_ms = TTL_FACTOR * ttl_ms + delay_ms, delay_ms = delay_ms } or nil
  known.sessions[id:lower()] = { lease = lease, delay_ms = delay_ms, keeps_keys = fields.behavior ~= "delete" }
  return lease
end

local function create(request)
  return { leases = function(reply, known)
    return reply.json and keep_session(known, reply.json.ID, fields_of(http.json(request.body)))
  end }
end

local function renew(_, id)
  return { uses_lease = session_path(id), leases = function(reply, known)
    return reply.json and keep_session(known, id, fields_of(reply.json[1]))
  end }
end

local function destroy(_, id)
  return { uses_lease = session_path(id), leases = function(_, known)
    return nil, session_path(id), (known.sessions[id:lower()] or {}).delay_ms
  end }
end

-- ---- reads ----

local function get(request, key)
  local op <const> = { kind = "get", key = key }
  local lists_names <const> = http.flag(request, "keys")
  op.is_prefix = lists_names or http.flag(request, "recurse") or nil
  return { ops = { op }, see = function(reply)
    if op.is_prefix then
      local is_folded <const> = lists_names and (request.query.separator or "") ~= ""
      local found <const> = reply.status == NOT_FOUND and {} or not is_folded and reply.json
      op.entries, op.skipped = found and entries_of(found) or nil, not found or nil
    elseif reply.status == OK then
      op.saw = http.flag(request, "raw") and reply.text or reply.json and value_of(reply.json[1])
      op.modified, op.skipped = reply.index, not op.saw or nil
    end
  end }
end

-- ---- writes and transactions ----

-- For each verb of a transaction: the kind of its operation in the history, the field with its condition, what it
-- does to a lock, and whether the response has no result for it.
local VERBS <const> = {
  set = { kind = "put" }, cas = { kind = "put", by = "index" },
  lock = { kind = "put", by = "session", lock = "acquire" },
  unlock = { kind = "put", by = "session", lock = "release" },
  delete = { kind = "delete", is_silent = true }, ["delete-cas"] = { kind = "delete", by = "index", is_silent = true },
  ["delete-tree"] = { kind = "delete", is_prefix = true, is_silent = true },
  get = { kind = "get" }, ["get-or-empty"] = { kind = "get" }, ["get-tree"] = { kind = "get", is_prefix = true },
  ["check-index"] = { is_check = true }, ["check-session"] = { is_check = true },
  ["check-not-exists"] = { kind = "get", is_check = true, is_silent = true },
}

-- Returns the operation for an item with verb, key, value, index and session; nil if the item needs none.
local function operation_of(item, known)
  local verb <const> = VERBS[item.verb]
  if not verb.kind then return nil end
  local op <const> = {
    kind = verb.kind, key = item.key, is_prefix = verb.is_prefix, value = verb.kind == "put" and item.value or nil,
    saw_any = verb.kind == "delete" or nil, lock = verb.lock,
  }
  if verb.by == "index" then op.condition = { modified = item.index or math.maxinteger } end
  if verb.by == "session" then op.condition = { session = item.session } end
  if item.verb == "lock" and not (known.sessions[item.session] or {}).keeps_keys then op.ends_with = item.session end
  return op
end

-- Returns the action for a list of items, without `see`. Sets the field `op` of the items.
local function action_of(items, known)
  local action <const> = { ops = {}, keys = {} }
  for i, item in ipairs(items) do
    local verb <const> = VERBS[item.verb]
    item.op = operation_of(item, known)
    action.ops[#action.ops + 1], action.keys[i] = item.op, item.key
    action.is_conditional = action.is_conditional or verb.by ~= nil or verb.is_check
    if item.session ~= "" then action.uses_lease = session_path(item.session) end
  end
  function action.leases()
    local lease, ended
    for _, item in ipairs(items) do
      local session <const> = known.sessions[item.session]
      if item.verb == "unlock" then ended = session_path(item.session) end
      if item.verb == "lock" or item.verb == "check-session" then lease = session and session.lease or lease end
    end
    return lease, ended
  end
  return action
end

local function write(request, key, known)
  local query <const> = request.query
  local verb = query.cas and "cas" or query.acquire and "lock" or query.release and "unlock" or "set"
  if request.method == "DELETE" then
    verb = http.flag(request, "recurse") and "delete-tree" or query.cas and "delete-cas" or "delete"
  end
  local action <const> = action_of({ {
    verb = verb, key = key, value = request.body, index = http.integer(query.cas),
    session = (query.acquire or query.release or ""):lower(),
  } }, known)
  function action.see(reply)
    if action.ops[1].condition then action.ops[1].saw = reply.ok end
  end
  return action
end

local function item_of(object)
  local fields <const> = fields_of(fields_of(object).kv)
  local value <const> = types.base64_decode(http.text(fields.value) or "")
  return VERBS[fields.verb] and value and {
    verb = fields.verb, key = http.text(fields.key) or "", value = value,
    index = math.tointeger(fields.index or 0), session = (http.text(fields.session) or ""):lower(),
  }
end

-- Returns a table that maps each item of a transaction to the list of its results. Returns nil if the results cannot be
-- assigned: with several trees, or if the response leaves out keys that the client may not read.
local function assign(items, results)
  local trees, singles = 0, 0
  for _, item in ipairs(items) do
    if item.verb == "get-tree" then
      trees = trees + 1
    elseif not VERBS[item.verb].is_silent then
      singles = singles + 1
    end
  end
  if trees > 1 or #results < singles then return nil end
  local assigned <const>, at = {}, 0
  for _, item in ipairs(items) do
    local is_tree <const> = item.verb == "get-tree"
    assigned[item] = {}
    for i = 1, is_tree and #results - singles or VERBS[item.verb].is_silent and 0 or 1 do
      at = at + 1
      assigned[item][i] = results[at].KV
      if not is_tree and results[at].KV.Key ~= item.key then return nil end
    end
  end
  return assigned
end

local function see_item(op, was_executed, found)
  op.skipped = not was_executed or op.kind == "get" and not found or nil
  if op.skipped then return end
  if op.condition then op.saw = true end
  if op.kind == "get" and op.is_prefix then
    op.entries = entries_of(found)
  elseif op.kind == "get" and found[1] and found[1].ModifyIndex ~= 0 then
    op.saw = value_of(found[1])
  end
end

local function txn(request, _, known)
  local items <const> = http.map(http.json(request.body), item_of)
  if not items then return { is_unreadable = true } end
  local action <const> = action_of(items, known)
  action.is_batch, action.writes = true, false
  for _, op in ipairs(action.ops) do action.writes = action.writes or op.kind ~= "get" end
  function action.see(reply)
    local assigned <const> = reply.ok and reply.json and assign(items, reply.json.Results or {})
    for _, item in ipairs(items) do
      if item.op then see_item(item.op, reply.ok, assigned and assigned[item]) end
    end
  end
  return action
end

-- The functions take the request, the capture, and the state of the recorder.
local ROUTES <const> = {
  { "GET", "^/v1/kv/(.*)$", get }, { "PUT", "^/v1/kv/(.*)$", write }, { "DELETE", "^/v1/kv/(.*)$", write },
  { "PUT", "^/v1/txn$", txn }, { "PUT", "^/v1/session/create$", create }, { "PUT", "^/v1/session/renew/(.+)$", renew },
  { "PUT", "^/v1/session/destroy/(.+)$", destroy },
}

--- Returns the action of a request.
-- @tparam table request the result of http.parse
-- @tparam table known the state of the recorder
-- @treturn table
function M.describe(request, known)
  local route <const>, capture <const> = http.route(ROUTES, request)
  -- The state decides which key a read of a path with "//" returns.
  local is_ambiguous <const> = route == get and request.path:find("//", 1, true)
  local action <const> = route and not is_ambiguous and route(request, capture, known) or {}
  if request.method == "GET" then
    action.stale = http.flag(request, "stale") or (request.query.max_stale or ""):find "[1-9]" ~= nil
    action.waits = (http.integer(request.query.index) or 0) > 0
  elseif action.writes == nil then
    action.writes = route ~= nil
  end
  if route == txn and not action.writes then action.stale = http.flag(request, "stale") end
  return action
end

--- Decodes a response.
-- @tparam table response status, headers and body; body is nil if it is incomplete
-- @tparam table action the result of M.describe
-- @treturn table the reply
-- @treturn string its class
function M.decode(response, action)
  local status <const>, text <const> = response.status, response.body
  local reply <const> = {
    status = status, text = text, json = http.json(text), ok = status == OK and text ~= "false",
    index = http.integer((response.headers or {})["x-consul-index"]),
  }
  if status == OK then return reply, action.writes and not text and not action.is_batch and "unknown" or "done" end
  if status == NOT_FOUND and reply.index or status == CONFLICT and action.is_batch then return reply, "done" end
  for _, start in ipairs(REFUSALS) do
    if text and text:sub(1, #start) == start then
      reply.err_code = start
      return reply, "refused"
    end
  end
  return reply, errors.class(reply)
end

return M
