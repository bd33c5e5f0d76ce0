-- Tests the trace records and the list of leaders of a simulated world.
local json = require "kvserver.json"
local sim = require "kvserver.sim"

local KEPT <const> = 4096

local function busy_world()
  local world = sim.world { nodes = 3, seed = 11 }
  world:load { clients = 8 }
  return world
end

-- Reads all records so far, `size` at a time.
local function read(world, size)
  local list, number = {}, 0
  repeat
    local piece = world:trace_after(number, size)
    for _, record in ipairs(piece) do
      list[#list + 1] = record
      number = record.number
    end
  until #piece == 0
  return list
end

describe("the trace records of a simulated world", function()
  it("have the same text as the lines of the trace", function()
    local world <close> = busy_world()
    world:run(500)
    world:crash(2)
    local i, list = 0, read(world, 7)
    for line in world:trace(KEPT):gmatch("[^\n]+") do
      i = i + 1
      local record <const> = list[i]
      assert.equal(line, ("%6d.%06d %s"):format(record.at_us // 1000000, record.at_us % 1000000, record.text))
      assert.equal(i, record.number)
    end
    assert.equal(i, #list)
    local last <const> = list[#list]
    assert.same({ "crash", 2, nil, world:stats().events, 500000 },
      { last.kind, last.node, last.peer, last.event, last.at_us })
    assert.same(last, json.decode(json.encode(last)))
  end)

  it("contain the number of their event, which world:stop_at accepts", function()
    local world <close> = busy_world()
    world:run(500)
    local list <const> = read(world)
    local record <const> = list[#list // 2]
    local again <close> = busy_world()
    again:stop_at(record.event)
    assert.same({ false, "stopped" }, { again:run(500) })
    local before <const> = #read(again)
    assert.is_true(before < record.number)
    again:step()
    assert.is_true(#read(again) >= record.number)
    assert.same(record, again:trace_after(record.number - 1, 1)[1])
  end)

  it("can be read in parts; trace_after reports whether records were discarded between two parts", function()
    local world <close> = busy_world()
    world:run(300)
    local list, lost = world:trace_after(0)
    assert.is_false(lost)
    local last <const> = list[#list].number
    assert.same({ {}, false }, { world:trace_after(last) })
    world:run(10000)
    list, lost = world:trace_after(last)
    assert.is_true(lost)
    assert.equal(KEPT, #list)
    assert.same({ list[11] }, (world:trace_after(list[10].number, 1)))
    assert.is_false(select(2, world:trace_after(list[10].number, 1)))
  end)
end)

describe("the leaders of a simulated world", function()
  it("are listed with their terms and times", function()
    local world <close> = busy_world()
    for _ = 1, 4 do
      assert(world:run(5000, function() return world:leader() ~= nil end))
      local leader <const> = world:leader()
      world:run(200)
      world:crash(leader)
      world:run(100)
      world:restart(leader)
    end
    assert(world:run(5000, function() return world:leader() ~= nil end))
    local list <const> = world:leaders()
    assert.equal(world:stats().elections, #list)
    assert.is_true(#list >= 5)
    for i = 2, #list do
      assert.is_true(list[i].term > list[i - 1].term and list[i].at_ms > list[i - 1].at_ms)
    end
    local last <const> = list[#list]
    assert.same({ world:leader(), world:status(world:leader()).term }, { last.node, last.term })
    assert.is_true(last.at_ms <= world:now() and last.at_ms > world:now() - 1000)
  end)

  it("are listed only for the last 1000 elections #long", function()
    local world <close> = sim.world { nodes = 1, seed = 1, segment_bytes = 4096, snapshot_threshold = 1,
      snapshot_tail = 1 }
    for _ = 1, 1010 do
      assert(world:run(1000, function() return world:leader() ~= nil end))
      world:run(5) -- waits until the node's vote is on disk
      world:kill(1)
      world:restart(1)
    end
    local list <const> = world:leaders()
    assert.equal(1010, world:stats().elections)
    assert.equal(1000, #list)
    assert.equal(world:status(1).term, list[1000].term)
    for i = 2, 1000 do assert.is_true(list[i].term > list[i - 1].term) end
  end)
end)
