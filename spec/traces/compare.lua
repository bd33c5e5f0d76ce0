--- Shows that a refactoring has kept the behaviour: runs simulated scenarios in this program and in the program of
-- another built tree, the base, and compares their verdicts and trace digests (src/lab/sim/trace.h).
--
--     make same-traces BASE=HEAD ARGS="--only lock,watch --seeds 1..3"
--     build/kvserver --script spec/traces/compare.lua --base ../old
--
-- Both programs run a copy of the base's scenarios, and the base is only read. The exit code is 1 if a run differs or
-- has no digest.
local arguments = require "kvserver.base.arguments"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local runner = require "kvserver.scenario.run.runner"
local search = require "spec.mutants.search"
local uv = require "luv"
local values = require "kvserver.base.values"

local TIMEOUT_MS <const> = 900000
local SCENARIOS <const> = [[
  campaign chaos store_full keeps_writing fairness lease_failover lock disk_full slow_disk slow_links silent_links
  sick_member members upgrade lagging_follower_snapshot async_failover rolling_restart etcd consul watch]]

-- The folders in which a tree can have scenarios.
local FOLDERS <const> = { "scenarios", "spec/suites" }

local USAGE <const> = "compare.lua --base DIR [OPTIONS]"
local OPTIONS <const> = {
  { flag = "--base", argument = "DIR", help = "The tree to compare with; it contains build/kvserver and scenarios/" },
  { flag = "--only", argument = "NAME,...", is_list = true,
    help = "Run these examples and suites of the base, named without .lua (default: 20 scenarios)" },
  { flag = "--seeds", argument = "A..B", parse = runner.range, help = "The seeds of each scenario (default: 1..10)" },
  { flag = "--jobs", argument = "N", parse = values.integer(1, 1000),
    help = "The number of parallel runs (default: one per processor)" },
  { flag = "--cache", argument = "DIR", help = "Keep the base's results here (default: build/traces/results)" },
}

-- Released programs have no option that prints digests, so each scenario file gets this code. It joins the file's
-- first line, which keeps the line numbers.
local PRELUDE <const> = ([[
do
  require "kvserver.sim"
  local methods = debug.getregistry()["kvserver.sim.world"].__index
  local close = methods.close
  function methods.close(world)
    local is_open, digest = pcall(world.digest, world)
    if is_open then io.stdout:write("\nDIGEST: ", digest, "\n") end
    return close(world)
  end
end
]]):gsub("\n", " ")

local function refuse(text, ...)
  arguments.fail(text:format(...), arguments.help(OPTIONS, USAGE))
end

--- Runs a line of bash with the given arguments, and raises an error if it fails.
-- @treturn string its output
local function shell(line, ...)
  local done <const> = process.run { args = { "bash", "--norc", "-eo", "pipefail", "-c", line, "bash", ... } }
  if done.code ~= 0 then error(done.stderr, 0) end
  return done.stdout
end

local function has_scenario(base, name)
  for _, folder in ipairs(FOLDERS) do
    if uv.fs_stat(("%s/%s/%s.lua"):format(base, folder, name)) then return true end
  end
  return false
end

--- Copies the base's examples and suites, with their modules, into one directory.
-- @treturn table the directory, as a `<close>` value
local function copy_scenarios(base)
  local copy <const> = directory.new()
  for _, folder in ipairs(FOLDERS) do
    local path <const> = base .. "/" .. folder
    if uv.fs_stat(path) then shell('cp -RL "$1/." "$2"; chmod -R u+w "$2"', path, copy.path) end
  end
  return copy
end

--- Creates the folder for the base's results. Its name is a hash of the base's program, its scenarios and this script,
-- so a base that has changed never gets old results.
-- @treturn string the path
local function open_cache(parent, program, scenarios)
  local hash <const> = shell([[
    { cat "$1" "$2"; cd "$3"; find . -type f -exec sha256sum {} + | sort; } | sha256sum]], arg[0], program, scenarios)
  local path <const> = parent .. "/" .. hash:sub(1, 16)
  shell('mkdir -p "$1"', path)
  return path
end

