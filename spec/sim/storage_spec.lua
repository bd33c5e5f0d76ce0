-- Tests nodes with the real log and the real snapshot files on simulated disks: crashes, power cuts, disk faults and
-- recovery.
local effort = require "spec.support.effort"
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local WRITES <const> = 40

local function await_leader(world)
  local elected, violation = world:run(8000, function() return world:leader() ~= nil end)
  assert(elected, violation or "no leader was elected within 8 s")
  return world:leader()
end

-- Returns the outcome of an operation at a node, or nil if the node fails first.
local function result(world, node, request)
  local outcome <const> = sim_worlds.send(world, node, request)
  assert.is_not_nil(world:run(10000, function() return outcome() ~= nil or world:state(node) == "failed" end))
  return outcome()
end

local function put(world, node, key, value)
  return result(world, node, { op = "put", key = key, value = value })
end

local function get(world, node, key)
  return result(world, node, { op = "get", key = key })
end

-- Returns a world with one node. Its segments and thresholds are small, so a few writes cause all kinds of disk calls.
local function small_world(seed, snapshot_threshold)
  return sim.world { nodes = 1, seed = seed, segment_bytes = 4096, cache_bytes = 512, snapshot_tail = 2,
    snapshot_threshold = snapshot_threshold or 8, options = { election_ms = "60-100", heartbeat_ms = 20 } }
end

-- Writes values one after the other until the node fails. Returns two tables: the last acknowledged value of each key,
-- and the last requested value of each key.
local function workload(world, node)
  local acked, asked = {}, {}
  for i = 1, WRITES do
    local key = "k" .. i % 5
    asked[key] = tostring(i):rep(i % 7 * 40 + 1)
    local outcome = put(world, node, key, asked[key])
    if outcome and outcome.ok then acked[key] = asked[key] end
    if world:state(node) == "failed" and i > 3 then break end
  end
  return acked, asked
end

local function assert_kept(world, node, acked, asked, what)
  for key, value in pairs(asked) do
    local found = get(world, node, key)
    assert.is_true(found.ok or found.err_code == "not_found", what)
    assert.is_true(found.value == acked[key] or found.value == value, what)
  end
end

