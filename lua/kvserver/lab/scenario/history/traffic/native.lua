--- Describes the requests and responses of the native API (src/manual/http-api.md) for
-- kvserver.scenario.history.traffic, which also defines the two functions of this module.
local errors = require "kvserver.errors"
local http = require "kvserver.scenario.history.traffic.http"
local json = require "kvserver.json"
local operations = require "kvserver.scenario.history.operations"
local types = require "kvserver.types"

local M = {}

local EXACT_MAX <const> = 1 << 53 -- kvserver.json rounds larger integers
local NOT_MODIFIED <const>, NOT_FOUND <const>, PRECONDITION_FAILED <const> = 304, 404, 412

-- ---- fields ----

-- Returns the field `name` of a JSON object, or its twin in base64.
local function bytes_of(object, name)
  local encoded <const> = http.text(object[name .. "_base64"])
  return http.text(object[name]) or encoded and types.base64_decode(encoded) or nil
end

local function integer_of(value)
  return math.type(value) == "integer" and value or nil
end

local function ttl_ms_of(object)
  return integer_of(object.ttl_ms) or http.text(object.ttl) and types.duration_ms(object.ttl) or nil
end

-- Converts an entry of an mput, or the body of a put. Returns nil if it has no value.
local function entry_of(object, key)
  local value <const> = key and bytes_of(object, "value")
  return value and { key = key, value = value, ttl_ms = ttl_ms_of(object), lease = integer_of(object.lease) }
end

local function condition_of(object)
  if type(object) ~= "table" or not http.text(object.key) then return nil end
  local condition <const> = {
    key = object.key, value = bytes_of(object, "value"), modified = integer_of(object.modified),
    created = integer_of(object.created),
  }
  if type(object.exists) == "boolean" then condition.exists = object.exists end
  return condition
end

local function item_of(object)
  local kind <const> = type(object) == "table" and operations.kind_of(object)
  local key <const> = kind and http.text(object[kind])
  local item <const> = key and (kind ~= "put" and {} or entry_of(object, key))
  if item then item[kind] = key end
  return item
end

-- Adds the condition in the headers of a write to its command. An ETag that is no version counts as "*": the node
-- refuses such a write, and the history only needs to know that it has a condition.
local function with_condition(command, headers)
  local etag <const> = headers["if-match"]
  command.if_match = etag and (http.integer(etag:match '^"?(%d+)"?$') or "*")
  command.if_none_match = headers["if-none-match"]
  return command
end

-- Returns the client_id and the seq of a write; nil if the cluster does not recognize retries of this write.
local function sender_of(request, body)
  local headers <const> = request.headers
  local id <const> = headers["idempotency-key"] or headers["x-client-id"] or http.text(body.client_id)
  local seq = headers["idempotency-key"] and 1 or http.integer(headers["x-seq"]) or body.seq
  if type(seq) == "number" and seq == body.seq and seq >= EXACT_MAX then
    seq = http.integer(request.body:match '"seq"%s*:%s*(%d+)')
  end
  if id and id ~= "" and integer_of(seq) and seq > 0 then return id, seq end
  return nil
end

-- ---- reads ----

local function action_of(command)
  local ops <const>, see <const>, is_batch <const> = operations.of(command)
  return { ops = ops, see = see, is_batch = is_batch, command = command }
end

local function get(_, _, key)
  local action <const> = action_of { op = "get", key = key }
  local see <const> = action.see
  function action.see(reply)
    see(reply)
    action.ops[1].skipped = reply.status ~= NOT_FOUND and not reply.value or nil
  end
  action.sees_heads = true
  return action
end

local function mget(_, body)
  local keys <const> = http.map(body.keys, http.text)
  return keys and action_of { op = "mget", keys = keys }
end

local function list(request)
  local ops <const>, see <const> = operations.of {
    op = "scan", prefix = request.query.prefix, after = request.query.after, before = request.query.before,
    reverse = http.flag(request, "reverse"),
  }
  return { ops = ops, see = function(reply) see(json.restore_bytes(reply)) end }
end

