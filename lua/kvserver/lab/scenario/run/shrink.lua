--- Implements --shrink: turns a seed that fails into a scenario with few faults, shrunk.lua.
--
--     local result = shrink.run(scenario, options)
--     shrink.run_briefly(scenario, options, failure)   -- after a plain run
--
-- shrink/search.lua chooses the candidates, shrink/candidate.lua runs them, and shrink/file.lua composes the file. Even
-- the first run is in a child process, because the failure can be a crash of the program.
local arguments = require "kvserver.base.arguments"
local candidate = require "kvserver.scenario.run.shrink.candidate"
local file = require "kvserver.scenario.run.shrink.file"
local files = require "kvserver.base.files"
local loop = require "kvserver.loop"
local mistake = require "kvserver.base.mistake"
local progress = require "kvserver.base.progress"
local report = require "kvserver.scenario.run.report"
local searches = require "kvserver.scenario.run.shrink.search"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local M = {}

local NAME <const> = "shrunk.lua"
local USAGE <const> = "Usage: kvserver --script FILE --seed N --shrink [--report DIR]"
local RUN_TIMEOUT_MS <const> = 3600000
-- A candidate can hang. It may take this much real time, and this multiple of the time of the first run.
local CANDIDATE_TIMEOUT_MS <const>, CANDIDATE_TIMEOUT_TIMES <const> = 60000, 20
-- A plain run spends about this much work (kvserver.scenario.run.search) on shrinking, if that allows enough runs.
local BRIEF_WORK <const>, BRIEF_RUNS_MIN <const> = 4000, 10

local function print_indented(text)
  print((text:gsub("[^\n]+", "  %0")))
end

-- ---- the search ----

-- Runs a search until it ends, or until Ctrl-C. Returns whether it was interrupted.
local function run_search(search, options)
  local is_interrupted = false
  local searcher <const> = task.spawn(search.run, search)
  local watcher <const> = task.spawn(function()
    loop.wait_interrupt()
    is_interrupted = true
    searcher:cancel()
  end)
  local started_ms <const> = task.now_ms()
  local _ <close> = not options.quiet and progress.follow(function()
    return ("shrinking: %d faults left, %d runs, %.0f s; Ctrl-C keeps the best so far"):format(#search.best.faults,
      search.runs, (task.now_ms() - started_ms) / 1000)
  end)
  local ok <const>, why = pcall(searcher.join, searcher)
  watcher:cancel()
  if not ok and not is_interrupted then error(why, 0) end
  return is_interrupted
end

-- ---- the result ----

local function write_file(path, text)
  local ok <const>, why <const> = pcall(files.write, path, text)
  if not ok then mistake.raise(("cannot write %s: %s"):format(NAME, why)) end
end

-- Writes the report next to shrunk.lua. It comes from the original file, so that it cites the user's lines.
local function write_report(self, folder, command)
  local reports <const>, seed <const> = folder .. "/run", self.options.seed
  candidate.run({ file = self.options.file, seed = seed, report = reports },
    { name = self.scenario.name, plan = self.search.best, replay = ("%s --seed %d"):format(command, seed) },
    RUN_TIMEOUT_MS)
  for _, name in ipairs(files.names(reports .. "/latest")) do
    files.check(folder, uv.fs_rename(reports .. "/latest/" .. name, folder .. "/" .. name))
  end
  files.remove_tree(reports)
end

-- Runs shrunk.lua as a user would. Returns whether the same check fails.
local function confirm(self, folder, offset, is_elsewhere)
  local path <const>, elsewhere <const> = folder .. "/" .. NAME, folder .. "/run"
  assert(files.make_directory(elsewhere))
  local outcome <const> = candidate.run({ file = path, cwd = is_elsewhere and elsewhere or nil },
    { name = self.scenario.name }, RUN_TIMEOUT_MS)
  files.remove_tree(elsewhere)
  if self.source.text and outcome.why then -- converts positions in the copy to positions in the original
    outcome.why = outcome.why:gsub("shrunk%.lua:(%d+):", function(line)
      return ("%s:%d:"):format(self.source.path:match "[^/]*$", tonumber(line) - offset)
    end)
  end
  return candidate.check_of(outcome) == self.search.check
end

-- Writes shrunk.lua and its report. Returns the command that runs it, and its folder. The folder has a name of its own,
-- so that a later run of shrunk.lua with the same --report does not replace it.
local function save(self)
  local search <const>, seed <const> = self.search, self.options.seed
  local folder <close> = report.open(self.options, { name = "shrunk " .. self.scenario.name }, seed)
  local text <const>, offset <const> = file.text(self.source, {
    name = self.scenario.name, seed = seed, plan = search.best, why = search.outcome.why,
  })
  local path <const> = folder.path .. "/" .. NAME
  write_file(path, text)
  report.close(folder, { verdict = "fail" })
  if not confirm(self, folder.path, offset, true) then
    arguments.warn(confirm(self, folder.path, offset, false)
      and ("%s fails in the same way only in the working directory %s"):format(NAME, uv.cwd())
      or NAME .. " did not fail in the same way; the scenario depends on something other than its seed")
  end
  local command <const> = "kvserver --script " .. texts.shell_word(path)
  write_report(self, folder.path, command)
  return command, folder.path
end

