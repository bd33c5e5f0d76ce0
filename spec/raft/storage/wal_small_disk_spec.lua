-- Tests a log on a disk that is so small that its own files can hold the space for the next entries.
local disk = require "native.disk"
local log = require "kvserver.log"
local seeded = require "spec.support.seeded"
local wal = require "native.wal"
local wal_world = require "spec.raft.storage.wal_world"

local SEGMENT_BYTES <const> = 8192
local SMALLEST_BYTES <const> = 4096 -- of a segment
local RESERVE_BYTES <const> = 100000
local LOG_BYTES <const> = 50000 -- the disk has this much beside the reserve
local ENTRY_HEAD_BYTES <const> = 12
local ROUNDS <const> = 8

setup(function() log.configure("none", "logfmt") end)
teardown(function() log.configure("error", "logfmt") end)

local function plan(world, snapshot_bytes)
  world.w:plan_space(2 * RESERVE_BYTES + LOG_BYTES, RESERVE_BYTES, snapshot_bytes or RESERVE_BYTES // 2)
  world.w:reserve(RESERVE_BYTES)
end

local function small_world(seed)
  local simulated <const> = disk.simulate { seed = seed }
  simulated:set_capacity(RESERVE_BYTES + LOG_BYTES)
  local world <const> = wal_world.new { seed = seed, disk = simulated, segment_bytes = SEGMENT_BYTES }
  plan(world)
  world:settle()
  return world
end

local function cover(world)
  local last <const> = world.now.last
  if last > world.now.snapshot then world:record_snapshot(last) end
  world:sync()
  world:settle()
  if not world.failed then world:truncate_prefix(last) end
  world:settle()
end

-- Asks for space as a node does, with snapshots if the log wants them. Returns whether the log has the space.
local function make_room(world, bytes)
  for _ = 1, ROUNDS do
    if world.failed then return false end
    if world.w:space() >= bytes then return true end
    world.w:want_space(bytes)
    world.w:make_space()
    world:settle()
    if not world.failed and world.w:space() < bytes and world.w:is_short(world.now.last) then cover(world) end
  end
  return false
end

local function append(world, bytes)
  world:append { term = 1, commands = { ("x"):rep(bytes - ENTRY_HEAD_BYTES) } }
  world:sync()
end

local function write(world, bytes)
  if not make_room(world, bytes) then return false end
  append(world, bytes)
  world:settle()
  return world.acked == world.number
end

-- Leaves one segment of the usual size, and two such spares.
local function with_spares(seed)
  local world <const> = small_world(seed)
  for _ = 1, 4 do assert(write(world, 5000)) end
  cover(world)
  assert.same({ 1, 2 }, { #wal.scan(world.disk).segments, #wal.scan(world.disk).spares })
  return world
end

-- Leaves one segment with more than half of the log's space. No snapshot covers its entry.
local function with_large_segment(seed)
  local world <const> = small_world(seed)
  assert(write(world, 30000))
  assert.equal(1, #wal.scan(world.disk).segments)
  return world
end

-- Unlike `settle`, this function also returns if the jobs never end.
local function step_rounds(world)
  for _ = 1, ROUNDS do
    world:step()
    world:step_spare()
  end
end

local function files(world)
  local names <const> = world.disk:list "wal"
  table.sort(names)
  return names
end

describe("a write-ahead log on a small disk", function()
  it("removes the spares that hold the space for a larger one, without being full meanwhile", function()
    local world <close> = with_spares(1)
    local segments <const> = wal.scan(world.disk).segments
    world.w:want_space(38000)
    while world.w:step_spare() do assert.is_false(world.w:disk_full()) end
    assert.is_true(world.w:space() >= 38000)
    assert.same(segments, wal.scan(world.disk).segments)
    assert.is_true(world.disk:free_bytes() >= RESERVE_BYTES)
  end)

  it("removes only as many spares as necessary", function()
    local world <close> = with_spares(1)
    assert.is_true(make_room(world, 28000))
    assert.equal(2, #wal.scan(world.disk).spares)
  end)

  it("removes spares for a waiting batch that needs more than the reserve", function()
    local world <close> = with_spares(1)
    append(world, world.disk:free_bytes() + SEGMENT_BYTES)
    world:settle()
    assert.equal(world.number, world.acked)
  end)

  it("leaves a large segment that a snapshot covers, without being full meanwhile", function()
    local world <close> = with_large_segment(1)
    cover(world)
    world.w:want_space(30000)
    while world.w:step() or world.w:step_spare() do assert.is_false(world.w:full()) end
    assert.is_true(world.w:space() >= 30000)
  end)

  it("leaves a large segment that no snapshot covers, and asks for a snapshot", function()
    local world <close> = with_large_segment(1)
    world.w:want_space(30000)
    world:settle()
    assert.is_true(world.w:is_short(world.now.last))
    assert.equal(1, #world.w:read(1, 1))
    cover(world)
    assert.is_true(write(world, 30000))
  end)

  it("leaves its segment only after the entries that it has accepted for this segment", function()
    local world <close> = small_world(1)
    assert(make_room(world, 30000))
    assert(write(world, 10000))
    append(world, 100)
    append(world, 15000)
    world.w:want_space(30000)
    for _ = 1, ROUNDS do world:step_spare() end
    assert.is_false(world.w:spare_job())
    world:step()
    world:step()
    assert.same({ world.number, 1 }, { world.acked, #wal.scan(world.disk).segments })
    world:step()
    assert.equal(2, #wal.scan(world.disk).segments)
  end)

  it("makes a spare for a batch that outgrows the segment which it is about to leave", function()
    local world <close> = small_world(1)
    assert(make_room(world, 30000))
    assert(write(world, 10000))
    append(world, 100)
    append(world, 25000)
    world.w:want_space(30000)
    for _ = 1, ROUNDS do world:step_spare() end
    step_rounds(world)
    assert.equal(world.number, world.acked)
  end)

  it("takes the space for a waiting batch from the reserve, because no snapshot can be recorded before it", function()
    local world <close> = with_large_segment(1)
    append(world, 30000)
    step_rounds(world)
    assert.equal(world.number, world.acked)
  end)

  it("stays in its only segment while no entries need more space", function()
    local world <close> = small_world(1)
    assert(make_room(world, 44000))
    world.disk:set_capacity(RESERVE_BYTES + LOG_BYTES - 2000)
    assert(write(world, 10000))
    assert.equal(1, #wal.scan(world.disk).segments)
    assert.is_true(world.w:space() >= 30000)
  end)

  it("is not full if its only segment has taken all its space", function()
    local world <close> = small_world(1)
    assert(make_room(world, 44000))
    world.disk:set_capacity(RESERVE_BYTES + LOG_BYTES - 2000)
    assert(write(world, 44000))
    cover(world)
    assert.is_false(world.w:full()) -- a leader whose log is full would not ask for space
    assert.is_true(write(world, 20000))
  end)

  it("keeps its files if the entries would not fit anyway", function()
    local world <close> = with_large_segment(1)
    local before <const> = files(world)
    assert.is_false(make_room(world, LOG_BYTES - SMALLEST_BYTES))
    assert.is_true(world.w:full())
    assert.same(before, files(world))
  end)

  it("keeps its segment if the next snapshot would not fit", function()
    local world <close> = with_large_segment(1)
    for _ = 1, 2 do plan(world, 2 * RESERVE_BYTES) end
    world.w:reserve(4 * RESERVE_BYTES) -- an overfull disk keeps a quarter
    local before <const> = files(world)
    assert.is_false(make_room(world, 30000))
    assert.same(before, files(world))
  end)

  it("takes entries of any size that fits beside the smallest segment, in any order", seeded.run(function(random)
    local world <close> = small_world(random.int(1000))
    for step = 1, 150 do
      local bytes <const> = ENTRY_HEAD_BYTES + random.int(random.pick { 3000, 43000 })
      assert.is_true(write(world, bytes), ("%d bytes in step %d"):format(bytes, step))
      assert.is_true(world.disk:free_bytes() >= RESERVE_BYTES - SMALLEST_BYTES)
    end
  end))
end)

describe("a write-ahead log that gives up its spares and its segment", function()
  -- Calls `check` for each call to the disk, after a run in which that call has failed.
  local function with_each_fault(fault, check)
    local after, struck = 0, true
    while struck do
      local world <close> = with_large_segment(after)
      world.disk:fail { after = after, status = fault.status, once = fault.once }
      write(world, 30000)
      struck = world.disk:failed()
      world.disk:heal()
      check(world, "call " .. after)
      after = after + 1
    end
    assert.is_true(after > 30)
  end

  local function assert_goes_on(world, where)
    plan(world)
    assert.is_true(write(world, 30000), where)
    assert.same({ true }, { world:crash() }, where)
  end

  it("loses nothing and makes room later, if the power is cut at any call", function()
    with_each_fault({ status = "io" }, function(world, where)
      assert.same({ true }, { world:crash() }, where)
      assert_goes_on(world, where)
    end)
  end)

  it("loses nothing and makes room later, if it is killed at any call", function()
    with_each_fault({ status = "io" }, function(world, where)
      world:kill()
      assert.is_true(world:open(), where)
      assert.same({ true }, { world:adopt() }, where)
      assert_goes_on(world, where)
    end)
  end)

  it("continues, whichever call finds no space", function()
    with_each_fault({ status = "disk_full", once = true }, function(world, where)
      assert.is_nil(world.w:failure(), where)
      assert_goes_on(world, where)
    end)
  end)
end)
