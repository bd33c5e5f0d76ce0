--- Serves one connection of a program. Each request enters the history, passes the faults
-- (kvserver.scenario.verbs.fault), and goes to the node. Addresses of nodes in the response become the addresses of
-- their ports.
--
-- A *framing* (http1.lua, http2.lua, connect.lua) passes each request to `handle` with a *channel*, which has a
-- `signal` and these methods:
--
--   write_response(response, lines, body)   a whole response; body is nil if it cannot have one
--   write_head(status, lines), write_event(bytes), write_end(trailers)   a stream of events
--   read()   in HTTP/2, waits for more of a request that is a stream
local http1 = require "kvserver.scenario.program.http1"
local http2 = require "kvserver.scenario.program.http2"
local messages = require "kvserver.scenario.history.traffic.etcd_messages"
local socket = require "kvserver.world.socket"
local upstream = require "kvserver.scenario.program.upstream"

local M = {}

local PREFACE <const> = "PRI * HTTP/2.0"
local REDIRECT <const> = 307
local HAS_NO_BODY <const> = { [204] = true, [304] = true }
local NAMES_NODES <const> = { "^/status$", "^/cluster", "^/v1/status/" } -- paths; errors can name nodes, too

-- ---- the way to the node ----

local function remember_leases(request)
  local sender <const>, meaning <const> = request.sender, request.meaning
  if meaning.lease and request.process then request.process.has_lease = true end
  if meaning.lease then sender.leases[meaning.lease.path] = meaning.lease.lasts_ms end
  if meaning.ends_lease then sender.leases[meaning.ends_lease] = nil end
end

local function deliver(self, channel, request, entry)
  request.is_delivered = true
  if self.node:state() ~= "up" and self.node:state() ~= "paused" then
    entry:finish("connect", request.fault)
    return nil, "connect"
  end
  request.upstream = upstream.send(self.world, request, channel)
  if channel.has_ended and request.meaning.waits then request.upstream:abort() end
  local response <const>, why = request.upstream:response()
  entry:finish(response or why, request.fault)
  request.meaning = entry.meaning
  remember_leases(request)
  return response, why
end

-- Returns a request in the form that kvserver.scenario.verbs.fault takes, and its entry in the history.
local function begin(self, channel, message)
  local sender <const> = self.sender
  sender.requests_count = sender.requests_count + 1
  if self.process then self.process.requests_count = self.process.requests_count + 1 end
  local request <const> = {
    sender = sender, client = sender.name, number = sender.requests_count, node = self.node.id, method = message.method,
    sent_by = message.sent_by,
    target = message.path .. (message.query ~= "" and "?" .. message.query or ""), body = message.body,
    process = self.process,
  }
  request.headers, request.header_lines = upstream.headers_of(message)
  request.header_lines = request.header_lines .. (message.added_lines or "")
  local entry <const> = self.recorder:begin(request)
  request.meaning, request.operations = entry.meaning, entry.operations
  request.takes_lock = entry.meaning.writes and entry.meaning.keys[1] ~= nil and not entry.meaning.overwrites
    or entry.meaning.contender ~= nil
  function request.deliver() return deliver(self, channel, request, entry) end
  function request.has_given_up() return channel.has_ended end
  function request.await_timeout()
    while not channel.has_ended do channel.signal:wait() end
  end
  return request, entry
end

-- ---- the way back ----

local function translate_members(self, call, body)
  local function translated(text) return self.ports:translate(text, "(://)([%d.]+:%d+)(/?)") end
  if not call.is_grpc then return translated(body) end
  local list <const> = assert(messages.decode(call, "response", body))
  for _, member in ipairs(list.members or {}) do
    for _, urls in ipairs { member.clientURLs or {}, member.peerURLs } do
      for i, url in ipairs(urls) do urls[i] = translated(url) end
    end
  end
  return messages.encode(call, "response", list)
end

