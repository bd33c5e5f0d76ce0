--- The connection of a console to a node over HTTP or HTTPS. It has the same methods as a connection from
-- kvserver.tools.console.node, but supports only the commands that need no admin socket. The access token in
-- KVSERVER_TOKEN determines what the console is allowed to do.
--
--     local node <close> = assert(remote.attach("https://10.0.0.1:7000", 5000, "ca.pem"))
--     print(node.about.id, node:call("status").role, node:http():get("a").value)
local admin_commands = require "kvserver.admin.commands"
local client = require "kvserver.client"
local json = require "kvserver.json"
local mistake = require "kvserver.base.mistake"
local texts = require "kvserver.base.texts"

local M = {}

local Remote = {}
Remote.__index = Remote

-- Checks the results of a call to kvserver.client. Returns the response if the call succeeded. Returns nil and an error
-- message if there is no response, or if the response is an error.
local function check(response, kind, text)
  if not response then return nil, ("%s: %s"):format(kind, text) end
  if response.err_code then return nil, ("%s: %s"):format(response.err_code, response.err_msg) end
  return response
end

-- HTTP implementations of commands that kvserver.tools.console.node sends to the admin socket.
local calls <const> = {}

function calls.health(self)
  local now <const>, kind, text = self:http():readyz { retry_ms = 0 }
  if now and now.err_code == "not_ready" then
    return { ready = false, reason = now.reason, behind = now.behind, next_action = now.err_msg }
  end
  local ok <const>, why = check(now, kind, text)
  return ok and { ready = true }, why
end

function calls.status(self)
  local now <const>, why = check(self:http():status())
  if not now then return nil, why end
  return {
    id = now.id, role = now.role, term = now.term, leader_id = now.leader_hint.leader_id,
    ready = (calls.health(self) or {}).ready, applied = now.last_applied, commit = now.commit_index,
    last = now.last_index, lag = now.commit_index - now.last_applied, snapshot_index = now.snapshot_index,
    keys = now.keys, clients = now.clients, leases = now.leases, leases_late_ms = now.leases_late_ms,
    watchers = now.watchers, watch_events = now.watch_events, watch_first_index = now.watch_first_index,
    uptime_ms = now.uptime_ms, version = now.version,
  }
end

function calls.ping(self)
  local now <const>, why = calls.status(self)
  if not now then return nil, why end
  local cluster <const>, problem = check(self:http():cluster())
  if not cluster then return nil, problem end
  local ids <const> = {}
  for i, member in ipairs(cluster.members) do ids[i] = member.id end
  return {
    id = now.id, role = now.role, term = now.term, leader_id = now.leader_id, cluster = table.concat(ids, ","),
    members = #ids, address = self.path, version = now.version,
  }
end

calls["raft.peers"] = function(self)
  local cluster <const>, why = check(self:http():cluster())
  if not cluster then return nil, why end
  for _, member in ipairs(cluster.members) do
    member.role = member.id == cluster.leader_id and "leader" or nil
    for name, value in pairs(member) do member[name] = value ~= json.null and value or nil end
  end
  return cluster.members
end

calls["raft.snapshot"] = function(self)
  return check(self:http():create_snapshot())
end

calls["raft.transfer"] = function(self, id)
  return check(self:http():transfer_leadership(id))
end

--- The rows of kvserver.admin.commands that need no admin socket.
M.commands = {}
for _, row in ipairs(admin_commands.rows) do
  if calls[row.name] or not row.run then M.commands[#M.commands + 1] = row end
end

-- ---- the connection ----

--- Executes a command.
-- @return the result; or nil and an error message
function Remote:call(name, ...)
  return calls[name](self, ...)
end

function Remote:http()
  self.http_client = self.http_client or client.connect(self.path, self.access)
  return self.http_client
end

--- Connects to the node, or reconnects after the connection was lost.
-- @treturn boolean whether the node responds
-- @treturn ?string the error message
function Remote:connect()
  local about <const>, why = calls.ping(self)
  if not about then
    self.lost = why
    return false, why
  end
  self.lost = nil
  for name, value in pairs(about) do self.about[name] = type(value) == "string" and texts.terminal(value) or value end
  return true
end

function Remote:why_closed()
  return self.lost
end

--- Updates the role and term of the node in the field `about`.
function Remote:refresh()
  self:connect()
end

function Remote:close()
  if self.http_client then self.http_client:close() end
  self.http_client = nil
end

Remote.__close = Remote.close

--- Creates a connection without contacting a node.
-- @tparam string endpoints one endpoint, or several with commas between them
-- @tparam table access the options of kvserver.client.connect
-- @return the node, a `<close>` value (see `attach` in kvserver.tools.console.node); or nil and an error message
function M.new(endpoints, access)
  if endpoints:lower():find "https://" and not access.ca then
    return nil, endpoints .. ": expected --ca for a TLS connection; give the path of the cluster's ca.pem"
  end
  local self <const> = setmetatable({
    path = endpoints, about = { address = endpoints }, commands = M.commands, access = access,
  }, Remote)
  local is_valid <const>, problem = pcall(self.http, self)
  if not is_valid then return nil, ("%s: %s"):format(endpoints, mistake.text_of(problem) or tostring(problem)) end
  return self
end

--- Connects to a node.
-- @tparam string url a URL, or HOST:PORT; with `ca`, the connection uses TLS
-- @tparam[opt=5000] number timeout_ms the timeout of each request
-- @tparam[opt] string ca the path of a PEM file with the certificate authorities that the console trusts for https
-- @return the node, a `<close>` value (see `attach` in kvserver.tools.console.node); or nil and an error message
function M.attach(url, timeout_ms, ca)
  local self <const>, problem = M.new(url, { timeout_ms = timeout_ms, ca = ca })
  if not self then return nil, problem end
  local ok <const>, why = self:connect()
  if ok then return self end
  self:close()
  return nil, ("%s: %s"):format(url, why)
end

return M
