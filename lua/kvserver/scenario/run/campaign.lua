--- Runs one scenario with many seeds, on all processors, until the first failure.
--
-- Each child process (kvserver.scenario.run.children) runs the scenario with a few seeds, and sends a message for each
-- seed. The parent process adds up the results.
local children = require "kvserver.scenario.run.children"
local progress = require "kvserver.base.progress"
local report = require "kvserver.scenario.run.report"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local verdicts = require "kvserver.scenario.run.verdict"

local M = {}

local SEEDS_PER_CHILD <const> = 10
local CHILD_TIMEOUT_MS <const> = 600000
-- In a campaign with at least this many seeds, each event of kv.sometimes must happen at least once. This does
-- not apply to a shrunk scenario, which has too few faults.
local SOMETIMES_SEEDS_MIN <const> = 50

-- ---- the children ----

--- Runs a scenario in a child process of a campaign.
-- @tparam table list a list with the scenario as its only item
-- @tparam table options the options of the runner, including `seeds`
-- @tparam function run_once (scenario, options, seed) -> result
-- @treturn integer the exit code
function M.work(list, options, run_once)
  options.quiet = true
  for seed = options.seeds.first, options.seeds.last do
    local result = run_once(list[1], options, seed)
    if result.verdict == "fail" and not result.kept and not options.no_report then -- runs the seed again, with a report
      options.is_repeated = true
      result = run_once(list[1], options, seed)
    end
    children.send("seed", {
      seed = seed, verdict = result.is_chance and "idle" or result.verdict, why = verdicts.text(result), ms = result.ms,
      operations = result.operations, happened = result.happened, kept = result.kept,
      counts = result.counts, gap_ms = result.gap_ms,
    })
    if result.verdict == "fail" then return 1 end
  end
  return 0
end

