--- Searches for the faults that make the user's command fail.
--
--     local search = searches.new(options, pool)
--     search:begin()
--     search:find()
--     for _, finding in ipairs(search:findings()) do print(finding.result.why) end
--
-- A trial is a fault from kvserver.scenario.test.plan. A finding is a group of failed runs, with these fields:
--
--   title, count      how the runs have ended (kvserver.scenario.test.groups), and their number
--   result, fault     the run that stands for the group
--   position          the place of this run in the plan; 0 for a run that was planned without a fault
--   has_passed_alone  true if this run has passed when it was repeated while no other run was active
local children = require "kvserver.scenario.run.children"
local groups = require "kvserver.scenario.test.groups"
local plan = require "kvserver.scenario.test.plan"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"

local M = {}

local Search = {}
Search.__index = Search

local LIMIT_MS <const>, LIMIT_FACTOR <const> = 15000, 5 -- for the command, from its time without faults
local IDLE_POLL_MS <const> = 10
local REPEATS <const> = 2
local REPEATS_MS <const>, REPEATS_SHARE <const> = 5000, 0.1 -- they may take this time, or this share of --for

--- Creates a search.
-- @tparam table options the options of `kvserver --test`, with `limit` (the time for the first run), `for`, `jobs`
-- and `extra_jobs`
-- @tparam table pool of kvserver.scenario.test.workers
-- @return the search. `results` lists the runs that have ended, and `trials` the planned ones. Of these, `tried` are
-- done, `unreached` are done without their fault, and `survived` have passed. `covered` is the set of the requests
-- that have had a fault
function M.new(options, pool)
  return setmetatable({
    options = options, pool = pool, limit = options.limit, deadline_ms = task.now_ms() + texts.ms(options["for"]),
    results = {}, trials = {}, queue = {}, groups = {}, tried = 0, unreached = 0, survived = 0, covered = {},
  }, Search)
end

--- Ends the active runs, and starts no further ones.
function Search:interrupt()
  self.is_interrupted = true
end

-- Returns the result of a run, or nil if it is no longer needed.
local function run(self, fault, position)
  return self.pool:run(fault, self.limit, function()
    return self.is_interrupted or position and self.suspect and self.suspect.position < position
  end)
end

-- Adds a failed run to its group, and returns the group.
local function add_failure(self, trial)
  local key <const>, title <const> = groups.classify(trial.result)
  local group <const> = self.groups[key] or { count = 0, position = math.huge }
  self.groups[key], group.count = group, group.count + 1
  local spare = trial.result
  if trial.position < group.position then
    spare = group.result
    group.title, group.result, group.fault, group.position = title, trial.result, trial.fault, trial.position
    group.has_passed_alone = nil
  end
  if spare then self.pool:discard(spare) end
  return group
end

local function count(self, trial)
  local result <const> = trial.result
  self.tried = self.tried + 1
  table.insert(self.results, result)
  if result.verdict == "pass" then self.survived = self.survived + 1 end
  if result.verdict == "undecided" or result.has_fault == false then
    self.unreached = self.unreached + 1
  else
    self.covered[trial.number] = true
  end
end