describe("a node on a simulated disk", function()
  it("keeps all writes after a kill", function()
    local world <close> = sim.world { nodes = 1, seed = 3, sync_us = 1000000 }
    await_leader(world)
    assert(world:run(5000, function() return world:status(1).commit_index == 2 end))
    sim_worlds.send(world, 1, { op = "put", key = "a", value = "1" })
    world:run(2)
    local last = world:status(1).last_index
    world:kill(1, "done")
    world:restart(1)
    assert.equal(last, world:status(1).last_index)
  end)

  it("loses no acknowledged write when it is killed or loses power during a disk write", function()
    for seed = 1, effort.choose(8, 40) do
      local world <close> = small_world(seed)
      await_leader(world)
      local acked, asked = {}, {}
      for i = 1, 12 do
        asked.a = tostring(i)
        world:slow_disk(1, 20)
        local outcome = sim_worlds.send(world, 1, { op = "put", key = "a", value = asked.a })
        assert(world:run(world:random(30)))
        if (outcome() or {}).ok then acked.a = asked.a end
        local go_down = world:random(2) == 1 and world.kill or world.crash
        go_down(world, 1, "cut_short")
        assert.is_true(world:restart(1), world:violation())
        await_leader(world)
        local found = get(world, 1, "a").value
        assert.is_true(found == acked.a or found == asked.a)
        acked.a = found
      end
    end
  end)

  it("keeps its data when the power fails at any disk call while it starts", function()
    local world <close> = small_world(1)
    await_leader(world)
    local acked, asked = workload(world, 1)
    for calls = 0, 60 do
      world:crash(1, "cut_short")
      assert.is_true(world:cut_start(1, calls))
      assert.is_nil(world:violation())
      assert.is_true(world:restart(1))
    end
    await_leader(world)
    assert_kept(world, 1, acked, asked)
  end)

  it("keeps its data when any disk call fails while it starts, and can start again after the fault", function()
    local world <close> = small_world(2)
    await_leader(world)
    local acked, asked = workload(world, 1)
    local refused = 0
    for after = 0, 60 do
      world:kill(1)
      assert.is_true(world:fail_disk(1, { after = after, once = after % 2 == 0 }))
      if not world:restart(1) then refused = refused + 1 end
      assert.is_nil(world:violation())
      world:kill(1)
      assert.is_true(world:restart(1))
    end
    assert.is_true(refused > 20)
    await_leader(world)
    assert_kept(world, 1, acked, asked)
  end)

  it("is not taken for an older copy if a sync has failed at a start, and the next start has no free space", function()
    for after = 0, 5 do
      local world <close> = sim.world { nodes = 3, seed = after + 1, down = true }
      for node = 1, 3 do assert(world:copy_on_write(node) and world:restart(node)) end
      local leader <const> = await_leader(world)
      local node <const> = leader % 3 + 1
      assert.is_true(put(world, leader, "k", "v").ok)
      world:kill(node)
      assert.is_true(world:fail_disk(node, { call = "sync", after = after, once = true }))
      world:restart(node)
      world:kill(node)
      world:set_free_space(node, 0)
      world:restart(node)
      world:run(1000)
      world:crash(node)
      world:set_free_space(node, nil)
      assert.is_true(world:restart(node))
      world:run(1000)
      assert.same({}, { world:violation(), world:status(node).failed or nil })
    end
  end)

  for what, fault in pairs {
    ["every disk call from the k-th on"] = {}, ["one disk call"] = { once = true }, ["every sync from the k-th on"] =
      { call = "sync" }, ["one sync of a directory"] = { call = "sync_directory", once = true },
    ["one read"] = { call = "read", once = true },
  } do
    it(("loses no acknowledged write when %s fails"):format(what) .. effort.long_if(not fault.call), function()
      local after, struck, stopped = 0, true, 0
      while struck do
        local world <close> = small_world(after + 1)
        fault.after = after
        await_leader(world)
        world:fail_disk(1, fault)
        local calls = world:disk_calls(1, fault.call)
        local acked, asked = workload(world, 1)
        struck = world:disk_calls(1, fault.call) - calls > after
        local before = world:stats().faults.restart
        if world:status(1).failed then stopped = stopped + 1 end
        local go_down = after % 2 == 0 and world.kill or world.crash
        assert.is_true(go_down(world, 1, "cut_short"))
        assert.is_true(world:restart(1), world:violation())
        assert.equal(before + 1, world:stats().faults.restart)
        await_leader(world)
        assert_kept(world, 1, acked, asked, ("a write was lost after a fault at disk call %d"):format(after))
        after = after + 1
      end
      assert.is_true(stopped > 0)
    end)
  end

  it("accepts writes again without a restart, whichever disk write fails with disk_full #long", function()
    local refused = 0
    for _, threshold in ipairs { 8, 0 } do -- without snapshots, the log cannot reuse segments, and needs new ones
      local struck, after = true, 0
      while struck do
        local world <close> = small_world(1, threshold) -- with one seed, each of the writes fails in one run
        await_leader(world)
        world:fail_disk(1, { call = "write", after = after, status = "disk_full", once = true })
        local calls = world:disk_calls(1, "write")
        for i = 1, WRITES do
          local outcome = put(world, 1, "k" .. i % 5, tostring(i):rep(i % 7 * 40 + 1)) or {}
          if outcome.err_code == "disk_full" then refused = refused + 1 end
          if not outcome.ok and not world:status(1).failed then
            world:run(500) -- the node checks for space periodically
            assert.is_true(put(world, 1, "k" .. i % 5, "again").ok)
          end
        end
        assert.is_nil(world:violation())
        struck = world:disk_calls(1, "write") - calls > after
        after = after + 1
      end
    end
    assert.is_true(refused > 0)
  end)

  it("rejects writes when the disk is full, even if a write already waits for a new log segment", function()
    for seed = 1, effort.choose(10, 50) do
      local world <close> = sim.world { nodes = 1, seed = seed, segment_bytes = 4096 }
      await_leader(world)
      world:set_free_space(1, 0)
      local err_code, i = nil, 0
      while not err_code do
        i = i + 1
        err_code = put(world, 1, "k" .. i, ("x"):rep(2500)).err_code
      end
      assert.equal("disk_full", err_code, seed)
    end
  end)
end)

