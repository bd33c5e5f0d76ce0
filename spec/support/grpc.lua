--- Calls a simulated cluster of spec.support.etcd over gRPC. A message is a table with the field numbers of rpc.proto.
--
--     local client = grpc.connect(c, c.follower)
--     assert.equal("0", client:call("KV/Put", { "key", "value" }):status())
local assert = require "luassert"
local frames = require "spec.support.h2_frames"
local hpack = require "native.hpack"

local NO_TABLE <const> = frames.frame(frames.SETTINGS, 0, 0, (">I2I4"):pack(1, 0))
local WINDOW <const>, UNKNOWN_FIELD <const> = 16384, 15

local function varint(number)
  return number < 128 and string.char(number) or string.char(number & 127 | 128) .. varint(number >> 7)
end

local function encode(fields)
  if type(fields) == "string" then return fields end
  local bytes = ""
  for number = 1, UNKNOWN_FIELD do
    local value <const> = fields[number]
    if math.type(value) then
      bytes = bytes .. varint(number << 3) .. varint(value)
    elseif value then
      bytes = bytes .. varint(number << 3 | 2) .. varint(#encode(value)) .. encode(value)
    end
  end
  return bytes
end

-- Returns the last field with the first number, the field with the second number inside it, and so on.
local function field(bytes, number, ...)
  if not number then return bytes end
  local at, found = 1, nil
  local function take()
    local byte <const> = bytes:byte(at)
    at = at + 1
    return byte < 128 and byte or byte & 127 | take() << 7
  end
  while at <= #bytes do
    local tag <const>, value = take(), take()
    if tag & 7 == 2 then value, at = bytes:sub(at, at + value - 1), at + value end
    if tag >> 3 == number then found = value end
  end
  return field(found, ...)
end

local function message(fields) return (">Bs4"):pack(0, encode(fields)) end

local Stream = {}
Stream.__index = Stream

function Stream:write(bytes, ends)
  self.client.socket:write(frames.data(self.id, bytes, ends))
  return self
end

function Stream:send(fields, ends) return self:write(message(fields), ends) end

-- Runs the cluster, and returns the new messages.
function Stream:read(ms)
  self.client:run(ms)
  local messages <const>, at = {}, 1
  while at <= #self.body do messages[#messages + 1], at = (">xs4"):unpack(self.body, at) end
  self.body = ""
  return messages
end

-- Runs the cluster, and returns "open", "0", or the code and the text of the error.
function Stream:status(ms)
  self.client:run(ms)
  if not self.ended then return "open" end
  assert.same({ "200", "application/grpc" }, { self.fields[":status"], self.fields["content-type"] })
  return (("%s %s"):format(self.fields["grpc-status"], self.fields["grpc-message"] or ""):gsub(" $", ""))
end

local Client = {}
Client.__index = Client

local function connect(c, node, hello)
  local socket <const> = c.world:connect(node or c.leader)
  socket:write((hello or frames.HELLO) .. NO_TABLE .. frames.window(0, 1 << 30))
  return setmetatable({ cluster = c, socket = socket, streams = {}, input = "" }, Client)
end

function Client:run(ms)
  self.cluster:run(ms or 100)
  self.input = frames.split(self.input .. self.socket:read(), function(kind, flags, id, payload)
    local stream <const> = self.streams[(id + 1) // 2]
    if kind == frames.HEADERS then hpack.decode(payload, stream.fields) end
    if kind == frames.DATA then stream.body = stream.body .. payload end
    if kind <= frames.HEADERS and flags & 1 == 1 then stream.ended = true end
    if kind == frames.WINDOW and stream then stream.credit = stream.credit + (">I4"):unpack(payload) end
    if kind == frames.RESET and stream then stream.reset_code = (">I4"):unpack(payload) end
    if kind == frames.GOAWAY then self.goaway = payload end
  end)
end

function Client:request(line, fields)
  local stream <const> = { client = self, id = 2 * #self.streams + 1, fields = {}, body = "", credit = WINDOW }
  self.streams[#self.streams + 1] = stream
  self.socket:write(frames.head(stream.id, line, fields))
  return setmetatable(stream, Stream)
end

-- The further arguments are names and values of headers.
function Client:open(name, ...)
  return self:request("POST /etcdserverpb." .. name,
    { ":authority", "#any/text", "content-type", "application/grpc", "te", "trailers", ... })
end

function Client:call(name, fields, ...) return self:open(name, ...):send(fields, true) end

return { connect = connect, field = field, message = message, WINDOW = WINDOW, UNKNOWN_FIELD = UNKNOWN_FIELD }
