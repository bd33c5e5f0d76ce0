--- A plan makes a scenario smaller: it replaces the random faults with a list, and can reduce the nodes, the clients
-- and the duration. kv.with_faults declares a plan, and --shrink searches for a small one.
--
--     local kill = { at = 1200, name = "kill", lasts = 500, seed = 7, nemesis = 1 }
--     local smaller = plans.apply(scenario, { nodes = 3, faults = { kill } })
--
-- All fields of a plan are optional:
--
--   faults            the faults, sorted by `at`; times are whole milliseconds. nil: the faults stay random
--   nodes             the number of nodes
--   clients           the highest number of clients of a load
--   duration, slack   the defaults of --for and --slack, as text
local clients = require "kvserver.scenario.verbs.nemesis.clients"
local execution = require "kvserver.scenario.run.execution"
local mistake = require "kvserver.base.mistake"
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"

local M = {}

local function copy(fields)
  local new <const> = {}
  for name, value in pairs(fields) do new[name] = value end
  return new
end

-- `shape` has the fields `nodes` and `founders`, as the options of a scenario and a simulator's configuration do.
local function with_nodes(shape, nodes)
  local new <const> = copy(shape)
  new.nodes, new.founders = nodes, shape.founders and math.min(shape.founders, nodes)
  return new
end

local function ignore() end

local function begin_run(cluster, plan, observe)
  local run <const> = execution.current()
  local duration <const> = run.duration
  cluster.plan, cluster.observe = plan, observe
  if cluster.slack_ms == 0 then cluster.slack_ms = texts.ms(plan.slack, "0s") end
  run.for_time = run.for_time or plan.duration
  function run.duration(_, default)
    local text <const> = duration(run, default)
    observe("duration", texts.ms(text))
    return text
  end
  observe("begin", run)
end

--- Returns a scenario that follows a plan. The plan replaces an earlier plan of the scenario.
-- @tparam table scenario name, options, f
-- @tparam table plan
-- @tparam[opt] function observe called during the run, with one of these events and its value: "begin" (the run of
-- kvserver.scenario.run.execution), "nemesis" (the time of its start), "fault" (the fault that begins), "effect"
-- ({fault, text}), "clients" and "clients_min" (how many a load has and needs), "duration" (a result of kv.duration, in
-- ms)
-- @treturn table
function M.apply(scenario, plan, observe)
  local original <const> = scenario.original or scenario
  local new <const> = copy(original)
  new.original, new.plan = original, plan
  if plan.nodes then
    local draw <const> = original.options.sim
    new.options = with_nodes(original.options, plan.nodes)
    new.options.sim = draw and function(seed) return with_nodes(draw(seed), plan.nodes) end
  end
  function new.f(cluster)
    begin_run(cluster, plan, observe or ignore)
    return original.f(cluster)
  end
  return new
end

local function whole_ms(text)
  return text and math.floor(texts.ms(text) + 0.5) or nil
end

--- Implements kv.with_faults.
-- @tparam table list the declared scenarios
-- @tparam string name
-- @tparam table given the plan as the user writes it
-- @tparam {string,...} names the names of all faults
-- @treturn table the scenario with this name and this plan
function M.declare(list, name, given, names)
  local plan <const>, is_known <const> = copy(given), {}
  for _, known in ipairs(names) do is_known[known] = true end
  plan.faults, plan.seed = {}, nil
  for i, fault in ipairs(given.faults) do
    if not is_known[fault.fault] then
      mistake.raise("kv.with_faults: " .. mistake.unknown("fault", fault.fault, names))
    end
    if fault.scout and not values.has(clients.KINDS.workers, fault.fault) then
      mistake.raise(("kv.with_faults: faults[%d].scout: %s is not a fault of a worker"):format(i, fault.fault))
    end
    plan.faults[i] = {
      at = whole_ms(fault.at), name = fault.fault, lasts = whole_ms(fault.lasts), seed = fault.seed or i,
      nemesis = fault.nemesis or 1, scout = fault.scout,
    }
    if i > 1 and plan.faults[i].at < plan.faults[i - 1].at then
      mistake.raise(("kv.with_faults: faults[%d].at: expected the faults in the order of their times"):format(i))
    end
  end
  for _, scenario in ipairs(list) do
    if scenario.name == name then
      local new <const> = M.apply(scenario, plan)
      new.seed = given.seed or scenario.seed
      return new
    end
  end
  mistake.raise(("kv.with_faults: the function declares no scenario with the name %q"):format(name))
end

-- ---- for the parts of a running scenario ----

--- Returns the planned faults for a nemesis that starts; nil if it must draw random faults.
function M.begin_nemesis(cluster)
  if not cluster.plan then return nil end
  cluster.observe("nemesis", cluster.world:now())
  return cluster.plan.faults
end

--- Notes that a fault begins.
-- @treturn function takes a description of the fault's effect, with the arguments of string.format
function M.begin_fault(cluster, fault)
  if not cluster.plan then return ignore end
  cluster.observe("fault", fault)
  return function(text, ...) cluster.observe("effect", { fault = fault, text = texts.terminal(text:format(...)) }) end
end

--- Returns the number of clients that a load must start.
-- @tparam table cluster
-- @tparam integer wanted the number without a plan
-- @tparam[opt=0] integer least the load needs this number, whatever the plan says
-- @treturn integer
function M.clients(cluster, wanted, least)
  if not cluster.plan then return wanted end
  local count <const> = math.max(least or 0, math.min(wanted, cluster.plan.clients or wanted))
  cluster.observe("clients", count)
  cluster.observe("clients_min", least or 1)
  return count
end

return M