describe("a cluster on simulated disks", function()
  local function small_cluster(seed)
    return sim.world { nodes = 3, seed = seed, segment_bytes = 8192, cache_bytes = 1024, snapshot_threshold = 20,
      snapshot_tail = 4, install_bytes = 256, install_window = 256 }
  end

  local await_start <const>, other_than <const> = sim_worlds.await_start, sim_worlds.other_than

  local function write(world, first, last, filling)
    for i = first, last do
      assert.is_true(put(world, await_leader(world), "k" .. i % 7, i .. (filling or "")).ok)
    end
  end

  -- Retries the read, because the node might not know its leader yet.
  local function read(world, node, key)
    local outcome
    repeat
      outcome = get(world, node, key)
      world:run(50)
    until outcome.ok
    return outcome.value
  end

  it("keeps its logs short, and sends a snapshot to a member that was down for many writes", function()
    local world <close> = small_cluster(1)
    local follower = other_than(world, await_start(world))
    world:crash(follower)
    write(world, 1, 150)
    assert(world:run(1000, function() return world:status(world:leader()).first_index > 100 end))
    world:restart(follower)
    assert(world:run(5000, function()
      return world:status(follower).last_applied == world:status(world:leader()).last_applied
    end))
    assert.is_true(world:stats().snapshots.installed >= 1)
    assert.equal(world:status(world:leader()).state_digest, world:status(follower).state_digest)
    assert.equal("150", read(world, follower, "k3"))
    world:kill(follower)
    world:restart(follower)
    world:run(500)
    assert.equal("150", read(world, follower, "k3"))
  end)

  it("resumes an interrupted snapshot transfer under a different leader", function()
    for seed = 1, 20 do
      local world <close> = small_cluster(seed)
      local leader = await_start(world)
      local follower = other_than(world, leader)
      world:crash(follower)
      write(world, 1, 30, (" "):rep(2000))
      world:run(500)
      world:restart(follower)
      world:run(50 + world:random(800)) -- a lost piece is sent again after 600 ms
      world:transfer(leader, other_than(world, follower))
      assert(world:run(10000, function()
        local applied = world:leader() and world:status(world:leader()).last_applied
        return applied ~= nil and world:status(follower).last_applied == applied
      end))
      assert.is_nil(world:violation())
      if world:stats().snapshots.resumed > 0 then return end
    end
    error("in 20 runs, no new leader resumed the interrupted transfer")
  end)

  it("loses no write when the power is cut while snapshots are written, sent and installed", function()
    for seed = 1, effort.choose(3, 15) do
      local world <close> = small_cluster(seed)
      await_start(world)
      for round = 1, 12 do
        local node = world:random(3)
        local go_down = world:random(3) == 1 and world.kill or world.crash
        go_down(world, node, "cut_short")
        write(world, 12 * round, 12 * round + 11)
        for _ = 1, world:random(3) - 1 do world:cut_start(node, world:random(40)) end
        assert.is_true(world:restart(node), world:violation())
        assert(world:run(world:random(200)))
      end
      assert(world:run(5000))
      assert.is_true(world:stats().snapshots.taken > 5)
      assert.equal("155", read(world, world:random(3), "k1"))
    end
  end)

  it("accepts writes while one disk is full, and recovers after all disks were full", function()
    local world <close> = small_cluster(2)
    local leader = await_start(world)
    local follower = other_than(world, leader)
    world:set_free_space(follower, 0)
    write(world, 1, 200)
    assert.is_true(world:status(follower).disk_full)
    for node = 1, 3 do world:set_free_space(node, 0) end
    local refused = false
    for i = 1, 300 do
      local outcome = put(world, await_leader(world), "k" .. i % 7, ("x"):rep(200)) or {}
      refused = refused or outcome.err_code == "disk_full"
      if refused then break end
    end
    assert.is_true(refused)
    assert.is_true(get(world, await_leader(world), "k1").ok)
    world:run(2000)
    for node = 1, 3 do world:set_free_space(node) end
    world:run(2000)
    write(world, 1, 20)
    assert(world:run(5000, function()
      return world:status(follower).last_applied == world:status(world:leader()).last_applied
    end))
  end)

  it("never accepts entries that no node has written, even if bits on a disk are flipped #long", function()
    local found, harmless = 0, 0
    for seed = 1, 40 do
      local world <close> = small_cluster(seed)
      local leader = await_start(world)
      write(world, 1, 40)
      world:transfer(leader, other_than(world, leader)) -- now the leader is not the node that founded the cluster
      world:run(1000)
      local victim = other_than(world, await_leader(world))
      world:kill(victim)
      assert.is_true(world:rot(victim))
      if world:stats().faults.rot_found > 0 then found = found + 1 else harmless = harmless + 1 end
      assert(world:run(5000, function() return world:status(victim).votes end))
      assert.equal("40", read(world, victim, "k5"))
      assert.is_nil(world:violation())
    end
    assert.is_true(found > 5 and harmless > 5)
  end)
end)