local function count_effects(faults)
  local count = 0
  for _, fault in ipairs(faults) do count = count + (fault.effect and 1 or 0) end
  return count
end

local function print_fault(fault)
  print(("%10.3f  %s"):format(fault.at / 1000, fault.effect or fault.name))
end

local function print_summary(search, first, wall_ms)
  local faults <const> = search.best.faults
  print(("shrunk from %d to %d faults"):format(math.max(count_effects(first.faults), #faults), #faults))
  for _, fault in ipairs(faults) do print_fault(fault) end
  if #first.starts == 0 then
    print "  the run has no random faults: it fails without a call of c:nemesis"
  elseif #faults == 0 then
    print "  the failure needs none of the random faults"
  end
  local parts <const> = file.settings(search.best)
  if not search.outcome.has_crashed then table.insert(parts, 1, "fails at " .. texts.duration(search.outcome.ms)) end
  parts[#parts + 1] = ("%d run%s in %s"):format(search.runs + 1, search.runs > 0 and "s" or "", texts.duration(wall_ms))
  print("  " .. table.concat(parts, ", "))
end

local function read_source(scenario, options)
  local source <const>, why = file.source(options.file, scenario.plan ~= nil) -- the result can replace a shrunk file
  if not source then arguments.fail("--shrink: " .. why, USAGE) end
  if options.report then -- a wrong path must not be noticed only after the search
    local ok <const>, problem = files.make_directory(options.report)
    if not ok then mistake.raise("--report: " .. problem) end
  end
  return source
end

-- Runs the seed of the options, and returns its outcome. If it fails, prepares `self.search`.
local function run_original(self, runs_max)
  local name <const>, options <const>, own <const> = self.scenario.name, self.options, self.scenario.plan or {}
  local started_ms <const>, how <const> = task.now_ms(), { file = options.file, seed = options.seed }
  local plan <const> = {
    faults = own.faults, nodes = own.nodes, clients = own.clients, duration = options["for"] or own.duration,
    slack = options.slack or own.slack,
  }
  local first <const> = candidate.run(how, { name = name, plan = plan }, RUN_TIMEOUT_MS)
  if first.verdict ~= "fail" then return first end
  local timeout_ms <const> = CANDIDATE_TIMEOUT_MS + CANDIDATE_TIMEOUT_TIMES * (task.now_ms() - started_ms)
  self.search = searches.new {
    plan = plan, outcome = first, check_of = candidate.check_of, jobs = options.jobs or uv.available_parallelism(),
    runs_max = runs_max,
    run = function(other, limit_ms)
      return candidate.run(how, { name = name, plan = other, limit_ms = limit_ms }, timeout_ms)
    end,
  }
  return first
end

--- Runs a scenario with the seed of the options. If it fails, shrinks it and writes shrunk.lua. Prints the results.
-- @tparam table scenario
-- @tparam table options the options of the runner
-- @treturn table name, world, verdict and why (of the original run), wall_ms, is_interrupted
function M.run(scenario, options)
  local self <const> = { scenario = scenario, options = options, source = read_source(scenario, options) }
  local started_ms <const> = task.now_ms()
  print(("%s (sim, seed %d)"):format(scenario.name, options.seed))
  local first <const> = run_original(self)
  local result <const> = { name = scenario.name, world = "sim", verdict = first.verdict, why = first.why }
  print(("%s: %s, %s of scenario time"):format(first.verdict:upper(), scenario.name, texts.duration(first.ms)))
  if first.why then print_indented(first.why) end
  if self.search then
    result.is_interrupted = run_search(self.search, options)
    if result.is_interrupted then print "interrupted: this is the smallest failure so far" end
    print_summary(self.search, first, task.now_ms() - started_ms)
    local command <const>, folder <const> = save(self)
    print("  run again: " .. command)
    if uv.fs_stat(folder .. "/report.html") then print(("  report: %s/report.html"):format(folder)) end
  else
    print "  nothing to shrink, because this seed does not fail"
  end
  result.wall_ms = task.now_ms() - started_ms
  return result
end

--- Shrinks the failure of a plain run, as far as this is quick. Prints and writes nothing unless it removes a fault.
-- @tparam table scenario
-- @tparam table options the options of the runner
-- @tparam table failure the outcome of the seed (kvserver.scenario.run.search)
-- @treturn string "complete", "interrupted", or "partial" if --shrink may find more
function M.run_briefly(scenario, options, failure)
  local runs_max <const> = failure.work and not failure.has_real_time and BRIEF_WORK // failure.work or 0
  local source <const> = runs_max >= BRIEF_RUNS_MIN and file.source(options.file)
  if not source then return "partial" end
  local own <const> = setmetatable({ seed = failure.seed }, { __index = options })
  local self <const> = { scenario = scenario, options = own, source = source }
  local before <const> = count_effects(run_original(self, math.floor(runs_max)).faults)
  if not self.search then return "partial" end
  local is_interrupted <const> = run_search(self.search, options)
  local faults <const> = self.search.best.faults
  if count_effects(faults) < before then
    print(("  shrunk from %d to %d faults: %s"):format(before, count_effects(faults), (save(self))))
    for _, fault in ipairs(options.quiet and {} or faults) do
      if fault.effect then print_fault(fault) end
    end
  end
  if is_interrupted then return "interrupted" end
  return self.search.is_exhausted and "partial" or "complete"
end

return M
