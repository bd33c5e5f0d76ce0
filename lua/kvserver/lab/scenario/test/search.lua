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
--   alone             how this run has ended when it was repeated while no other run was active: "same" (which confirms
--                     the finding), "passed" or "different"; nil if it was not repeated
local children = require "kvserver.scenario.run.children"
local data = require "kvserver.scenario.test.data"
local groups = require "kvserver.scenario.test.groups"
local plan = require "kvserver.scenario.test.plan"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"

local M = {}

local Search = {}
Search.__index = Search

local LIMIT_MS <const>, LIMIT_FACTOR <const> = 15000, 5 -- for the command, from its time without faults
local IDLE_POLL_MS <const> = 10
local QUICK_MS <const> = 3000 -- a failure that takes no longer is repeated twice
local REPEATS_MS <const>, REPEATS_SHARE <const> = 6000, 0.5 -- all repeats may take this time, or this share of --for

local function repeats_ms(options)
  return math.max(REPEATS_MS, REPEATS_SHARE * texts.ms(options["for"]))
end

-- Returns the result of a run, or nil if it is no longer needed. An error, such as the death of a worker, interrupts
-- the search, so that the results so far are kept.
local function run(self, fault, position)
  local function once(expected)
    local ok <const>, result <const> = pcall(self.pool.run, self.pool, fault, self.limit, function()
      return self.is_interrupted or position and self.suspect and self.suspect.position < position
    end, expected)
    if ok then return result end
    self.error = self.error or tostring(result)
    self:interrupt()
  end
  if fault.kind and self.options.same_data then
    return self.baseline:judge(once, function(result) self.pool:discard(result) end)
  end
  local result <const> = once(fault.kind and self.baseline.expected)
  if result and result.data then self.baseline:add(result.data, result.ending.code) end
  return result
end

--- Creates a search.
-- @tparam table options the options of `kvserver --test`, with `limit` (the time for the first run), `for`, `jobs`
-- and `extra_jobs`
-- @tparam table pool of kvserver.scenario.test.workers
-- @return the search. `results` lists the runs that have ended, and `trials` the planned ones. Of these, `tried` are
-- done, `unreached` are done without their fault, and `survived` have passed. `covered` is the set of the requests
-- that have had a fault. `blind_spots` says what the plan cannot show. `error` says why the search could not go on.
-- `baseline` has the data of the runs without faults, and `other_data` lists the runs that passed with other data.
-- With --kill, `kills` lists the trials that kill the command
function M.new(options, pool)
  local self <const> = setmetatable({
    options = options, pool = pool, limit = options.limit, deadline_ms = task.now_ms() + texts.ms(options["for"]),
    results = {}, trials = {}, queue = {}, groups = {}, tried = 0, unreached = 0, survived = 0, covered = {},
    blind_spots = {}, other_data = {}, begun = {},
  }, Search)
  self.baseline = data.baseline(function()
    local result <const> = run(self, {})
    if result then pool:discard(result) end
  end, repeats_ms(options))
  return self
end

