--- Runs the scenarios of a file according to the command line, and prints the results.
local arguments = require "kvserver.base.arguments"
local blind_spots = require "kvserver.scenario.verbs.blind_spots"
local campaign = require "kvserver.scenario.run.campaign"
local candidate = require "kvserver.scenario.run.shrink.candidate"
local command_line = require "kvserver.scenario.run.command_line"
local diagnostics = require "kvserver.base.diagnostics"
local EXIT = require "kvserver.base.exit_codes"
local exit_guard = require "kvserver.scenario.run.exit_guard"
local files = require "kvserver.base.files"
local extras = require "kvserver.scenario.verbs.nemesis.extras"
local json = require "kvserver.json"
local prompt = require "kvserver.scenario.run.prompt"
local report = require "kvserver.scenario.run.report"
local execution = require "kvserver.scenario.run.execution"
local searches = require "kvserver.scenario.run.search"
local shrink = require "kvserver.scenario.run.shrink"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local values = require "kvserver.base.values"
local verdict = require "kvserver.scenario.run.verdict"
local worlds = require "kvserver.world"

local M = {}

local USAGE <const> = "kvserver --script FILE|FOLDER [OPTIONS]"
local JOBS_MAX <const> = 1024
local ALL_SKIPPED <const> = "nothing was tested, because each scenario is skipped"

--- Parses a range of seeds, "A..B". Returns a table with first and last; or nil and what was expected.
function M.range(text)
  local first, last = text:match("^(%d+)%.%.(%d+)$")
  first, last = math.tointeger(tonumber(first)), math.tointeger(tonumber(last))
  if not first or not last or first > last then return nil, "A..B" end
  return { first = first, last = last }
end

local number <const> = values.integer(0, math.maxinteger)

M.options = {
  { flag = "--world", argument = "W", choices = worlds.all_names, default = worlds.names[1],
    help = "How nodes run: sim (simulated), inproc (in this process, with real sockets and files) or child (as "
      .. "processes). --server chooses external" },
  { flag = "--server", argument = "NAME|FILE", completes = "file",
    help = "Test another server: etcd, consul, or the one that this Lua file describes" },
  { flag = "--seed", argument = "N", parse = number,
    help = "Run once, with this seed for all random choices (default: a random seed; in sim, a scenario with a "
      .. "nemesis continues with further seeds)" },
  { flag = "--seeds", argument = "A..B", parse = M.range,
    help = "Run each scenario with these seeds, until a seed fails; only in sim" },
  { flag = "--shrink",
    help = "Reduce the failure of --seed to few faults, and write a scenario with them, shrunk.lua; only in sim" },
  { flag = "--jobs", argument = "N", parse = values.integer(1, JOBS_MAX),
    help = "Number of parallel runs in sim (default: one per processor)" },
  { flag = "--only", argument = "PATTERN", help = "Run only the scenarios whose name matches this Lua pattern" },
  { flag = "--until", argument = "EVENT", parse = values.integer(1, math.maxinteger),
    help = "Stop before the event with this number, and open a Lua prompt; only in sim" },
  { flag = "--for", argument = "DURATION", parse = values.duration,
    help = "Duration, such as 5m, for scenarios that call kv.duration" },
  { flag = "--slack", argument = "DURATION", parse = values.duration,
    help = "Add this time to each `within` of a wait for the cluster, and to each `max_gap`; for a busy machine" },
  { flag = "--report", argument = "DIR", completes = "directory",
    help = "Write a report with history, events and logs to DIR" },
  { flag = "--junit", argument = "FILE", completes = "file", help = "Write the results to FILE, as JUnit XML" },
  { flag = "--strict", help = "Exit with 3 if nothing has failed and something is undecided (default)" },
  { flag = "--no-strict", help = "Exit with 0 instead (also: KVSERVER_STRICT=0)" },
  { flag = "--quiet", help = "Print results only" },
  { flag = "--no-report", hidden = true, help = "With --seeds: do not repeat a failed seed to write its report" },
  { flag = "--worker", hidden = true, help = "Print the result of --seed as a JSON line" },
  { flag = "--repeated", key = "is_repeated", hidden = true, help = "With --worker: write a report" },
  { flag = "--last", argument = "NAME",
    help = "With --seed: run a file up to this scenario, and the earlier ones without default faults" },
  { flag = "--candidate", hidden = true, help = "Run the candidate of --shrink that stdin describes" },
  { flag = "--results", argument = "FILE", hidden = true,
    help = "Run as a file of a folder: add the results to FILE, and print no summary" },
}

-- ---- arguments ----

