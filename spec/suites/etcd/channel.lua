--- One HTTP/2 connection to each simulated node, shared by many clients. After a GOAWAY, new streams get a new one.
--
--     local channel <const> = channels.new(c.world, judge, 65535)
--     local stream <close> = channel:open(node, "GET", "/status", {})
--     stream:send("", true)
--     while stream:wait(deadline_ms) do end
--     print(stream.ending, stream.headers[":status"], stream:take())
local http2 = require "kvserver.http2"

local M = {}

local NO_ERROR <const>, INTERNAL_ERROR <const>, REFUSED_STREAM <const>, CANCEL <const> = 0, 2, 7, 8
-- The other codes of RFC 9113 blame a side for breaking the protocol.
local BLAMELESS <const> = { [NO_ERROR] = true, [INTERNAL_ERROR] = true, [REFUSED_STREAM] = true, [CANCEL] = true }
local MANY_STREAMS <const> = 8

local Channel, Stream = {}, {}
Channel.__index, Stream.__index = Channel, Stream

--- Creates a channel.
-- @tparam table world
-- @tparam table judge see rules.lua
-- @tparam integer window the number of bytes that a node can send ahead on a stream
-- @treturn table
function M.new(world, judge, window)
  return setmetatable({ world = world, judge = judge, window = window, connections = {} }, Channel)
end

-- ---- a connection ----

-- Events arrive outside the tasks, where the scenario cannot fail.
local function expect(connection, holds, text, ...)
  if holds then return end
  local channel <const> = connection.channel
  channel.world.tasks:spawn(channel.judge.require, channel.judge, false, "framing", nil, "%s " .. text,
    connection.node.id, ...)
end

local function wake(stream, ending)
  stream.ending = stream.ending or ending
  for i, wait in ipairs(stream.waits) do
    stream.connection.channel.world.tasks:settle(wait)
    stream.waits[i] = nil
  end
end

local function handle(connection, event)
  local kind <const>, stream <const> = event.kind, connection.streams[event.id]
  expect(connection, kind ~= "error" and BLAMELESS[event.code or NO_ERROR], "causes the event %s with the code %s",
    kind, event.code)
  if kind == "goaway" then
    connection.is_retired = true
  elseif not stream then
    return
  elseif kind == "headers" then
    for _, field in ipairs(event.headers) do stream.headers[field[1]] = field[2] end
  elseif kind == "data" then
    table.insert(stream.parts, event.data)
    if not stream.is_slow then connection.session:consume(event.id, #event.data) end
    wake(stream)
  elseif kind == "end" then
    connection.channel.judge:saw("response after GOAWAY", connection.is_retired)
    wake(stream, "complete")
  elseif kind == "closed" then
    connection.streams[event.id], connection.count = nil, connection.count - 1
    stream.reset_code = event.code
    wake(stream, event.code == REFUSED_STREAM and "refused" or "closed")
  end
end

local function disconnect(connection)
  connection.tcp:reset()
  connection.session:close()
  for _, stream in pairs(connection.streams) do wake(stream, "closed") end
  connection.streams, connection.is_retired = {}, true
end

local function flush(connection)
  local session <const> = connection.session
  local bytes <const>, is_in_use <const> = session:output()
  for _, event in ipairs(session:events()) do handle(connection, event) end
  if bytes ~= "" and not connection.is_mute then connection.tcp:write(bytes) end
  if not is_in_use then disconnect(connection) end
end

local function connect(channel, node)
  local connection <const> = {
    channel = channel, node = node, session = http2.client(channel.window), streams = {}, count = 0,
    dialed_ms = channel.world:now(),
  }
  connection.tcp = channel.world:dial(node.id, function(bytes)
    if not bytes then return disconnect(connection) end
    connection.is_established = true
    local is_valid <const>, why <const> = connection.session:feed(bytes)
    expect(connection, is_valid, "sends invalid frames: %s", why)
    if not is_valid then return disconnect(connection) end
    for _, event in ipairs(connection.session:events()) do handle(connection, event) end
    flush(connection)
  end)
  channel.connections[node.id] = connection
  return connection
end

--- Returns whether a node has answered on a connection that takes new streams. Connects if necessary, without waiting.
-- @param node
-- @tparam number backoff_ms the time between a failed attempt to connect and the next one
-- @treturn boolean
function Channel:is_ready(node, backoff_ms)
  local old <const> = self.connections[node.id]
  if old and not old.is_retired then return old.is_established == true end
  if not old or old.is_established or self.world:now() >= old.dialed_ms + backoff_ms then flush(connect(self, node)) end
  return false
end

--- Lets no more bytes reach a node on the current connection. The other direction still works.
-- @param node
function Channel:mute(node)
  local connection <const> = self.connections[node.id]
  if connection then connection.is_mute = true end
end

--- Opens a stream. Its head leaves with the first Stream:send.
-- @param node
-- @tparam string method
-- @tparam string target
-- @tparam table headers a list of {name, value}
-- @return a `<close>` value. `headers` has the headers and trailers of the response by name. `ending` becomes
-- "complete", "refused" (the node has not executed the request) or "closed", with `reset_code` unless the whole
-- connection has ended. If the caller sets `is_slow`, only Stream:take opens the window again
function Channel:open(node, method, target, headers)
  local connection = self.connections[node.id]
  if not connection or connection.is_retired then connection = connect(self, node) end
  local id <const> = assert(connection.session:request {
    { ":method", method }, { ":scheme", "http" }, { ":authority", "kv" }, { ":path", target }, table.unpack(headers),
  })
  local stream <const> = { connection = connection, id = id, headers = {}, parts = {}, waits = {} }
  connection.streams[id], connection.count = setmetatable(stream, Stream), connection.count + 1
  self.judge:saw("many streams", connection.count == MANY_STREAMS)
  return stream
end

-- ---- a stream ----

--- Sends a part of the body, unless the stream has ended.
-- @tparam string bytes
-- @tparam[opt] boolean is_last
function Stream:send(bytes, is_last)
  if self.ending then return end
  self.connection.session:send(self.id, bytes)
  if is_last then self.connection.session:finish(self.id) end
  flush(self.connection)
end

--- Waits for data, or for the end of the stream.
-- @tparam number deadline_ms
-- @treturn boolean false, at once, if the stream has ended or the deadline has passed
function Stream:wait(deadline_ms)
  local world <const>, wait <const> = self.connection.channel.world, { at = deadline_ms }
  if self.ending or world:now() >= deadline_ms then return false end
  table.insert(self.waits, wait)
  world.tasks:wait(wait)
  return true
end

--- Returns the data that has arrived since the previous call.
-- @treturn string
function Stream:take()
  if not self.parts[1] then return "" end
  local connection <const>, bytes <const> = self.connection, table.concat(self.parts)
  self.parts = {}
  if self.is_slow and not self.ending then
    connection.channel.judge:saw("full window", #bytes == connection.channel.window)
    connection.session:consume(self.id, #bytes)
    flush(connection)
  end
  return bytes
end

function Stream:__close()
  if not self.connection.streams[self.id] then return end
  self.connection.session:reset(self.id, CANCEL)
  flush(self.connection)
end

return M
