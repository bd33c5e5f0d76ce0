-- Tests connections between simulated nodes, and the delays of busy nodes.
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local RESPONSE_TIMEOUT_MS <const> = 3000 -- how long a node waits for a response: five election timeouts

local function await(world, condition)
  assert(world:run(10000, condition), "the condition is still false after 10 s of virtual time")
end

-- Returns a world, its leader and a follower. All nodes are up to date.
local function make_world(config)
  config.nodes, config.seed, config.connections = 3, 3, true
  local world = sim.world(config)
  local leader <const> = sim_worlds.await_start(world)
  world:run(200)
  return world, leader, leader % 3 + 1
end

-- Returns a function that lists the trace records with a given node, peer and kind. That function omits the records
-- from before the call to `watch`.
local function watch(world)
  local number = 0
  for _, record in ipairs(world:trace_after(0, 4096)) do number = record.number end
  return function(node, peer, kind)
    local found = {}
    for _, record in ipairs(world:trace_after(number, 4096)) do
      if record.node == node and record.peer == peer and record.kind == kind then found[#found + 1] = record end
    end
    return found
  end
end

local function put(world, node, key)
  return sim_worlds.send(world, node, { op = "put", key = key, value = "v" })
end

describe("a connection between simulated nodes", function()
  it("keeps the order of its messages", function()
    local world <close>, leader, follower = make_world { inflight_max = 16 }
    world:net { delay_us = 100, jitter_us = 20000, reorder = 1 }
    local seen <const> = watch(world)
    for i = 1, 50 do
      put(world, leader, "k" .. i)
      world:run(2)
    end
    world:run(200)
    local heartbeats, last = 0, 0 -- heartbeats use a separate connection, so their order is not checked
    for _, record in ipairs(seen(follower, leader, "append")) do
      local index <const>, entries <const> = record.text:match "prev=(%d+) entries=(%d+)"
      if entries == "0" then
        heartbeats = heartbeats + 1
      else
        assert.is_true(math.tointeger(index) >= last, record.text)
        last = math.tointeger(index)
      end
    end
    assert.is_true(last > 40)
    local decreases, previous = 0, 0 -- the match index may decrease at most once per heartbeat
    for _, record in ipairs(seen(leader, follower, "append_reply")) do
      local index <const> = math.tointeger(record.text:match "match=(%d+)")
      if index < previous then decreases = decreases + 1 end
      previous = index
    end
    assert.is_true(previous > 50 and decreases <= heartbeats, decreases)
  end)

  it("delays a response while an earlier response waits for a disk #long", function()
    local world <close>, leader, follower = make_world { message_bytes_max = 1 }
    world:slow_disk(follower, 2000)
    put(world, leader, "a")
    await(world, function() return world:status(follower).last_index == world:status(leader).last_index end)
    local index <const>, seen <const> = world:status(leader).last_index, watch(world)
    local function acknowledged()
      for _, record in ipairs(seen(leader, follower, "append_reply")) do
        if math.tointeger(record.text:match "match=(%d+)") > index then return true end
      end
      return false
    end
    put(world, leader, "b") -- the follower's response waits for the sync of "a", and then for the sync of "b"
    world:run(100)
    assert.is_true(#seen(leader, follower, "append_reply") > 0) -- replies to heartbeats use a separate connection
    assert.is_false(acknowledged())
    await(world, acknowledged)
  end)

  it("delivers all blocked messages together, soon after a cut link is restored", function()
    local world <close>, leader, follower = make_world {}
    world:cut(leader, follower)
    local seen <const> = watch(world)
    world:run(250)
    assert.same({}, seen(follower, leader, "append"))
    world:reconnect(leader, follower)
    world:run(300)
    local arrived <const> = seen(follower, leader, "append")
    assert.is_true(#arrived >= 5)
    assert.is_true(arrived[4].at_us - arrived[1].at_us < 1000)
  end)

  it("is reset at once when the process of the other node ends", function()
    local world <close>, leader, follower = make_world {}
    local seen <const> = watch(world)
    world:kill(follower)
    world:run(60) -- waits longer than the heartbeat interval
    assert.is_not_nil(seen(leader, follower, "peer_down")[1])
  end)

  it("is closed when a response times out", function()
    local world <close>, leader, follower = make_world {}
    local seen <const> = watch(world)
    world:crash(follower) -- a machine without power does not reset the connection
    world:run(RESPONSE_TIMEOUT_MS - 200)
    assert.same({}, seen(leader, follower, "peer_down"))
    world:run(400)
    assert.equal(1, #seen(leader, follower, "peer_down"))
  end)

  it("is reopened after the other node restarts, and that node then catches up", function()
    for _, away in ipairs { "kill", "crash" } do
      local world <close>, leader, follower = make_world {}
      world[away](world, follower)
      put(world, leader, "k")
      world:run(500)
      world:restart(follower)
      await(world, function() return world:status(follower).last_applied == world:status(leader).last_applied end)
      await(world, function() return world:status(leader).peers["n" .. follower].inflight == 0 end)
    end
  end)
end)

describe("a simulated node", function()
  it("takes longer to answer when many requests are queued", function()
    local world <close>, leader = make_world { byte_ns = 1000 }
    sim_worlds.ask(world, leader, { op = "put", key = "large", value = ("x"):rep(10000) })
    world:run(100)
    -- Returns the time until the last response. The order of the responses depends on the seed.
    local function time_of_reads(count)
      local began <const>, outcomes <const> = world:now(), {}
      for i = 1, count do outcomes[i] = sim_worlds.send(world, leader, { op = "get", key = "large" }) end
      for _, outcome in ipairs(outcomes) do assert.is_true(sim_worlds.await(world, outcome).ok) end
      return world:now() - began
    end
    assert.is_true(time_of_reads(1) < 20)
    assert.is_true(time_of_reads(20) >= 200) -- each read takes 10 ms
  end)

  it("handles all waiting messages in one turn after a pause", function()
    local world <close>, leader, follower = make_world {}
    world:pause(follower)
    local seen <const> = watch(world)
    world:run(240)
    world:resume(follower)
    world:run(1)
    local heartbeats <const> = seen(follower, leader, "append")
    assert.is_true(#heartbeats >= 4)
    assert.equal(heartbeats[1].event, heartbeats[#heartbeats].event)
  end)
end)
