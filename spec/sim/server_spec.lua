-- Tests the parts of the server that a simulated node runs around Raft: forwarding, stopping, addresses and levels.
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local ask <const> = sim_worlds.ask
local GET <const> = { op = "get", key = "k" }

local function put(value)
  return { op = "put", key = "k", value = value }
end

-- Returns a world, its leader and a follower.
local function make_world(config)
  config.nodes, config.seed, config.connections = 3, 1, true
  local world = sim.world(config)
  local leader <const> = sim_worlds.await_start(world)
  assert(world:run(200))
  return world, leader, sim_worlds.other_than(world, leader)
end

local function await(world, condition)
  assert(world:run(10000, condition), world:violation() or "the condition is still false after 10 s of virtual time")
end

describe("a simulated follower", function()
  it("names the leader and its address", function()
    local world <close>, leader, follower = make_world {}
    local response <const> = ask(world, follower, put "1")
    assert.same({ 307, "not_leader" }, { response.status, response.err_code })
    assert.same({ leader_id = "n" .. leader, leader_addr = world:address(leader) }, world:status(follower).leader_hint)
    assert.equal("n" .. leader, response.leader_hint.leader_id)
  end)

  it("forwards a write, which waits while the link to the leader is cut", function()
    local world <close>, leader, follower = make_world { options = { forward_writes = true } }
    assert.is_true(ask(world, follower, put "1").ok)
    world:cut(follower, leader)
    local outcome <const> = sim_worlds.send(world, follower, put "2")
    assert(world:run(200))
    assert.is_nil(outcome())
    assert.equal("1", ask(world, leader, GET).value)
    world:reconnect(follower, leader)
    assert.is_true(sim_worlds.await(world, outcome).ok)
    assert.equal("2", ask(world, leader, GET).value)
  end)
end)

describe("a simulated node", function()
  it("answers its requests and hands over its leadership before it stops", function()
    local world <close>, leader = make_world {}
    world:slow_disk(leader, 20)
    local outcome <const> = sim_worlds.send(world, leader, put "1")
    assert(world:run(1))
    assert.is_true(world:stop(leader))
    local began <const> = world:now()
    await(world, function() return world:state(leader) == "down" and world:leader() end)
    assert.is_true(world:now() - began < 300) -- less than an election timeout
    assert.is_true(sim_worlds.await(world, outcome).ok)
    assert.matches("leadership_handed_over", world:log(leader))
  end)

  it("never takes damage to its last write for a torn write, after a clean stop or a kill #long", function()
    local function count_silent_losses(how)
      local losses = 0
      for seed = 1, 20 do
        local world <close> = sim.world { nodes = 1, seed = seed }
        sim_worlds.await_start(world)
        assert.is_true(ask(world, 1, put(("x"):rep(5000))).ok)
        world[how](world, 1)
        await(world, function() return world:state(1) == "down" end)
        assert(world:flip(1, "^wal/%d"))
        local _, why = world:restart(1) -- the simulator refuses a log that the node has accepted without the write
        if why and why:find "no crash can explain" then losses = losses + 1 end
      end
      return losses
    end
    assert.is_true(count_silent_losses "crash" > 0) -- the power cut comes before LOG_END is durable
    assert.equal(0, count_silent_losses "kill")
    assert.equal(0, count_silent_losses "stop")
  end)

  it("serves at its new address after it has moved, and catches up", function()
    local world <close>, leader, follower = make_world {}
    local old <const> = world:address(follower)
    assert.is_false(world:move(follower), "must fail, because the node is up")
    world:kill(follower)
    assert.is_true(world:move(follower))
    assert.not_equal(old, world:address(follower))
    assert.is_true(world:restart(follower))
    local index <const> = ask(world, leader, put "1").index
    await(world, function() return world:status(follower).last_applied >= index end)
    assert.equal("1", ask(world, follower, GET).value)
  end)

  it("acknowledges no write while its disk hangs, but answers other requests", function()
    local world <close> = sim.world { nodes = 1, seed = 1 }
    sim_worlds.await_start(world)
    assert.is_true(ask(world, 1, put "1").ok)
    world:hang_disk(1, true)
    local outcome <const> = sim_worlds.send(world, 1, put "2")
    assert(world:run(2000))
    assert.is_nil(outcome())
    assert.equal("1", ask(world, 1, { op = "get", key = "k", read = "stale" }).value)
    world:hang_disk(1, false)
    assert.is_true(sim_worlds.await(world, outcome).ok)
    assert.equal("2", ask(world, 1, GET).value)
  end)

  it("refuses a conditional write until every node has restarted with the current version", function()
    local world <close>, leader = make_world { command_level = 1 }
    local create <const> = { op = "put", key = "a", value = "1", if_none_match = "*" }
    for node = 1, 3 do
      assert.equal("unsupported", ask(world, leader, create).err_code)
      world:kill(node)
      assert.is_true(world:restart(node))
      await(world, function() return world:leader() and world:status(node).votes end)
      leader = world:leader()
      await(world, function() return world:status(leader).last_applied == world:status(leader).last_index end)
    end
    await(world, function() return ask(world, leader, create).ok end)
  end)

  it("has a status with the key count, the client count, the snapshot and the peers", function()
    local world <close>, leader, follower = make_world { snapshot_threshold = 10, snapshot_tail = 2 }
    for seq = 1, 20 do ask(world, leader, { op = "put", key = "k" .. seq, value = "1", client_id = "c", seq = seq }) end
    assert(world:run(500))
    local status <const> = world:status(leader)
    assert.same({ 20, 1 }, { status.keys, status.clients })
    assert.is_true(status.snapshot_index >= 10 and status.snapshot_term == 1)
    local peer <const> = status.peers["n" .. follower]
    assert.same({ status.last_index, status.last_index + 1, 0 }, { peer.match_index, peer.next_index, peer.inflight })
    assert.is_true(peer.last_contact_ms < 100)
    assert.is_nil(status.peers["n" .. leader])
    assert.same({}, world:status(follower).peers)
  end)
end)

describe("a leader that is cut off", function()
  it("sends its log to a new node, but does not confirm that a node is a member", function()
    local world <close> = sim.world { nodes = 4, founders = 3, seed = 1, options = { election_ms = "1000-1500" } }
    assert(world:run(10000, function() return world:leader() ~= nil end))
    assert(world:run(1000))
    local leader <const> = world:leader()
    for other = 1, 3 do world:cut(other, leader) end
    local again <const> = sim_worlds.send(world, leader, { op = "add", node = "n" .. leader % 3 + 1 })
    assert(world:run(10))
    sim_worlds.send(world, leader, { op = "add", node = "n4" })
    assert(world:run(500, function() return world:status(4).last_index > 2 end))
    assert.equal("no_leader", sim_worlds.await(world, again).err_code)
  end)
end)
