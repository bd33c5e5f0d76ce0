-- Tests nodes whose disks are too small for the whole log. Such nodes must take snapshots early and remove old entries.
local effort = require "spec.support.effort"
local json = require "kvserver.json"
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

  it("keeps accepting writes as a member of a cluster #long", function() fill_five_times(3) end)

  it("accepts a write that is larger than a log segment, but not a write that is larger than the disk", function()
    local world <close> = world_of(1, 1, 400000)
    write(world, 1, 300, 1000, 10)
    write(world, 1, 100, 40000, 1)
    local outcome <const> = result(world, { op = "put", key = "larger", value = ("x"):rep(500000) })
    assert.equal("disk_full", outcome.err_code)
    world:run(1000)
    write(world, 1, 300, 1000, 10)
  end)

  for nodes, name in pairs { [1] = "alone", [3] = "as a member of a cluster #long" } do
    it("keeps overwriting a value that fits into its log only once, " .. name, function()
      local world <close> = world_of(nodes, 1, 400000)
      world:run(2500) -- the nodes measure their disks
      write(world, 1, 10, 100000, 1)
      local last_index <const> = world:status(world:leader()).last_index
      world:run(2500)
      for node = 1, nodes do assert.is_true(world:status(node).last_index >= last_index) end
    end)
  end

  it("estimates its next snapshot correctly after it has installed one and loaded the keys #long", function()
    local world <close> = sim.world { nodes = 3, seed = 1, snapshot_threshold = 40, snapshot_tail = 0,
      segment_bytes = 65536, catch_up_bytes = 0, install_window = 2048 }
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

  describe("and holds only two snapshots", function()
    local KEYS <const>, BYTES <const> = 40, 4000

    local function http(world, node, method, target)
      world:send({ method = method, target = target }, node)
      assert(world:run(5000, "response"))
      return json.decode(world:responses()[1][2].body)
    end

    -- Returns a world whose leader has begun to send its snapshot over a slow link.
    local function sending_world(seed, space)
      local world <const> = sim.world { nodes = 3, seed = seed, segment_bytes = 16384, install_bytes = 1024,
        install_window = 2048, snapshot_tail = 0, options = { election_ms = "2000-3000" } }
      local leader <const> = sim_worlds.await_start(world)
      local follower <const> = sim_worlds.other_than(world, leader)
      for node = 1, 3 do world:set_free_space(node, space - world:status(node).disk_bytes) end
      assert(world:run(2500))
      world:kill(follower)
      write(world, 1, 2 * KEYS, BYTES, KEYS)
      assert(world:run(4000)) -- the leader stops keeping entries for the follower
      write(world, 1, 1, BYTES, KEYS)
      http(world, leader, "POST", "/snapshot")
      assert(world:run(500))
      world:net({ delay_us = 200000 }, leader, follower)
      assert.is_true(world:restart(follower))
      assert(world:run(3000))
      return world, leader, follower
    end

    local function await_install(world, leader, follower)
      local last_index <const> = world:status(leader).last_index
      assert.equal(0, world:stats().snapshots.installed)
      assert.is_true(world:run(60000, function() return world:status(follower).last_index >= last_index end))
      assert.is_true(world:stats().snapshots.installed > 0)
    end

    local function replace_snapshot(world, leader)
      local taken <const> = world:stats().snapshots.taken
      write(world, 1, 1, BYTES, KEYS)
      http(world, leader, "POST", "/snapshot")
      assert(world:run(3000))
      assert.is_true(world:stats().snapshots.taken > taken)
    end

    it("counts a replaced snapshot that it still sends as its own space", function()
      local world <close>, leader <const>, follower <const> = sending_world(1, 1200000)
      local ratio <const> = http(world, leader, "GET", "/status").store_used_ratio
      replace_snapshot(world, leader)
      assert.near(ratio, http(world, leader, "GET", "/status").store_used_ratio, 0.01)
      await_install(world, leader, follower)
    end)

    for seed = 1, 4 do
      it("accepts overwrites while it gives up a snapshot that it was sending, seed " .. seed
        .. effort.long_if(seed > 1), function()
        local world <close>, leader <const>, follower <const> = sending_world(seed, 435000)
        replace_snapshot(world, leader)
        for number = 1, 20 do
          write(world, number, number, BYTES, 1)
          assert.is_nil(world:log(leader):match "snapshot_failed")
        end
        await_install(world, leader, follower)
      end)
    end
  end)

  it("repeats a snapshot that did not fit as soon as a deletion has made it smaller", function()
    local world <close> = sim.world { nodes = 1, seed = 1, segment_bytes = 1 << 18, snapshot_threshold = 1000000,
      snapshot_threshold_bytes = 50000 }
    sim_worlds.await_start(world)
    world:set_free_space(1, 1000000)
    write(world, 1, 1, 40000, 1)
    world:set_free_space(1, 30000)
    write(world, 1, 1, 40000, 1)
    assert.is_true(world:run(500, function() return world:log(1):find "snapshot_failed" ~= nil end))
    assert.is_true(result(world, { op = "delete", key = "k0" }).ok)
    assert(world:run(200))
    assert.equal(1, world:stats().snapshots.taken)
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
