--- The output handler of busted for `make test`. Prints a line per spec file, the failures in full, and the totals as
-- the last line. busted's own handler writes the JUnit report.
--
--   busted --output=spec/support/report.lua -Xoutput build/specs.xml
--
-- If a spec fails, the process exits with 1. busted itself would exit with the number of failures. Exit codes have
-- only 8 bits, so 256 failures would look like success.

local busted = require "busted"

local TICKS_PER_SECOND <const> = 100

-- Returns the processor time of this process and of its children that have ended, in seconds. Unlike the real time of a
-- file, it depends little on what else the machine does.
local function processor_seconds()
  local file <close> = assert(io.open "/proc/self/stat")
  local times <const> = file:read("a"):match(".*%) " .. ("%S+ "):rep(11) .. "(%d+ %d+ %d+ %d+)")
  local ticks = 0
  for number in times:gmatch "%d+" do ticks = ticks + tonumber(number) end
  return ticks / TICKS_PER_SECOND
end

local function count_line(passed, pending, failed, seconds, busy_seconds)
  local parts = { ("%d passed"):format(passed) }
  if pending > 0 then parts[#parts + 1] = ("%d pending"):format(pending) end
  if failed > 0 then parts[#parts + 1] = ("%d FAILED"):format(failed) end
  return ("%s, %.2f s, processor %.2f s"):format(table.concat(parts, ", "), seconds, busy_seconds)
end

local function indent(text)
  return (tostring(text):gsub("[^\n]+", "  %0"))
end

local function where(case)
  local trace = case.element.trace or case.trace or {}
  return ("%s:%s"):format(trace.short_src or "?", trace.currentline or "?")
end

local function describe_failure(case)
  local lines = { ("\n%s %s: %s"):format(case.isError and "ERROR" or "FAILED", where(case), case.name) }
  lines[#lines + 1] = indent(case.message or "no message")
  if case.isError and case.trace and case.trace.traceback then lines[#lines + 1] = indent(case.trace.traceback) end
  if case.randomseed then lines[#lines + 1] = ("  random seed: %s"):format(case.randomseed) end
  return table.concat(lines, "\n")
end

return function(options)
  local junit = require "busted.outputHandlers.junit"(options)
  junit:subscribe(options)

  local handler = require "busted.outputHandlers.base"()
  local at_file_start, busy_at_file_start

  -- A spec whose cluster is undecided has not checked what it claims, so it counts as failed.
  local function totals()
    local undecided = 0
    for _, case in ipairs(handler.pendings) do
      undecided = undecided + (tostring(case.message):find "undecided" and 1 or 0)
    end
    return handler.successesCount, handler.pendingsCount - undecided, #handler.failures + #handler.errors + undecided
  end

  local function file_start()
    at_file_start, busy_at_file_start = { totals() }, processor_seconds()
    return nil, true
  end

  local function file_end(file)
    local passed, pending, failed = totals()
    local before = at_file_start
    print(("%-56s %s"):format(file.name, count_line(passed - before[1], pending - before[2], failed - before[3],
      file.duration or 0, processor_seconds() - busy_at_file_start)))
    io.stdout:flush()
    return nil, true
  end

  local function at_exit()
    for _, case in ipairs(handler.pendings) do
      print(("\nPENDING %s: %s\n  %s"):format(where(case), case.name, case.message))
    end
    for _, list in ipairs { handler.failures, handler.errors } do
      for _, case in ipairs(list) do print(describe_failure(case)) end
    end
    local passed, _, failed = totals()
    print(("\n%d passed, %d failed"):format(passed, failed))
    io.stdout:flush()
    if failed > 0 then os.exit(1, true) end
    return nil, true
  end

  busted.subscribe({ "file", "start" }, file_start)
  busted.subscribe({ "file", "end" }, file_end)
  busted.subscribe({ "exit" }, at_exit)
  return handler
end
