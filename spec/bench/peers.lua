--- Starts the servers that the benchmarks compare: kvserver, nginx, etcd, Consul and Redis.
--
--     local nodes <close> = peers.kvserver { size = 3, durable = true }
--
-- A server is a `<close>` value with the fields `name`, `directory` and `url` (of the leader), and two methods: `pids`
-- returns its processes, and `check` raises an error if a process has ended or an election has taken place. Clusters
-- of kvserver and etcd also have `leader` (an id), and `addresses` and `processes` by id.
local cluster = require "kvserver.cluster"
local files = require "kvserver.base.files"
local fill = require "spec.bench.fill"
local json = require "kvserver.json"
local process = require "kvserver.process"
local task = require "kvserver.task"
local usage = require "spec.bench.usage"
local uv = require "luv"

local M = {}

--- The program of etcd (see with_etcd.sh).
M.ETCD = os.getenv "KVSERVER_SPEC_ETCD" or "etcd"

--- The name of each peer that has run -> its version.
M.versions = {}

local START_MS <const> = 60000
local LONG_MS <const> = 900000
local POLL_MS <const> = 10

local root -- all servers keep their data below this directory, so they use the same disk

--- Returns the directory for the data of all servers. The first call creates it in TMPDIR or /tmp; run.lua removes it.
-- @treturn string the path
function M.root()
  root = root or files.make_temporary "bench"
  return root
end

--- Runs a program. Raises an error if it fails.
-- @param ... the program and its arguments
-- @treturn string its output
-- @treturn number its duration in seconds
function M.execute(...)
  local start_ns <const> = uv.hrtime()
  local ended <const> = process.run { args = { ... }, timeout_ms = LONG_MS }
  assert(ended.code == 0 and ended.signal == 0, ("%s has failed: %s%s"):format((...), ended.stderr, ended.stdout))
  return ended.stdout, (uv.hrtime() - start_ns) / 1e9
end

