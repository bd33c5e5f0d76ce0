--- A client of the admin socket of a node. Its functions wait for the response while other tasks run.
--
--     local admin_client = require "kvserver.admin_client"
--     local node <close> = assert(admin_client.connect("n1.data/admin.sock"))
--     print(assert(node:call("status")).role)
--     assert(node:call("fault.link", "n2", { cut = true }))
local json = require "kvserver.json"
local signature = require "kvserver.base.signature"
local task = require "kvserver.task"
local unixsocket = require "kvserver.unixsocket"
local uv = require "luv"

local M = {}

local TIMEOUT_MS <const> = 5000
local RESPONSE_BYTES_MAX <const> = 64 << 20

local Client = {}
Client.__index = Client

local function give_up(self, why)
  if self.why_closed then return end
  self.why_closed = why
  self.pipe:close()
  for _, waiting in ipairs(self.waiting) do waiting:set(nil, why) end
  self.waiting = {}
end

-- Converts base64 to bytes, and strings with 64-bit numbers to integers.
local function restore(result)
  if type(result) ~= "table" then return result end
  json.restore_bytes(result)
  for _, record in ipairs(result) do
    if type(record) == "table" then
      record.seq, record.last_seq = math.tointeger(record.seq), math.tointeger(record.last_seq)
    end
  end
  return result
end

-- Handles a line from the node, which is normally a response. If no call is waiting, the line says why the node is
-- closing the connection.
local function take_response(self, line)
  local response <const>, waiting = json.decode(line), self.waiting[1]
  if type(response) ~= "table" or not waiting and type(response.err_msg) ~= "string" then
    return give_up(self, "the node sent an invalid response: " .. line:sub(1, 200))
  end
  if not waiting then return give_up(self, response.err_msg) end
  table.remove(self.waiting, 1)
  if response.ok then return waiting:set(restore(response.result)) end
  waiting:set(nil, tostring(response.err_msg))
end

-- Collects received data. A response can be long, so its pieces are joined only once, when all have arrived.
local function take(self, data)
  local from = 1
  for finish in data:gmatch "()\n" do
    self.pieces[#self.pieces + 1] = data:sub(from, finish - 1)
    local line <const> = table.concat(self.pieces)
    self.pieces, self.bytes, from = {}, 0, finish + 1
    take_response(self, line)
  end
  self.pieces[#self.pieces + 1] = data:sub(from)
  self.bytes = self.bytes + #data - from + 1
  if self.bytes > RESPONSE_BYTES_MAX then
    give_up(self, ("the response of the node is longer than %d bytes"):format(RESPONSE_BYTES_MAX))
  end
end

local function explain(why)
  local reasons <const> = {
    ECONNREFUSED = "no node runs there; the node that created this socket has ended",
    ENOENT = "this socket does not exist",
    EACCES = "this user has no permission to use the socket; run the command as the user of the node",
    ENOTSOCK = "not a socket",
  }
  return reasons[tostring(why):match "^E[A-Z]+"] or why
end

--- Connects to an admin socket.
-- @tparam string path the path of the socket; or /dev/fd/N for a descriptor that is connected already
-- @tparam[opt=5000] number timeout_ms the timeout for connecting, and for each response
-- @return the client, a `<close>` value; or nil and an error message. The caller can change the field `timeout_ms`
-- (nil: no limit). The field `why_closed` is nil while the connection is open
function M.connect(path, timeout_ms)
  local self <const> = setmetatable({
    pipe = uv.new_pipe(false), waiting = {}, pieces = {}, bytes = 0, timeout_ms = timeout_ms or TIMEOUT_MS,
  }, Client)
  local connected <const> = task.event()
  local fd <const> = math.tointeger(path:match "^/dev/fd/(%d+)$")
  local ok, why
  if fd then
    ok, why = self.pipe:open(fd)
  else
    ok, why = self.pipe:connect(path, function(failed) connected:set(failed) end)
  end
  if fd or not ok then connected:set(why) end
  local in_time, failed = connected:wait(self.timeout_ms)
  if not in_time or failed then
    self.pipe:close()
    return nil, ("%s: %s"):format(path, failed and explain(failed) or "the node does not respond")
  end
  local trusted <const>, stranger = unixsocket.check_peer(self.pipe:fileno(), path)
  if not trusted then
    self.pipe:close()
    return nil, stranger
  end
  self.pipe:read_start(function(_, data)
    if self.why_closed then return end
    if data then return take(self, data) end
    give_up(self, "the connection is closed")
  end)
  return self
end

--- Sends a command and waits for the response.
-- @tparam string name the name of the command (`man kvserver` lists them)
-- @param ...
-- @return the result; or nil and an error message. The message is the error of the command, "timeout", or the reason
-- why the connection is closed
function Client:call(name, ...)
  if self.why_closed then return nil, self.why_closed end
  local arguments <const> = table.pack(...)
  for i = 1, arguments.n do
    if arguments[i] == nil then arguments[i] = json.null end
  end
  arguments.n = nil
  local answered <const> = task.event()
  self.pipe:write(json.encode { ["do"] = name, args = json.array(arguments) } .. "\n")
  self.waiting[#self.waiting + 1] = answered
  local in_time, result, why = answered:wait(self.timeout_ms)
  if not in_time then return nil, "timeout" end
  return result, why
end

--- Closes the connection. Pending and later calls of Client:call return nil and an error message.
function Client:close()
  give_up(self, "the connection is closed")
end

Client.__close = Client.close

signature.functions(M, "admin_client.", {
  connect = { signature.required("path", "string"), signature.optional("timeout_ms", "number") },
})

return M
