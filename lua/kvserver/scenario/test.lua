--- `kvserver --test -- COMMAND`: runs the user's command under each fault between a client and a node, and prints the
-- first fault that makes it fail. src/manual/testing-programs.md is the guide.
local arguments = require "kvserver.base.arguments"
local children = require "kvserver.scenario.run.children"
local files = require "kvserver.base.files"
local program = require "kvserver.program"
local progress = require "kvserver.base.progress"
local report = require "kvserver.scenario.run.report"
local run = require "kvserver.scenario.test.run"
local searches = require "kvserver.scenario.test.search"
local specs = require "kvserver.scenario.test.spec"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local values = require "kvserver.base.values"

local M = {}

local USAGE <const> = "kvserver --test [OPTIONS] -- COMMAND [ARG...]"
local DESCRIPTION <const> = "Runs COMMAND once without faults, and then with each fault at each of its requests. Each "
  .. "run has a new simulated cluster, whose addresses are in KVSERVER_URL, KVSERVER_ENDPOINTS and CONSUL_HTTP_ADDR. "
  .. "COMMAND must exit with 0 if its result is right."
local EPILOG <const> = "Exit codes: 0 every run passed, 1 a run failed, 2 wrong command line."
local FOR <const>, LIMIT <const> = "60s", "60s"
local JOBS_MIN <const>, JOBS_MAX <const> = 4, 1024
local JOBS_PER_PROCESSOR <const> = 2 -- a run mostly waits
local EXIT_CODES <const> = { sighup = 129, sigterm = 143 }

M.options = {
  { flag = "--for", argument = "DURATION", parse = values.duration, default = FOR,
    help = "Stop after this time, even if faults are left" },
  { flag = "--fault", argument = "SPEC", parse = specs.parse, repeatable = true,
    help = "Run the command only once, with this fault: KIND:COUNT[:METHOD[:PATH]], or none" },
  { flag = "--timeout", argument = "DURATION", parse = values.duration,
    help = "Fail a run that takes longer (default: 60s; with a fault from the search, 15s plus five times the first "
      .. "run)" },
  { flag = "--jobs", argument = "N", parse = values.integer(1, JOBS_MAX),
    help = "Number of runs at the same time (default: two per processor, and at least 4)" },
  { flag = "--report", argument = "DIR", completes = "directory",
    help = "Write the report of the failed run to DIR; if none fails, that of the run without faults" },
  { flag = "--junit", argument = "FILE", completes = "file", help = "Write the results to FILE, as JUnit XML" },
  { flag = "--help", help = "Print this text and exit" },
  { flag = "--worker", argument = "LIMIT", hidden = true, help = "Send the result of the run to the parent" },
}

local function help()
  return arguments.help(M.options, USAGE, DESCRIPTION, EPILOG)
end

local function read(list)
  local options <const>, why = arguments.read(M.options, list, function(given) return given.words[1] end)
  if not options then arguments.fail(why, help()) end
  if options.help then return nil end
  if not options.words[1] then arguments.fail("--test: expected a command after --", help()) end
  for i, given in ipairs(options.fault or {}) do options.fault[i] = given.text end
  for _, name in ipairs(options.fault and { "for", "jobs" } or {}) do
    if options[name] then arguments.warn(("--%s: has no effect with --fault"):format(name)) end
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
  options["for"], options.limit = options["for"] or FOR, options.worker or options.timeout or LIMIT
  options.jobs = options.jobs or math.max(JOBS_MIN, JOBS_PER_PROCESSOR * uv.available_parallelism())
  return options
end

-- ---- printing ----

local function counted(count, noun)
  return ("%d %s%s"):format(count, noun, count == 1 and "" or "s")
end

local function print_failure(result, remark)
  print("FAIL: " .. result.why:gsub("\n", "\n  "))
  if remark then print("  " .. remark) end
  print("  run again: " .. result.replay)
  print("  report: " .. result.kept .. "/report.html")
end

