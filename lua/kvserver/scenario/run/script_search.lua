--- Repeats a plain script with further seeds (kvserver.scenario.run.search), if a cluster of kv.cluster has had a
-- nemesis. A child runs the whole script with the same arguments. Only the output of a seed that fails is shown.
local arguments = require "kvserver.base.arguments"
local command_line = require "kvserver.scenario.run.command_line"
local diagnostics = require "kvserver.base.diagnostics"
local environment = require "kvserver.environment"
local execution = require "kvserver.scenario.run.execution"
local EXIT = require "kvserver.base.exit_codes"
local mistake = require "kvserver.base.mistake"
local searches = require "kvserver.scenario.run.search"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local M = {}

local VARIABLE <const> = command_line.SEARCH_VARIABLE

local role <const> = environment.get(VARIABLE) -- in a child: "seed", or "repeated" if it writes reports
uv.os_unsetenv(VARIABLE) -- the script can start another one

local outcome -- that of all clusters so far

local function add(one)
  outcome = searches.combine(outcome, one)
end

--- Returns the function that takes the outcomes of the script's clusters; nil if no search will follow. A script with
-- options of its own decides about its seeds itself.
-- @treturn ?function
function M.collector()
  if role then return add end
  local is_plain <const> = command_line.path and not command_line.has_scenarios and not arguments.has_read_script
  return is_plain and not command_line.has_seed and not package.loaded.busted and add or nil
end

--- Returns whether this process is a child that must not write reports.
-- @treturn boolean
function M.is_unreported()
  return role == "seed"
end

-- Judges an error while the clusters of the script still exist.
local function judge(why)
  local caught <const> = mistake.with_trace(why)
  for _, run in ipairs(execution.runs()) do
    if run.add_outcome and searches.has_random_faults(run.cluster) then
      local trace <const> = not run.cluster.world.tasks.failure and caught.trace or nil
      caught.outcome = searches.outcome_of(run:result(false, caught.why, trace))
      if caught.outcome.verdict == "discarded" then break end
    end
  end
  return caught
end

--- Runs the script in a child. A stall or a lost request can excuse its error, as in a scenario.
-- @tparam function chunk the script
-- @param ... its arguments
function M.run_child(chunk, ...)
  local ok <const>, caught <const> = xpcall(chunk, judge, ...)
  if ok then return end
  if not caught.outcome then error(caught.why, 0) end
  searches.send(searches.combine(outcome, caught.outcome))
  os.exit(0, true)
end

local function program_of(child_role)
  return {
    arguments = { "--script", command_line.path, table.unpack(command_line.words) }, cwd = command_line.directory,
    env = { [VARIABLE] = child_role },
  }
end

local function replay_line(seed)
  local words <const> = { require("kvserver.scenario.run.runner").file_line(command_line.path) }
  for _, word in ipairs(command_line.words) do words[#words + 1] = texts.shell_word(word) end
  return ("%s --seed %d"):format(table.concat(words, " "), seed)
end

--- Runs the search, after the script has ended without an error. In a child, sends the outcome instead.
-- @treturn ?integer the exit code, if it is already known
function M.finish()
  if role then
    searches.send(outcome or searches.plain_outcome "skipped")
    return 0
  end
  if not outcome then return nil end
  local program <const> = program_of "seed"
  program.repeated = program_of "repeated"
  local search <const> = searches.continue(program, outcome)
  local verdict <const>, why <const>, example <const> = search:verdict()
  if not example then return search:print_notes(command_line.path) end
  diagnostics.error(("kvserver: %s%s\n  tried: %s\n  run again: %s"):format(verdict == "fail" and "" or "undecided: ",
    why:gsub("%s+$", ""), search:range(), replay_line(example.seed)))
  if verdict == "fail" then return EXIT.FAILED end
  command_line.is_undecided = true
end

return M
