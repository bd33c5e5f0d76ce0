-- Tests a log whose disk refuses writes and syncs for lack of space, although the log has prepared its segments.
local disk = require "native.disk"
local wal_world = require "spec.raft.storage.wal_world"

local BALLAST_BYTES <const> = 131072
local RETRIES <const> = 8

local function copy_on_write_world(seed)
  local simulated <const> = disk.simulate { seed = seed }
  simulated:copy_on_write()
  local world <const> = wal_world.new { seed = seed, disk = simulated }
  world:settle()
  return world
end

-- Lets another program take all free space.
local function fill(world)
  world.disk:set_capacity(world.disk:used_bytes())
end

-- Runs the jobs of the log, and retries as the timer of a node does.
local function retry(world)
  for _ = 1, RETRIES do
    world:settle()
    world.w:make_space()
  end
  world:settle()
  assert.is_nil(world.w:failure())
end

local function write(world, bytes)
  world:append { term = 1, commands = { ("x"):rep(bytes) } }
  world:sync()
  retry(world)
end

local function is_durable(world)
  return world.acked == world.number
end

describe("a write-ahead log on a full disk", function()
  it("loses nothing and continues, whichever call finds no space", function()
    for _, call in ipairs { "write", "sync", "create", "rename", "remove", "sync_directory" } do
      for _, once in ipairs { true, false } do
        local after, struck = 0, true
        while struck do
          local where <const> = ("%s %d, once: %s"):format(call, after, once)
          local world <close> = wal_world.new { seed = after }
          world:settle()
          world.disk:fail { call = call, after = after, status = "disk_full", once = once }
          local settle <const> = world.settle
          function world.settle() -- the disk has space again after one retry
            settle(world)
            world.w:make_space()
            settle(world)
            if world.disk:failed() then world.disk:heal() end
            for _ = 1, RETRIES do
              world.w:make_space()
              settle(world)
            end
          end
          world:workload()
          struck = world.disk:failed()
          assert.is_nil(world.w:failure(), where)
          assert.is_true(is_durable(world), where)
          assert.is_false(world.w:disk_full(), where)
          assert.same({ true }, { world:crash(after) }, where)
          after = after + 1
        end
        assert.is_true(after > 1, call)
      end
    end
  end)

  it("keeps all synced writes if the power is cut while the disk refuses writes", function()
    local refused = 0
    for seed = 1, 60 do
      local world <close> = seed % 2 == 0 and copy_on_write_world(seed) or wal_world.new { seed = seed }
      for step = 1, 300 do
        world:act()
        assert.is_nil(world.w:failure())
        local luck <const> = world.random(60)
        if luck <= 3 then
          local call <const> = ({ "sync", "sync_directory", "write" })[luck]
          world.disk:fail { call = call, after = world.random(3) - 1, status = "disk_full", once = true }
        elseif luck <= 6 then
          fill(world)
        elseif luck == 7 then
          world.disk:set_capacity(nil)
        elseif luck <= 20 then
          world.w:make_space()
          world:note_job()
        elseif luck == 21 then
          if world.w:disk_full() then refused = refused + 1 end
          world.disk:set_capacity(nil)
          assert.same({ true }, { world:crash() }, ("seed %d, step %d"):format(seed, step))
        end
      end
    end
    assert.is_true(refused > 20)
  end)

  it("keeps a batch whose first sync found no space", function()
    for seed = 1, 8 do
      local world <close> = wal_world.new { seed = seed }
      write(world, 100)
      world.disk:fail { call = "sync", status = "disk_full", once = true }
      write(world, 100)
      write(world, 100)
      assert.is_true(is_durable(world))
      assert.same({ true }, { world:crash() })
    end
  end)

  it("does not reuse a segment whose sync found no space", function()
    local world <close> = wal_world.new { seed = 1 }
    write(world, 100)
    world.disk:fail { call = "sync", status = "disk_full", once = true }
    write(world, 100)
    world:record_snapshot(1)
    world:sync()
    world:settle()
    world:truncate_prefix(1)
    world.disk:trace_start()
    world:settle()
    assert.matches("remove wal/0000000000000001.wal", world.disk:trace(), 1, true)
  end)

  it("removes a spare that has refused a batch before it starts the next segment", function()
    for call, name in pairs { write = "spare-%d.wal", sync = "filling-%d.tmp" } do
      local world <close> = wal_world.new { seed = 1 }
      write(world, 3000)
      world.disk:trace_start()
      world.disk:fail { call = call, status = "disk_full", once = true }
      write(world, 3000)
      local trace <const> = world.disk:trace()
      local removal <const> = ("remove wal/" .. name .. "\n"):format(trace:match "spare%-(%d+)[^\n]*: disk_full")
      assert.is_true(assert(trace:find(removal, 1, true), call) < trace:find "0000000000000002.wal")
    end
  end)

  it("removes a spare whose sync found no space at a start, and starts with another one", function()
    local world <close> = copy_on_write_world(1)
    world:kill()
    world.disk:trace_start()
    world.disk:fail { call = "sync", status = "disk_full", once = true }
    assert.is_true(world:open())
    local trace <const> = world.disk:trace()
    assert.matches(("remove wal/filling-%d.tmp\n"):format(trace:match "spare%-(%d+)%.wal: disk_full"), trace, 1, true)
  end)

  it("does not sync a spare that it could not rename", function()
    local world <close> = wal_world.new { seed = 1 }
    write(world, 3000)
    world.disk:trace_start()
    world.disk:fail { call = "rename", status = "disk_full", once = true }
    write(world, 3000)
    local trace <const> = world.disk:trace()
    assert.not_matches("sync " .. trace:match "rename (wal/spare%S+) %S+: disk_full", trace, 1, true)
    assert.is_true(is_durable(world))
  end)

  it("keeps its spare for the next start if only a write of a start found no space", function()
    local world <close> = wal_world.new { seed = 1 }
    write(world, 100)
    world:kill()
    world.disk:fail { call = "write", status = "disk_full", once = true }
    assert.is_falsy(world:open())
    fill(world)
    assert.is_true(world:open())
  end)
end)

