--- Runs a scenario of `kvserver --script` with many seeds (kvserver.scenario.run.search), and prints the result.
local blind_spots = require "kvserver.scenario.verbs.blind_spots"
local extras = require "kvserver.scenario.verbs.nemesis.extras"
local report = require "kvserver.scenario.run.report"
local searches = require "kvserver.scenario.run.search"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local M = {}

-- ---- the children ----

--- Runs a scenario in a child process of a campaign.
-- @tparam table list the chosen scenarios. With --last, those before that one run only for their effects
-- @tparam table options the options of the runner, including `seed`
-- @tparam function run_once (scenario, options, seed) -> result
-- @treturn integer the exit code
function M.work(list, options, run_once)
  options.quiet = true
  local unreported <const>, work = setmetatable({ report = false, is_repeated = false }, { __index = options }), 0
  for _, scenario in ipairs(list) do
    local is_last <const> = scenario.name == (options.last or scenario.name)
    extras.are_off = not is_last
    local outcome <const> = searches.outcome_of(run_once(scenario, is_last and options or unreported, options.seed))
    outcome.work = outcome.work + work
    work = outcome.work
    if is_last then
      searches.send(outcome)
      break
    end
  end
  return 0
end

local function arguments_of(scenario, options, report_folder, has_earlier)
  local only <const> = has_earlier and (options.only or "^") or "^" .. scenario.name:gsub("%p", "%%%0") .. "$"
  local list <const> = { "--script", options.file, "--worker", "--only=" .. only }
  if has_earlier then table.insert(list, "--last=" .. scenario.name) end
  for _, name in ipairs { "for", "slack", "results" } do
    if options[name] then table.move({ "--" .. name, options[name] }, 1, 2, #list + 1, list) end
  end
  if report_folder then table.move({ "--report", report_folder }, 1, 2, #list + 1, list) end
  return list
end

-- With --seeds and --report, each seed writes a report. Otherwise only a seed that is repeated for this purpose does.
local function program_of(scenario, options, has_earlier)
  local repeated <const> = arguments_of(scenario, options, options.report, has_earlier)
  table.insert(repeated, "--repeated")
  return {
    arguments = arguments_of(scenario, options, options.seeds and options.report, has_earlier), jobs = options.jobs,
    keeps_reports = options.report ~= nil, repeated = not options.no_report and { arguments = repeated },
    has_earlier = has_earlier,
    with_earlier = not has_earlier and not options.alone and program_of(scenario, options, true),
  }
end

--- Returns whether a scenario does not fail in a process of its own.
-- @tparam table scenario
-- @tparam table options the options of the runner
-- @tparam integer seed
-- @treturn boolean
function M.passes_alone(scenario, options, seed)
  if (uv.fs_stat(options.file) or {}).type ~= "file" then return false end
  return searches.run_alone({ arguments = arguments_of(scenario, options) }, seed).verdict ~= "fail"
end

-- ---- the results ----

local function names_of(map)
  local names = {}
  for name in pairs(map) do names[#names + 1] = name end
  table.sort(names)
  return names
end

local function print_counts(search)
  print("  " .. texts.counts(search.counts, search.operations, search.gap_ms))
  for _, line in ipairs(search:replaced()) do print("  " .. line) end
  for _, name in ipairs(names_of(search.happened)) do
    print(("  sometimes %s: in %d seeds"):format(name, search.happened[name]))
  end
end

-- Prints what follows the line with the verdict, and returns the result of the scenario.
local function conclude(scenario, search, commands, started_ns)
  local verdict <const>, why <const>, example <const> = search:verdict()
  if why then print((why:gsub("[^\n]+", "  %0"))) end
  local missing <const> = verdict == "pass" and report.missing_events(search.happened)
  if missing then print("  did not happen with these seeds: " .. missing) end
  for _, line in ipairs(verdict == "pass" and blind_spots.lines(search.blind_spots) or {}) do print("  " .. line) end
  if example then
    print("  run again: " .. commands(example.seed, search.program.has_earlier))
    if example.kept then print("  report: " .. example.kept .. "/report.html") end
  end
  report.warn { name = scenario.name, warnings = search.warnings }
  return {
    name = scenario.name, world = "sim", verdict = verdict, why = why, wall_ms = (uv.hrtime() - started_ns) / 1e6,
    failure = not search.program.has_earlier and search.first.fail or nil, -- shrinking runs a scenario alone
  }
end

--- Runs a scenario with the seeds of --seeds.
-- @tparam table scenario
-- @tparam table options the options of the runner, including `seeds`
-- @tparam function commands (seed, whether the earlier scenarios must run, too) -> the command that repeats the run
-- @treturn table name, world, verdict, why, wall_ms, and `failure`: the outcome of the seed that has failed
function M.run(scenario, options, commands)
  print(("%s (sim, seeds %d to %d)"):format(scenario.name, options.seeds.first, options.seeds.last))
  local started_ns <const> = uv.hrtime()
  -- A shrunk scenario has too few faults for the events of kv.sometimes.
  local search <const> = searches.over(program_of(scenario, options), options.seeds, not scenario.plan)
  local wall_s <const> = (uv.hrtime() - started_ns) / 1e9
  print(("%d seeds in %.1f s, %.1f/s; %.0f s of virtual time"):format(search.done, wall_s, search.done / wall_s,
    search.ms / 1000))
  print_counts(search)
  print(("%s: %s"):format(search:verdict():upper(), scenario.name))
  return conclude(scenario, search, commands, started_ns)
end

--- Continues the plain run of a scenario with further seeds.
-- @tparam table scenario
-- @tparam table options the options of the runner
-- @tparam function commands as for M.run
-- @tparam table result that of the first seed, which has not failed, with `wall_ms`
-- @treturn table as for M.run
function M.continue(scenario, options, commands, result)
  local started_ns <const>, first <const> = uv.hrtime() - result.wall_ms * 1e6, searches.outcome_of(result)
  local search <const> = searches.continue(program_of(scenario, options), first)
  local verdict <const>, _, example <const> = search:verdict()
  if example and example ~= first and example.last_lines and not options.quiet then
    print(("%s (sim, seed %d)%s"):format(scenario.name, example.seed, example.last_lines))
  end
  print(("%s: %s, %s, %s of scenario time, ran in %s"):format(verdict:upper(), scenario.name, search:range(),
    texts.duration(search.ms), texts.duration((uv.hrtime() - started_ns) / 1e6)))
  local all <const> = conclude(scenario, search, commands, started_ns)
  if verdict ~= "fail" then print_counts(search) end
  return all
end

return M
