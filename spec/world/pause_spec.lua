-- Tests that a pause reaches all threads of a process whose main thread cannot handle a signal, as during a sync.
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local process = require "kvserver.process"
local processes = require "kvserver.world.processes"
local program = require "kvserver.program"
local socket_owners = require "kvserver.world.socket_owners"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

-- posix_spawn waits in the kernel until its child has opened the FIFO, and only SIGKILL interrupts this wait. The
-- child's SIGCHLD would wake the other thread, which would then take the pending SIGSTOP.
local COMMAND <const> = { "python3", "-Sc", [[
import _thread, os, signal, time
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
_thread.start_new_thread(time.sleep, (600,))
os.mkfifo("fifo")
print(os.getpid(), flush=True)
os.posix_spawn("/bin/true", ["true"], {}, file_actions=[(os.POSIX_SPAWN_OPEN, 9, "fifo", os.O_RDONLY, 0)])]] }

local function state_of(pid, thread)
  return socket_owners.read(pid, ("task/%s/stat"):format(thread)):match ".*%) (%a)"
end

local function expect_pause(pid, pause)
  wait_until(function() return state_of(pid, pid) == "D" and program.descendants(pid)[1] end)
  pause()
  local threads <const> = files.names(("/proc/%d/task"):format(pid))
  assert.equal(2, #threads)
  local other <const> = tonumber(threads[1]) == pid and threads[2] or threads[1]
  wait_until(function() return state_of(pid, other) == "T" end)
end

describe("a pause stops the other threads while the main thread waits in the kernel:", function()
  it("for a program, or a node of another server", function()
    local dir <close>, output = directory.new(), ""
    local running <const> = processes.start {
      args = COMMAND, cwd = dir.path, env = {}, on_end = function() end,
      on_output = function(_, bytes) output = output .. (bytes or "") end,
    }
    local _ <close> = setmetatable({}, { __close = function() running:destroy() end })
    local pid <const> = tonumber(wait_until(function() return output:match "^(%d+)\n" end))
    expect_pause(pid, function() assert.is_true(running:signal_all "sigstop") end)
  end)

  it("for a child process, such as a node of the world child", function()
    local dir <close> = directory.new()
    local child <close> = process.spawn { args = COMMAND, cwd = dir.path }
    local _ <close> = setmetatable({}, { __close = function()
      for _, pid in ipairs(program.descendants(child.pid)) do uv.kill(pid, "sigkill") end
    end })
    expect_pause(tonumber((assert(child:wait_line("(%d+)", 60000)))), function() child:kill "sigstop" end)
  end)
end)
