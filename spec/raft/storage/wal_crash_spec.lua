local disk = require "native.disk"
local effort = require "spec.support.effort"
local wal = require "native.wal"
local wal_world = require "spec.raft.storage.wal_world"

-- Makes random writes, and cuts the power or kills the process at random moments. Checks the log after each power cut
-- and kill. The log is opened with the same seed each time, but its segments must still have different ids.
-- Returns the numbers of power cuts and kills.
local function run(seed, steps)
  local world <close> = wal_world.new { seed = seed }
  local cuts, kills = 0, 0
  for step = 1, steps do
    world:act()
    assert.is_nil(world.w:failure())
    local luck = world.random(40)
    if step % 10 == 0 then assert.is_true(wal_world.same(world.w, world.now)) end
    if luck == 1 then
      assert.same({ true }, { world:crash() }, ("seed %d, step %d"):format(seed, step))
      cuts = cuts + 1
    elseif luck == 2 then
      if world.w:job() and world.random(2) == 1 then world.w:run_job() end
      world:kill()
      assert.is_true(world:open())
      assert.same({ true }, { world:adopt() }, ("seed %d, step %d"):format(seed, step))
      kills = kills + 1
    end
  end
  return cuts, kills
end

-- Runs the workload on a disk on which `fault` occurs after `after` calls. Returns the wal_world, and whether the
-- fault has occurred.
local function interrupted(after, fault)
  local world = wal_world.new { seed = after }
  fault.after = after
  world.disk:fail(fault)
  world:workload()
  return world, world.disk:failed()
end

