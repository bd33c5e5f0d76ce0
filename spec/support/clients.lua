--- Runs real programs against Consul's or etcd's API of three durable nodes, for spec/clients/. The programs get the
-- address of one node, which is a follower whenever the leader is killed.
--
--     local site <close> = clients.site()
--     site:run { "consul", "kv", "put", "colour", "red" }
--     site:kill_leader()
local certificates = require "spec.support.certificates"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local httpclient = require "kvserver.httpclient"
local json = require "cjson"
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

--- The time that a spec waits for a program.
M.TIMEOUT_MS = 180000

--- The path of the real etcd.
M.ETCD = os.getenv "KVSERVER_SPEC_ETCD" or "/usr/bin/etcd"

local POLL_MS <const> = 200
local LOG_TAIL_BYTES <const> = 3000

--- Returns the code blocks below a heading of the manual.
-- @tparam string heading
-- @tparam[opt="consul"] string page the path from src/manual/reference, without ".md"
-- @treturn {string,...} the text of each block
function M.manual(heading, page)
  local text <const> = examples.open(("src/manual/reference/%s.md"):format(page or "consul")).text
  local _, start = text:find("# " .. heading .. "\n", 1, true)
  local blocks <const> = {}
  for block in text:sub((assert(start, heading))):gsub("\n##+ .*$", ""):gmatch "```%l+\n(.-)```" do
    blocks[#blocks + 1] = block
  end
  return blocks
end

--- Sends one request without TLS.
-- @tparam string address HOST:PORT
-- @tparam string line method and target: "GET /primary"
-- @tparam[opt] string body
-- @treturn table the response; its `status` is 0 if there is none
function M.ask(address, line, body)
  local host <const>, port <const> = address:match "^(.*):(%d+)$"
  local method <const>, target <const> = line:match "^(%u+) (.*)$"
  local connection <close> = httpclient.open { host = host, port = math.tointeger(port) }
  return connection:request { method = method, target = target, body = body, timeout_ms = M.TIMEOUT_MS }
    or { status = 0, body = "" }
end

local Site = {}
Site.__index = Site

--- Replaces the addresses in a text of the manual with those of this site.
-- @treturn string
function Site:localize(text)
  return (text:gsub("127%.0%.0%.1", self.host))
end

--- Returns the first code block below a heading of the manual, for this site. On a site with TLS, its comments are
-- turned into settings. Has the parameters of `manual`.
-- @treturn string
function Site:configuration(heading, page)
  local text <const> = self:localize(M.manual(heading, page)[1])
  if not self.token then return text end
  return (text:gsub("# ", ""):gsub("TOKEN_ID", self.token_id):gsub("%f[%w_]TOKEN", self.token))
end

--- Gives all further programs the variables that the manual shows for TLS and a token.
function Site:export_variables()
  for name, value in self:configuration("With TLS and a token"):gmatch "([%u_]+)=(%S+)" do self.env[name] = value end
end

--- Starts a program in the site's directory. The site stops it when the site is closed. The program inherits only PATH,
-- so that no variable of the user leads it to a real server.
-- @tparam {string,...} args the program and its arguments
-- @tparam[opt] table options `env` (further variables), `user` (the user of the program, if this process is root's)
-- @return a handle of kvserver.process
function Site:spawn(args, options)
  options = options or {}
  local line <const> = { "setpriv", "--pdeathsig", "TERM" }
  if options.user then
    table.move({ "--reuid", options.user, "--regid", "nogroup", "--clear-groups" }, 1, 5, #line + 1, line)
  end
  table.move({ "env", "-i" }, 1, 2, #line + 1, line)
  for _, variables in ipairs { self.env, options.env or {} } do
    for name, value in pairs(variables) do line[#line + 1] = name .. "=" .. value end
  end
  local program <const> = process.spawn {
    args = table.move(args, 1, #args, #line + 1, line), cwd = self.home.path, timeout_ms = M.TIMEOUT_MS,
  }
  self.programs[#self.programs + 1] = { name = table.concat(args, " "), process = program }
  return program
end

--- Runs a program until it exits. Has the parameters of `spawn`.
-- @treturn table code, signal, stdout, stderr
function Site:try(args, options)
  local program <const> = self:spawn(args, options)
  local result <const> = program:wait() or self:fail(args[1] .. " has not ended")
  for i, entry in ipairs(self.programs) do
    if entry.process == program then table.remove(self.programs, i) end
  end
  return result
end

--- Like `try`, but raises an error if the program fails.
-- @treturn string its output, without the last newline
function Site:run(args, options)
  local result <const> = self:try(args, options)
  if result.code ~= 0 or result.signal ~= 0 then
    self:fail(("%s has failed: %s%s"):format(table.concat(args, " "), result.stdout, result.stderr))
  end
  return (result.stdout:gsub("\n$", ""))
end

--- Raises an error that has the last output of each program.
function Site:fail(message)
  local parts <const> = { message }
  for _, entry in ipairs(self.programs) do
    parts[#parts + 1] = ("---- %s\n%s%s"):format(entry.name, entry.process.stdout:sub(-LOG_TAIL_BYTES),
      entry.process.stderr:sub(-LOG_TAIL_BYTES))
  end
  error(table.concat(parts, "\n"), 3)
end

--- Waits until a condition is true, and returns its value.
-- @tparam string what the expected event, for the error message
-- @tparam function condition
function Site:await(what, condition)
  return task.wait_until(function() return condition() or task.sleep(POLL_MS) and nil end, M.TIMEOUT_MS)
    or self:fail("timeout while waiting for " .. what)
end

--- Returns the entry of a key in Consul's form; nil if the key does not exist.
function Site:entry(key)
  local response <const> = self:await("a read of " .. key, function()
    local got <const> = self.client:http("GET", "/v1/kv/" .. key)
    return got and (got.status == 200 or got.status == 404) and got
  end)
  return response.status == 200 and json.decode(response.body)[1] or nil
end

-- Returns the leader once it is another node than n1.
local function await_other_leader(self)
  return self:await("a leader other than n1", function()
    local leader <const> = self.nodes:leader()
    if leader == "n1" then self.client:transfer_leadership "n2" end
    return leader ~= "n1" and leader
  end)
end

--- Kills the leader with SIGKILL, waits for the next one, and starts the killed node again.
-- @tparam[opt] function meanwhile is called right after the kill
function Site:kill_leader(meanwhile)
  local leader <const> = await_other_leader(self)
  self.nodes:kill(leader)
  if meanwhile then meanwhile() end
  self.nodes:wait_leader(M.TIMEOUT_MS)
  self.nodes:spawn(leader)
  self.nodes.processes[leader]:wait_line("ready on", M.TIMEOUT_MS)
end

--- Starts a real Consul server that keeps its data in memory, and waits until it accepts writes.
-- @treturn string its address
function Site:start_consul()
  local address <const> = self.host .. ":8500"
  self:spawn { "consul", "agent", "-dev", "-bind", self.host, "-client", self.host, "-hcl", [[
    disable_update_check = true
    connect { enabled = false }
    ports { serf_wan = -1, dns = -1, grpc = -1 }
  ]] }
  self:await("Consul", function() return M.ask(address, "DELETE /v1/kv/none").status == 200 end)
  return address
end

--- Starts a real etcd server, and waits until it accepts writes.
-- @treturn string its address
function Site:start_etcd()
  local address <const> = self.host .. ":2379"
  self:spawn {
    M.ETCD, "--unsafe-no-fsync", "--listen-peer-urls", ("http://%s:2380"):format(self.host),
    "--listen-client-urls", "http://" .. address, "--advertise-client-urls", "http://" .. address,
  }
  self:await("etcd", function() return M.ask(address, "GET /health").status == 200 end)
  return address
end

--- Starts a script of spec/clients/ with Debian's Python. Another python3 on PATH would not find Debian's modules.
-- @tparam string script
-- @tparam string ... its arguments
-- @return a handle of kvserver.process
function Site:python(script, ...)
  return self:spawn { "/usr/bin/python3", "-B", uv.cwd() .. "/spec/clients/" .. script, ... }
end

function Site:__close()
  for _, entry in ipairs(self.programs) do entry.process:kill "sigterm" end
  for _, entry in ipairs(self.programs) do
    entry.process:wait(30000)
    entry.process:kill()
  end
  self.client:close()
  self.nodes:close()
  self.data:remove()
  self.home:remove()
  if self.pki then self.pki:__close() end
end

-- Creates a token in the console of n1, and waits until all nodes know it. Returns its secret.
local function create_token(self, id, rights)
  local secret <const> = self:run {
    process.self(), "--console", self.data.path .. "/n1", "--rw", "-e",
    ("token.create(%q, { %s }).secret"):format(id, rights),
  }
  for _, member in ipairs(self.nodes.ids) do
    local node <close> = self.nodes:client(member, { token = secret })
    self:await("the token at " .. member, function()
      return (node:http("GET", "/v1/session/list") or {}).status == 200
    end)
  end
  return secret
end

--- Replaces the field `token` by a new token. The old one stays valid.
-- @tparam string id the name of the new token
-- @tparam string prefix the token may read and write the keys with this prefix
function Site:create_token(id, prefix)
  self.token_id = id
  self.token = create_token(self, id, ("grants = { [%q] = 'rw' }"):format(prefix))
end

--- Starts three nodes.
-- @tparam[opt] table options `secure`: a prefix. The nodes then require TLS and tokens, and the field `token` has a
-- token for this prefix. `certificate`: the name of this token, which then also has a certificate in certs/clients/
-- @treturn table the site, a `<close>` value with the fields `host`, `address` (of n1), `nodes` (see kvserver.cluster),
-- `client` (of n1, with all rights), `env` (the variables of programs) and `home` (their directory)
function M.site(options)
  local prefix <const> = options and options.secure
  local host <const> = cluster.own_host()
  local pki <const> = prefix and certificates.new({ "n1", "n2", "n3" }, host)
  local self <const> = setmetatable({
    host = host, address = host .. ":7001", home = directory.new(), data = directory.new(), pki = pki, programs = {},
  }, Site)
  self.env = {
    PATH = os.getenv "PATH", HOME = self.home.path, LC_ALL = "C.UTF-8", CONSUL_HTTP_ADDR = self.address,
    CHECKPOINT_DISABLE = "1", -- the update check of HashiCorp's programs
  }
  local certified <const> = options and options.certificate
  if certified then self:run { process.self(), "--pki", "certs", "client:" .. certified } end
  self.nodes = cluster.start {
    host = host, data = self.data.path, idle = true,
    access = pki and { ca = pki:path "ca.pem" },
    options = function(id)
      local list <const> = pki and {
        "--tls-required", "--tokens", "--tls-cert", pki:path(id .. ".pem"), "--tls-key", pki:path(id .. ".key"),
        "--tls-ca", pki:path "ca.pem", certified and ("--tls-client-ca=%s/certs/client-ca.pem"):format(self.home.path),
      } or {}
      -- Long timeouts tolerate a busy machine. n1 waits longer than the others, so that it rarely becomes the leader.
      local election <const> = id == "n1" and "2500-3000" or "1000-1500"
      return table.move({ "--election-ms", election, "--request-timeout-ms", "60000" }, 1, 4, #list + 1, list)
    end,
  }
  for _, id in ipairs(self.nodes.ids) do self.nodes:spawn(id) end
  for _, id in ipairs(self.nodes.ids) do self.nodes.processes[id]:wait_line("ready on", M.TIMEOUT_MS) end
  if prefix then
    self:await("a leader", function()
      local node <close> = self.nodes:client "n1"
      return (node:readyz() or {}).ok
    end)
    self.nodes.access.token = create_token(self, "spec", "admin = true")
    self:create_token(certified or "program", prefix)
    self:run { "install", "-D", pki:path "ca.pem", "certs/ca.pem" }
  end
  self.client = self.nodes:client("n1", { retry_ms = M.TIMEOUT_MS })
  await_other_leader(self)
  return self
end

return M