--- Returns the help text of the options.
-- @treturn string
function M.help()
  return arguments.help(M.options, USAGE)
end

local function usage(why)
  arguments.fail(why, M.help())
end

--- Sets the field `world` of some options by their fields `world` and `server`. Raises an error if these contradict
-- each other, or if there is no such server.
-- @tparam table options
-- @tparam string world_name how the user sets the world, for messages
-- @tparam string server_name how the user sets the server
function M.choose_world(options, world_name, server_name)
  options.world = options.world or options.server and "external" or worlds.names[1]
  if options.world == "external" and not options.server then
    error(("%s: the world external needs %s"):format(world_name, server_name), 0)
  elseif options.server and options.world ~= "external" then
    error(("%s and %s: expected only one of them"):format(world_name, server_name), 0)
  end
  local ok <const>, why <const> = pcall(options.server and require("kvserver.servers").find or tostring, options.server)
  if not ok then error(("%s: %s"):format(server_name, why), 0) end
end

--- Returns whether some options allow parallel runs.
-- @tparam table options
-- @treturn boolean
function M.uses_jobs(options)
  return options.world == "sim" and (not options.seed or options.shrink == true)
end

--- Reads the command line. Ends the program if it is invalid.
-- @tparam {string,...} list the arguments after the file or folder
-- @treturn table key -> value
function M.read(list)
  io.stdout:setvbuf("line")
  local options <const> = arguments.read_script(M.options, list, USAGE)
  local has_server <const>, why_not <const> = pcall(M.choose_world, options, "--world", "--server")
  if not has_server then arguments.fail(why_not, "") end
  if options.world ~= "sim" and (options.seeds or options["until"]) then
    usage "--seeds and --until: these options require --world sim"
  end
  options.no_strict = not command_line.is_strict(options.strict, options.no_strict)
  if options.seed and options.seeds then usage "--seed and --seeds: expected only one of them" end
  if options["until"] and not options.seed then usage "--until: expected together with --seed" end
  if options.last and not options.seed then usage "--last: expected together with --seed" end
  if options.worker and not options.seed then usage "--worker: expected together with --seed" end
  if options.shrink and options.world ~= "sim" then
    usage "--shrink: requires --world sim, because only the simulator repeats a run exactly"
  end
  if options.shrink and not options.seed then
    usage "--shrink: expected together with --seed; to find a seed that fails, run --seeds without --shrink"
  end
  if options.shrink and options["until"] then usage "--shrink and --until: expected only one of them" end
  if options.jobs and not M.uses_jobs(options) then arguments.warn "--jobs: has no effect on a single run" end
  if options.junit then -- a wrong path must not be noticed only after a long run
    local file <close>, why = io.open(options.junit, "a")
    if not file then usage("--junit: " .. why) end
  end
  return options
end

-- Sends a result, or the exit code, to the process that runs the folder (kvserver.scenario.run.folder).
local function tell_folder(options, record)
  if not options.results then return end
  files.write(options.results, json.encode(record) .. "\n", "ab")
end