describe("a write-ahead log", function()
  it("has all synced writes after any crash, and no data that was never written", function()
    local seeds <const>, cuts, kills = effort.choose(30, 100), 0, 0
    for seed = 1, seeds do
      local more_cuts, more_kills = run(seed, 300)
      cuts, kills = cuts + more_cuts, kills + more_kills
    end
    assert.is_true(cuts > 5 * seeds and kills > 5 * seeds)
  end)

  it("completes the workload of the following specs if there are no faults", function()
    local world <close> = wal_world.new()
    world:workload()
    assert.is_nil(world.w:failure())
    assert.is_true(wal_world.same(world.w, world.now))
    assert.equal(world.number, world.acked)
    assert.is_true(world.number >= 8)
    assert.is_true(world.disk:calls("remove") + world.disk:calls("rename") > 5)
  end)

  it("recovers all synced writes after a power cut at any disk call", function()
    local after, struck = 0, true
    while struck do
      local world <close>, failed = interrupted(after, { status = "io" })
      assert.same({ true }, { world:crash(after) }, ("wrong state after a power cut at disk call %d"):format(after))
      -- The changes that recovery made must survive a power cut, too.
      local again = wal_world.copy(world.now)
      assert.same({ true }, { world:crash(after + 1) },
        ("wrong state after a second power cut, after disk call %d"):format(after))
      assert.is_true(wal_world.same(world.w, again))
      after, struck = after + 1, failed
    end
    assert.is_true(after > 50)
  end)

  it("recovers the same state after a power cut at any disk call of the recovery", function()
    local recoveries = 0
    for after = 0, 80, 4 do
      local world <close> = interrupted(after, { status = "io" })
      world:kill()
      world.disk:heal()
      world.disk:crash(after)
      local call, opened = 0, nil
      while not opened do
        local copy <close> = world.disk:clone()
        copy:fail { after = call, status = "io" }
        opened = wal_world.open(copy)
        if opened then opened:close() end
        copy:heal()
        copy:crash(call)
        local w <close> = assert(wal_world.open(copy))
        local ok = wal_world.same(w, world.durable)
        assert.is_true(ok or wal_world.same(w, world.under_way),
          ("wrong state after power cuts at disk call %d and at call %d of the recovery"):format(after, call))
        call, recoveries = call + 1, recoveries + 1
      end
    end
    assert.is_true(recoveries > 150)
  end)

  it("acknowledges no more writes after a fatal I/O error", function()
    local after, struck, terminal = 0, true, 0
    while struck do
      local world <close>, failed = interrupted(after, { status = "io", once = true })
      if world.failed then
        terminal = terminal + 1
        local acked = world.acked
        assert.same({ nil, "io" }, { world.w:sync(1000) })
        assert.same({ nil, "io" }, { world.w:append { { index = world.w:last_index() + 1, term = 9 } } })
        assert.same({ nil, "io" }, { world.w:save { term = 99 } })
        assert.is_nil(world.w:take_completed())
        assert.equal(acked, world.acked)
        assert.equal(0, world.w:space())
      end
      assert.same({ true }, { world:crash(after) }, ("wrong state after a power cut at disk call %d"):format(after))
      after, struck = after + 1, failed
    end
    assert.is_true(terminal > 50)
  end)

  it("opens with a state that survives a power cut, even after a failed sync", function()
    local after, struck = 0, true
    while struck do
      local world <close>, failed = interrupted(after, { call = "sync", status = "io", once = true })
      world:kill()
      world.disk:heal()
      assert.is_true(world:open())
      assert.is_true(world:adopt())
      assert.same({ true }, { world:crash(after) }, ("at sync %d"):format(after))
      after, struck = after + 1, failed
    end
  end)

  it("does not use a spare whose sync failed in 0.6.0, which left its name unchanged", function()
    for seed = 1, 8 do
      local world <close> = wal_world.new { seed = seed }
      world:settle()
      world:kill()
      world.disk:trace_start()
      world.disk:fail { call = "sync", status = "io", once = true }
      assert.is_falsy(world:open())
      local number <const> = assert(world.disk:trace():match "sync wal/spare%-(%d+)%.wal: io")
      assert(world.disk:rename(("wal/filling-%s.tmp"):format(number), ("wal/spare-%s.wal"):format(number)))
      assert.is_true(world:open())
      assert.is_true(world:adopt())
      assert.same({ true }, { world:crash(seed) })
    end
  end)

  it("does not reuse a segment whose sync failed in an earlier process", function()
    local d <close> = disk.simulate { seed = 1 }
    local w
    local function open()
      w = assert(wal.open(d, { segment_bytes = 65536, cache_bytes = 4096, seed = 1 }))
      w:make_space()
      repeat until not w:step_spare()
    end
    local function write(count)
      for index = w:last_index() + 1, w:last_index() + count do
        w:append { { index = index, term = 1, command = ("x"):rep(1000) } }
        w:sync(index)
        repeat until not (w:step() or w:step_spare())
      end
    end
    open()
    write(45)
    d:fail { call = "sync", after = 0, status = "io", once = true }
    write(1)
    assert.is_not_nil(w:failure())
    w:close()
    d:heal()
    d:set_capacity(d:used_bytes() + 150000) -- only a few segments fit, so the log must reuse them
    open()
    for _ = 1, 40 do
      write(10)
      w:record_snapshot(w:last_index(), 1)
      w:truncate_prefix(w:last_index())
    end
    write(5)
    local last <const> = w:last_index()
    w:close()
    d:crash(1)
    open()
    assert.equal(last, w:last_index())
    w:close()
  end)

  it("waits while the disk is full instead of failing, and continues once there is space", function()
    local after, struck, waited = 0, true, 0
    while struck do
      local world <close>, failed = interrupted(after, { call = "write", status = "disk_full", once = true })
      if world.w:disk_full() then
        waited = waited + 1
        world.w:make_space()
        world:settle()
      end
      if not world.failed then
        assert.equal(world.number, world.acked)
        assert.is_true(wal_world.same(world.w, world.now))
      end
      assert.same({ true }, { world:crash(after) }, ("at write %d"):format(after))
      after, struck = after + 1, failed
    end
    assert.is_true(waited > 1)
  end)

  it("writes into a reused segment only after the new name of its file is durable", function()
    local function write(world)
      world:append { term = 1, commands = { ("x"):rep(2500) } }
      world:sync()
    end
    for seed = 1, 20 do
      local world <close> = wal_world.new { seed = seed }
      world:settle()
      for _ = 1, 2 do
        write(world)
        world:settle()
      end
      world:record_snapshot(2)
      world:sync()
      world:step()
      world:truncate_prefix(2)
      assert.is_true(world.w:spare_job()) -- begins to reuse the first segment
      write(world)
      world:step()
      world:step_spare()
      write(world)
      assert.is_true(world.w:job()) -- writes into the reused first segment
      world.disk:fail { call = "rename", status = "io" }
      world.w:run_job()
      world:kill()
      assert.same({ true }, { world:crash(seed) }, ("seed %d"):format(seed))
    end
  end)

  it("syncs the directory before it writes into a segment that a killed process has renamed", function()
    for seed = 1, 20 do
      local world <close> = wal_world.new { seed = seed }
      world:settle()
      for _ = 1, 2 do
        world:append { term = 1, commands = { ("x"):rep(2500) } }
        world:sync()
        world:step()
      end
      world:settle()
      world:record_snapshot(2)
      world:sync()
      world:step()
      world:truncate_prefix(2)
      assert.is_true(world.w:spare_job())
      world.disk:fail { call = "sync_directory", status = "io" }
      world.w:run_spare_job() -- renames the segment; the process ends before the new name is durable
      world:kill()
      world.disk:heal()
      assert(world.disk:remove("wal/spare-2.wal")) -- makes the next start use the reused segment
      world.disk:fail { call = "rename", status = "io" }
      assert.is_nil(world:open()) -- the next process fails during its start
      assert.same({ true }, { world:crash(seed) }, ("seed %d"):format(seed))
    end
  end)

  it("grows by less than 1 KB each time the power fails soon after a start", function()
    for seed = 1, 20 do
      local world <close> = wal_world.new { seed = seed, segment_bytes = 65536 }
      for start = 1, 20 do
        world:append { term = start, commands = { "x" } }
        world:sync()
        world:settle()
        assert.same({ true }, { world:crash(seed * start) }, ("seed %d, start %d"):format(seed, start))
      end
      world:kill()
      assert.is_true(world:open())
      -- The log has its current segment, up to two spare segments, and less than 1 KB for each earlier start.
      assert.is_true(world.disk:used_bytes() < 3 * 65536 + 21 * 1024, ("seed %d"):format(seed))
    end
  end)

  it("makes its directory durable before it acknowledges the first write", function()
    for seed = 1, 20 do
      local world <close> = wal_world.new { seed = seed }
      world:save { term = 1, voted_for = 1 }
      world:sync()
      world:step()
      assert.equal(1, world.acked)
      assert.same({ true }, { world:crash(seed) }, ("seed %d"):format(seed))
    end
  end)
end)
