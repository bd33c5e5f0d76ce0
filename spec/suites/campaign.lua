-- Runs simulated clusters with random faults of every kind. The seed determines the faults, and the cluster's size,
-- timing, network, storage and load. The scenario would fail if:
--
--   * an event violated any guarantee of Raft
--   * the client history were not linearizable
--   * the cluster made no progress while a majority of the nodes was available
--   * a response contradicted an earlier one (campaign/witness.lua, campaign/traders.lua)
--   * a node did too much work at once, or used more memory or disk space than the manual says
--
--     kvserver --script spec/suites/campaign.lua --seeds 1..1000
--
-- A run has these phases, in virtual time:
--
--   1. The nodes start for the first time, some of them late. There are random faults, and nodes join and leave the
--      cluster. At the end of this phase, all nodes become voters.
--   2. A minority of the nodes is unavailable. The other nodes must make progress.
--   3. One follower is unavailable for some time. The term must not change.
--   4. Slow or full disks, slow links, pauses or large requests disturb the nodes. Only a long pause of the leader may
--      cause an election.
--   5. The leader cannot receive messages. It must step down.
--   6. The clients stop. Every request must get a response, and all nodes must have the same state.
--      Then all disks become slow. No write may fail, and no election may happen (campaign/slow_disks.lua).
--   7. With one seed in three, the cluster is filled and emptied several times (campaign/life.lua).
--   8. An operator rolls out new options, and often tokens. Then a few tasks of campaign/operator.lua and
--      campaign/visitor.lua follow, while one client keeps writing. A file of one node is damaged
--      (campaign/damage.lua). Some runs end with a restore from a backup.
local kv = require "kvserver.scenario"
local linear = require "kvserver.linear"
local nemesis = require "kvserver.scenario.verbs.nemesis"
local plans = require "kvserver.scenario.verbs.plan"
local sim = require "kvserver.sim"
local execution = require "kvserver.scenario.run.execution"
local types = require "kvserver.types"

local operator = require "campaign.operator"
local visitor = require "campaign.visitor"
local life = require "campaign.life"
local traders = require "campaign.traders"
local damage = require "campaign.damage"
local slow_phase = require "campaign.slow_disks"
local witnesses = require "campaign.witness"

local FAULTS_END_MS <const> = 38000
local LOAD_ENDS_MS <const> = 54000
local END_MS <const> = 60000
local PROGRESS_MS <const> = 10000 -- time limit for progress while a majority of the nodes is available
local SETTLE_MS <const> = 3000    -- time to wait for delayed messages after the last fault
local RECONNECT_MS <const> = 1000 -- time to wait, after a partition ends, for the messages that it blocked
local AWAY_MS <const> = 1500
local CALM_MS <const> = 2500
-- Time limit for a leader to step down: the shortest election timeout plus a heartbeat, on a clock at half speed.
local STEP_DOWN_MS <const> = 800
local DRAIN_MS <const> = 10000
local POLL_MS <const> = 20
local LOG_SLACK <const> = 500     -- number of entries by which a log may exceed snapshot_threshold + snapshot_tail
local SEGMENTS_MAX <const> = 8    -- maximum number of segments in a log, including spare segments
local DISK_BYTES_SLACK <const> = 200000
local BALLAST_BYTES <const> = 131072
local TASKS <const> = 3
local CLIENTS_MIN <const> = 8     -- with fewer clients, all of them could wait for an unavailable node
local OPERATIONS_MIN <const> = 100
-- Estimated number of bytes that clients write during one round trip between nodes. Clients rarely write more.
local ROUND_TRIP_BYTES <const> = 1024
local WRITTEN_BYTES_PER_MS <const> = 64 -- about what busy clients write if syncs take several milliseconds
local PART_NS <const> = 128000    -- time to visit each key of a part once
local COPY_NS <const> = 25        -- time to copy a byte, which stands for 256 real ones
local TURN_WORK_MS <const> = 50   -- limit for the work of one turn; a node logs a longer turn as slow
local BACKLOG_MS <const> = 1000   -- limit for the time that a leader needs to apply what it has committed

local function fail(text, ...)
  error({ failed = text:format(...) }, 0)
end

-- ---- random configurations ----

