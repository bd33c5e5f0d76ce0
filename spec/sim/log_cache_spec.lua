-- Tests which log entries a node keeps in memory when its cache could hold the whole log.
local log = require "kvserver.log"
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local VALUE <const> = ("v"):rep(1 << 18)
local FEW <const>, MANY <const> = 8, 24 -- numbers of values: each node keeps the newest 4 MiB of its log

-- Returns a world, its leader, and a member that is down and has missed `count` writes.
local function with_lagging_member(count)
  local world <const> = sim.world {
    nodes = 3, seed = 1, byte_ns = 0, segment_bytes = 1 << 20, cache_bytes = 64 << 20, snapshot_threshold = 0,
  }
  local leader <const> = sim_worlds.await_start(world)
  local lagging <const> = sim_worlds.other_than(world, leader)
  world:kill(lagging)
  for _ = 1, count do assert(sim_worlds.ask(world, leader, { op = "put", key = "k", value = VALUE }).ok) end
  world:run(200)
  return world, leader, lagging
end

-- Restarts the lagging member. Returns how often `sender` reads from its disk until that member has caught up.
local function reads_to_catch_up(world, sender, lagging)
  -- Once per second, a node reads its files to check them. The member catches up between two checks.
  local before_check <const> = world:disk_calls(sender, "read")
  assert(world:run(2000, function() return world:disk_calls(sender, "read") > before_check end))
  local reads <const>, last_index <const> = world:disk_calls(sender, "read"), world:status(sender).last_index
  assert(world:restart(lagging))
  assert.is_true(world:run(900, function() return (world:status(lagging).last_applied or 0) >= last_index end))
  assert.is_nil(world:violation())
  return world:disk_calls(sender, "read") - reads
end

describe("the cache of the log", function()
  setup(function() log.configure("none", "logfmt") end)
  teardown(function() log.configure("error", "logfmt") end)

  it("keeps on the leader all entries that a member lacks", function()
    local world <close>, leader, lagging = with_lagging_member(MANY)
    assert.equal(0, reads_to_catch_up(world, leader, lagging))
  end)

  it("keeps the newest applied entries on a follower, which sends them when it becomes the leader", function()
    local world <close>, leader, lagging = with_lagging_member(FEW)
    world:kill(leader)
    assert.equal(0, reads_to_catch_up(world, sim_worlds.other_than(world, lagging), lagging))
  end)

  it("frees older applied entries on a follower, which reads them from the disk when it becomes the leader", function()
    local world <close>, leader, lagging = with_lagging_member(MANY)
    world:kill(leader)
    assert.is_true(reads_to_catch_up(world, sim_worlds.other_than(world, lagging), lagging) > 0)
  end)
end)
