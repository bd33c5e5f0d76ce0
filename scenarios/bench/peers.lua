--- Starts the servers that the benchmarks compare: kvserver, nginx, etcd, Consul and Redis. A function that starts a
-- server returns a `<close>` value that stops the server when it is closed.
--
--   local node <close> = peers.node()
--   print(node.url, peers.rss_bytes(node.process.pid))

local cluster = require "kvserver.cluster"
local fill = require "scenarios.bench.fill"
local httpclient = require "kvserver.httpclient"
local loop = require "kvserver.loop"
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local Peer = {}
Peer.__index = Peer

-- Stops the server. Sends SIGTERM first, because a SIGKILL would end only the main process of nginx, not its worker.
function Peer:__close()
  self.process:kill("sigterm")
  self.process:wait(5000)
  self.process:kill()
  if self.directory then os.execute(("rm -rf '%s'"):format(self.directory)) end
end

--- Starts a program. The kernel sends SIGTERM to the program when the benchmark exits or is killed.
-- @param args the program and its arguments
-- @return the handle of the process (see kvserver.process)
function M.spawn(args)
  return process.spawn { args = table.move(args, 1, #args, 4, { "setpriv", "--pdeathsig", "TERM" }) }
end

--- Returns the resident memory of a process.
-- @param pid the id of the process
-- @return the current number of bytes
-- @return the highest number of bytes so far
function M.rss_bytes(pid)
  local file <close> = assert(io.open(("/proc/%d/status"):format(pid)))
  local status = file:read("a")
  return status:match("VmRSS:%s*(%d+) kB") * 1024, status:match("VmHWM:%s*(%d+) kB") * 1024
end

local function start_node(args)
  local self = setmetatable({}, Peer)
  self.process = M.spawn(args)
  self.url, self.address = self.process:wait_line("ready on (http://([%d.]+:%d+))\n", 5000)
  return self
end

--- Starts a kvserver node that keeps its data in memory.
-- @param ... further options of the node
-- @return a `<close>` value with the fields url, address (HOST:PORT) and process
function M.node(...)
  return start_node { process.self(), "--memory", "--listen", "127.0.0.1:0", "--log-level", "warn", ... }
end

--- Starts a kvserver node that takes a snapshot after a signal: see snapshot_node.lua.
-- @param path the file for the snapshot
-- @return a `<close>` value with the fields url, address (HOST:PORT), process and jobs (the number of signals sent)
function M.snapshot_node(path)
  local self = start_node { process.self(), "scenarios/bench/snapshot_node.lua", path }
  self.jobs = 0
  return self
end

local function write_nginx_config(directory, values)
  local template <close> = assert(io.open("scenarios/bench/nginx.conf"))
  local config <close> = assert(io.open(directory .. "/nginx.conf", "w"))
  config:write((template:read("a"):gsub("%u%u%u+", values)))
end

local function wait_for_response(peer)
  local client <close> = httpclient.open { host = peer.host, port = peer.port }
  for _ = 1, 100 do
    local response = client:request { target = "/", timeout_ms = 1000 }
    if response then return end
    loop.sleep(50)
  end
  error("nginx does not respond")
end

--- Starts nginx with one worker and constant responses.
-- @return a `<close>` value with the fields url, host, port and process
function M.nginx()
  local self = setmetatable({
    directory = assert(uv.fs_mkdtemp("/tmp/kvserver-bench-XXXXXX")), host = cluster.own_host(), port = 8080,
  }, Peer)
  self.url = ("http://%s:%d"):format(self.host, self.port)
  write_nginx_config(self.directory, { ADDRESS = self.host, PORT = self.port, VALUE = ("v"):rep(fill.VALUE_BYTES) })
  self.process = M.spawn { "nginx", "-p", self.directory, "-c", "nginx.conf" }
  wait_for_response(self)
  return self
end

local function spawn_etcd(self, number, members)
  local client = ("http://%s:%d"):format(self.host, self.port + number)
  local peer = ("http://%s:%d"):format(self.host, self.port + 100 + number)
  return M.spawn {
    "etcd", "--name", "e" .. number, "--data-dir", self.directory .. "/e" .. number, "--logger", "zap", "--log-level",
    "error", "--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer,
    "--initial-advertise-peer-urls", peer, "--initial-cluster", members, "--initial-cluster-state", "new",
  }
end

-- Returns the URL of the leader, or nil.
local function etcd_leader(self)
  for number = 1, #self.processes do
    local client <close> = httpclient.open { host = self.host, port = self.port + number }
    local question = { method = "POST", target = "/v3/maintenance/status", body = "{}", timeout_ms = 1000 }
    local response = client:request(question)
    local leader = response and response.body:match('"leader":"(%d+)"')
    if leader and response.body:match('"member_id":"(%d+)"') == leader then
      return ("http://%s:%d"):format(self.host, self.port + number)
    end
  end
  return nil
end

-- Several processes with one directory.
local Group = {}
Group.__index = Group

function Group:__close()
  for _, child in ipairs(self.processes) do child:kill("sigterm") end
  for _, child in ipairs(self.processes) do child:wait(5000) end
  for _, child in ipairs(self.processes) do child:kill() end
  os.execute(("rm -rf '%s'"):format(self.directory))
end

--- Starts three nodes of etcd, and waits until they have elected a leader.
-- @param parent the directory for their data (default: /dev/shm, which is in memory)
-- @return a `<close>` value; its field url is the URL of the leader
function M.etcd(parent)
  local self = setmetatable({
    directory = assert(uv.fs_mkdtemp((parent or "/dev/shm") .. "/kvserver-bench-XXXXXX")), host = cluster.own_host(),
    port = 2300, processes = {},
  }, Group)
  local members = {}
  for number = 1, 3 do members[number] = ("e%d=http://%s:%d"):format(number, self.host, self.port + 100 + number) end
  for number = 1, 3 do self.processes[number] = spawn_etcd(self, number, table.concat(members, ",")) end
  self.url = task.wait_until(function()
    loop.sleep(50)
    return etcd_leader(self)
  end, 20000)
  assert(self.url, "etcd has no leader")
  return self
end

-- ---- Consul ----

local CONSUL_CONFIG <const> = [[
  server = true
  bootstrap_expect = 3
  disable_update_check = true
  log_level = "err"
  node_name = "c$N"
  bind_addr = "$HOST"
  client_addr = "$HOST"
  retry_join = ["$HOST:8311"]
  retry_interval = "200ms"
  connect { enabled = false }
  ports { http = 850$N, server = 830$N, serf_lan = 831$N, serf_wan = -1, dns = -1, grpc = -1 }
]]

--- Starts three Consul servers, and waits until they have elected a leader.
-- @param parent the directory for their data
-- @return a `<close>` value; its field url is the URL of the leader
function M.consul(parent)
  local self = setmetatable({
    directory = assert(uv.fs_mkdtemp(parent .. "/kvserver-bench-XXXXXX")), host = cluster.own_host(), processes = {},
  }, Group)
  for number = 1, 3 do
    self.processes[number] = M.spawn {
      "consul", "agent", "-data-dir", self.directory .. "/c" .. number,
      "-hcl", (CONSUL_CONFIG:gsub("%$(%u+)", { N = number, HOST = self.host })),
    }
  end
  local client <close> = httpclient.open { host = self.host, port = 8501 }
  local leader <const> = task.wait_until(function()
    loop.sleep(50)
    local response = client:request { target = "/v1/status/leader", timeout_ms = 1000 }
    return response and response.body:match ':830(%d)"'
  end, 60000)
  assert(leader, "Consul has no leader: " .. self.processes[1].stdout .. self.processes[1].stderr)
  self.url = ("http://%s:850%s"):format(self.host, leader)
  return self
end

-- ---- Redis ----

local Redis = setmetatable({}, { __index = Peer })
Redis.__index = Redis
Redis.__close = Peer.__close

local function spawn_redis(self)
  self.process = M.spawn {
    "redis-server", "--bind", self.host, "--port", tostring(self.port), "--dir", self.directory, "--save", "",
    "--appendonly", "yes", "--appendfsync", "always", "--loglevel", "warning", "--enable-debug-command", "yes",
  }
end

--- Runs redis-cli with the given arguments, and returns its output.
function Redis:cli(...)
  local args = { "redis-cli", "-h", self.host, "-p", tostring(self.port), ... }
  return process.run({ args = args, timeout_ms = 120000 }).stdout
end

local function wait_for_redis(self)
  local answers = task.wait_until(function() return self:cli("ping"):find("PONG") end, 60000)
  assert(answers, "Redis does not respond")
end

--- Kills Redis, starts it again, and waits until it has loaded its data.
function Redis:restart()
  self.process:kill()
  assert(self.process:wait(5000))
  spawn_redis(self)
  wait_for_redis(self)
end

--- Starts a Redis server that syncs each write to disk before it responds.
-- @param parent the directory for the data
-- @return a `<close>` value with the fields host, port and process
function M.redis(parent)
  local self = setmetatable({
    directory = assert(uv.fs_mkdtemp(parent .. "/kvserver-bench-XXXXXX")), host = cluster.own_host(), port = 6379,
  }, Redis)
  spawn_redis(self)
  wait_for_redis(self)
  return self
end

-- ---- kvserver on disk ----

local Nodes = {}
Nodes.__index = Nodes

function Nodes:__close()
  self.cluster:close()
  os.execute(("rm -rf '%s'"):format(self.directory))
end

--- Returns a list of the process ids of the nodes.
function Nodes:pids()
  local pids = {}
  for number, id in ipairs(self.cluster.ids) do pids[number] = self.cluster.processes[id].pid end
  return pids
end

--- Starts kvserver nodes that store their data on disk, and waits for a leader.
-- @param parent the directory for the data
-- @param size the number of nodes
-- @param options additional command-line arguments for every node, or nil
-- @param founders the number of nodes that create the cluster (default: all); the other nodes are not started
-- @return a `<close>` value with the fields url (the URL of the leader), leader (the id of the leader), cluster (see
-- kvserver.cluster) and directory
function M.durable(parent, size, options, founders)
  local self = setmetatable({ directory = assert(uv.fs_mkdtemp(parent .. "/kvserver-bench-XXXXXX")) }, Nodes)
  self.cluster = cluster.start {
    size = size, founders = founders,
    options = function(id)
      local arguments = { "--data", self.directory .. "/" .. id, "--log-level", "error" }
      return table.move(options or {}, 1, #(options or {}), #arguments + 1, arguments)
    end,
  }
  self.leader = self.cluster:wait_leader()
  self.url = "http://" .. self.cluster.addresses[self.leader]
  return self
end

--- Returns the directory for durable data: TMPDIR, or /tmp. Raises an error if the directory is on a tmpfs or ramfs.
function M.disk()
  local path <const> = os.getenv("TMPDIR") or "/tmp"
  local kind = process.run { args = { "stat", "-f", "-c", "%T", path } }.stdout:match("%S+")
  if kind == "tmpfs" or kind == "ramfs" then error(path .. " is in memory; set TMPDIR to a directory on a disk", 0) end
  return path
end

return M
