--- Runs a cluster on this machine. Each node is a child process of this process.
--
--     local cluster = require "kvserver.cluster"
--     local c <close> = cluster.start { size = 3 }
--     local leader = c:wait_leader()              --> "n1", "n2" or "n3"
--     local client <close> = c:client(leader, { client_id = true })
--     client:put("greeting", "hello")
--     c:kill(leader)
--     c:wait_leader()
--     c:restart(leader)
local client = require "kvserver.client"
local client_signatures = require "kvserver.client.signatures"
local mistake = require "kvserver.base.mistake"
local process = require "kvserver.process"
local signature = require "kvserver.base.signature"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local M = {}

local START_MS <const> = 20000
local LEADER_MS <const> = 20000
local STATUS_MS <const> = 1000
local STOP_MS <const> = 5000
local FIRST_PORT <const> = 7001
local DIRECTORY_MODE <const> = 448 -- 0700

local Cluster = {}
Cluster.__index = Cluster

local clusters_count = 0

--- Returns a loopback address that other clusters are unlikely to use, so the nodes can have fixed ports.
-- @treturn string
function M.own_host()
  clusters_count = clusters_count + 1
  local pid = uv.os_getpid()
  return ("127.%d.%d.%d"):format(64 + clusters_count % 128, pid // 250 % 256, 1 + pid % 250)
end

local function address_of(self, id)
  return self.addresses[id] or mistake.raise(mistake.unknown("node", id, self.ids))
end

local function process_of(self, id)
  return self.processes[id] or address_of(self, id) and mistake.raise(id .. " is not running")
end

-- A test of an upgrade can begin with 0.11.0, which grows a cluster without --bootstrap, and rejects this option.
local function knows_bootstrap(program)
  return program == process.self() or process.run({ args = { program, "--help" } }).stdout:find "%-%-bootstrap" ~= nil
end

-- Returns the options that tell a node about the other nodes.
local function cluster_options(self, id, program)
  local listen <const>, peers, others = address_of(self, id), {}, {}
  if not self.founders[id] then return { "--listen", listen, "--join", self.founders[self.ids[1]] } end
  for _, other in ipairs(self.ids) do
    if self.founders[other] then table.insert(peers, other .. "=" .. self.founders[other]) end
    if other ~= id then table.insert(others, self.addresses[other]) end
  end
  table.sort(peers)
  if #peers == 1 and others[1] then -- the only founder needs --join, or it would add no member
    local join <const> = table.concat(others, ",")
    if self.started[id] and self.has_grown then return { "--listen", listen, "--join", join } end
    if knows_bootstrap(program) then return { "--listen", listen, "--join", join, "--bootstrap", "--enable-faults" } end
  end
  return { "--peers", table.concat(peers, ",") }
end

local function arguments(self, id)
  local list = { self.program and self.program(id) or process.self(), "--id", id }
  local of_cluster <const> = cluster_options(self, id, list[1])
  table.move(of_cluster, 1, #of_cluster, #list + 1, list)
  if self.data then table.move({ "--data", self.data .. "/" .. id }, 1, 2, #list + 1, list) end
  local options <const> = type(self.options) == "function" and self.options(id) or self.options
  return table.move(options, 1, #options, #list + 1, list)
end

local function name_members(self, spec)
  local host <const> = spec.host or M.own_host()
  for i = 1, spec.size or 3 do
    local id = "n" .. i
    self.ids[i] = id
    self.addresses[id] = ("%s:%d"):format(host, (spec.first_port or FIRST_PORT) + i - 1)
    if i <= (spec.founders or spec.size or 3) then self.founders[id] = self.addresses[id] end
  end
end

local function make_directory(path)
  local made, why, code = uv.fs_mkdir(path, DIRECTORY_MODE)
  if not made and code ~= "EEXIST" then mistake.raise("cluster.start: data: " .. why) end
end

--- Starts the founding members of a new cluster, and waits until they are ready.
-- @tparam[opt] table spec all fields are optional
-- @tparam integer spec.size the number of nodes (default: 3)
-- @tparam integer spec.founders the number of founding members (default: all nodes). The other nodes join the cluster
-- when they are started
-- @tparam string spec.host the address of all nodes (default: own_host())
-- @tparam integer spec.first_port the port of n1 (default: 7001)
-- @tparam string spec.data a directory for the data of all nodes. It is created if necessary, but its parent must
-- exist. Without `data` and `options`, the nodes keep everything in memory
-- @tparam table|function spec.options command-line arguments for all nodes; or a function id -> arguments, which is
-- called each time a node starts
-- @tparam function spec.program id -> the path of the node's executable, or nil for the current executable. The
-- function is called each time a node starts
-- @tparam function spec.env id -> additional environment variables of the node
-- @tparam boolean spec.show_log true: the nodes log to the stderr of this process
-- @tparam string spec.logs a directory; each node appends its log to the file ID.log in it
-- @tparam table spec.access options of kvserver.client.connect, for a cluster with TLS or tokens
-- @tparam boolean spec.idle true: does not start any node
-- @return the cluster, a `<close>` value with these fields:
--   - `ids`: {"n1", ...}, the ids that the methods accept
--   - `addresses`: id -> HOST:PORT
--   - `processes`: id -> a handle of kvserver.process; nil after `stop` or `kill`
function M.start(spec)
  spec = spec or {}
  local self = setmetatable({
    ids = {}, addresses = {}, founders = {}, processes = {}, clients = {}, data = spec.data, env = spec.env,
    options = spec.options or { not spec.data and "--memory" or nil }, stderr = spec.show_log and "inherit" or nil,
    logs = spec.logs, program = spec.program, access = spec.access or {}, started = {}, has_grown = false,
  }, Cluster)
  name_members(self, spec)
  if self.data then make_directory(self.data) end
  if spec.idle then return self end
  local ok, why = pcall(function()
    for _, id in ipairs(self.ids) do
      if self.founders[id] then self:spawn(id) end
    end
    for id in pairs(self.founders) do self:wait_ready(id) end
  end)
  if not ok then
    self:close()
    error(why, 0)
  end
  return self
end

--- Returns the command line of a member.
function Cluster:command(id)
  local words <const> = arguments(self, id)
  for i, word in ipairs(words) do words[i] = texts.shell_word(word) end
  return table.concat(words, " ")
end

--- Returns the path of a member's log file. The cluster must have been started with `logs`.
function Cluster:log_path(id)
  return self.logs .. "/" .. id .. ".log"
end

--- Starts a member. Does not wait until it is ready.
function Cluster:spawn(id)
  assert(not self.processes[id], id .. " is already running")
  self.processes[id] = process.spawn {
    args = arguments(self, id), env = self.env and self.env(id), detached = true,
    stderr = self.logs and { path = self:log_path(id) } or self.stderr,
  }
  self.started[id], self.has_grown = true, self.has_grown or not self.founders[id]
end

--- Waits until a member is ready to accept requests. Call `spawn` first.
function Cluster:wait_ready(id)
  process_of(self, id):wait_line("ready on https?://", START_MS)
end

--- Restarts a member after `kill` or `stop`, and waits until it is ready.
function Cluster:restart(id)
  self:spawn(id)
  self:wait_ready(id)
end

--- Kills a member with SIGKILL.
function Cluster:kill(id)
  local child = process_of(self, id)
  self.processes[id] = nil
  child:kill()
  assert(child:wait(STOP_MS))
end

--- Deletes the data directory of a stopped member.
function Cluster:wipe(id)
  assert(not self.processes[id], id .. " is still running; stop or kill it first")
  local ended = process.run { args = { "rm", "-rf", "--", self.data .. "/" .. id } }
  assert(ended.code == 0, ended.stderr)
end

--- Stops several members cleanly, at the same time.
-- @param ... the ids of the members
-- @return for each member, the result of `wait` on its process (see kvserver.process)
function Cluster:stop(...)
  local children, results = {}, {}
  for i, id in ipairs { ... } do
    children[i] = process_of(self, id)
    self.processes[id] = nil
    children[i]:kill("sigterm")
  end
  for i, child in ipairs(children) do results[i] = assert(child:wait(STOP_MS)) end
  return table.unpack(results)
end

--- Pauses a member with SIGSTOP until `resume` is called.
function Cluster:pause(id)
  process_of(self, id):kill("sigstop")
end

--- Lets a paused member continue.
function Cluster:resume(id)
  process_of(self, id):kill("sigcont")
end

--- Returns the URL of a member.
function Cluster:url(id)
  return (self.access.ca and "https://" or "http://") .. address_of(self, id)
end

--- Creates a client that connects to one member. `options` is passed to kvserver.client.connect.
function Cluster:client(id, options)
  local all <const> = {}
  for _, from in ipairs { self.access, options or {} } do
    for name, value in pairs(from) do all[name] = value end
  end
  return client.connect(self:url(id), all)
end

--- Returns the body of GET /status, or nil if the member does not respond.
function Cluster:status(id)
  local c = self.clients[id]
  if not c then
    c = self:client(id, { timeout_ms = STATUS_MS })
    self.clients[id] = c
  end
  return (c:status())
end

--- Returns the id and term of the leader that a majority of the members follows, or nil.
function Cluster:leader()
  local votes, leads, members = {}, {}, 0
  for _, id in ipairs(self.ids) do
    if self.founders[id] or self.processes[id] then members = members + 1 end
    local status = self.processes[id] and self:status(id)
    if status and status.term then -- `term` is missing if the node refuses the request
      local key = status.leader_hint.leader_id .. " " .. status.term
      votes[key] = (votes[key] or 0) + 1
      if status.role == "leader" then leads[key] = { id, status.term } end
    end
  end
  for key, found in pairs(leads) do
    if votes[key] > members // 2 then return table.unpack(found) end
  end
  return nil
end

--- Waits until a majority of the members follows the same leader. Returns the leader's id and term.
function Cluster:wait_leader(timeout_ms)
  local id, term
  local function known()
    id, term = self:leader()
    return id
  end
  assert(task.wait_until(known, timeout_ms or LEADER_MS), "no leader was elected in time")
  return id, term
end

--- Kills all members that still run.
function Cluster:close()
  for _, c in pairs(self.clients) do c:close() end
  for id, child in pairs(self.processes) do
    self.processes[id] = nil
    child:kill()
  end
end

Cluster.__close = Cluster.close

local MEMBERS <const> = { min = 1, max = 16 }
-- The term is accepted and unused, so that the results of `leader` and `wait_leader` can be passed as they are.
local MEMBER <const> = { signature.required("id", "string"), signature.optional("term", "integer") }

signature.functions(M, "cluster.", {
  start = { signature.options {
    size = MEMBERS, founders = MEMBERS, host = "string", first_port = { min = 1, max = 65535 }, data = "string",
    options = { any_of = { { items = "word" }, "function" } }, program = "function", env = "function",
    show_log = "boolean", logs = "string", access = client_signatures.CONNECT.kind, idle = "boolean",
  } },
})
signature.methods(Cluster, "Cluster:", {
  command = MEMBER, log_path = MEMBER, spawn = MEMBER, wait_ready = MEMBER, restart = MEMBER, kill = MEMBER,
  wipe = MEMBER, pause = MEMBER, resume = MEMBER, url = MEMBER, status = MEMBER, leader = {},
  client = { signature.required("id", "string"), client_signatures.CONNECT },
  wait_leader = { signature.optional("timeout_ms", "number") },
})

return M