local function watch(request)
  return { waits = true, keys = { request.query.key or request.query.prefix } }
end

local function poll(_, _, op_id)
  return { polls = op_id }
end

-- ---- writes ----

local function lease_path(id)
  return ("/leases/%d"):format(id)
end

-- Returns the lease that a successful put has used, or has created as a lock. `id` is the lease in its result.
local function lease_of_put(known, entry, is_conditional, id)
  if entry.lease then return known.leases[entry.lease] end
  if not (entry.ttl_ms and is_conditional) then return nil end
  local path <const> = "/kv/" .. entry.key:gsub("[^%w/._~-]", function(byte) return ("%%%02X"):format(byte:byte()) end)
  local lease <const> = { path = path, lasts_ms = entry.ttl_ms }
  known.locks[entry.key] = lease
  if id then known.leases[id] = lease end
  return lease
end

local function put(request, body, key)
  local query <const> = request.query
  local command <const> = entry_of(body, key)
  if not command then return nil end
  command.op = "put"
  command.ttl_ms = command.ttl_ms or ttl_ms_of { ttl_ms = http.integer(query.ttl_ms), ttl = query.ttl }
  command.lease = command.lease or http.integer(query.lease)
  local action <const> = action_of(with_condition(command, request.headers))
  action.lease_id = command.lease
  function action.leases(reply, known) return lease_of_put(known, command, action.ops[1].condition, reply.lease) end
  return action
end

local function delete(request, _, key)
  return action_of(with_condition({ op = "delete", key = key }, request.headers))
end

local function delete_prefix(request)
  return action_of { op = "delete_prefix", prefix = request.query.prefix or "" }
end

local function cas(_, body)
  local command <const>, expected <const> = entry_of(body, http.text(body.key)), bytes_of(body, "expected")
  return command and expected and action_of { op = "cas", key = body.key, value = command.value, expected = expected }
end

local function add(_, body)
  return http.text(body.key)
    and action_of { op = "increment", key = body.key, by = integer_of(body.by), ttl_ms = ttl_ms_of(body) }
end

local function mput(_, body)
  local entries <const> = http.map(body.entries, function(entry)
    return type(entry) == "table" and entry_of(entry, http.text(entry.key))
  end)
  if not entries then return nil end
  local action <const> = action_of { op = "mput", entries = entries }
  function action.leases(_, known)
    local lease
    for _, entry in ipairs(entries) do lease = lease or lease_of_put(known, entry) end
    return lease
  end
  return action
end

local function mdelete(_, body)
  local keys <const> = http.map(body.keys, http.text)
  return keys and action_of { op = "mdelete", keys = keys }
end

local function txn(_, body)
  local conditions <const> = http.map(body["if"] or {}, condition_of)
  local on_true <const>, on_false <const> = http.map(body["then"] or {}, item_of), http.map(body["else"] or {}, item_of)
  if not (conditions and on_true and on_false) then return nil end
  local action <const> = action_of { op = "txn", ["if"] = conditions, ["then"] = on_true, ["else"] = on_false }
  action.is_conditional = #conditions > 0
  for _, item in ipairs(on_true) do action.lease_id = action.lease_id or item.lease end
  function action.leases(reply, known)
    local lease
    for i, item in ipairs(reply.succeeded and on_true or on_false) do
      local id <const> = reply.results and reply.results[i].lease
      lease = item.put and lease_of_put(known, item, action.is_conditional, id) or lease
    end
    return lease
  end
  return action
end

-- The response to a grant or a renewal names the lease and its TTL.
local function keep_lease(_, _, digits)
  return { lease_id = http.integer(digits), leases = function(reply, known)
    if not (reply.lease and reply.ttl_ms) then return nil end
    known.leases[reply.lease] = known.leases[reply.lease] or { path = lease_path(reply.lease), lasts_ms = reply.ttl_ms }
    return known.leases[reply.lease]
  end }
end

local function release(_, _, digits)
  return { lease_id = http.integer(digits), leases = function(_, known)
    local lease <const> = known.leases[http.integer(digits)]
    return nil, lease and lease.path or "/leases/" .. digits
  end }
