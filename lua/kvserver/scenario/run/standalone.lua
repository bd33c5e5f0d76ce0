--- The clusters of kv.cluster. Each has a run (kvserver.scenario.run.execution), as the cluster of a scenario has. The
-- difference is that the user's code is not a task of the cluster: the code gets a failure at its next wait, or when
-- the cluster is closed.
--
--     local c <close> = standalone.open { nodes = 3, seed = 1 }
local execution = require "kvserver.scenario.run.execution"
local report = require "kvserver.scenario.run.report"
local sandbox = require "kvserver.scenario.run.sandbox"
local texts = require "kvserver.base.texts"

local M = {}

-- Writes the report of a run, once. Without the option `report`, only a recorded run that has failed gets one.
local function write_report(run, ok, why)
  if run.has_report then return end
  local world <const> = run.cluster.world
  if not run.report_folder and (ok or not world.is_recorded) then return end
  run.has_report = true
  local result <const> = run:result(ok, why)
  local folder <close> = report.open({ report = run.report_folder, world = world.name }, run, world.seed)
  report.write(folder, result)
  report.close(folder, result)
  run.kept = result.kept
end

--- Describes a run that has failed, and writes its report.
-- @tparam table run a run whose cluster still exists
-- @param why the error
-- @treturn string the world, the seed, the last lines of the output, and the path of the report
function M.explain(run, why)
  local world <const> = run.cluster.world
  local head <const> = ("kv.cluster (%s, seed %d) after %s:"):format(world.name, world.seed,
    texts.duration(world:now()))
  local ok <const>, problem = pcall(write_report, run, false, why)
  return head .. report.ending(run) .. (ok and "" or "\n  no report: " .. tostring(problem))
end

--- Creates a cluster with a run of its own.
-- @tparam table spec the options of kv.cluster
-- @tparam[opt] table test the test that creates the cluster: name, replay (the command that repeats it), owner (the
-- block of busted with which the cluster ends)
-- @return the cluster
function M.open(spec, test)
  local run <const> = execution.new {
    name = test and test.name or "kv.cluster", replay = test and test.replay, owner = test and test.owner,
    report_folder = spec.report or nil,
    listener = spec.log and function(line) spec.log("%s", line.text) end,
  }
  local given <const> = { record = test ~= nil or run.report_folder ~= nil }
  for name, value in pairs(spec) do given[name] = value end
  local cluster <const> = run:open(given)
  local world <const> = cluster.world
  if world.virtual then -- the sandbox is active while the caller waits, which is when the tasks run
    local box <const> = sandbox.new { seed = world.seed, now_ms = function() return world:now() end }
    world.tasks.surround = function() return sandbox.visit(box) end
  end
  run:start_watcher()
  cluster:on_destroy(function()
    if run.report_folder then write_report(run, run.error == nil, run.error) end
  end)
  return cluster
end

return M
