--- Runs the spec files in parallel, each in its own process. Files that mostly wait run beside the others, so that they
-- leave no processor idle. The slowest files start first, so that all processors are busy until the end:
--
--     kvserver spec/support/run.lua REPORT [--long | --quick] [FILE | FOLDER | OPTION of busted ...]
--
-- REPORT is the path of the combined JUnit report. The output has a line for each file, the failures in full,
-- and the totals as the last line. (spec/support/report.lua prints the same for one process.)
-- Exits with 1 if a spec failed. A file whose process ends without totals counts as a failure.
-- Without a FILE or FOLDER, spec/support/plan.lua chooses the files for this build, and a build without a
-- sanitizer does a quick run (spec/support/effort.lua). With --long, it runs what a quick run leaves out. With
-- --quick, any run is a quick one.
local effort = require "spec.support.effort"
local plan = require "spec.support.plan"
local process = require "kvserver.process"
local sanitizer = require "spec.support.sanitizer"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local BUSTED <const> = uv.fs_realpath "spec/support/run_busted.lua" -- specs run it in other directories, as arg[0]
local ENDLESS_MS <const> = 1000000000 -- a timeout that never expires; the caller of this script has its own timeout
local WAITING_AT_A_TIME <const> = 5 -- each needs about a sixth of a processor
local HELPERS <const> = 2 -- so many of their workers go on with the other files, whose waits would leave gaps

local is_long <const> = arg[2] == "--long" and table.remove(arg, 2)
local is_quick = arg[2] == "--quick" and table.remove(arg, 2)

-- ---- the files to run ----

