-- Random tests of clusters that are founded, change their members and lose disks. Messages are delayed, lost and
-- duplicated, and nodes crash before their disk writes are complete. spec/support/raft_cluster.lua checks the
-- invariants after each step. At the end, all faults stop. Then the cluster must elect a leader, replace all lost
-- disks, and make all learners voters.
--
-- Some clusters lose the disks of a majority. These clusters can become unavailable, but the invariants must hold.

local cluster = require "spec.support.raft_cluster"
local effort = require "spec.support.effort"
local sim = require "kvserver.sim"

local SEEDS <const> = effort.choose(2, 20)
local STEPS <const> = 1500

local function leader_of(c)
  local best
  for number, node in ipairs(c.nodes) do
    local state = node.up and c:state(number)
    if state and state.role == "leader" and state.founded and (not best or state.term > c:state(best).term) then
      best = number
    end
  end
  return best
end

-- Returns a random leader. There can be several, because an old leader might not have received the new term yet.
local function some_leader(c, random)
  local leaders = {}
  for number, node in ipairs(c.nodes) do
    if node.up and c:state(number).role == "leader" and c:state(number).founded then leaders[#leaders + 1] = number end
  end
  return leaders[random(math.max(#leaders, 1))]
end

-- Returns whether a majority of the remaining voters would be running if the leader removed the member `number`.
local function can_remove(c, leader, number)
  local voters, running = 0, 0
  for _, member in ipairs(c.nodes[leader].members.list) do
    if member.role == "voter" and member.number ~= number then
      voters = voters + 1
      running = running + (c.nodes[member.number].up and 1 or 0)
    end
  end
  return running * 2 > voters
end

local function add_or_remove(c, random, number)
  local leader = some_leader(c, random)
  if not leader or leader == number then return end
  if not c:state(leader).peers[number] then
    for _, member in ipairs(c.nodes[leader].members.list) do
      if c.nodes[member.number].id == c.nodes[number].id then return end -- `maintain` replaces this member's old disk
    end
    c:change(leader, { [number] = random(5) == 1 and "reader" or "learner" })
  elseif can_remove(c, leader, number) then
    c:change(leader, { [number] = false })
  end
end

-- The random actions, each with its weight. `number` identifies the disk that a random node uses now.
local ACTIONS <const> = {
  { 60, function(c) c:deliver_one() end },
  { 30, function(c, random)
    if #c.network > 0 then c:deliver_one(random(#c.network)) end
  end },
  { 3, function(c, random)
    if #c.network > 0 then table.remove(c.network, random(#c.network)) end
  end },
  { 3, function(c, random)
    if #c.network > 0 then c.network[#c.network + 1] = c.network[random(#c.network)] end
  end },
  { 12, function(c, random, number)
    if c.nodes[number].up then c:timeout(number, random(5) == 1 and random(700) or random(40)) end
  end },
  { 4, function(c, _, number)
    if c.nodes[number].up then c:propose(number) end
  end },
  { 6, function(c, random, number) c:meet(number, c.disks[random(#c.disks)]) end },
  { 12, function(c, random)
    local leader = some_leader(c, random)
    if leader then
      c:send_snapshots(leader)
      c:maintain(leader)
    end
  end },
  { 6, add_or_remove },
  { 1, function(c, _, number) -- wipes a disk; if a cluster exists, the node is no longer a founder and can only join
    local may_lose = c:tolerates_loss(c.nodes[number].id) or c.may_lose_majority and c.clusters[1]
    if may_lose then c:lose(number, c.clusters[1] and {}) end
  end },
  { 1, function(c, _, number)
    if c.nodes[number].up then c:crash(number) end
  end },
  { 8, function(c, _, number)
    if not c.nodes[number].up then c:restart(number) end
  end },
  { 3, function(c, _, number)
    if c.nodes[number].up then c:slow_disk(number) end
  end },
  { 8, function(c, random, number)
    local node = c.nodes[number]
    if node.up and #node.pending > 0 then c:sync(number) elseif node.up and random(3) == 1 then c:fast_disk(number) end
  end },
  { 1, function(c, _, number)
    if c.nodes[number].up then c:compact(number) end
  end },
  { 1, function(c, _, number) c:isolate(number) end },
  { 1, function(c) c:heal() end },
}

local function draw_action(random)
  local total = 0
  for _, action in ipairs(ACTIONS) do total = total + action[1] end
  local left = random(total)
  for _, action in ipairs(ACTIONS) do
    left = left - action[1]
    if left <= 0 then return action[2] end
  end
end

local function check_end(c)
  c:heal()
  for number, node in ipairs(c.nodes) do
    if not node.lost and not node.up then c:restart(number) end
    if node.up then c:fast_disk(number) end
  end
  c:settle(10000)
  local leader = leader_of(c)
  if not leader then error("the cluster has no leader 10 s after the last fault", 0) end
  for _, member in ipairs(c.nodes[leader].members.list) do
    local node = c.nodes[member.number]
    if node.lost or member.role == "learner" then error(("n%d has not become a voter"):format(c.disks[node.id]), 0) end
    if c:state(member.number).commit_index < c:state(leader).term_first_index then
      error(("n%d lacks committed entries"):format(member.number), 0)
    end
  end
end

local function run(seed)
  local random = sim.prng(seed)
  local founders = {}
  for id = 1, random(4) do founders[id] = id end
  local c = cluster.new { nodes = math.max(3, #founders + random(2) - 1), founders = founders }
  if random(4) > 1 then c:elect(1) end -- founds most clusters before the faults begin
  c.random = function() return random(1 << 40) end
  c.may_lose_majority = random(8) == 1
  local ok, problem = pcall(function()
    for _ = 1, STEPS do draw_action(random)(c, random, c.disks[random(#c.disks)]) end
    if not c.may_lose_majority then check_end(c) end
  end)
  if not ok then error(("seed %d: %s\n%s"):format(seed, problem, c:text():sub(-20000)), 0) end
  return c
end

describe("a cluster whose members change and lose their disks at random", function()
  it("maintains the invariants, and has a leader and no learners once the faults have ended", function()
    local lost, changes = 0, 0
    for seed = 1, SEEDS do
      local c = run(seed)
      lost = lost + #c.nodes - #c.disks
      for _ in pairs(c.configurations[c.clusters[1]] or {}) do changes = changes + 1 end
    end
    assert.is_true(lost > SEEDS and changes > 3 * SEEDS) -- the runs must lose disks and change members
  end)
end)
