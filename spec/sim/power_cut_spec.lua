-- Tests what happens to the packets that wait in the kernel of a simulated machine when it loses power.
local consul = require "spec.support.consul"
local json = require "kvserver.json"
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local function start(config)
  config = config or {}
  config.nodes, config.seed, config.connections = 3, 3, config.connections ~= false
  local world <const> = sim.world(config)
  local leader <const> = sim_worlds.await_start(world)
  world:run(50)
  world:record()
  return world, leader, sim_worlds.other_than(world, leader)
end

local function put(world, node)
  sim_worlds.send(world, node, { op = "put", key = "k", value = ("v"):rep(1000) })
  world:run(20)
end

-- Heals the network. Returns how many of the messages so far from one node to another have arrived, and how many are
-- recorded as lost.
local function heal(world, from, to)
  local is_watched <const>, counts <const> = {}, { receive = 0, lose = 0 }
  for line in world:recording():gmatch '{[^\n]*"kind":"send"[^\n]*' do
    local record <const> = json.decode(line)
    is_watched[record.id] = record.from == "n" .. from and record.to == "n" .. to
  end
  world:heal()
  assert(world:run(250))
  for line in world:recording():gmatch "[^\n]+" do
    local record <const> = json.decode(line)
    if counts[record.kind] and is_watched[record.id] then counts[record.kind] = counts[record.kind] + 1 end
  end
  return counts.receive, counts.lose
end

local WAYS <const> = {
  ["a power cut"] = function(world, node) world:crash(node) end,
  ["a power cut and a restart"] = function(world, node) assert(world:crash(node) and world:restart(node)) end,
  ["a kill and a power cut during the next start"] = function(world, node)
    assert(world:kill(node) and world:cut_start(node, 0))
  end,
}

describe("the packets at a cut link", function()
  for name, lose_power in pairs(WAYS) do
    it("are lost after " .. name, function()
      local world <close>, leader, follower = start()
      world:cut(leader, follower)
      put(world, leader)
      world:run(100)
      lose_power(world, leader)
      local arrived <const>, lost <const> = heal(world, leader, follower)
      assert.equal(0, arrived)
      assert.is_true(lost > 0)
    end)

    for _, wire in ipairs { false, true } do
      it(("lose a forwarded write after %s%s"):format(name, wire and ", with `wire`" or ""), function()
        local c <close> = consul.cluster { nodes = 3, wire = wire }
        assert.equal(200, c:ask("PUT /kv/first?raw&forward=true", "v", { node = c.follower }).status)
        c.world:cut(c.follower, c.leader)
        c:send("PUT /kv/k?raw&forward=true", "v", { node = c.follower })
        c:run(20)
        lose_power(c.world, c.follower)
        c.world:heal()
        c:run(300)
        c.world:responses() -- discards the reset that the client has got
        assert.equal(404, c:ask("GET /kv/k").status)
      end)
    end
  end

  it("are lost if they are responses, and then block a later response that was held", function()
    local world <close>, leader, follower = start()
    world:cut(follower, leader)
    put(world, leader)
    world:hold(follower, leader)
    put(world, leader)
    world:crash(follower)
    local index <const> = world:status(leader).peers["n" .. follower].match_index
    assert.is_true(select(2, heal(world, follower, leader)) >= 2)
    assert.equal(assert(index), world:status(leader).peers["n" .. follower].match_index)
  end)

  it("are lost if they wait for bandwidth", function()
    local world <close>, leader, follower = start { connections = false }
    world:net({ bandwidth = 1000 }, leader, follower)
    put(world, leader)
    world:cut(leader, follower)
    world:crash(leader)
    world:net({}, leader, follower)
    assert.equal(0, (heal(world, leader, follower)))
  end)

  it("arrive after a kill", function()
    local world <close>, leader, follower = start()
    world:cut(leader, follower)
    put(world, leader)
    world:run(100)
    world:kill(leader)
    assert.is_true(heal(world, leader, follower) > 0)
  end)

  it("arrive after a power cut if they were held before", function()
    local world <close>, leader, follower = start()
    world:hold(follower, leader)
    put(world, leader)
    world:cut(follower, leader)
    world:release(follower, leader)
    world:crash(follower)
    assert.is_true(heal(world, follower, leader) > 0)
  end)
end)
