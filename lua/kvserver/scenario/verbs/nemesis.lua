--- Causes random faults in a scenario, until nemesis:stop.
--
-- A nemesis draws a series of faults, each with a time, a name, a duration and a seed. A plan
-- (kvserver.scenario.verbs.plan) can replace this series.
--
-- The table `faults` has a function for each name. Its first argument is the nemesis, with two more fields: `random`
-- returns the random numbers of this fault, and `describe` takes the comment that the fault gets in a shrunk scenario.
-- The function causes the fault, and returns:
--   * a function that ends the fault; or nil if the fault is not possible at the moment, or ends by itself
--   * the affected node, if the fault makes a node unavailable
local plans = require "kvserver.scenario.verbs.plan"
local signature = require "kvserver.base.signature"
local sim = require "kvserver.sim"
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"
local verbs = require "kvserver.scenario.verbs.signatures"

local M = {}

local Nemesis = {}
Nemesis.__index = Nemesis

local CALM_WITHIN <const> = "30s"
local CHANGE_MS <const> = 1000 -- time to wait for the leader to commit a membership change
local EVERY <const> = "2s"
local FAULT_SEED_MAX <const> = 999999
local IDLE_MS <const> = 3600000
local LASTS <const> = "1s"
local RETRANSMIT_US <const> = 400000

-- Waits for `ms`, or until Nemesis:stop cancels the waiting task.
local function wait(self, ms)
  if self.stopped then return end
  local world <const> = self.cluster.world
  local sleeper <const> = world:spawn(world.sleep, world, ms)
  self.sleepers[sleeper] = true
  sleeper:join()
  self.sleepers[sleeper] = nil
end

-- ---- choosing nodes ----

local function draw(self, list)
  return #list > 0 and list[self.random(#list)] or nil
end

local function draw_node(self, nodes, leader)
  for _, node in ipairs(nodes) do
    if node == leader then return node end
  end
  return draw(self, nodes)
end

-- Returns the leader with a probability of one third, otherwise nil.
local function draw_leader(self)
  return self.random(3) == 1 and self.cluster:leader() or nil
end

local function draw_any(self)
  return draw_node(self, self.cluster:nodes(), draw_leader(self))
end

