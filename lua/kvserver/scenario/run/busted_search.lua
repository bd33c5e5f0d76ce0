--- Repeats a test or a block of busted with further seeds (kvserver.scenario.run.search).
--
--     local search = busted_search.continue(core, element, outcome)
--
-- A child runs busted with the command line of its parent, so it has the same helper, paths and filters. A variable of
-- the environment names the only test or block that it runs. A filter could not do this, because names can be equal.
local command_line = require "kvserver.scenario.run.command_line"
local environment = require "kvserver.environment"
local json = require "kvserver.json"
local searches = require "kvserver.scenario.run.search"
local uv = require "luv"

local M = {}

local VARIABLE <const> = require("kvserver.scenario.run.busted_loader").JOB_VARIABLE
-- These options follow those of the user, so that a child runs once, and does not overwrite the parent's results.
local OVERRIDES <const> = {
  "--ignore-lua", "--repeat=1", "--output=plainTerminal", "--no-coverage", "--no-enable-sound",
}
local START_WORK <const> = 30 -- for loading busted
local RUNS_TESTS <const> = { describe = true, it = true, pending = true }

--- In a child: `file`, `steps` (the way from the file to the test or block) and `writes_report`. Otherwise nil.
M.job = nil

local outcome -- in a child, that of all its scenarios and clusters

-- ---- the parent ----

-- Returns the place of an element among the siblings with its name. The order of these lists survives --shuffle.
local function number_of(element, parent)
  local number = 0
  for _, sibling in ipairs(parent[element.descriptor]) do
    if sibling.name == element.name then number = number + 1 end
    if sibling == element then return number end
  end
end

local function program_of(core, element, writes_report)
  local steps <const> = {}
  while element.descriptor ~= "file" do
    local parent <const> = core.context.parent(element)
    local number <const> = number_of(element, parent)
    table.insert(steps, 1, { descriptor = element.descriptor, name = element.name, number = number })
    element = parent
  end
  local arguments <const> = { "--script", command_line.path }
  for _, word in ipairs(command_line.words) do
    if word ~= "--" then table.insert(arguments, word) end
  end
  table.move(OVERRIDES, 1, #OVERRIDES, #arguments + 1, arguments)
  local job <const> = json.encode { file = element.name, steps = steps, writes_report = writes_report }
  return { arguments = arguments, cwd = command_line.directory, env = { [VARIABLE] = job }, start_work = START_WORK }
end

--- Continues the run of a test or a block with further seeds.
-- @tparam table core the core of busted
-- @tparam table element the test, the `describe` or the file
-- @tparam table first the outcome of its run in this process
-- @return the search
function M.continue(core, element, first)
  local program <const> = program_of(core, element, false)
  program.repeated = program_of(core, element, true)
  return searches.continue(program, first)
end

-- ---- a child ----

--- Adds the outcome of a scenario or a cluster to that of this child.
-- @tparam table one see kvserver.scenario.run.search
function M.add(one)
  outcome = searches.combine(outcome, one)
end

-- Removes the tests and blocks of `parent`, except for that of the step. Returns this one, or nil.
local function keep_only(core, parent, step)
  local children <const>, kept = core.context.children(parent), nil
  for i = #children, 1, -1 do
    local child <const> = children[i]
    if child.descriptor == step.descriptor and child.name == step.name and number_of(child, parent) == step.number then
      kept = child
    elseif RUNS_TESTS[child.descriptor] then
      table.remove(children, i)
    end
  end
  return kept
end

--- Makes the busted of a child run only its job, and send the outcome. Call this before any file is loaded.
-- @tparam table core the core of busted
-- @treturn table the job
function M.serve(core)
  local text <const> = environment.get(VARIABLE)
  uv.os_unsetenv(VARIABLE) -- a test can start another busted
  M.job = json.restore_bytes(json.decode(text))
  local execute <const>, steps <const> = core.execute, M.job.steps
  local depth, expected, failure = 0, nil, nil
  function core.execute(element)
    if element and steps[depth + 1] and (element == expected or element.descriptor == "file") then
      depth = depth + 1
      expected = keep_only(core, element, steps[depth])
      if not expected then failure = ("the file no longer declares %q"):format(steps[depth].name) end
    end
    return execute(element)
  end
  for _, channel in ipairs { "failure", "error" } do
    core.subscribe({ channel }, function(_, _, message)
      failure = failure or tostring(message)
      return nil, true
    end)
  end
  core.subscribe({ "exit" }, function()
    local one <const> = outcome or searches.plain_outcome "skipped"
    if failure then one.verdict, one.why = "fail", failure end
    searches.send(one)
    return nil, true
  end)
  return M.job
end

return M