end

-- The functions take the request, its body as a table, and the capture. They return nil for a malformed request.
local READS <const> = {
  { "GET", "^/kv/(.+)$", get }, { "POST", "^/kv/mget$", mget }, { "GET", "^/kv$", list }, { "GET", "^/watch$", watch },
  { "GET", "^/ops/(.+)$", poll },
}
local WRITES <const> = {
  { "PUT", "^/kv/(.+)$", put }, { "DELETE", "^/kv/(.+)$", delete }, { "DELETE", "^/kv$", delete_prefix },
  { "POST", "^/kv/cas$", cas }, { "POST", "^/kv/add$", add }, { "POST", "^/kv/mput$", mput },
  { "POST", "^/kv/mdelete$", mdelete }, { "POST", "^/txn$", txn }, { "POST", "^/leases$", keep_lease },
  { "POST", "^/leases/(%d+)/renew$", keep_lease }, { "DELETE", "^/leases/(%d+)$", release },
}

--- Returns the action of a request.
-- @tparam table request the result of http.parse
-- @tparam table known the state of the recorder
-- @treturn table
function M.describe(request, known)
  local is_raw <const> = request.method == "PUT" and (http.is_raw(request.headers) or http.flag(request, "raw"))
  local body <const> = is_raw and { value = request.body } or http.json(request.body) or {}
  local read <const>, name <const> = http.route(READS, request)
  if read or request.method == "GET" then
    local action <const> = read and read(request, body, name) or {}
    if request.query.at and action.ops then -- a read of the past says nothing about the current values
      return { keys = http.map(action.ops, function(op) return op.key end), sees_heads = action.sees_heads }
    end
    action.stale = (request.query.read or action.ops and known.read_policy) == "stale"
    return action
  end
  local write <const>, capture <const> = http.route(WRITES, request)
  local action <const> = write and (write(request, body, capture) or { is_unreadable = true }) or {}
  action.writes = write ~= nil or request.path:find "^/cluster/" ~= nil or request.path:find "^/tokens" ~= nil
  action.uses_lease = (known.leases[action.lease_id] or {}).path
  if action.writes then action.client_id, action.seq = sender_of(request, body) end
  local is_encoded <const>, content <const> = pcall(json.encode, action.command) -- fails for a key that is not UTF-8
  action.content = action.command and is_encoded and content or nil
  return action
end

-- ---- responses ----

-- Decodes the values in a response body, and adds the fields that come from headers.
local function reply_of(body, response)
  local headers <const> = response.headers or {}
  body.status, body.replay = response.status, headers["x-replay"]
  body.value = bytes_of(body, "value")
  body.modified = body.modified or http.integer((headers.etag or ""):match '^"(%d+)"$')
  body.index = http.integer(headers["x-raft-index"]) or body.index
  for _, result in ipairs(body.results or {}) do result.value = bytes_of(result, "value") end
  for key, encoded in pairs(body.values_base64 or {}) do body.values[key] = types.base64_decode(encoded) end
  return body
end

-- A write gets not_found for a path or a member that does not exist.
local function class_of_write(reply)
  return reply.err_code == "not_found" and "refused" or errors.class(reply)
end

--- Decodes a response.
-- @tparam table response status, headers and body; body is nil if it is incomplete
-- @tparam table action the result of M.describe
-- @treturn table the reply
-- @treturn string its class
function M.decode(response, action)
  local is_raw <const> = http.is_raw(response.headers or {})
  local body <const> = is_raw and { value = response.body } or not is_raw and http.json(response.body)
  local reply <const>, status <const> = reply_of(body or {}, response), response.status
  if body and body.result then
    reply.final = reply_of(body.result, response)
    reply.final_class = class_of_write(reply.final)
  end
  reply.lacks_body = not body and not action.sees_heads
  if action.writes then return reply, not body and status < NOT_MODIFIED and "unknown" or class_of_write(reply) end
  local is_result <const> = action.sees_heads and (status == NOT_FOUND or status == PRECONDITION_FAILED)
  return reply, is_result and "done" or errors.class(reply)
end

return M
