--- The cluster of `make soak`: it starts and ends the nodes, sends requests that must not be refused, and checks all
-- the time that no node ends, that no election happens, and that memory and disk follow the sizing rules.
--
--     local cluster = nodes.new(path, {})
--     cluster:found()
--     cluster:connect():write("PUT", "/kv/greeting", '{"value":"hello"}')
local errors = require "kvserver.errors"
local files = require "kvserver.base.files"
local json = require "kvserver.json"
local processes = require "kvserver.cluster"
local sizing = require "spec.soak.sizing"
local surroundings = require "spec.support.surroundings"
local task = require "kvserver.task"
local usage = require "spec.bench.usage"

local M = {}

local CHECK_MS <const> = 200
local RETRY_MS <const> = 20
local RESPONSE_MS <const> = 60000 -- longer than the nodes' own timeout, so that their error is the one that counts
local FAILOVER_MS <const> = 20000
local WAIT_MS <const> = 900000
local STOP_MS <const> = 2000
local BODY_BYTES_MAX <const> = 64 << 20
-- A node has this time to give memory and disk back after its data has shrunk.
local SHRINK_MS <const> = 120000
local GAUGES <const> = {
  keys = "state_keys", bytes = "state_bytes", leases = "leases", sessions = "sessions", clients = "state_clients",
  term = "raft_term",
}

local Cluster = {}
Cluster.__index = Cluster

--- Raises an error without a position.
-- @tparam string format
-- @param ... the arguments of string.format
function M.fail(format, ...)
  error(format:format(...), 0)
end
local fail <const> = M.fail

--- Prepares a cluster. n1 and n2 are its founders, and n3 and n4 take turns as the third voter.
-- @tparam string path an empty directory
-- @tparam {string,...} options command-line arguments for all nodes
-- @return the cluster. Its event `ended` gets the reason of the first failure
function M.new(path, options)
  local around <const> = surroundings.new {}
  around.env.SURROUNDINGS_SYNCS = nil -- this list would grow without a bound
  return setmetatable({
    path = path, around = around, tasks = {}, ended = task.event(), step = "the start",
    ready = {}, -- id -> true while the node is expected to serve
    failovers = 0, writes = 0, allowances = {}, recent = {}, worst = {},
    processes = processes.start {
      size = 4, founders = 2, data = path, logs = path, idle = true, env = function() return around.env end,
      options = options,
    },
  }, Cluster)
end

