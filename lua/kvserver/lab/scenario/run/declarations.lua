--- Decides who runs a declared scenario, and refuses a scenario that nobody would run.
--
--   * In a script, the scenario waits in `kv.list`, which the runner gets at the end of the script.
--   * Under busted, it also goes to kvserver.scenario.run.busted, which makes it a test or runs it at once.
--   * A caller that has replaced `kv.list`, as the laboratory does, takes the scenarios and runs them itself.
--
-- A scenario is a table with name, options and f, and optionally:
--
--   seed, by_hand, plan   from kv.by_hand and kv.with_faults
--   block                 the block of busted that has declared it
--   left_out              why it does not run
local busted = require "kvserver.scenario.run.busted"
local command_line = require "kvserver.scenario.run.command_line"
local execution = require "kvserver.scenario.run.execution"
local exit_guard = require "kvserver.scenario.run.exit_guard"
local mistake = require "kvserver.base.mistake"
local nemesis = require "kvserver.scenario.verbs.nemesis"
local plans = require "kvserver.scenario.verbs.plan"
local script_search = require "kvserver.scenario.run.script_search"

local M = {}

--- The initial value of `kv.list`.
M.list = {}

local is_finishing, has_declared = false, false
local left_out <const> = {} -- the scenarios of the script that kv.by_hand or kv.with_faults has removed from the list

-- Raises a mistake if nobody would run a scenario that is declared now. Returns the current block of busted, or nil.
local function check_place(list, verb)
  if list ~= M.list then return nil end
  local current <const>, nearest <const> = execution.current(), execution.nearest()
  if current and current.scenario then
    mistake.raise(verb .. ": a scenario cannot declare another one; for a second cluster, use kv.cluster")
  elseif is_finishing or nearest and nearest.cluster.world.tasks:has(coroutine.running()) then
    mistake.raise(verb .. ": a task cannot declare a scenario; declare it in the file itself")
  end
  local block <const> = busted.block(verb)
  if not block and not rawget(_G, "arg") then
    mistake.raise(verb .. ": only `kvserver --script FILE` and busted run scenarios; here, use kv.cluster")
  end
  return block
end

local function find(list, block, name)
  for i = #list, 1, -1 do
    if list[i].block == block and list[i].name == name then return list[i] end
  end
end

-- The runner finds a scenario by its name, for --only and in its child processes. So equal names get a number.
local function add(list, block, scenario)
  local name <const>, number = scenario.name, 1
  while not block and find(list, nil, scenario.name) do
    number = number + 1
    scenario.name = ("%s (%d)"):format(name, number)
  end
  list[#list + 1], scenario.block, has_declared = scenario, block, true
  if block then busted.declare(scenario) elseif list == M.list then exit_guard.hold() end
end

local function keep_only(list, block, why, stays)
  for i = #list, 1, -1 do
    local scenario <const> = list[i]
    if scenario.block == block and not stays(scenario) then
      table.remove(list, i).left_out = why
      if list == M.list and not block then table.insert(left_out, 1, scenario) end
    end
  end
end

--- Implements kv.scenario.
-- @tparam table kv the module kvserver.scenario
-- @tparam table scenario
function M.scenario(kv, scenario)
  add(kv.list, check_place(kv.list, "kv.scenario"), scenario)
end

--- Implements kv.by_hand.
-- @tparam table kv the module kvserver.scenario
-- @tparam string name
-- @tparam integer seed
-- @tparam function f
function M.by_hand(kv, name, seed, f)
  local block <const> = check_place(kv.list, "kv.by_hand")
  local chosen <const> = find(kv.list, block, name)
    or mistake.raise(("kv.by_hand: the file declares no scenario with the name %q"):format(name))
  chosen.seed, chosen.by_hand = seed, f
  keep_only(kv.list, block, "kv.by_hand has chosen another scenario", function(other) return other == chosen end)
  if block then busted.run_if_in_test(chosen) end
end

--- Implements kv.with_faults.
-- @tparam table kv the module kvserver.scenario
-- @tparam string name
-- @tparam table plan
-- @tparam function f
function M.with_faults(kv, name, plan, f)
  local list <const>, candidates <const> = kv.list, {}
  local block <const> = check_place(list, "kv.with_faults")
  do
    local _ <close> = setmetatable({}, { __close = function() kv.list = list end })
    kv.list = candidates
    if plan.seed and not block and not command_line.has_seed then math.randomseed(plan.seed) end
    f()
  end
  candidates[#candidates + 1] = find(list, block, name)
  local planned <const> = plans.declare(candidates, name, plan, nemesis.names())
  keep_only(list, block, "kv.with_faults has chosen another scenario", function(other)
    return other.plan or other.by_hand
  end)
  add(list, block, planned)
end

-- A file whose kv.scenario is never reached has tested nothing. A script with clusters can load a module for scenarios
-- without using that part. The summary of a folder judges its files itself.
local function doubt_if_idle(given)
  local path <const> = given[0]
  if has_declared or not path or (given[#given] or ""):find "^%-%-results=" then return end
  if execution.has_had_cluster and not command_line.has_scenarios then return end
  local scenario_files <const> = require "kvserver.scenario.run.scenario_files"
  if scenario_files.has_declaration(path) then execution.undecided(path .. ": " .. scenario_files.UNREACHED) end
end

--- Implements kv.finish.
-- @tparam table kv the module kvserver.scenario
-- @tparam {string,...} given the command line after the file
-- @treturn ?integer the exit code; nil if there is no scenario to run
function M.finish(kv, given)
  local _ <close> = setmetatable({}, { __close = function() is_finishing = false end })
  is_finishing = true
  command_line.finish()
  exit_guard.before_success(nil)
  local list <const>, is_in_spec <const> = {}, busted.is_in_file()
  for _, scenario in ipairs(kv.list) do
    if is_in_spec or not scenario.block then list[#list + 1] = scenario end
  end
  local code = list[1] and require("kvserver.scenario.run.runner").run(list, given, left_out)
  execution.close_rest()
  if not list[1] then code = script_search.finish() end
  doubt_if_idle(given or {})
  return (code or 0) == 0 and command_line.exit_code() or code
end

return M
