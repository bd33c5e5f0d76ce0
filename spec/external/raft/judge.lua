--- Runs rows of the table (rows.lua), each in processes of its own, and compares their verdicts with the true ones.
--
--     local outcome = judge.run(rows.find "acks_early with plain", { seed = 1, folder = reports.path })
--     assert(not outcome.offence, outcome.offence)
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local rows = require "spec.external.raft.rows"
local switches = require "spec.external.raft.switches"
local texts = require "kvserver.base.texts"

local M = {}

local DESCRIPTION <const> = "spec/external/raft/description.lua"
local TIMEOUT_MS <const> = 180 * 60000 -- more than the timeouts of all scenarios in a file
local EXIT_FAILED <const> = 1
local NODE_ERROR <const> = "raft/server/%w+%.lua:%d+:" -- such a FAIL has not found the bug of its row

-- Returns the verdicts in the output of a run: `verdict`, `name`, and the indented lines that follow in `why`.
local function results_of(output)
  local results <const>, last = {}, nil
  for line in output:gmatch "[^\n]+" do
    local verdict <const>, name <const> = line:match "^(%u+): (.*), [^,]* of scenario time"
    if verdict then
      last = { verdict = verdict, name = name, why = "" }
      results[#results + 1] = last
    elseif last and line:find "^ " and not line:find "^  run again: " then
      last.why = last.why .. "\n" .. line
    end
  end
  return results
end

local function matches_any(patterns, name)
  for _, pattern in ipairs(patterns or {}) do
    if name:find(pattern) then return true end
  end
  return false
end

-- Each of the next two functions returns what it has expected, if a verdict is not true.

local function expected_of_habit(row, result)
  local habit <const> = row.habit
  if result.verdict == "PASS" then return matches_any(row.must_not_pass, result.name) and "UNDECIDED" or nil end
  if result.verdict == "FAIL" then return "no FAIL" end
  if result.verdict == "SKIPPED" and matches_any(habit.skipped, result.name) then return nil end
  if result.verdict ~= "UNDECIDED" or not matches_any(habit.undecided, result.name) then return "PASS" end
  if habit.bypasses and not result.why:match "^\n[^\n]*":find "`address`" then return "a reason with `address`" end
  return nil
end

local function expected_of_bug(row, result, is_last_file)
  if not row.rule then return result.verdict == "PASS" and "no PASS" or nil end
  if result.verdict ~= "FAIL" then return nil end
  if is_last_file and result.why:find(row.rule, 1, true) then return nil end
  return ('the first FAIL in %s, with "%s"'):format(row.paths[#row.paths], row.rule)
end

local function offence(expected, result)
  return ("expected %s, got %s: %s%s"):format(expected, result.verdict, result.name, result.why)
end

-- Runs one file of a row. Returns its results, or nil and why it has none; and the command.
local function run_file(row, path, options)
  local args <const> = {
    process.self(), "--script", path, "--server", DESCRIPTION, "--seed", tostring(options.seed), "--no-strict",
  }
  if row.only then args[#args + 1], args[#args + 2] = "--only", row.only end
  if options.slack then args[#args + 1], args[#args + 2] = "--slack", options.slack end
  local words <const> = { switches.VARIABLE .. "=" .. row.switches }
  for i, word in ipairs(args) do words[i + 1] = texts.shell_word(word) end
  args[#args + 1] = "--quiet"
  -- Linux shares the processors between sessions, and each node has its own. In one session, all rows would starve.
  local child <close> = process.spawn {
    args = args, env = { [switches.VARIABLE] = row.switches, TMPDIR = options.folder }, detached = true,
  }
  local ended <const>, command <const> = child:wait(TIMEOUT_MS), table.concat(words, " ")
  if not ended then return nil, "the run has not ended", command end
  local results <const> = results_of(ended.stdout)
  if ended.signal == 0 and ended.code <= EXIT_FAILED and results[1] then return results, nil, command end
  return nil, ("the exit code is %d, and the signal %d\n%s%s"):format(ended.code, ended.signal, ended.stdout,
    ended.stderr), command
end

--- Runs a row.
-- @tparam table row
-- @tparam table options `seed`, the `folder` for reports, and perhaps `slack`
-- @treturn table `results`, a list of `verdict`, `name` and `why`; and `offence`, a text, if a verdict is not true
function M.run(row, options)
  local outcome <const>, offences <const> = { results = {} }, {}
  local function finish(command)
    if offences[1] then outcome.offence = table.concat(offences, "\n") .. "\nrun again: " .. command end
    return outcome
  end
  for i, path in ipairs(row.paths) do
    local results <const>, problem <const>, command <const> = run_file(row, path, options)
    offences[1] = problem
    if problem then return finish(command) end
    for _, result in ipairs(results) do
      table.insert(outcome.results, result)
      local expected
      if result.why:find(NODE_ERROR) then
        expected = "no error in the code of a node"
      elseif row.habit then
        expected = expected_of_habit(row, result)
      else
        expected = expected_of_bug(row, result, i == #row.paths)
      end
      if expected then offences[#offences + 1] = offence(expected, result) end
      if row.rule and result.verdict == "FAIL" then return finish(command) end
    end
    if i == #row.paths then
      if row.rule then offences[1] = offence("a FAIL", results[#results]) end
      return finish(command)
    end
  end
end

--- Runs a row for a spec, with time limits that a busy machine can keep.
-- @tparam string name the name of a row
-- @tparam[opt] string only a pattern for the scenarios of its file that run
-- @treturn ?string the offence
function M.offence_of(name, only)
  local row <const>, reports <close> = rows.find(name), directory.new()
  row.only = only or row.only
  return M.run(row, { seed = 1, folder = reports.path, slack = "60s" }).offence
end

return M
