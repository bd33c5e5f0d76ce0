-- Tests that the use of the disk follows the state when the state shrinks or changes its kind.
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

describe("a node whose state changes much", function()
  local world

  local function open(space, threshold)
    world = sim.world { nodes = 1, seed = 1, segment_bytes = 65536, snapshot_threshold = threshold or 1000000,
      snapshot_threshold_bytes = 100000, snapshot_tail = 0 }
    world:set_free_space(1, space)
    assert(world:run(5000, function() return world:leader() ~= nil end))
  end
  after_each(function() world:close() end)

  local function ask(request)
    local outcome <const> = sim_worlds.ask(world, 1, request)
    assert.is_true(outcome.ok, outcome.err_code)
  end

  local function fill(keys, value)
    for number = 1, keys do ask { op = "put", key = "k" .. number, value = value } end
  end

  local function delete(count)
    local keys <const> = {}
    for number = 1, count do keys[number] = "k" .. number end
    ask { op = "mdelete", keys = keys }
  end

  local function bytes_in(folder)
    local sum = 0
    for name, bytes in pairs(world:files(1)) do
      if name:find(folder, 1, true) == 1 then sum = sum + bytes end
    end
    return sum
  end

  it("accepts a second import after the first one was deleted right after a snapshot", function()
    open(4000000)
    fill(11, ("x"):rep(10000))
    assert(world:run(2000))
    assert.equal(1, world:stats().snapshots.taken)
    delete(11)
    ask { op = "put", key = "version", value = "2" }
    fill(50, ("x"):rep(10000))
  end)

  it("does not expect the escapes of deleted values in its next snapshot", function()
    open(3000000)
    fill(11, ("\0"):rep(10000))
    assert(world:run(2000))
    fill(60, ("x"):rep(10000))
  end)

  it("keeps space for the escapes of new values", function()
    open(1500000)
    fill(11, ("x"):rep(10000))
    for _ = 1, 30 do fill(8, ("\0"):rep(10000)) end
  end)

  it("takes a snapshot of a large state before many small entries need much memory", function()
    open(nil, 1000)
    fill(1, ("x"):rep(200000))
    assert(world:run(2000))
    for _ = 1, 1500 do ask { op = "put", key = "n", value = "" } end
    assert.equal(1, world:stats().snapshots.taken)
    for _ = 1, 100 do ask { op = "put", key = "n", value = "" } end
    assert(world:run(2000))
    assert.equal(2, world:stats().snapshots.taken)
  end)

  it("gives the space of deleted keys back without further writes", function()
    open(nil)
    fill(100, ("x"):rep(10000))
    assert(world:run(2000))
    assert.is_true(bytes_in "snap/" > 500000)
    delete(99)
    assert(world:run(2000))
    assert.is_true(bytes_in "snap/" < 20000) -- one value, and the record of the deletions
    assert.is_true(bytes_in "wal/" <= 4 * 65536)
  end)
end)
