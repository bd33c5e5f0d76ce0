--- The faults of a nemesis that only the simulator can cause, and the kind `mixed`, which draws from them.
local node_verbs = require "kvserver.scenario.verbs.node"
local shared = require "kvserver.scenario.verbs.nemesis.shared"

local claim <const>, draw <const>, draw_any <const> = shared.claim, shared.draw, shared.draw_any
local ids <const>, wait <const> = shared.ids, shared.wait
local nodes_of <const>, others <const> = shared.nodes, shared.others

local M = {}

local CHANGE_MS <const> = 1000 -- time to wait for the leader to commit a membership change
local RETRANSMIT_US <const> = 400000

--- The faults of the kind `mixed`. Each row has a name, a relative frequency, and the shortest and longest duration in
-- ms. A fault that ends by itself has no durations.
M.ROWS = {
  { "crash", 8, 20, 4000 }, { "crash_and_restart", 3 }, { "power_cut", 1 }, { "wipe", 4, 1, 1500 },
  { "pause", 5, 20, 3000 }, { "isolate", 4, 100, 4000 }, { "oneway_link", 4, 100, 5000 }, { "oneway", 2, 100, 3000 },
  { "halves", 4, 100, 4000 }, { "slow_disk", 4, 200, 5000 }, { "fail_disk", 3, 50, 3000 }, { "full_disk", 3 },
  { "bit_rot", 2, 1, 1500 }, { "clock_rate", 3 }, { "hunt", 2 }, { "transfer", 3 }, { "link_down", 3 },
  { "storm", 5, 200, 4000 }, { "late_link", 2, 500, 4000 }, { "slow_leader", 4, 300, 2000 }, { "relapse", 2 },
  { "old_copy", 2, 500, 4000 }, { "change_members", 12 },
}

--- The faults by name (see kvserver.scenario.verbs.nemesis).
M.faults = {}
local faults <const> = M.faults

--- Converts message faults to connection faults. A connection never loses, duplicates or reorders a message. It
-- retransmits a lost packet, so a loss becomes a delay.
-- @tparam table net the argument for the method `net` of a simulated world (see kvserver.sim)
-- @treturn table the converted argument
function M.over_connections(net)
  local loss <const> = net.loss or 0
  return {
    delay_us = net.delay_us, jitter_us = net.jitter_us, tail = loss + (1 - loss) * (net.tail or 0),
    tail_us = net.tail_us or RETRANSMIT_US, bandwidth = net.bandwidth,
  }
end

local function set_net(self, net, from, to)
  self.sim:net(self.has_connections and M.over_connections(net) or net, from and from.number, to and to.number)
end

-- Describes a fault that no verb prints.
local function tell(self, text, ...)
  self.describe(text, ...)
  self.cluster.log(text, ...)
end

local function reset_net(self)
  return function()
    set_net(self, self.net)
    self.cluster.log "all links have their usual speed again"
  end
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
  for _, node in ipairs(nodes_of(self)) do
    if crash(self, node) then later(self, self.random(10, 1500), function() restart(self, node) end) end
  end
end

function faults.wipe(self)
  local node <const> = claim(self)
  if not node then return nil end
  self.describe("%s crashes, and loses its disk if the others have the data", node.id)
  crash(self, node)
  if self.sim:wipe(node.number) then self.cluster.log("the data of %s is deleted", node.id) end
  return function() restart(self, node) end, node
end