describe("a write-ahead log whose old segments a new snapshot covers", function()
  -- Fills the disk, and puts the record of a snapshot behind an entry that fits into no spare.
  local function queue_record(world, entry_bytes)
    for _ = 1, 3 do write(world, 3000) end
    local covered <const> = world.w:last_index()
    fill(world)
    write(world, 3000)
    assert.is_true(world.w:disk_full())
    world:append { term = 1, commands = { ("x"):rep(entry_bytes) } }
    world:sync()
    world:record_snapshot(covered)
    world:sync()
    assert(world.w:truncate_prefix(covered))
  end

  for name, new_world in pairs {
    ["an ordinary disk"] = function(seed) return wal_world.new { seed = seed } end,
    ["a copy-on-write disk"] = copy_on_write_world,
  } do
    it("is full while the snapshot's record waits behind entries without space, on " .. name, function()
      local world <close> = new_world(1)
      queue_record(world, 2 * BALLAST_BYTES)
      retry(world)
      for _ = 1, RETRIES do
        world.w:make_space()
        repeat
          world:step()
          world:step_spare()
          assert.same({ false, true }, { is_durable(world), world.w:full() })
        until not (world.w:job() or world.w:spare_job())
      end
      world.disk:set_capacity(nil)
      retry(world)
      assert.same({ true, false }, { is_durable(world), world.w:full() })
    end)
  end

  it("is not full before it has tried to make a spare for these entries, which can use the reserve", function()
    local world <close> = wal_world.new { seed = 1 }
    fill(world)
    write(world, 20000) -- an earlier lack of space does not count
    world.disk:set_capacity(nil)
    retry(world)
    queue_record(world, 20000)
    world.w:reserve(1 << 20)
    world.disk:set_capacity(world.disk:used_bytes() + 30000)
    world:settle()
    assert.same({ false, false }, { is_durable(world), world.w:full() })
    retry(world)
    assert.is_true(is_durable(world))
  end)
end)

describe("a write-ahead log on a full copy-on-write disk", function()
  it("stores the current batch in the space of the ballast, and is full until the ballast is whole again", function()
    for seed = 1, 4 do
      local world <close> = copy_on_write_world(seed)
      assert.is_true(world.disk:used_bytes() > BALLAST_BYTES)
      write(world, 100)
      fill(world)
      write(world, 1000)
      assert.is_true(is_durable(world))
      fill(world)
      retry(world)
      assert.is_true(world.w:disk_full())
      assert.is_true(world.w:space() < 1000)
      assert.is_true(world.w:space() > 100) -- for the first entry of a new leader

      world.disk:set_capacity(nil)
      retry(world)
      assert.is_false(world.w:disk_full())
      assert.is_true(world.w:space() > 1000)
      assert.is_true(world.disk:used_bytes() > BALLAST_BYTES)
    end
  end)

  it("stores votes although another program takes all space that becomes free", function()
    local world <close> = copy_on_write_world(1)
    for term = 1, 10 do
      fill(world)
      world:save { term = term, voted_for = 1 }
      world:sync()
      retry(world)
      assert.is_true(is_durable(world))
    end
    assert.same({ true }, { world:crash() })
  end)

  it("holds a batch that is larger than the ballast until there is space", function()
    local world <close> = copy_on_write_world(1)
    fill(world)
    write(world, 2 * BALLAST_BYTES)
    assert.same({ false, true, 0 }, { is_durable(world), world.w:disk_full(), world.w:space() })
    world.disk:set_capacity(nil)
    retry(world)
    assert.same({ true, false }, { is_durable(world), world.w:disk_full() })
    assert.same({ true }, { world:crash() })
  end)

  -- The kernel drops the head with the failed sync, so only its name tells this file from a good spare.
  for moment, refuse in pairs {
    ["at a start"] = function(world)
      world:kill()
      fill(world)
      world:open()
    end,
    ["just before a kill"] = function(world)
      fill(world)
      world:append { term = 1, commands = { ("x"):rep(3000) } }
      world:sync()
      world:step()
    end,
  } do
    it("survives a power cut after the sync of a spare found no space, and its removal failed, " .. moment, function()
      local refused = 0
      for seed = 1, 30 do
        local world <close> = copy_on_write_world(seed)
        write(world, 3000)
        assert(world.disk:remove "BALLAST")
        world.disk:trace_start()
        world.disk:fail { call = "remove", status = "disk_full" }
        refuse(world)
        if world.disk:trace():find "sync wal/%S+: disk_full" then refused = refused + 1 end
        world:kill()
        world.disk:heal()
        world.disk:set_capacity(nil)
        assert.is_true(world:open())
        assert.same({ true }, { world:adopt() })
        write(world, 3000)
        assert.same({ true }, { world:crash(seed) }, "seed " .. seed)
      end
      assert.is_true(refused > 0)
    end)
  end

  it("opens again", function()
    local world <close> = copy_on_write_world(1)
    write(world, 1000)
    for _ = 1, 5 do
      world:kill()
      fill(world)
      assert.is_true(world:open())
      assert.same({ true }, { world:adopt() })
    end
  end)
end)
