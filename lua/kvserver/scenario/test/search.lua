--- Searches for a fault that makes the user's command fail. Each run has a child process and a cluster of its own.
local children = require "kvserver.scenario.run.children"
local files = require "kvserver.base.files"
local plan = require "kvserver.scenario.test.plan"
local run = require "kvserver.scenario.test.run"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"

local M = {}

local Search = {}
Search.__index = Search

local LIMIT_MS <const>, LIMIT_FACTOR <const> = 15000, 5 -- for the command, from its time without faults
local WORKER_MARGIN_MS <const> = 120000
local REPEATS <const> = 2
local REPEATS_MS <const>, REPEATS_SHARE <const> = 5000, 0.1 -- they may take this time, or this share of --for

--- Creates a search.
-- @tparam table options the options of `kvserver --test`, with `limit` (the time for the first run), `for` and `jobs`
-- @return the search, a `<close>` value. `results` lists the runs that have ended, and `trials` the planned ones.
-- `tried` is the number of trials that are done, and `unreached` of those whose fault never happened
function M.new(options)
  return setmetatable({
    options = options, limit = options.limit, folder = files.make_temporary "test", runs_count = 0, results = {},
    trials = {}, queue = {}, tried = 0, unreached = 0, covered = {},
  }, Search)
end

--- Removes the files of the runs.
function Search:close()
  files.remove_tree(self.folder)
end

Search.__close = Search.close

local function worker_arguments(self, fault, folder)
  local list <const> = {}
  for _, part in ipairs {
    run.arguments(self.options, { fault }), { "--worker", self.limit, "--report", folder .. "/report", "--" },
    self.options.words,
  } do
    table.move(part, 1, #part, #list + 1, list)
  end
  return list
end

-- Returns the result of a run; nil if `is_cancelled` has returned true before its end.
local function run_worker(self, fault, is_cancelled)
  self.runs_count = self.runs_count + 1
  local folder <const> = ("%s/%d"):format(self.folder, self.runs_count)
  assert(files.make_directory(folder))
  assert(files.make_directory(folder .. "/tmp"))
  local ended <const> = children.run {
    arguments = worker_arguments(self, fault, folder), env = { TMPDIR = folder .. "/tmp" },
    timeout_ms = texts.ms(self.limit) + WORKER_MARGIN_MS, is_cancelled = is_cancelled,
  }
  if not ended then return nil end
  if ended.has_timed_out or not ended.messages[1] then
    error(("the run of %s has failed: %s"):format(run.name { fault }, ended.why), 0)
  end
  local result <const> = ended.messages[1].value
  if result.verdict ~= "fail" and fault.kind then files.remove_tree(folder) end
  return result
end

--- Runs the command without faults, and plans the trials.
-- @treturn table the result of the run
function Search:begin()
  local result <const> = run_worker(self, {})
  self.results[1] = result
  if result.verdict == "fail" then return result end
  self.trials, self.requests_count = plan.trials(result.requests)
  for i, trial in ipairs(self.trials) do trial.position, self.queue[#self.trials - i + 1] = i, trial end
  self.limit = self.options.timeout or ("%ds"):format((LIMIT_MS + LIMIT_FACTOR * result.wall_ms) // 1000)
  return result
end

local function finish(self, trial, result)
  self.tried = self.tried + 1
  table.insert(self.results, result)
  if result.verdict == "undecided" then self.unreached = self.unreached + 1 else self.covered[trial.number] = true end
end

-- Of several trials that fail at the same time, the first one in the plan is the suspect. So the result of a search
-- does not depend on which run is faster.
local function accuse(self, trial, result)
  local other <const> = self.suspect
  trial.result = result
  if other and other.position < trial.position then return table.insert(self.queue, trial) end
  self.suspect = trial
  if other then table.insert(self.queue, other) end
end

local function work(self, deadline_ms)
  while self.queue[1] and not self.suspect and task.now_ms() < deadline_ms do
    local trial <const> = table.remove(self.queue)
    local result <const> = run_worker(self, trial.fault, function()
      return self.suspect and self.suspect.position < trial.position or task.now_ms() >= deadline_ms
    end)
    if not result then
      table.insert(self.queue, trial)
    elseif result.verdict == "fail" then
      accuse(self, trial, result)
    elseif result.verdict == "undecided" and trial.other_path then
      trial.fault, trial.other_path = trial.other_path, nil
      table.insert(self.queue, trial)
    else
      finish(self, trial, result)
    end
  end
end

-- Returns whether a failure happens again while no other run is active. A slow run is not repeated.
local function repeats(self, suspect)
  local budget_ms <const> = math.max(REPEATS_MS, REPEATS_SHARE * texts.ms(self.options["for"]))
  for count = 1, REPEATS do
    if count * suspect.result.wall_ms > budget_ms then break end
    if run_worker(self, suspect.fault).verdict ~= "fail" then return false end
  end
  return true
end

--- Tries the faults, until one makes the command fail again and again.
-- @tparam number deadline_ms on the clock of kvserver.task; runs that are active then do not count
-- @treturn ?table the result of a failed run
-- @treturn boolean whether this failure has repeated
function Search:find(deadline_ms)
  local chance_failure
  while self.queue[1] and task.now_ms() < deadline_ms do
    children.in_parallel(self.options.jobs, work, self, deadline_ms)
    local suspect <const> = self.suspect
    if suspect then
      finish(self, suspect, suspect.result)
      if repeats(self, suspect) then return suspect.result, true end
      chance_failure, self.suspect = chance_failure or suspect.result, nil
    end
  end
  return chance_failure, false
end

return M