local function arguments(self, first, last)
  local list = {
    "--script", self.options.file, "--worker", "--seeds", ("%d..%d"):format(first, last),
    "--only", "^" .. self.scenario.name:gsub("%p", "%%%0") .. "$",
  }
  if self.options.no_report then list[#list + 1] = "--no-report" end
  for _, name in ipairs { "report", "for", "slack", "results" } do
    local value <const> = self.options[name]
    if value then table.move({ "--" .. name, value }, 1, 2, #list + 1, list) end
  end
  return list
end

-- ---- the results ----

local Campaign = {}
Campaign.__index = Campaign

function Campaign:add(one)
  self.done = self.done + 1
  self.ms = self.ms + one.ms
  self.operations = self.operations + one.operations
  self.verdicts[one.verdict] = (self.verdicts[one.verdict] or 0) + 1
  for name, count in pairs(one.counts) do self.counts[name] = (self.counts[name] or 0) + count end
  if one.gap_ms then self.gap_ms = math.max(self.gap_ms or 0, one.gap_ms) end
  for name, happened in pairs(one.happened) do
    self.happened[name] = (self.happened[name] or 0) + (happened and 1 or 0)
  end
  local known <const> = self.first[one.verdict]
  if not known or one.seed < known.seed then self.first[one.verdict] = one end
  if one.verdict == "fail" then self:fail(one) end
  return one.verdict
end

-- Records a failure, unless a failure with a smaller seed is known. This rule makes the result independent of timing.
function Campaign:fail(one)
  if not self.failure or one.seed < self.failure.seed then self.failure = one end
end

local function run_child(self, first, last)
  local ended <const> = children.run {
    arguments = arguments(self, first, last), timeout_ms = CHILD_TIMEOUT_MS, shares_terminal = true,
  }
  local verdict
  for _, message in ipairs(ended.messages) do verdict = self:add(message.value) end
  if (not ended.has_succeeded or first + #ended.messages <= last) and verdict ~= "fail" then
    self:fail { seed = first + #ended.messages, why = (ended.has_timed_out and "timeout: " or "") .. ended.why }
  end
end

-- A world that lacks a feature skips each seed, so further seeds are only tried if any seed was not skipped.
function Campaign:is_skipped()
  return self.verdicts.skipped == self.done
end

function Campaign:work()
  while self.next_seed <= self.last and not self.failure and not self:is_skipped() do
    local first <const> = self.next_seed
    self.next_seed = first + SEEDS_PER_CHILD
    run_child(self, first, math.min(self.last, first + SEEDS_PER_CHILD - 1))
  end
end

local function run_children(self, started)
  local _ <close> = progress.follow(function()
    local rate <const> = self.done / ((uv.hrtime() - started) / 1e9)
    return ("%d of %d seeds, %.1f/s, %.0f s left, %d failures"):format(self.done, self.count, rate,
      rate > 0 and (self.count - self.done) / rate or 0, self.failure and 1 or 0)
  end)
  children.in_parallel(self.options.jobs or uv.available_parallelism(), self.work, self)
end

local function names_of(map)
  local names = {}
  for name in pairs(map) do names[#names + 1] = name end
  table.sort(names)
  return names
end

local function print_sum(self, wall_s)
  print(("%d seeds in %.1f s, %.1f/s; %.0f s of virtual time"):format(self.done, wall_s, self.done / wall_s,
    self.ms / 1000))
  print("  " .. texts.counts(self.counts, self.operations, self.gap_ms))
  if self.verdicts.idle then print(("  a nemesis caused no fault: in %d seeds"):format(self.verdicts.idle)) end
  for _, name in ipairs(names_of(self.happened)) do
    print(("  sometimes %s: in %d seeds"):format(name, self.happened[name]))
  end
end

-- Returns the verdict, its reason, and the run that shows it.
local function verdict_of(self)
  if self.failure then return "fail", ("seed %d: %s"):format(self.failure.seed, self.failure.why), self.failure end
  if self:is_skipped() then return "skipped", self.first.skipped.why end
  local missing <const> = report.missing_events(self.happened)
  if missing and self.done - (self.verdicts.skipped or 0) >= SOMETIMES_SEEDS_MIN and not self.scenario.plan then
    return "fail", ("this did not happen with any seed: %s"):format(missing)
  end
  local reasons <const> = {}
  -- A nemesis with rare faults has none in some runs. That is no reason for doubt if most runs have passed with faults.
  local is_idle <const> = (self.verdicts.idle or 0) > (self.verdicts.pass or 0)
  for _, verdict in ipairs { "undecided", "skipped", is_idle and "idle" or nil } do
    local one <const> = self.first[verdict]
    reasons[#reasons + 1] = one and ("%d of %d seeds are %s; seed %d: %s"):format(self.verdicts[verdict], self.done,
      verdict, one.seed, one.why)
  end
  if not reasons[1] then return "pass" end
  return "undecided", table.concat(reasons, "\n"), self.first.undecided or self.first.skipped or self.first.idle
end

--- Runs a scenario with many seeds. Prints the totals.
-- @tparam table scenario
-- @tparam table options the options of the runner, including `seeds`
-- @tparam function commands seed -> the command line that repeats the run with this seed, and the one that shrinks it
-- @treturn table name, world, verdict, why, wall_ms
function M.run(scenario, options, commands)
  local self = setmetatable({
    scenario = scenario, options = options, next_seed = options.seeds.first, last = options.seeds.last,
    count = options.seeds.last - options.seeds.first + 1, done = 0, ms = 0, operations = 0, verdicts = {},
    happened = {}, counts = {}, first = {}, -- a verdict -> its run with the smallest seed
  }, Campaign)
  print(("%s (sim, seeds %d to %d)"):format(scenario.name, options.seeds.first, options.seeds.last))
  local started <const> = uv.hrtime()
  run_children(self, started)
  local verdict, why, example = verdict_of(self)
  local wall_ms <const> = (uv.hrtime() - started) / 1e6
  print_sum(self, wall_ms / 1000)
  print(("%s: %s"):format(verdict:upper(), scenario.name))
  if why then print((why:gsub("[^\n]+", "  %0"))) end
  local missing <const> = verdict == "pass" and report.missing_events(self.happened)
  if missing then print("  did not happen with these seeds: " .. missing) end
  if example then
    local replay <const>, shrink <const> = commands(example.seed)
    print("  run again: " .. replay .. (self.failure and "\n  shrink: " .. shrink or ""))
    if example.kept then print("  report: " .. example.kept .. "/report.html") end
  end
  return { name = scenario.name, world = "sim", verdict = verdict, why = why, wall_ms = wall_ms }
end

return M
