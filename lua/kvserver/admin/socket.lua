--- The admin socket of a node: a Unix socket for inspecting and controlling the node.
--
--     local admin = require "kvserver.admin.socket"
--     local socket <close> = assert(admin.listen { path = "n1.data/admin.sock", node = node, config = config })
--
-- A request is a line of JSON, such as `{"do":"raft.log","args":[1,10]}`. The response is a line, too:
-- `{"ok":true,"result":...}` or `{"ok":false,"err_msg":"..."}`. A client can send several requests at once, and gets
-- the responses in the same order. kvserver.admin.commands defines the commands, and kvserver.admin_client is a client.
--
-- A task serves each connection. All tasks together get only a fraction of each iteration of the event loop, so they
-- cannot block the node. A connection keeps at most one response in memory, because its task reads the next request
-- only after sending the response.
local contexts = require "kvserver.admin.context"
local dispatch = require "kvserver.admin.dispatch"
local json = require "kvserver.json"
local lines = require "kvserver.base.lines"
local log = require "kvserver.log"
local mistake = require "kvserver.base.mistake"
local task = require "kvserver.task"
local unixsocket = require "kvserver.unixsocket"
local uv = require "luv"

local M = {}

local LINE_BYTES_MAX <const> = 65536 -- maximum length of a request; a longer request closes the connection
local CONNECTIONS_MAX <const> = 64
local BACKLOG <const> = 64
local SEND_TIMEOUT_MS <const> = 10000 -- a connection closes if sending a response takes longer

local function refusal(why)
  return json.encode { ok = false, err_msg = why }
end

-- Runs a request. Returns the response and, for some commands, a function to call after the response is sent.
local function answer(context, line)
  local request <const>, why = json.decode(line)
  if request == nil then return refusal("request: " .. why) end
  if type(request) ~= "table" then return refusal "request: expected an object" end
  for name in next, request do
    if name ~= "do" and name ~= "args" then return refusal(mistake.unknown("field", name, { "do", "args" })) end
  end
  context.afterwards = nil
  local ok <const>, text = pcall(function()
    return json.encode { ok = true, result = dispatch.run(context, request["do"], request.args) }
  end)
  return ok and text or refusal(dispatch.reason(text)), context.afterwards
end

local Connection = {}
Connection.__index = Connection

-- Sends a line, and waits until the kernel has accepted all of it. Returns false after an error or a timeout.
function Connection:send(text)
  local sent <const> = task.event()
  self.pipe:write({ text, "\n" }, function(failed) sent:set(not failed) end)
  local in_time <const>, ok = sent:wait(self.socket.send_timeout_ms)
  return in_time and ok
end

function Connection:serve()
  local _ <close> = self
  if self.socket.count > CONNECTIONS_MAX then
    self:send(refusal(("too many connections: the limit is %d"):format(CONNECTIONS_MAX)))
    return
  end
  local context <const> = setmetatable({ connection = self }, { __index = self.socket.context })
  local input <const> = lines.open(self.pipe, LINE_BYTES_MAX)
  for line in input.next, input do
    local text <const>, afterwards = answer(context, line)
    local sent <const> = self:send(text)
    if afterwards then afterwards() end
    if not sent then return end
  end
  if input.too_long then self:send(refusal(("request: expected a line of up to %d bytes"):format(LINE_BYTES_MAX))) end
end

function Connection:close()
  if not self.socket.connections[self] then return end
  self.socket.connections[self] = nil
  self.socket.count = self.socket.count - 1
  self.pipe:close()
end

Connection.__close = Connection.close

local Socket = {}
Socket.__index = Socket

--- Serves a connection, which need not have come through the socket's file.
-- @param pipe a luv handle of a connected Unix socket; the admin socket closes it
-- @tparam[opt=false] boolean is_external the connection is not from a part of the node, such as its hooks
function Socket:adopt(pipe, is_external)
  local connection <const> = setmetatable({
    socket = self, pipe = pipe, start_ms = task.now_ms(), is_external = is_external,
  }, Connection)
  connection.uid, connection.pid = unixsocket.peer(pipe:fileno())
  self.connections[connection], self.count = true, self.count + 1
  connection.task = task.spawn(connection.serve, connection)
end

local function accept(self)
  local pipe <const> = uv.new_pipe(false)
  if self.listener:accept(pipe) then self:adopt(pipe, true) else pipe:close() end
end

local function identity(path)
  local about <const> = uv.fs_lstat(path)
  return about and about.dev .. ":" .. about.ino
end

--- Opens the admin socket. Replaces a socket file left by a process that has ended. Any other file at the path is an
-- error.
-- @tparam table options
--   path             the path of the socket; nil: there is no file, and connections come only from `adopt`
--   node             the node (see kvserver.server)
--   config           all options of the node, from kvserver.node.config.complete
--   restart, stop    functions that restart or stop the node; nil if the process cannot do this
--   program          the path of the program that a restart runs
--   send_timeout_ms  the timeout for sending a response (default: 10000)
-- @return the socket, a `<close>` value; or nil and an error message
function M.listen(options)
  local fd, why
  if options.path then fd, why = unixsocket.bind(options.path) end
  if why then return nil, why end
  local self <const> = setmetatable({
    path = options.path, identity = fd and identity(options.path), listener = uv.new_pipe(false),
    connections = {}, count = 0,
    send_timeout_ms = options.send_timeout_ms or SEND_TIMEOUT_MS,
  }, Socket)
  self.context = contexts.new(self, options)
  if not fd then return self end
  assert(self.listener:open(fd))
  local ok <const>, problem = self.listener:listen(BACKLOG, function(failed)
    if failed then return log.write("warn", "admin", "accept_failed", { why = failed }) end
    accept(self)
  end)
  if ok then return self end
  self:close()
  return nil, ("%s: %s"):format(options.path, problem)
end

--- Closes the socket and all connections. Removes the socket file, unless another process has replaced it. Later calls
-- do nothing.
-- @tparam[opt="the node stops"] string why the reason that is sent to all clients
function Socket:close(why)
  if self.closed then return end
  self.closed = true
  self.listener:close()
  for connection in pairs(self.connections) do
    connection.pipe:try_write(refusal(why or "the node stops") .. "\n")
    connection.task:cancel()
    connection:close() -- a task that is cancelled before it starts does not close its connection
  end
  self.context:close()
  if self.identity and identity(self.path) == self.identity then uv.fs_unlink(self.path) end
end

function Socket:__close()
  self:close()
end

return M
