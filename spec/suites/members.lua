-- Creates clusters and changes their members, while nodes crash and lose their disks, and the network fails. A run
-- takes only a few seconds of virtual time, so thousands of seeds are possible. spec/suites/campaign.lua tests clients
-- and all other faults.
--
--     kvserver --script spec/suites/members.lua --seeds 1..10000
--
-- The scenario would fail if an event violated any guarantee of Raft, or if the cluster did not work after the last
-- fault. A working cluster has a leader, and every member is ready and has the leader's state. With one seed in six, a
-- majority of the voters can lose their disks at the same time. With such a seed, the cluster may stop working.
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local sim = require "kvserver.sim"

local REPAIR_MS <const> = 10000
local JOIN_RETRY_MS <const> = 500

-- The election timeouts are short, so that there are many elections. Some messages are so slow that several
-- elections happen while such a message is in flight.
local function draw_config(seed)
  local random <const> = sim.prng(seed)
  local nodes <const> = random(5) == 1 and random(7) or random(2, 5)
  return {
    nodes = nodes, founders = random(3) > 1 and nodes or random(nodes), down = true, seed = seed,
    advertised = seed % 3 ~= 0,
    options = { heartbeat_ms = 10, election_ms = "50-120" }, sync_us = random(10000), turn_us = 100,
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

-- A node with --join knows no member until it has the first entries. If it moves before that, only its requests to be
-- added can tell its new address. The simulator does not run --join, so this function sends such a request.
local function ask_to_join(world, node)
  local leader <const>, status <const> = world:leader(), world:status(node)
  if not (leader and world:membership(node) and status.joins and status.last_index == 0) then return end
  local body <const> = json.encode { id = "n" .. node, address = world:address(node) }
  world:send({ method = "POST", target = "/cluster/members", body = body, timeout_ms = JOIN_RETRY_MS }, leader)
end

-- Each function causes a fault or sends a request. If a fault does not end by itself, the function returns a second
-- function that ends the fault.
local faults <const> = {
  lose_disk = function(world, node, _, may_stop)
    world:crash(node)
    -- Unless `may_stop` is set, the disk is wiped only if the cluster can survive the loss.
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
  -- Members that have not stored each other's new addresses could lose contact permanently, so only n1 moves.
  move = function(world)
    world:crash(1)
    world:move(1)
    return function() start(world, 1) end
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
    if leader then world:send({ method = "PUT", target = "/kv/a?raw", body = "1" }, leader) end
  end,
  change = function(world, node, other)
    local leader <const>, role <const> = world:leader(), world:membership(node)
    if not leader then return end
    local request <const> = { method = "DELETE", target = "/cluster/members/n" .. node, timeout_ms = 500 }
    if not role then
      request.method, request.target = "POST", "/cluster/members"
      request.body = json.encode { id = "n" .. node, address = world:address(node) }
    elseif role == "reader" or other % 3 == 0 then
      request.method, request.body = "PUT", json.encode { role = role == "reader" and "voter" or "reader" }
    end
    world:send(request, leader)
  end,
}

-- The three phases of a run:
--
--   1. STORM: the cluster is created, and rarely has time to commit anything.
--   2. CHANGES: the network works and faults are shorter, so many membership changes are committed.
--   3. MOVES: a node restarts at new addresses, and must not be taken for a copy of itself.
--
-- `ms` is the duration of the phase, `pause_ms` the longest time between two faults, and `undo_ms` the longest duration
-- of a fault.
local STORM <const> = { ms = 3000, pause_ms = 100, undo_ms = 400, faults = {
  "lose_disk", "lose_disk", "lose_disk", "use_copy", "crash", "crash", "cut_off", "cut_off", "cut_oneway",
  "transfer", "write", "write", "change", "change", "change",
} }
local CHANGES <const> = { ms = 2500, pause_ms = 100, undo_ms = 60, faults = {
  "lose_disk", "use_copy", "use_copy", "crash", "crash", "cut_off", "transfer", "write", "change", "change", "change",
} }
local MOVES <const> = { ms = 1000, pause_ms = 100, undo_ms = 200, faults = { "move", "crash", "cut_oneway", "write" } }

-- Returns the role of each node in the committed configuration, as a string.
local function roles_of(world, nodes)
  local roles <const> = {}
  for node = 1, nodes do roles[node] = world:membership(node) or "no member" end
  return table.concat(roles, ", ")
end

-- Returns a description of the first problem found, or nil if the cluster works. A working cluster has a leader, and
-- every member is ready, has its final role, and has the leader's state.
local function find_problem(world, nodes)
  local leader <const> = world:leader()
  if not leader then return "the cluster has no leader" end
  local wanted <const> = world:status(leader)
  for node = 1, nodes do
    local role <const>, status <const> = world:membership(node), world:status(node)
    if role == "lost" or role == "learner" then return ("n%d is a learner or has lost its disk"):format(node) end
    if role and (not status.up or status.not_ready or status.votes ~= (role == "voter")) then
      return ("n%d is not ready as a %s: %s"):format(node, role, status.not_ready or "it is down or has the wrong role")
    end
    if role and (status.last_applied ~= wanted.last_applied or status.state_digest ~= wanted.state_digest) then
      return ("n%d does not have the state of the leader"):format(node)
    end
  end
end

kv.scenario("a cluster survives membership changes and the loss of disks",
  { worlds = { "sim" }, sim = draw_config }, function(c)
    local world <const>, nodes <const>, random <const> = c.world.inner, #c:nodes(), sim.prng(kv.seed() + 1)
    local tasks <const>, may_stop <const> = {}, random(6) == 1
    local function later(ms, f)
      tasks[#tasks + 1] = c.world:spawn(function()
        c.world:sleep(ms)
        f()
      end)
    end

    local function run_faults(phase)
      local end_ms <const>, roles = world:now() + phase.ms, roles_of(world, nodes)
      while world:now() < end_ms do
        c.world:sleep(random(phase.pause_ms))
        local before <const> = roles
        roles = roles_of(world, nodes)
        -- A voter that has lost its disk still counts as a voter, because the loss does not change the configuration.
        if roles:gsub("lost", "voter") ~= before:gsub("lost", "voter") then c:count "committed changes" end
        local name <const> = phase.faults[random(#phase.faults)]
        local undo <const> = faults[name](world, random(nodes), random(nodes), may_stop)
        if undo then later(random(phase.undo_ms), undo) end
      end
      for _, task in ipairs(tasks) do task:join() end
    end

    -- Ends all faults. Returns whether the cluster works again.
    local function repair(phase)
      local problem
      local join_ms = world:now()
      world:net {}
      c.net:heal()
      for node = 1, nodes do start(world, node) end
      local works <const> = c.world:wait_until(function()
        for node = 1, nodes do
          if world:state(node) == "failed" then start(world, node) end
        end
        if phase == MOVES and world:now() >= join_ms then
          join_ms = world:now() + JOIN_RETRY_MS
          ask_to_join(world, 1)
        end
        problem = find_problem(world, nodes)
        return not problem
      end, may_stop and REPAIR_MS // 4 or REPAIR_MS)
      if works or may_stop then return works end
      error({ failed = ("liveness: %s; the members are %s"):format(problem, roles_of(world, nodes)) }, 0)
    end

    local function run_and_repair(phase)
      run_faults(phase)
      return repair(phase)
    end

    for node = 1, nodes do
      later(random(4) == 1 and random(1000) or random(100), function() start(world, node) end)
    end
    if run_and_repair(STORM) and run_and_repair(CHANGES) then
      world:net(c.world.config.net)
      run_and_repair(MOVES)
    end
    local counts <const> = world:stats().faults
    c:count("lost disks", counts.wipe)
    kv.sometimes("the disk of a node is replaced by an older copy", function() return counts.old_copy > 0 end)
  end)
