--- The connection of a console to a node over HTTP or HTTPS. It has the same methods as a connection from
-- kvserver.tools.session.node, but supports only the commands that need no admin socket. The access token in
-- KVSERVER_TOKEN determines what the console is allowed to do.
--
--     local node <close> = assert(remote.attach("https://10.0.0.1:7000", 5000, "ca.pem"))
--     print(node.about.id, node:call("status").role, node:http():get("a").value)
local admin_commands = require "kvserver.admin.commands"
local client = require "kvserver.client"
local errors = require "kvserver.errors"
local mistake = require "kvserver.base.mistake"
local task_clients = require "kvserver.tools.session.task_clients"
local texts = require "kvserver.base.texts"

local M = {}

--- The `max_body` of all consoles. One response can have hundreds of large values, which exceeds a client's default.
M.RESPONSE_BYTES_MAX = 1 << 30

local Remote = {}
Remote.__index = Remote

--- Executes a command with the function `over_http` of its row.
-- @return the result; or nil, an error message, and the failure (see kvserver.errors)
function Remote:call(name, ...)
  local result <const>, failure = admin_commands.by_name[name].over_http(self, ...)
  if result ~= nil then return result end
  return nil, failure.message, failure
end

function Remote:http()
  if self.clients then return self.clients:own() end
  self.http_client = self.http_client or client.connect(self.path, self.access)
  return self.http_client
end

-- Asks each endpoint at most once, so that the prompt does not wait for retries. The client moves on after a failure.
local function ping_in_turn(self)
  local http <const>, problems <const> = self:http(), {}
  local retry_ms <const> = http.retry_ms
  local _ <close> = setmetatable({}, { __close = function() http.retry_ms = retry_ms end })
  http.retry_ms = 0
  for i = 1, #http.targets do
    local address <const> = http.targets[http.at].address
    local about <const>, why, failure = self:call "ping"
    if about or #http.targets == 1 or not errors.is_outage(failure.kind) then return about, why end
    problems[i] = ("at %s: %s"):format(address, why)
  end
  return nil, table.concat(problems, "; ")
end

--- Connects to a node, or reconnects after the connection was lost.
-- @treturn boolean whether a node responds
-- @treturn ?string the error message
function Remote:connect()
  local about <const>, why = ping_in_turn(self)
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
  if self.clients then self.clients:close() end
  if self.http_client then self.http_client:close() end
  self.http_client = nil
end

Remote.__close = Remote.close

--- Creates a connection without contacting a node.
-- @tparam string endpoints one endpoint, or several with commas between them
-- @tparam table access the options of kvserver.client.connect
-- @return the node, a `<close>` value (see `attach` in kvserver.tools.session.node); or nil and an error message
function M.new(endpoints, access)
  if endpoints:lower():find "https://" and not access.ca then
    return nil, endpoints .. ": expected --ca for a TLS connection; give the path of the cluster's ca.pem"
  end
  access.max_body = M.RESPONSE_BYTES_MAX
  local self <const> = setmetatable({
    path = endpoints, about = { address = endpoints }, commands = admin_commands.http_rows, access = access,
  }, Remote)
  local is_valid <const>, problem = pcall(self.http, self)
  if not is_valid then return nil, ("%s: %s"):format(endpoints, mistake.text_of(problem) or tostring(problem)) end
  access.insecure = not access.ca -- the addresses of the members count like these endpoints, which the client has taken
  return self
end

--- Connects to a node.
-- @tparam string url URLs or HOST:PORT, with commas between them; with `ca`, the connection uses TLS
-- @tparam[opt=5000] number timeout_ms the timeout of each request
-- @tparam[opt] string ca the path of a PEM file with the certificate authorities that the console trusts for https
-- @tparam[opt] boolean insecure as in kvserver.client.connect
-- @return the node, a `<close>` value (see `attach` in kvserver.tools.session.node); or nil and an error message
function M.attach(url, timeout_ms, ca, insecure)
  local self <const>, problem = M.new(url, { timeout_ms = timeout_ms, ca = ca, insecure = insecure })
  if not self then return nil, problem end
  local http <const> = self:http()
  if #http.targets > 1 then -- a request has the time to try each endpoint, and to wait for an election
    self.access.retry_ms = #http.targets * http.timeout_ms
    self.clients = task_clients.new(url, self.access, self.access.retry_ms)
  end
  local ok <const>, why = self:connect()
  if ok then return self end
  self:close()
  return nil, ("%s: %s"):format(url, why)
end

return M
