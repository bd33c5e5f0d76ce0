--- Runs the tasks of the worlds inproc and child, in real time. kvserver.world.virtual does so in virtual time.
--
-- The main task runs the scenario. An error in any task, or a call of fail(), ends the main task at its next wait.
-- With kv.cluster, the code outside the tasks gets this error instead.
local failure = require "kvserver.world.failure"
local loop = require "kvserver.loop"
local mistake = require "kvserver.base.mistake"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local NS_PER_MS <const> = 1e6
-- A cancelled main task may not end at once if it is waiting in a nested coroutine.
local CANCEL_TIMEOUT_MS <const> = 1000

local Tasks = {}
Tasks.__index = Tasks

local Handle = {}
Handle.__index = Handle

--- Creates an object that runs the tasks of a world. The clock of the world starts at 0.
function M.new()
  return setmetatable({
    began = uv.hrtime(), failed = task.event(), handles = {},
    background = setmetatable({}, { __mode = "k" }), -- the coroutines of all tasks except the main task
  }, Tasks)
end

function Tasks:now()
  return (uv.hrtime() - self.began) / NS_PER_MS
end

-- Sleeps for `ms` milliseconds. In the main task, raises an error as soon as the scenario has failed. Other tasks get
-- no error, because they are cancelled after the failure.
function Tasks:sleep(ms)
  local until_ms <const> = self:now() + ms
  repeat -- timers count whole milliseconds, so they can fire up to one too early
    local left_ms <const> = math.max(0, until_ms - self:now())
    if self.background[coroutine.running()] then
      task.sleep(left_ms)
    elseif self.failed:wait(left_ms) then
      error(self.failure, 0)
    end
  until self:now() >= until_ms
end

--- Starts a task. An error in the task also ends the main task.
-- @tparam function f
-- @param ... the arguments of f
-- @return a handle: `:join()`, `:cancel()`
function Tasks:spawn(f, ...)
  local handle = setmetatable({ owner = self }, Handle)
  local arguments <const> = table.pack(...)
  handle.task = task.spawn(function()
    self.background[coroutine.running()] = true
    local results = table.pack(xpcall(f, mistake.keep_in(handle), table.unpack(arguments, 1, arguments.n)))
    self.handles[handle] = nil
    handle.failure = not results[1] and results[2]
    if results[1] then return table.unpack(results, 2, results.n) end
    self:fail(handle.failure.why, handle.failure.trace)
  end)
  self.handles[handle] = true
  return handle
end

--- Waits until the task has ended. Returns the results of its function, or raises its error. Returns nothing if the
-- task was cancelled.
function Handle:join()
  local results = table.pack(pcall(self.task.join, self.task))
  if self.failure and results[1] then error(self.failure.why, 0) end
  if not results[1] and self.task:status() ~= "cancelled" then error(results[2], 0) end
  if results[1] then return table.unpack(results, 2, results.n) end
end

--- Returns whether the task has neither ended nor been cancelled.
-- @treturn boolean
function Handle:is_running()
  local status <const> = self.task:status()
  return not self.is_cancelled and (status == "ready" or status == "running" or status == "waiting")
end

--- Ends the task at its current wait.
function Handle:cancel()
  self.is_cancelled = true
  self.task:cancel()
  self.owner.handles[self] = nil
  return true
end

--- Keeps the task from running, even if its wait ends; or lets it continue.
-- @tparam boolean is_held
function Handle:hold(is_held)
  if type(self.task) == "table" then return self.task.task:hold(is_held) end -- a simulation hosts this world
  loop.hold(self.task, is_held)
end

--- Ends the main task with an error. Later calls do nothing.
-- @param why the error, which must not be nil or false
-- @tparam[opt] table trace the result of mistake.trace
function Tasks:fail(why, trace)
  if self.failure then return end
  self.failure = failure.new(why)
  self.failed:set()
  if self.over then self.over:set(false, why, trace) end
end

--- Forgets the failure, so that code outside the tasks can wait again.
function Tasks:recover()
  self.failure, self.failed = nil, task.event()
end

--- Returns whether a coroutine is one of the tasks.
-- @tparam thread thread
-- @treturn boolean
function Tasks:has(thread)
  return self.background[thread] == true or thread == self.main_thread
end

--- Returns the coroutine of the task that is running, or that has resumed the running coroutine.
-- @treturn ?thread
function Tasks.current()
  return loop.current()
end

local function run_main(self, over, f)
  self.main_thread = coroutine.running()
  local results = table.pack(xpcall(f, mistake.with_trace))
  if results[1] then return over:set(true) end
  over:set(false, results[2].why, results[2].trace)
end

--- Runs f as the main task, until it ends or any task fails. Then cancels all tasks.
-- @tparam function f
-- @treturn boolean whether there was no error
-- @return the error, if there was one
-- @treturn ?table the result of mistake.trace
function Tasks:run(f)
  self.over = task.event()
  local main <const> = task.spawn(run_main, self, self.over, f)
  local _, ok, why, trace = self.over:wait()
  main:cancel()
  task.wait_until(function() return main:status() ~= "running" end, CANCEL_TIMEOUT_MS)
  self.over = nil
  self:close()
  return ok, why, trace
end

function Tasks:close()
  while next(self.handles) do -- the clean-up of a cancelled task can start further tasks
    local handles <const> = self.handles
    self.handles = {}
    for handle in pairs(handles) do
      handle:cancel()
      -- As in a simulation, a clean-up that fails without its world, such as the release of a lock, is no error.
      local status <const> = handle.task:status()
      if status == "failed" or status == "cancelling" then task.spawn(pcall, handle.task.join, handle.task) end
    end
  end
end

return M
