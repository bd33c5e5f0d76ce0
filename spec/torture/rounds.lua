--- Kills durable nodes under load repeatedly, and checks that no acknowledged write is lost. The cluster, the load and
-- the checks are those of scenarios, in the world `child`.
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
-- most kills are also power cuts: kvserver.node.power_cut undoes changes that were not synced.
local check = require "kvserver.check"
local directory = require "spec.support.directory"
local kv = require "kvserver.scenario"
local power_cut = require "kvserver.node.power_cut"
local sim = require "kvserver.sim"

local M = {}

local CONFIG <const> = { heartbeat_ms = 30, election_ms = "200-400", log_level = "warn" }
local CLIENTS <const>, SHARED_KEYS <const> = 8, 8
local OUTCOME_WITHIN <const> = "40s" -- the test fails if an operation has no response after this time
local VALUE_BYTES_MAX <const> = 1500
local LOAD_MS <const> = { 20, 600 } -- shortest and longest time under load before a kill
local LOAD_AFTER_RESTART_MS <const> = { 20, 200 } -- shortest and longest time
local INTERRUPTED_START_MS_MAX <const> = 60
local KILL_CALLS_MAX <const> = 400
local SEGMENT_BYTES <const> = { 4096, 16384, 65536, 1 << 20 }
local SNAPSHOT_THRESHOLDS <const> = { 20, 100, 1000, 100000 }
local MGET_KEYS <const> = 200
local SEED_MAX <const> = 1 << 30

