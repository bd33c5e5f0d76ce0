-- Tests worlds of real nodes: network partitions, which persist across restarts.
local worlds = require "spec.support.worlds"

local SHORT_MS <const> = 100

-- Cuts or restores the links between a node and the others, in both directions.
local function isolate(world, id, others, verb)
  for _, other in ipairs(others) do
    world[verb](world, id, other)
    world[verb](world, other, id)
  end
end

local function role_is(world, id, role)
  return function()
    local status <const> = world:status(id)
    return status and status.role == role
  end
end

local function status_of(world, id)
  return worlds.wait(world, function() return world:status(id) end)
end

-- Writes at the leader of the nodes `ids`. Retries as a real client does, because the leader can change. Returns the
-- index of the write, and the term of that leader.
local function write(world, ids)
  local term
  return worlds.wait(world, function()
    local leader
    leader, term = worlds.leader(world, ids)
    local response <const> = leader and worlds.put(world, leader, "k", "v")
    return response and response.ok and response.index
  end, "no write has succeeded"), term
end

for name, open in worlds.both() do
describe(("in the world %s,"):format(name), function()
  it("an isolated leader is replaced, and follows the new leader when the partition has ended", function()
    local world <close> = open { nodes = 3 }
    local old <const>, others = worlds.start(world)
    isolate(world, old, others, "cut")
    local index <const>, term <const> = write(world, others)
    assert.is_true(status_of(world, old).last_applied < index)
    isolate(world, old, others, "reconnect")
    worlds.wait_applied(world, old, index)
    assert.is_true(status_of(world, old).term >= term)
  end)

  it("a cut link remains cut after a restart", function()
    local world <close> = open { nodes = 3 }
    local away <const>, others = worlds.start(world)
    isolate(world, away, others, "cut")
    for _, id in ipairs(world.ids) do world:kill(id, {}) end
    for _, id in ipairs(world.ids) do assert.is_true(world:start(id)) end
    local index <const> = write(world, others)
    -- The isolated node remains a candidate, because it receives no messages.
    worlds.wait(world, role_is(world, away, "candidate"))
    assert.is_true(status_of(world, away).last_applied < index)
    isolate(world, away, others, "reconnect")
    worlds.wait_applied(world, away, index)
  end)
end)
end

describe("in the world child,", function()
  local open <const> = worlds.opener "child"

  it("a paused node does not answer requests, and gets new faults when it resumes", function()
    local world <close> = open { nodes = 3 }
    local old <const>, others = worlds.start(world)
    world:pause(old)
    assert.equal("paused", (world:state(old)))
    assert.is_nil(world:status(old))
    local response <const>, why = worlds.put(world, old, "k", "v", SHORT_MS)
    assert.same({ false, "timeout" }, { response or false, why })
    worlds.wait_leader(world, others)
    isolate(world, old, others, "cut")
    world:resume(old)
    worlds.wait(world, role_is(world, old, "candidate")) -- earlier messages can still arrive
    local index <const> = write(world, others)
    assert.is_true(status_of(world, old).last_applied < index)
    isolate(world, old, others, "reconnect")
    worlds.wait_applied(world, old, index)
  end)
end)