--- Runs the command without faults, and plans the trials.
-- @treturn ?table the result of the run; nil after an interruption
function Search:begin()
  local result <const> = run(self, {})
  if not result then return nil end
  self.results[1] = result
  if result.verdict == "fail" then
    add_failure(self, { result = result, fault = {}, position = 0 })
    return result
  end
  self.trials, self.requests_count = plan.trials(result.requests)
  for i, trial in ipairs(self.trials) do trial.position, self.queue[#self.trials - i + 1] = i, trial end
  self.limit = self.options.timeout or ("%ds"):format((LIMIT_MS + LIMIT_FACTOR * result.wall_ms) // 1000)
  return result
end

-- Returns the result of a trial, or nil if it is no longer needed.
local function try(self, trial)
  local result <const> = run(self, trial.fault, trial.position)
  if not result or result.verdict ~= "undecided" or not trial.other_path then return result end
  trial.fault, trial.other_path = trial.other_path, nil
  return try(self, trial)
end

-- Of several trials that fail at the same time, the first one in the plan is the suspect. So the result of a search
-- does not depend on which run is faster.
local function accuse(self, trial)
  local other <const> = self.suspect
  if other and other.position < trial.position then return table.insert(self.queue, trial) end
  self.suspect = trial
  if other then table.insert(self.queue, other) end
end

local function can_go_on(self)
  return self.queue[1] and not self.is_interrupted and task.now_ms() < self.deadline_ms
end

-- A trial that has begun goes on after the deadline. Otherwise, the runs that hang would be the ones that never count.
local function try_and_count(self, trial)
  trial.result = try(self, trial)
  if not trial.result then
    table.insert(self.queue, trial)
  elseif trial.result.verdict == "fail" and not self.options.keep_going then
    accuse(self, trial)
  else
    count(self, trial)
    if trial.result.verdict == "fail" then add_failure(self, trial) end
  end
end

-- Tries faults until one is suspected, or none may start. Runs wait for elections, leases and the program's own timers,
-- so extra runs start while a processor is idle. They start one by one, because each may be about to use it.
local function work(self)
  local options <const>, active_count, ended = self.options, 0, task.event()
  local tasks <close> = children.tasks()
  local function start()
    local trial <const> = table.remove(self.queue)
    active_count = active_count + 1
    table.insert(tasks, task.spawn(function()
      local ok <const>, why <const> = pcall(try_and_count, self, trial)
      active_count, self.error = active_count - 1, self.error or not ok and why
      ended:set()
    end))
  end
  local function is_wanted() return can_go_on(self) and not self.suspect end
  while true do
    while is_wanted() and active_count < options.jobs do start() end
    if active_count == 0 then return end
    local has_room <const> = is_wanted() and active_count < options.jobs + options.extra_jobs
    if ended:wait(has_room and IDLE_POLL_MS or nil) then
      ended = task.event()
    elseif is_wanted() and self.pool:has_idle_processor() then
      start()
    end
    if self.error then error(self.error, 0) end
  end
end

-- Repeats the runs of findings while no other run is active. Slow runs are not repeated.
local function repeat_alone(self, findings, times)
  local left_ms = math.max(REPEATS_MS, REPEATS_SHARE * texts.ms(self.options["for"]))
  for _, finding in ipairs(findings) do
    for _ = 1, times do
      if finding.result.wall_ms > left_ms then break end
      left_ms = left_ms - finding.result.wall_ms
      local again <const> = run(self, finding.fault)
      if again then self.pool:discard(again) end
      finding.has_passed_alone = again and again.verdict ~= "fail"
      if finding.has_passed_alone then break end
    end
  end
end

-- Runs the command without faults once more. If it fails now, for example because of a file that the first run has
-- left, the faults are not to blame for the failures that look the same.
local function check_control(self)
  local result <const> = run(self, {})
  if not result or result.verdict ~= "fail" then return end
  table.insert(self.results, result)
  local key <const> = groups.classify(setmetatable({ has_fault = true }, { __index = result }))
  local same <const> = self.groups[key]
  self.groups[key] = nil
  local group <const> = add_failure(self, { result = result, fault = {}, position = 0 })
  group.count = group.count + (same and same.count or 0)
end

--- Tries the faults until one makes the command fail again and again; with --keep-going, tries all of them.
function Search:find()
  while can_go_on(self) do
    work(self)
    local suspect <const> = self.suspect
    self.suspect = nil
    if suspect then
      count(self, suspect)
      repeat_alone(self, { suspect }, REPEATS)
      if not suspect.has_passed_alone then self.groups = {} end -- a failure that repeats replaces those that did not
      if not next(self.groups) then add_failure(self, suspect).has_passed_alone = suspect.has_passed_alone end
      if not suspect.has_passed_alone then break end
    end
  end
  if not next(self.groups) then return end
  if self.options.keep_going then repeat_alone(self, self:findings(), 1) end
  check_control(self)
end

--- Returns the findings so far, in the order in which they are printed.
-- @treturn table
function Search:findings()
  local list <const> = {}
  for _, group in pairs(self.groups) do list[#list + 1] = group end
  groups.sort(list)
  return list
end

return M
