local disk = require "native.disk"
local snapshots = require "native.snapshots"

local function name_of(index, term) return ("snap/%016x-%016x.snap"):format(index, term) end

-- Returns the content of the snapshot with this index. The content spans several sectors, which all differ.
local function content(index)
  local sectors = {}
  for position = 1, 3 + index % 4 do sectors[position] = ("<%d:%d>"):format(index, position):rep(90) end
  return table.concat(sectors)
end

local function put(d, name, bytes)
  local file <close> = assert(d:open(name, "create"))
  assert(file:write(0, bytes))
  assert(file:sync())
end

-- Opens a snapshot store, and returns a world, which is a table with these fields:
-- - `disk` and `store`
-- - `saved`: the index of the last snapshot that was saved successfully
-- - `tried`: the indices of all attempts to save a snapshot
local function new_world(d)
  return { disk = d, store = snapshots.open(d), saved = 0, tried = {} }
end

local function save(world, index)
  world.tried[index] = true
  local ok = world.store:save(index, index // 4 + 1, content(index))
  if ok then world.saved = index end
  return ok
end

-- Calls every store function that changes files.
local function workload(world)
  if not world.store then return end
  save(world, 5)
  save(world, 9)
  world.store:remove_before(9)
  local writer = world.store:create()
  if writer then
    writer:write(content(11))
    writer:discard()
  end
  save(world, 12)
  save(world, 12)
  local installed = world.store:create()
  if installed then
    installed:write(content(3))
    installed:abandon()
  end
  world.store:remove_before(12)
end

-- Runs the workload on a disk on which `fault` occurs after `after` calls. Returns the world, and whether the fault
-- has occurred.
local function interrupted(after, fault, seed)
  local d = disk.simulate { seed = seed or after }
  fault.after = after
  d:fail(fault)
  local world = new_world(d)
  workload(world)
  return world, d:failed()
end

-- Checks that the newest snapshot is complete, and that it is the last saved snapshot or a later attempt. Returns its
-- index; 0 if there is no snapshot.
local function check_newest(world, where)
  local index, term, bytes = world.store:load()
  if not index then
    assert.equal("not_found", term)
    assert.equal(0, world.saved, where)
    return 0
  end
  assert.is_true(index >= world.saved and world.tried[index], where)
  assert.equal(index // 4 + 1, term)
  assert.equal(content(index), bytes, where)
  return index
end

local function reopen(world)
  if world.store then world.store:close() end
  world.store = assert(snapshots.open(world.disk))
end

local function unfinished(d)
  local list = {}
  for _, name in ipairs(assert(d:list("snap"))) do
    if name:find("^writing") then list[#list + 1] = name end
  end
  return list
end

describe("snapshot files", function()
  it("have the index and the term in their names, and contain exactly the written bytes", function()
    local d <close> = disk.simulate()
    local store <close> = assert(snapshots.open(d))
    store:save(0x1f, 0xab, "bytes")
    assert.same({ "000000000000001f-00000000000000ab.snap" }, d:list("snap"))
    local file <close> = d:open(name_of(0x1f, 0xab), "read")
    assert.equal("bytes", file:read(0, 100))
  end)

  it("survive a power cut once they are saved", function()
    local d <close> = disk.simulate()
    for index = 1, 20 do
      local store <close> = assert(snapshots.open(d))
      assert.is_true(store:save(index, 1, content(index)))
      store:close()
      d:crash(index)
      local again <close> = assert(snapshots.open(d))
      assert.same({ index, 1, content(index) }, { again:load() })
    end
  end)

  it("contain the old snapshot or the new one after a power cut at any disk call, never a torn snapshot", function()
    local after, struck, newer, older = 0, true, 0, 0
    while struck do
      for seed = 1, 8 do
        local world, failed = interrupted(after, { status = "io" }, seed)
        world.disk:heal()
        world.disk:crash(seed * 100 + after)
        reopen(world)
        local index = check_newest(world,
          ("the newest snapshot is wrong after a power cut at disk call %d, seed %d"):format(after, seed))
        if index > world.saved then newer = newer + 1 else older = older + 1 end
        assert.same({}, unfinished(world.disk))
        assert.is_true(save(world, 20))
        assert.same({ 20, 6, content(20) }, { world.store:load() })
        struck = failed
        world.store:close()
        world.disk:close()
      end
      after = after + 1
    end
    assert.is_true(after > 30)
    assert.is_true(newer > 0 and older > 100)
  end)

  it("are durable once a restarted node has found them, even if the node was killed while it wrote them", function()
    local after, struck, found = 0, true, 0
    while struck do
      local world, failed = interrupted(after, { status = "io" })
      world.disk:heal()
      reopen(world)
      local index = check_newest(world, ("the newest snapshot is wrong after a kill at disk call %d"):format(after))
      if index > world.saved then found = found + 1 end
      world.store:close()
      world.store = nil
      world.disk:crash(after)
      reopen(world)
      local again = world.store:newest() or 0
      assert.equal(index, again, ("a power cut after a kill at disk call %d removed a snapshot"):format(after))
      world.store:close()
      world.disk:close()
      after, struck = after + 1, failed
    end
    assert.is_true(found > 0)
  end)

  it("survive any single failed disk call, and the store still works afterwards", function()
    local after, struck, refused = 0, true, 0
    while struck do
      local world, failed = interrupted(after, { status = "io", once = true })
      if world.store then
        local where = ("the store is wrong after the failure of disk call %d"):format(after)
        world.disk:heal()
        assert.equal(world.saved, (world.store:newest() or 0), where)
        check_newest(world, where)
        assert.is_true(save(world, 20), where)
        world.store:remove_before(20)
        assert.same({ 20, 6, content(20) }, { world.store:load() })
        world.disk:crash(after)
      else
        refused = refused + 1
      end
      world.disk:heal()
      reopen(world)
      check_newest(world)
      assert.same({}, unfinished(world.disk))
      world.store:close()
      world.disk:close()
      after, struck = after + 1, failed
    end
    assert.equal(4, refused) -- opening a store calls make_directory, sync_directory, list and sync_directory
  end)

  it("are removed if the disk becomes full while they are written, and can be written once there is space",
    function()
      for more = 0, #content(9) - 1, 37 do
        local d <close> = disk.simulate { seed = more }
        local store <close> = assert(snapshots.open(d))
        assert.is_true(store:save(5, 2, content(5)))
        d:set_capacity(d:used_bytes() + more)
        local ok, status, message = store:save(9, 3, content(9))
        assert.same({ nil, "disk_full" }, { ok, status })
        assert.matches("snap/writing%-%d+%.tmp", message)
        assert.same({ "0000000000000005-0000000000000002.snap" }, d:list("snap"))
        assert.same({ 5, 2, content(5) }, { store:load() })
        d:set_capacity(nil)
        assert.is_true(store:save(9, 3, content(9)))
        assert.same({ 9, 3, content(9) }, { store:load() })
      end
    end)

  it("are not created if the disk has too little space for their expected size", function()
    local d <close> = disk.simulate()
    local store <close> = assert(snapshots.open(d))
    d:set_capacity(d:used_bytes() + 1000)
    local calls <const> = d:calls()
    local writer, status, message = store:create(1001)
    assert.same({ nil, "disk_full" }, { writer, status })
    assert.matches("1001 bytes: 1000 are free", message)
    assert.equal(calls + 1, d:calls()) -- the only call is free_bytes
    local other <close> = assert(store:create(1000))
    assert.is_true(other:write("x"))
  end)

  it("are removed if the sync of their directory fails, unless they replaced a snapshot with the same index", function()
    local d <close> = disk.simulate()
    local store <close> = assert(snapshots.open(d))
    assert.is_true(store:save(5, 2, content(5)))
    for _, index in ipairs { 9, 5 } do
      d:fail { call = "sync_directory", after = 0, status = "io", once = true }
      local ok, status = store:save(index, 2, content(index))
      assert.same({ nil, "io" }, { ok, status })
      assert.same({ "0000000000000005-0000000000000002.snap" }, d:list("snap"))
      assert.same({ 5, 2, content(5) }, { store:load() })
    end
  end)

  it("are never published after a failed write", function()
    local d <close> = disk.simulate()
    local store <close> = assert(snapshots.open(d))
    local writer <close> = assert(store:create())
    d:fail { call = "write", after = 0, status = "disk_full", once = true }
    assert.is_nil((writer:write("lost")))
    assert.is_true(writer:write("the rest"))
    local published, status = writer:publish(4, 1)
    assert.is_nil(published)
    assert.equal("io", status)
    assert.equal("not_found", select(2, store:newest()))
    assert.same({}, d:list("snap"))
  end)

  it("are synced in pieces, so that other disk writes need not wait long", function()
    local d <close> = disk.simulate()
    local store <close> = assert(snapshots.open(d))
    local writer <close> = assert(store:create())
    d:trace_start()
    local kib <const> = 1 << 10
    assert.is_true(writer:write(("a"):rep(576 * kib)))
    assert.is_true(writer:write(("b"):rep(192 * kib)))
    assert.is_true(writer:write("c"))
    assert.is_true(writer:publish(1, 1))
    local piece = 0
    for line in d:trace():gmatch("[^\n]+") do
      local bytes = line:match("^write %S+ %d+ (%d+)$")
      piece = line:find("^sync ") and 0 or piece + (tonumber(bytes) or 0)
      assert.is_true(piece <= 256 * kib, line)
      if line:find("^rename") then assert.equal(0, piece) end
    end
    assert.equal(4, d:calls("sync"))
    local reader <close>, size = store:open(1, 1)
    assert.equal(768 * kib + 1, size)
    assert.equal("abbc", reader:read(576 * kib - 1, 1) .. reader:read(576 * kib, 1) .. reader:read(768 * kib - 1, 2))
  end)
end)

describe("the directory of snapshot files", function()
  local d

  before_each(function()
    d = disk.simulate()
    snapshots.open(d):close()
  end)
  after_each(function() d:close() end)

  it("is refused if it contains a file that is not a snapshot, even if the name is similar", function()
    local hex <const> = "000000000000000a"
    for _, name in ipairs {
      "notes.txt", ".hidden", hex .. ".snap", "a-1.snap", hex .. "-" .. hex .. ".snap.bak",
      "000000000000000A-000000000000000a.snap", hex .. "_" .. hex .. ".snap", hex .. "-" .. hex .. "0.snap",
      "0" .. hex .. "-" .. hex .. ".snap", hex .. "-" .. ("0"):rep(16) .. ".snap",
      ("0"):rep(16) .. "-" .. hex .. ".snap",
      ("f"):rep(16) .. "-" .. hex .. ".snap", hex .. "-8000000000000000.snap", " " .. hex .. "-" .. hex .. ".snap",
      hex .. "-" .. hex .. ".SNAP", hex .. "-+00000000000000a.snap", hex .. "-" .. hex, "writing-.tmp",
      "writing-1.tmp2",
      "writing-01.tmp", "writing--1.tmp", "writing-1.snap", "writing-100000000000000000000000.tmp",
    } do
      put(d, "snap/" .. name, "x")
      local store, status, message = snapshots.open(d)
      assert.same({ nil, "corrupt" }, { store, status }, name)
      local expected <const> = "snap/%s: this file is not a snapshot; move it elsewhere"
      assert.equal(expected:format(name), message)
      d:remove("snap/" .. name)
    end
    snapshots.open(d):close()
  end)

  it("is refused if it contains two snapshots with the same index", function()
    put(d, name_of(10, 1), "x")
    put(d, name_of(11, 1), "x")
    put(d, name_of(10, 2), "x")
    local store, status, message = snapshots.open(d)
    assert.same({ nil, "corrupt" }, { store, status })
    assert.matches("^snap/000000000000000a%-000000000000000[12]%.snap: ", message)
    assert.matches("another snapshot has the same index and a different term", message, 1, true)
    assert.matches("move the data directory away and start the node again", message)
  end)

  it("accepts the largest possible index and term", function()
    local largest <const> = math.maxinteger
    local store <close> = assert(snapshots.open(d))
    assert.is_true(store:save(largest, largest, "last"))
    assert.is_true(store:save(largest - 1, 1, "second"))
    store:close()
    local again <close> = assert(snapshots.open(d))
    assert.same({ largest, largest, "last" }, { again:load() })
  end)

  it("is cleaned of incomplete snapshots when it is opened", function()
    put(d, "snap/writing-1.tmp", "x")
    put(d, "snap/writing-77.tmp", "x")
    put(d, name_of(3, 1), "whole")
    local store <close> = assert(snapshots.open(d))
    assert.same({ "0000000000000003-0000000000000001.snap" }, d:list("snap"))
    assert.same({ 3, 1, "whole" }, { store:load() })
  end)

  it("cannot be created if a file with the same name exists", function()
    local other <close> = disk.simulate()
    put(other, "snap", "a file")
    local store, status, message = snapshots.open(other)
    assert.same({ nil, "io" }, { store, status })
    assert.matches("snap", message)
  end)
end)

describe("a snapshot file", function()
  it("is not opened if the disk cannot tell its size, and takes no space after its removal", function()
    local d <close> = disk.simulate()
    local store <close> = assert(snapshots.open(d))
    assert.is_true(store:save(2, 1, content(2)))
    local used <const> = d:used_bytes()
    assert.is_true(store:save(1, 1, content(1)))
    d:fail { call = "size", after = 0, status = "io", once = true }
    local reader <const>, status <const> = store:open(1, 1)
    assert.same({ nil, "io" }, { reader, status })
    assert.is_true(store:remove_before(2))
    assert.equal(used, d:used_bytes())
  end)

  it("counts once as used space after its removal, until its last reader is closed", function()
    local d <close> = disk.simulate()
    local store <close> = assert(snapshots.open(d))
    for index = 1, 3 do assert.is_true(store:save(index, 1, content(index))) end
    local readers <const> = {}
    for position, index in ipairs { 3, 1, 2, 2 } do readers[position] = assert(store:open(index, 1)) end
    assert.is_true(store:remove_before(3))
    local both <const> = #content(1) + #content(2)
    for _, bytes in ipairs { both, both, #content(1), 0 } do
      assert.equal(bytes, store:removed_bytes())
      table.remove(readers):close()
    end
  end)
end)
