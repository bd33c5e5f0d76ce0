--- Builds a program for each planted bug (mutant), and checks that the tests find the bug.
--
--     make mutants ARGS="[--only NAME,...] [--seeds N] [--jobs N] [--record] [--no-clean-run]"
--
-- The bugs are in list.lua, syncs.lua, scenarios.lua, milestones.lua, external.lua, power.lua and verdicts.lua. Each
-- bug names the test that must find it (trials.lua). The unchanged source must pass all these tests. The source tree is
-- not changed: only the files with the bug are compiled, and linked with the other objects of the build. make passes
-- its commands in MUTANTS_COMPILE and MUTANTS_LINK. search.lua chooses the seeds.
--
-- Prints a line for each bug as soon as its result is known. The exit code is 1 if a bug was not found as expected, or
-- if the unchanged source failed a test.
local arguments = require "kvserver.base.arguments"
local choice = require "spec.mutants.choice"
local directory = require "spec.support.directory"
local edits = require "spec.mutants.edits"
local files = require "kvserver.base.files"
local process = require "kvserver.process"
local recorded = require "spec.mutants.seeds"
local search = require "spec.mutants.search"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local trials = require "spec.mutants.trials"
local uv = require "luv"
local values = require "kvserver.base.values"

local BUILD <const> = process.self():match "^(.*)/"
local BUILD_TIMEOUT_MS <const> = 600000
local TIMEOUT_MS <const> = 900000
local SEEDS <const> = 1000 -- if one seed in 100 finds a bug, then one search in 23,000 misses it
local SEEDS_FILE <const> = "spec/mutants/seeds.lua"
local FORMAT <const> = "%-40s %-24s %-21s %5s %6s  %s"

local OPTIONS <const> = {
  { flag = "--only", argument = "NAME,...",
    help = "Test only bugs whose name contains one of these texts. A text with a slash selects by the test's file" },
  { flag = "--seeds", argument = "N", parse = values.integer(1, 1000000),
    help = "The number of seeds after which the search for a bug gives up (default: " .. SEEDS .. ")" },
  { flag = "--jobs", argument = "N", parse = values.integer(1, 1000),
    help = "The number of bugs that are tested at the same time (default: one more than the processors)" },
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

-- Creates a tree in `folder` that has a copy of scenarios/, and links to the rest of the source tree. Returns its path.
local function copy_scenarios(folder)
  local tree <const> = folder .. "/tree"
  shell(('tree=%s; mkdir "$tree"; ln -s "$PWD"/* "$tree"; rm "$tree/scenarios"; cp -R scenarios "$tree"')
    :format(texts.shell_word(tree)))
  return tree
end

-- Returns the path of the program, which is in `folder`. For a bug in a scenario, also returns the tree that has it.
local function build(folder, mutant)
  local link, modules, tree = command_of_make "MUTANTS_LINK", nil, nil
  local function compile(original, flags, source)
    local object <const> = ("%s/%s"):format(folder, original:gsub("/", "-"))
    shell(("%s %s -c -o %s -"):format(command_of_make "MUTANTS_COMPILE", flags, object), source)
    link = link:gsub("%S+", function(word) return word:sub(-#original - 1) == "/" .. original and object end)
  end
  for path, source in pairs(edits.apply_all(mutant.edits, directory.read_file)) do
    if path:find "%.c$" then
      compile(path:gsub("c$", "o"), "-x c -iquote " .. path:match "^(.*)/", ('#line 1 "%s"\n%s'):format(path, source))
    elseif path:find "^scenarios/" then
      assert(load(source, "@" .. path))
      tree = tree or copy_scenarios(folder)
      write_file(tree .. "/" .. path, source)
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
  return folder .. "/kvserver", tree
end

-- Returns a trial with the bug, as a `<close>` value.
local function open(mutant)
  local folder <const> = assert(uv.fs_mkdtemp(BUILD .. "/mutant.XXXXXX"))
  local function remove() files.remove_tree(folder) end
  local ok <const>, result <const>, tree <const> = pcall(build, folder, mutant)
  if ok then return setmetatable({ program = result, cwd = tree, timeout_ms = TIMEOUT_MS }, { __close = remove }) end
  remove()
  error(result, 0)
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

-- Returns the expected findings, each with its `mutant`, and the number of the other bugs.
local function with_bugs(options, bugs)
  local findings <const> = {}
  local function report(result)
    local mutant <const>, finding <const> = result.mutant, result.finding or {}
    print_row(mutant.name, mutant.seen, finding.by or "-", finding.seed or "-", ("%.1f"):format(result.ms / 1000),
      result.failure and "<- failed: " .. result.failure or "")
    local luck <const> = mutant.luck or trials.way_of(mutant).luck
    if result.failure and luck then print(("  the test can miss this bug by chance: %s"):format(luck)) end
    if result.failure then return end
    finding.mutant = mutant
    findings[#findings + 1] = finding
    if options.record and trials.way_of(mutant).has_seeds then
      recorded[mutant.name] = finding.seed
      write_seeds()
    end
  end
  print_row("bug", "seen in", "found by", "seed", "s", "")
  return findings, search.run(bugs, {
    seeds = options.seeds, jobs = options.jobs, recorded = recorded, open = open, report = report,
  })
end

-- Repeats each run that has found a bug with the unchanged program. A test that always fails would find every bug.
-- Returns the number of runs that fail.
local function without_bugs(options, findings)
  local failures = 0
  local trial <const>, repeated <const> = { program = process.self(), timeout_ms = TIMEOUT_MS, is_clean = true }, {}
  search.in_parallel(options.jobs, findings, function(finding)
    local way <const> = trials.way_of(finding.mutant)
    local test <const> = way.test(finding.mutant) .. (way.has_seeds and ", seed " .. finding.seed or "")
    if repeated[test] then return end
    repeated[test] = true
    local ok <const>, failure <const> = pcall(way.try, trial, finding.mutant, finding.seed, finding.seed)
    if not failure then return end
    failures = failures + 1
    print(("the unchanged source FAILED %s: %s"):format(test, ok and failure.why or failure))
  end)
  return failures
end

local function main(...)
  io.stdout:setvbuf("line")
  local options <const> = arguments.read_script(OPTIONS, { ... }, USAGE)
  options.seeds = options.seeds or SEEDS
  options.jobs = options.jobs or uv.available_parallelism() + 1 -- many specs wait for a timeout if they fail
  local bugs = choice.all()
  if options.only then bugs = choice.matching(bugs, options.only) end
  if #bugs == 0 then arguments.fail("--only: expected a part of the name of a bug", arguments.help(OPTIONS, USAGE)) end
  local started <const> = task.now_ms()
  local findings <const>, failures = with_bugs(options, bugs)
  if not options.no_clean_run then failures = failures + without_bugs(options, findings) end
  print(("%d of %d bugs found as expected, in %.0f s"):format(#findings, #bugs, (task.now_ms() - started) / 1000))
  print(("%d passed, %d failed"):format(#findings, failures))
  if failures > 0 then os.exit(1, true) end
end

main(...)
