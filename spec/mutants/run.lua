--- Builds a program for each known bug (mutant), and checks that the tests find the bug.
--
--     make mutants ARGS="[--only NAME,...] [--tenth COMMIT] [--seeds N] [--jobs N] [--record] [--no-clean-run]"
--
-- The bugs are in list.lua, syncs.lua and scenarios.lua. Each bug names the test that must find it (trials.lua). The
-- unchanged source must pass all these tests. The source tree is not changed: only the files with the bug are
-- compiled, and linked with the other objects of the build. make passes its commands in MUTANTS_COMPILE and
-- MUTANTS_LINK.
--
-- A test in the simulator first runs with the seed in seeds.lua, and then with a few others. The bugs that are still
-- missing get more seeds in each further round, so that a rare bug does not delay the others. --tenth has only the
-- first round. Any change to the simulator gives a seed another run, so the missing bugs are then "undecided", which is
-- no failure.
--
-- Prints a line for each bug as soon as its result is known. The exit code is 1 if a bug was not found as expected, or
-- if the unchanged source failed a test.
local arguments = require "kvserver.base.arguments"
local choice = require "spec.mutants.choice"
local directory = require "spec.support.directory"
local edits = require "spec.mutants.edits"
local options_table = require "kvserver.node.options"
local process = require "kvserver.process"
local recorded = require "spec.mutants.seeds"
local task = require "kvserver.task"
local trials = require "spec.mutants.trials"
local uv = require "luv"

local BUILD <const> = process.self():match "^(.*)/"
local BUILD_TIMEOUT_MS <const> = 600000
local TIMEOUT_MS <const> = 900000
local TENTH_TIMEOUT_MS <const> = 120000
local FEW_SEEDS <const> = 4
local SEEDS_GROWTH <const> = 5
local SEEDS_PER_RUN <const> = 40 -- a longer run could exceed the timeout
local SEEDS_FILE <const> = "spec/mutants/seeds.lua"
local FORMAT <const> = "%-40s %-24s %-21s %5s %6s  %s"

local function commit(text)
  if text:find "^%x+$" then return text end
  return nil, "expected the hexadecimal name of a commit"
end

local OPTIONS <const> = {
  { flag = "--only", argument = "NAME,...",
    help = "Test only bugs whose name contains one of these texts. A text with a slash selects by the test's file" },
  { flag = "--tenth", argument = "COMMIT", parse = commit,
    help = "Test a tenth of the bugs, which the commit chooses, with few seeds" },
  { flag = "--seeds", argument = "N", parse = options_table.integer(1, 1000000),
    help = "The number of seeds after which the search for a bug gives up (default: 2000)" },
  { flag = "--jobs", argument = "N", parse = options_table.integer(1, 1000),
    help = "The number of bugs that are tested at the same time (default: the number of processors)" },
  { flag = "--record", help = "Write the seeds that find the bugs to " .. SEEDS_FILE },
  { flag = "--no-clean-run", help = "Skip the run on the unchanged source, which must pass all tests" },
}
local USAGE <const> = "run.lua [OPTIONS]"

-- ---- the program with a bug ----

local function shell(line, stdin)
  local done <const> = process.run { args = { "/bin/sh", "-ec", line }, stdin = stdin, timeout_ms = BUILD_TIMEOUT_MS }
  if done.code ~= 0 then error("the bug does not compile: " .. done.stderr, 0) end
end

local function command_of_make(name)
  return os.getenv(name) or error(name .. " is not set: run this script with `make mutants`", 0)
end

local function write_file(path, text)
  local file <close> = assert(io.open(path, "wb"))
  file:write(text)
end

