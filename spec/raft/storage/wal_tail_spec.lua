-- Tests the tail of a write-ahead log: the segments that a start skips, and that are read later.
local wal_world = require "spec.raft.storage.wal_world"

local COUNT <const> = 8

-- Returns a log with COUNT entries of term 1, each in its own segment.
local function filled()
  local world <const> = wal_world.new { seed = 1 }
  for _ = 1, COUNT do
    world:append { term = 1, commands = { ("v"):rep(3000) } }
    world:sync()
    world:settle()
  end
  return world
end

-- Records a snapshot of the whole log, and restarts before any segment is removed.
local function restart_at_snapshot(world)
  world:record_snapshot(world.now.last)
  world:sync()
  world:step()
  world:kill()
  world.options.skips_before = world.now.last
  assert(world:open())
end

describe("the tail of a write-ahead log", function()
  it("counts in the size of a range of entries once it is read", function()
    local world <close> = filled()
    local bytes <const> = world.w:bytes(1, COUNT)
    restart_at_snapshot(world)
    assert.equal(COUNT, world.w:first_index())
    world.w:read_tail()
    assert.equal(1, world.w:first_index())
    assert.equal(bytes, world.w:bytes(1, COUNT))
  end)

  it("is removed unread if later entries are removed", function()
    local world <close> = filled()
    restart_at_snapshot(world)
    world:truncate_prefix(COUNT)
    world:settle()
    world:kill()
    world.options.skips_before = nil
    assert(world:open())
    assert.equal(COUNT + 1, world.w:first_index())
  end)

  it("does not bring back entries that the snapshot of a leader has replaced", function()
    local world <close> = filled()
    world:reset(4, 2)
    world:append { term = 2, commands = { "5", "6", "7", "8", "9" } }
    restart_at_snapshot(world)
    world.w:read_tail()
    assert.equal(5, world.w:first_index())
    assert.equal(2, world.w:term_at(4))
  end)
end)
