--- Tells the failures of a search apart by how the program has ended.
--
-- A real program gives up with an honest error under most faults. These failures must form few groups, so that the one
-- crash among them stands out. So the key of a group has only the lines of the output that name the error, without the
-- parts that differ from run to run or from fault to fault.
local EXIT = require "kvserver.base.exit_codes"
local texts = require "kvserver.base.texts"

local M = {}

local LINE_BYTES_MAX <const> = 300
local SHOWN_BYTES_MAX <const> = 100
local ERROR_STARTS <const> = { "^error[:!]", "^fatal[:!]", "^%a*error:", "^%a*exception:" }
-- Words with which a program passes on what the fault did to its request.
local SYMPTOMS <const> = {
  "https?://", "%f[%a]eof%f[%A]", "connection", "socket hang up", "broken pipe", "empty reply", "timeout", "timed out",
  "deadline exceeded", "response code", "returned error", "no cluster leader", "no_leader", "%f[%w]50[034]%f[%W]",
}
local ENDINGS <const> = {
  exit = "exit code %d", signal = "signal %d", hang = "no end", check = "--check exited with %d",
  retry = "the retry exited with %d", setup = "--setup exited with %d", daemon = "--daemon exited with %d",
  data = "other data",
}

-- Returns a line without ids, numbers, ports and paths. If the line passes on the symptom of a fault, returns only the
-- part before, which says what the program wanted to do.
local function masked(line)
  local text, first = line:lower(), nil
  for _, symptom in ipairs(SYMPTOMS) do
    local at <const> = text:find(symptom)
    first = at and math.min(at, first or at) or first
  end
  if first then text = (text:sub(1, first - 1):match "^(.*): " or "") .. " (symptom)" end
  return (text:gsub("%S*/%S*", "#"):gsub("[%w_.-]+", function(word)
    return (word:find "%d" or #word >= 8 and word:find "^[%x-]+%.?$") and "#" or nil
  end):gsub("#[%p%s]*", "#"):gsub("#+", "#"):gsub("%s+", " "))
end

-- Returns the lines that name the error: those that begin with a word such as "Error:", and the last one.
local function telling_lines(output)
  local lines, last = {}, nil
  for line in output:gsub("\27%[[%d;]*m", ""):gmatch "[^\r\n]+" do
    last = line:sub(1, LINE_BYTES_MAX):match "[%w/].*" or last
    for _, start in ipairs(last and ERROR_STARTS or {}) do
      if last:lower():find(start) and last ~= lines[#lines] then lines[#lines + 1] = last end
    end
  end
  if last ~= lines[#lines] then lines[#lines + 1] = last end
  return lines
end

--- Returns whether the program of a failed run has crashed.
-- @tparam table result of kvserver.scenario.test.run
-- @treturn boolean
function M.is_crash(result)
  local ending <const> = result.ending or {}
  return ending.kind == "signal" or ending.crash ~= nil
end

--- Returns the group of a failed run.
-- @tparam table result of kvserver.scenario.test.run
-- @treturn string a key that the runs of a group share
-- @treturn string a title for the group
function M.classify(result)
  local ending <const> = result.ending or {}
  local form <const>, code <const> = ENDINGS[ending.kind], math.tointeger(ending.code) or 0
  local how = form and form:format(ending.kind == "signal" and code - EXIT.SIGNALS or code) or "another failure"
  if result.has_fault == false then how = how .. ", without a fault" end
  local lines <const> = ending.crash and { ending.crash } or ending.tests
    or telling_lines(form and ending.output or result.why:match "[^\n]*")
  local parts <const>, distinct <const>, is_listed <const> = {}, {}, {}
  for _, line in ipairs(lines) do
    local part <const> = lines == ending.tests and line or masked(line)
    if not is_listed[part] then parts[#parts + 1], distinct[#distinct + 1], is_listed[part] = part, line, true end
  end
  table.sort(parts)
  local shown <const> = texts.short(table.concat(distinct, " | "), SHOWN_BYTES_MAX, SHOWN_BYTES_MAX - 3)
  return how .. "\n" .. table.concat(parts, "\n"), how .. (lines[1] and ": " .. texts.terminal(shown, true) or "")
end

--- Sorts groups: crashes before errors, then the rarest first, then as in the plan.
-- @tparam table list groups with `result`, `count` and `position`
function M.sort(list)
  table.sort(list, function(a, b)
    if M.is_crash(a.result) ~= M.is_crash(b.result) then return M.is_crash(a.result) end
    if a.count ~= b.count then return a.count < b.count end
    return a.position < b.position
  end)
end

return M