local function coverage(search)
  local requests_count = 0
  for _ in pairs(search.covered) do requests_count = requests_count + 1 end
  return ("%d of %s, at %d of %s"):format(search.tried - search.unreached, counted(#search.trials, "fault"),
    requests_count, counted(search.requests_count, "request"))
end

local function print_coverage(search, wall_ms, has_failed)
  print(("%s %s, in %.1f s"):format(has_failed and "tried" or "PASS: your program survived", coverage(search),
    wall_ms / 1000))
  if search.unreached > 0 then
    print(("  %s did not happen, because the program sent other requests than without faults"):format(
      counted(search.unreached, "fault")))
  end
  if search.queue[1] and not has_failed then
    print(("  the time ran out with %s left; to try them, give a longer --for"):format(counted(#search.queue, "fault")))
  end
end

-- ---- the modes ----

-- Makes SIGTERM and SIGHUP act like Ctrl-C, which removes the temporary files.
local function exit_on_signals()
  for name, code in pairs(EXIT_CODES) do
    if name ~= "sighup" or not program.ignores_hangup() then
      local signal <const> = uv.new_signal()
      signal:start(name, function() task.spawn(os.exit, code, true) end)
      signal:unref()
    end
  end
end

-- Moves the report of a worker's run to where the user expects it.
local function publish(options, result)
  local folder <close> = report.open({ report = options.report, world = "sim" }, result, run.SEED)
  for _, name in ipairs(files.names(result.kept)) do
    assert(uv.fs_copyfile(result.kept .. "/" .. name, folder.path .. "/" .. name))
  end
  report.close(folder, result)
end

local function find_with_progress(search, deadline_ms)
  local _ <close> = progress.follow(function()
    return ("tried %s; at most %d s left"):format(coverage(search), math.max(0, deadline_ms - task.now_ms()) // 1000)
  end)
  return search:find(deadline_ms)
end

local function find_failure(options, search)
  local started_ms <const> = task.now_ms()
  local first <const> = search:begin()
  if first.verdict == "fail" then
    publish(options, first)
    search:close()
    print_failure(first, "this was the run without faults")
    return first
  end
  print(("without faults: your program passed, with %s"):format(counted(#first.requests, "request")))
  local failure <const>, has_repeated <const> = find_with_progress(search, started_ms + texts.ms(options["for"]))
  if failure or options.report then publish(options, failure or first) end
  search:close() -- with `| head`, the next line of output ends this process
  if failure then
    print_failure(failure, not has_repeated and "the same run passed when it ran alone, so the failure depends on "
      .. "timing, or on something that the runs share; try --jobs 1")
  end
  if search.trials[1] then
    print_coverage(search, task.now_ms() - started_ms, failure ~= nil)
  else
    print "PASS, but nothing was tested: send the requests to KVSERVER_URL, KVSERVER_ENDPOINTS or CONSUL_HTTP_ADDR"
  end
  return failure
end

local function run_with_fault(options)
  local result <const> = run.once(options, function(line) print(report.line_text(line)) end)
  if result.verdict == "fail" then
    print_failure(result)
  else
    print(("%s: %s"):format(result.verdict:upper(), result.why or result.name))
    if result.kept then print("  report: " .. result.kept .. "/report.html") end
  end
  return result
end

local function work(options)
  local result <const> = run.once(options)
  children.send("result", {
    name = result.name, world = result.world, verdict = result.verdict, why = result.why, wall_ms = result.wall_ms,
    replay = result.replay, kept = result.kept, requests = not options.fault[1].kind and result.requests or nil,
  })
  return 0
end

--- Runs `kvserver --test`.
-- @tparam {string,...} list the arguments after --test
-- @treturn integer the exit code
function M.run(list)
  io.stdout:setvbuf "line"
  local options <const> = read(list)
  if not options then
    print(help())
    return 0
  end
  if options.worker then return work(options) end
  exit_on_signals()
  local results, has_failed
  if options.fault then
    results = { run_with_fault(options) }
    has_failed = results[1].verdict == "fail"
  else
    local search <close> = searches.new(options)
    results, has_failed = search.results, find_failure(options, search) ~= nil
  end
  if options.junit then report.junit(options.junit, { file = run.shell_line(options.words) }, results) end
  return has_failed and 1 or 0
end

return M