--- Runs a function in a task, whose error ends the run.
-- @tparam function work
-- @return the task
function Cluster:spawn(work)
  local started <const> = task.spawn(function()
    local ok <const>, why <const> = pcall(work)
    if not ok then self.ended:set(tostring(why)) end
  end)
  self.tasks[#self.tasks + 1] = started
  return started
end

--- Waits until a condition holds.
-- @tparam string what the event, for the error message
-- @tparam function condition
-- @tparam[opt] integer timeout_ms (default: 15 minutes)
function M.await(what, condition, timeout_ms)
  local deadline_ms <const> = task.now_ms() + (timeout_ms or WAIT_MS)
  while not condition() do
    if task.now_ms() > deadline_ms then fail("waited in vain for %s", what) end
    task.sleep(RETRY_MS)
  end
end

--- Returns the ids of the nodes that serve.
-- @tparam[opt] string except an id to leave out
-- @treturn {string,...}
function Cluster:serving(except)
  local ids <const> = {}
  for _, id in ipairs(self.processes.ids) do
    if self.ready[id] and id ~= except then ids[#ids + 1] = id end
  end
  return ids
end

-- ---- figures ----

local function note(self, name, value)
  self.recent[name] = math.max(self.recent[name] or 0, value)
  self.worst[name] = math.max(self.worst[name] or 0, value)
end

local function format_figures(figures)
  local function get(name) return figures[name] or 0 end
  return ("data %.0f MB, memory %.0f MB (%.0f %% of the rule), disk %.0f MB (%.0f %%), slowest write %.0f ms"):format(
    get "data" / 1e6, get "memory" / 1e6, 100 * get "memory_share", get "disk" / 1e6, 100 * get "disk_share",
    get "write_ms")
end

--- Returns the largest figures since the previous call.
-- @treturn string
function Cluster:take_figures()
  local recent <const> = self.recent
  self.recent = {}
  return format_figures(recent)
end

--- Returns the figures of the whole run.
-- @treturn string
function Cluster:summary()
  return ("%d writes, %d changes of the leader; at most: %s"):format(self.writes, self.failovers,
    format_figures(self.worst))
end

-- ---- requests ----

local Connection = {}
Connection.__index = Connection

--- Returns a client that keeps one connection to each node.
-- @return a `<close>` value
function Cluster:connect()
  return setmetatable({ cluster = self, clients = {} }, Connection)
end

function Connection:__close()
  for _, client in pairs(self.clients) do client:close() end
end

--- Sends a request to one node, once.
-- @tparam string id
-- @tparam string method
-- @tparam string target
-- @tparam ?string body
-- @treturn ?table the response, as `http` of kvserver.client returns it
-- @treturn string the response or the failure, for a message
function Connection:ask(id, method, target, body)
  self.clients[id] = self.clients[id] or self.cluster.processes:client(id, { max_body = BODY_BYTES_MAX })
  local response <const>, kind <const> = self.clients[id]:http(method, target, {
    body = body, timeout_ms = RESPONSE_MS, follow = false,
  })
  return response, response and ("%d %s"):format(response.status, response.body:sub(1, 300)) or kind
end

--- Sends a write to the leader, and raises an error unless it succeeds. Only a change of the leader that the run has
-- caused allows a retry, so the write must be safe to repeat.
-- @tparam string method
-- @tparam string target
-- @tparam ?string body
-- @return the decoded body of the response
function Connection:write(method, target, body)
  local cluster <const> = self.cluster
  while true do
    local failovers <const>, start_ms <const> = cluster.failovers, task.now_ms()
    local response <const>, text <const> = self:ask(cluster.leader, method, target, body)
    if response and response.status == 200 then
      cluster.writes = cluster.writes + 1
      note(cluster, "write_ms", task.now_ms() - start_ms)
      return json.decode(response.body)
    end
    local is_excused <const> = cluster.is_failing_over or cluster.failovers > failovers
    if not (is_excused and errors.can_retry(response)) then fail("%s %s was refused: %s", method, target, text) end
    task.sleep(RETRY_MS)
  end
end

--- Reads linearizably at one node. Only a failover or the end of this node excuses an error.
-- @tparam string id
-- @tparam string target
-- @treturn ?table the decoded body of the response; nil after an excused error
function Connection:read(id, target)
  local cluster <const> = self.cluster
  local failovers <const> = cluster.failovers
  local response <const>, text <const> = self:ask(id, "GET", target)
  if response and response.status == 200 then return json.decode(response.body) end
  local is_excused <const> = cluster.is_failing_over or cluster.failovers > failovers or not cluster.ready[id]
  if not (is_excused and errors.can_retry(response)) then fail("%s: GET %s: %s", id, target, text) end
  return nil
end

--- Returns some metrics of a node.
-- @tparam string id
-- @treturn ?table the fields of GAUGES; nil if the node does not answer
function Connection:gauges(id)
  local response <const> = self:ask(id, "GET", "/metrics")
  if not response or response.status ~= 200 then return nil end
  local gauges <const> = {}
  for field, name in pairs(GAUGES) do
    gauges[field] = tonumber(response.body:match("\nkvserver_" .. name .. " (%S+)"))
  end
  return gauges
end

-- ---- the checks that never pause ----

-- Returns the memory and the disk that the rules allow for the largest recent state.
local function allowed(self)
  local memory, disk = 0, 0
  while self.allowances[2] and self.allowances[1].ms < task.now_ms() - SHRINK_MS do table.remove(self.allowances, 1) end
  for _, one in ipairs(self.allowances) do memory, disk = math.max(memory, one.memory), math.max(disk, one.disk) end
  return { memory = memory, disk = disk }
end

local function check_node(self, connection, id, child)
  if child.exit_status then fail("%s has ended with exit code %d", id, child.exit_status.code) end
  local failovers <const> = self.failovers
  local state <const> = self.ready[id] and connection:gauges(id)
  if state then
    local is_excused <const> = self.is_failing_over or self.failovers > failovers
    if state.term > self.term and not is_excused then fail("%s has seen an election, in term %d", id, state.term) end
    self.allowances[#self.allowances + 1] = {
      ms = task.now_ms(), memory = sizing.memory_bytes(state), disk = sizing.disk_bytes(state),
    }
    note(self, "data", state.bytes)
  end
  if not self.allowances[1] then return end
  local limits <const> = allowed(self)
  local used <const> = {
    memory = (usage.memory_mb(child.pid) or 0) * 1e6, disk = files.tree_bytes(self.path .. "/" .. id),
  }
  for what, bytes in pairs(used) do
    note(self, what, bytes)
    note(self, what .. "_share", bytes / limits[what])
    if bytes > limits[what] then
      fail("%s uses %.0f MB of %s; the sizing rule allows %.0f MB", id, bytes / 1e6, what, limits[what] / 1e6)
    end
  end
end

local function check_forever(self, id)
  local connection <close> = self:connect()
  while true do
    local child <const> = self.processes.processes[id]
    if child then check_node(self, connection, id, child) end
    task.sleep(CHECK_MS)
  end
end

-- ---- starting and ending nodes ----

local function await_ready(self, id)
  local connection <close> = self:connect()
  M.await(id .. " to be ready", function()
    local ended <const> = self.processes.processes[id].exit_status
    if ended then fail("%s has ended with exit code %d", id, ended.code) end
    return (connection:ask(id, "GET", "/readyz") or {}).status == 200
  end)
  self.ready[id] = true
end

--- Starts a node, and waits until it is ready.
-- @tparam string id
function Cluster:start(id)
  self.processes:spawn(id)
  await_ready(self, id)
end

--- Starts the first three voters, and the checks.
function Cluster:found()
  self.processes:spawn "n1"
  self:start "n2"
  await_ready(self, "n1")
  self:start "n3"
  self.leader, self.term = self.processes:wait_leader()
  for _, id in ipairs(self.processes.ids) do self:spawn(function() check_forever(self, id) end) end
end

--- Ends a node. If it is the leader, waits for the next one.
-- @tparam string id
-- @tparam string how "stop" or "kill"
-- @treturn integer the time until the process has ended, in milliseconds
function Cluster:finish(id, how)
  local start_ms <const> = task.now_ms()
  self.ready[id], self.is_failing_over = nil, id == self.leader
  local ended <const> = self.processes[how](self.processes, id)
  local ms <const> = task.now_ms() - start_ms
  if how == "stop" and (ended.code ~= 0 or ended.signal ~= 0 or ms > STOP_MS) then
    fail("%s has stopped after %d ms, with exit code %d and signal %d", id, ms, ended.code, ended.signal)
  end
  if self.is_failing_over then
    self.leader, self.term = self.processes:wait_leader(FAILOVER_MS)
    self.failovers, self.is_failing_over = self.failovers + 1, false
  end
  return ms
end

--- Ends all tasks and nodes. A `<close>` variable does this, too.
function Cluster:close()
  for _, one in ipairs(self.tasks) do one:cancel() end
  for _, child in pairs(self.processes.processes) do child:destroy() end
  self.processes:close()
  self.around:__close()
end

Cluster.__close = Cluster.close

return M
