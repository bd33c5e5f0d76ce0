--- Searches for a run that finds a planted bug, and gives each bug its verdict.
--
--     search.run(bugs, { seeds = 1000, jobs = 2, recorded = { ["no-pre-vote"] = 7 }, open = open, report = print })
--
-- A test in the simulator first runs with the recorded seed. Any change to the simulator gives this seed another run,
-- so the search goes on with the seeds from 1. The bugs that are still missing get more seeds in each round, so that a
-- rare bug does not delay the others. The limit is a number of seeds, so the verdicts are the same on each machine.
local task = require "kvserver.task"
local trials = require "spec.mutants.trials"

local M = {}

local FEW_SEEDS <const> = 8
local SEEDS_GROWTH <const> = 5
local SEEDS_PER_RUN <const> = 40 -- a longer run could exceed the timeout of a trial

--- Calls `work` for each item of a list, in several tasks.
-- @tparam integer jobs the number of tasks
-- @tparam table list
-- @tparam function work
function M.in_parallel(jobs, list, work)
  local taken, workers = 0, {}
  for i = 1, jobs do
    workers[i] = task.spawn(function()
      while taken < #list do
        taken = taken + 1
        work(list[taken])
      end
    end)
  end
  for _, worker in ipairs(workers) do worker:join() end
end

-- Returns the first expected finding, or else the first other one. With some seeds, another check notices a bug before
-- the expected check can, so such a finding does not end the search.
local function try_ranges(how, mutant, ranges)
  local trial <close>, way <const> = how.open(mutant), trials.way_of(mutant)
  if not way.has_seeds then return way.try(trial, mutant) end
  local other
  for _, range in ipairs(ranges) do
    local first = range[1]
    while first <= range[2] do
      local last <const> = math.min(range[2], first + SEEDS_PER_RUN - 1)
      local finding <const> = way.try(trial, mutant, first, last)
      if finding and finding.is_expected then return finding end
      other, first = other or finding, (finding and finding.seed or last) + 1
    end
  end
  return other
end

local function explain_miss(mutant, other)
  return other and ("NOT EXPECTED (%s): %s"):format(table.concat(mutant.expect, ", "), other.why)
    or "NOT FOUND by " .. trials.way_of(mutant).test(mutant)
end

--- Tests bugs.
-- @tparam {table,...} bugs
-- @tparam table how a table with these fields:
--   - `seeds`: the last seed to try
--   - `jobs`: the number of bugs that are tested at the same time
--   - `recorded`: maps the name of a bug to the seed to try first
--   - `open(mutant)`: returns a trial (see trials.lua) whose program has the bug, as a `<close>` value
--   - `report(result)`: is called once for each bug. A result has `mutant`, `ms`, an optional `finding`, and the text
--     `failure` unless the bug was found as expected
-- @treturn integer the number of failures
function M.run(bugs, how)
  local open, failures = {}, 0
  for i, mutant in ipairs(bugs) do open[i] = { mutant = mutant, ms = 0 } end
  local first, last = 1, math.min(FEW_SEEDS, how.seeds)
  while open[1] do
    local missing <const> = {}
    M.in_parallel(how.jobs, open, function(result)
      local mutant <const>, start_ms <const> = result.mutant, task.now_ms()
      local seed <const>, ranges <const> = how.recorded[mutant.name], { { first, last } }
      if seed and seed > 1 and first == 1 then table.insert(ranges, 1, { seed, seed }) end
      local ok <const>, finding <const> = pcall(try_ranges, how, mutant, ranges)
      result.finding, result.ms = ok and finding or result.finding, result.ms + task.now_ms() - start_ms
      if not ok then
        result.failure = "ERROR: " .. tostring(finding)
      elseif not (finding and finding.is_expected) then
        if trials.way_of(mutant).has_seeds and last < how.seeds then return table.insert(missing, result) end
        result.failure = explain_miss(mutant, result.finding)
      end
      if result.failure then failures = failures + 1 end
      how.report(result)
    end)
    open, first, last = missing, last + 1, math.min(last * SEEDS_GROWTH, how.seeds)
  end
  return failures
end

return M