-- Returns the path of the program, which is in `folder`.
local function build(folder, mutant)
  local link, modules = command_of_make "MUTANTS_LINK", nil
  local function compile(original, flags, source)
    local object <const> = ("%s/%s"):format(folder, original:gsub("/", "-"))
    shell(("%s %s -c -o %s -"):format(command_of_make "MUTANTS_COMPILE", flags, object), source)
    link = link:gsub("%S+", function(word) return word:sub(-#original - 1) == "/" .. original and object end)
  end
  for path, source in pairs(edits.apply_all(mutant.edits, directory.read_file)) do
    if path:find "%.c$" then
      compile(path:gsub("c$", "o"), "-x c -iquote " .. path:match "^(.*)/", ('#line 1 "%s"\n%s'):format(path, source))
    else -- a Lua module, which the program embeds
      local copy <const> = ("%s/%s"):format(folder, path:gsub("/", "-"))
      local is_valid <const>, why <const> = load(source, "@" .. path)
      if not is_valid then error("the bug does not compile: " .. why, 0) end
      write_file(copy, source)
      modules = modules or directory.read_file(BUILD .. "/lua_modules.S")
      local embedded <const> = modules:match(('"([^"\n]*/%sc)"'):format(path:gsub("%p", "%%%0"))) or path -- compiled
      modules = edits.apply({ "lua_modules.S", ('"%s"'):format(embedded), ('"%s"'):format(copy) }, modules)
    end
  end
  if modules then compile("lua_modules.o", "-x assembler", modules) end
  shell(("%s -o %s/kvserver"):format(link, folder))
  return folder .. "/kvserver"
end

-- ---- one bug ----

-- Runs the test of a bug with ranges of seeds, up to the first finding. A test without seeds runs once.
local function search(trial, mutant, ranges)
  local way <const> = trials.way_of(mutant)
  if not way.has_seeds then return way.try(trial, mutant) end
  for _, range in ipairs(ranges) do
    for first = range[1], range[2], SEEDS_PER_RUN do
      local finding <const> = way.try(trial, mutant, first, math.min(range[2], first + SEEDS_PER_RUN - 1))
      if finding then return finding end
    end
  end
  return nil
end

local function timeout_ms(options)
  return options.tenth and TENTH_TIMEOUT_MS or TIMEOUT_MS
end

local function try(options, mutant, ranges)
  local folder <const> = assert(uv.fs_mkdtemp(BUILD .. "/mutant.XXXXXX"))
  local _ <close> = setmetatable({}, { __close = function() process.run { args = { "rm", "-rf", folder } } end })
  return search({ program = build(folder, mutant), timeout_ms = timeout_ms(options) }, mutant, ranges)
end

-- Returns "found", "undecided" or "failed", and a remark. `ok` and `finding` are the results of `try` under pcall.
local function judge(options, mutant, ok, finding)
  if not ok then
    return options.tenth and finding == trials.TIMEOUT and "undecided" or "failed", "ERROR: " .. tostring(finding)
  end
  if finding and finding.is_expected then return "found" end
  local way <const> = trials.way_of(mutant)
  local remark <const> = finding and ("NOT EXPECTED (%s): %s"):format(table.concat(mutant.expect, ", "), finding.why)
    or "NOT FOUND by " .. way.test(mutant)
  return options.tenth and way.has_seeds and "undecided" or "failed", remark
end

-- ---- all bugs ----

local function print_row(...)
  print((FORMAT:format(...):gsub("%s+$", "")))
end

local function write_seeds()
  local lines <const> = {}
  for _, mutant in ipairs(choice.all()) do
    if recorded[mutant.name] then lines[#lines + 1] = ("  [%q] = %d,\n"):format(mutant.name, recorded[mutant.name]) end
  end
  table.sort(lines)
  local heading <const> = directory.read_file(SEEDS_FILE):match "^[^\n]*\n"
  write_file(SEEDS_FILE, ("%sreturn {\n%s}\n"):format(heading, table.concat(lines)))
end

local function in_parallel(options, list, work)
  local taken, workers = 0, {}
  for i = 1, options.jobs or uv.available_parallelism() do
    workers[i] = task.spawn(function()
      while taken < #list do
        taken = taken + 1
        work(list[taken])
      end
    end)
  end
  for _, worker in ipairs(workers) do worker:join() end
end

-- Tests the bugs, and adds their verdicts to `totals`. Returns the list of the findings, each with its `mutant`.
local function with_bugs(options, bugs, totals)
  local findings, missing = {}, {}
  local function test(mutant, ranges, is_last)
    local started <const> = task.now_ms()
    local ok <const>, result <const> = pcall(try, options, mutant, ranges)
    local has_seeds <const> = trials.way_of(mutant).has_seeds
    if ok and not result and has_seeds and not is_last then return table.insert(missing, mutant) end
    local verdict <const>, remark <const> = judge(options, mutant, ok, result)
    local finding <const> = ok and result or {}
    totals[verdict] = totals[verdict] + 1
    print_row(mutant.name, mutant.seen, finding.by or "-", finding.seed or "-",
      ("%.1f"):format((task.now_ms() - started) / 1000), remark and ("<- %s: %s"):format(verdict, remark) or "")
    if verdict ~= "found" then return end
    finding.mutant = mutant
    findings[#findings + 1] = finding
    if options.record and has_seeds then
      recorded[mutant.name] = finding.seed
      write_seeds()
    end
  end
  print_row("bug", "seen in", "found by", "seed", "s", "")
  local first, last = 1, math.min(FEW_SEEDS, options.seeds)
  while bugs[1] do
    in_parallel(options, bugs, function(mutant)
      local seed <const>, ranges <const> = recorded[mutant.name], { { first, last } }
      if seed and first == 1 then table.insert(ranges, 1, { seed, seed }) end
      test(mutant, ranges, options.tenth or last == options.seeds)
    end)
    bugs, missing = missing, {}
    first, last = last + 1, math.min(last * SEEDS_GROWTH, options.seeds)
    if bugs[1] then print(("%d bugs are left for the seeds %d to %d"):format(#bugs, first, last)) end
  end
  return findings
end

-- Repeats each run that has found a bug with the unchanged program. A test that always fails would find every bug.
local function without_bugs(options, findings, totals)
  local trial <const>, repeated <const> = { program = process.self(), timeout_ms = TIMEOUT_MS, is_clean = true }, {}
  in_parallel(options, findings, function(finding)
    local way <const> = trials.way_of(finding.mutant)
    local test <const> = way.test(finding.mutant) .. (way.has_seeds and ", seed " .. finding.seed or "")
    if repeated[test] then return end
    repeated[test] = true
    local ok <const>, failure <const> = pcall(way.try, trial, finding.mutant, finding.seed, finding.seed)
    if not failure then return end
    totals.failed = totals.failed + 1
    print(("the unchanged source FAILED %s: %s"):format(test, ok and failure.why or failure))
  end)
end

local function main(...)
  io.stdout:setvbuf("line")
  local options <const> = arguments.read_script(OPTIONS, { ... }, USAGE)
  options.seeds = options.seeds or 2000
  local bugs = choice.all()
  if options.tenth then bugs = choice.tenth(bugs, options.tenth) end
  if options.only then bugs = choice.matching(bugs, options.only) end
  if #bugs == 0 then arguments.fail("--only: expected a part of the name of a bug", arguments.help(OPTIONS, USAGE)) end
  local started <const>, totals <const> = task.now_ms(), { found = 0, undecided = 0, failed = 0 }
  local findings <const> = with_bugs(options, bugs, totals)
  if not options.no_clean_run then without_bugs(options, findings, totals) end
  print(("%d of %d bugs found as expected, in %.0f s"):format(totals.found, #bugs, (task.now_ms() - started) / 1000))
  if totals.undecided > 0 then
    print(('%d undecided: search their seeds with make mutants ARGS="--record --only NAME"'):format(totals.undecided))
  end
  print(("%d passed, %d failed"):format(totals.found, totals.failed))
  if totals.failed > 0 then os.exit(1, true) end
end

main(...)
