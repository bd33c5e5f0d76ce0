--- Carries calls and watch streams to simulated nodes through etcd's JSON gateway. Messages are tables with the field
-- names of etcd's .proto files, with raw bytes, integers, and enums by name. Responses omit zero, false and "".
--
--     local response, why = gateway.call(node, "Range", { key = "a" }, 1000)
--     local stream <close> = gateway.watch(node, { { create_request = { key = "a" } } })
--     local responses, is_open = stream:read()
local json = require "kvserver.json"
local types = require "kvserver.types"

local M = {}

--- The path of each call.
M.PATHS = {
  Range = "/v3/kv/range", Put = "/v3/kv/put", DeleteRange = "/v3/kv/deleterange", Txn = "/v3/kv/txn",
  Compact = "/v3/kv/compaction", Watch = "/v3/watch", LeaseGrant = "/v3/lease/grant", LeaseRevoke = "/v3/lease/revoke",
  LeaseKeepAlive = "/v3/lease/keepalive", Lock = "/v3/lock/lock", Campaign = "/v3/election/campaign",
}

local next <const> = next -- the order of the fields does not matter, and the `next` of the sandbox is slow
local BYTES <const> = { key = true, name = true, range_end = true, value = true }

local function to_json(message)
  local copy <const> = {}
  for name, value in next, message do
    if type(value) ~= "table" then
      copy[name] = BYTES[name] and types.base64_encode(value) or value
    elseif next(value) or name == "progress_request" then -- any other empty table is a list
      copy[name] = to_json(value)
    end
  end
  return copy
end

local function from_json(message)
  for name, value in next, message do
    if BYTES[name] then
      message[name] = types.base64_decode(value)
    elseif type(value) == "table" then
      from_json(value)
    else
      message[name] = math.tointeger(value) or value
    end
  end
  return message
end

--- Returns the JSON of a request.
-- @tparam table request
-- @treturn string
function M.encode(request)
  return json.encode(to_json(request))
end

--- Parses a response, or one line of a stream.
-- @tparam string text
-- @treturn ?table the response; nil for an error
-- @treturn ?string the text of the error
-- @treturn ?integer its gRPC code
function M.decode(text)
  local body <const> = json.decode(text) or error("expected JSON, got " .. text)
  if type(body.error) == "table" then return nil, body.error.message, body.error.grpc_code end
  if body.error then return nil, body.message, body.code end
  return from_json(body.result or body)
end

--- Sends a call, and waits for its response.
-- @param node
-- @tparam string method a key of M.PATHS
-- @tparam table request
-- @tparam integer timeout_ms
-- @treturn ?table the response
-- @treturn ?string without a response: the text of the error, or "connect", "closed" or "timeout"
-- @treturn ?integer the gRPC code of the error
function M.call(node, method, request, timeout_ms)
  local response <const>, why <const> = M.http(node, "POST", M.PATHS[method],
    { body = M.encode(request), timeout_ms = timeout_ms })
  if not response then return nil, why end
  return M.decode(response.body)
end

--- Sends a request of any API. Unlike `n:http`, it leaves the history to the caller.
-- @param node
-- @param ... the arguments of `n:http`
-- @return its results
function M.http(node, ...)
  return node.world:http(node.id, ...)
end

local Stream = {}
Stream.__index = Stream

--- Opens a stream of watches.
-- @param node
-- @tparam table requests the WatchRequests
-- @tparam[opt] boolean needs_leader whether the stream ends when the node loses contact with the leader
-- @return a `<close>` value
function M.watch(node, requests, needs_leader)
  local connection <const>, body = node.world.inner:connect(node.number), ""
  for _, request in ipairs(requests) do body = body .. M.encode(request) end
  connection:write(("POST %s HTTP/1.1\r\nHost: kv\r\n%sContent-Length: %d\r\n\r\n%s"):format(M.PATHS.Watch,
    needs_leader and "Grpc-Metadata-Hasleader: true\r\n" or "", #body, body))
  return setmetatable({ connection = connection, input = "", lines = "" }, Stream)
end

--- Returns what has arrived since the previous call, without waiting.
-- @treturn table the WatchResponses
-- @treturn boolean whether more can follow
function Stream:read()
  local bytes <const>, state <const> = self.connection:read()
  local responses <const>, is_open, input <const>, at = {}, state == "open", self.input .. bytes, 1
  if bytes == "" then return responses, is_open end
  self.input = input
  if not self.status then self.status, at = input:match "^HTTP/1.1 (%d+).-\r\n\r\n()" end
  if self.status ~= "200" then return responses, is_open and not self.status end
  while true do
    local digits <const>, from <const> = input:match("^(%x+)\r\n()", at)
    local size <const> = digits and tonumber(digits, 16)
    if not size or from + size + 1 > #input then break end
    self.lines, at, is_open = self.lines .. input:sub(from, from + size - 1), from + size + 2, is_open and size > 0
  end
  self.input, at = input:sub(at), 1
  while true do
    local ending <const> = self.lines:find("\n", at, true)
    if not ending then break end
    responses[#responses + 1], at = M.decode(self.lines:sub(at, ending)), ending + 1
  end
  self.lines = self.lines:sub(at)
  return responses, is_open
end

function Stream:__close()
  local _ <close> = self.connection
end

return M
