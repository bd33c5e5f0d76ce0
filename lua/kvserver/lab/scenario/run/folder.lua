--- Runs the scenario files of a folder, for `kvserver --script FOLDER`, with one summary.
--
-- Each file runs in a child process, which has the terminal. So the file behaves as it does alone, and its crash ends
-- only this file. The child gets the hidden option --results, and writes its results to this file.
local arguments = require "kvserver.base.arguments"
local EXIT = require "kvserver.base.exit_codes"
local files = require "kvserver.base.files"
local json = require "kvserver.json"
local process = require "kvserver.process"
local runner = require "kvserver.scenario.run.runner"
local scenario_files = require "kvserver.scenario.run.scenario_files"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local STDIN <const>, STDOUT <const>, STDERR <const> = 0, 1, 2

-- Returns the options for a child.
local function words_of(options)
  local words <const> = {}
  for _, row in ipairs(runner.options) do
    local value <const> = options[row.flag:sub(3):gsub("-", "_")]
    if value and row.flag ~= "--junit" and (row.flag ~= "--jobs" or runner.uses_jobs(options)) then
      words[#words + 1] = row.flag .. "="
        .. (type(value) == "table" and ("%d..%d"):format(value.first, value.last) or tostring(value))
    end
  end
  return words
end

-- Runs this program, and waits for its end. Returns nil after success, and otherwise how the program has ended. Only
-- with `keeps_errors`, this text has the child's stderr, because a pipe would hide the child's progress line.
local function run_child(args, stderr_path, keeps_errors)
  local ended <const> = task.event()
  local stderr <const> = keeps_errors and assert(uv.fs_open(stderr_path, "w", tonumber("600", 8))) or STDERR
  local handle <const> = assert(uv.spawn(process.self(), {
    args = args, stdio = { STDIN, STDOUT, stderr }, env = process.environment(process.self()),
  }, function(code, signal) ended:set(code, signal) end))
  if keeps_errors then uv.fs_close(stderr) end
  local _ <close> = setmetatable({}, { __close = function()
    if not ended:is_set() then -- a signal has cancelled this task; the child cleans up before the program ends
      handle:kill "sigterm"
      ended:wait()
    end
    handle:close()
  end })
  local _, code <const>, signal <const> = ended:wait()
  local file <close> = keeps_errors and assert(io.open(stderr_path)) or nil
  local errors <const> = file and files.read(file, stderr_path, "a") or ""
  io.stderr:write(errors)
  if code == 0 and signal == 0 then return nil end
  return (("the program ended with exit code %d, signal %d\n%s"):format(code, signal, errors):gsub("\n$", ""))
end

-- Runs a file, and adds its results to `self.results`. Returns the exit code if the whole run must end.
local function run_file(self, path)
  local args <const> = table.move(self.before, 1, #self.before, 1, {})
  args[#args + 1] = path:find "^%-" and "./" .. path or path
  table.move(self.words, 1, #self.words, #args + 1, args)
  local log <close> = assert(io.open(self.options.results, "w+"))
  local why <const> = run_child(args, self.temporary .. "/stderr", self.options.junit ~= nil)
  local count, ending = 0, nil
  for line in log:lines() do
    local record <const> = json.decode(line) or {}
    if record.verdict then count, self.results[#self.results + 1] = count + 1, record end
    ending = record.code and record or ending
  end
  if ending and ending.code > 1 then return ending.code end
  if why or count > 0 and not ending then
    local result <const> = { name = path, path = path, world = self.options.world, verdict = "fail" }
    result.why, self.results[#self.results + 1] = why or "the program ended before its last scenario", result
    print(("FAIL: %s\n  %s\n  run again: %s"):format(path, result.why:match "[^\n]*", runner.file_line(path)))
  end
  if ending or why or count > 0 then
    self.has_scenarios = true
  elseif scenario_files.has_declaration(path) and not scenario_files.is_loaded_by(path, self.paths) then
    print(("UNDECIDED: %s\n  %s"):format(path, scenario_files.UNREACHED))
    table.insert(self.results,
      { name = path, path = path, world = self.options.world, verdict = "undecided", why = scenario_files.UNREACHED })
  else
    table.insert(self.others, path)
  end
end

--- Runs a folder. Ends the program if the arguments are invalid.
-- @tparam string folder
-- @tparam {string,...} before the arguments before the name of the folder
-- @tparam {string,...} given the arguments after it
-- @treturn integer the exit code, as for a file
function M.run(folder, before, given)
  local options <const> = runner.read(given)
  local paths <const>, others <const> = scenario_files.list(folder)
  local temporary <const> = files.make_temporary "folder"
  local _ <close> = setmetatable({}, { __close = function() files.remove_tree(temporary) end })
  options.file, options.results = folder, temporary .. "/results"
  local self <const> = {
    options = options, before = before, words = words_of(options), temporary = temporary, results = {}, others = others,
    paths = table.move(others, 1, #others, #paths + 1, { table.unpack(paths) }),
  }
  for _, path in ipairs(paths) do
    local code <const> = run_file(self, path)
    if code then return code end
  end
  if not self.results[1] then
    arguments.warn(self.has_scenarios and ('--only: no scenario matches "%s"'):format(options.only)
      or folder .. ": expected a Lua file, or a folder with a file that calls kv.scenario")
    return EXIT.USAGE
  end
  table.sort(others)
  for i, path in ipairs(others) do others[i] = path:match "[^/]*$" end
  if others[1] then print("files without a scenario: " .. table.concat(others, ", ")) end
  for _, result in ipairs(self.results) do
    if result.verdict == "fail" or result.verdict == "undecided" then
      print(("%s in %s%s"):format(result.verdict == "fail" and "failed" or "undecided", result.path,
        result.name ~= result.path and ": " .. result.name or ""))
    end
    for _, caveat in ipairs(result.caveats or {}) do print(("note on %s: %s"):format(result.name, caveat)) end
  end
  return runner.sum_up(options, self.results)
end

return M
