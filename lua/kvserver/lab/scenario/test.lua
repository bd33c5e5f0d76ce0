--- `kvserver --test -- COMMAND`: runs the user's command under each fault between a client and a node, and prints the
-- first fault that makes it fail. src/manual/testing-programs.md is the guide.
local arguments = require "kvserver.base.arguments"
local data = require "kvserver.scenario.test.data"
local diagnostics = require "kvserver.base.diagnostics"
local execution = require "kvserver.scenario.run.execution"
local EXIT = require "kvserver.base.exit_codes"
local files = require "kvserver.base.files"
local loop = require "kvserver.loop"
local program = require "kvserver.program"
local progress = require "kvserver.base.progress"
local report = require "kvserver.scenario.run.report"
local run = require "kvserver.scenario.test.run"
local searches = require "kvserver.scenario.test.search"
local specs = require "kvserver.scenario.test.spec"
local summary = require "kvserver.scenario.test.summary"
local task = require "kvserver.task"
local types = require "kvserver.types"
local uv = require "luv"
local values = require "kvserver.base.values"
local workers = require "kvserver.scenario.test.workers"

local M = {}

local USAGE <const> = "kvserver --test [OPTIONS] -- COMMAND [ARG...]"
local DESCRIPTION <const> = "Runs COMMAND once without faults, and then with each fault at each of its requests. Each "
  .. "run has a new simulated cluster, whose addresses are in KVSERVER_URL, KVSERVER_ENDPOINTS, CONSUL_HTTP_ADDR "
  .. "and ETCDCTL_ENDPOINTS. COMMAND must exit with 0 if its result is right."
local EPILOG <const> = "Exit codes: 0 every run passed, 1 a run failed, 2 wrong command line, 3 the search has checked "
  .. "nothing, has left a request without a fault, or was aborted, 130 interrupted. CMD is a shell command."
local FOR <const>, LIMIT <const> = "60s", "60s"
local BASELINE_MS <const> = 6000 -- with --fault, the time for further runs that confirm other data
local RESTART_MS_MAX <const> = 3 * 3600 * 1000
local JOBS_MIN <const>, JOBS_MAX <const> = 4, 1024
local JOBS_PER_PROCESSOR <const> = 2 -- a run mostly waits
local EXTRA_JOBS <const> = 8 -- they start runs only while a processor is idle
local SIGNAL_EXITS <const> = { sighup = 129, sigint = 130, sigterm = 143 }

local function shell_command(text)
  if text:find "%S" then return text end
  return nil, "a shell command"
end

local function restart_time(text)
  local ms <const> = types.duration_ms(text)
  if ms and ms <= RESTART_MS_MAX then return text end
  return nil, "a duration from 0s to 3h"
end

M.options = {
  { flag = "--setup", argument = "CMD", parse = shell_command, help = "Run CMD first in each run, without faults" },
  { flag = "--daemon", argument = "CMD", parse = shell_command, repeatable = true,
    help = "Run CMD beside COMMAND, and end it after the check. Its requests get faults, too" },
  { flag = "--check", argument = "CMD", parse = shell_command,
    help = "Run CMD last, without faults, and let it give the verdict. The exit code of COMMAND is in KVSERVER_EXIT, "
      .. "and the path of its output in KVSERVER_OUTPUT" },
  { flag = "--allow-exit", key = "allow-exit", argument = "N", parse = values.integer(1, 255), repeatable = true,
    help = "Take this exit code for an honest error, not for a failure" },
  { flag = "--retry",
    help = "After an error under a fault, run COMMAND again on the same cluster without faults; it must pass then" },
  { flag = "--kill", help = "Also kill COMMAND just before and just after each of its writes; implies --retry" },
  { flag = "--restart-after", argument = "DURATION", parse = restart_time,
    help = "After a kill or an error, run COMMAND again after this simulated time, from 0s to 3h; implies --retry "
      .. "(default: once the leases that look like locks have expired)" },
  { flag = "--same-data",
    help = "Fail a run in which COMMAND succeeds, but leaves other data than without faults (default, unless there is "
      .. "a --check)" },
  { flag = "--no-same-data", help = "Do not fail a run because of the data that it leaves" },
  { flag = "--keep-going", help = "Try all faults, and group the failures by how the program ended" },
  { flag = "--for", argument = "DURATION", parse = values.duration, default = FOR,
    help = "Start no further run after this time, even if faults are left" },
  { flag = "--fault", argument = "SPEC", parse = specs.parse, repeatable = true,
    help = "Try only this fault: KIND:COUNT[:METHOD[:PATH]], or none. PATH can be key=KEY" },
  { flag = "--fast-failover",
    help = "A leader fails by the end of its process, and is replaced at once (default: it loses power)" },
  { flag = "--timeout", argument = "DURATION", parse = values.duration,
    help = "Fail a command that takes longer (default: 60s; with a fault from the search, 15s plus five times the "
      .. "first run; more while it can be waiting for a lease)" },
  { flag = "--jobs", argument = "N", parse = values.integer(1, JOBS_MAX),
    help = "Number of runs at the same time (default: two per processor, at least 4, and up to 8 more while a "
      .. "processor is idle)" },
  { flag = "--report", argument = "DIR", completes = "directory",
    help = "Write the report of each printed failure to DIR; if none fails, that of the run without faults" },
  { flag = "--junit", argument = "FILE", completes = "file", help = "Write the results to FILE, as JUnit XML" },
  { flag = "--help", help = "Print this text and exit" },
  { flag = "--worker", hidden = true, help = "Do the runs that the parent asks for" },
}