local function choose(list, options)
  local chosen <const>, pattern <const> = {}, options.only
  for _, scenario in ipairs(list) do
    local ok, found = pcall(string.find, scenario.name, pattern or "")
    if not ok then
      tell_folder(options, { code = EXIT.USAGE })
      usage(('--only: expected a Lua pattern, got "%s"'):format(pattern))
    end
    if found then chosen[#chosen + 1] = scenario end
    if found and scenario.name == options.last then return chosen end
  end
  if options.last then
    tell_folder(options, { code = EXIT.USAGE })
    usage(("--last: no chosen scenario has the name %s"):format(values.quote(options.last)))
  end
  if #chosen == 0 and not options.results then usage(('--only: no scenario matches "%s"'):format(pattern)) end
  return chosen
end

-- ---- one run ----

local function quoted(text)
  return "'" .. text:gsub("'", [['\'']]) .. "'"
end

--- Returns the command line that runs a file.
-- @tparam string path
-- @treturn string
function M.file_line(path)
  return "kvserver --script " .. (path:find "^[%w_./+-]+$" and path or quoted(path))
end

-- Returns a command line that runs one scenario of the file (without a name: the chosen ones), with
-- `words` as its first options.
local function line_of(options, name, words)
  local pattern <const> = name and "^" .. name:gsub("%p", "%%%0") .. "$" or options.only
  local only <const> = pattern and not options.alone and " --only " .. quoted(pattern) or ""
  local how_long <const> = options["for"] and " --for " .. options["for"] or ""
  local slack <const> = options.slack and " --slack " .. options.slack or ""
  return ("%s %s%s"):format(M.file_line(options.file), words, how_long .. slack .. only)
end

--- Returns the command line that shrinks the failure of a scenario.
-- @tparam table options the options of the run, with `file`
-- @tparam string name
-- @tparam integer seed
-- @treturn string
function M.shrink_line(options, name, seed)
  return line_of(options, name,
    ("--seed %d --shrink --report %s"):format(seed, texts.shell_word(options.report or "reports")))
end

--- Returns the command line that replays a run.
-- @tparam table options the options of the run, with `file` and `alone` (true: the file has only one scenario)
-- @tparam table result `seed`, and `name` or, if the earlier scenarios must run first, `last`
-- @treturn string
function M.replay_line(options, result)
  local world <const> = options.server and "--server " .. texts.shell_word(options.server)
    or "--world " .. options.world
  local last <const> = result.last and " --last " .. quoted(result.last) or ""
  return line_of(options, result.name, ("%s --seed %d%s"):format(world, result.seed, last))
end

--- Runs a scenario once, writes its report, and closes its world.
-- @tparam table scenario
-- @tparam table options the options of the runner; `replay` replaces the command line that replays the run
-- @tparam integer seed
-- @tparam[opt] function listener gets the lines of output, if they are not printed
-- @treturn table the result (see kvserver.scenario.run.execution)
function M.run_once(scenario, options, seed, listener)
  local worlds_of <const> = scenario.options.worlds
  if worlds_of and not values.has(worlds_of, options.world) then
    return { name = scenario.name, world = options.world, seed = seed, verdict = "skipped", lines = {}, history = {},
      happened = {}, counts = {}, ms = 0, operations = 0,
      why = "this scenario runs only in: " .. table.concat(worlds_of, ", ") }
  end
  local folder <close> = report.open(options, scenario, seed)
  local result = execution.run(scenario.name, scenario.options, scenario.f, {
    world = options.world, seed = seed, directory = folder and folder.path, record = folder ~= nil,
    replay = options.replay
      or M.replay_line(options, { name = not options.last and scenario.name or nil, last = options.last, seed = seed }),
    stop_at = options["until"], on_stop = prompt.run, for_time = options["for"], by_hand = scenario.by_hand,
    slack = options.slack, server = options.server,
    listener = not options.quiet and function(line) print(report.line_text(line)) end or listener,
  })
  report.write(folder, result)
  if result.cluster then result.cluster:destroy() end
  report.close(folder, result)
  return result
end

local function print_verdict(result, wall_ms)
  print(("%s: %s, %s of scenario time, ran in %s"):format(result.verdict:upper(), result.name,
    texts.duration(result.ms), texts.duration(wall_ms)))
  if result.why then print((verdict.text(result):gsub("[^\n]+", "  %0"))) end
  if result.is_chance then print "  other seeds draw other faults; a run without --seed tries several" end
  for _, caveat in ipairs(result.caveats or {}) do print("  note: " .. caveat) end
  for _, line in ipairs(blind_spots.lines(result.blind_spots)) do print("  " .. line) end
  if result.operations > 0 then print("  " .. texts.counts(result.counts, result.operations, result.gap_ms)) end
  local missing <const> = result.verdict == "pass" and report.missing_events(result.happened)
  if missing then print("  did not happen with this seed: " .. missing) end
end

-- Prints the result of a single run. If it has failed, and shrinking can help, sets its field `failure`.
local function print_run(scenario, options, result, is_first)
  local seed <const> = result.seed
  print_verdict(result, result.wall_ms)
  if result.verdict == "fail" and options.world == "sim" and not is_first
    and campaign.passes_alone(scenario, options, seed) then
    print "  this scenario does not fail alone, so it depends on what an earlier scenario of the file has changed"
    print("  run again: " .. M.replay_line(options, { seed = seed }))
  elseif result.verdict == "fail" or result.verdict == "undecided" then
    print("  run again: " .. result.replay)
    if result.events and result.events > 0 then
      print(("  add --until %d to stop just before the end"):format(result.events))
    end
    if result.verdict == "fail" and searches.has_random_faults(result.cluster) then
      result.failure = searches.outcome_of(result)
    end
  end
  local aim <const> = options["until"]
  if aim and result.events and result.events < aim - 1 then print(("  the run ended before event %d"):format(aim)) end
  if result.kept then print("  report: " .. result.kept .. "/report.html") end
end

-- ---- all scenarios ----

--- Writes the file of --junit, and prints the totals.
-- @tparam table options
-- @tparam {table,...} results
-- @treturn integer the exit code: 1 if a scenario failed; 3 if one is undecided or all are skipped (unless
-- --no-strict); otherwise 0
function M.sum_up(options, results)
  local counts = { pass = 0, fail = 0, undecided = 0, skipped = 0 }
  for _, result in ipairs(results) do counts[result.verdict] = counts[result.verdict] + 1 end
  local is_idle <const> = counts.pass + counts.fail == 0 and not options["until"]
  if is_idle then print "no result: each scenario is undecided or skipped" end
  if is_idle and counts.undecided == 0 then
    table.insert(results, { name = "the run", world = options.world, verdict = "undecided", why = ALL_SKIPPED })
  end
  if options.junit then report.junit(options.junit, options, results) end
  print(("%d passed, %d failed, %d undecided, %d skipped"):format(counts.pass, counts.fail, counts.undecided,
    counts.skipped))
  if counts.fail > 0 then return EXIT.FAILED end
  return (is_idle or counts.undecided > 0) and not options.no_strict and EXIT.UNDECIDED or 0
end

local function run_seeds(scenario, options, is_first)
  local function replay_line(seed, has_earlier)
    if has_earlier then return M.replay_line(options, { last = scenario.name, seed = seed }) end
    return M.replay_line(options, { name = scenario.name, seed = seed })
  end
  if options.seeds then return campaign.run(scenario, options, replay_line) end
  local fixed_seed <const> = options.seed or scenario.seed
  local seed <const>, started <const> = fixed_seed or command_line.seed, uv.hrtime()
  print(("%s (%s, seed %d)"):format(scenario.name, options.world, seed))
  local result <const> = M.run_once(scenario, options, seed)
  result.wall_ms = (uv.hrtime() - started) / 1e6
  if result.is_misfit then return result end
  if not fixed_seed and result.verdict ~= "fail" and searches.has_random_faults(result.cluster) then
    return campaign.continue(scenario, options, replay_line, result)
  end
  print_run(scenario, options, result, is_first)
  return result
end

local function run_as_asked(scenario, options, is_first)
  if options.shrink then return shrink.run(scenario, options) end
  local result <const> = run_seeds(scenario, options, is_first)
  if not result.failure then return result end
  local ending <const> = not (options.seed or options.seeds) and shrink.run_briefly(scenario, options, result.failure)
  result.is_interrupted = ending == "interrupted"
  if ending ~= "complete" then print("  shrink: " .. M.shrink_line(options, scenario.name, result.failure.seed)) end
  return result
end

local function run_all(list, options, left_out)
  if options.candidate then return candidate.work(list, options, M.run_once) end
  local chosen <const>, results <const> = choose(list, options), {}
  if options.worker then return campaign.work(chosen, options, M.run_once) end
  if options.results and chosen[1] then print(options.file .. ":") end
  for _, scenario in ipairs(left_out) do
    arguments.warn(("%q does not run: %s"):format(scenario.name, scenario.left_out))
  end
  for i, scenario in ipairs(chosen) do
    extras.are_off = options.last ~= nil and scenario.name ~= options.last
    local result <const> = run_as_asked(scenario, options, i == 1)
    if result.is_interrupted then return EXIT.INTERRUPTED end
    if result.is_misfit then -- each further scenario would end in the same way
      diagnostics.error(("kvserver: %s\n  logs: %s"):format(result.why:gsub("\n", "\n  "), result.kept))
      return EXIT.USAGE
    end
    results[i] = result
    tell_folder(options, {
      path = options.file, name = texts.printable(result.name), world = result.world, verdict = result.verdict,
      why = verdict.text(result), wall_ms = result.wall_ms, caveats = result.caveats,
    })
  end
  return options.results and 0 or M.sum_up(options, results)
end

--- Runs scenarios. Ends the program if the arguments are invalid.
-- @tparam table list the declared scenarios: {{name=, options=, f=}, ...}
-- @tparam {string,...} given the arguments
-- @tparam[opt] table left_out the scenarios that kv.by_hand or kv.with_faults has removed from the list
-- @treturn integer the exit code: that of `sum_up`; 2 if the description of --server does not fit its server; or 130
-- if Ctrl-C ended the shrinking
function M.run(list, given, left_out)
  exit_guard.release() -- for --help
  local options <const> = M.read(given)
  options.file, options.alone = arg and arg[0] or "FILE", #list == 1
  exit_guard.hold()
  local code <const> = run_all(list, options, left_out or {})
  exit_guard.release()
  if not options.worker then tell_folder(options, { code = code }) end
  return code
end

return M
