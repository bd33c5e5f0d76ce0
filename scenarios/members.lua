-- Creates clusters and changes their members, while nodes crash and lose their disks, and the network fails. A run
-- takes only a few seconds of virtual time, so thousands of seeds are possible. scenarios/campaign.lua tests clients
-- and all other faults.
--
--     kvserver --script scenarios/members.lua --seeds 1..10000
--
-- The scenario would fail if an event violated any guarantee of Raft, or if the cluster did not work after the last
-- fault. With one seed in six, a majority of the voters can lose their disks at the same time. In this case, the
-- cluster may stop working.
local kv = require "kvserver.scenario"
local sim = require "kvserver.sim"

local FAULTS_MS <const> = 3000
local REPAIR_MS <const> = 10000

-- The election timeouts are short, so that there are many elections. Some messages are so slow that several
-- elections happen before they arrive.
local function draw_config(seed)
  local random <const> = sim.prng(seed)
  local nodes <const> = random(5) == 1 and random(7) or random(2, 5)
  return {
    nodes = nodes, founders = random(3) > 1 and nodes or random(nodes), down = true, seed = seed,
    heartbeat_ms = 10, election_min_ms = 50, election_max_ms = 120, sync_us = random(10000), turn_us = 100,
    snapshot_threshold = random(3) == 1 and 10 or 0, snapshot_tail = random(0, 5),
    net = {
      delay_us = random(2000), jitter_us = random(10000), loss = random(2) == 1 and 0.05 or 0, duplicate = 0.1,
      reorder = 0.5, tail = 0.2 * random(), tail_us = random(10000, 600000),
    },
  }
end

local function start(world, node)
  if world:state(node) == "failed" then world:crash(node) end
  if world:state(node) ~= "down" then return end
  if world:status(node).on_copy and not world:wipe(node) then return end
  world:restart(node)
end

-- Each function causes a fault or sends a request. If a fault does not end by itself, the function returns another
-- function that ends it.
local faults <const> = {
  lose_disk = function(world, node, _, may_stop)
    world:crash(node)
    -- With nil, the disk is wiped only if the cluster can continue without it.
    world:wipe(node, may_stop and "always" or nil)
    return function() start(world, node) end
  end,
  use_copy = function(world, node)
    world:crash(node)
    if world:use_copy(node) then world:restart(node) end
    return function() start(world, node) end
  end,
  crash = function(world, node)
    world:crash(node, "done")
    return function() start(world, node) end
  end,
  cut_off = function(world, node, other)
    world:cut(node, other)
    world:cut(other, node)
    return function()
      world:reconnect(node, other)
      world:reconnect(other, node)
    end
  end,
  cut_oneway = function(world, node, other)
    world:cut(other, node)
    return function() world:reconnect(other, node) end
  end,
  transfer = function(world, node)
    local leader <const> = world:leader()
    if leader then world:transfer(leader, node) end
  end,
  write = function(world)
    local leader <const> = world:leader()
    if leader then world:forget(world:submit(leader, { op = "put", key = "a", value = "1" })) end
  end,
  change = function(world, node, other)
    local leader <const>, role <const> = world:leader(), world:membership(node)
    if not leader then return end
    local request = { op = role and "remove" or "add", node = node }
    if role == "reader" or role and other % 3 == 0 then
      request = { op = "update", node = node, role = role == "reader" and "voter" or "reader" }
    end
    world:forget(world:submit(leader, request, 500))
  end,
}
local names <const> = {
  "lose_disk", "lose_disk", "lose_disk", "use_copy", "crash", "crash", "cut_off", "cut_off", "cut_oneway",
  "transfer", "write", "write", "change", "change", "change",
}

kv.scenario("a cluster survives changes of its members and the loss of disks",
  { worlds = { "sim" }, sim = draw_config }, function(c)
    local world <const>, nodes <const>, random <const> = c.world.inner, #c:nodes(), sim.prng(kv.seed() + 1)
    local tasks, may_stop <const> = {}, random(6) == 1
    local function later(ms, f)
      tasks[#tasks + 1] = c.world:spawn(function()
        c.world:sleep(ms)
        f()
      end)
    end
    for node = 1, nodes do
      later(random(4) == 1 and random(1000) or random(100), function() start(world, node) end)
    end
    while world:now() < FAULTS_MS do
      c.world:sleep(random(100))
      local name <const> = names[random(#names)]
      local undo <const> = faults[name](world, random(nodes), random(nodes), may_stop)
      c:count(name)
      if undo then later(random(400), undo) end
    end
    for _, task in ipairs(tasks) do task:join() end
    world:net {}
    c.net:heal()
    for node = 1, nodes do start(world, node) end

    local function is_whole()
      local voters, leader = 0, world:leader()
      for node = 1, nodes do
        local role <const> = world:membership(node)
        if role == "lost" or role == "learner" then return false end
        if world:state(node) == "failed" then start(world, node) end
        if role == "voter" then voters = voters + 1 end
      end
      return leader and voters > 0
    end
    if not c.world:wait_until(is_whole, may_stop and REPAIR_MS // 4 or REPAIR_MS) and not may_stop then
      local roles = {}
      for node = 1, nodes do roles[node] = world:membership(node) or "no member" end
      error({ failed = "liveness: the cluster has no leader, or a member is a learner or has lost its disk: "
        .. table.concat(roles, ", ") }, 0)
    end
  end)