local function help()
  return arguments.help(M.options, USAGE, DESCRIPTION, EPILOG)
end

local function read(list)
  local options <const>, why = arguments.read(M.options, list, function(given) return given.words[1] end)
  if not options then arguments.fail(why, help()) end
  if options.help then return nil end
  if not options.words[1] then arguments.fail("--test: expected a command after --", help()) end
  for _, name in ipairs { "fault", "daemon", "allow-exit" } do
    for i, given in ipairs(options[name] or {}) do options[name][i] = given.text end
  end
  for _, name in ipairs(options.fault and { "for", "jobs", "keep_going" } or {}) do
    if options[name] then arguments.warn(("--%s: has no effect with --fault"):format((name:gsub("_", "-")))) end
  end
  -- A wrong path must not be noticed only after a long search.
  if options.junit then
    local file <close>, problem = io.open(options.junit, "a")
    if not file then arguments.fail("--junit: " .. problem, help()) end
  end
  if options.report then
    local ok, problem = files.make_directory(options.report)
    if not ok then arguments.fail("--report: " .. problem, help()) end
  end
  if options.same_data and options.no_same_data then
    arguments.fail("--same-data and --no-same-data: expected only one of them", help())
  end
  options.same_data = options.same_data or not (options.no_same_data or options.check)
  options.retry = options.retry or options.kill or options.restart_after ~= nil
  options["for"], options.limit = options["for"] or FOR, options.timeout or LIMIT
  options.extra_jobs = options.jobs and 0 or EXTRA_JOBS
  options.jobs = options.jobs or math.max(JOBS_MIN, JOBS_PER_PROCESSOR * uv.available_parallelism())
  return options
end

-- Calls `stop` at the first SIGINT, SIGTERM or SIGHUP. A second signal ends this process at once. Returns a `<close>`
-- value, whose field `code` becomes the exit code for the signal.
local function catch_signals(stop)
  local caught <const> = {}
  local function on_signal(name)
    if caught.code then os.exit(caught.code, true) end
    caught.code = SIGNAL_EXITS[name]
    stop()
  end
  for _, name in ipairs { "sigterm", not program.ignores_hangup() and "sighup" or nil } do
    local signal <const> = uv.new_signal()
    signal:start(name, function() task.spawn(on_signal, name) end)
    signal:unref()
  end
  local watcher <const> = task.spawn(function()
    loop.wait_interrupt()
    on_signal "sigint"
  end)
  return setmetatable(caught, { __close = function() watcher:cancel() end })
end

-- A run of a search whose fault was not reached is only skipped, because the search can pass without it.
local function write_junit(options, results)
  if not options.junit then return end
  report.junit(options.junit, { file = run.shell_line(options.words), no_strict = true }, results)
end

local function find_with_progress(search)
  local _ <close> = progress.follow(function()
    local left_s <const> = math.max(0, search.deadline_ms - task.now_ms()) // 1000
    return ("tried %s; %s"):format(summary.coverage(search),
      left_s > 0 and ("%d s left"):format(left_s) or "waiting for the last runs")
  end)
  search:find()
end

