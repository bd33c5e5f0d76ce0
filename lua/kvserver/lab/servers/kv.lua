--- The fields of servers.kv: the HTTP API of the specification (spec/SPECIFICATION.md). The specification leaves most
-- names in JSON open. So these functions judge by the HTTP status first, and ignore case and underscores in names.
local httpclient = require "kvserver.httpclient"
local json = require "kvserver.json"
local roles = require "kvserver.servers.roles"

local M = { deduplicates = true, kv_api = true }

local OK <const>, NOT_FOUND <const>, CONFLICT <const>, SERVER_ERROR <const> = 200, 404, 409, 500
local IS_REDIRECT <const> = { [301] = true, [302] = true, [307] = true, [308] = true }
local IS_MISUNDERSTOOD <const> = { [400] = true, [404] = true, [405] = true, [415] = true, [501] = true }
local OF_RESULT <const> = { ok = true, key = true, values = true, deleted = true, errcode = true, errmsg = true }
local STATUS_NAMES <const> = {
  term = { "term", "currentterm" }, last_index = { "lastindex", "lastlogindex" }, commit_index = { "commitindex" },
  last_applied = { "lastapplied" }, snapshot_index = { "snapshotindex", "lastincludedindex" },
}

local function plain(name)
  return (tostring(name):lower():gsub("[_ ]", ""))
end

local function fields_of(response)
  if type(response.json) ~= "table" then error("expected a JSON object", 0) end
  local fields <const> = {}
  for name, value in pairs(response.json) do fields[plain(name)] = value end
  return fields
end

-- Returns the results for a response that is no success. An error does not prove that a write had no effect.
local function failure(response)
  if IS_REDIRECT[response.status] then return "redirect", (response.headers.location or "") .. " " .. response.body end
  if IS_MISUNDERSTOOD[response.status] then error("expected the status 200, or 307 at a follower", 0) end
  return "unknown"
end

local function write(http, method, path, op, body)
  body.client_id, body.seq = op.client_id, op.seq
  local response <const> = http(method, path, body)
  -- For an older seq, the specification returns the reply of a later write. kvserver says that it has none.
  if op.is_older and response.status == CONFLICT and fields_of(response).errcode == "seq_used" then return "ok" end
  local fields <const> = response.status == OK and fields_of(response)
  if not fields or fields.ok == false then return failure(response) end
  return "ok", math.tointeger(fields.deleted)
end

local function path_of(op)
  return "/kv/" .. httpclient.percent_encode(op.key)
end

function M.put(http, op)
  return write(http, "PUT", path_of(op), op, { value = op.value })
end

function M.delete(http, op)
  return write(http, "DELETE", path_of(op), op, {})
end

function M.mput(http, op)
  return write(http, "POST", "/kv/mput", op, { entries = op.entries })
end

function M.mdelete(http, op)
  return write(http, "POST", "/kv/mdelete", op, { keys = op.keys })
end

-- Returns a field of a successful read. Go leaves out an empty one, which differs from a field with another name.
local function found(fields, name, empty)
  if type(fields[name]) == type(empty) then return "ok", fields[name] end
  for other in pairs(fields) do
    if not OF_RESULT[other] or other == name then error(("expected the field `%s`"):format(name), 0) end
  end
  return "ok", empty
end

function M.get(http, op)
  local response <const> = http("GET", path_of(op))
  if response.status == NOT_FOUND then return "ok", nil end
  if response.status ~= OK then return failure(response) end
  local fields <const> = fields_of(response)
  if fields.ok ~= false then return found(fields, "value", "") end
  local why = ""
  for name, value in pairs(fields) do
    if name:find "^err" then why = why .. plain(value) end
  end
  -- An error about anything else, such as the leader, does not show that the key is missing.
  return (why == "" or why:find "notfound" or why:find "key" or why:find "missing") and "ok" or "unknown", nil
end

function M.mget(http, op)
  local response <const> = http("POST", "/kv/mget", { keys = op.keys })
  local fields <const> = response.status == OK and fields_of(response)
  if not fields or fields.ok == false then return failure(response) end
  return found(fields, "values", {})
end

function M.ready(http)
  return http("GET", "/healthz").status < SERVER_ERROR
end

-- The specification has no route for the status, so a server may have none, or one that means something else.
function M.status(http)
  local response <const> = http("GET", "/status")
  if response.status >= SERVER_ERROR then return nil end
  if response.status ~= OK or type((json.decode(response.body))) ~= "table" then return false, "never" end
  local fields <const>, status <const> = fields_of(response), response.json
  status.role = roles.of(fields.role)
  if not status.role then return false, "never" end
  for name, spellings in pairs(STATUS_NAMES) do
    status[name] = math.tointeger(fields[spellings[1]] or fields[spellings[2]])
  end
  if not status.digest_version then status.state_digest = nil end -- only kvserver's digest has a known meaning
  return status
end

return M