--- Starts a program. The kernel sends SIGTERM to the program when the benchmark exits or is killed.
-- @tparam {string,...} args the program and its arguments
-- @return the handle of the process (see kvserver.process)
function M.spawn(args)
  return process.spawn { args = table.move(args, 1, #args, 4, { "setpriv", "--pdeathsig", "TERM" }) }
end

--- Writes everything to the disk, so that earlier writes do not slow down the next measurement.
function M.sync()
  M.execute("sync", "-f", root)
end

--- Adds the version of a program to `versions`, once in a run.
-- @tparam string name
-- @param ... the command that prints the version
function M.note_version(name, ...)
  if M.versions[name] then return end
  local ended <const> = process.run { args = { ... } }
  M.versions[name] = (ended.stdout .. ended.stderr):match "%d+%.%d+%.%d+"
end

local Server = {}

local function new_server(name, methods, is_durable, parent)
  if is_durable then
    local kind <const> = M.execute("stat", "-f", "-c", "%T", root):match "%S+"
    assert(kind ~= "tmpfs" and kind ~= "ramfs", root .. " is in memory; set TMPDIR to a directory on a disk")
  end
  return setmetatable({
    name = name, processes = {}, host = cluster.own_host(),
    directory = assert(uv.fs_mkdtemp((parent or root) .. "/kvserver-XXXXXX")),
  }, { __index = function(_, key) return methods[key] or Server[key] end, __close = Server.close })
end

--- Returns the process ids.
-- @treturn {integer,...}
function Server:pids()
  local pids <const> = {}
  for _, child in pairs(self.processes) do pids[#pids + 1] = child.pid end
  return pids
end

--- Kills all processes with SIGKILL, also their children: the worker of nginx, and the fork of Redis.
function Server:kill()
  for key, child in pairs(self.processes) do
    child:kill "sigstop" -- a stopped process makes no further child
    for _, pid in ipairs(child.exit_status and {} or usage.children(child.pid)) do uv.kill(pid, "sigkill") end
    child:destroy()
    self.processes[key] = nil
  end
end

--- Kills the server, and removes its data.
function Server:close()
  self:kill()
  if self.cluster then self.cluster:close() end
  files.remove_tree(self.directory)
end

local function check_processes(self)
  for _, child in pairs(self.processes) do
    if child.exit_status then error(("%s has ended: %s%s"):format(self.name, child.stderr, child.stdout), 0) end
  end
end

--- Raises an error if a process has ended, or if an election has taken place since the start.
function Server:check()
  check_processes(self)
  if self.term then assert(self:current_term() == self.term, self.name .. " has held an election during the run") end
end

--- Waits until a condition holds. Asks rarely, so that the questions do not slow down the server.
-- @tparam string what the end of the error message "NAME did not ..."
-- @tparam function condition
-- @tparam[opt] integer timeout_ms (default: 15 minutes)
-- @return the result of the condition
function Server:await(what, condition, timeout_ms)
  local deadline_ms <const> = task.now_ms() + (timeout_ms or LONG_MS)
  while true do
    local result <const> = condition()
    if result then return result end
    check_processes(self)
    assert(task.now_ms() < deadline_ms, ("%s did not %s"):format(self.name, what))
    task.sleep(POLL_MS)
  end
end

--- Starts the only process of kvserver or Redis, and reads the last key until the server answers. Then checks the data.
-- @tparam integer count the number of keys
-- @tparam ?integer value_bytes
-- @treturn number the seconds from the start of the process to the answer
function Server:timed_start(count, value_bytes)
  local start_ns <const> = uv.hrtime()
  self:start()
  local value <const> = self:await("answer a read", function() return self:get(fill.key(count - 1)) end)
  local seconds <const> = (uv.hrtime() - start_ns) / 1e9
  assert(value == fill.value(count - 1, value_bytes), self.name .. " has lost the last key")
  fill.check(self, count, value_bytes)
  return seconds
end

--- Returns a durable server whose processes the caller starts, and adds to its field `processes`.
-- @tparam string name "kvserver" or "etcd"
-- @return a server without `url`; its `check` does not notice elections
function M.without_processes(name)
  if name == "etcd" then M.note_version("etcd", M.ETCD, "--version") end
  return new_server(name, {}, true)
end

-- Calls `start`, and closes the server if the call fails.
local function started(self, start)
  local ok <const>, why <const> = pcall(start)
  if ok then return self end
  self:close()
  error(why, 0)
end

-- Returns a program that runs `program` in the same process, and adds `sync_ms` to each of its syncs.
local function with_slow_syncs(self, program, sync_ms)
  if not sync_ms then return program end
  local path <const> = self.directory .. "/slow"
  local file <close> = assert(io.open(path, "w"))
  assert(file:write(("#!/bin/sh\nexec strace -D -f --seccomp-bpf -o /dev/null -e trace=fsync,fdatasync "
    .. "-e inject=fsync,fdatasync:delay_exit=%d '%s' \"$@\"\n"):format(1000 * sync_ms, program:gsub("'", "'\\''"))))
  assert(uv.fs_chmod(path, tonumber("700", 8)))
  return path
end

-- Returns the body and the status of the response; nil if there is no response.
local function ask(address, target, body)
  local connection <close> = fill.connect(address)
  local response <const> = connection:request {
    method = body and "POST" or "GET", target = target, body = body, timeout_ms = START_MS,
  }
  return response and response.body, response and response.status
end

-- ---- kvserver ----

local Nodes = {}

function Nodes:current_term()
  return select(2, self.cluster:wait_leader())
end

function Nodes:start()
  self.cluster:spawn "n1"
end

-- Returns the value; "" if the key is missing; nil if the node does not serve reads yet.
function Nodes:get(key)
  local body <const>, status <const> = ask(self.address, "/kv/" .. key)
  if not status or status == 503 or status == 504 then return nil end
  assert(status == 200 or status == 404, body)
  return json.decode(body).value or ""
end

function Nodes:count()
  return math.tointeger(assert(ask(self.address, "/metrics")):match "\nkvserver_state_keys (%d+)")
end

function Nodes:fill(count, value_bytes)
  fill.run(self.address, count, { value_bytes = value_bytes })
end

-- Returns the names of the snapshots of all nodes, and whether a node is writing one.
function Nodes:snapshots()
  local names <const>, is_writing = {}, false
  for _, id in ipairs(self.cluster.ids) do
    for _, name in ipairs(files.names(("%s/%s/snap"):format(self.directory, id))) do
      if name:find "%.snap$" then names[#names + 1] = id .. "/" .. name end
      is_writing = is_writing or name:find "^writing" ~= nil
    end
  end
  return table.concat(names, " "), is_writing
end

-- Starts a node that joins the cluster, and waits until it is a voter.
function Nodes:join(id)
  self.cluster:spawn(id)
  self:await("make " .. id .. " a voter", function()
    return select(2, ask(self.cluster.addresses[id], "/readyz")) == 200
  end)
end

--- Starts kvserver nodes, and waits for a leader.
-- @tparam table spec `size`, `founders`, `host`, `access` and `idle` as for kvserver.cluster, and these fields:
-- @tparam table spec.build an item of the builds of a Bench (default: this program)
-- @tparam boolean spec.durable true: the nodes use the disk
-- @tparam ?integer spec.sync_ms the time that is added to each sync
-- @tparam table|function spec.options further arguments of the nodes; or a function (id, directory) -> arguments
-- @return a server with the further fields `cluster` and `address` (the HOST:PORT of the leader)
function M.kvserver(spec)
  local self <const> = new_server("kvserver", Nodes, spec.durable)
  return started(self, function()
    local program <const> = with_slow_syncs(self, spec.build and spec.build.program or process.self(), spec.sync_ms)
    self.cluster = cluster.start {
      size = spec.size, founders = spec.founders, host = spec.host, access = spec.access, idle = spec.idle,
      data = spec.durable and self.directory or nil, program = function() return program end,
      env = function() return { KVSERVER_PARENT_PID = ("%d"):format(uv.os_getpid()) } end, -- also for another build
      options = function(id)
        local more <const> = type(spec.options) == "function" and spec.options(id, self.directory) or spec.options or {}
        local all <const> = { "--log-level", "error", not spec.durable and "--memory" or nil }
        return table.move(more, 1, #more, #all + 1, all)
      end,
    }
    self.processes, self.addresses, self.leader = self.cluster.processes, self.cluster.addresses, "n1"
    if not spec.idle then self.leader, self.term = self.cluster:wait_leader() end
    self.address = self.cluster.addresses[self.leader]
    self.url = "http://" .. self.address
  end)
end

--- Waits until kvserver or Redis has finished the snapshots that earlier writes have caused.
function Server:settle()
  local quiet_since_ms = task.now_ms()
  self:await("finish its snapshot", function()
    if select(2, self:snapshots()) then quiet_since_ms = task.now_ms() end
    return task.now_ms() - quiet_since_ms > 300
  end)
  M.sync()
end

-- ---- nginx ----

--- Starts nginx with one worker and constant responses.
-- @tparam[opt] string certificates a directory with cert.pem and key.pem; with it, nginx uses TLS
-- @return a server
function M.nginx(certificates)
  M.note_version("nginx", "nginx", "-v")
  local self <const> = new_server("nginx", {})
  return started(self, function()
    self.url = ("%s://%s:8080"):format(certificates and "https" or "http", self.host)
    local template <close> = assert(io.open "spec/bench/nginx.conf")
    local config <const> = assert(io.open(self.directory .. "/nginx.conf", "w"))
    config:write((template:read("a"):gsub("%u%u%u+", {
      ADDRESS = self.host .. ":8080", VALUE = fill.value(0),
      ENCRYPTION = not certificates and "" or ("ssl; ssl_protocols TLSv1.3; ssl_certificate %s/cert.pem; "
        .. "ssl_certificate_key %s/key.pem"):format(certificates, certificates),
    })))
    config:close()
    self.processes[1] = M.spawn { "nginx", "-p", self.directory, "-c", "nginx.conf" }
    self:await("respond", function() return ask(self.url, "/") end, START_MS)
  end)
end

-- ---- etcd ----

local Etcd = {}

-- Returns the term if the node at `url` is the leader.
function Etcd:current_term()
  local body <const> = ask(self.url, "/v3/maintenance/status", "{}") or ""
  return body:match '"leader":"(%d+)"' == body:match '"member_id":"(%d+)"' and body:match '"raftTerm":"(%d+)"'
end

--- Starts nodes of etcd, and waits for a leader.
-- @tparam[opt] table spec
-- @tparam integer spec.size (default: 3)
-- @tparam boolean spec.durable false: the data is on a tmpfs
-- @tparam ?integer spec.sync_ms the time that is added to each sync
-- @return a server
function M.etcd(spec)
  M.note_version("etcd", M.ETCD, "--version")
  local size <const>, in_memory <const> = spec and spec.size or 3, spec and spec.durable == false
  local self <const>, members <const> = new_server("etcd", Etcd, not in_memory, in_memory and "/dev/shm"), {}
  local function url(port) return ("http://%s:%d"):format(self.host, port) end
  self.addresses = {}
  for number = 1, size do
    self.addresses[number] = ("%s:%d"):format(self.host, 2300 + number)
    members[number] = ("e%d=%s"):format(number, url(2400 + number))
  end
  return started(self, function()
    local program <const> = with_slow_syncs(self, M.ETCD, spec and spec.sync_ms)
    for number = 1, size do
      self.processes[number] = M.spawn {
        program, "--name", "e" .. number, "--data-dir", self.directory .. "/e" .. number, "--logger", "zap",
        "--log-level", "error", "--listen-client-urls", url(2300 + number), "--advertise-client-urls",
        url(2300 + number), "--listen-peer-urls", url(2400 + number), "--initial-advertise-peer-urls",
        url(2400 + number), "--initial-cluster", table.concat(members, ","),
      }
    end
    self.term = self:await("elect a leader", function()
      self.leader = (self.leader or 0) % size + 1
      self.url = url(2300 + self.leader)
      return self:current_term()
    end, START_MS)
  end)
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

local Consul = {}

function Consul:current_term()
  return (ask(self.host .. ":8501", "/v1/agent/self") or ""):match '"term":%s*"(%d+)"'
end

--- Starts three Consul servers, and waits for a leader.
-- @return a server
function M.consul()
  M.note_version("Consul", "consul", "version")
  local self <const> = new_server("Consul", Consul, true)
  return started(self, function()
    for number = 1, 3 do
      self.processes[number] = M.spawn {
        "consul", "agent", "-data-dir", self.directory .. "/c" .. number,
        "-hcl", (CONSUL_CONFIG:gsub("%$(%u+)", { N = number, HOST = self.host })),
      }
    end
    self.url = ("http://%s:850%s"):format(self.host, self:await("elect a leader", function()
      return (ask(self.host .. ":8501", "/v1/status/leader") or ""):match ':830(%d)"'
    end, START_MS))
    self.term = assert(self:current_term(), "Consul does not report its term")
  end)
end

-- ---- Redis ----

local Redis = {}

-- A restarted Redis can begin a rewrite at once, which would make the next restart easier. So only the first process
-- rewrites its file, at the default growth of 100 %.
function Redis:start()
  self.processes[1] = M.spawn {
    "redis-server", "--bind", self.host, "--port", "6379", "--dir", self.directory, "--save", "", "--appendonly", "yes",
    "--appendfsync", "always", "--loglevel", "warning", "--auto-aof-rewrite-percentage", self.has_run and "0" or "100",
  }
  self.has_run = true
end

-- Sends commands over a new connection. `commands` is an iterator over their texts. Returns all replies; nil if Redis
-- does not listen. Starting redis-cli for each read would take processor time from a Redis that loads its data.
function Redis:send(commands)
  local socket <const>, ended <const>, replies <const> = uv.new_tcp(), task.event(), {}
  local _ <close> = setmetatable({}, { __close = function() socket:close() end })
  local function succeeds(method, ...)
    local done <const>, args <const> = task.event(), { ... }
    args[#args + 1] = function(why) done:set(not why) end
    return socket[method](socket, table.unpack(args)) and select(2, done:wait(START_MS))
  end
  if not succeeds("connect", self.host, 6379) then return nil end
  socket:read_start(function(_, data)
    if data then replies[#replies + 1] = data else ended:set() end
  end)
  for text in commands do assert(succeeds("write", text), "Redis does not accept a command") end
  assert(succeeds("write", "QUIT\r\n") and ended:wait(START_MS), "Redis does not reply")
  return table.concat(replies)
end

function Redis:call(line)
  return self:send((line .. "\r\n"):gmatch ".+")
end

function Redis:get(key)
  local reply <const> = self:call("GET " .. key)
  if not reply or reply:find "^%-LOADING" then return nil end
  return reply:match "^%$%d+\r\n(.-)\r\n" or ""
end

function Redis:count()
  return math.tointeger(self:call("DBSIZE"):match "^:(%d+)")
end

function Redis:fill(count, value_bytes)
  local batches <const> = fill.batches(count, value_bytes, "$16\r\n%s\r\n$" .. value_bytes .. "\r\n%s\r\n", "")
  local replies <const> = assert(self:send(function()
    local batch <const> = batches()
    return batch and "*2001\r\n$4\r\nMSET\r\n" .. batch
  end), "Redis does not listen")
  assert(replies == ("+OK\r\n"):rep(count // 1000 + 1), "Redis has refused a write")
end

-- Returns the name of the snapshot with which the append-only file begins, and whether Redis is writing the next one.
function Redis:snapshots()
  local info <const> = self:call "INFO persistence"
  local manifest <close> = assert(io.open(self.directory .. "/appendonlydir/appendonly.aof.manifest"))
  return assert(manifest:read "a":match "file (%S+) seq %d+ type b", "Redis has no base file"),
    not (info:find "aof_rewrite_in_progress:0" and info:find "aof_rewrite_scheduled:0")
end

--- Starts a Redis server that syncs each write to its append-only file before it replies.
-- @return a server; it has no `url`, and listens on port 6379 of its field `host`
function M.redis()
  M.note_version("Redis", "redis-server", "--version")
  local self <const> = new_server("Redis", Redis, true)
  return started(self, function()
    self:start()
    self:await("respond", function() return self:get "a" end, START_MS)
  end)
end

return M
