--- Kills durable nodes under load repeatedly, and checks that no acknowledged write is lost.
--
--     local rounds = require "spec.torture.rounds"
--     print(rounds.run { size = 3, rounds = 50, lossy = true, seed = 1 })
--
-- Each round has four steps:
--   1. All nodes start, usually with the data of the previous round, and clients write.
--   2. All nodes are killed at a random moment (SIGKILL). They start again while the clients retry their requests.
--   3. All clients get responses to their pending operations.
--   4. The history must be linearizable, including final reads from each node. All acknowledged writes must be present,
--      and all nodes must have the same state.
--
-- Most rounds have small segments and frequent snapshots. In some rounds, one node is down for a while. With `lossy`,
-- most kills are also power cuts: kvserver.world.power_cut undoes changes that were not synced.
local clients = require "spec.torture.clients"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local linear = require "kvserver.linear"
local power_cut = require "kvserver.world.power_cut"
local task = require "kvserver.task"

local M = {}

local START_MS <const> = 30000
local SAME_STATE_MS <const> = 30000
local KILLED_MS <const> = 10000
local CLIENTS <const> = 8
local LOAD_MS <const> = { 20, 600 } -- shortest and longest time under load before a kill
local LOAD_AFTER_RESTART_MS <const> = { 20, 200 } -- shortest and longest time
local KILL_CALLS_MAX <const> = 400
local SEGMENT_BYTES <const> = { 4096, 16384, 65536, 1 << 20 }
local SNAPSHOT_THRESHOLDS <const> = { 20, 100, 1000, 100000 }
local MGET_KEYS <const> = 200

local Run = {}
Run.__index = Run

