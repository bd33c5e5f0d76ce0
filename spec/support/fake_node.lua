--- A fake node with an admin socket. The spec decides how the node answers requests.
--
--     local node <close> = fake_node.listen(function(session, request) session:answer(7) end)
--     console_node.attach(node.path)
local admin_commands = require "kvserver.admin.commands"
local closed_port = require "spec.support.closed_port"
local directory = require "spec.support.directory"
local json = require "kvserver.json"
local unixsocket = require "kvserver.unixsocket"
local uv = require "luv"
local version = require "kvserver.version"

local M = {}

local BACKLOG <const> = 8

local Session = {}
Session.__index = Session

--- Sends a text as it is, without JSON encoding.
function Session:send(text)
  self.pipe:write(text)
end

function Session:answer(result)
  self:send(json.encode { ok = true, result = result } .. "\n")
end

function Session:close()
  if not self.pipe:is_closing() then self.pipe:close() end
end

local Node = {}
Node.__index = Node

local function take_line(node, session, line)
  local request <const> = assert(json.decode(line))
  if request["do"] == "ping" then return session:answer(node.about) end
  node.requests[#node.requests + 1] = request
  if request["do"] ~= "attach" then return node.handle(session, request) end
  if type(node.about) == "string" then return session:send(node.about) end
  session:answer(node.about)
end

local function accept(node)
  local session <const> = setmetatable({ pipe = uv.new_pipe(false) }, Session)
  assert(node.listener:accept(session.pipe))
  node.sessions[#node.sessions + 1] = session
  local input = ""
  session.pipe:read_start(function(_, data)
    if not data then return session:close() end
    input = input .. data
    for line in input:gmatch "([^\n]*)\n" do take_line(node, session, line) end
    input = input:match "[^\n]*$"
  end)
end

--- Opens the admin socket. Consoles of other specs search the machine for nodes, and their requests must not reach this
-- node. So the socket is renamed: the system then lists it under a path that does not exist.
-- @tparam[opt=false] boolean is_listed true: consoles that search for nodes find this node
function Node:listen(is_listed)
  local bound <const> = is_listed and self.path or self.path .. ".new"
  self.listener = uv.new_pipe(false)
  assert(self.listener:open(assert(unixsocket.bind(bound))))
  assert(os.rename(bound, self.path))
  assert(self.listener:listen(BACKLOG, function() accept(self) end))
end

--- Closes all connections and the socket, as a crash does.
function Node:die()
  self.listener:close()
  for _, session in ipairs(self.sessions) do session:close() end
  self.sessions = {}
end

function Node:__close()
  if not self.listener:is_closing() then self:die() end
  self.dir:remove()
end

--- Starts a fake node.
-- @tparam[opt] function handle `handle(session, request)` is called for all requests except `attach` and `ping`.
-- Without `handle`, only `attach` and `ping` get a response
-- @tparam[opt] table|string about overrides for the default responses. A table replaces fields of the response to
-- `attach` and `ping`. A string replaces the whole response to `attach`
-- @return a `<close>` value with `path`, `about`, `requests` (without pings), `sessions`, `die()` and `listen()`
function M.listen(handle, about)
  local dir <const>, rows = directory.new(), {}
  for i, row in ipairs(admin_commands.rows) do
    rows[i] = { name = row.name, arguments = row.arguments, summary = row.summary, help = row.help }
  end
  local whole = { id = "n2", version = version, role = "follower", term = 7, leader_id = "n1", members = 3, pid = 99,
    cluster = "n1,n2,n3", address = closed_port.ADDRESS, commands = rows }
  if type(about) == "string" then whole = about end
  for name, value in pairs(type(about) == "table" and about or {}) do whole[name] = value end
  local self <const> = setmetatable({
    dir = dir, path = dir.path .. "/admin.sock", handle = handle or function() end, about = whole, sessions = {},
    requests = {},
  }, Node)
  self:listen()
  return self
end

return M
