local wal = require "native.wal"
local wal_bytes = require "spec.raft.storage.wal_bytes"
local wal_world = require "spec.raft.storage.wal_world"

describe("a write-ahead log with a flipped bit", function()
  -- Returns a log with two segments and a spare segment.
  local function small()
    local world = wal_world.new()
    repeat wal_bytes.jobs(world, 5) until #wal.scan(world.disk).segments == 2
    wal_bytes.jobs(world, 3)
    return world
  end

  -- Flips one bit in each byte of each file in turn, and opens the log after each flip. `models` is a list of the
  -- allowed states. Returns a table of counts:
  -- - `bytes`: all flips
  -- - `refused`: the flips after which the log was refused as corrupt
  -- - [i]: the flips after which the log opened with the state models[i]
  local function flip_all(world, models)
    local counts = { refused = 0, bytes = 0 }
    for _, name in ipairs(world.disk:list("wal")) do
      local file <const> = "wal/" .. name
      for offset = 0, #wal_bytes.read(world.disk, file) - 1 do
        local copy <close> = world.disk:clone()
        assert.is_true(copy:flip(file, offset, offset * 5 % 8))
        local found = wal_bytes.outcome(copy, nil, models, ("%s, byte %d"):format(file, offset)) or "refused"
        counts[found] = (counts[found] or 0) + 1
        counts.bytes = counts.bytes + 1
      end
    end
    return counts
  end

  it("is refused or loses only its last batch, and never returns a wrong value #long", function()
    local world <close> = small()
    world:kill()
    world.disk:open("wal/filling-99.tmp", "create"):close()
    wal_bytes.overwrite(world.disk, "wal/filling-99.tmp", 0, ("z"):rep(100))
    local states, batches = world.states, wal.scan(world.disk).batches
    local counts = flip_all(world, { states[#states], states[#states - 1] })
    assert.is_true(counts.bytes >= 3 * 4096)
    assert.is_true(counts.refused > 4096)
    -- A flipped bit in the last batch looks like a torn write, so the log opens without this batch. The padding after
    -- the batch is not checked.
    assert.equal(wal_bytes.BATCH_HEAD_BYTES + batches[#batches].bytes, counts[2])
  end)

  it("is either refused or opened without any loss after a clean shutdown #long", function()
    local world <close> = small()
    local states = world.states
    assert.is_true(world.w:seal())
    world.w = nil
    assert.equal("sealed", wal.scan(world.disk).verdict)
    local counts = flip_all(world, { states[#states] })
    assert.is_true(counts.bytes >= 3 * 4096)
    assert.is_true(counts.refused > 4096)
  end)
end)