local function translate(self, request, response)
  if not self.ports then return response.header_lines, response.body end
  local call <const> = request.meaning.etcd
  if call and call.name == "cluster/member/list" and response.status < REDIRECT then
    return response.header_lines, translate_members(self, call, response.body)
  end
  local names_nodes = response.status >= REDIRECT
  for _, pattern in ipairs(NAMES_NODES) do names_nodes = names_nodes or request.target:match "^[^?]*":find(pattern) end
  if not names_nodes or not response.body then return response.header_lines, response.body end
  return self.ports:translate(response.header_lines, "(Location: http://)([%d.]+:%d+)(/)"),
    self.ports:translate(response.body, '(")([%d.]+:%d+)(")')
end

-- Passes on a stream of events. Returns whether the node has ended it.
local function write_events(channel, request, response)
  channel:write_head(response.status, response.header_lines)
  request.changes_count = 0
  while true do
    local event <const>, is_complete <const> = response.next_event()
    if not event then
      if is_complete then channel:write_end(request.upstream.trailers) end
      request.upstream:abort()
      return is_complete
    end
    if upstream.change_of(request, event) then request.changes_count = request.changes_count + 1 end
    channel:write_event(event)
  end
end

-- ---- the connection ----

--- Serves a request.
-- @tparam table self the connection, as for `start`. Without `ports`, responses keep the addresses of the nodes
-- @tparam table channel
-- @tparam table message a request of kvserver.http. The node also gets its `added_lines`, but the history does not
-- @return a false value if the connection must break
function M.handle(self, channel, message)
  local request <const>, entry <const> = begin(self, channel, message)
  channel.request = request
  local response <const> = self.faults:pass(request)
  if request.meaning.writes then
    self.sender.redirected = response and response.status == REDIRECT and self.faults:name(request)
  end
  if not request.is_delivered and not request.is_late then entry:finish("connect", request.fault) end
  if not response then
    if request.upstream and request.meaning.waits then request.upstream:abort() end
    return false
  end
  if response.next_event then return write_events(channel, request, response) end
  local lines <const>, body <const> = translate(self, request, response)
  channel:write_response(response, lines, request.method ~= "HEAD" and not HAS_NO_BODY[response.status] and body or nil)
  return true
end

--- Notes that the sender has stopped waiting. A program that has closed its side may still read. So only a request that
-- can wait for long is ended.
-- @tparam table channel
function M.give_up(channel)
  local request <const> = channel.request
  channel.has_ended = true
  if request and request.upstream and request.meaning.waits then request.upstream:abort() end
  channel.signal:notify()
end

--- Waits for bytes of the program.
-- @tparam table self the connection
-- @treturn ?string nil at their end
function M.read(self)
  while not self.input[1] and not self.has_given_up() do self.signal:wait() end
  return not self.is_broken and table.remove(self.input, 1) or nil
end

local function serve(self)
  local start = ""
  for bytes in M.read, self do
    start = start .. bytes
    if #start >= #PREFACE or start ~= PREFACE:sub(1, #start) then break end
  end
  table.insert(self.input, 1, start)
  local framing <const> = start:sub(1, #PREFACE) == PREFACE and http2 or http1
  framing.serve(self, M)
end

local function on_data(self, bytes)
  self.input[#self.input + 1], self.has_ended = bytes, not bytes
  if self.has_ended and self.channel then M.give_up(self.channel) end
  self.signal:notify()
end

--- Serves a connection until it ends. A libuv callback may call this function.
-- @tparam table self
-- @param self.world
-- @param self.node the node to whose port the connection leads
-- @param self.sender the program (see `sender` in kvserver.scenario.verbs.fault)
-- @param self.process its process that has the connection, if that is known (kvserver.scenario.program.owners)
-- @param self.ports a kvserver.scenario.program.ports
-- @param self.recorder a recorder of kvserver.scenario.history.traffic
-- @param self.faults the faults of the cluster
-- @param tcp the handle of the connection
function M.start(self, tcp)
  self.input, self.signal = {}, self.world:signal()
  function self.has_given_up() return self.has_ended or self.is_broken end
  self.socket = socket.adopt(self.world, tcp, function(bytes) on_data(self, bytes) end)
  self.world:post(function() self.world:spawn(serve, self) end)
end

return M
