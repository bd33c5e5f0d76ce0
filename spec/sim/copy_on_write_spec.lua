-- Tests nodes on copy-on-write disks, such as btrfs and ZFS, that other programs have filled.
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

describe("a node on a full copy-on-write disk", function()
  local VALUE <const> = ("x"):rep(3000)

  local function await_leader(world)
    assert(world:run(5000, function() return world:leader() ~= nil end))
    assert(world:run(1000))
  end

  local function world_of(nodes, seed)
    local world <const> = sim.world { nodes = nodes, seed = seed, down = true, segment_bytes = 1 << 19 }
    for node = 1, nodes do
      assert(world:copy_on_write(node))
      assert(world:restart(node))
    end
    await_leader(world)
    return world
  end

  local function result(world, request)
    return sim_worlds.ask(world, assert(world:leader()), request)
  end

  local function put(world, value)
    local response <const> = result(world, { op = "put", key = "k", value = value })
    return response.ok and "ok" or response.err_code
  end

  local function get(world)
    return result(world, { op = "get", key = "k" }).value
  end

  -- Fills the disks, and writes until a write is refused. Returns the last acknowledged value.
  local function write_until_refused(world, nodes)
    local acknowledged = "first"
    assert.equal("ok", put(world, acknowledged))
    for node = 1, nodes do world:set_free_space(node, 0) end
    for number = 1, 5 do
      local status = put(world, number .. VALUE)
      if status == "no_leader" and nodes > 1 then -- the leader hands over before the others find their disks full
        await_leader(world)
        status = put(world, number .. VALUE)
      end
      if status == "disk_full" then return acknowledged end
      assert.equal("ok", status)
      acknowledged = number .. VALUE
    end
    error "no write was refused"
  end

  it("refuses writes, answers reads, and continues once there is space", function()
    for seed = 1, 4 do
      local world <close> = world_of(1, seed)
      local acknowledged <const> = write_until_refused(world, 1)
      assert.equal(acknowledged, get(world))
      world:set_free_space(1)
      assert(world:run(1000))
      assert.equal(acknowledged, get(world))
      assert.equal("ok", put(world, "later"))
    end
  end)

  it("starts again and answers reads", function()
    for _, nodes in ipairs { 1, 3 } do
      local world <close> = world_of(nodes, nodes)
      local acknowledged <const> = write_until_refused(world, nodes)
      for node = 1, nodes do
        world:kill(node)
        world:set_free_space(node, 0)
      end
      for node = 1, nodes do assert(world:restart(node)) end
      await_leader(world)
      assert.equal(acknowledged, get(world))
      assert.equal("disk_full", put(world, VALUE))
    end
  end)

  it("hands its leadership over, even if it cannot store the last write", function()
    for _, bytes in ipairs { 3000, 200000 } do
      local world <close> = world_of(3, 1)
      local full <const> = world:leader()
      world:set_free_space(full, 0)
      assert.is_number(sim_worlds.ask(world, full, { op = "put", key = "large", value = ("x"):rep(bytes) }).status)
      assert(world:run(5000, function() return (world:leader() or full) ~= full end))
      await_leader(world)
      assert.equal("ok", put(world, "later"))
      assert.equal("up", world:state(full))
    end
  end)
end)