-- Draws the thresholds (src/base/thresholds.h), and makes work so slow that a part of a command takes as long as it
-- does in production.
local function draw_sizes(random, config)
  sim.draw_thresholds(random, config)
  config.key_ns, config.copy_ns = PART_NS // config.part_items, COPY_NS
  config.pending_work_max = math.min(config.pending_work_max, 32 * config.part_items) -- as in production
  config.turn_work_ms, config.backlog_ms = TURN_WORK_MS, BACKLOG_MS
  return config
end

-- Runs with a life have no old command level (see draw_config).
local function has_life(seed)
  return seed % 3 == 1
end

-- Five seeds in seven use the default of real nodes.
local function failover_of(seed)
  return seed % 7 >= 2 and "fast" or "timeout"
end

-- One seed in four limits the bandwidth of all links, to 200 kB/s to 3.2 MB/s. The draw has its own random numbers, so
-- the rest of a seed's configuration does not depend on it.
local function bandwidth_of(seed)
  local random <const> = sim.prng(~seed)
  return random(4) == 1 and 200000 << random(0, 4) or nil
end

-- Half of the seeds with connections use the real transport. This draw has its own random numbers, too.
local function is_wired(seed)
  return sim.prng(-seed)(2) == 1
end

-- Adds random storage options to `config`. With one seed in five, nodes take no snapshots. With the other seeds, they
-- take snapshots often. Usually both the number and the size of the new log entries can trigger a snapshot; in some
-- runs, only the size can.
local function draw_storage(random, config)
  config.segment_bytes = 1 << random(13, 18)
  config.snapshot_threshold = random(5) == 1 and 0 or random(4) == 1 and random(100, 500) or random(10, 60)
  config.snapshot_threshold_bytes = 1 << random(12, 16)
  if config.snapshot_threshold > 0 and random(4) == 1 then config.snapshot_threshold = 1000000 end
  config.snapshot_tail = random(3) == 1 and 0 or random(60)
  config.snapshot_tail_bytes = 1 << random(8, 16)
  config.snapshot_long_tail = config.snapshot_tail % 4 == 1 and 10 * config.snapshot_tail or 0
  config.catch_up_bytes = random(3) == 1 and 0 or 1 << random(10, 20)
  -- If clients write faster than a follower receives a snapshot, the leader must keep all entries that are written
  -- during the transfer. If the leader removed these entries, it would have to start over with a newer snapshot.
  -- The window limits a transfer, and so does the worker thread, which needs the time of a sync to read each piece.
  local is_narrow <const> = math.max(config.install_window, config.install_bytes) < ROUND_TRIP_BYTES
  local is_read_slowly <const> = config.install_bytes * 1000 < WRITTEN_BYTES_PER_MS * config.sync_us
  if is_narrow or is_read_slowly then config.catch_up_bytes = 1 << 20 end
  return config
end

