-- Tests worlds of real nodes: network partitions, which persist across restarts.
local stalls = require "spec.support.stalls"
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

for name, open in worlds.both() do
describe(("in the world %s,"):format(name), function()
  it("an isolated leader is replaced, and follows the new leader when the partition has ended",
    stalls.tolerate(function()
    local world <close> = open { nodes = 3 }
    local old <const>, others = worlds.start(world)
    isolate(world, old, others, "cut")
    local new <const> = worlds.wait_leader(world, others)
    local index <const> = worlds.put(world, new, "k", "v").index
    assert.is_true(world:status(old).last_applied < index)
    isolate(world, old, others, "reconnect")
    worlds.wait_applied(world, old, index)
    assert.equal(world:status(new).term, world:status(old).term)
  end))

  it("a cut link remains cut after a restart", stalls.tolerate(function()
    local world <close> = open { nodes = 3 }
    local away <const>, others = worlds.start(world)
    isolate(world, away, others, "cut")
    for _, id in ipairs(world.ids) do world:kill(id, {}) end
    for _, id in ipairs(world.ids) do assert.is_true(world:start(id)) end
    local index <const> = worlds.put(world, worlds.wait_leader(world, others), "k", "v").index
    -- The isolated node remains a candidate, because it receives no messages.
    worlds.wait(world, role_is(world, away, "candidate"))
    assert.is_true(world:status(away).last_applied < index)
    isolate(world, away, others, "reconnect")
    worlds.wait_applied(world, away, index)
  end))
end)
end

describe("in the world child,", function()
  local open <const> = worlds.opener "child"

  it("a paused node does not answer requests, and gets new faults when it resumes", stalls.tolerate(function()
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
    local index <const> = worlds.put(world, worlds.wait_leader(world, others), "k", "w").index
    assert.is_true(world:status(old).last_applied < index)
    isolate(world, old, others, "reconnect")
    worlds.wait_applied(world, old, index)
  end))
end)
