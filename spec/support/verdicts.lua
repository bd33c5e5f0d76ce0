--- Runs a function as a scenario, for specs about verdicts.
--
--     verdicts.expect("undecided", "no read", function(c) check.linearizable(c.history) end)
local assert = require "luassert"
local execution = require "kvserver.scenario.run.execution"

local M = {}

--- Runs a scenario with the seed 1, and asserts its verdict.
-- @tparam string verdict "pass", "fail", "undecided", or "no pass" for any of the last two
-- @tparam ?string text a part of the reason for the verdict; after "pass", a part of the output
-- @tparam function f the scenario
-- @tparam[opt] table options the options of kv.scenario (default: three nodes)
-- @tparam[opt="sim"] string world
-- @tparam[opt] boolean is_exact true: real nodes get no slack, because a wait is meant to fail
-- @treturn table the result, with the lines of its output in `output`
function M.expect(verdict, text, f, options, world, is_exact)
  local result <const> = execution.run("a scenario", options or { nodes = 3 }, f,
    { world = world or "sim", seed = 1, slack = world and not is_exact and "60s" or nil })
  result.cluster:destroy()
  local lines <const> = {}
  for i, line in ipairs(result.lines) do lines[i] = line.text .. "\n" end
  result.output = table.concat(lines)
  if verdict == "no pass" then verdict = result.verdict == "undecided" and "undecided" or "fail" end
  assert.equal(verdict, result.verdict, ("%s\n%s"):format(result.why, result.output))
  if text then assert.matches(text, verdict == "pass" and result.output or result.why, 1, true) end
  return result
end

return M
