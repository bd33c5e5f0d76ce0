-- Checks the system calls that sync files and directories. Other specs cannot detect a missing system call: they use
-- src/faults/disk.h, which treats all data as durable once the sync function has returned success.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local surroundings = require "spec.support.surroundings"
local uv = require "luv"

describe("the real disk", function()
  it("calls fdatasync for files, and fsync for directories and for the parent of a new directory", function()
    local dir <close> = directory.new()
    local around <close> = surroundings.new {}
    local parent <const> = assert(uv.fs_realpath(dir.path))
    local result = child.run({ "-", parent .. "/data" }, [[
      local d <close> = assert(require("native.disk").open(arg[1], "make"))
      local file <close> = assert(d:open("a", "create"))
      assert(file:write(0, "x"))
      assert(file:sync())
      assert(d:sync_directory())
    ]], around.env)
    assert.same({ 0, "" }, { result.code, result.stderr })
    assert.same({ "fsync " .. parent, "fdatasync " .. parent .. "/data/a", "fsync " .. parent .. "/data" },
      around:syncs())
  end)

  -- Without large folios in the kernel and the file system, this always holds.
  it("dirties only the pages of each small write in a series, although the file was filled in large pieces", function()
    local dir <close> = directory.new()
    local disk <close> = assert(require("native.disk").open(dir.path))
    local file <close> = assert(disk:open("a", "create"))
    local page_bytes <const> = tonumber(process.run { args = { "getconf", "PAGESIZE" } }.stdout)
    local function dirtied() return tonumber(directory.read_file("/proc/thread-self/io"):match "write_bytes: (%d+)") end
    if not pcall(dirtied) then pending "the kernel does not count written bytes" end
    local piece_bytes <const>, costs <const> = 1 << 18, {}
    for i = 0, 2 do assert(file:write(i * piece_bytes, ("\0"):rep(piece_bytes))) end
    for i = 1, 19 do
      assert(file:sync())
      local before <const> = dirtied()
      assert(file:write(i * piece_bytes // 8, "x"))
      costs[i] = dirtied() - before
    end
    table.sort(costs)
    assert.is_true(costs[10] <= 2 * page_bytes, costs[10])
    assert.equal(("x"):rep(19), (dir:read("a"):gsub("\0+", "")))
  end)

  -- Runs `code` with the disk `d`, which has the file "a" of 5 MiB. Returns the names of the synced files. The steps
  -- grow if a sync takes long, so the clock stands still, unless each sync must take `slow_ms`.
  local function syncs_of(code, slow_ms)
    local dir <close> = directory.new()
    local around <close> = surroundings.new { still_clock = slow_ms == nil }
    around:slow_disk(slow_ms or 0)
    local path <const> = assert(uv.fs_realpath(dir.path))
    local result = child.run({ "-", path }, [[
      local d <close> = assert(require("native.disk").open(arg[1]))
      local created <const> = assert(d:open("a", "create"))
      assert(created:truncate(5 << 20))
      created:close()
    ]] .. code, around.env)
    assert.same({ 0, "" }, { result.code, result.stderr })
    local syncs <const> = around:syncs()
    for i, sync in ipairs(syncs) do syncs[i] = sync:match "^%a+" .. " " .. (sync:match "/(a) %(deleted%)$" or ".") end
    return syncs
  end

  it("frees a large file in steps, after its removal is durable", function()
    assert.same({ "fsync .", "fdatasync a", "fdatasync a" }, syncs_of 'assert(d:remove "a")')
  end)

  it("frees it in larger steps on a slow disk", function()
    assert.same({ "fsync .", "fdatasync a" }, syncs_of('assert(d:remove "a")', 50))
  end)

  it("frees a removed file only when its last reader closes it", function()
    assert.same({ "fsync .", "fdatasync a", "fdatasync a" }, syncs_of [[
      local first <const>, last <const> = assert(d:open("a", "read")), assert(d:open("a", "read"))
      assert(d:remove "a")
      first:close()
      assert(last:size() == 5 << 20)
      last:close()
    ]])
  end)

  it("does not shrink a removed file that has another name, or that other code has open", function()
    assert.same({ "fsync .", "fsync ." }, syncs_of [[
      local uv = require "luv"
      assert(uv.fs_link(arg[1] .. "/a", arg[1] .. "/b"))
      assert(d:remove "a")
      local other <close> = assert(io.open(arg[1] .. "/b"))
      assert(d:remove "b")
      assert(other:seek "end" == 5 << 20)
    ]])
  end)
end)
