--- Runs the text of a saved scenario as `--script` does.
--
--     local result <const> = saved_scenario.run(text)
local execution = require "kvserver.scenario.run.execution"
local scenario = require "kvserver.scenario"

local M = {}

--- Runs the last scenario that `text` defines.
-- @treturn table the result of `run` in kvserver.scenario.run.execution; the caller must destroy its cluster
function M.run(text)
  local before <const> = scenario.list
  scenario.list = {}
  assert(load(text, "=saved"))()
  local one <const> = scenario.list[#scenario.list]
  scenario.list = before
  return execution.run(one.name, one.options, one.f, { world = "sim", seed = one.seed, by_hand = one.by_hand })
end

return M