-- Chooses a node for a fault, and marks the node as disturbed. Returns nil if the undisturbed nodes would no longer be
-- a majority. With the faults of `mixed`, this rule is ignored with a probability of 1/8.
local function claim(self)
  local leader <const> = draw_leader(self) -- can yield, so it must run before the node states are read
  local nodes <const>, healthy = self.cluster:nodes(), {}
  for _, node in ipairs(nodes) do
    if node:state() == "up" and not self.disturbed[node] then healthy[#healthy + 1] = node end
  end
  local is_majority_left <const> = #healthy - 1 > #nodes // 2
  if not is_majority_left and not (self.is_mixed and self.random(8) == 1) then return nil end
  local node <const> = draw_node(self, healthy, leader)
  if node then self.disturbed[node] = true end
  return node
end

-- ---- faults in all worlds ----

local faults = {}

function faults.kill(self, options)
  local node <const> = claim(self)
  if not node then return nil end
  self.describe(options.keep and "%s is killed" or "%s loses power", node.id)
  node:kill { lose_unsynced = not options.keep and self.cluster:can "lose_unsynced" }
  return function() node:start() end, node
end

function faults.pause(self)
  local node <const> = claim(self)
  if not node then return nil end
  self.describe("%s is paused", node.id)
  node:pause()
  return function() node:resume() end, node
end

local function ids(nodes)
  local list <const> = {}
  for i, node in ipairs(nodes) do list[i] = node.id end
  return table.concat(list, " ")
end

local function heal(self)
  return function() self.cluster.net:heal() end
end

function faults.isolate(self)
  local node <const> = draw_any(self)
  self.describe("%s is separated from the others", node.id)
  self.cluster.net:isolate(node)
  return heal(self)
end

function faults.oneway(self)
  local node <const> = draw_any(self)
  self.describe("%s receives no messages", node.id)
  for _, other in ipairs(self.cluster:others(node)) do self.cluster.net:oneway(other, node) end
  return heal(self)
end

function faults.halves(self)
  local nodes, groups = self.cluster:nodes(), { {}, {} }
  for i = #nodes, 2, -1 do
    local j <const> = self.random(i)
    nodes[i], nodes[j] = nodes[j], nodes[i]
  end
  for i, node in ipairs(nodes) do table.insert(groups[i <= #nodes // 2 and 1 or 2], node) end
  self.describe("the network is cut: %s | %s", ids(groups[1]), ids(groups[2]))
  self.cluster.net:partition(groups)
  return heal(self)
end

function faults.flaky(self)
  local node <const> = draw_any(self)
  self.describe("messages from %s are slow, and some are lost", node.id)
  for _, other in ipairs(self.cluster:others(node)) do
    self.cluster.net:link(node, other, { delay = "5ms", jitter = "20ms", drop = 0.2 })
  end
  return heal(self)
end

function faults.slow(self, options)
  local node <const> = claim(self)
  if not node then return nil end
  self.describe("the disk of %s is slow", node.id)
  node.disk:slow(options.by or "50ms")
  return function() node.disk:restore() end, node
end

function faults.full(self)
  local node <const> = claim(self)
  if not node then return nil end
  self.describe("the disk of %s is full", node.id)
  node.disk:full()
  return function() node.disk:restore() end, node
end

-- ---- faults of simulated nodes ----

--- Converts message faults to connection faults. A connection never loses, duplicates or reorders a message. It
-- retransmits a lost packet, so a loss becomes a delay.
-- @tparam table net the argument for the method `net` of a simulated world (see kvserver.sim)
-- @treturn table the converted argument
function M.over_connections(net)
  local loss <const> = net.loss or 0
  return {
    delay_us = net.delay_us, jitter_us = net.jitter_us, tail = loss + (1 - loss) * (net.tail or 0),
    tail_us = net.tail_us or RETRANSMIT_US,
  }
end

local function set_net(self, net, from, to)
  self.sim:net(self.has_connections and M.over_connections(net) or net, from and from.number, to and to.number)
end

local function reset_net(self)
  return function() set_net(self, self.net) end
end

local function later(self, ms, f)
  self.tasks[#self.tasks + 1] = self.cluster.world:spawn(function()
    wait(self, ms)
    f()
  end)
end

-- What happens to the running disk jobs of a node that crashes.
local LAST_WORK <const> = { "not_begun", "done", "cut_short" }

-- Kills a node, with or without a power cut. Returns false if the node is already down.
local function crash(self, node)
  if node:state() == "down" then return false end
  node:kill { lose_unsynced = self.random(3) > 1, last_work = draw(self, LAST_WORK) }
  return true
end

-- Starts a node. With a probability of 1/6, the power fails during the start. The node does not start if its disk is
-- full or damaged.
local function restart(self, node)
  if node:state() ~= "down" then return end
  while self.random(6) == 1 and self.sim:cut_start(node.number, self.random(0, 60)) do end
  node:try_start()
end

-- Ends the disk errors of a node by crashing the node and starting it again.
local function repair_disk(self, node)
  if node:state() ~= "up" then self.sim:restart(node.number) end
  self.sim:crash(node.number)
  node:try_start()
end

function faults.crash(self)
  local node <const> = claim(self)
  if not node then return nil end
  self.describe("%s crashes", node.id)
  crash(self, node)
  return function() restart(self, node) end, node
end

function faults.crash_and_restart(self)
  local node <const> = draw_any(self)
  self.describe("%s crashes and starts at once", node.id)
  if crash(self, node) then restart(self, node) end
end

function faults.power_cut(self)
  self.describe "all nodes crash and start again"
  for _, node in ipairs(self.cluster:nodes()) do
    if crash(self, node) then later(self, self.random(10, 1500), function() restart(self, node) end) end
  end
end

function faults.wipe(self)
  local node <const> = claim(self)
  if not node then return nil end
  self.describe("%s crashes, and loses its disk if the others have the data", node.id)
  crash(self, node)
  self.sim:wipe(node.number) -- does nothing if too few other nodes have data
  return function() restart(self, node) end, node
end

-- Replaces the disk of a node with an older copy. The other nodes must detect the old copy, and the node must stop.
-- When the fault ends, the node gets an empty disk.
function faults.old_copy(self)
  local node <const> = claim(self)
  if not node then return nil end
  self.describe("%s crashes, and may start with an old copy of its disk", node.id)
  crash(self, node)
  self.sim:use_copy(node.number) -- does nothing if the other nodes would be unable to detect the old copy
  restart(self, node)
  return function()
    if not self.sim:status(node.number).on_copy then return end
    if node:state() ~= "down" then self.sim:crash(node.number) end
    self.sim:wipe(node.number)
    node:try_start()
  end, node
end

-- Asks the leader to add, change or remove a member.
function faults.change_members(self)
  local leader <const>, node <const> = self.cluster:leader(), draw(self, self.cluster:nodes())
  if not leader then return end
  local role <const> = self.sim:membership(node.number)
  local request = { op = "add", node = node.id, role = self.random(4) == 1 and "reader" or "voter" }
  if role and self.random(2) == 1 then
    request.op = "remove"
  elseif role then
    request.op, request.role = "update", role == "reader" and "voter" or "reader"
  end
  self.describe("%s is asked to %s %s%s", leader.id, request.op, node.id,
    request.op == "remove" and "" or " as a " .. request.role)
  local ms <const>, world <const> = self.random(500, 2000), self.cluster.world
  -- After a timeout, the leader may still make the change within another `ms` milliseconds, because the leader's clock
  -- may run at half speed.
  if not world:operate(leader.id, request, ms) then world:sleep(ms) end
end

-- Kills a node and damages a file on its disk. At the next start, the node must detect any damage that is not harmless.
function faults.bit_rot(self)
  local node <const> = claim(self)
  if not node then return nil end
  self.describe("%s crashes, and one of its files may be damaged", node.id)
  crash(self, node)
  self.sim:rot(node.number)
  return function() restart(self, node) end, node
end

function faults.oneway_link(self)
  local from <const> = draw_any(self)
  local to <const> = draw(self, self.cluster:others(from))
  self.describe("%s receives no messages from %s", to.id, from.id)
  self.cluster.net:oneway(from, to)
  return function() self.cluster.world:reconnect(from.id, to.id) end
end

function faults.link_down(self)
  local node <const> = draw_any(self)
  local other <const> = draw(self, self.cluster:others(node))
  self.describe("the connection between %s and %s breaks", node.id, other.id)
  self.sim:link_down(node.number, other.number)
end

function faults.slow_disk(self)
  local node <const> = draw_any(self)
  self.describe("the disk of %s is slow", node.id)
  self.sim:slow_disk(node.number, self.random(5, 400))
  return function() self.sim:slow_disk(node.number, 0) end
end

local FAILING_CALLS <const> = { "sync", "write", "sync_directory", "rename", "read" }

-- Makes the disk of a node fail after a random number of successful calls. Either a single call fails, or all further
-- calls fail. Sometimes, the fault affects only calls of one kind, such as sync.
function faults.fail_disk(self)
  local node <const> = claim(self)
  if not node then return nil end
  self.describe("the disk of %s fails", node.id)
  self.sim:fail_disk(node.number, {
    after = self.random(0, 20), call = FAILING_CALLS[self.random(#FAILING_CALLS + 3)], once = self.random(3) == 1,
  })
  return function() repair_disk(self, node) end, node
end

-- Leaves little or no free space on the disk of one node, or of all nodes. Some of these faults last up to 15 s,
-- because a leader refuses writes only after its disk has been full for some time.
function faults.full_disk(self)
  local nodes = self.random(3) == 1 and self.cluster:nodes() or { draw_any(self) }
  local is_small <const> = self.random(3) == 1
  self.describe("little or no disk space is left on %s", ids(nodes))
  for _, node in ipairs(nodes) do
    local bytes <const> = is_small and self.random(50000, 500000) or self.random(0, 3) * self.random(50000)
    self.sim:set_free_space(node.number, bytes)
    later(self, self.random(300, (is_small or #nodes > 1) and 15000 or 5000), function()
      self.sim:set_free_space(node.number)
      restart(self, node) -- the full disk may have kept the node from starting
    end)
  end
end

function faults.clock_rate(self)
  local node <const>, rate <const> = draw(self, self.cluster:nodes()), 0.5 + 1.5 * self.random()
  self.describe("the clock of %s runs at %.2f times the normal speed", node.id, rate)
  node.clock:rate(rate)
end

function faults.transfer(self)
  local leader <const> = self.cluster:leader()
  if not leader then return end
  local to <const> = draw(self, self.cluster:others(leader))
  self.describe("%s transfers its leadership to %s", leader.id, to.id)
  leader:transfer(to)
end

function faults.storm(self)
  self.describe "all links are slow and unreliable"
  set_net(self, {
    delay_us = self.random(100, 20000), jitter_us = self.random(100, 60000), loss = 0.3 * self.random(),
    duplicate = 0.3 * self.random(), reorder = self.random(), tail = 0.1 * self.random(),
    tail_us = self.random(10000, 2000000),
  })
  return reset_net(self)
end

-- Delays messages in one direction by up to 3 s, so that some of them arrive after an election. Also duplicates some
-- messages.
local function delay_link(self, from, to)
  set_net(self, { duplicate = 0.3, reorder = 1, tail = 0.2 + 0.8 * self.random(), tail_us = 3000000 }, from, to)
end

function faults.late_link(self)
  local from <const> = draw_any(self)
  local to <const> = draw(self, self.cluster:others(from))
  self.describe("messages from %s to %s are up to 3 s late", from.id, to.id)
  delay_link(self, from, to)
  return reset_net(self)
end

-- Creates two leaders: an old leader keeps its role after the other nodes have elected a new leader. The old leader
-- also receives late acknowledgements. The fault has these parts:
--   * The clock of the old leader runs slowly, and the clocks of the other nodes run fast.
--   * Some disks are slow.
--   * Messages from the old leader are blocked, but messages to it still arrive.
function faults.slow_leader(self)
  local leader <const> = self.cluster:leader()
  if not leader then return nil end
  self.describe("the leader %s has a slow clock, and its messages are lost", leader.id)
  leader.clock:rate(0.5)
  for _, node in ipairs(self.cluster:others(leader)) do
    local is_slow <const> = self.random(2) == 1
    node.clock:rate(1.5 + 0.5 * self.random())
    if is_slow then self.sim:slow_disk(node.number, self.random(100, 900)) end
    later(self, is_slow and self.random(5, 40) or self.random(0, 5), function()
      if not self.stopped then self.cluster.net:oneway(leader, node) end
    end)
  end
  return function()
    self.cluster.net:heal()
    for _, node in ipairs(self.cluster:nodes()) do
      self.sim:slow_disk(node.number, 0)
      node.clock:rate(0.5 + 1.5 * self.random())
    end
  end
end

-- Makes a leader regain the leadership in a later term, and then receive delayed replies from its earlier term:
--   1. The replies of one follower are delayed.
--   2. The leader and this follower are separated from the other nodes, which elect a new leader.
--   3. The old leader is reconnected to those nodes.
--   4. The new leader transfers the leadership to the old leader.
function faults.relapse(self)
  local old <const> = self.cluster:leader()
  if not old then return nil end
  local follower <const>, world <const> = draw(self, self.cluster:others(old)), self.cluster.world
  self.describe("%s loses and regains the leadership; replies of %s are late", old.id, follower.id)
  delay_link(self, follower, old)
  self.cluster.net:partition { { old, follower }, self.cluster:others(old, follower) }
  local deadline <const>, has_joined = world:now() + self.random(2000, 4000), false
  while not self.stopped and world:now() < deadline do
    local leader <const> = self.cluster:leader()
    if leader and leader ~= old and leader ~= follower then
      if has_joined then
        leader:transfer(old)
      else
        self.cluster.net:heal()
        self.cluster.net:isolate(follower)
      end
      has_joined = true
    end
    wait(self, self.random(20, 150))
  end
  self.cluster.net:heal()
  set_net(self, self.net)
end

-- For up to 4 s, kills every new leader soon after its election, and restarts the node after a short time.
function faults.hunt(self)
  self.describe "for up to 4 s, each leader crashes and starts again"
  local world <const>, last_term = self.cluster.world, 0
  local deadline <const> = world:now() + self.random(500, 4000)
  while not self.stopped and world:now() < deadline do
    local leader, term = self.cluster:leader()
    if leader and term > last_term then
      last_term = term
      later(self, self.random(0, 30), function()
        if crash(self, leader) then later(self, self.random(50, 600), function() restart(self, leader) end) end
      end)
    end
    wait(self, self.random(5, 20))
  end
end

-- ---- the tasks ----

-- Maps the kinds of faults that scenarios can choose to names in `faults`.
local KINDS <const> = {
  kill = { "kill" }, pause = { "pause" }, partition = { "isolate", "oneway", "halves", "flaky" },
  disk = { "slow", "full" },
}
-- The faults of the kind `mixed`. Each row has a name, a relative frequency, and the shortest and longest duration in
-- ms. A fault that ends by itself has no durations.
local MIXED <const> = {
  { "crash", 8, 20, 4000 }, { "crash_and_restart", 3 }, { "power_cut", 1 }, { "wipe", 4, 1, 1500 },
  { "pause", 5, 20, 3000 }, { "isolate", 4, 100, 4000 }, { "oneway_link", 4, 100, 5000 }, { "oneway", 2, 100, 3000 },
  { "halves", 4, 100, 4000 }, { "slow_disk", 4, 200, 5000 }, { "fail_disk", 3, 50, 3000 }, { "full_disk", 3 },
  { "bit_rot", 2, 1, 1500 }, { "clock_rate", 3 }, { "hunt", 2 }, { "transfer", 3 }, { "link_down", 3 },
  { "storm", 5, 200, 4000 }, { "late_link", 2, 500, 4000 }, { "slow_leader", 4, 300, 2000 }, { "relapse", 2 },
  { "old_copy", 2, 500, 4000 }, { "change_members", 12 },
}
local NAMES <const> = { "kill", "partition", "pause", "disk", "mixed" }
local NEEDS <const> = { pause = "pause", partition = "net.cut", disk = "disk.slow", mixed = "clock" }
local KIND_OF <const> = {}
for kind, names in pairs(KINDS) do
  for _, name in ipairs(names) do KIND_OF[name] = kind end
end

--- Returns the sorted names of all faults that a plan can have.
function M.names()
  return values.sorted_keys(faults)
end

-- Returns a function that draws the next fault of one kind. These faults do not overlap.
local function series(self, kind, options, random)
  local every <const>, lasts <const> = texts.ms(options.every, EVERY), texts.ms(options.lasts, LASTS)
  local list, at = {}, math.ceil(self.cluster.world:now())
  for _, name in ipairs(options.kinds or KINDS[kind]) do
    if kind ~= "disk" or self.cluster:can("disk." .. name) then list[#list + 1] = name end
  end
  return function()
    if #list == 0 then return nil end
    local fault <const> = {
      at = at + 1 + math.floor(every * (0.5 + random())), name = list[random(#list)],
      lasts = math.ceil(lasts * (0.5 + random())),
    }
    at = fault.at + fault.lasts
    return fault
  end
end

-- Returns a function that draws the next fault from the table MIXED. Several of these faults can be active at the same
-- time.
local function mixed_series(self, _, options, random)
  local every <const>, urn = texts.ms(options.every, EVERY), {}
  local at = math.ceil(self.cluster.world:now())
  for _, row in ipairs(MIXED) do
    for _ = 1, row[2] do urn[#urn + 1] = row end
  end
  return function()
    local name <const>, _, min, max = table.unpack(urn[random(#urn)])
    at = at + math.ceil(every * 2 * random())
    return { at = at, name = name, lasts = min and random(min, max) }
  end
end

-- Returns a function that returns the next random fault, in the order of time. The faults depend only on the seed and
-- on the start of the nemesis, not on the state of the cluster.
local function random_faults(self)
  local random <const>, all <const> = sim.prng(self.cluster.world.seed + 7 * self.number), {}
  for _, kind in ipairs(NAMES) do
    if self.spec[kind] then
      local next_fault <const> = (kind == "mixed" and mixed_series or series)(self, kind, self.spec[kind], random)
      all[#all + 1] = { next_fault = next_fault, fault = next_fault() }
    end
  end
  return function()
    local first
    for _, one in ipairs(all) do
      if one.fault and (not first or one.fault.at < first.fault.at) then first = one end
    end
    if not first then return nil end
    local fault <const> = first.fault
    first.fault, fault.seed, fault.nemesis = first.next_fault(), random(FAULT_SEED_MAX), self.number
    return fault
  end
end

-- Returns a function that returns the next fault of a plan.
local function planned_faults(self, list)
  local i = 0
  return function()
    repeat i = i + 1 until not list[i] or list[i].nemesis == self.number
    return list[i]
  end
end

local function count(self, name)
  self.counts[name] = (self.counts[name] or 0) + 1
  self.cluster:count(name)
end

-- Causes one fault, and ends it. The fault has its own random numbers, so that its choices stay the same if other
-- faults are removed from the plan.
local function strike(nemesis, fault)
  if nemesis.stopped then return end
  local kind <const> = KIND_OF[fault.name]
  local options <const> = nemesis.spec[kind]
  if not kind then nemesis.cluster:need(NEEDS.mixed) end
  local self <const> = setmetatable({ random = sim.prng(fault.seed) }, { __index = nemesis })
  self.describe = plans.begin_fault(self.cluster, fault)
  if not options then count(self, fault.name) end
  local undo, node = faults[fault.name](self, options or {})
  if not undo then return end
  if options then count(self, kind) end
  wait(self, fault.lasts or 0)
  undo()
  if node then self.disturbed[node] = nil end
end

-- Starts a task for each fault, at the time of the fault. Waits for nemesis:stop even after the last fault, so that
-- the tasks run in the same order with random faults as with a plan of these faults.
local function work(self, next_fault)
  local world <const> = self.cluster.world
  while not self.stopped do
    local fault <const> = next_fault()
    wait(self, fault and math.max(0, fault.at - world:now()) or IDLE_MS)
    if fault and not self.stopped then self.tasks[#self.tasks + 1] = world:spawn(strike, self, fault) end
  end
end

--- Causes random faults until nemesis:stop. Kills, pauses and disk faults affect only a minority of the nodes at a
-- time. Partitions can separate any nodes.
-- @verb c:nemesis{kill={every="2s", lasts="1s", keep=}, partition={kinds=}, pause={}, disk={kinds=, by=}, mixed={}}
-- @tparam table cluster
-- @tparam table spec the kinds of faults, each with a table of options
-- @tparam string spec.KIND.every the average time between two faults
-- @tparam string spec.KIND.lasts the average duration of a fault
-- @tparam boolean spec.kill.keep true: a killed node keeps the data that was not synced to disk
-- @tparam table spec.partition.kinds a list (default: all of these): "isolate" (one node is separated from the others),
-- "oneway" (one node receives nothing), "halves" (the cluster is divided) and "flaky" (the links from one node are slow
-- and lose messages)
-- @tparam table spec.disk.kinds a list: "slow", "full" (default: both)
-- @tparam string spec.disk.by the longest delay of a sync on a slow disk (default: "50ms")
-- @tparam table spec.mixed only in sim: causes many more kinds of faults. Several faults can be active at the same
-- time, and they sometimes affect a majority of the nodes. The only option is `every`
-- @return the nemesis: `counts`, `:stop()`
function M.start(cluster, spec)
  cluster.nemeses_count = (cluster.nemeses_count or 0) + 1
  local self = setmetatable({
    cluster = cluster, number = cluster.nemeses_count, spec = {}, disturbed = {}, counts = {}, tasks = {},
    sleepers = {},
  }, Nemesis)
  for _, kind in ipairs(NAMES) do
    local can <const> = not NEEDS[kind] or cluster:can(NEEDS[kind])
    if spec[kind] and not can then cluster.log("this world does not support the fault %s", kind) end
    self.spec[kind] = can and spec[kind] or nil
  end
  if cluster:can(NEEDS.mixed) then
    local world <const> = cluster.world
    self.is_mixed, self.sim, self.net, self.has_connections = self.spec.mixed ~= nil, world.inner,
      world.config.net or {}, world.config.connections
  end
  local planned <const> = plans.begin_nemesis(cluster)
  self.tasks[1] = cluster.world:spawn(work, self, planned and planned_faults(self, planned) or random_faults(self))
  return self
end

-- Ends the faults of `mixed`: repairs links and disks, and starts all nodes. The clocks keep their speed.
local function repair(self)
  self.cluster.net:heal()
  self.sim:net {}
  for _, node in ipairs(self.cluster:nodes()) do
    self.sim:set_free_space(node.number)
    self.sim:slow_disk(node.number, 0)
    self.sim:resume(node.number)
    if node:state() == "down" then node:try_start() end
    if node:state() ~= "up" or self.sim:status(node.number).faulty then repair_disk(self, node) end
  end
end

-- Turns every node into a voter. Checks the result and retries, because an earlier membership change can still take
-- effect.
local function make_all_voters(self)
  local cluster <const>, voters = self.cluster, 0
  if cluster.world.config.command_level then -- upgrades all nodes, because new members must have the current version
    for _, node in ipairs(cluster:nodes()) do node:restart() end
  end
  while voters < #cluster:nodes() do
    for _, node in ipairs(cluster:nodes()) do node:join() end
    cluster.world:sleep(CHANGE_MS)
    voters = 0
    for _, role in pairs(cluster:members()) do voters = voters + (role == "voter" and 1 or 0) end
  end
end

--- Ends all faults.
-- @verb nemesis:stop()
function Nemesis:stop()
  self.stopped = true
  for sleeper in pairs(self.sleepers) do sleeper:cancel() end
  local joined = 0
  while joined < #self.tasks do -- the list can grow, because a task can start other tasks
    joined = joined + 1
    self.tasks[joined]:join()
  end
  if self.is_mixed then
    repair(self)
    make_all_voters(self)
  end
  local parts = {}
  for name, times in pairs(self.counts) do parts[#parts + 1] = ("%s: %d"):format(name, times) end
  table.sort(parts)
  self.cluster.log("all faults have ended (%s)", table.concat(parts, ", "))
end

--- Ends all faults, starts all nodes that are down, and waits as c:wait_converged does.
-- @verb c:calm{within="30s"}
function M.calm(cluster, options)
  cluster.net:heal()
  for _, node in ipairs(cluster:nodes()) do
    node.disk:restore()
    if node:state() == "paused" then node:resume() end
    if node:state() == "down" then node:start() end
  end
  cluster:wait_converged { within = options and options.within or CALM_WITHIN }
end

signature.methods(Nemesis, "nemesis:", verbs.nemesis)

return M
