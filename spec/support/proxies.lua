--- Runs nginx or Varnish with default settings in front of a node. Needs the packages of `make deps-proxies`.
--
--     local proxy <close> = proxies.start("nginx", node.server:port())
--     local response = proxy:ask "GET /healthz"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local process = require "kvserver.process"
local task = require "kvserver.task"

local M = {}

local PORT <const> = 7080
local TIMEOUT_MS <const> = 60000

-- Only the paths and the kind of process differ from the defaults.
local NGINX_CONF <const> = [[
daemon off; master_process off; pid pid; events {}
http {
  access_log off;
  client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi;
  scgi_temp_path scgi;
  server { listen %s; location / { proxy_pass http://%s; } }
}
]]

local commands <const> = {}

function commands.nginx(home, front, back)
  home:write("nginx.conf", NGINX_CONF:format(front, back))
  return "/usr/sbin/nginx", "-p", home.path, "-e", "stderr", "-c", "nginx.conf"
end

function commands.varnish(home, front, back)
  return "/usr/sbin/varnishd", "-F", "-j", "none", "-T", "none", "-n", home.path .. "/state", "-a", front, "-b", back
end

local Proxy = {}
Proxy.__index = Proxy

function Proxy:__close()
  self.process:kill "sigterm"
  self.process:wait(TIMEOUT_MS)
  self.home:__close()
end

--- Returns the URL of a path at the proxy.
-- @tparam[opt] string path
-- @treturn string
function Proxy:url(path)
  return ("http://%s:%d%s"):format(self.host, PORT, path or "")
end

--- Sends one request through the proxy. Has the parameters and the result of `ask` of a node in spec.support.http.
function Proxy:ask(line, body, headers)
  local connection <close> = http.connect(PORT, self.host)
  connection:send(http.request(line, body, headers))
  return connection:receive(line:match "^HEAD " ~= nil)
end

--- Starts a proxy, and waits until it passes requests to the node.
-- @tparam string name "nginx" or "varnish"
-- @tparam integer port the port of the node on 127.0.0.1
-- @tparam[opt] string host the loopback address of the proxy; default: an address that no other spec uses
-- @return the proxy, a `<close>` value
function M.start(name, port, host)
  local self <const> = setmetatable({ home = directory.new(), host = host or cluster.own_host() }, Proxy)
  self.process = process.spawn { args = {
    "setpriv", "--pdeathsig", "TERM", commands[name](self.home, self.host .. ":" .. PORT, "127.0.0.1:" .. port),
  } }
  if task.wait_until(function()
    local ok <const>, response = pcall(self.ask, self, "GET /livez")
    return ok and response.status == 200
  end, TIMEOUT_MS) then return self end
  self:__close()
  error(("%s does not start: %s"):format(name, self.process.stderr), 2)
end

return M
