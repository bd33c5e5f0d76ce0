-- Tests how a follower with a slow link catches up while clients continue to write. The follower needs a snapshot,
-- because the leader has already removed the missing entries from its log.
local log = require "kvserver.log"
local sim = require "kvserver.sim"

local FAR <const> = { delay_us = 40000, jitter_us = 200 }

-- Runs the world in short steps, so that other tasks can run in between.
local function run(world, ms, is_done)
  for _ = 1, ms // 50 do
    assert(world:run(50))
    if is_done and is_done() then return true end
  end
  return is_done == nil
end

describe("a member with a network delay of 40 ms", function()
  setup(function() log.configure("none", "logfmt") end)
  teardown(function() log.configure("error", "logfmt") end)

  -- Returns a world with three nodes under load, its leader, and a follower with a slow link. The follower needs a
  -- snapshot of about 64 pieces. The leader takes several new snapshots per second.
  local function busy_world(seed, options, load)
    local config = { nodes = 3, seed = seed, segment_bytes = 65536, snapshot_threshold = 200, snapshot_tail = 20,
      install_bytes = 512, install_window = 8192, catch_up_bytes = 1 << 20 }
    for name, value in pairs(options or {}) do config[name] = value end
    local world <const> = sim.world(config)
    assert(run(world, 5000, function()
      for node = 1, 3 do
        if not world:status(node).votes then return false end
      end
      return world:leader() ~= nil
    end))
    local leader <const> = world:leader()
    local far <const> = leader % 3 + 1
    world:load(load or { clients = 16, nameless = 0, keys = 64, think_ms = 10, timeout_ms = 5000,
      value_bytes_max = 1000, mix = { put = 1 } })
    run(world, 1000)
    world:crash(far)
    run(world, 3000)
    assert.is_true(world:status(leader).first_index > 1)
    world:net(FAR, leader, far)
    world:net(FAR, far, leader)
    world:restart(far)
    return world, leader, far
  end

  -- Runs the world in short steps until the member with the slow link is almost up to date.
  local function assert_catches_up(world, leader, far, ms)
    for _ = 1, ms // 50 do
      assert(world:run(50))
      if world:status(leader).last_applied - world:status(far).last_applied < 200 then return end
    end
    error("the slow member did not become up to date", 2)
  end

  it("catches up under load with a single snapshot, and then the leader's log becomes short again #long", function()
    for seed = 1, 3 do
      local world <close>, leader, far = busy_world(seed)
      assert_catches_up(world, leader, far, 3000)
      run(world, 2000)
      assert_catches_up(world, leader, far, 50)
      assert.equal(1, world:stats().snapshots.installed)
      local status <const> = world:status(leader)
      assert.is_true(status.last_index - status.first_index < 600)
    end
  end)

  it("does not make the leader's log grow without a limit while the network delays the member's snapshot #long",
  function()
    local world <close>, leader, far = busy_world(1, { catch_up_bytes = 1 << 17 })
    world:hold(leader, far, "install")
    run(world, 1000)
    local first <const> = world:status(leader).first_index
    run(world, 6000)
    assert.is_true(world:status(leader).first_index > first)
    assert.is_true(world:status(leader).disk_bytes < 1 << 20)
    world:heal()
    assert_catches_up(world, leader, far, 5000)
  end)

  -- The window lets a transfer take longer than the writers need to fill the usual log for the member.
  local NARROW <const> = { install_window = 1024, catch_up_bytes = 1 << 16 }

  it("catches up under load after transfers in vain, and then the leader's log becomes short again #long", function()
    for seed = 1, 3 do
      local world <close>, leader, far = busy_world(seed, NARROW)
      assert_catches_up(world, leader, far, 10000)
      run(world, 2000)
      local status <const> = world:status(leader)
      assert.is_true(status.last_index - status.first_index < 600)
    end
  end)

  it("keeps the longer log after it has passed a newer snapshot, as long as it is still far behind #long", function()
    for seed = 1, 3 do
      local world <close>, leader, far = busy_world(seed,
        { install_window = 1024, catch_up_bytes = 1 << 16, snapshot_threshold = 1500, inflight_max = 2 })
      world:net({ delay_us = 30000 }, leader, far) -- this link carries only a little more than the clients write
      world:net({ delay_us = 30000 }, far, leader)
      assert_catches_up(world, leader, far, 20000)
      assert.is_true(world:stats().snapshots.installed <= 2, world:stats().snapshots.installed)
    end
  end)

  it("starts with the usual log again the next time that it needs a snapshot #long", function()
    local world <close>, leader, far = busy_world(1, NARROW)
    assert_catches_up(world, leader, far, 10000)
    run(world, 1000)
    world:crash(far)
    run(world, 2000)
    world:restart(far)
    world:hold(leader, far, "install")
    local most = 0
    run(world, 6000, function() most = math.max(most, world:status(leader).disk_bytes) end)
    assert.is_true(most < 4 << 17, most)
  end)

  local TOO_NARROW <const> = { install_bytes = 32, install_window = 32, catch_up_bytes = 1 << 16 }

  -- Runs a member that can never catch up. Returns the most bytes on the leader's disk.
  local function stay_too_slow(prepare)
    local world <close>, leader, far = busy_world(1, TOO_NARROW)
    if prepare then prepare(world, leader) end
    local most = 0
    run(world, 30000, function() most = math.max(most, world:status(leader).disk_bytes) end)
    assert.same({ leader, 0 }, { world:leader(), world:stats().snapshots.installed })
    assert.is_true(world:status(leader).last_applied - world:status(far).last_applied > 10000)
    world:send({ method = "GET", target = "/metrics" }, leader)
    assert.is_true(world:run(1000, "response"))
    for count in world:responses()[1][2].body:gmatch "\nkvserver_raft_refused_total%b{} (%d+)" do
      assert.equal("0", count)
    end
    return most
  end

  it("gets at most eight times the usual log if it is too slow for good, and no write is refused #long", function()
    local most <const> = stay_too_slow()
    assert.is_true(most > 8 << 16 and most < 16 << 16, most)
  end)

  it("gets less if the leader's disk is small, and no write is refused #long", function()
    local most <const> = stay_too_slow(function(world, leader) world:set_free_space(leader, 200000) end)
    assert.is_true(most < 8 << 16, most)
  end)

  it("gets no more entries than fit into the leader's memory #long", function()
    local world <close>, leader, far = busy_world(1,
      { install_bytes = 32, install_window = 32, catch_up_bytes = 128 << 20, snapshot_threshold = 2000 },
      { clients = 64, nameless = 0, keys = 64, think_ms = 0, value_bytes_max = 10, mix = { put = 1 } })
    world:set_memory(leader, 24 << 20) -- the log of such a node may need 4 MiB, at 32 bytes for each entry
    run(world, 500)
    world:crash(far) -- this makes the first transfer one in vain
    run(world, 700)
    world:link_down(leader, far) -- as the timeout of a real connection would
    run(world, 800)
    world:restart(far)
    world:hold(leader, far, "install")
    run(world, 1000)
    local first <const> = world:status(leader).first_index
    local most = 0
    run(world, 60000, function()
      local status <const> = world:status(leader)
      most = math.max(most, status.last_index - status.first_index)
      return status.first_index > first or most > 140000
    end)
    assert.near((4 << 20) // 32, most, 3000)
  end)

  it("catches up after the clients stop, if it was too slow to catch up while they wrote #long", function()
    local world <close>, leader, far = busy_world(1, { install_window = 512, catch_up_bytes = 0 })
    local first_index <const> = world:status(leader).last_index
    -- The log grows during each transfer, and is cut when the leader gives that transfer up.
    run(world, 5000, function()
      local status <const> = world:status(leader)
      assert.is_true(status.last_index - status.first_index < 1500)
    end)
    assert.is_true(world:status(leader).last_index - first_index > 5000)
    assert.equal(0, world:stats().snapshots.installed)
    world:stop_load()
    assert.is_true(run(world, 10000, function()
      return world:status(far).last_applied == world:status(leader).last_applied
    end))
    assert.equal(1, world:stats().snapshots.installed)
  end)

  it("catches up when the leader changes during the snapshot transfer #long", function()
    local world <close>, leader, far = busy_world(2)
    local third <const> = 6 - leader - far
    run(world, 150)
    world:hold(leader, far, "install") -- the remaining pieces do not arrive
    run(world, 250)
    assert.equal(0, world:stats().snapshots.installed)
    world:crash(leader)
    world:net(FAR, third, far)
    world:net(FAR, far, third)
    assert(run(world, 5000, function() return world:leader() == third end))
    assert_catches_up(world, third, far, 5000)
    run(world, 2000)
    assert_catches_up(world, third, far, 50)
  end)
end)
