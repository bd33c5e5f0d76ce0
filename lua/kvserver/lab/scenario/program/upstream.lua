--- Sends one request of a program to a node, on a connection of its own, and reads the response.
-- It uses HTTP/1.1, in which an error of gRPC keeps its HTTP status. Only a gRPC stream of watches needs HTTP/2.
local http = require "kvserver.http"
local http2 = require "kvserver.http2"
local messages = require "kvserver.scenario.history.traffic.etcd_messages"

local M = {}

local Upstream = {}
Upstream.__index = Upstream

local OK <const>, UNAVAILABLE <const> = 200, 503
local RESPONSE_BYTES_MAX <const> = 1 << 32
-- These headers describe one connection, so they are not passed on.
local OF_CONNECTION <const> = {
  connection = true, ["content-length"] = true, expect = true, ["keep-alive"] = true, ["transfer-encoding"] = true,
}

--- Returns the headers of a message of kvserver.http in two forms.
-- @tparam table message
-- @treturn table lower-case name -> value
-- @treturn string the lines of the headers that are passed on
function M.headers_of(message)
  local values <const>, lines <const> = {}, {}
  for _, header in ipairs(message.headers) do
    local name <const> = header.name:lower()
    values[name] = values[name] and values[name] .. ", " .. header.value or header.value
    if not OF_CONNECTION[name] then lines[#lines + 1] = header.name .. ": " .. header.value .. "\r\n" end
  end
  return values, table.concat(lines)
end

--- Appends header lines to a list of fields of kvserver.http2.
-- @tparam string lines
-- @tparam table fields
-- @treturn table fields
function M.fields_of(lines, fields)
  for name, value in lines:gmatch "([^:]+): (.-)\r\n" do fields[#fields + 1] = { name:lower(), value } end
  return fields
end

--- Returns the index of the change that an event of a stream reports.
-- @tparam table request
-- @tparam string event
-- @treturn ?integer nil for an event without changes
-- @treturn ?table in etcd's API, the decoded message
function M.change_of(request, event)
  local call <const> = request.meaning.etcd
  if not call then return event:find("\nevent: change\n", 1, true) and tonumber(event:match "^id: (%d+)" or 0) end
  local message <const> = messages.decode(call, "response", event) or {}
  return message.events and message.events[#message.events].kv.mod_revision, message
end

local function flush(self)
  local bytes <const> = self.session:output()
  if bytes ~= "" and not self.is_over then self.connection:write(bytes) end
end

local function on_frames(self, bytes)
  if not bytes or not self.session:feed(bytes) then return self:abort() end
  for _, event in ipairs(self.session:events()) do
    if event.kind == "headers" and self.head then
      self.trailers = event.headers
    elseif event.kind == "headers" then -- only an error has no body
      self.head = { status = event.is_last and UNAVAILABLE or OK, headers = {} }
      for _, field in ipairs(event.headers) do
        if field[1] ~= ":status" then table.insert(self.head.headers, { name = field[1], value = field[2] }) end
      end
    elseif event.kind == "data" then
      table.insert(self.pieces, event.data)
      self.session:consume(event.id, #event.data)
    elseif event.kind == "end" or event.kind == "closed" then
      self.is_complete = event.kind == "end"
      return self:abort()
    end
  end
  flush(self)
  self.signal:notify()
end

local function send_stream(self, world, request, channel)
  self.session = http2.client()
  self.connection = world:dial(request.node, function(bytes) on_frames(self, bytes) end)
  local id <const> = self.session:request(M.fields_of(request.header_lines,
    { { ":method", request.method }, { ":scheme", "http" }, { ":path", request.target } }))
  world:spawn(function()
    local bytes = request.body
    while bytes do
      self.session:send(id, bytes)
      flush(self)
      bytes = channel:read()
    end
    self.session:finish(id)
    flush(self)
  end)
  return self
end

local function on_data(self, bytes)
  local event <const> = bytes and self.parser:feed(bytes)[1] or not bytes and self.parser:finish()
  local message <const> = event and event.type == "message" and event or self.parser:drain()
  if message then
    self.head = self.head or message
    table.insert(self.pieces, message.body)
  end
  self.is_complete = self.is_complete or message ~= nil and message == event
  if event or not bytes then self:abort() else self.signal:notify() end
end

--- Sends a request.
-- @param world
-- @tparam table request node (its id), method, target, headers, header_lines, body and meaning
-- @tparam table channel has the rest of a request that is a stream (kvserver.scenario.program.relay)
-- @return the exchange
function M.send(world, request, channel)
  local self <const> = setmetatable({
    signal = world:signal(), pieces = {}, parser = http.parser { kind = "response", max_body = RESPONSE_BYTES_MAX },
    watch = (request.meaning.etcd or {}).has_events and request.meaning.etcd,
  }, Upstream)
  if self.watch and self.watch.is_grpc and channel.read then return send_stream(self, world, request, channel) end
  if request.method == "HEAD" then self.parser:expect_head() end
  local headers <const> = request.headers
  local has_length <const> = headers["content-length"] or headers["transfer-encoding"] or request.body ~= ""
  self.connection = world:dial(request.node, function(bytes) on_data(self, bytes) end)
  self.connection:write(("%s %s HTTP/1.1\r\n%s%s%s\r\n"):format(request.method, request.target, request.header_lines,
    headers.host and "" or "Host: 127.0.0.1\r\n", has_length and ("Content-Length: %d\r\n"):format(#request.body) or "")
    .. request.body)
  return self
end

--- Closes the connection, which ends the waits of this exchange.
function Upstream:abort()
  self.is_over = true
  if self.connection then self.connection:reset() end
  self.signal:notify()
end

local function event_size(self, text)
  if self.session then return messages.grpc_size(text) end
  return (select(2, text:find(self.watch and "\n" or "\n\n", 1, true)))
end

-- Returns a function that waits for the next event of a stream. It returns nil at the end of the stream, and whether
-- the node has ended the stream.
local function events_of(self)
  local text = ""
  return function()
    while true do
      local pieces <const> = self.pieces
      self.pieces = {}
      text = text .. table.concat(pieces)
      local last <const> = event_size(self, text)
      if last then
        local event <const> = text:sub(1, last)
        text = text:sub(last + 1)
        return event
      end
      if self.is_over and not self.pieces[1] then return nil, self.is_complete end
      self.signal:wait()
    end
  end
end

--- Waits for the response, or for the head of a stream of events.
-- @treturn ?table status, headers, header_lines, and either body or next_event; or nil and "closed"
function Upstream:response()
  while not self.head and not self.is_over do self.signal:wait() end
  if not self.head then return nil, "closed" end
  local response <const> = { status = self.head.status, keep_alive = self.head.keep_alive }
  response.headers, response.header_lines = M.headers_of(self.head)
  local has_events <const> = (response.headers["content-type"] or ""):find "^text/event%-stream"
  if has_events and not self.is_complete or self.watch and response.status == OK then
    response.next_event, response.is_partial = events_of(self), true
    return response
  end
  while not self.is_over do self.signal:wait() end
  if not self.is_complete then return nil, "closed" end
  response.body = table.concat(self.pieces)
  return response
end

return M