--- Runs a scenario file with one seed.
-- @tparam string program
-- @tparam table run `folder`, `name` and `seed`
-- @treturn ?string a line for each digest and verdict, then the totals; or nil and the reason
local function trace(program, run)
  local has_ended <const>, done <const> = pcall(process.run, {
    args = { program, "--script", run.name .. ".lua", "--world", "sim", "--seed", tostring(run.seed), "--quiet" },
    cwd = run.folder, timeout_ms = TIMEOUT_MS,
    env = { KVSERVER_LUA = false }, -- it would give both programs the same Lua modules
  })
  if not has_ended then return nil, "has not finished: " .. tostring(done) end
  local lines <const>, has_digest = {}, false
  for word, rest in done.stdout:gmatch "\n(%u+): ([^\n]*)" do
    if word == "DIGEST" then has_digest = true end
    lines[#lines + 1] = word == "DIGEST" and "digest " .. rest or word -- the rest of a verdict contains real times
  end
  local totals <const> = done.stdout:match "\n(%d+ passed, [^\n]*)\n$"
  if not totals or done.signal ~= 0 then
    return nil, ("has not finished (exit code %s, signal %s)\n%s"):format(done.code, done.signal, done.stderr)
  end
  if not has_digest then return nil, "has produced no digest: " .. totals end
  return ("%s\n%s; exit code %d\n"):format(table.concat(lines, "\n"), totals, done.code)
end

--- Like `trace`, but reuses a result from the folder `cache`, or saves it there.
local function cached_trace(cache, program, run)
  local path <const> = ("%s/%s.%d"):format(cache, run.name:gsub("/", "-"), run.seed)
  if uv.fs_stat(path) then return directory.read_file(path) end
  local result <const>, why <const> = trace(program, run)
  if not result then return nil, why end
  local partial <const> = ("%s.%d.tmp"):format(path, uv.os_getpid())
  local file <const> = assert(io.open(partial, "wb"))
  assert(file:write(result))
  assert(file:close())
  assert(os.rename(partial, path))
  return result
end

--- Describes two different results of `trace` by their first unequal lines and their totals.
-- @treturn string
local function describe_difference(old, new)
  local next_old <const>, next_new <const> = old:gmatch "[^\n]+", new:gmatch "[^\n]+"
  local old_line, new_line
  repeat
    old_line, new_line = next_old(), next_new()
  until old_line ~= new_line or not old_line
  return ("  base: %s (%s)\n  this: %s (%s)"):format(old_line, old:match "([^\n]*)\n$", new_line,
    new:match "([^\n]*)\n$")
end

--- Compares one run in both programs.
-- @treturn string "equal", "different" or "unknown"
-- @treturn ?string a message for the user
local function compare(cache, base_program, run)
  local old <const>, old_failure <const> = cached_trace(cache, base_program, run)
  if not old then return "unknown", "NOT COMPARED: the base " .. old_failure end
  local new <const>, new_failure <const> = trace(process.self(), run)
  if not new then return "unknown", "NOT COMPARED: this program " .. new_failure end
  if old ~= new then return "different", "DIFFERENT\n" .. describe_difference(old, new) end
  if not new:find "exit code 0\n$" then return "equal", "equal, but it fails in both programs" end
  return "equal"
end

local function main(...)
  io.stdout:setvbuf "line"
  local options <const> = arguments.read_script(OPTIONS, { ... }, USAGE)
  local base <const> = options.base or refuse "--base: expected a built tree"
  local program <const> = uv.fs_realpath(base .. "/build/kvserver")
  if not program then refuse("--base: expected a built tree, but %s/build/kvserver is missing", base) end
  if program == uv.fs_realpath(process.self()) then refuse "--base: expected another program than this one" end
  local names <const> = {}
  for name in (options.only or SCENARIOS):gmatch "[^,%s]+" do
    if not has_scenario(base, name) then refuse("the base has no scenario %s.lua; choose others with --only", name) end
    names[#names + 1] = name
  end
  if not names[1] then refuse "--only: expected the name of a scenario" end

  local copy <close> = copy_scenarios(base)
  local cache <const> = open_cache(options.cache or "build/traces/results", program, copy.path)
  local seeds <const>, runs <const> = options.seeds or { first = 1, last = 10 }, {}
  for _, name in ipairs(names) do
    copy:write(name .. ".lua", PRELUDE .. directory.read_file(("%s/%s.lua"):format(copy.path, name)))
  end
  for seed = seeds.first, seeds.last do -- in this order, a difference in any scenario shows early
    for _, name in ipairs(names) do runs[#runs + 1] = { folder = copy.path, name = name, seed = seed } end
  end

  print(("comparing the seeds %d..%d with %s"):format(seeds.first, seeds.last, base))
  local counts <const> = { equal = 0, different = 0, unknown = 0 }
  search.in_parallel(options.jobs or uv.available_parallelism(), runs, function(run)
    local outcome <const>, message <const> = compare(cache, program, run)
    counts[outcome] = counts[outcome] + 1
    if message then print(("%s, seed %d: %s"):format(run.name, run.seed, message)) end
  end)
  print(("%d equal, %d different, %d not compared"):format(counts.equal, counts.different, counts.unknown))
  return counts.equal == #runs
end

if not main(...) then os.exit(1, true) end
