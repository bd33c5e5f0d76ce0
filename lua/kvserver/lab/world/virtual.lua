--- Runs tasks in virtual time. A task is a coroutine that can wait for a point in time, for another task, or for the
-- response to a request, which is identified by a key. The clock advances when all tasks wait.
--
--     local tasks = virtual.new { now = now_ms, advance = advance }
--     tasks:run(function() ... tasks:wait { at = now_ms() + 1000 } ... end)
--
-- The order of execution is deterministic: each task runs until it waits, and tasks run in the order in which they
-- became ready. `wait` can also be called outside a task, or in another coroutine inside a task. In these cases, `wait`
-- itself runs the other tasks and advances the clock.
local failure = require "kvserver.world.failure"
local loop = require "kvserver.loop"
local mistake = require "kvserver.base.mistake"

local M = {}

local Virtual = {}
Virtual.__index = Virtual

local Task = {}
Task.__index = Task

local resume <const>, running <const>, yield <const> = loop.resume, coroutine.running, coroutine.yield
local ceil <const> = math.ceil

local US_PER_MS <const> = 1000 -- the clock has a resolution of 1 us
local STEP_MS <const> = 1000 -- maximum time by which the clock advances in one step

--- Creates an object that runs the tasks of a world.
-- @tparam table spec
-- @tparam function spec.now returns the time in milliseconds
-- @tparam function spec.advance advances the clock by the given number of milliseconds, or until a request ends.
-- It returns:
--
--   * true, if the simulation continues
--   * nil and the reason, if the simulation has ended
--   * false and "stopped", if the simulation has stopped before an event
-- @tparam function spec.ended returns the keys of the requests that have ended since the previous call
-- @tparam function spec.on_stop called when `advance` returns "stopped"
-- @return the object
function M.new(spec)
  return setmetatable({
    now = spec.now, advance_clock = spec.advance, ended = spec.ended, on_stop = spec.on_stop, tasks = {}, ready = {},
    timers = {}, -- the waits for a point in time; the last one ends first
    by_key = {}, tasks_count = 0, failure = false, stopped = false, spare = {},
  }, Virtual)
end

-- ---- waits ----