local function draw_config(seed)
  local random <const> = sim.prng(seed)
  local size <const> = random(20)
  local net = {
    delay_us = random(50, 3000), jitter_us = random(100, 10000), loss = random(2) == 1 and 0.02 * random() or 0,
    duplicate = random(2) == 1 and 0.05 * random() or 0, reorder = random(2) == 1 and random() or 0,
    tail = random(3) == 1 and 0.01 * random() or 0, tail_us = 1000000, bandwidth = bandwidth_of(seed),
  }
  local connections <const> = random(2) == 1
  if connections then net = nemesis.over_connections(net) end
  local nodes <const> = size <= 9 and 3 or size <= 16 and 5 or size <= 18 and 7 or 4
  local founders <const> = random(2) == 1 and nodes or random(nodes)
  local config <const> = draw_storage(random, draw_sizes(random, {
    nodes = nodes, founders = founders, down = true, seed = seed,
    -- With command level 1, a node behaves like an older version until it restarts.
    command_level = founders == nodes and seed % 3 == 0 and 1 or nil,
    connections = connections, wire = connections and is_wired(seed), options = { failover = failover_of(seed) },
    advertised = seed % 3 ~= 0,
    inflight_max = random(2) == 1 and random(4) or 16, turn_us = random(400),
    sync_us = random(100, 8000), net = net,
  }))
  if has_life(seed) then life.configure(config) end
  -- A single voter commits without waiting for replication. Its learners catch up only if they outpace the clients.
  config.inflight_max = math.max(config.inflight_max, ROUND_TRIP_BYTES // config.message_bytes_max)
  return config
end

local function draw_load(random)
  return {
    clients = random(CLIENTS_MIN, 16), nameless = random(0, 2), keys = random(4, 16), think_ms = random(20, 200),
    timeout_ms = random(500, 4000), value_bytes_max = random(4) == 1 and 4096 or 256, binary_keys = true,
    mix = {
      put = random(10, 40), get = random(10, 40), cas = random(5, 30), delete = random(0, 15), mget = random(0, 15),
    },
    async = random(3) == 1 and random() or 0, -- the fraction of the writes that are asynchronous
    forward = random(2) == 1 and random() or 0, -- the fraction that a follower forwards to the leader
  }
end

-- ---- one run ----

-- The fields of a run:
--
--   * c: the cluster
--   * world: the simulation (see kvserver.sim)
--   * random: the random number generator
--   * config: the configuration of the simulation
--   * load: the options of the client load
--   * copy_on_write: true if the disks need free space for every write, like ZFS
local Run = {}
Run.__index = Run

function Run:sleep(ms)
  self.c.world:sleep(math.max(0, ms))
end

function Run:await(ms, what, condition)
  local deadline <const> = self.world:now() + ms
  while not condition() do
    if self.world:now() >= deadline then fail("liveness: %s within %d ms (at %.0f ms)", what, ms, self.world:now()) end
    self:sleep(POLL_MS)
  end
end

function Run:await_writes_and_reads()
  local before <const> = self.world:stats()
  self:await(PROGRESS_MS, "expected a leader, an acknowledged write and an answered read", function()
    local now <const> = self.world:stats()
    return self.world:leader() ~= nil and now.acked_writes > before.acked_writes
      and now.answered_reads > before.answered_reads
  end)
end

function Run:leader()
  self:await(PROGRESS_MS, "expected a leader", function() return self.c:leader() end)
  return (self.c:leader())
end

function Run:await_ready(node)
  self:await(PROGRESS_MS, node.id .. " did not become ready", function() return self.c.world:ready(node.id) end)
end

function Run:await_voters()
  local commits <const> = self.world:stats().commits
  self:await(PROGRESS_MS, "expected every node to be a voter and to apply all committed entries", function()
    for node = 1, self.config.nodes do
      local status <const> = self.world:status(node)
      if not status.votes or (status.last_applied or 0) < commits then return false end
    end
    return true
  end)
end

-- Waits until the cluster has recovered from faults, also from full disks, and their last messages have arrived.
function Run:await_calm()
  self:sleep(SETTLE_MS)
  self:await_voters()
  self:await(PROGRESS_MS, "expected space in every log", function()
    for node = 1, self.config.nodes do
      if self.world:status(node).disk_full then return false end
    end
    return true
  end)
end

function Run:await_progress()
  self:await_writes_and_reads()
  self:await_voters()
end

local function sorted_names(functions)
  local names <const> = {}
  for name in pairs(functions) do names[#names + 1] = name end
  table.sort(names)
  return names
end

-- ---- stress ----

local LARGE_BYTES <const> = 4096    -- a node needs 5 ms to receive or send a value of this size
local READ_MS <const> = 50          -- timeout of a read at the leader; such a read waits only for the network
local WRITE_MS <const> = 6000       -- timeout of a write that waits for slow disks
-- The same after `large_writes`. A batch that exceeds a segment waits for retirements, for earlier batches and for
-- spares of their sizes: dozens of disk jobs of up to 1.4 s each. This limit is a margin, not a bound.
local LARGE_WRITE_MS <const> = 30000
local CATCH_UP_MS <const> = 10000   -- timeout of a catch-up; some snapshots are sent serially in 128-byte pieces
local LAG_ENTRIES <const> = 20      -- a follower counts as caught up if it lags by fewer entries than this
local REQUEST_MS <const> = 10000

-- Returns a random set of followers that is the largest possible minority of the cluster.
local function minority(run, leader)
  local list <const> = run.c:others(leader)
  while #list > (run.config.nodes - 1) // 2 do table.remove(list, run.random(#list)) end
  return list
end

-- Checks that the leader answers a read within READ_MS. Does nothing if the clients send asynchronous writes, because a
-- read waits until earlier writes are applied.
local function check_read(run, leader)
  if run.load.async > 0 then return end
  local response <const> = run.c.world:operate(leader.id, { op = "get", key = "k1" }, READ_MS)
  if not response or response.err_code == "timeout" then
    fail("liveness: no response to a read at the leader within %d ms (at %.0f ms)", READ_MS, run.world:now())
  end
end

-- Checks that a write is acknowledged within WRITE_MS. Uses a new client, because all other clients may be waiting for
-- an unavailable node.
local function check_write(run)
  local client <const> = run.c:client { via = run.c:leader(), timeout = WRITE_MS .. "ms" }
  if client:put("stress", "value").outcome ~= "ok" then
    fail("liveness: no acknowledged write within %d ms (at %.0f ms)", WRITE_MS, run.world:now())
  end
end

-- Sends the same request for a large value several times at once, and ignores the responses.
local function send(run, leader, times, method, body)
  local request <const> = { method = method, target = "/kv/large?raw", body = body, timeout_ms = REQUEST_MS }
  for _ = 1, times do run.world:send(request, leader.number) end
end

local function slow_disks(run, leader, min, max)
  for _, node in ipairs(run.c:others(leader)) do run.world:slow_disk(node.number, run.random(min, max)) end
end

-- Each function disturbs the cluster for a short time. The leader must stay the same, except in `long_pause`.
local stresses <const> = {
  -- Writes wait for the disks of the followers, but heartbeats and reads do not. The timeout of a write is long: if the
  -- log needs a new segment, a write waits for several syncs.
  slow_disks = function(run, leader)
    slow_disks(run, leader, 100, 700)
    for _ = 1, 5 do
      run:sleep(run.random(300))
      check_read(run, leader)
    end
    -- Waits for any commit, not for the commit of a new write: many entries can precede that write, and each sync may
    -- commit only one of them.
    local before <const> = run.world:stats().commits
    local limit_ms <const> = run.largest_batch and LARGE_WRITE_MS or WRITE_MS
    run:await(limit_ms, "nothing was committed", function() return run.world:stats().commits > before end)
    slow_disks(run, leader, 0, 0)
  end,

  paused_followers = function(run, leader)
    local paused <const> = minority(run, leader)
    for _, node in ipairs(paused) do node:pause() end
    run:sleep(run.random(100, 1000))
    check_write(run)
    for _, node in ipairs(paused) do node:resume() end
    run:sleep(300)
  end,

  -- The leader is paused for less than an election timeout.
  short_pause = function(run, leader)
    leader:pause()
    run:sleep(run.random(200))
    leader:resume()
    run:sleep(300)
  end,

  -- The leader is paused for up to 1 s, so another node can become leader. If no other node is elected, the leader must
  -- not step down after the pause.
  long_pause = function(run, leader)
    run.world:expect "persistence"
    leader:pause()
    run:sleep(run.random(200, 1000))
    leader:resume()
    run:sleep(1000)
    check_write(run)
  end,

  large_reads = function(run, leader)
    send(run, leader, 1, "PUT", ("x"):rep(LARGE_BYTES))
    run:sleep(100)
    send(run, leader, 100, "GET")
    run:sleep(1000)
    send(run, leader, 1, "DELETE")
  end,

  -- Because of slow disks, all 100 writes are committed and applied at the same moment.
  large_writes = function(run, leader)
    run.largest_batch = 100 * LARGE_BYTES
    slow_disks(run, leader, 1000, 1000)
    send(run, leader, 100, "PUT", ("x"):rep(LARGE_BYTES))
    run:sleep(1000)
    slow_disks(run, leader, 0, 0)
    run:sleep(1000)
    send(run, leader, 1, "DELETE")
  end,

  -- One follower has a full disk. The leader must not send it the same entries again and again.
  full_follower = function(run, leader)
    local full <const> = minority(run, leader)[1]
    if not full then return end
    local other <const> = run.c:others(leader, full)[1]
    run:await(CATCH_UP_MS, "a follower did not catch up", function()
      local status <const> = leader:status()
      return status.role == "leader" and status.last_index - status.peers[full.id].match_index < LAG_ENTRIES
    end)
    local function sent(node) return run.world:entry_bytes(leader.number, node.number) end
    local before, before_other = sent(full), sent(other)
    -- The follower with the full disk may still get some entries: its log can have some space left, and the leader
    -- resends lost messages.
    full.disk:full()
    run:sleep(2500)
    local bytes <const>, bytes_other <const> = sent(full) - before, sent(other) - before_other
    if bytes > 4 * bytes_other + 8 * math.max(run.config.message_bytes_max, LARGE_BYTES) then
      fail("traffic: %s, which has a full disk, got %d bytes of log entries, but %s got only %d", full.id, bytes,
        other.id, bytes_other)
    end
    full.disk:restore()
    run:sleep(500)
  end,

  -- A follower stays down until the leader has removed log entries that the follower lacks, or until 3 s have passed.
  -- Then the follower must catch up over slow links.
  distant_follower = function(run, leader)
    local away <const> = minority(run, leader)[1]
    if not away or run.config.snapshot_threshold == 0 then return end
    away:kill { lose_unsynced = true }
    local last <const> = away.last_status.last_index
    run.c.world:wait_until(function() return leader:status().first_index > last + 1 end, 3000)
    local far <const> = { delay = run.random(20) .. "ms" }
    run.c.net:link(leader, away, far)
    run.c.net:link(away, leader, far)
    away:start()
    run:await(CATCH_UP_MS, "a follower did not get a snapshot", function()
      local status <const> = leader:status()
      return status.peers[away.id].match_index + 1 >= status.first_index
    end)
    run.c.net:heal()
  end,
}

local stress_names <const> = sorted_names(stresses)

local function put_under_stress(run)
  for node = 1, run.config.nodes do run.world:clock_rate(node, 1) end
  for _ = 1, 3 do
    local name <const> = stress_names[run.random(#stress_names)]
    run:await_progress() -- waits until the effects of the previous stress are over
    kv.mark("stress: " .. name)
    run.c:count(name)
    run.world:expect "no_election"
    stresses[name](run, run:leader())
    run.world:expect "nothing"
  end
end

-- ---- the phases ----

-- Starts each node for the first time, after a random delay.
local function first_starts(run)
  for _, node in ipairs(run.c:nodes()) do
    run.c.world:spawn(function()
      run:sleep(run.random(8) == 1 and run.random(10000) or run.random(500))
      if node:state() == "down" then node:try_start() end
    end)
  end
end

local function random_faults(run)
  first_starts(run)
  local faults <const> = run.c:nemesis { mixed = { every = "600ms" } }
  run:sleep(run.random(8000, 25000))
  local leader <const> = run.c:leader()
  if leader then
    leader:kill { lose_unsynced = true }
    run:sleep(run.random(300, 3000))
    leader:try_start()
  end
  run:sleep(FAULTS_END_MS - run.world:now())
  faults:stop()
end

-- Functions that make a node unavailable. Each returns a function that makes the node available again.
local ways_to_leave <const> = {
  function(_, node) -- the power fails
    node:kill { lose_unsynced = true }
    return function() node:start() end
  end,
  function(_, node) -- the node is paused
    node:pause()
    return function() node:resume() end
  end,
  function(c, node) -- the node neither sends nor receives messages
    c.net:isolate(node)
    return function() c.net:heal() end
  end,
  function(c, node) -- the node receives no messages
    for _, other in ipairs(c:others(node)) do c.net:oneway(other, node) end
    return function() c.net:heal() end
  end,
  function(c, node) -- all messages that the node sends are lost
    for _, other in ipairs(c:others(node)) do c.net:oneway(node, other) end
    return function() c.net:heal() end
  end,
}

local function make_unavailable(run, node)
  return ways_to_leave[run.random(#ways_to_leave)](run.c, node)
end

-- Makes a minority of the nodes unavailable, often including the leader. The other nodes must make progress, even if
-- the current leader is asked to transfer its leadership to an unavailable node.
local function without_a_minority(run)
  local nodes <const>, returns = run.config.nodes, {}
  local first <const> = run.random(2) == 1 and run.world:leader() or run.random(nodes)
  for i = 0, (nodes - 1) // 2 - 1 do returns[i + 1] = make_unavailable(run, run.c:node((first + i - 1) % nodes + 1)) end
  run:await_writes_and_reads()
  if run.random(4) == 1 then
    run.c:leader():transfer(run.c:node(first))
    run:await_writes_and_reads()
  end
  run:sleep(run.random(2000))
  run:await_writes_and_reads()
  for _, come_back in ipairs(returns) do come_back() end
end

-- Makes one follower unavailable for some time. The term and the leader must not change.
local function calm(run)
  local leader <const> = run.c:leader()
  if not leader then fail "calm: there is no leader" end
  local function highest_term()
    local term = 0
    for node = 1, run.config.nodes do term = math.max(term, run.world:status(node).term or 0) end
    return term
  end
  local term <const> = highest_term()
  local followers <const> = run.c:others(leader)
  local come_back <const> = make_unavailable(run, followers[run.random(#followers)])
  run:sleep(AWAY_MS)
  come_back()
  run:sleep(CALM_MS)
  if highest_term() ~= term or run.c:leader() ~= leader then
    fail("calm: one follower was unavailable; expected the same leader and term, but the term went from %d to %d", term,
      highest_term())
  end
end

local function calm_under_load(run)
  run:sleep(SETTLE_MS)
  local acked <const> = run.world:stats().acked_writes
  calm(run)
  if run.world:stats().acked_writes == acked then
    fail "calm: one follower was unavailable, and no write was acknowledged"
  end
end

-- Blocks all messages to the leader. The leader must step down, so that clients can switch to a new leader.
local function step_down(run)
  local leader <const> = run:leader()
  for _, node in ipairs(run.c:others(leader)) do run.c.net:oneway(node, leader) end
  run:await(STEP_DOWN_MS, "a leader that receives no messages did not step down", function()
    return leader:status().role ~= "leader"
  end)
  run:sleep(run.random(500))
  run.c.net:heal()
  run:await_progress()
end

local function end_load(run)
  run:sleep(LOAD_ENDS_MS - run.world:now())
  run.world:stop_load()
  run:await(DRAIN_MS, "not every request got a response", function() return run.world:stats().unanswered == 0 end)
  run:sleep(RECONNECT_MS)
  calm(run) -- without writes, the unavailable follower has the whole log, so it could win an election
  run:sleep(END_MS - run.world:now())
end

local tasks <const> = {}
for _, part in ipairs { operator, visitor } do
  for name, task in pairs(part.tasks) do tasks[name] = task end
end
local task_names <const> = sorted_names(tasks)

local function operate(run)
  local witness <const>, random <const> = witnesses.new(run), run.random
  local writer <const> = run.c.world:spawn(witness.keep_writing, witness)
  operator.roll_out(run, witness, {
    forward_writes = random(2) == 1, max_connections = random(100, 150), idle_timeout_ms = random(2000, 9000),
  })
  run:await(PROGRESS_MS, "expected the newest command level", function()
    return run.world:status(run:leader().number).level == types.command_level
  end)
  if random(3) == 1 then operator.introduce_tokens(run, witness) end
  for i = 1, TASKS do -- the last task follows from the seed, so that a short range of seeds has every task
    local drawn <const> = random(#task_names)
    local name <const> = task_names[i < TASKS and drawn or kv.seed() % #task_names + 1]
    kv.mark("task: " .. name)
    run.c:count(name)
    tasks[name](run, witness)
    witness:put()
    run:await_voters()
  end
  local damage_name <const> = random(2) == 1 and "damage_a_stopped_node" or "damage_a_running_node"
  kv.mark("task: " .. damage_name)
  run.c:count(damage_name)
  damage.tasks[damage_name](run, witness)
  witness:put()
  run:await_voters()
  witness.is_over = true
  writer:join()
  witness:check_all()
  if random(4) > 1 then return end
  kv.mark "task: restore_a_backup"
  run.c:count "restore_a_backup"
  operator.restore_a_backup(run, witness)
end

-- ---- checks at the end of a run ----

-- Waits until all nodes have applied the same index. There can be new entries even without clients: while leases exist,
-- the leader writes the time to the log.
local function await_same_index(run)
  run:await(DRAIN_MS, "the nodes did not reach the same applied index", function()
    for node = 2, run.config.nodes do
      if run.world:status(node).last_applied ~= run.world:status(1).last_applied then return false end
    end
    return true
  end)
end

local function check_nodes(run)
  await_same_index(run)
  local first <const>, config <const> = run.world:status(1), run.config
  for node = 1, config.nodes do
    local status <const> = run.world:status(node)
    if status.last_applied ~= first.last_applied or status.state_digest ~= first.state_digest then
      fail("n%d and n1 have different states at the end, at index %d and %d", node, status.last_applied,
        first.last_applied)
    end
    if config.snapshot_threshold > 0 then
      local entries <const> = status.last_index - status.first_index + 1
      local tail <const> = math.max(config.snapshot_tail, config.snapshot_long_tail)
      if entries > config.snapshot_threshold + tail + LOG_SLACK then
        fail("bounds: the log of n%d has %d entries, more than the snapshot options allow", node, entries)
      end
      -- A batch is never split across segments.
      local segment_bytes <const> = math.max(config.segment_bytes, run.largest_batch or 0)
      local ballast_bytes <const> = run.copy_on_write and BALLAST_BYTES or 0
      if status.disk_bytes > DISK_BYTES_SLACK + ballast_bytes + SEGMENTS_MAX * segment_bytes then
        fail("bounds: n%d uses %d bytes of its disk, more than expected for its log", node, status.disk_bytes)
      end
    end
  end
end

local function check_history(run)
  local verdict <const>, why, id = linear.check_world(run.world)
  if verdict == "fail" then
    error({ failed = "not linearizable: " .. why, rule = "linearizability", operations = { id } }, 0)
  end
  if verdict == "undecided" then execution.undecided "the history is too complex to be checked in time" end
end

-- Fails if there were too few operations. Declares the events that must happen with at least one seed.
local function check_coverage(run)
  local stats <const> = run.world:stats()
  run.c:count("write", stats.acked_writes)
  run.c:count("read", stats.answered_reads)
  local answered <const> = stats.acked_writes + stats.answered_reads
  if answered < OPERATIONS_MIN then fail("only %d operations were answered", answered) end
  local snapshots <const>, faults <const> = stats.snapshots, stats.faults
  for text, times in pairs {
    ["the leader changes"] = stats.leader_changes, ["a disk is lost"] = faults.wipe,
    ["a write is asynchronous"] = stats.async_writes, ["a key expires"] = stats.leases_expired,
    ["a snapshot is taken"] = snapshots.taken,
    ["a snapshot is installed"] = snapshots.installed, ["a snapshot transfer resumes"] = snapshots.resumed,
    ["old entries are removed from a log"] = snapshots.cut, ["a crash interrupts a write to a disk"] = faults.cut_short,
    ["a node finds more log entries on its disk than it knew to be durable"] = faults.untold,
    ["the links have a limited bandwidth"] = run.config.net.bandwidth or 0,
    ["the power fails while a node starts"] = faults.start_cut,
    ["a node detects damage on its disk"] = faults.rot_found,
  } do
    kv.sometimes(text, function() return times > 0 end)
  end
end

local OPTIONS <const> = { worlds = { "sim" }, sim = draw_config, timeout = "15m" }

kv.scenario("the guarantees of Raft hold under random faults", OPTIONS, function(c)
  local run <const> = setmetatable({
    c = c, world = c.world.inner, config = c.world.config, random = sim.prng(kv.seed() + 1),
  }, Run)
  run.copy_on_write = kv.seed() % 4 == 2
  if run.copy_on_write then
    for node = 1, run.config.nodes do assert(run.world:copy_on_write(node)) end
  end
  run.load = draw_load(run.random)
  run.load.clients = plans.clients(c, run.load.clients, CLIENTS_MIN)
  run.world:load(run.load)
  -- Without the keys of the traders, the state is smaller, so the nodes take more snapshots.
  local trade <const> = kv.seed() % 2 == 0 and traders.start(run, witnesses.new(run))
  random_faults(run)
  run:await_writes_and_reads()
  run:await_progress()
  if trade then trade:stop() end
  without_a_minority(run)
  run:await_progress()
  calm_under_load(run)
  put_under_stress(run)
  step_down(run)
  end_load(run)
  check_nodes(run)
  check_history(run)
  check_coverage(run)
  kv.mark "slow disks"
  slow_phase.write_slowly(run, witnesses.new(run))
  if has_life(kv.seed()) then
    life.live(run, function(name)
      kv.mark("workload: " .. name)
      c:count(name)
    end)
  end
  operate(run)
end)
