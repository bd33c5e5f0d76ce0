--- HTTP/2 between a program and kvserver.scenario.program.relay, which describes a framing. Each stream is a channel.
--
-- A stream is one request, with two exceptions in gRPC. Each keepalive of a stream is a request of its own. A stream of
-- watches is a request from its first message on, and its further messages follow through the channel's `read`.
local http2 = require "kvserver.http2"
local messages = require "kvserver.scenario.history.traffic.etcd_messages"
local upstream = require "kvserver.scenario.program.upstream"

local M = {}

local Stream = {}
Stream.__index = Stream

local OK <const> = 200
local SUCCESS <const> = { { "grpc-status", "0" } }

local function flush(connection)
  local bytes <const> = connection.session:output()
  if bytes ~= "" then connection.socket:write(bytes) end
end

-- ---- responses ----

function Stream:write_head(status, lines, is_last)
  if self.has_head then return end
  self.has_head = true
  self.session:respond(self.id, upstream.fields_of(lines, { { ":status", tostring(status) } }), is_last)
  flush(self.connection)
end

function Stream:write_event(bytes)
  self.session:send(self.id, bytes)
  flush(self.connection)
end

function Stream:write_end(trailers)
  self.session:finish(self.id, trailers)
  self.is_answered = true
  flush(self.connection)
end

-- An error of gRPC comes from the node with an HTTP status (src/http/grpc.h).
function Stream:write_response(response, lines, body)
  local code <const> = response.headers["grpc-status"]
  if self.is_grpc and code and code ~= "0" then
    local status <const> = ("grpc-status: %s\r\ngrpc-message: %s\r\n"):format(code,
      response.headers["grpc-message"] or "")
    if self.has_head then return self:write_end(upstream.fields_of(status, {})) end
    self.is_answered = true
    return self:write_head(OK, "content-type: application/grpc\r\n" .. status, true)
  end
  local length <const> = not self.is_grpc and (body and #body or response.headers["content-length"])
  self:write_head(response.status, length and ("%scontent-length: %s\r\n"):format(lines, length) or lines)
  if body then self:write_event(body) end
  local is_success <const> = self.is_grpc and response.status == OK
  if not (is_success and self.call == "lease/keepalive") then self:write_end(is_success and SUCCESS or nil) end
end

-- ---- requests ----

local function take(self, size)
  local bytes <const> = self.input:sub(1, size)
  self.input = self.input:sub(size + 1)
  return bytes
end

--- Waits for more bytes of the request.
-- @treturn ?string nil at its end
function Stream:read()
  while self.input == "" and not self.is_complete and not self.has_ended do self.signal:wait() end
  return self.input ~= "" and take(self, #self.input) or nil
end

local function serve_stream(self, relay)
  local is_streamed <const> = self.call == "watch" or self.call == "lease/keepalive"
  while not self.is_answered do
    local size <const> = is_streamed and messages.grpc_size(self.input) or self.is_complete and #self.input
    if is_streamed and size == 0 then
      self:write_head(OK, "content-type: application/grpc\r\n")
      self:write_end(SUCCESS)
    elseif size then
      self.message.body = take(self, size)
      if not relay.handle(self.connection, self, self.message) and not self.has_ended then
        self.connection.is_broken = true
        self.connection.socket:reset()
        return self.connection.signal:notify()
      end
    elseif not self.has_ended then
      self.signal:wait()
    end
    if self.has_ended and (size or not self.is_complete) then return end
  end
end

local function open(connection, event)
  local fields <const>, headers <const> = {}, {}
  for _, field in ipairs(event.headers) do
    local name <const> = field[1] == ":authority" and "host" or field[1]
    if not name:find "^:" and not (name == "host" and fields.host) then
      headers[#headers + 1] = { name = name, value = field[2] }
    end
    fields[name] = field[2]
  end
  local path <const>, query <const> = (fields[":path"] or ""):match "^([^?]*)%??(.*)$"
  local call <const> = messages.call_of(path)
  return setmetatable({
    connection = connection, session = connection.session, id = event.id, signal = connection.world:signal(),
    input = "", message = { method = fields[":method"] or "", path = path, query = query, headers = headers },
    is_grpc = (fields["content-type"] or ""):find "^application/grpc" ~= nil,
    call = call and call.is_grpc and call.name,
  }, Stream)
end

local function dispatch(connection, relay, streams, event)
  local stream <const> = streams[event.id]
  if event.kind == "data" then connection.session:consume(event.id, #event.data) end
  if event.kind == "headers" and not stream then
    streams[event.id] = open(connection, event)
    connection.world:spawn(serve_stream, streams[event.id], relay)
  elseif stream and event.kind == "closed" then
    streams[event.id] = nil
    relay.give_up(stream)
  elseif stream then
    stream.input, stream.is_complete = stream.input .. (event.data or ""), stream.is_complete or event.kind == "end"
    stream.signal:notify()
  end
end

--- Serves a connection until it ends.
-- @tparam table connection
-- @tparam table relay
function M.serve(connection, relay)
  local streams <const> = {}
  connection.session = http2.server()
  while true do
    local bytes <const> = relay.read(connection)
    -- A program that is cut off gets no response to its pings either.
    if not bytes or not connection.faults:await_network(connection) or not connection.session:feed(bytes) then break end
    flush(connection)
    for _, event in ipairs(connection.session:events()) do dispatch(connection, relay, streams, event) end
    flush(connection)
  end
  for _, stream in pairs(streams) do relay.give_up(stream) end
  connection.socket:close()
end

return M
