--- Applies known bugs (mutants) one at a time to a copy of the source, and checks that the tests find them.
--
--     kvserver --script spec/mutants/run.lua --build DIR [--seeds N] [--only NAME,...] [--no-clean-run]
--
-- DIR must contain a finished build of this source. The copy is created in DIR/mutants. The bugs are in list.lua,
-- syncs.lua and scenarios.lua. Each bug names the test that must find it. If this test is the campaign, it must find
-- the bug within N seeds. The unchanged source must pass all these tests.
--
-- Prints a table. The exit code is 1 if a bug was not found as expected, or if the unchanged source failed a test.
local directory = require "spec.support.directory"
local arguments = require "kvserver.base.arguments"
local child = require "spec.support.child"
local detectors = require "spec.mutants.detectors"
local edits = require "spec.mutants.edits"
local mutants = require "spec.mutants.list"
local options_table = require "kvserver.node.options"
local process = require "kvserver.process"
local scenarios = require "spec.mutants.scenarios"
local syncs = require "spec.mutants.syncs"
local task = require "kvserver.task"

local BUILD_TIMEOUT_MS <const> = 300000
local RUN_TIMEOUT_MS <const> = 600000
local SCENARIO_SEEDS <const> = 200
local SCENARIO_RUNS <const> = 10
local FORMAT <const> = "%-29s %-24s %-21s %6s  %s %s"

local OPTIONS <const> = {
  { flag = "--build", argument = "DIR", help = "The directory of a finished build (default: build)" },
  { flag = "--seeds", argument = "N", parse = options_table.integer(1, 1000000),
    help = "The number of seeds after which the campaign gives up (default: 2000)" },
  { flag = "--only", argument = "NAME,...", help = "Test only bugs whose name contains one of these texts" },
  { flag = "--no-clean-run", help = "Skip the run on the unchanged source, which must pass all tests" },
}
local USAGE <const> = "run.lua [OPTIONS]"

-- ---- the copy ----

local function shell(line)
  local done = process.run { args = { "/bin/sh", "-ec", line }, timeout_ms = BUILD_TIMEOUT_MS }
  if done.code ~= 0 then error(line .. ": " .. done.stderr, 0) end
end

-- Copies the source and the build. The files keep their modification times, so that make only rebuilds the files that
-- a bug changes.
local function make_copy(build, copy)
  shell(("rm -rf %s && mkdir -p %s/build && cp -a Makefile src lua %s"):format(copy, copy, copy))
  shell(("cd %s && cp -a src $(ls -d llhttp 2>/dev/null) *.stamp lua_modules.* mutants/build"):format(build))
end

local function write_file(path, text)
  local file <close> = assert(io.open(path, "wb"))
  file:write(text)
end

-- Returns the paths of the source file that an edit changes and of the corresponding object file.
local function places(copy, edit)
  return copy .. "/" .. edit[1], copy .. "/build/" .. (edit[1]:gsub("%.c$", ".o"))
end

local function plant(copy, mutant)
  for _, edit in ipairs(mutant.edits) do
    local path <const>, object <const> = places(copy, edit)
    for _, place in ipairs { path, object } do
      shell(("test -e %s.before || cp -a %s %s.before"):format(place, place, place))
    end
    write_file(path, edits.apply(edit, directory.read_file(path)))
  end
end

-- Restores the source files and the object files with their old modification times.
local function undo(copy, mutant)
  for _, edit in ipairs(mutant.edits) do
    for _, place in ipairs { places(copy, edit) } do
      shell(("if test -e %s.before; then mv %s.before %s; fi"):format(place, place, place))
    end
  end
end

local function make(copy)
  local done = process.run {
    args = { "make", "-s", "-j2", "-C", copy, "build/kvserver" }, timeout_ms = BUILD_TIMEOUT_MS,
    env = { MAKEFLAGS = false, MFLAGS = false, MAKELEVEL = false, MAKEOVERRIDES = false },
  }
  if done.code ~= 0 then error("the mutant does not compile: " .. done.stderr, 0) end
end

-- ---- the campaign ----

local function campaign(kvserver, file, seeds)
  local done <const> = process.run {
    args = { kvserver, "--script", file or "scenarios/campaign.lua", "--seeds", "1.." .. seeds, "--no-report" },
    timeout_ms = RUN_TIMEOUT_MS,
  }
  done.stdout = child.repeatable(done.stdout)
  return done
end

