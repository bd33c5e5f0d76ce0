--- The connection of a console to a node on the same machine, through the node's admin socket and HTTP port. If the
-- target is an endpoint, `attach` uses kvserver.tools.session.remote instead.
--
--     local node <close> = assert(console_node.attach "n1.data/admin.sock")
--     print(node.about.id, node:call("health").ready, node:http():get("a").value)
local admin_client = require "kvserver.admin_client"
local client = require "kvserver.client"
local endpoint = require "kvserver.base.endpoint"
local environment = require "kvserver.environment"
local EXIT = require "kvserver.base.exit_codes"
local files = require "kvserver.base.files"
local remote = require "kvserver.tools.session.remote"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local M = {}

local ATTACH_MS <const> = 5000

-- Returns the name of the user who runs the console. Replaces special characters, so the name is valid in an HTTP
-- header.
local function user_name()
  local name <const> = environment.get "SUDO_USER" or environment.get "USER" or (uv.os_get_passwd() or {}).username
  return (tostring(name or uv.getuid()):gsub("[^%w._@-]", "_"))
end

local Node = {}
Node.__index = Node

-- Copies the response to the command `attach` or `ping` into `self.about`. Many functions print the strings in this
-- table, so the strings are escaped for the terminal here.
local function learn(self, about)
  for name, value in pairs(about) do
    self.about[name] = type(value) == "string" and texts.terminal(value) or math.type(value) and value or nil
  end
end

--- Connects to the node, or reconnects after the connection was lost.
-- @tparam[opt=5000] number timeout_ms
-- @treturn boolean whether the console is connected
-- @treturn ?string the error message
function Node:connect(timeout_ms)
  timeout_ms = timeout_ms or ATTACH_MS
  local admin <const>, why = admin_client.connect(self.path, timeout_ms)
  if not admin then return false, why end
  local about <const>, problem = admin:call("attach", user_name(), math.tointeger(uv.os_getpid()))
  if type(about) ~= "table" or type(about.commands) ~= "table" or not about.id then
    admin:close()
    if problem == "timeout" then problem = ("no response in %g s; the node may be hung"):format(timeout_ms / 1000) end
    return false, ("%s: %s"):format(self.path, problem or "this is not the admin socket of a node")
  end
  self:close()
  admin.timeout_ms = nil -- no timeout: the user can cancel with Ctrl-C
  self.admin, self.commands, self.about = admin, about.commands, {}
  for _, row in ipairs(self.user_rows or {}) do table.insert(self.commands, row) end
  self.access = about.access or {}
  self.access.token = client.default_token() or not self.access.ca and self.access.token
  self.access.user, self.access.max_body = user_name(), remote.RESPONSE_BYTES_MAX
  self.access.insecure = not self.access.ca -- the node itself reaches the other members without TLS
  if about.uncertified then self.access.token = self.access.token or about.uncertified.token end
  learn(self, about)
  return true
end

-- Returns whether the connection `origin` has no TLS, and lists these endpoints as members.
local function are_plain_members(origin, endpoints)
  if not origin or not origin.access.insecure then return false end
  local listed <const> = {}
  for _, peer in ipairs(origin:call "raft.peers" or {}) do listed[peer.address] = true end
  for _, one in ipairs(endpoints) do
    if not listed[one.address] then return false end
  end
  return true
end

--- Connects to a node.
-- @tparam string path the path of the admin socket, or endpoints with commas between them (kvserver.base.endpoint)
-- @tparam[opt=5000] number timeout_ms
-- @tparam[opt] string ca the file with the certificate authorities for https (see kvserver.tools.session.remote)
-- @param[opt] origin the connection of the calling script. The addresses of its members count like its own
-- @return the node; or nil, an error message, and EXIT.USAGE if the token would go out without TLS. The node is a
-- `<close>` value with these fields:
--   - `about`: `id`, `role`, `term`, `leader_id`, `address`, ...
--   - `commands`: rows of kvserver.admin.commands. If the caller sets `user_rows`, each new connection adds these
--   - `path`: the argument `path`
--   - `access`: options for kvserver.client that grant full access
function M.attach(path, timeout_ms, ca, origin)
  local endpoints <const> = not uv.fs_stat(path) and endpoint.parse_list(path)
  if endpoints then
    local exposed <const> = client.exposed_endpoint(endpoints, { ca = ca })
    local insecure <const> = exposed and are_plain_members(origin, endpoints)
    local node <const>, why = remote.attach(path, timeout_ms, ca, insecure)
    if node then return node end
    return nil, why, exposed and not insecure and EXIT.USAGE or nil
  end
  local self <const> = setmetatable({ path = path }, Node)
  local ok <const>, why = self:connect(timeout_ms)
  if ok then return self end
  return nil, why
end

function Node:call(name, ...)
  return self.admin:call(name, ...)
end

function Node:http()
  self.http_client = self.http_client or client.connect(self.about.address, self.access)
  return self.http_client
end

function Node:why_closed()
  return self.admin.why_closed
end

--- Updates the role and term of the node in the field `about`.
function Node:refresh()
  local about <const> = self:call "ping"
  if about then learn(self, about) end
end

function Node:close()
  if self.admin then self.admin:close() end
  if self.http_client then self.http_client:close() end
  self.http_client = nil
end

Node.__close = Node.close

local PATH_BYTES_MAX <const> = files.SOCKET_PATH_BYTES_MAX
local PING_MS <const> = 1000
local PROGRAM <const> = "kvserver" -- the name of kvserver processes in /proc/PID/comm
local LISTENING <const> = 0x10000 -- the flag that marks a listening socket in /proc/net/unix

