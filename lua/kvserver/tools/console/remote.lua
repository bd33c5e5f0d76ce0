--- The connection of a console to a node over HTTP or HTTPS. It has the same methods as a connection from
-- kvserver.tools.console.node, but supports only the commands that need no admin socket. The access token in
-- KVSERVER_TOKEN determines what the console is allowed to do.
--
--     local node <close> = assert(remote.attach("https://10.0.0.1:7000", 5000, "ca.pem"))
--     print(node.about.id, node:call("status").role, node:http():get("a").value)
local admin_commands = require "kvserver.admin.commands"
local client = require "kvserver.client"
local mistake = require "kvserver.base.mistake"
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
  self.http_client = self.http_client or client.connect(self.path, self.access)
  return self.http_client
end

--- Connects to the node, or reconnects after the connection was lost.
-- @treturn boolean whether the node responds
-- @treturn ?string the error message
function Remote:connect()
  local about <const>, why = self:call "ping"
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
  access.max_body = M.RESPONSE_BYTES_MAX
  local self <const> = setmetatable({
    path = endpoints, about = { address = endpoints }, commands = admin_commands.http_rows, access = access,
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