-- Returns the detector, the message and the seed of the first failure. Returns nil if the campaign passes.
local function by_campaign(kvserver, mutant, seeds)
  local done = campaign(kvserver, mutant.campaign, seeds)
  if done.code == 0 then return nil end
  local seed, why = done.stdout:match("\n  seed (%d+): (.*)\n  run again: ")
  if not seed and done.stdout:find "this did not happen with any seed" then return nil end -- too few seeds
  if not seed then error("the campaign failed, but reported no seed: " .. done.stdout .. done.stderr, 0) end
  why = done.stderr:match("[^\n]*check failed[^\n]*") or why:match("^[^\n]*")
  return detectors.of(why), why, math.tointeger(seed)
end

local function run_spec(kvserver, file)
  local line <const> = 'exec "$0" "$(command -v busted)" --ignore-lua --output=plainTerminal "$1"'
  return process.run { args = { "/bin/sh", "-c", line, kvserver, file }, timeout_ms = RUN_TIMEOUT_MS }
end

local function by_spec(kvserver, mutant)
  local done = run_spec(kvserver, mutant.spec)
  if done.code == 0 then return nil end
  if done.stdout:find(mutant.expect[1], 1, true) then return "its spec", mutant.expect[1] end
  return "another spec", done.stdout:match("Failure[^\n]*\n[^\n]*") or done.stdout .. done.stderr
end

-- Runs a single node on a disk that loses unsynced data. Kills the node at many of its disk calls, and then at random
-- times.
local function torture(kvserver)
  return process.run {
    args = {
      kvserver, "--script", "scenarios/torture.lua", "--disk", "lossy", "--size", "1", "--rounds", "10", "--seed", "1",
    },
    timeout_ms = RUN_TIMEOUT_MS,
  }
end

local function by_torture(kvserver)
  local done = torture(kvserver)
  if done.code == 0 then return nil end
  local why = done.stdout:match("FAILED: ([^\n]*)")
  if not why then error("scenarios/torture.lua failed, but reported no failure: " .. done.stdout .. done.stderr, 0) end
  return "torture", why
end

local function run_scenario(kvserver, scenario, ...)
  local done <const> = process.run {
    args = {
      kvserver, "--script", scenario.file, "--world", scenario.world, "--only", scenario.only or ".", "--quiet", ...,
    },
    timeout_ms = RUN_TIMEOUT_MS,
  }
  done.stdout = child.repeatable(done.stdout)
  return done
end

-- Looks for a seed with which the scenario fails in the simulator. A second run with this seed must fail in the same
-- way.
local function by_seeds(kvserver, scenario)
  local done = run_scenario(kvserver, scenario, "--seeds", "1.." .. SCENARIO_SEEDS)
  if done.code == 0 then return nil end
  local seed = done.stdout:match "again: [^\n]* %-%-seed (%d+)"
  if not seed then error("the scenario failed, but reported no seed: " .. done.stdout .. done.stderr, 0) end
  local once = run_scenario(kvserver, scenario, "--seed", seed)
  local again = run_scenario(kvserver, scenario, "--seed", seed)
  if once.stdout ~= again.stdout then
    return nil, "the failure cannot be repeated with the same seed"
  end
  return once.stdout, seed
end

-- Runs the scenario with real nodes until it fails. These runs are not repeatable, so several runs may be needed
-- to find the bug.
local function by_runs(kvserver, scenario)
  for seed = 1, SCENARIO_RUNS do
    local done = run_scenario(kvserver, scenario, "--seed", tostring(seed))
    if done.code ~= 0 then return done.stdout, seed end
  end
  return nil
end

local function by_scenario(kvserver, mutant)
  local scenario <const> = mutant.scenario
  local how <const> = scenario.world == "sim" and by_seeds or by_runs
  local output, seed = how(kvserver, scenario)
  if not output then return nil, seed end
  local text <const> = mutant.expect[1]
  if output:find(text, 1, true) then return "its scenario", text, math.tointeger(tonumber(seed)) end
  local why <const> = output:match("FAIL[^\n]*\n(.-)\n  run again:") or output
  return "something else", why, math.tointeger(tonumber(seed))
end

-- Returns the function that tests a bug, and the name of the test in the printed table. Returns nil if the campaign
-- must find the bug.
local function way_of(mutant)
  if mutant.spec then return by_spec, "its spec" end
  if mutant.torture then return by_torture, "torture" end
  if mutant.scenario then return by_scenario, "its scenario" end
end

local function expected(mutant, detector)
  local _, its = way_of(mutant)
  if its then return detector == its end
  for _, name in ipairs(mutant.expect) do
    if name == detector then return true end
  end
  return false
