--- Reads and writes the messages of etcd's API, so that other modules see no difference between gRPC and JSON.
--
--     local call = messages.call_of "/etcdserverpb.KV/Put"   --> name = "kv/put", is_grpc = true
--     messages.decode(call, "request", body)                 --> { key = "k", value = "v" }
local etcdwire = require "kvserver.etcdwire"
local http = require "kvserver.scenario.history.traffic.http"
local json = require "kvserver.json"
local types = require "kvserver.types"

local M = {}

local PREFIX_BYTES <const> = 5
local NAMES <const> = { ID = "ID", TTL = "TTL" }
local HEALTH <const> = {
  ["/grpc.health.v1.Health/Check"] = "health/check", ["/grpc.health.v1.Health/Watch"] = "health/watch",
}
local STREAMS <const> = { watch = true, ["election/observe"] = true, ["health/watch"] = true }
local FORMS <const> = {}
for form, names in pairs {
  bytes = "key value range_end name",
  integer = [[ID TTL lease revision mod_revision create_revision version count deleted watch_id min_mod_revision
    max_mod_revision min_create_revision max_create_revision start_revision]],
  table = "compare success failure request_range request_put request_delete_range request_txn create_request leader",
} do
  for name in names:gmatch "%S+" do FORMS[name] = form end
end

--- Returns the call that a path names.
-- @tparam string path
-- @treturn ?table name (as in the JSON gateway), path, is_grpc and has_events (the response is an endless stream); nil
-- if the path belongs to another API
function M.call_of(path)
  local name <const> = HEALTH[path] or (etcdwire.paths[path] or path):match "^/v3%l*/(.+)$"
  return name and {
    name = name:gsub("^kv/lease/", "lease/"), path = path, is_grpc = (HEALTH[path] or etcdwire.paths[path]) ~= nil,
    has_events = STREAMS[name],
  }
end

--- Returns the size of the first message of a gRPC body, with its prefix.
-- @tparam string bytes
-- @treturn ?integer nil if the message is incomplete
function M.grpc_size(bytes)
  local size <const> = #bytes >= PREFIX_BYTES and PREFIX_BYTES + string.unpack(">I4", bytes, 2)
  return size and size <= #bytes and size or nil
end

-- Converts JSON to the form of kvserver.etcdwire. Returns nil if a field of FORMS is malformed.
local function from_json(value, form)
  if form == "integer" then return math.tointeger(tonumber(value)) end
  if form == "bytes" then
    local digits <const> = http.text(value) and value:gsub("[-_=\r\n]", function(digit)
      return digit == "-" and "+" or digit == "_" and "/" or ""
    end)
    return digits and types.base64_decode(digits .. ("="):rep(-#digits % 4))
  end
  if type(value) ~= "table" then
    if form then return nil end
    return value
  end
  local message <const> = {}
  for given, item in pairs(value) do
    local name <const> = NAMES[given] or http.text(given) and given:gsub("%u", "_%0"):lower() or given
    message[name] = from_json(item, FORMS[name] or not http.text(name) and form or nil)
    if message[name] == nil then return nil end
  end
  return message
end

--- Decodes the first message of a body.
-- @tparam table call
-- @tparam string direction "request" or "response"
-- @tparam string body
-- @treturn ?table as in kvserver.etcdwire; nil if the message is malformed
function M.decode(call, direction, body)
  if call.is_grpc then
    local size <const> = M.grpc_size(body)
    return size and etcdwire.decode(call.path, direction, body:sub(PREFIX_BYTES + 1, size))
  end
  local message <const> = from_json(http.json(body) or call.name == "watch" and http.json(body:match "%b{}"), "table")
  return direction == "response" and message and message.result or message
end

local function to_json(message)
  local object <const> = {}
  for name, value in pairs(message) do
    object[name] = type(value) == "table" and to_json(value) or math.type(value) and tostring(value) or value
  end
  return object
end

--- Encodes a message. In JSON, it must be a response in a stream, without keys and values.
-- @tparam table call
-- @tparam string direction "request" or "response"
-- @tparam table message
-- @treturn string
function M.encode(call, direction, message)
  if call.is_grpc then return string.pack(">Bs4", 0, etcdwire.encode(call.path, direction, message)) end
  return json.encode { result = to_json(message) } .. "\n"
end

return M