-- Replaces the disk of a node with an older copy. The other nodes must detect the old copy, and the node must stop.
-- When the fault ends, the node gets an empty disk.
function faults.old_copy(self)
  local node <const> = claim(self)
  if not node then return nil end
  self.describe("%s crashes, and may start with an old copy of its disk", node.id)
  crash(self, node)
  -- The simulator refuses if the other nodes would be unable to detect the old copy.
  if self.sim:use_copy(node.number) then self.cluster.log("%s gets an old copy of its disk", node.id) end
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
  local leader <const>, node <const> = self.cluster:leader(), draw(self, nodes_of(self))
  if not leader then return end
  local role <const> = self.sim:membership(node.number)
  local request = { op = "add", node = node.id, role = self.random(4) == 1 and "reader" or "voter" }
  if role and self.random(2) == 1 then
    request.op = "remove"
  elseif role then
    request.op, request.role = "update", role == "reader" and "voter" or "reader"
  end
  tell(self, "%s is asked to %s %s%s", leader.id, request.op, node.id,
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
  if self.sim:rot(node.number) then self.cluster.log("a file of %s is damaged", node.id) end
  return function() restart(self, node) end, node
end

function faults.oneway_link(self)
  local from <const> = draw_any(self)
  local to <const> = draw(self, others(self, from))
  if not to then return nil end
  self.describe("%s receives no messages from %s", to.id, from.id)
  self.cluster.net:oneway(from, to)
  return function() self.cluster.net:reconnect(from, to) end
end

function faults.link_down(self)
  local node <const> = draw_any(self)
  local other <const> = draw(self, others(self, node))
  if not other then return end
  tell(self, "the connection between %s and %s breaks", node.id, other.id)
  self.sim:link_down(node.number, other.number)
end

function faults.slow_disk(self)
  local node <const> = draw_any(self)
  tell(self, "the disk of %s is slow", node.id)
  self.sim:slow_disk(node.number, self.random(5, 400))
  return function()
    self.sim:slow_disk(node.number, 0)
    self.cluster.log("the disk of %s is fast again", node.id)
  end
end

local FAILING_CALLS <const> = { "sync", "write", "sync_directory", "rename", "read" }

-- Makes the disk of a node fail after a random number of successful calls. Either a single call fails, or all further
-- calls fail. Sometimes, the fault affects only calls of one kind, such as sync.
function faults.fail_disk(self)
  local node <const> = claim(self)
  if not node then return nil end
  tell(self, "the disk of %s fails", node.id)
  self.sim:fail_disk(node.number, {
    after = self.random(0, 20), call = FAILING_CALLS[self.random(#FAILING_CALLS + 3)], once = self.random(3) == 1,
  })
  return function() repair_disk(self, node) end, node
end

-- Leaves little or no free space on the disk of one node, or of all nodes. Some of these faults last up to 15 s,
-- because a leader refuses writes only after its disk has been full for some time.
function faults.full_disk(self)
  local nodes = self.random(3) == 1 and nodes_of(self) or { draw_any(self) }
  local is_small <const> = self.random(3) == 1
  tell(self, "little or no disk space is left on %s", ids(nodes))
  for _, node in ipairs(nodes) do
    local bytes <const> = is_small and self.random(50000, 500000) or self.random(0, 3) * self.random(50000)
    self.sim:set_free_space(node.number, bytes)
    later(self, self.random(300, (is_small or #nodes > 1) and 15000 or 5000), function()
      self.sim:set_free_space(node.number)
      self.cluster.log("the disk of %s has space again", node.id)
      restart(self, node) -- the full disk may have kept the node from starting
    end)
  end
end

function faults.clock_rate(self)
  local node <const>, rate <const> = draw(self, nodes_of(self)), 0.5 + 1.5 * self.random()
  self.describe("the clock of %s runs at %.2f times the normal speed", node.id, rate)
  node.clock:rate(rate)
end

function faults.transfer(self)
  local leader <const> = self.cluster:leader()
  if not leader then return end
  local to <const> = draw(self, others(self, leader))
  if not to then return end
  self.describe("%s transfers its leadership to %s", leader.id, to.id)
  leader:transfer(to)
end

function faults.storm(self)
  tell(self, "all links are slow and unreliable")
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
  local to <const> = draw(self, others(self, from))
  if not to then return nil end
  tell(self, "messages from %s to %s are up to 3 s late", from.id, to.id)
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
  for _, node in ipairs(others(self, leader)) do
    local is_slow <const> = self.random(2) == 1
    node.clock:rate(1.5 + 0.5 * self.random())
    if is_slow then self.sim:slow_disk(node.number, self.random(100, 900)) end
    later(self, is_slow and self.random(5, 40) or self.random(0, 5), function()
      if not self.stopped then self.cluster.net:oneway(leader, node) end
    end)
  end
  return function()
    self.cluster.net:heal()
    for _, node in ipairs(nodes_of(self)) do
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
  local follower <const>, world <const> = draw(self, others(self, old)), self.cluster.world
  if not follower then return nil end
  tell(self, "%s loses and regains the leadership; replies of %s are late", old.id, follower.id)
  delay_link(self, follower, old)
  self.cluster.net:partition { { old, follower }, others(self, old, follower) }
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
  reset_net(self)()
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

-- ---- the end ----

-- Repairs links and disks, and starts all nodes. The clocks keep their speed.
local function repair(self)
  self.cluster.net:heal()
  self.sim:net {}
  for _, node in ipairs(nodes_of(self)) do
    self.sim:set_free_space(node.number)
    self.sim:slow_disk(node.number, 0)
    self.sim:resume(node.number)
    if node:state() == "down" then node:try_start() end
    if node:state() ~= "up" or self.sim:status(node.number).faulty then repair_disk(self, node) end
  end
end

-- Makes a node a voter. This node, or one that the change needs, can have to fetch the leader's whole log while clients
-- add to it. No fixed time is enough for that, so the wait continues as long as the lag of any node reaches a new low.
local function join(self, node)
  local lowest <const> = {}
  local function has_advanced()
    local commits <const>, has_gained = self.sim:stats().commits, false
    for _, one in ipairs(nodes_of(self)) do
      local lag <const> = commits - (self.sim:status(one.number).last_applied or 0)
      if lag < (lowest[one] or math.huge) then lowest[one], has_gained = lag, true end
    end
    return has_gained
  end
  has_advanced()
  node_verbs.join(node, "voter", nil, has_advanced)
end

-- Turns every node into a voter. Checks the result and retries, because an earlier membership change can still take
-- effect.
local function make_all_voters(self)
  local cluster <const>, voters = self.cluster, 0
  if cluster.world.config.command_level then -- upgrades all nodes, because new members must have the current version
    for _, node in ipairs(nodes_of(self)) do node:restart() end
  end
  while voters < #nodes_of(self) do
    for _, node in ipairs(nodes_of(self)) do join(self, node) end
    cluster.world:sleep(CHANGE_MS)
    voters = 0
    for _, role in pairs(cluster:members()) do voters = voters + (role == "voter" and 1 or 0) end
  end
end

--- Ends the faults of `mixed`.
-- @tparam table nemesis
function M.finish(nemesis)
  repair(nemesis)
  make_all_voters(nemesis)
end

return M