local function kind_of(path)
  local status <const> = uv.fs_stat(path)
  return status and status.type
end

-- ---- the nodes of this machine ----

-- Returns the inodes of all open sockets of kvserver processes that this user can inspect.
local function inodes_of_program()
  local inodes <const> = {}
  for _, pid in ipairs(files.visible_names "/proc") do
    local comm <close> = pid:find "^%d" and io.open(("/proc/%s/comm"):format(pid)) or nil
    if comm and comm:read "l" == PROGRAM then
      for _, fd in ipairs(files.visible_names(("/proc/%s/fd"):format(pid))) do
        local link <const> = uv.fs_readlink(("/proc/%s/fd/%s"):format(pid, fd))
        local inode <const> = link and link:match "^socket:%[(%d+)%]$"
        if inode then inodes[inode] = true end
      end
    end
  end
  return inodes
end

-- Returns the members that a node knows, as a text such as "n1=10.0.0.1:7000,n2=10.0.0.2:7000"; or nil if the node does
-- not respond.
local function peers_of(admin)
  local rows <const>, peers = admin:call "raft.peers", {}
  if type(rows) ~= "table" then return nil end
  for i, row in ipairs(rows) do peers[i] = ("%s=%s"):format(row.id, row.address) end
  return table.concat(peers, ",")
end

--- Returns the nodes on this machine whose admin sockets this user can open. Waits at most 1 s for each response.
-- @treturn {table,...} the `id`, `pid`, `path` and `peers` of each node, sorted by path. `peers` lists the members of
-- the node's cluster in the format of --peers
function M.nodes()
  local file <close> = io.open "/proc/net/unix"
  local inodes <const>, paths, found = inodes_of_program(), {}, {}
  for line in file and file:lines() or function() end do
    local flags <const>, inode, path = line:match "^%x+: %x+ %x+ (%x+) %x+ %x+ +(%d+) (/.+)$"
    if path and tonumber(flags, 16) & LISTENING ~= 0 and (inodes[inode] or path:find "/admin%.sock$") then
      paths[path] = true
    end
  end
  for path in pairs(paths) do
    local admin <close> = admin_client.connect(path, PING_MS)
    local response <const> = admin and admin:call "ping"
    if type(response) == "table" and type(response.id) == "string" then
      found[#found + 1] = { id = response.id, pid = response.pid, path = path, peers = peers_of(admin) }
    end
  end
  table.sort(found, function(a, b) return a.path < b.path end)
  return found
end

-- ---- the target ----

-- Returns the path of the default admin socket: the socket in ./kvdata if it exists, or else the socket of the only
-- node on this machine. If there is no node or more than one, returns nil, an error message, and the exit code.
local function find_node()
  if kind_of "./kvdata/admin.sock" == "socket" then return "./kvdata/admin.sock" end
  local found <const> = M.nodes()
  if #found == 1 then
    local path <const> = found[1].path
    if not client.default_token() or (uv.fs_stat(path) or {}).uid == uv.getuid() then return path end
    return nil, ("the only running node belongs to another user, who would get your KVSERVER_TOKEN; if you trust this "
      .. "node, run: kvserver --console %s"):format(texts.terminal(texts.shell_word(path))), EXIT.USAGE
  end
  if #found == 0 then
    return nil, "found no running node that this user can access; start a node, or give its data directory or URL as "
      .. "TARGET", EXIT.NO_ANSWER
  end
  local lines <const> = { "several nodes run on this machine; choose one of these targets:" }
  for i, node in ipairs(found) do
    lines[i + 1] = ("  kvserver --console %s   (%s)"):format(texts.terminal(texts.shell_word(node.path)),
      texts.terminal(node.id))
  end
  return nil, table.concat(lines, "\n"), EXIT.USAGE
end

--- Returns the path of the admin socket for the command-line argument TARGET. Endpoints are returned unchanged.
-- @tparam ?string target a data directory, the path of a socket, or endpoints. Default: the node that uses
-- ./kvdata, or the only node on this machine
-- @treturn ?string the path; or nil, an error message, and the exit code
function M.resolve(target)
  if not target then return find_node() end
  local kind <const> = kind_of(target)
  if not kind and endpoint.parse_list(target) then return target end
  if not kind and target:find "://" then
    return nil, target .. ": expected a URL such as https://HOST:PORT, without a path", EXIT.USAGE
  elseif not kind and target:find ":%d+," then
    return nil, target .. ": expected HOST:PORT or a URL for each endpoint", EXIT.USAGE
  end
  local path <const> = kind == "directory" and target:gsub("/+$", "") .. "/admin.sock" or target
  if #path > PATH_BYTES_MAX then
    return nil, ("%s: expected a path of up to %d bytes, the limit for Unix sockets, got %d bytes; use a relative path")
      :format(path, PATH_BYTES_MAX, #path), EXIT.USAGE
  elseif kind == "directory" and kind_of(path) ~= "socket" then
    return nil, ("%s: no node runs there (there is no %s)"):format(target, path), EXIT.NO_ANSWER
  elseif not kind then
    return nil, target .. ": expected an existing data directory or socket", EXIT.NO_ANSWER
  elseif kind ~= "directory" and kind ~= "socket" then
    return nil, target .. ": not a socket; TARGET must be a data directory or an admin socket", EXIT.USAGE
  end
  return path
end

return M