end

-- ---- the table ----

local function print_row(...)
  print((FORMAT:format(...):gsub("%s+$", "")))
end

-- Applies a bug, builds the copy and runs the test. Returns whether the bug was found as expected, and the seed.
local function try(options, copy, mutant)
  local kvserver <const> = copy .. "/build/kvserver"
  plant(copy, mutant)
  make(copy)
  local detector, why, seed
  local find <const> = way_of(mutant)
  if find then
    detector, why, seed = find(kvserver, mutant)
  else
    detector, why, seed = by_campaign(kvserver, mutant, options.seeds)
  end
  local right = detector ~= nil and expected(mutant, detector)
  local want <const> = mutant.spec or mutant.torture and "torture: " .. (why or "") or table.concat(mutant.expect, ", ")
  local remark = ""
  if not right then remark = detector and "<- NOT EXPECTED: " .. why or "<- NOT FOUND" end
  print_row(mutant.name, mutant.seen, detector or "-", seed or "-", want, remark)
  return right, seed
end

local function chosen(only)
  local list = {}
  for _, source in ipairs { mutants, syncs, scenarios } do
    for _, mutant in ipairs(source) do
      local wanted = not only
      for name in (only or ""):gmatch("[^,]+") do wanted = wanted or mutant.name:find(name, 1, true) ~= nil end
      if wanted then list[#list + 1] = mutant end
    end
  end
  if #list == 0 then arguments.fail("--only: expected a part of the name of a bug", arguments.help(OPTIONS, USAGE)) end
  return list
end

-- Runs a scenario on the unchanged source: with all seeds in the simulator, or once with real nodes.
local function run_without_bug(scenario)
  if scenario.world == "sim" then return run_scenario(process.self(), scenario, "--seeds", "1.." .. SCENARIO_SEEDS) end
  return run_scenario(process.self(), scenario, "--seed", "1")
end

local function without_bugs(options, list)
  local started <const> = task.now_ms()
  local seeds, tortured, finished, campaigns, done = 0, false, {}, {}, { code = 0 }
  for _, mutant in ipairs(list) do
    if mutant.spec and done.code == 0 then done = run_spec(process.self(), mutant.spec) end
    local scenario <const> = mutant.scenario
    local once <const> = scenario and not finished[scenario.file .. scenario.world]
    if once then finished[scenario.file .. scenario.world] = true end
    if once and done.code == 0 then done = run_without_bug(scenario) end
    if not way_of(mutant) then
      campaigns[mutant.campaign or "scenarios/campaign.lua"] = true
      seeds = options.seeds
    end
    tortured = tortured or mutant.torture
  end
  for file in pairs(campaigns) do
    if done.code == 0 then done = campaign(process.self(), file, seeds) end
  end
  if tortured and done.code == 0 then done = torture(process.self()) end
  local passed <const> = done.code == 0
  print(("the unchanged source %s: %d seeds%s, the scenarios and the specs, in %.0f s"):format(
    passed and "passed" or "FAILED", seeds, tortured and ", the torture" or "", (task.now_ms() - started) / 1000))
  if not passed then print(done.stdout) end
  return passed
end

local function main(...)
  io.stdout:setvbuf("line")
  local options <const> = arguments.read_script(OPTIONS, { ... }, USAGE)
  options.build, options.seeds = options.build or "build", options.seeds or 2000
  local copy <const> = options.build .. "/mutants"
  local list <const> = chosen(options.only)
  local started <const> = task.now_ms()
  local wrong, seeds, campaigns = 0, 0, 0
  make_copy(options.build, copy)
  print_row("mutant", "seen in", "found by", "seed", "expected", "")
  for _, mutant in ipairs(list) do
    local ok, right, seed = pcall(try, options, copy, mutant)
    undo(copy, mutant)
    if not ok then
      print_row(mutant.name, mutant.seen, "-", "-", "", "<- ERROR: " .. tostring(right))
      right = false
    end
    wrong = wrong + (right and 0 or 1)
    if not way_of(mutant) then
      campaigns = campaigns + 1
      seeds = seeds + (seed or options.seeds)
    end
  end
  print(("%d of %d bugs found as expected, after %.0f seeds on average, in %.0f s"):format(#list - wrong, #list,
    seeds / math.max(1, campaigns), (task.now_ms() - started) / 1000))
  local passed = options.no_clean_run or without_bugs(options, list)
  if wrong > 0 or not passed then os.exit(1, true) end
end

main(...)