local function one_of(self, list)
  return list[self.random(#list)]
end

local function pause(self, range)
  self.world:sleep(self.random(range[1], range[2]))
end

-- Calls f(self, node, ...) for all nodes at the same time.
local function at_all_nodes(self, f, ...)
  local tasks <const> = {}
  for i, node in ipairs(self.c:nodes()) do tasks[i] = kv.spawn(f, self, node, ...) end
  for _, one in ipairs(tasks) do one:join() end
end

-- ---- nodes ----

-- Raises an error unless a kill is the reason why a node has ended or has not started.
local function expect_killed(node, why)
  if not why:find "^signal 9:" then error(("%s ended by itself or does not start: %s"):format(node.id, why), 0) end
end

-- Unlike n:kill, does not ask for the node's status first, so that all nodes can die at the same moment.
local function kill(self, node)
  local state <const>, why = node:state()
  if state == "down" then return end
  if state == "dead" then expect_killed(node, why) end
  self.world:kill(node.id, {})
  self.counts.kills = self.counts.kills + 1
end

-- Simulates a power cut of a killed node, with a probability of 75 %. Does nothing unless the run is `lossy`.
local function maybe_cut_power(self, node)
  if not self.lossy or self.random(4) == 1 then return end
  local seed <const> = self.random(2) == 1 and self.random(SEED_MAX) or nil
  local lost <const> = power_cut.undo(self.world:data_of(node.id), { seed = seed })
  self.counts.lost = self.counts.lost + lost
end

-- Kills all nodes at once. All of them are dead before the first power cut changes a disk.
local function kill_all(self)
  at_all_nodes(self, kill)
  for _, node in ipairs(self.c:nodes()) do maybe_cut_power(self, node) end
end

-- Starts a node that is down, with random sizes of segments and snapshots. Returns the results of world:start_with.
-- Unless the run is `lossy`, the node uses its disk as in production, without a journal of its changes.
local function try_start(self, node, how)
  how.config = {
    segment_bytes = one_of(self, SEGMENT_BYTES), snapshot_threshold = one_of(self, SNAPSHOT_THRESHOLDS),
    enable_faults = self.lossy,
  }
  return self.world:start_with(node.id, how)
end

-- Starts a node. With `may_kill_itself`, about half of the nodes kill themselves just before a random disk call, if
-- they reach that call. If this happens before the node is ready, it starts again.
local function start(self, node, may_kill_itself)
  if node:state() ~= "down" then return end
  local call <const> = may_kill_itself and self.random(2) == 1 and self.random(KILL_CALLS_MAX)
  local ok <const>, why = try_start(self, node, { env = call and { KVSERVER_KILL_AT = tostring(call) } or nil })
  if ok then return end
  if not call then error(("%s does not start: %s"):format(node.id, why), 0) end
  expect_killed(node, why)
  self.counts.kills = self.counts.kills + 1
  maybe_cut_power(self, node)
  start(self, node, false)
end

-- Starts a node, and kills it unless it is ready after `ms` milliseconds.
local function interrupt_start(self, node, ms)
  local ok <const>, why = try_start(self, node, { within_ms = ms })
  if ok then return end
  if not why:find "did not start serving within" then expect_killed(node, why) end
  self.counts.kills = self.counts.kills + 1
end

-- ---- the load ----

-- Starts the clients. They use a few shared keys, and add the keys that they write only once to `own_keys`. Values of
-- random sizes fill the segments.
local function start_load(self, own_keys)
  local random <const> = sim.prng(self.random(SEED_MAX))
  local function filled(value) return value .. ":" .. ("v"):rep(random(0, VALUE_BYTES_MAX)) end
  local function put_shared(client, worker) client:put(worker.key(), filled(worker.value())) end
  local function put_own(client, worker)
    local key <const> = worker.value()
    own_keys[#own_keys + 1] = key
    client:put(key, filled(key))
  end
  return self.c:load {
    clients = CLIENTS, keys = SHARED_KEYS, think = "0ms", timeout = OUTCOME_WITHIN,
    mix = {
      put = 1, get = 3, cas = 2, delete = 1,
      put_shared = { weight = 2, run = put_shared }, put_own = { weight = 3, run = put_own },
    },
  }
end

local function verify(self, own_keys)
  local keys <const> = table.move(own_keys, 1, #own_keys, 1, {})
  for i = 1, SHARED_KEYS do keys[#keys + 1] = "k" .. i end
  for _, node in ipairs(self.c:nodes()) do
    local reader <const> = self.c:client { via = node, timeout = OUTCOME_WITHIN }
    for first = 1, #keys, MGET_KEYS do reader:mget(table.move(keys, first, first + MGET_KEYS - 1, 1, {})) end
  end
  for _, op in ipairs(self.c.history) do
    if op.outcome ~= "ok" then
      error(("the outcome of a %s of %s is %q; its last attempt got %s"):format(op.kind, op.key, op.outcome,
        op.attempts[#op.attempts].response), 0)
    end
  end
  check.linearizable(self.c.history)
  check.exactly_once(self.c.history)
  if self.c:nodes()[2] then check.same_state(self.c) end
  if self.c.run.doubt then error("undecided: " .. self.c.run.doubt, 0) end
end

-- ---- a round ----

-- With a probability of 50 %, kills one node some time before the others, so that it may need a snapshot. Does nothing
-- if there is only one node.
local function maybe_kill_one(self)
  if #self.c:nodes() == 1 or self.random(2) == 1 then return end
  local node <const> = one_of(self, self.c:nodes())
  kill(self, node)
  maybe_cut_power(self, node)
  pause(self, LOAD_MS)
end

local function round(self)
  local own_keys <const> = {}
  at_all_nodes(self, start, self.lossy and self.random(2) == 1)
  local load <const> = start_load(self, own_keys)
  pause(self, LOAD_MS)
  maybe_kill_one(self)
  kill_all(self)
  if self.random(3) == 1 then -- kill the nodes again while they start
    at_all_nodes(self, interrupt_start, self.random(0, INTERRUPTED_START_MS_MAX))
    kill_all(self)
  end
  at_all_nodes(self, start, false)
  pause(self, LOAD_AFTER_RESTART_MS)
  load:stop()
  verify(self, own_keys)
  self.counts.operations = self.counts.operations + load:stats().operations
  self.counts.acknowledged = self.counts.acknowledged + #own_keys
  if self.random(2) == 1 then kill_all(self) end
end

-- Runs rounds with a new cluster: three on average.
local function use_cluster(self, spec)
  local folder <close> = directory.new(spec.folder)
  local c <close> = kv.cluster {
    world = "child", nodes = spec.size, config = CONFIG, seed = self.random(SEED_MAX), directory = folder.path,
  }
  self.c, self.world = c, c.world
  repeat
    self.number = self.number + 1
    round(self)
  until self.number == spec.rounds or self.random(3) == 1
  at_all_nodes(self, start, false)
  c:wait_leader { within = OUTCOME_WITHIN }
  check.no_acked_write_lost(c.history)
  c.doubts = {} -- a kill can end the load of a round before it has drawn each operation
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
  local self <const> = {
    random = sim.prng(spec.seed), lossy = spec.lossy == true, number = 0,
    counts = { operations = 0, acknowledged = 0, kills = 0, lost = 0 },
  }
  while self.number < spec.rounds do
    local ok <const>, why = pcall(use_cluster, self, spec)
    if not ok then error(("round %d of seed %d: %s"):format(self.number, spec.seed, why), 0) end
  end
  return self.counts
end

return M
