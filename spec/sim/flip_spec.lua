-- Tests the files of simulated nodes, and flipped bits in these files.
local log = require "kvserver.log"
local sim = require "kvserver.sim"

-- Returns a world with three nodes under load, one of which is down. Also returns the number of that node.
local function world_with_one_down(seed)
  local world = sim.world { nodes = 3, seed = seed, snapshot_threshold = 1000 }
  world:load { clients = 4 }
  world:run(4000)
  assert.is_true(world:kill(2))
  return world, 2
end

-- Flips a bit so that a node cannot start. Tries several seeds to find such a bit. Returns the world, the node, the
-- name of the damaged file, and the error message.
local function refused_world()
  for seed = 1, 100 do
    local world, node = world_with_one_down(seed)
    local name = world:flip(node, "^wal/%d")
    local ok, why = world:restart(node)
    if not ok then return world, node, name, why end
    world:close()
  end
  error "none of 100 flipped bits prevented the start of the node"
end

describe("the files of a simulated node", function()
  it("are listed with their sizes, without a disk call", function()
    local world <close>, node = world_with_one_down(1)
    for _, which in ipairs { 1, node } do
      local calls <const> = world:disk_calls(which)
      local files, bytes = world:files(which), 0
      local segments = 0
      for name, size in pairs(files) do
        bytes = bytes + size
        if name:find("^wal/%d+%.wal$") then segments = segments + 1 end
      end
      assert.is_true(segments >= 1)
      assert.equal(world:status(which).disk_bytes, bytes)
      assert.equal(calls, world:disk_calls(which))
    end
  end)
end)

describe("a flipped bit in a simulated file", function()
  setup(function() log.configure("none", "logfmt") end)
  teardown(function() log.configure("error", "logfmt") end)

  it("can be limited to files whose names match a pattern, and requires that the node is down", function()
    local world <close>, node = world_with_one_down(1)
    assert.is_nil(world:flip(1))
    assert.is_nil(world:flip(node, "^nothing/"))
    assert.equal(0, world:stats().faults.flip)
    assert.is_false((pcall(world.flip, world, node, "%")))
    local name, offset = world:flip(node, "^wal/0")
    assert.matches("^wal/0+%d+%.wal$", name)
    assert.is_true(offset < world:files(node)[name])
    assert.equal(1, world:stats().faults.flip)
    assert.is_false(world:status(node).up)
  end)

  it("can be in any file and at any offset", function()
    local function flips(seed)
      local world <close>, node = world_with_one_down(seed)
      local list = {}
      for i = 1, 40 do list[i] = ("%s %d"):format(world:flip(node)) end
      return list
    end
    local first <const> = flips(1)
    assert.same(first, flips(1))
    local names, places, places_count = {}, {}, 0
    for _, text in ipairs(first) do
      names[text:match("^%S+")] = true
      if not places[text] then places_count = places_count + 1 end
      places[text] = true
    end
    local world <close>, node = world_with_one_down(1)
    for name in pairs(world:files(node)) do assert.is_true(names[name], name) end
    assert.is_true(places_count > 30, places_count)
  end)

  it("can make every start of the node fail, with an error that names the file", function()
    local world <close>, node, name, why = refused_world()
    assert.matches("^refused: ", why)
    assert.is_truthy(why:find(name, 1, true), why)
    assert.is_nil(world:violation())
    assert.same({ false, why }, { world:restart(node) })
    assert.is_true(world:stats().faults.rot_found >= 2)
    assert.is_true(world:run(1000), "the other nodes must continue")
  end)

  it("no longer prevents the node from starting once the disk has been wiped", function()
    local world <close>, node = refused_world()
    assert.is_true(world:run(5000, function() return world:leader() ~= nil end))
    world:transfer(world:leader(), 4 - world:leader()) -- now the leader is not the node that founded the cluster
    world:run(1000)
    assert.is_true(world:wipe(node))
    assert.is_true(world:restart(node))
    world:stop_load()
    assert.is_true(world:run(10000, function()
      local leader <const> = world:leader()
      return leader and world:status(node).last_applied == world:status(leader).last_applied
    end))
  end)

  it("never causes a violation of the simulator's checks #long", function()
    for seed = 1, 30 do
      local world <close>, node = world_with_one_down(seed)
      for _ = 1, 3 do world:flip(node) end
      world:restart(node)
      assert(world:run(3000))
    end
  end)
end)

it("a simulated world refuses to restart a node that is running", function()
  local world <close> = sim.world { nodes = 3, seed = 1 }
  assert.same({ false, "refused: the node is already running" }, { world:restart(1) })
end)
