local worlds = require "spec.support.worlds"

for name, open in worlds.both() do
describe(("in the world %s,"):format(name), function()
  it("a cut link blocks messages in only one direction", function()
    local world <close> = open { nodes = 3 }
    local leader <const>, others = worlds.start(world)
    world:cut(others[1], leader)
    local index <const> = worlds.put(world, leader, "k", "v").index
    worlds.wait_applied(world, others[1], index)
    assert.is_true(world:status(leader).peers[others[1]].match_index < index)
    world:reconnect(others[1], leader)
    worlds.wait(world, function() return world:status(leader).peers[others[1]].match_index >= index end)
  end)

  it("messages can be delayed, held and dropped", function()
    local world <close> = open { nodes = 3 }
    local leader <const>, others = worlds.start(world)
    world:hold(leader, others[1])
    local index <const> = worlds.put(world, leader, "k", "v").index
    worlds.wait_applied(world, others[2], index)
    assert.is_true(world:status(others[1]).last_applied < index)
    world:release(leader, others[1])
    worlds.wait_applied(world, others[1], index)

    world:drop_next(leader, others[1], "append")
    world:drop_next(leader, others[2])
    world:link(leader, others[1], { delay = 1.5, jitter = 0.5, drop = 0.01, dup = 0.1, reorder = 0.1 })
    worlds.wait_applied(world, others[1], worlds.put(world, leader, "k", "w").index)
    world:link(leader, others[1], nil)
    local ok, why = pcall(world.hold, world, leader, others[1], "append")
    assert.is_false(ok)
    assert.matches("real nodes hold messages of all types or none", why.skipped)
  end)

  it("each call of drop_next drops one more message, also if the sender is down", function()
    local world <close> = open { nodes = 2 }
    local function faults()
      if world.servers then return world.servers.n1:faults() end
      return assert(world.admins.n1:call "fault.get")
    end
    -- n2 never starts, so n1 never transfers a leadership to it.
    for _ = 1, 2 do world:drop_next("n1", "n2", "timeout_now") end
    assert(world:start "n1")
    world:drop_next("n1", "n2", "timeout_now")
    assert.same({ timeout_now = 3 }, faults().links.n2.drop_next)
  end)
end)
end