local function find(folder)
  local list <close> = assert(io.popen(("find %s -name '*.lua' -type f | sort"):format(texts.shell_word(folder))))
  local files = {}
  for path in list:lines() do
    if path:find "_spec%.lua$" or is_long and path:find "_long%.lua$" then files[#files + 1] = path end
  end
  return files
end

-- Returns two queues with the numbers of the files: the files in WAITING, and all others, beginning with the slow ones.
local function make_queues(files)
  local numbers <const> = {}
  for number, file in ipairs(files) do numbers[file] = number end
  local waiting <const>, others <const> = {}, {}
  local function take(file, queue)
    queue[#queue + 1] = numbers[file]
    numbers[file] = nil
  end
  for _, name in ipairs(plan.WAITING) do take(plan.path(name), waiting) end
  for _, file in ipairs(files) do
    if file:find "_long%.lua$" then take(file, others) end
  end
  for _, name in ipairs(plan.BUSY) do take(plan.path(name), others) end
  for _, file in ipairs(files) do take(file, others) end
  return waiting, others
end

-- Splits the arguments: existing paths are specs to run, and options with their values are for busted.
local function split(arguments)
  local files, options = {}, {}
  for i, argument in ipairs(arguments) do
    local status = uv.fs_stat(argument)
    local is_option <const> = argument:find "^%-" or (arguments[i - 1] or ""):find "^%-[^=]*$"
    if not status and not is_option then
      print(argument .. ": no such file or folder")
      os.exit(2, true)
    elseif not status then
      options[#options + 1] = argument
    elseif status.type == "directory" then
      local found = find((argument:gsub("/$", "")))
      table.move(found, 1, #found, #files + 1, files)
    else
      files[#files + 1] = argument
    end
  end
  if #files == 0 then
    for _, file in ipairs(find("spec")) do
      if plan.runs_in(sanitizer.name(), file) then files[#files + 1] = file end
    end
    if sanitizer.name() == "tsan" then options[#options + 1] = "--exclude-tags=one_thread" end
    if not sanitizer.name() and not is_long then is_quick = true end
  end
  if is_quick then
    uv.os_setenv(effort.VARIABLE, "1")
    options[#options + 1] = "--exclude-tags=long"
  end
  local seen, distinct = {}, {}
  for _, file in ipairs(files) do
    if not seen[file] and (not is_long or effort.long_part(file)) then distinct[#distinct + 1] = file end
    seen[file] = true
  end
  return distinct, options
end

-- ---- one file ----

local function read_and_remove(path)
  local file = io.open(path)
  if not file then return "" end
  local text = file:read("a")
  file:close()
  os.remove(path)
  return text
end

local function run_file(options, file, report)
  local args = { process.self(), BUSTED, "--ignore-lua", "--output=spec/support/report.lua", "-Xoutput", report }
  table.move(options, 1, #options, #args + 1, args)
  if is_long and effort.long_part(file) == "tagged" then args[#args + 1] = "--tags=long" end
  if not plan.needs_preemption(file) then table.move({ "-e", "debug.sethook()" }, 1, 2, #args + 1, args) end
  args[#args + 1] = file
  -- Many specs cause errors on purpose. A quick run shows their log only for a file that fails.
  local hides_log <const>, log <const> = os.getenv(effort.VARIABLE), report .. ".log"
  os.remove(log)
  local child <close> = process.spawn { args = args, stderr = hides_log and { path = log } or "inherit" }
  local result = child:wait(ENDLESS_MS)
  local text, passed, failed = result.stdout:match("^(.-)\n(%d+) passed, (%d+) failed\n$")
  local outcome = {
    text = text or result.stdout, passed = tonumber(passed) or 0, failed = tonumber(failed) or 0,
    report = read_and_remove(report),
  }
  if (result.code ~= 0 or result.signal ~= 0) and outcome.failed == 0 then
    outcome.failed = 1
    outcome.text = ("%s\n\nFAILED %s: its process ended with exit code %d, signal %d\n"):format(outcome.text, file,
      result.code, result.signal)
  end
  local logged <const> = read_and_remove(log)
  if outcome.failed > 0 then io.stderr:write(logged) end
  return outcome
end

-- ---- the reports ----

local function sum(reports, name)
  local total = 0
  for _, report in ipairs(reports) do
    total = total + (tonumber(report:match("<testsuites [^>]-" .. name .. "='([%d.]+)'")) or 0)
  end
  return total
end

-- Replaces the bytes that XML does not allow. The titles of specs can have any bytes.
local function as_xml(text)
  text = text:gsub("[%z\1-\8\11\12\14-\31]", "?")
  return (text:gsub("[\128-\255]+", function(bytes) return not utf8.len(bytes) and "?" end))
end

local function write_report(path, files, reports)
  local out <close> = assert(io.open(path, "w"))
  out:write(("<testsuites errors='%d' skip='%d' tests='%d' failures='%d' time='%.2f'>\n"):format(sum(reports, "errors"),
    sum(reports, "skip"), sum(reports, "tests"), sum(reports, "failures"), sum(reports, "time")))
  for i, report in ipairs(reports) do
    local suites = as_xml(report:match("<testsuites[^>]*>\n(.*)</testsuites>") or "")
    out:write((suites:gsub("name='Run 1 of 1'", ("name='%s'"):format(files[i]))))
  end
  out:write("</testsuites>\n")
end

-- ---- all files ----

local report_path <const> = arg[1]
local files <const>, options <const> = split(table.move(arg, 2, #arg, 1, {}))
local waiting <const>, others <const> = make_queues(files)
local passed, failed = 0, 0
local details, reports = {}, {}
local compiled <const> = assert(uv.fs_mkdtemp(uv.os_tmpdir() .. "/kvserver-compiled-XXXXXX"))
uv.os_setenv("KVSERVER_SPEC_COMPILED", compiled)

local function run_files(queue)
  while queue[1] do
    local number = table.remove(queue, 1)
    local outcome = run_file(options, files[number], ("%s.%d"):format(report_path, number))
    local line, more = outcome.text:match("^(.-)\n(\n.*)$")
    print(((line or outcome.text):gsub("\n$", "")))
    io.stdout:flush()
    passed, failed = passed + outcome.passed, failed + outcome.failed
    reports[number] = outcome.report
    details[#details + 1] = more
  end
end

local workers = {}
for i = 1, WAITING_AT_A_TIME do
  workers[i] = task.spawn(function()
    local has_waiting <const> = waiting[1] ~= nil
    run_files(waiting)
    if has_waiting and i <= HELPERS then run_files(others) end
  end)
end
for _ = 0, uv.available_parallelism() do -- one more than there are processors, because these files sometimes wait, too
  workers[#workers + 1] = task.spawn(function()
    run_files(others)
    run_files(waiting)
  end)
end
for _, worker in ipairs(workers) do worker:join() end
require("kvserver.base.files").remove_tree(compiled)
write_report(report_path, files, reports)
io.write(table.concat(details), ("\n%d passed, %d failed\n"):format(passed, failed))
io.stdout:flush()
os.exit(failed == 0, true)
