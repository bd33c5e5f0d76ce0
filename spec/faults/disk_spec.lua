-- Tests injected disk faults: power cuts, a full disk, a slow disk and failing syncs.
local disk = require "native.disk"
local directory = require "spec.support.directory"
local uv = require "luv"

local function read_all(d, name)
  local file <close> = assert(d:open(name, "read"))
  return file:read(0, file:size())
end

-- Returns a disk with fault injection in a new directory. `reopen` closes the disk and opens the directory again
-- without fault injection.
local function world()
  local dir <const> = directory.new()
  local self <const> = { disk = assert(disk.faulty(dir.path)), path = dir.path }
  function self.reopen()
    self.disk:close()
    self.disk = assert(disk.open(dir.path))
    return self.disk
  end
  return setmetatable(self, {
    __close = function()
      self.disk:close()
      dir:remove()
    end,
  })
end

local function durable(d, name, text)
  local file = assert(d:open(name, "create"))
  assert(file:write(0, text))
  assert(file:sync())
  assert(d:sync_directory(name:match("^(.*)/")))
  return file
end

describe("after a power cut", function()
  it("synced changes are present", function()
    local w <close> = world()
    assert(w.disk:make_directory("dir"))
    assert(w.disk:sync_directory())
    durable(w.disk, "dir/a", "one"):close()
    durable(w.disk, "b", "two"):close()
    assert(w.disk:rename("b", "c"))
    assert(w.disk:sync_directory())
    assert.equal(0, w.disk:faults().unsynced)
    assert.is_true(w.disk:lose())
    local d = w.reopen()
    assert.same({ "one", "two" }, { read_all(d, "dir/a"), read_all(d, "c") })
    assert.same({ "c", "dir" }, d:list())
  end)

  it("unsynced changes of a file's content are undone", function()
    local w <close> = world()
    local file = durable(w.disk, "a", ("abcdefgh"):rep(1000))
    file:write(10, "XX")
    file:write(7990, ("Y"):rep(100))
    file:truncate(5)
    file:write(2, "ZZZZZZ")
    file:truncate(20000)
    file:write(4, "!")
    assert.equal(1, w.disk:faults().unsynced)
    assert.is_true(w.disk:lose())
    file:close()
    assert.equal(("abcdefgh"):rep(1000), read_all(w.reopen(), "a"))
  end)

  it("changes before a sync are kept, and later changes are undone", function()
    local w <close> = world()
    local file = durable(w.disk, "a", "1111")
    file:write(0, "2222")
    file:sync()
    file:write(2, "33")
    w.disk:lose()
    file:close()
    assert.equal("2222", read_all(w.reopen(), "a"))
  end)

  it("unsynced changes of file names are undone", function()
    local w <close> = world()
    for _, name in ipairs { "kept", "moved", "removed", "replaced", "twice" } do durable(w.disk, name, name):close() end
    durable(w.disk, "new", "new, then replaced"):close()
    w.disk:open("created", "create"):close()
    assert(w.disk:rename("moved", "elsewhere"))
    assert(w.disk:remove("removed"))
    assert(w.disk:rename("new", "replaced"))
    assert(w.disk:rename("twice", "twice-1"))
    assert(w.disk:rename("twice-1", "twice-2"))
    assert(w.disk:remove("twice-2"))
    assert.same({ "created", "elsewhere", "kept", "replaced" }, w.disk:list())
    w.disk:lose()
    local d = w.reopen()
    assert.same({ "kept", "moved", "new", "removed", "replaced", "twice" }, d:list())
    for _, name in ipairs { "kept", "moved", "removed", "replaced", "twice" } do
      assert.equal(name, read_all(d, name))
    end
    assert.equal("new, then replaced", read_all(d, "new"))
  end)

  it("a new file is missing if its directory was not synced", function()
    local w <close> = world()
    local file = assert(w.disk:open("a", "create"))
    file:write(0, "x")
    file:sync()
    w.disk:lose()
    file:close()
    assert.same({}, w.reopen():list())
  end)

  it("a new directory and all its files are missing if the parent directory was not synced", function()
    local w <close> = world()
    w.disk:make_directory("dir")
    durable(w.disk, "dir/a", "x"):close() -- the file is durable, but the name of its directory is not
    w.disk:open("dir/b", "create"):close()
    w.disk:lose()
    assert.same({}, w.reopen():list())
  end)

  it("the content of renamed, removed and replaced files is restored", function()
    local w <close> = world()
    local moved, removed = durable(w.disk, "moved", "1111"), durable(w.disk, "removed", "1111")
    local replaced <const> = durable(w.disk, "replaced", "1111")
    moved:write(0, "22")
    w.disk:rename("moved", "elsewhere")
    moved:write(2, "33")
    removed:write(0, "22")
    w.disk:remove("removed")
    removed:write(2, "33")
    replaced:write(0, "22")
    w.disk:open("new", "create"):close()
    w.disk:rename("new", "replaced")
    replaced:write(2, "33")
    w.disk:lose()
    for _, file in ipairs { moved, removed, replaced } do file:close() end
    local d = w.reopen()
    for _, name in ipairs { "moved", "removed", "replaced" } do assert.equal("1111", read_all(d, name)) end
    assert.same({ "moved", "removed", "replaced" }, d:list())
  end)

  it("new files in a synced directory are present, and new files in other directories are missing", function()
    local w <close> = world()
    w.disk:make_directory("dir")
    w.disk:sync_directory()
    w.disk:open("a", "create"):close()
    w.disk:open("dir/a", "create"):close()
    w.disk:sync_directory("dir")
    w.disk:lose()
    local d = w.reopen()
    assert.same({ "dir" }, d:list())
    assert.same({ "a" }, d:list("dir"))
  end)

  it("every call on the open disk fails", function()
    local w <close> = world()
    local file = durable(w.disk, "a", "x")
    w.disk:lose()
    for _, call in ipairs {
      function() return w.disk:open("a", "read") end, function() return file:read(0, 1) end,
      function() return file:write(0, "x") end, function() return file:sync() end,
      function() return file:size() end, function() return file:truncate(0) end,
      function() return w.disk:rename("a", "b") end, function() return w.disk:remove("a") end,
      function() return w.disk:make_directory("d") end, function() return w.disk:sync_directory() end,
      function() return w.disk:list() end, function() return w.disk:free_bytes() end,
      function() return w.disk:lose() end,
    } do
      assert.same({ nil, "closed", "disk: the power is cut" }, { call() })
    end
    file:close()
  end)

  it("only a part of the last write is present if torn_next is set", function()
    local old <const>, new <const> = ("o"):rep(3000), ("n"):rep(2000)
    local lengths = {}
    for _ = 1, 20 do
      local w <close> = world()
      local other, file = durable(w.disk, "b", old), durable(w.disk, "a", old)
      other:write(0, new)
      file:write(0, ("m"):rep(2500))
      file:write(500, new)
      w.disk:set_faults { torn_next = true }
      w.disk:lose()
      file:close()
      other:close()
      local d = w.reopen()
      assert.equal(old, read_all(d, "b"))
      local before, part, after = read_all(d, "a"):match("^(o*)(n+)(o*)$")
      assert.same({ 500, 3000 }, { #before, #before + #part + #after })
      assert.is_true(#part < 2000)
      lengths[#part] = true
    end
    assert.is_true(next(lengths, next(lengths)) ~= nil) -- the written part has a random length
  end)

  it("only a part of the last write is present if torn_next is set and the write extended the file", function()
    local w <close> = world()
    local file = durable(w.disk, "a", "old")
    file:write(3, ("n"):rep(1000))
    w.disk:set_faults { torn_next = true }
    w.disk:lose()
    file:close()
    assert.matches("^oldn+$", read_all(w.reopen(), "a"))
    assert.is_true(#read_all(w.disk, "a") < 1003)
  end)

  it("a torn write loses more than the zeros at its end", function()
    local w <close> = world()
    local file = durable(w.disk, "a", "old")
    file:write(3, "nn" .. ("\0"):rep(4000))
    w.disk:set_faults { torn_next = true }
    w.disk:lose()
    file:close()
    assert.equal("oldn", read_all(w.reopen(), "a"))
  end)
end)

describe("a removed file", function()
  it("stays in the journal's directory until its removal is durable", function()
    local w <close> = world()
    durable(w.disk, "a", "x"):close()
    assert.same({ "journal" }, assert(disk.open(w.path)):list "faults")
    w.disk:remove("a")
    assert.same({}, w.disk:list())
    assert.equal(2, #assert(disk.open(w.path)):list "faults")
    w.disk:sync_directory()
    assert.same({ "journal" }, assert(disk.open(w.path)):list "faults")
  end)

  it("is restored by a power cut if its removal was not synced, even if a new file has its name", function()
    local w <close> = world()
    durable(w.disk, "a", "first"):close()
    w.disk:remove("a")
    local second = w.disk:open("a", "create")
    second:write(0, "second")
    second:close()
    w.disk:lose()
    assert.equal("first", read_all(w.reopen(), "a"))
  end)
end)

describe("the journal", function()
  it("is kept when a process ends, so that a later power cut also undoes the changes of that process", function()
    local w <close> = world()
    local file = durable(w.disk, "a", "1111")
    file:write(0, "22")
    file:close()
    w.disk:close()
    w.disk = assert(disk.faulty(w.path))
    assert.equal(1, w.disk:faults().unsynced)
    file = assert(w.disk:open("a", "write"))
    file:write(2, "33")
    file:close()
    assert.equal("2233", read_all(w.disk, "a"))
    w.disk:lose()
    assert.equal("1111", read_all(w.reopen(), "a"))
  end)

  it("can end with an incomplete record, which a power cut ignores", function()
    local w <close> = world()
    durable(w.disk, "a", "1111"):close()
    local file = assert(w.disk:open("a", "write"))
    file:write(0, "22")
    file:close()
    w.disk:close()
    local journal = assert(io.open(w.path .. "/faults/journal", "ab"))
    journal:write(("\100"):rep(20)):close()
    w.disk = assert(disk.faulty(w.path))
    assert.is_true(w.disk:lose())
    assert.equal("1111", read_all(w.reopen(), "a"))
  end)

  it("is emptied once all changes are durable", function()
    local w <close> = world()
    local file <close> = durable(w.disk, "a", "1111")
    for _ = 1, 100 do
      file:write(0, ("x"):rep(1000))
      file:sync()
    end
    assert.equal(0, uv.fs_stat(w.path .. "/faults/journal").size)
  end)
end)

describe("a full disk", function()
  it("refuses to create or extend files, but allows overwriting", function()
    local w <close> = world()
    local file = durable(w.disk, "a", "12345678")
    w.disk:set_faults { full = true }
    assert.equal(0, w.disk:free_bytes())
    assert.equal("disk_full", select(2, w.disk:open("b", "create")))
    assert.equal("disk_full", select(2, w.disk:make_directory("d")))
    assert.equal("disk_full", select(2, file:write(1, "abcdefgh")))
    assert.is_true(file:write(0, "abcdefgh"))
    assert.is_true(file:sync())
    assert.is_true(w.disk:rename("a", "c"))
    assert.equal(3, w.disk:faults().refused_full)
    w.disk:set_faults {}
    assert.is_true(w.disk:free_bytes() > 0)
    assert.is_true(file:write(8, "more"))
    file:close()
    assert.equal("abcdefghmore", read_all(w.disk, "c"))
  end)
end)

describe("a disk with failing syncs", function()
  it("returns the error `io` for each sync, and does not make the changes durable", function()
    local w <close> = world()
    local file = durable(w.disk, "a", "old")
    file:write(0, "new")
    w.disk:rename("a", "b")
    w.disk:set_faults { fail_sync = true }
    assert.equal("io", select(2, file:sync()))
    assert.equal("io", select(2, w.disk:sync_directory()))
    assert.equal(2, w.disk:faults().failed_syncs)
    w.disk:set_faults {}
    w.disk:lose()
    file:close()
    assert.equal("old", read_all(w.reopen(), "a"))
  end)
end)

describe("a slow disk", function()
  it("takes longer for each sync", function()
    local w <close> = world()
    local file <close> = durable(w.disk, "a", "x")
    w.disk:set_faults { slow_ms = 30 }
    local start_ns <const> = uv.hrtime()
    assert.is_true(file:sync())
    assert.is_true(w.disk:sync_directory())
    assert.is_true(uv.hrtime() - start_ns >= 60e6)
    assert.equal(2, w.disk:faults().slow_syncs)
  end)
end)

describe("an invalid disk fault", function()
  for _, case in ipairs {
    { { ful = true }, "ful: unknown option (did you mean full?)" },
    { { full = 1 }, "full: expected true or false, got 1" },
    { { slow_ms = -1 }, "slow_ms: expected an integer of 0 or more" },
    { { slow_ms = 60001 }, "slow_ms: expected an integer from 0 to 60000" },
    { { true }, "a value without a name" },
  } do
    it(("is refused with the message '%s'"):format(case[2]), function()
      local w <close> = world()
      local ok, why = pcall(w.disk.set_faults, w.disk, case[1])
      assert.is_false(ok)
      assert.matches(case[2], why, 1, true)
    end)
  end
end)