local function settle(self, wait, value)
  if wait.is_over then return end
  wait.is_over = true
  if value then wait.value = value end
  if wait.key then self.by_key[wait.key] = nil end
  local ready <const> = self.ready
  ready[#ready + 1] = wait.task
end

-- Registers a wait. If the awaited task has already ended, the wait ends at once.
local function begin(self, wait)
  local ended <const>, at <const>, key <const> = wait.ended, wait.at, wait.key
  if ended then
    if ended.is_over then return settle(self, wait) end
    table.insert(ended.joiners, wait)
  end
  if at then
    local timers <const>, place = self.timers, 0
    for i = #timers, 1, -1 do
      local other <const> = timers[i]
      if other.at > at then
        place = i
        break
      end
      timers[i + 1] = other
    end
    timers[place + 1] = wait
  end
  if key then self.by_key[key] = wait end
end

-- Forgets the wait of a task that is cancelled.
local function drop(self, wait)
  wait.is_over, wait.task = true, nil
  if wait.key then self.by_key[wait.key] = nil end
  for i = wait.at and #self.timers or 0, 1, -1 do
    if self.timers[i] == wait then return table.remove(self.timers, i) end
  end
end

local function next_moment(self)
  local timers <const> = self.timers
  for i = #timers, 1, -1 do
    if not timers[i].is_over then return timers[i].at end
    timers[i] = nil
  end
  return math.huge
end

-- Ends the waits whose requests have ended, and then those whose time has come.
local function settle_due(self)
  local keys <const> = self.ended()
  for i = 1, #keys do
    local wait <const> = self.by_key[keys[i]]
    if wait then settle(self, wait, true) end
  end
  local timers <const>, now <const> = self.timers, self.now()
  for i = #timers, 1, -1 do
    local wait <const> = timers[i]
    if wait.at > now then return end
    timers[i] = nil
    settle(self, wait)
  end
end

-- ---- tasks ----

--- Starts a task, which begins to run when the current task waits.
-- @tparam function f
-- @param ... the arguments of f
-- @return a handle: `:join()`, `:cancel()`
function Virtual:spawn(f, ...)
  self.tasks_count = self.tasks_count + 1
  local task = setmetatable({
    owner = self, number = self.tasks_count, co = coroutine.create(f), given = table.pack(...), joiners = {},
    is_over = false, wait = false, is_held = false,
  }, Task)
  self.tasks[task.co] = task
  self.ready[#self.ready + 1] = task
  return task
end

local function end_task(self, task)
  task.is_over = true
  self.tasks[task.co] = nil
  for _, wait in ipairs(task.joiners) do settle(self, wait) end
end

-- Ends a task whose coroutine has stopped without a yield. `results` are those of loop.resume.
local function conclude(self, task, results)
  if coroutine.status(task.co) ~= "dead" then return end
  if results[1] then
    task.results = table.pack(table.unpack(results, 2, results.n))
  else
    task.error = mistake.recognize(results[2], task.co) or results[2]
    task.trace = mistake.trace(task.co)
    if task ~= self.main then self:fail(task.error, task.trace) end
  end
  end_task(self, task)
end

local function start(task)
  local given <const> = task.given
  task.given = false
  return resume(task.co, table.unpack(given, 1, given.n))
end

--- Ends the task at its current wait.
function Task:cancel()
  if self.is_over or coroutine.status(self.co) ~= "suspended" then return true end
  if self.wait then drop(self.owner, self.wait) end
  end_task(self.owner, self)
  coroutine.close(self.co)
  return true
end

--- Keeps the task from running, even if its wait ends; or lets it continue.
-- @tparam boolean is_held
function Task:hold(is_held)
  self.is_held = is_held
  if is_held or not self.has_missed_turn then return end
  self.has_missed_turn = false
  table.insert(self.owner.ready, self)
end

--- Returns whether the task has neither ended nor been cancelled.
-- @treturn boolean
function Task:is_running()
  return not self.is_over
end

--- Waits until the task has ended. Returns the results of its function, or raises its error.
function Task:join()
  if not self.is_over then self.owner:wait { ended = self } end
  if self.error then error(self.error, 0) end
  if self.results then return table.unpack(self.results, 1, self.results.n) end
end

-- ---- the run ----

-- Runs all tasks that are ready. After a failure, also wakes the main task, which raises the error.
local function run_ready(self)
  while true do
    if self.failure and self.main and self.main.wait then settle(self, self.main.wait) end
    local list <const> = self.ready
    if not list[1] then return end
    self.ready, self.spare = self.spare or {}, false
    for i = 1, #list do
      local task <const> = list[i]
      list[i] = nil
      if task.is_held then
        task.has_missed_turn = true
      elseif not task.is_over then
        local results
        self.resumed = task.co
        if task.given then results = start(task) else results = resume(task.co) end
        if results then conclude(self, task, results) end
      end
    end
    self.spare = list
  end
end

-- Rounds milliseconds up to whole microseconds, but not for the mere error of a difference of floats.
local function in_whole_us(ms)
  local us <const> = ms * US_PER_MS
  return ceil(us > 1 and us - 0.001 or us) / US_PER_MS
end

-- Advances the clock to the earliest wake-up time of a task, but by at most STEP_MS.
--
-- A stop of the simulation must not affect the times at which the tasks run. So after a stop, the next call continues
-- to the same target time, unless the earliest wake-up time has changed.
local function advance(self)
  local moment <const>, now <const>, stopped <const> = next_moment(self), self.now(), self.stopped
  self.stopped = false
  local is_same <const> = stopped and stopped.moment == moment
  local until_ms <const> = is_same and stopped.until_ms
    or now + (moment - now < STEP_MS and in_whole_us(moment - now) or STEP_MS)
  if is_same or until_ms > now then
    local ok, why = self.advance_clock(until_ms > now and until_ms - now or 0)
    if ok == nil then self:fail(why) end
    if why == "stopped" then
      self.stopped = { moment = moment, until_ms = until_ms }
      return self.on_stop()
    end
  end
  settle_due(self)
end

-- Runs all tasks and advances the clock until a wait is over.
local function drive(self, wait)
  while true do
    run_ready(self)
    if wait.is_over then return end
    if self.failure and (not self.main or wait.ended ~= self.main) then error(self.failure, 0) end
    advance(self)
  end
end

--- Waits until one of the events in `wait` happens.
-- @tparam table wait has any of these fields:
--
--   * at: the time to wait for, in milliseconds
--   * key: the key of the request to wait for
--   * ended: the task to wait for
-- @treturn ?boolean true if the request has ended
function Virtual:wait(wait)
  begin(self, wait)
  local task <const> = self.tasks[running()]
  if not task then
    local _ <close> = self.surround and self.surround() -- the sandbox of a kv.cluster
    local resumed <const> = self.resumed
    drive(self, wait)
    self.resumed = resumed
  elseif not wait.is_over then
    wait.task, task.wait = task, wait
    yield()
    task.wait = false
    if task == self.main and self.failure then error(self.failure, 0) end
  end
  return wait.value
end

--- Waits for some time. Any time above 0 advances the clock, even if it vanishes in a sum of floats. Otherwise a loop
-- that sleeps until a deadline on another clock, such as kvserver.world.scenario_clock, might never end.
-- @tparam number ms
function Virtual:sleep(ms)
  local now <const> = self.now()
  if ms > 0 and now + ms == now then ms = 1 / US_PER_MS end
  self:wait { at = now + ms, task = nil, is_over = false } -- a table that grows later is slower
end

--- Makes the main task raise an error at its next wait. Later calls do nothing.
function Virtual:fail(why, trace)
  if not self.failure then self.failure, self.trace = failure.new(why), trace end
end

--- Forgets the failure, so that code outside the tasks can wait again.
function Virtual:recover()
  self.failure = false
end

--- Returns whether a coroutine is one of the tasks.
-- @tparam thread thread
-- @treturn boolean
function Virtual:has(thread)
  return self.tasks[thread] ~= nil
end

--- Returns whether one of the tasks has resumed the running coroutine.
-- @treturn boolean
function Virtual:has_resumed_caller()
  return self.resumed ~= nil and coroutine.status(self.resumed) == "normal"
end

--- Returns the coroutine of the task that is running, or that has resumed the running coroutine.
-- @treturn ?thread
function Virtual:current()
  return self:has_resumed_caller() and not self:has(running()) and self.resumed or running()
end

--- Ends a wait before its event happens.
-- @tparam table wait the table that was passed to Virtual:wait
function Virtual:settle(wait)
  settle(self, wait)
end

--- Runs f as the main task. When f has ended, cancels all other tasks.
-- @tparam function f
-- @return the same results as pcall; after an error, also the result of mistake.trace
function Virtual:run(f)
  self.main = self:spawn(f)
  local main <const> = self.main
  local wait <const> = { ended = main }
  begin(self, wait)
  drive(self, wait)
  self.main = nil
  self:close()
  if main.error then return false, main.error, main.error == self.failure and self.trace or main.trace end
  return true, table.unpack(main.results, 1, main.results.n)
end

--- Cancels all tasks.
-- @param[opt] kept the handle of a task that continues
function Virtual:close(kept)
  local rest = {}
  for _, task in pairs(self.tasks) do rest[#rest + 1] = task ~= kept and task or nil end
  table.sort(rest, function(a, b) return a.number < b.number end)
  for _, task in ipairs(rest) do task:cancel() end
end

return M
