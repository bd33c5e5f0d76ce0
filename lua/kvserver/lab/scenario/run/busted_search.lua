--- Repeats a test or a block of busted with further seeds (kvserver.scenario.run.search).
--
--     local search = busted_search.continue(core, element, outcome)
--
-- A child runs busted with the command line of its parent, so it has the same helper, paths and filters. A variable of
-- the environment names the only test or block that it runs. A filter could not do this, because names can be equal.
local command_line = require "kvserver.scenario.run.command_line"
local environment = require "kvserver.environment"
local extras = require "kvserver.scenario.verbs.nemesis.extras"
local json = require "kvserver.json"
local searches = require "kvserver.scenario.run.search"
local uv = require "luv"

local M = {}

local VARIABLE <const> = command_line.JOB_VARIABLE
-- These options follow those of the user, so that a child runs once, and does not overwrite the parent's results.
local OVERRIDES <const> = {
  "--ignore-lua", "--repeat=1", "--output=plainTerminal", "--no-coverage", "--no-enable-sound",
}
local START_WORK <const> = 30 -- for loading busted
local TEST_WORK <const> = 30 -- for an earlier test, beyond the work of its nemeses
local RUNS_TESTS <const> = { describe = true, it = true, pending = true }

--- In a child: `file`, `steps` (the way from the file to the test or block), `writes_report`, and `has_earlier`
-- (the earlier tests of the file run, too). Otherwise nil.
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

local function command_of(core, element, job)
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
  job.file, job.steps = element.name, steps
  return { arguments = arguments, cwd = command_line.directory, env = { [VARIABLE] = json.encode(job) } }
end

local function program_of(core, element, has_earlier)
  local program <const> = command_of(core, element, { has_earlier = has_earlier })
  program.repeated = command_of(core, element, { has_earlier = has_earlier, writes_report = true })
  program.start_work, program.has_earlier = START_WORK, has_earlier
  return program
end

--- Continues the run of a test or a block with further seeds.
-- @tparam table core the core of busted
-- @tparam table element the test, the `describe` or the file
-- @tparam table first the outcome of its run in this process
-- @return the search
function M.continue(core, element, first)
  local program <const> = program_of(core, element, false)
  program.with_earlier = program_of(core, element, true)
  return searches.continue(program, first)
end

-- ---- a child ----

--- Adds the outcome of a scenario or a cluster to that of this child.
-- @tparam table one see kvserver.scenario.run.search
function M.add(one)
  outcome = searches.combine(outcome, one)
end

-- Removes the tests and blocks of `parent`. Returns that of the step, or nil, and a list of the earlier ones.
local function take_tests(core, parent, step)
  local children <const>, earlier <const>, found = core.context.children(parent), {}, nil
  for i = #children, 1, -1 do
    local child <const> = children[i]
    if RUNS_TESTS[child.descriptor] then table.remove(children, i) end
    if child.descriptor == step.descriptor and child.name == step.name and number_of(child, parent) == step.number then
      found = child
    elseif found and RUNS_TESTS[child.descriptor] then
      table.insert(earlier, 1, child)
    end
  end
  return found, earlier
end

--- Makes the busted of a child run only its job, and send the outcome. Call this before any file is loaded.
-- @tparam table core the core of busted
-- @treturn table the job
function M.serve(core)
  local text <const> = environment.get(VARIABLE)
  uv.os_unsetenv(VARIABLE) -- a test can start another busted
  M.job = json.restore_bytes(json.decode(text))
  local execute <const>, steps <const> = core.execute, M.job.steps
  local depth, expected, failure, earlier_work = 0, nil, nil, 0
  local function execute_only(parent, tests)
    local children <const> = core.context.children(parent)
    table.move(tests, 1, #tests, #children + 1, children)
    execute(parent)
    for _ = 1, #tests do table.remove(children) end
  end
  -- Only the effects and the work of earlier tests count. They have had searches of their own.
  local function execute_earlier(parent, tests)
    local own_outcome <const>, own_failure <const> = outcome, failure
    outcome, extras.are_off = nil, true
    execute_only(parent, tests)
    earlier_work = earlier_work + #tests * TEST_WORK + (outcome and outcome.work or 0)
    outcome, failure, extras.are_off = own_outcome, own_failure, false
  end
  function core.execute(element)
    local is_on_way <const> = element and (element == expected or element.descriptor == "file")
    if not is_on_way or not steps[depth + 1] then return execute(element) end
    depth = depth + 1
    local found <const>, earlier <const> = take_tests(core, element, steps[depth])
    if not found then failure = ("the file no longer declares %q"):format(steps[depth].name) end
    if M.job.has_earlier then execute_earlier(element, earlier) end
    expected = found
    execute_only(element, { found })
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
    one.work = one.work + earlier_work
    searches.send(one)
    os.exit(0, true) -- busted would count the failures of earlier tests
  end)
  return M.job
end

return M
