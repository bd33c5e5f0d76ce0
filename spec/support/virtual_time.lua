--- Runs specs with real sockets and disks in virtual time. The clock of this process stands still while there is work
-- to do, and then jumps to the next timer (spec/native/clock.c). So a timeout expires at its exact moment, and never
-- because the machine is slow.
--
--     virtual_time.use()                          -- for all specs of this file, or of this `describe`
--     local time <close> = virtual_time.start()   -- for the rest of one spec
--
-- Start the virtual time before the nodes that use it. Child processes and the timers of luv keep the real time.
-- The clock does not wait for the lookup of a host name. A disk that hangs stops the clock for good, so use the
-- simulator for it. Of the log, only errors are printed.
local clock = require "native.clock"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local real_hrtime <const> = uv.hrtime
local users = 0

-- The program runs these calls on a worker thread, by passing a callback. The clock must wait for them, or a slow disk
-- would let virtual seconds pass.
for _, name in ipairs { "fs_fsync", "fs_fdatasync", "fs_unlink" } do
  local call <const> = uv[name]
  uv[name] = function(file, on_done)
    if not on_done then return call(file) end
    local request <const>, why <const>, code <const> = call(file, function(...)
      clock.hold(-1)
      on_done(...)
    end)
    if request then clock.hold(1) end
    return request, why, code
  end
end

local Use = {}
Use.__index = Use

function Use:close()
  if self.is_closed then return end
  self.is_closed, users = true, users - 1
  if users > 0 then return end
  clock.stop()
  uv.hrtime = real_hrtime
end

Use.__close = Use.close

--- Starts the virtual time, unless it is running already.
-- @return a `<close>` value. The real time returns when all these values are closed
function M.start()
  if users == 0 then
    clock.start()
    uv.hrtime = clock.now_ns -- the clock of kvserver.client
  end
  users = users + 1
  return setmetatable({}, Use)
end

--- Runs the specs of the current file or `describe` in virtual time.
function M.use()
  local busted <const> = require "busted"
  local use
  busted.setup(function() use = M.start() end)
  busted.teardown(function() use:close() end)
end

--- Lets all earlier work end, and starts a stopwatch.
-- @treturn function returns the milliseconds since this call
function M.stopwatch()
  task.sleep(1)
  local start_ms <const> = task.now_ms()
  return function() return task.now_ms() - start_ms end
end

return M
