--- Tasks: coroutines that run on the event loop. While one task waits, other tasks run.
--
--     local task = require "kvserver.task"
--     local worker = task.spawn(function(n) task.sleep(100) return n + 1 end, 41)
--     print(worker:join())  --> 42
--
-- The main script is a task, too. When it returns, the program ends, and the other tasks are cancelled. A task, or a
-- coroutine in a task, can call functions that wait, such as `sleep` or an HTTP request. In a libuv callback, these
-- functions raise an error. A task that computes for a long time is preempted, so that other tasks can run.
--
-- In a scenario, the tasks end with it, and an error that nobody joins fails it. In sim, they also use its clock.
local loop = require "kvserver.loop"

local M = {}

--- Starts a task.
-- @tparam function f
-- @param ...
-- @return a handle. `:join()` waits for the end of the task, and returns the results of f or raises its error.
-- `:cancel()` ends the task at its current wait, and closes its `<close>` variables. `:status()` returns "ready",
-- "running", "waiting", "done", "failed", "cancelling" or "cancelled". If f raises an error and no task calls
-- `:join()`, the error is printed, and the exit code of the program is 1
-- @function spawn
M.spawn = loop.spawn

--- Waits for at least `ms` milliseconds.
-- @tparam number ms
-- @function sleep
M.sleep = loop.sleep

--- Lets other tasks and the event loop run before the current task continues.
-- @function yield
M.yield = loop.yield

--- Returns the time of the event loop's monotonic clock.
-- @treturn integer milliseconds
-- @function now_ms
M.now_ms = loop.now_ms

local Event = {}
Event.__index = Event

--- Creates an event. A libuv callback can use it to pass values to a task.
-- @return the event
function M.event()
  return setmetatable({ waiters = setmetatable({}, { __mode = "k" }), waits_count = 0 }, Event)
end

--- Sets the event, and wakes all tasks that wait for it. Later calls do nothing.
-- @param ... the values that `wait` returns
function Event:set(...)
  if self.values then return end
  self.values = table.pack(...)
  local waiters <const>, wakers <const> = self.waiters, {}
  for waker in next, waiters do wakers[#wakers + 1] = waker end
  table.sort(wakers, function(a, b) return waiters[a] < waiters[b] end) -- a simulation needs a fixed order
  for _, waker in ipairs(wakers) do waker:wake() end
end

--- Returns whether the event is set.
function Event:is_set()
  return self.values ~= nil
end

--- Waits until the event is set.
-- @tparam[opt] number timeout_ms default: no limit
-- @return true and the arguments of `set`; or false after a timeout
function Event:wait(timeout_ms)
  if not self.values then
    local waker <close> = loop.waker(timeout_ms)
    self.waits_count = self.waits_count + 1
    self.waiters[waker] = self.waits_count
    if not self.values then waker:await() end -- the task can be preempted before it is among the waiters
    self.waiters[waker] = nil
  end
  if not self.values then return false end
  return true, table.unpack(self.values, 1, self.values.n)
end

--- Waits until a condition holds. Checks it every few milliseconds.
-- @tparam function condition
-- @tparam number timeout_ms
-- @return the result of the condition; or nil and "timeout"
function M.wait_until(condition, timeout_ms)
  local deadline_ms <const> = loop.now_ms() + timeout_ms
  while true do
    local value = condition()
    if value then return value end
    if loop.now_ms() >= deadline_ms then return nil, "timeout" end
    loop.sleep(2)
  end
end

return M
