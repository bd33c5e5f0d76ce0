-- Tests faults that affect single messages in a simulated network. Also tests elections that start at a chosen moment.
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local function await(world, condition)
  assert(world:run(5000, condition), "the condition is still false after 5 s of virtual time")
end

-- Returns a world, its leader and a follower. All three nodes are up to date.
local function quiet_world(net)
  local world = sim.world { nodes = 3, seed = 21, net = net }
  local leader <const> = sim_worlds.await_start(world)
  world:run(1500) -- waits until the nodes send no more `hello` messages
  return world, leader, leader % 3 + 1
end

local function put(world, node, value)
  assert.is_true(sim_worlds.ask(world, node, { op = "put", key = "k", value = value }).ok)
end

local function lines(world, pattern)
  local list = {}
  for line in world:trace(4096):gmatch("[^\n]+") do
    if line:find(pattern) then list[#list + 1] = line end
  end
  return list
end

local function arrived(world, from, to, kind)
  return #lines(world, ("n%d <%%- n%d %s "):format(to, from, kind))
end

describe("world:drop_next", function()
  it("drops only the next message in the given direction", function()
    local world <close>, leader, follower = quiet_world()
    local seen <const> = arrived(world, leader, follower, "append")
    world:drop_next(leader, follower)
    await(world, function() return world:stats().faults.dropped == 1 end)
    assert.equal(seen, arrived(world, leader, follower, "append"))
    await(world, function() return arrived(world, leader, follower, "append") > seen + 3 end)
    assert.equal(1, world:stats().faults.dropped)
    assert.equal(1, #lines(world, ("n%d <%%- n%d dropped append$"):format(follower, leader)))
  end)

  it("drops the next message of the given type, and lets other types pass", function()
    local world <close>, leader, follower = quiet_world()
    world:drop_next(leader, follower, "timeout_now")
    world:run(500)
    assert.equal(0, world:stats().faults.dropped)
    world:transfer(leader, follower)
    await(world, function() return world:stats().faults.dropped == 1 end)
    assert.equal(leader, world:leader())
  end)

  it("drops one message per call", function()
    local world <close>, leader, follower = quiet_world()
    for _ = 1, 3 do world:drop_next(follower, leader, "append_reply") end
    world:run(2000)
    assert.equal(3, world:stats().faults.dropped)
  end)

  it("drops nothing after world:heal, and does not count messages that are blocked by a cut link", function()
    local world <close>, leader, follower = quiet_world()
    world:drop_next(leader, follower)
    world:cut(leader, follower)
    world:run(100)
    assert.equal(0, world:stats().faults.dropped)
    world:heal()
    world:run(1000)
    assert.equal(0, world:stats().faults.dropped)
  end)

  it("rejects an unknown type of message", function()
    local world <close> = quiet_world()
    assert.has_error(function() world:drop_next(1, 2, "letter") end,
      "bad argument #3 to 'drop_next' (expected a message type such as append)")
  end)
end)

describe("world:delay_next", function()
  it("delays one message, and the messages that follow on the same connection", function()
    local world <close>, leader, follower = quiet_world()
    world:delay_next(leader, follower, 200)
    world:run(150)
    local seen <const> = arrived(world, leader, follower, "append")
    world:run(40)
    assert.equal(seen, arrived(world, leader, follower, "append"))
    assert.equal(1, #lines(world, ("n%d <%%- n%d delayed value=200000$"):format(follower, leader)))
    await(world, function() return arrived(world, leader, follower, "append") > seen + 3 end)
    assert.equal(leader, world:leader())
  end)

  it("delays only a message of the given type", function()
    local world <close>, leader, follower = quiet_world()
    world:delay_next(leader, follower, 200, "timeout_now")
    world:run(500)
    assert.equal(0, #lines(world, " delayed "))
  end)
end)

describe("world:campaign", function()
  it("makes a follower request votes at once; the other nodes refuse as long as they hear from the leader", function()
    local world <close>, leader, follower = quiet_world()
    assert.is_true(world:campaign(follower))
    world:run(20)
    assert.equal(2, #lines(world, ("<%%- n%d vote .*pre=1"):format(follower)))
    world:run(1000)
    assert.equal(leader, world:leader())
    assert.is_false(world:campaign(leader))
  end)

  it("makes a follower the leader if the cluster has no leader", function()
    local world <close>, leader, follower = quiet_world()
    world:kill(leader)
    world:run(305) -- after this time, the other nodes are willing to vote again
    assert.is_nil(world:leader())
    world:campaign(follower)
    world:run(40)
    assert.equal(follower, world:leader())
  end)
end)

describe("messages that world:hold holds", function()
  it("arrive in order when they are released", function()
    local world <close>, leader, follower = quiet_world { delay_us = 200, jitter_us = 20000, reorder = 1 }
    world:hold(leader, follower)
    for i = 1, 5 do put(world, leader, "v" .. i) end
    local seen <const>, held <const> = arrived(world, leader, follower, "append"), world:stats().faults.held
    local seen_of_any_kind <const> = arrived(world, leader, follower, "%S+")
    assert.is_true(held >= 5)
    world:pause(leader) -- keeps the leader from sending new messages
    world:release(leader, follower)
    world:run(100)
    local after <const> = lines(world, ("n%d <%%- n%d append "):format(follower, leader))
    assert.equal(held, arrived(world, leader, follower, "%S+") - seen_of_any_kind)
    local commit = 0
    for i = seen + 1, #after do
      local now <const> = math.tointeger(after[i]:match("commit=(%d+)"))
      assert.is_true(now >= commit)
      commit = now
    end
  end)

  it("do not delay messages of other types or directions", function()
    local world <close>, leader, follower = quiet_world()
    local seen <const> = arrived(world, leader, follower, "append")
    world:hold(leader, follower, "vote")
    world:hold(follower, leader, "append_reply")
    put(world, leader, "v")
    world:run(200)
    assert.is_true(arrived(world, leader, follower, "append") > seen)
    local held <const> = #lines(world, " held ")
    assert.is_true(held > 0)
    assert.equal(held, #lines(world, ("n%d <%%- n%d held append_reply$"):format(leader, follower)))
  end)

  it("arrive after world:heal, which ends the hold", function()
    local world <close>, leader, follower = quiet_world()
    world:hold(leader, follower)
    put(world, leader, "v")
    assert.is_true(world:status(follower).last_index < world:status(leader).last_index)
    world:heal()
    local held <const> = world:stats().faults.held
    world:run(200)
    assert.equal(world:status(leader).last_index, world:status(follower).last_index)
    assert.equal(held, world:stats().faults.held)
  end)

  it("can be delivered after their sender has crashed and the link has been cut", function()
    local world <close>, leader, follower = quiet_world()
    world:hold(leader, follower, "append")
    put(world, leader, "v")
    world:crash(leader)
    world:cut(leader, follower)
    local seen <const> = arrived(world, leader, follower, "append")
    world:release()
    world:run(20)
    assert.is_true(arrived(world, leader, follower, "append") > seen)
  end)

  it("are the same in every run with the same seed", function()
    local digests = {}
    for i = 1, 2 do
      local world <close>, leader, follower = quiet_world { loss = 0.1, reorder = 0.5, delay_us = 300 }
      world:load { clients = 4 }
      world:hold(leader, follower)
      world:drop_next(follower, leader)
      world:run(300)
      world:release()
      world:run(3000)
      assert.is_nil(world:violation())
      digests[i] = world:digest()
    end
    assert.equal(digests[1], digests[2])
  end)
end)