--- Ends the active runs, and starts no further ones.
function Search:interrupt()
  self.is_interrupted = true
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
    group.alone = nil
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
    self.covered[trial.request] = true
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
  self.kills = self.options.kill and plan.kills(result.requests)
  if self.kills then self.trials = plan.merge(self.trials, self.kills) end
  self.blind_spots = plan.blind_spots(result.requests)
  for i, trial in ipairs(self.trials) do trial.position, self.queue[#self.trials - i + 1] = i, trial end
  self.limit = self.options.timeout or ("%ds"):format((LIMIT_MS + LIMIT_FACTOR * result.wall_ms) // 1000)
  return result
end

-- Returns the result of a trial, or nil if it is no longer needed.
local function try(self, trial)
  local result <const> = run(self, trial.fault, trial.position)
  if not result or result.verdict ~= "undecided" or not trial.fallbacks[1] then return result end
  trial.fault = table.remove(trial.fallbacks, 1)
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

-- Removes the next trial from the queue. A search is undecided until each request has had a trial, so the untried ones
-- go first in the second half of the time.
local function take_trial(self)
  local at = #self.queue
  if self.deadline_ms - task.now_ms() < texts.ms(self.options["for"]) / 2 then
    while at > 0 and self.begun[self.queue[at].request] do at = at - 1 end
  end
  local trial <const> = table.remove(self.queue, at > 0 and at or #self.queue)
  self.begun[trial.request] = true
  return trial
end

-- Tries faults until one is suspected, or none may start. Runs wait for elections, leases and the program's own timers,
-- so extra runs start while a processor is idle. They start one by one, because each may be about to use it.
local function work(self)
  local options <const>, active_count, ended, problem = self.options, 0, task.event(), nil
  local tasks <close> = children.tasks()
  local function start()
    local trial <const> = take_trial(self)
    active_count = active_count + 1
    table.insert(tasks, task.spawn(function()
      local ok <const>, why <const> = pcall(try_and_count, self, trial)
      active_count, problem = active_count - 1, problem or not ok and why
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
    if problem then error(problem, 0) end
  end
end

local function compare(result, again)
  if again.verdict ~= "fail" then return "passed" end
  local one <const>, other <const> = result.ending or {}, again.ending or {}
  return one.kind == other.kind and one.code == other.code and result.has_fault == again.has_fault and "same"
    or "different"
end

-- Repeats the runs of findings while no other run is active, as far as there is time. A program with a time limit of
-- its own can fail only because the other runs have made it slow.
local function repeat_alone(self, findings, times)
  local left_ms = repeats_ms(self.options)
  for _, finding in ipairs(findings) do
    for _ = 1, times do
      if finding.result.wall_ms > left_ms then break end
      local again <const> = run(self, finding.fault)
      if not again then return end
      self.pool:discard(again)
      left_ms, finding.alone = left_ms - again.wall_ms, compare(finding.result, again)
      if finding.alone ~= "same" then break end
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

-- Without --same-data, a difference decides nothing. So the runs that confirm it take no time from the trials.
local function confirm_other_data(self)
  local all <const> = {}
  for _, result in ipairs(self.results) do
    local list <const> = result.verdict == "pass" and result.differences or {}
    table.move(list, 1, #list, #all + 1, all)
  end
  if not select(2, self.baseline:confirm(all)) then return end
  for _, trial in ipairs(self.trials) do
    local result <const> = trial.result or {}
    local differences <const> = self.baseline:filter(result.verdict == "pass" and result.differences or {})
    if differences[1] then table.insert(self.other_data, { fault = trial.fault, differences = differences }) end
  end
end

--- Tries the faults until one makes the command fail again and again; with --keep-going, tries all of them.
function Search:find()
  if self.options.same_data and self.queue[1] then self.baseline.run() end -- or most trials would have to run twice
  while can_go_on(self) do
    work(self)
    local suspect <const> = self.suspect
    self.suspect = nil
    if suspect then
      count(self, suspect)
      repeat_alone(self, { suspect }, suspect.result.wall_ms <= QUICK_MS and 2 or 1)
      if suspect.alone ~= "passed" then self.groups = {} end -- it replaces a failure that did not repeat
      if not next(self.groups) then add_failure(self, suspect).alone = suspect.alone end
      if suspect.alone ~= "passed" then break end
    end
  end
  if not next(self.groups) or self.options.keep_going then confirm_other_data(self) end
  if not next(self.groups) then return end
  if self.options.keep_going then repeat_alone(self, self:findings(), 1) end
  check_control(self)
end

--- Returns why a search without findings has not shown that the program is right.
-- @treturn ?string nil if it has
function Search:doubt()
  local ending <const> = (self.results[1] or {}).ending or {}
  if not self.trials[1] then
    return "nothing was tested; send the requests to KVSERVER_URL, KVSERVER_ENDPOINTS, CONSUL_HTTP_ADDR or "
      .. "ETCDCTL_ENDPOINTS"
  end
  if not plan.is_any_served(self.results[1].requests) then
    return "even without faults, the cluster refused or redirected every request of your program"
  end
  if self.options.same_data and not self.baseline.expected then return self.results[1].why end
  if ending.is_allowed and not self.options.check then
    return ("your program exits with %d even without faults, and --allow-exit hides this; mend it, or let --check "
      .. "judge the result (--check true accepts any)"):format(ending.code)
  end
  for _, trial in ipairs(self.is_interrupted and {} or self.queue) do
    if not self.begun[trial.request] then
      return ("--for %s has ended before a fault was tried at each request"):format(self.options["for"])
    end
  end
  return self.survived == 0 and "no run with a fault has finished" or nil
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
