-- Tests nodes whose disks are too small for the whole log. Such nodes must take snapshots early and remove old entries.
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

describe("a node whose disk is too small for the whole log", function()
  -- Returns a world in which the log fills the disks before it reaches the snapshot thresholds.
  local function world_of(nodes, seed, space)
    local world <const> = sim.world { nodes = nodes, seed = seed, segment_bytes = 65536, cache_bytes = 4096,
      snapshot_threshold = 1000000, snapshot_threshold_bytes = 1 << 30, snapshot_tail = 1000 }
    for node = 1, nodes do world:set_free_space(node, space) end
    assert(world:run(5000, function() return world:leader() ~= nil end))
    return world
  end

  local function result(world, request)
    return sim_worlds.ask(world, assert(world:leader()), request)
  end

  local function write(world, first, last, bytes, keys)
    for number = first, last do
      local outcome <const> = result(world, { op = "put", key = "k" .. number % keys, value = ("x"):rep(bytes) })
      assert.is_true(outcome.ok, ("write %d: %s"):format(number, outcome.err_code))
    end
  end

  local function fill_five_times(nodes)
    local world <close> = world_of(nodes, nodes, 400000)
    write(world, 1, 2000, 1000, 10)
    assert.is_true(world:stats().snapshots.taken >= 5 * nodes)
    assert.is_true(world:stats().snapshots.taken <= 30 * nodes)
  end

  it("keeps accepting writes", function() fill_five_times(1) end)

  it("keeps accepting writes as a member of a cluster", function() fill_five_times(3) end)

  it("accepts a write that is larger than a log segment, but not a write that is larger than the disk", function()
    local world <close> = world_of(1, 1, 400000)
    write(world, 1, 300, 1000, 10)
    write(world, 1, 100, 40000, 1)
    local outcome <const> = result(world, { op = "put", key = "larger", value = ("x"):rep(500000) })
    assert.equal("disk_full", outcome.err_code)
    world:run(1000)
    write(world, 1, 300, 1000, 10)
  end)

  it("estimates its next snapshot correctly after it has installed one and loaded the keys", function()
    local world <close> = sim.world { nodes = 3, seed = 1, snapshot_threshold = 40, snapshot_tail = 0,
      segment_bytes = 65536, catch_up_bytes = 0, install_window = 4096 }
    assert(world:run(5000, function() return world:leader() ~= nil end))
    local follower <const> = world:leader() % 3 + 1
    world:set_free_space(follower, 2000000)
    assert.is_true(result(world, { op = "put", key = "k", value = "v", client_id = "c", seq = 1 }).ok)
    write(world, 1, 100, 1000, 30)
    world:kill(follower)
    write(world, 1, 100, 1000, 30)
    assert.is_true(world:restart(follower))
    assert(world:run(2000))
    assert.equal(1, world:stats().snapshots.installed)
    write(world, 1, 300, 1000, 30)
    assert.is_false(world:status(follower).disk_full)
  end)

  it("accepts writes again after a restart that follows a full disk", function()
    local world <close> = world_of(1, 2, 300000)
    write(world, 1, 150, 1000, 10)
    world:set_free_space(1, 0)
    while result(world, { op = "put", key = "k", value = ("x"):rep(1000) }).ok do end
    world:set_free_space(1, 40000)
    for _ = 1, 3 do
      world:kill(1)
      assert.is_true(world:restart(1))
      assert(world:run(5000, function() return world:leader() ~= nil end))
      world:run(100)
    end
    assert(world:run(5000, function() return not world:status(1).disk_full end))
    write(world, 1, 500, 1000, 10)
  end)
end)
