-- Tests the virtual time of specs with real sockets (spec/support/virtual_time.lua).
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local task = require "kvserver.task"
local uv = require "luv"
local virtual_time = require "spec.support.virtual_time"

virtual_time.use()

describe("the virtual time of a spec", function()
  it("jumps to the next timer, on all clocks", function()
    local elapsed_ms <const>, start_ns <const> = virtual_time.stopwatch(), uv.hrtime()
    task.sleep(500)
    assert.same({ 500, 500000000 }, { elapsed_ms(), uv.hrtime() - start_ns })
  end)

  it("stands still while the process is blocked, and while a disk works", function()
    local dir <close> = directory.new()
    local node <close> = http.node { data = dir.path, enable_faults = true, request_timeout_ms = 10 }
    node.server:fault_disk { slow_ms = 50 }
    local elapsed_ms <const> = virtual_time.stopwatch()
    uv.sleep(20)
    node:put("a", "1")
    assert.equal(0, elapsed_ms())
  end)

  it("stands still while a worker thread of luv syncs a file", function()
    local dir <close> = directory.new()
    local fd <const> = assert(uv.fs_open(dir.path .. "/file", "w", 384))
    local elapsed_ms <const> = virtual_time.stopwatch()
    for _ = 1, 3 do
      local done <const> = task.event()
      assert(uv.fs_write(fd, "text"))
      assert(uv.fs_fsync(fd, function() done:set() end))
      assert(done:wait(1))
    end
    uv.fs_close(fd)
    assert.equal(0, elapsed_ms())
  end)

  it("passes although a task is always ready", function()
    local busy <const> = task.spawn(function() while true do task.yield() end end)
    local elapsed_ms <const> = virtual_time.stopwatch()
    task.sleep(5)
    busy:cancel()
    assert.equal(5, elapsed_ms())
  end)
end)