local function run_search(options)
  local started_ms <const> = task.now_ms()
  local pool <close> = workers.new(options)
  local search <const> = searches.new(options, pool)
  local signal <close> = catch_signals(function() search:interrupt() end)
  local first <const> = search:begin()
  if first and first.verdict ~= "fail" then
    print(("without faults: your program passed, with %s"):format(summary.counted(#first.requests, "request")))
    if first.ending and first.ending.code ~= 0 then
      print(("  but it exited with %d, which only your options make a pass"):format(first.ending.code))
    end
    find_with_progress(search)
  end
  local findings <const> = search:findings()
  for i = #findings, 1, -1 do -- the last one to be published is `latest`
    local result <const> = findings[i].result
    pool:publish(result, findings[2] and ("group %d %s"):format(i, result.name) or result.name)
  end
  if first and options.report and not findings[1] then pool:publish(first, first.name) end
  pool:close() -- with `| head`, the next line of output ends this process
  local wall_ms <const> = task.now_ms() - started_ms
  local doubt <const> = not findings[1] and (search.is_interrupted and "interrupted" or search:doubt())
  if search.error or doubt then
    table.insert(search.results, {
      name = "the search", world = "sim", verdict = search.error and "fail" or "undecided", why = search.error or doubt,
      wall_ms = wall_ms, is_required = true,
    })
  end
  write_junit(options, search.results)
  print(summary.search(search, findings, wall_ms))
  if search.error then diagnostics.error("kvserver: the search was aborted: " .. search.error) end
  return signal.code or findings[1] and EXIT.FAILED or doubt and EXIT.UNDECIDED or EXIT.DONE
end

-- Ends the active run such that it still has a report.
local function interrupt_run()
  local active <const> = execution.current()
  local world <const> = active and active.cluster and active.cluster.world
  if world then world:post(function() world:fail { skipped = "the run was interrupted" } end) end
end

local function run_aloud(options, signal)
  local result <const> = run.once(options, function(line) print(report.line_text(line)) end)
  if not result.needs_expected then return result end
  print "a long lease is left; the run is repeated after one without faults, which shows whether it is a lock"
  local pool <close> = workers.new(options)
  local usual <const> = pool:run({}, options.limit, function() return signal.code ~= nil end)
  pool:close()
  if not usual then return result end
  options.usual_data = usual.data or {}
  return run_aloud(options, signal)
end

-- Does the run for --fault, and compares its data. The runs without faults take place in a worker, and print nothing.
local function run_compared(options, signal)
  local pool <close> = workers.new(options)
  local baseline, why
  baseline = data.baseline(function()
    local result <const> = pool:run({}, options.limit, function() return signal.code ~= nil end)
    if result and result.data then baseline:add(result.data, result.ending.code) end
    why = result and result.why
  end, BASELINE_MS)
  baseline.run()
  if baseline.expected then baseline.run() end -- a program that hangs without its fault must not do so twice
  local result <const> = baseline:judge(function(expected)
    if signal.code then return { name = run.name(options.fault), world = "sim", wall_ms = 0 } end
    options.expected = expected
    return run_aloud(options, signal)
  end, function(result)
    if not options.report then files.remove_tree(result.kept) end
    print "a part of the data differs even without faults; the run is repeated"
  end)
  pool:close()
  if signal.code then
    result.verdict, result.why = "skipped", "the run was interrupted"
  elseif result.verdict == "pass" and not baseline.expected then
    result.verdict = "undecided"
    result.why = ("no run without faults has left data to compare%s\n%s"):format(why and ": " .. why or "",
      summary.WITHOUT_DATA)
  end
  return result
end

local function run_with_fault(options)
  local signal <close> = catch_signals(interrupt_run)
  local result <const> = (options.same_data and options.fault[1].kind and run_compared or run_aloud)(options, signal)
  result.is_required = true
  write_junit(options, { result })
  if result.verdict == "fail" then
    local is_early <const> = options.fault[1].kind and result.has_fault == false
    print(summary.failure(result, { is_early and "no fault had happened in this run" or nil }))
  else
    local why <const> = result.why or result.name .. (result.has_fault and "" or summary.caveat(result))
    print(("%s: %s"):format(signal.code and "INTERRUPTED" or result.verdict:upper(), why))
    if result.verdict == "pass" and result.has_lost_update then print(summary.UNNOTICED_LOSS) end
    if result.verdict == "pass" and result.guess then print("  " .. summary.guess(result.guess)) end
    local is_checked <const> = options.retry or options.check
    if (result.ending or {}).kind == "kill" and not is_checked then print(summary.UNCHECKED_KILL) end
    if result.kept then print("  report: " .. result.kept .. "/report.html") end
  end
  return signal.code or ({ pass = EXIT.DONE, fail = EXIT.FAILED })[result.verdict] or EXIT.UNDECIDED
end

--- Runs `kvserver --test`.
-- @tparam {string,...} list the arguments after --test
-- @treturn integer the exit code
function M.run(list)
  io.stdout:setvbuf "line"
  local options <const> = read(list)
  if not options then
    print(help())
  elseif options.worker then
    workers.serve(options)
  else
    return (options.fault and run_with_fault or run_search)(options)
  end
  return EXIT.DONE
end

return M