local function one_of(list)
  return list[math.random(#list)]
end

local function pause(range)
  task.sleep(math.random(range[1], range[2]))
end

-- ---- nodes ----

local function data_of(self, id)
  return ("%s/%d-%s"):format(self.data, self.generation, id)
end

local function options_of(self, id)
  return {
    "--data", data_of(self, id), "--heartbeat-ms", "30", "--election-ms", "200-400", "--log-level", "warn",
    "--segment-bytes", tostring(one_of(SEGMENT_BYTES)),
    "--snapshot-threshold", tostring(one_of(SNAPSHOT_THRESHOLDS)),
    self.lossy and "--enable-faults" or nil,
  }
end

-- Returns the environment variables for the start of a node, or nil. With `self_kills`, about half of the started nodes
-- kill themselves just before a random disk call, if they reach that call.
local function env_of(self)
  if not self.self_kills or math.random(2) == 1 then return nil end
  return { KVSERVER_KILL_AT = tostring(math.random(KILL_CALLS_MAX)) }
end

-- Raises an error if a node has ended for any reason other than a kill.
local function check_end(id, child)
  local status <const> = child.exit_status
  if status and status.signal ~= 9 then
    task.wait_until(function() return child.ended:is_set() end, KILLED_MS)
    error(("%s ended by itself, with exit code %d: %s%s"):format(id, status.code, child.stdout, child.stderr), 0)
  end
end

-- Waits until a node is ready. Returns false if the node was killed before it was ready.
local function wait_ready(self, id)
  local child <const> = self.cluster.processes[id]
  local ok, why = pcall(child.wait_line, child, "ready on http://", START_MS)
  if ok then return true end
  check_end(id, child)
  if not child.exit_status then error(("%s does not start: %s"):format(id, why), 0) end
  return false
end

local function kill(self, id)
  local child <const> = self.cluster.processes[id]
  if not child then return end
  check_end(id, child)
  self.cluster:kill(id)
  self.counts.kills = self.counts.kills + 1
end

-- Simulates a power cut of a killed node, with a probability of 75 %. Does nothing unless the run is `lossy`.
local function maybe_cut_power(self, id)
  if not self.lossy or math.random(4) == 1 then return end
  local seed = math.random(2) == 1 and math.random(1 << 30) or nil
  self.counts.lost = self.counts.lost + power_cut.undo(data_of(self, id), { seed = seed })
end

-- Kills all nodes at once. All of them are dead before the first power cut changes a disk.
local function kill_all(self)
  for _, id in ipairs(self.cluster.ids) do
    if self.cluster.processes[id] then self.cluster.processes[id]:kill() end
  end
  for _, id in ipairs(self.cluster.ids) do kill(self, id) end
  for _, id in ipairs(self.cluster.ids) do maybe_cut_power(self, id) end
end

-- Starts nodes until all are ready. Nodes that are killed during their start are started again.
local function start_all(self)
  repeat
    local all = true
    for _, id in ipairs(self.cluster.ids) do
      if not self.cluster.processes[id] then self.cluster:spawn(id) end
    end
    for _, id in ipairs(self.cluster.ids) do
      if not wait_ready(self, id) then
        kill(self, id)
        maybe_cut_power(self, id)
        all = false
      end
    end
    self.self_kills = self.self_kills and all
  until all
end

-- ---- the check ----

local function check_history(history)
  local verdict, why = linear.check(history)
  if verdict ~= "pass" then error("not linearizable: " .. (why or verdict), 0) end
end

local function same_state(self)
  local first
  local function same()
    first = nil
    for _, id in ipairs(self.cluster.ids) do
      local status = self.cluster:status(id)
      local state = status and ("%d %s"):format(status.last_applied, status.state_digest)
      if not state or first and state ~= first then return false end
      first = state
    end
    return true
  end
  local ok = task.wait_until(same, SAME_STATE_MS)
  if not ok then error("the nodes did not reach the same state", 0) end
end

local function check_ledger(self, id, ledger)
  local client <close> = self.cluster:client(id)
  local keys = {}
  for key in pairs(ledger) do keys[#keys + 1] = key end
  for first = 1, #keys, MGET_KEYS do
    local part = table.move(keys, first, math.min(first + MGET_KEYS - 1, #keys), 1, {})
    local result = assert(client:mget(part))
    for _, key in ipairs(part) do
      if result.values[key] ~= ledger[key] then
        error(("%s: an acknowledged write is lost: %s is %s"):format(id, key, result.values[key] or "missing"), 0)
      end
    end
  end
end

-- Returns a new history in which each key starts with its value from `values` (key -> value).
local function as_history(values)
  local history = {}
  for key, value in pairs(values) do
    history[#history + 1] = {
      client = "before", kind = "put", key = key, value = value, outcome = "ok", called = 0, returned = 1,
    }
  end
  return history
end

local function check(self, load)
  local values
  for _, id in ipairs(self.cluster.ids) do values = load:read_all(id, load.history) end
  check_history(load.history)
  same_state(self)
  for key, value in pairs(load.ledger) do
    self.ledger[key] = value
    self.counts.acknowledged = self.counts.acknowledged + 1
  end
  for _, id in ipairs(self.cluster.ids) do check_ledger(self, id, load.ledger) end
  self.history = as_history(values)
end

-- ---- a round ----

-- With a probability of 50 %, kills one node and restarts it later, so that it may need a snapshot. Does nothing if
-- there is only one node.
local function maybe_restart_one(self)
  if #self.cluster.ids == 1 or math.random(2) == 1 then return end
  local id <const> = one_of(self.cluster.ids)
  kill(self, id)
  maybe_cut_power(self, id)
  pause(LOAD_MS)
  self.cluster:spawn(id)
end

-- Kills all nodes. At their next start, they use empty data directories.
local function use_new_directories(self)
  kill_all(self)
  self.generation = self.generation + 1
  self.ledger, self.history = {}, {}
end

local function round(self, number)
  if number > 1 and math.random(3) == 1 then use_new_directories(self) end
  self.self_kills = self.lossy and math.random(2) == 1
  start_all(self)
  local load <close> = clients.start {
    cluster = self.cluster, count = CLIENTS, name = ("r%d"):format(number), history = self.history,
  }
  pause(LOAD_MS)
  maybe_restart_one(self)
  kill_all(self)
  if math.random(3) == 1 then -- kill the nodes again while they start
    for _, id in ipairs(self.cluster.ids) do self.cluster:spawn(id) end
    pause { 0, 60 }
    kill_all(self)
  end
  self.self_kills = false
  start_all(self)
  pause(LOAD_AFTER_RESTART_MS)
  load:finish()
  check(self, load)
  self.counts.operations = self.counts.operations + load.operations
  if math.random(2) == 1 then kill_all(self) end
end

--- Runs all rounds.
-- @tparam table spec `size`: the number of nodes, 1 or 3; `rounds`: the number of rounds; `lossy`: whether most
-- kills are also power cuts; `seed`: the random seed; `folder`: the parent directory of the data (default:
-- $TMPDIR or /tmp)
-- @treturn table these counters:
--   - `operations`: completed operations
--   - `kills`: kills of nodes
--   - `acknowledged`: acknowledged writes to the keys that are written only once
--   - `lost`: disk changes that power cuts have undone
function M.run(spec)
  math.randomseed(spec.seed)
  local folder <close> = directory.new(spec.folder)
  local self = setmetatable({
    data = folder.path, lossy = spec.lossy, ledger = {}, history = {}, generation = 1,
    counts = { operations = 0, acknowledged = 0, kills = 0, lost = 0 },
  }, Run)
  local c <close> = cluster.start {
    size = spec.size, idle = true, options = function(id) return options_of(self, id) end,
    env = function() return env_of(self) end,
  }
  self.cluster = c
  for number = 1, spec.rounds do
    local ok, why = pcall(round, self, number)
    if not ok then error(("round %d of seed %d: %s"):format(number, spec.seed, why), 0) end
  end
  start_all(self)
  check_ledger(self, c:wait_leader(), self.ledger)
  return self.counts
end

return M
