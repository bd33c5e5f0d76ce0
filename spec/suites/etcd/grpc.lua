--- Carries calls and watch streams to simulated nodes as gRPC, and other requests on the same HTTP/2 connections. A
-- transport has the functions `call`, `watch` and `http` of gateway.lua.
--
--     local transport <const> = grpc.new(channels.new(c.world, judge, 65535))
--     local response, why = transport.call(node, "Range", { key = "a" }, 1000)
local kv = require "kvserver.scenario"
local wire = require "kvserver.etcdwire"

local M = {}

local PREFIX_BYTES <const> = 5
local GRACE_MS <const> = 50 -- lets the node notice a deadline before the client does
local PATHS <const> = {} -- by method
for path in pairs(wire.paths) do PATHS[path:match "%w+$"] = path end

-- ---- the messages of a stream ----

local Call = {}
Call.__index = Call

--- Opens the stream of a call.
-- @tparam table channel
-- @param node
-- @tparam string method
-- @tparam[opt] table header {name, value}
-- @return a `<close>` value with the field `stream`. Call:read sets `code` when the node has sent a status
function M.open(channel, node, method, header)
  local stream <const> = channel:open(node, "POST", PATHS[method],
    { { "content-type", "application/grpc" }, { "te", "trailers" }, header })
  return setmetatable({ judge = channel.judge, stream = stream, path = PATHS[method], input = "" }, Call)
end

local function expect(call, holds, text, ...)
  if holds then return end
  call.judge:require(false, "framing", nil, "%s at %s " .. text, call.path, call.stream.connection.node.id, ...)
end

--- Sends a request, sometimes in two frames.
-- @tparam table request
-- @tparam[opt] boolean is_last
function Call:send(request, is_last)
  local bytes <const> = string.pack(">Bs4", 0, wire.encode(self.path, "request", request))
  local cut <const> = math.random(8) == 1 and math.random(math.random(#bytes)) or 0
  if cut > 0 then self.stream:send(bytes:sub(1, cut)) end
  self.stream:send(bytes:sub(cut + 1), is_last)
end

--- Returns what has arrived since the previous call, without waiting.
-- @treturn table the responses
-- @treturn boolean whether more can follow
function Call:read()
  local stream <const>, responses <const>, at = self.stream, {}, 1
  local input <const> = self.input .. stream:take()
  while at + PREFIX_BYTES - 1 <= #input do
    local flags <const>, length <const>, from <const> = string.unpack(">BI4", input, at)
    expect(self, flags == 0, "has a message with the flags %d", flags)
    if from + length - 1 > #input then break end
    local response <const> = wire.decode(self.path, "response", input:sub(from, from + length - 1))
    expect(self, response and response.header, "has an invalid message")
    responses[#responses + 1], at = response, from + length
  end
  self.input = input:sub(at)
  if stream.ending == "complete" then
    self.code = tonumber(stream.headers["grpc-status"] or "")
    expect(self, self.code and stream.headers[":status"] == "200", "ends without a gRPC status")
    expect(self, self.code ~= 0 or self.input == "", "ends inside a message")
  end
  return responses, not stream.ending
end

--- Returns the text of the status.
-- @treturn string
function Call:message()
  local text <const> = self.stream.headers["grpc-message"] or ""
  return (text:gsub("%%(%x%x)", function(digits) return string.char(tonumber(digits, 16)) end))
end

function Call:__close()
  local _ <close> = self.stream
end

local function failure(call)
  local stream <const> = call.stream
  call.judge:saw("refused stream", stream.ending == "refused")
  call.judge:saw("deadline at the node", (stream.headers["x-cause"] or ""):find "^the deadline of the call")
  if not call.code then return nil, stream.ending or "timeout" end
  return nil, call:message(), call.code
end

-- ---- requests ----

local function call_once(channel, node, method, request, timeout_ms)
  local header <const> = math.random(2) == 1 and { "grpc-timeout", timeout_ms .. "m" } or nil
  local call <close>, begun_ms <const> = M.open(channel, node, method, header), kv.now()
  call:send(request, true)
  while call.stream:wait(begun_ms + timeout_ms + (header and GRACE_MS or 0)) do end
  local responses <const>, is_open <const> = call:read()
  call.judge:saw("canceled call", is_open)
  if call.code ~= 0 then return failure(call) end
  expect(call, #responses == 1, "has %d responses", #responses)
  return responses[1]
end

-- All renewals at a node share one stream, whose responses have the order of the requests.
local function renew(channel, renewals, node, request, timeout_ms)
  local call, deadline_ms <const> = renewals[node.id], kv.now() + timeout_ms
  if not call or call.stream.ending then
    local _ <close> = call
    call = M.open(channel, node, "LeaseKeepAlive")
    renewals[node.id], call.sent, call.responses = call, 0, {}
  end
  local number <const>, responses <const> = call.sent + 1, call.responses
  call.sent = number
  call.judge:saw("overlapping renewals", number > #responses + 1)
  call:send(request)
  repeat
    for _, response in ipairs((call:read())) do table.insert(responses, response) end
  until responses[number] or not call.stream:wait(deadline_ms)
  local response <const> = responses[number]
  if not response then return failure(call) end
  expect(call, (response.ID or 0) == request.ID, "answers for lease %d with lease %s", request.ID, response.ID)
  return response
end

local function request_plainly(channel, node, method, target, options)
  local body <const>, deadline_ms <const> = options.body or "", kv.now() + options.timeout_ms
  local stream <close> = channel:open(node, method, target,
    { math.random(2) == 1 and { "content-length", tostring(#body) } or nil })
  stream:send(body, true)
  while stream:wait(deadline_ms) do end
  if stream.ending ~= "complete" then return nil, stream.ending or "timeout" end
  local headers <const>, got <const> = stream.headers, stream:take()
  channel.judge:require(tonumber(headers["content-length"] or #got) == #got, "framing", nil,
    "%s at %s has %d bytes, but announces %s", target, node.id, #got, headers["content-length"])
  channel.judge:saw("other API over HTTP/2", true)
  return { status = tonumber(headers[":status"]), headers = headers, body = got }
end

--- Creates a transport. A call can also fail with "refused", and a stream of watches has the method `send`.
-- @tparam table channel see channel.lua
-- @tparam[opt] boolean is_slow whether a stream of watches gets only one window for each `read`
-- @treturn table
function M.new(channel, is_slow)
  local transport <const>, renewals <const> = { is_duplex = true, channel = channel }, {}
  function transport.call(node, method, request, timeout_ms)
    if method == "LeaseKeepAlive" then return renew(channel, renewals, node, request, timeout_ms) end
    return call_once(channel, node, method, request, timeout_ms)
  end
  function transport.watch(node, requests, needs_leader)
    local call <const> = M.open(channel, node, "Watch", needs_leader and { "hasleader", "true" } or nil)
    call.stream.is_slow = is_slow
    for _, request in ipairs(requests) do call:send(request) end
    return call
  end
  function transport.http(...) return request_plainly(channel, ...) end
  return transport
end

return M
