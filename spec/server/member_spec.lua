-- Tests members that restart without their data, or with an older copy of their data.
local directory = require "spec.support.directory"
local nodes = require "spec.support.nodes"
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"
local steady_cluster = require "spec.support.steady_cluster"
local task = require "kvserver.task"
local wait_until = require "spec.support.wait_until"

local CATCH_UP_MS <const> = 30000

describe("a member that restarts with empty memory and the same seed", function()
  it("receives the lost entries again, because the leader treats it as a new member", function()
    local c <close> = nodes.cluster { seed = 1 }
    local leader, others = c:wait_leader()
    local client = c:client(leader)
    for i = 1, 5 do assert(client:put("k" .. i, "v")) end
    local index = c.servers[leader]:status().last_applied
    local follower = others[1]
    c:wait_applied(follower, index)
    c:crash(follower)
    c:start(follower)
    assert.is_true(task.wait_until(function()
      local status = c.servers[follower]:status()
      return not status.not_ready and status.last_applied >= index
    end, CATCH_UP_MS) or false)
  end)
end)

describe("a member that has lost FORMAT", function()
  it("rewrites it with its fixed leader, and logs this", function()
    local world <close> = sim.world { nodes = 1, seed = 1, options = { fixed_leader = "n1" } }
    sim_worlds.await_start(world)
    world:run(2000)
    assert.is_true(world:damage(1, "FORMAT", "remove"))
    world:run(2000)
    assert.matches("level=warn module=server event=format_repaired", world:log(1))
    world:crash(1)
    assert.is_true(world:restart(1))
  end)

  it("logs the error, and tries again, if it cannot rewrite the file", function()
    local world <close> = sim.world { nodes = 1, seed = 1 }
    sim_worlds.await_start(world)
    world:run(2000)
    assert.is_true(world:damage(1, "FORMAT", "remove"))
    world:fail_disk(1, { call = "rename", once = true })
    world:run(3000)
    assert.matches("event=format_not_repaired", world:log(1))
    world:crash(1)
    assert.is_true(world:restart(1))
  end)
end)

describe("a member that starts with an older copy of its data directory", function()
  it("stops, and logs the error, if it cannot reset its start count", function()
    local world <close> = sim.world { nodes = 3, seed = 1 }
    local member <const> = sim_worlds.other_than(world, sim_worlds.await_start(world))
    for restarts = 0, 10 do
      world:crash(member)
      if world:use_copy(member) then break end
      assert(restarts < 10, "the simulator has made no copy")
      world:restart(member)
      world:run(500)
    end
    assert.is_true(world:restart(member))
    world:fail_disk(member, { call = "rename" })
    assert.is_true(world:run(2000, function() return world:state(member) ~= "up" end))
    assert.matches("is an older copy", world:log(member))
    assert.matches("event=format_not_written why=[^\n]*FORMAT", world:log(member))
  end)

  it("exits with 4 and a message that says what to do, and works again with an empty directory #long", function()
    local dir <close> = directory.new()
    local c <close> = steady_cluster { size = 3, data = dir.path .. "/data" } -- a new leader would not notice the copy
    local n3 <const> = c.data .. "/n3"
    local function write(key)
      local writer <close> = c:client((c:wait_leader()), { client_id = key, retry_ms = CATCH_UP_MS })
      local response <const> = writer:put(key, "v")
      assert.is_true(response.ok, response.err_msg)
    end
    write "a"
    c:stop "n3"
    assert(os.execute(("cp -r %s %s.old"):format(n3, n3)))
    c:restart "n3"
    wait_until(function() return c:client("n3"):readyz().ok end)
    write "b"
    wait_until(function()
      local status <const> = c:status((c:wait_leader()))
      return status and status.peers.n3 and status.peers.n3.match_index == status.last_index
    end)
    c:stop "n3"
    assert(os.execute(("rm -r %s && mv %s.old %s"):format(n3, n3, n3)))
    local function assert_refused()
      c:spawn "n3"
      local ended <const> = assert(c.processes.n3:wait(CATCH_UP_MS))
      assert.equal(4, ended.code)
      assert.matches("is an older copy, or has lost data: .*; keep the data directory", ended.stderr)
      assert.matches("%-%-restore.*Only if the cluster accepts writes without this node, move", ended.stderr)
      c.processes.n3 = nil
    end
    local format <const> = dir:read("data/n3/FORMAT"):gsub(',"check":"%x+"', "") -- the count is changed below
    assert_refused()
    -- A refused node resets its start count to 0 (datadir_reset_starts).
    assert.matches('"starts":0', dir:read "data/n3/FORMAT", 1, true)
    -- If the node crashes before this reset, the copy has the same start count as the original. So its next start has a
    -- higher count. The other members then recognize the copy only by its missing entries.
    dir:write("data/n3/FORMAT", (format:gsub('"starts":1', '"starts":2')))
    for _ = 1, 3 do assert_refused() end -- each further start must be refused, too
    c:wipe "n3"
    c:restart "n3"
    wait_until(function() return c:client("n3"):readyz().ok end)
    assert.equal("v", c:client("n3"):get("b").value)
  end)
end)
