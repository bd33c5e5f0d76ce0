-- Checks the system calls that sync files and directories. Other specs cannot detect a missing system call: they use
-- src/faults/disk.h, which treats all data as durable once the sync function has returned success.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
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
end)
