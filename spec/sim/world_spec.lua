local effort = require "spec.support.effort"
local linear = require "kvserver.linear"
local process = require "kvserver.process"
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"
local task = require "kvserver.task"

local function await_leader(world, among)
  assert(world:run(5000, function()
    local leader = world:leader()
    return leader ~= nil and (not among or among[leader] ~= nil)
  end), "no leader was elected within 5 s")
  return world:leader()
end

local await_start <const>, other_than <const> = sim_worlds.await_start, sim_worlds.other_than

local result <const> = sim_worlds.ask

-- Lets the event loop and the other tasks run before each test, because they cannot run during world:run.
before_each(function() task.yield() end)

describe("a simulated world", function()
  it("elects a leader and commits a write in virtual time", function()
    local world <close> = sim.world { nodes = 3, seed = 1 }
    local leader = await_leader(world)
    local outcome = result(world, leader, { op = "put", key = "a", value = "1", client_id = "c", seq = 1 })
    assert.same({ 200, true }, { outcome.status, outcome.ok })
    assert.same({ op = "put", key = "a", value = "1", client_id = "c", seq = 1, index = outcome.index, term = 1 },
      world:raft_log(leader, outcome.index)[1])
    assert.equal("1", result(world, other_than(world, leader), { op = "get", key = "a" }).value)
    assert.is_true(world:now() < 3000)
  end)

  it("runs clusters of one to seven nodes", function()
    for nodes = 1, 7 do
      local world <close> = sim.world { nodes = nodes, seed = nodes }
      local leader = await_leader(world)
      assert.is_true(result(world, leader, { op = "put", key = "a", value = "1" }).ok)
    end
  end)

  it("advances its time only during runs, by exactly the given time", function()
    local world <close> = sim.world { nodes = 3, seed = 1 }
    assert.equal(0, world:now())
    world:run(12.5)
    assert.equal(12.5, world:now())
  end)

  it("loses only unsynced writes in a crash", function()
    local world <close> = sim.world { nodes = 3, seed = 3 }
    local leader = await_start(world)
    assert.is_true(result(world, leader, { op = "put", key = "a", value = "kept" }).ok)
    world:slow_disk(leader, 5000)
    for node = 1, 3 do
      world:cut(leader, node)
    end
    local lost = sim_worlds.send(world, leader, { op = "put", key = "a", value = "lost" })
    world:run(2)
    local last = world:status(leader).last_index
    world:crash(leader)
    assert.equal("closed", sim_worlds.await(world, lost).failure)
    world:restart(leader)
    world:slow_disk(leader, 0)
    assert.equal(last - 1, world:status(leader).last_index)
    world:heal()
    world:run(3000)
    assert.equal("kept", result(world, leader, { op = "get", key = "a" }).value)
  end)

  it("can keep writes that reached the disk just before a crash", function()
    local world <close> = sim.world { nodes = 1, seed = 3, sync_us = 1000000 }
    await_start(world)
    sim_worlds.send(world, 1, { op = "put", key = "a", value = "1" })
    world:run(2)
    local last = world:status(1).last_index
    assert.equal(last - 1, world:status(1).commit_index)
    world:crash(1, "done")
    world:restart(1)
    assert.equal(last, world:status(1).last_index)
    assert.is_true(world:stats().faults.untold >= 1)
    await_leader(world)
    assert.equal("1", result(world, 1, { op = "get", key = "a" }).value)
  end)

  it("never lets an isolated leader answer a readindex read with a stale value", function()
    local world <close> = sim.world { nodes = 3, seed = 5 }
    local old = await_start(world)
    assert.is_true(result(world, old, { op = "put", key = "a", value = "old" }).ok)
    sim_worlds.isolate(world, old)
    local others = { [1] = true, [2] = true, [3] = true }
    others[old] = nil
    local early = sim_worlds.send(world, old, { op = "get", key = "a" })
    world:pause(old)
    local new = await_leader(world, others)
    assert.is_true(result(world, new, { op = "put", key = "a", value = "new" }).ok)
    world:resume(old)
    world:run(1)
    local late = sim_worlds.send(world, old, { op = "get", key = "a" })
    assert.equal("old", result(world, old, { op = "get", key = "a", read = "stale" }).value)
    world:run(1000)
    world:heal()
    world:run(10000)
    for _, outcome in ipairs { early, late } do assert.is_not_equal("old", outcome().value) end
  end)

  it("delivers messages to a paused node after the pause", function()
    local world <close> = sim.world { nodes = 3, seed = 2 }
    local leader = await_leader(world)
    local follower = other_than(world, leader)
    world:pause(follower)
    assert.is_true(result(world, leader, { op = "put", key = "a", value = "1" }).ok)
    world:run(100)
    assert.equal(0, #world:raft_log(follower, world:status(leader).last_index))
    world:resume(follower)
    world:run(200)
    assert.equal(world:status(leader).last_index, world:status(follower).last_index)
  end)

  it("allows the loss of a disk only if the cluster can survive that loss", function()
    local world <close> = sim.world { nodes = 3, seed = 4 }
    local leader = await_start(world)
    local victim = other_than(world, leader)
    local third = other_than(world, victim)
    assert.is_true(result(world, leader, { op = "put", key = "a", value = "1" }).ok)
    assert.is_false(world:wipe(victim), "must fail, because the node is up")
    world:crash(victim)
    world:crash(third)
    assert.is_true(world:wipe(victim))
    assert.equal("lost", world:membership(victim))
    assert.is_false(world:wipe(third), "must fail, because two of three voters would be lost")
    world:restart(victim)
    world:restart(third)
    assert.is_true(world:run(5000, function() return world:status(victim).votes end))
    assert.equal("1", result(world, victim, { op = "get", key = "a" }).value)
    world:run(1000) -- all nodes now know that the disk was replaced
    world:crash(third)
    assert.is_true(world:wipe(third))
  end)

  it("can create a cluster even if a node loses its disk during the first attempt", function()
    for seed = 1, 20, effort.choose(4, 1) do -- the seed also chooses the moment of the loss
      local world <close> = sim.world { nodes = 3, seed = seed, down = true }
      for node = 1, 3 do world:restart(node) end
      world:run(150 + 25 * seed)
      world:crash(2)
      assert.is_true(world:wipe(2))
      assert.is_false(world:wipe(1), "must fail, because the node is up")
      world:run(seed * 20)
      world:restart(2)
      assert(world:run(8000, function() return world:membership(2) == "voter" end), world:violation())
      assert.is_true(result(world, world:leader(), { op = "put", key = "a", value = "1" }).ok)
    end
  end)

  it("lets the leader replace the other voter's lost disk in a cluster of two voters", function()
    local world <close> = sim.world { nodes = 2, seed = 1 }
    local leader <const> = await_start(world)
    local other <const> = 3 - leader
    world:crash(other)
    assert.is_false(world:wipe(other), "must fail, because the cluster could no longer elect a leader")
    assert.is_true(world:wipe(other, "always"))
    world:restart(other)
    assert(world:run(8000, function() return world:membership(other) == "voter" end), world:violation())
    assert.is_true(result(world, leader, { op = "put", key = "a", value = "1" }).ok)
  end)

  it("stops a node that runs on an older copy of its disk #long", function()
    local recognized = 0
    for seed = 1, 20 do
      local world <close> = sim.world { nodes = 3, seed = seed }
      local leader <const> = await_start(world)
      local victim <const> = other_than(world, leader)
      for _ = 1, 6 do -- at some of these starts, the simulator saves a copy of the disk
        world:crash(victim)
        world:restart(victim)
        world:run(1500)
      end
      world:crash(victim)
      if world:use_copy(victim) then
        recognized = recognized + 1
        assert.is_true(world:restart(victim))
        assert(world:run(5000, function() return world:status(victim).failed end), world:violation())
        world:crash(victim)
        assert.is_true(world:wipe(victim))
        assert.is_true(world:restart(victim))
        assert(world:run(5000, function() return world:membership(victim) == "voter" end), world:violation())
      end
    end
    assert.is_true(recognized >= 5)
  end)

  it("treats an older copy as an ordinary disk after its member was removed and added again", function()
    local world <close> = sim.world { nodes = 3, seed = 1 }
    local victim <const> = other_than(world, await_start(world))
    for _ = 1, 30 do -- at some of these starts, the simulator saves a copy of the disk
      world:crash(victim)
      local is_on_copy <const> = world:use_copy(victim)
      if is_on_copy then assert.is_true(result(world, world:leader(), { op = "remove", node = "n" .. victim }).ok) end
      world:restart(victim)
      if is_on_copy then break end
      world:run(1500)
    end
    assert.is_true(world:status(victim).on_copy)
    assert.is_true(result(world, world:leader(), { op = "add", node = "n" .. victim }).ok)
    assert(world:run(5000, function() return world:membership(victim) == "voter" end), world:violation())
    assert.is_false(world:status(victim).on_copy)
  end)

  it("adds, changes and removes members", function()
    local world <close> = sim.world { nodes = 5, founders = 2, seed = 2 }
    assert(world:run(5000, function() return world:leader() ~= nil end))
    local function change(op, node, role)
      local response <const> = result(world, world:leader(), { op = op, node = "n" .. node, role = role })
      return response.ok, response.err_code
    end
    assert.is_true(change("add", 3))
    assert.is_true(change("add", 4, "reader"))
    assert(world:run(3000, function() return world:membership(3) == "voter" end))
    assert.same({ "voter", "voter", "voter", "reader" },
      { world:membership(1), world:membership(2), world:membership(3), world:membership(4) })
    assert.is_true(change("update", 4, "voter"))
    assert.is_true(change("remove", other_than(world, world:leader())))
    assert.same({ false, "not_found" }, { change("remove", 5) })
  end)

  for _, case in ipairs {
    { "removes another voter", "DELETE" },
    { "makes another voter a reader", "PUT", '{"role":"reader"}' },
  } do
    local change <const>, method <const>, body <const> = table.unpack(case)
    it("does not wipe one of three voters while a client " .. change, function()
      local world <close> = sim.world { nodes = 3, seed = 1 }
      local leader <const> = sim_worlds.await_start(world)
      local victim <const> = sim_worlds.other_than(world, leader)
      local target <const> = "/cluster/members/n" .. sim_worlds.other_than(world, victim)
      world:run(200)
      world:crash(victim)
      world:send({ method = method, target = target, body = body }, leader)
      assert.is_false(world:run(20, "response"))
      assert.is_false(world:wipe(victim))
      assert.is_true(world:run(5000, "response"))
      assert.matches("would_lose_quorum", world:responses()[1][2].body)
      assert.is_true(world:wipe(victim))
    end)
  end

  it("does not let an isolated leader commit entries with the help of a wiped node", function()
    local world <close> = sim.world { nodes = 3, seed = 13 }
    local founder = await_start(world)
    local old = other_than(world, founder)
    local forgetful = other_than(world, old)
    world:transfer(founder, old)
    assert(world:run(1000, function() return world:leader() == old end))
    assert.is_true(result(world, old, { op = "put", key = "a", value = "1" }).ok)
    world:run(500)
    -- The old leader's clock is slow, so it has not yet stepped down when the other nodes elect a new leader.
    world:clock_rate(old, 0.5)
    world:clock_rate(founder, 2)
    world:clock_rate(forgetful, 2)
    sim_worlds.isolate(world, old)
    local new = await_leader(world, { [founder] = true, [forgetful] = true })
    assert.is_true(result(world, new, { op = "put", key = "a", value = "2" }).ok)
    if new == forgetful then forgetful = founder end
    world:crash(forgetful)
    assert.is_true(world:wipe(forgetful))
    world:cut(new, forgetful)
    world:cut(forgetful, new)
    world:reconnect(old, forgetful)
    world:reconnect(forgetful, old)
    world:restart(forgetful)
    assert.equal("leader", world:status(old).role)
    local outcome = sim_worlds.send(world, old, { op = "put", key = "a", value = "3" })
    assert(world:run(5000))
    assert.equal("no_leader", result(world, old, { op = "get", key = "b" }).err_code)
    assert.is_false(sim_worlds.await(world, outcome).ok)
    world:heal()
    assert(world:run(5000))
    assert.equal("2", result(world, old, { op = "get", key = "a" }).value)
  end)

  for what, fault in pairs { ["each call"] = {}, ["each sync"] = { call = "sync" }, ["a sync"] = { call = "sync",
    once = true } } do
    it(("stops a node until its next restart when %s of its disk fails"):format(what), function()
      local world <close> = sim.world { nodes = 3, seed = 6 }
      local leader = await_start(world)
      world:fail_disk(leader, fault)
      assert.equal("timeout", result(world, leader, { op = "put", key = "a", value = "1" }).err_code)
      local others = { [1] = true, [2] = true, [3] = true }
      others[leader] = nil
      local new = await_leader(world, others)
      assert.is_true(result(world, new, { op = "put", key = "a", value = "2" }).ok)
      world:crash(leader)
      world:restart(leader)
      world:run(2000)
      assert.equal("2", result(world, leader, { op = "get", key = "a" }).value)
    end)
  end

  it("makes an isolated leader step down within an election timeout", function()
    local world <close> = sim.world { nodes = 5, seed = 10 }
    local leader = await_start(world)
    for node = 1, 5 do
      world:cut(node, leader)
    end
    assert.is_true(world:run(450, function() return world:status(leader).role ~= "leader" end))
  end)

  it("transfers leadership", function()
    local world <close> = sim.world { nodes = 3, seed = 7 }
    local leader = await_leader(world)
    assert.is_true(result(world, leader, { op = "put", key = "a", value = "1" }).ok)
    world:run(200)
    local target = other_than(world, leader)
    assert.is_true(world:transfer(leader, target))
    assert.is_true(world:run(200, function() return world:leader() == target end))
  end)

  it("lets a fixed leader replace the lost disk of a follower", function()
    for seed = 1, effort.choose(3, 10) do
      local world <close> = sim.world { nodes = 3, seed = seed, fixed_leader = 2, net = { loss = 0.05 } }
      await_start(world)
      world:crash(1)
      assert.is_true(world:wipe(1))
      world:restart(1)
      assert(world:run(8000, function() return world:membership(1) == "voter" end), world:violation())
    end
  end)

  it("has a linearizable history with a fixed leader, whichever node crashes #long", function()
    for seed = 1, effort.choose(1, 5) do
      local world <close> = sim.world { nodes = 3, seed = seed, fixed_leader = 2, net = { loss = 0.02, reorder = 0.5 } }
      assert.equal(2, await_start(world))
      world:load { clients = 8, think_ms = 20, timeout_ms = 500 }
      for i = 1, 20 do
        local victim = i % 2 == 0 and 2 or world:random(3)
        assert(world:run(100 + world:random(300)))
        world:crash(victim, ({ "not_begun", "done", "cut_short" })[world:random(3)])
        assert(world:run(world:random(200)))
        world:restart(victim)
      end
      local acked = world:stats().acked_writes
      assert(world:run(3000))
      assert.is_true(world:stats().acked_writes > acked + 50)
      assert.equal("pass", (linear.check_world(world)))
    end
  end)

  it("has no leader after the fixed leader has lost its data, but the other nodes keep the data", function()
    local world <close> = sim.world { nodes = 3, seed = 4, fixed_leader = 1 }
    await_start(world)
    assert.is_true(result(world, 1, { op = "put", key = "a", value = "1" }).ok)
    world:run(500)
    world:crash(1)
    assert.is_true(world:wipe(1))
    world:restart(1)
    assert.is_false(world:run(10000, function() return world:leader() ~= nil end))
    assert.equal("1", result(world, 3, { op = "get", key = "a", read = "stale" }).value)
    assert.is_nil(world:violation())
  end)

  it("can run the clock of each node at a different speed", function()
    local world <close> = sim.world { nodes = 3, seed = 8 }
    world:clock_rate(2, 2)
    world:clock_rate(1, 0.5)
    world:clock_rate(3, 0.5)
    assert.equal(2, await_leader(world))
    assert.is_true(world:now() < 350)
  end)

  it("counts faults, messages and commits", function()
    local world <close> = sim.world { nodes = 3, seed = 9, net = { loss = 0.1, duplicate = 0.1, reorder = 1 } }
    world:load {}
    world:run(10000)
    local stats = world:stats()
    assert.is_true(stats.faults.lost > 100 and stats.faults.duplicated > 100 and stats.faults.overtaken > 100)
    assert.is_true(stats.messages > 1000 and stats.commits > 100 and stats.elections >= 1)
    assert.equal(0, stats.faults.crash)
  end)
end)

describe("the load of a simulated world", function()
  it("reads and writes binary keys on request, unless a member is too old for them", function()
    for _, case in ipairs {
      { binary_keys = true, keys = { "k0", "k1", "k2\0%C3", "k3\0%FF" } },
      { binary_keys = true, command_level = 8, keys = { "k0", "k1", "k2", "k3" } },
      { keys = { "k0", "k1", "k2", "k3" } },
    } do
      local world <close> = sim.world { nodes = 3, seed = 1, command_level = case.command_level }
      local leader <const> = await_start(world)
      world:load { keys = 4, think_ms = 20, binary_keys = case.binary_keys }
      world:run(2000)
      for _, key in ipairs(case.keys) do
        while not result(world, leader, { op = "get", key = key }).ok do assert(world:now() < 5000, key) end
      end
      assert.equal("pass", (linear.check_world(world)))
    end
  end)

  it("gets responses, and records a linearizable history", function()
    local world <close> = sim.world { nodes = 3, seed = 1 }
    world:load { clients = 12, nameless = 2, keys = 4, think_ms = 20 }
    world:run(5000)
    world:stop_load()
    world:run(5000)
    local stats = world:stats()
    assert.is_true(stats.acked_writes > 500 and stats.answered_reads > 300)
    local history = world:history()
    assert.is_true(#history >= stats.acked_writes + stats.answered_reads)
    assert.equal("pass", (linear.check_world(world)))
    local kinds = {}
    for _, op in ipairs(history) do kinds[op.kind] = true end
    assert.same({ get = true, put = true, cas = true, delete = true }, kinds)
  end)

  it("does not wait for ever at a leader that was cut off with its asynchronous writes", function()
    local world <close> = sim.world { nodes = 3, seed = 5 }
    world:load { clients = 8, nameless = 0, think_ms = 10, async = 1, timeout_ms = 500, mix = { put = 1 } }
    assert(world:run(2000))
    sim_worlds.isolate(world, await_leader(world))
    assert(world:run(200))
    world:stop_load()
    assert(world:run(3000))
    local history <const> = world:history()
    assert.is_true(#history > 8)
    for _, op in ipairs(history) do assert.equal("ok", op.outcome) end
  end)

  it("requests the results of its asynchronous writes, even after crashes #long", function()
    local world <close> = sim.world { nodes = 3, seed = 5 }
    world:load { clients = 12, nameless = 6, keys = 4, think_ms = 20, async = 0.5 }
    for _ = 1, 10 do
      assert(world:run(1500))
      local leader = world:leader()
      if leader then
        world:crash(leader)
        world:run(300)
        world:restart(leader)
      end
    end
    world:stop_load()
    assert(world:run(5000))
    local stats = world:stats()
    assert.is_true(stats.async_writes > 100 and stats.acked_writes > stats.async_writes + 100)
    assert.equal("pass", (linear.check_world(world)))
  end)

  it("gets a response to each request after all faults have ended", function()
    local world <close> = sim.world { nodes = 3, seed = 4 }
    world:load { clients = 16, think_ms = 5 }
    world:run(500)
    local leader = await_leader(world)
    world:pause(leader)
    world:run(1000)
    assert.is_true(world:stats().unanswered > 0)
    world:stop_load()
    world:resume(leader)
    world:run(10000)
    assert.equal(0, world:stats().unanswered)
  end)

  it("records a history that fails the check if the value of one read is changed", function()
    local world <close> = sim.world { nodes = 3, seed = 1 }
    world:load { keys = 2, mix = { put = 1, get = 1 } }
    world:run(5000)
    local history = world:history()
    local reads = {}
    for _, op in ipairs(history) do
      if op.kind == "get" and op.saw ~= 0 then reads[#reads + 1] = op end
    end
    reads[#reads].saw = reads[1].saw
    local verdict = sim.linear(history)
    assert.equal("fail", verdict)
  end)

  it("knows that a client's call follows its last response, even in the same microsecond", function()
    local world <close> = sim.world { nodes = 3, seed = 1 }
    world:load { clients = 1, nameless = 0, keys = 1, think_ms = 0, mix = { put = 1, get = 1 } }
    world:run(2000)
    local history <const>, at = world:history(), 3
    while history[at].kind ~= "get" or history[at - 1].kind ~= "put" or history[at - 2].kind ~= "put" do at = at + 1 end
    assert.same({ history[at - 1].returned, "pass" }, { history[at].called, (sim.linear(history)) })
    history[at].saw = history[at - 2].value
    assert.equal("fail", (sim.linear(history)))
  end)

  it("retries writes with the same seq after a leader crash, and no write is applied twice #long", function()
    local world <close> = sim.world { nodes = 3, seed = 12 }
    world:load { clients = 16, nameless = 0, keys = 4, think_ms = 10, mix = { put = 1, cas = 1 } }
    for _ = 1, 5 do
      local leader = await_leader(world)
      assert(world:run(1500))
      world:crash(leader)
      assert(world:run(1000))
      world:restart(leader)
    end
    local replays, seen = 0, {}
    for _, entry in ipairs(world:raft_log(await_leader(world))) do
      local name = entry.client_id and entry.client_id .. "/" .. entry.seq
      if name and seen[name] then replays = replays + 1 end
      if name then seen[name] = true end
    end
    assert.is_true(replays > 0, "some request must have been proposed twice")
    assert.is_nil(world:violation())
    assert.equal("pass", (linear.check_world(world)))
  end)
end)

-- A program that runs a world with faults, and prints its digest and its trace.
local program <const> = [[
local seed = math.tointeger((...))
local kv = require "kvserver.scenario"
local c <close> = kv.cluster {
  nodes = 5, seed = seed, sim = { nodes = 5, seed = seed, net = { loss = 0.05, reorder = 0.5 } },
}
c.world.inner:load { clients = 8 }
c:nemesis { mixed = { every = "600ms" } }
kv.sleep "20s"
print(c.world:digest())
print(c.world:trace())
]]

local function run_program(seed)
  local done = process.run { args = { process.self(), "-", tostring(seed) }, stdin = program, timeout_ms = 60000 }
  assert.equal(0, done.code, done.stderr)
  return done.stdout
end

describe("a simulated world with a seed", function()
  it("has the same digest and trace in every process #long", function()
    for _, seed in ipairs(effort.choose({ 1 }, { 1, 2, 77 })) do
      local first, second = run_program(seed), run_program(seed)
      assert.is_true(#first > 10000)
      assert.is_true(first == second, "two runs differ with the seed " .. seed)
    end
  end)

  it("has a different digest than a world with a different seed #long", function()
    assert.is_not_equal(run_program(1):match("^%x+"), run_program(2):match("^%x+"))
  end)
end)
