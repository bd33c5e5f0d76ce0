-- Checks the contract of a snapshot store (src/raft/storage/storage.h) for the file store and the in-memory store.
local disk = require "native.disk"
local snapshots = require "native.snapshots"
local temporary = require "spec.support.directory"

-- Checks that a call failed with this status and a message.
local function refused(status, result, name, message)
  assert.same({ nil, status }, { result, name })
  assert.matches("%a", message)
end

local kinds <const> = {
  { name = "memory", open = function() return snapshots.memory() end },
  { name = "files on a simulated disk",
    open = function() return assert(snapshots.open(disk.simulate { seed = 1 })) end },
  { name = "files on the system's disk",
    open = function(path) return assert(snapshots.open(assert(disk.open(path)))) end },
}

for _, kind in ipairs(kinds) do
  describe("snapshots in " .. kind.name, function()
    local directory, store

    before_each(function()
      directory = temporary.new()
      store = kind.open(directory.path)
    end)
    after_each(function()
      store:close()
      directory:remove()
    end)

    it("are saved unchanged, and load returns the newest one [TestSnapshotStore_SaveLoad]", function()
      refused("not_found", store:load())
      assert.is_true(store:save(7, 2, "one\0\n\xff"))
      assert.same({ 7, 2, "one\0\n\xff" }, { store:load() })
      assert.is_true(store:save(300, 2, ""))
      assert.same({ 300, 2, "" }, { store:load() })
      assert.is_true(store:save(0x1000, 9, ("long "):rep(200000)))
      assert.same({ 0x1000, 9, ("long "):rep(200000) }, { store:load() })
    end)

    it("are ordered by their index, not by their term", function()
      assert.is_true(store:save(10, 1, "ten"))
      assert.is_true(store:save(9, 99, "nine"))
      assert.same({ 10, 1 }, { store:newest() })
      assert.same({ 10, 1, "ten" }, { store:load() })
    end)

    it("replace an existing snapshot with the same index and term", function()
      assert.is_true(store:save(5, 3, "first"))
      assert.is_true(store:save(5, 3, "second"))
      assert.same({ 5, 3, "second" }, { store:load() })
    end)

    it("are refused if a snapshot with the same index has a different term, or if the index or term is 0", function()
      assert.is_true(store:save(5, 3, "true"))
      for _, mark in ipairs { { 5, 4 }, { 5, 2 }, { 0, 1 }, { 6, 0 } } do
        refused("invalid", store:save(mark[1], mark[2], "false"))
      end
      assert.same({ 5, 3, "true" }, { store:load() })
    end)

    it("are not visible before they are published", function()
      local writer <close> = assert(store:create())
      assert.is_true(writer:write("half"))
      refused("not_found", store:newest())
      assert.is_true(writer:write(" whole"))
      assert.is_true(writer:publish(3, 1))
      assert.same({ 3, 1, "half whole" }, { store:load() })
    end)

    it("are not visible if they are discarded or abandoned, even while other snapshots are written", function()
      local one <close> = store:create()
      local two <close> = store:create()
      local three <close> = store:create()
      for position, writer in ipairs { one, two, three } do writer:write(("%d"):format(position):rep(1000)) end
      one:discard()
      two:abandon()
      assert.is_true(three:publish(3, 1))
      assert.same({ 3, 1, ("3"):rep(1000) }, { store:load() })
    end)

    it("can be read in pieces of any size", function()
      local bytes = {}
      for byte = 0, 255 do bytes[#bytes + 1] = string.char(byte):rep(3) end
      local all = table.concat(bytes)
      store:save(8, 1, all)
      local reader <close>, size = store:open(8, 1)
      assert.equal(#all, size)
      assert.equal(all, reader:read(0, #all))
      assert.equal(all, reader:read(0, 10000))
      assert.equal(all:sub(101, 110), reader:read(100, 10))
      assert.equal(all:sub(-5), reader:read(#all - 5, 6))
      assert.equal("", reader:read(#all, 5))
      assert.equal("", reader:read(1 << 40, 5))
    end)

    it("are found only with the correct index and term", function()
      store:save(8, 2, "x")
      for _, mark in ipairs { { 8, 1 }, { 8, 3 }, { 7, 2 }, { 9, 2 } } do
        refused("not_found", store:open(mark[1], mark[2]))
      end
    end)

    it("stay readable through an open reader after they are removed", function()
      store:save(8, 2, "the old snapshot")
      local reader <close> = store:open(8, 2)
      assert.equal("the old", reader:read(0, 7))
      store:save(9, 2, "the new snapshot")
      assert.is_true(store:remove_before(9))
      refused("not_found", store:open(8, 2))
      assert.equal("the old snapshot", reader:read(0, 100))
      store:close()
      assert.equal(" snapshot", reader:read(7, 100))
    end)

    it("are removed by remove_before if they have a lower index, except for the newest snapshot", function()
      for index = 1, 5 do store:save(index, 1, ("%d"):format(index)) end
      assert.is_true(store:remove_before(4))
      for index = 1, 3 do assert.is_nil((store:open(index, 1))) end
      assert.is_true(store:remove_before(1000))
      assert.same({ 5, 1, "5" }, { store:load() })
      assert.is_nil((store:open(4, 1)))
    end)
  end)
end
