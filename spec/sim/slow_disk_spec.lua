-- Tests whole servers whose disks need a long time for each sync. As in production, a segment has 256 pieces.
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local SEGMENT_BYTES <const> = 1 << 20
local VALUE <const> = ("v"):rep(SEGMENT_BYTES // 64)

local function slow_world(sync_ms, options)
  local config <const> = {
    nodes = 1, seed = 1, segment_bytes = SEGMENT_BYTES, spare_piece_bytes = SEGMENT_BYTES // 256, byte_ns = 0,
    snapshot_threshold = 0,
  }
  for name, value in pairs(options or {}) do config[name] = value end
  local world <const> = sim.world(config)
  sim_worlds.await_start(world)
  assert(world:run(1000))
  for node = 1, config.nodes do world:sync_latency(node, sync_ms) end
  return world
end

-- Writes values one after the other. Returns the longest time that a write has taken.
local function import(world, count, value)
  local longest_ms = 0
  for number = 1, count do
    local start_ms <const> = world:now()
    assert.is_true(sim_worlds.ask(world, world:leader(), { op = "put", key = "k" .. number, value = value }, 5000).ok)
    longest_ms = math.max(longest_ms, world:now() - start_ms)
  end
  return longest_ms
end

local function smallest_segment(world)
  local smallest = math.huge
  for path, bytes in pairs(world:files(1)) do
    if path:find "^wal/" and not path:find "fill" then smallest = math.min(smallest, bytes) end
  end
  return smallest
end

for _, sync_ms in ipairs { 30, 100 } do
  describe(("a disk that needs %d ms per sync"):format(sync_ms), function()
    it("has each segment ready in time, so that a write waits only for its own syncs", function()
      local world <close> = slow_world(sync_ms)
      local longest_ms <const> = import(world, 250, VALUE)
      assert.is_true(longest_ms < 2 * sync_ms + 10, longest_ms .. " ms")
      assert.equal(SEGMENT_BYTES, smallest_segment(world))
    end)

    it("writes a snapshot of 32 pieces with a few syncs", function()
      local world <close> = slow_world(sync_ms, {
        snapshot_threshold = 1000, snapshot_threshold_bytes = 8 << 20, install_bytes = 1 << 18,
        segment_bytes = 16 << 20, spare_piece_bytes = 1 << 18,
      })
      import(world, 16, VALUE:rep(32))
      assert(world:run(10 * sync_ms + 100))
      assert.is_true(world:status(1).snapshot_index > 16)
    end)
  end)
end

describe("a disk that needs 400 ms per sync", function()
  it("gets smaller segments if writes wait for them", function()
    local world <close> = slow_world(400)
    local longest_ms <const> = import(world, 16, VALUE:rep(16))
    assert.is_true(longest_ms < 3500, longest_ms .. " ms")
    assert.is_true(smallest_segment(world) < SEGMENT_BYTES)
  end)

  it("does not keep the other members from electing a new leader", function()
    local world <close> = slow_world(400, { nodes = 3 })
    world:crash((world:leader()))
    assert.is_true(world:run(10000, function() return world:leader() end))
    assert.is_truthy(world:leader())
  end)
end)

describe("a disk that needs several seconds to make space for one large write", function()
  it("does not count as hung while it makes progress", function()
    local world <close> = slow_world(0, { nodes = 3, segment_bytes = 1 << 16, spare_piece_bytes = 512 })
    local leader <const> = world:leader()
    world:sync_latency(leader, 100)
    world:expect "no_election"
    local start_ms <const> = world:now()
    sim_worlds.ask(world, leader, { op = "put", key = "k", value = VALUE:rep(60) }, 10000)
    assert.is_true(world:now() - start_ms > 3200, world:now() - start_ms .. " ms")
    assert(world:run(1000))
    assert.equal(leader, world:leader())
  end)
end)
