-- Tests the option --slack of scenarios.
local child = require "spec.support.child"

local SCENARIOS <const> = [[
local kv, check = require "kvserver.scenario", require "kvserver.check"
kv.scenario("a wait", {}, function(c)
  local old <const> = c:wait_leader()
  old:kill()
  c:wait_leader { among = c:others(old), within = "1ms" }
end)
kv.scenario("a gap", {}, function(c)
  c:wait_leader()
  local load <const> = c:load { clients = 1, think = "50ms" }
  kv.sleep "500ms"
  load:stop()
  check.availability(load.history, { max_gap = "1ms" })
end)
]]

describe("--slack", function()
  it("extends the limits of waits and of check.availability", function()
    local file <close> = child.file(SCENARIOS)
    for slack, totals in pairs { ["0s"] = "\n0 passed, 2 failed", ["10s"] = "\n2 passed, 0 failed" } do
      local done <const> = child.run { "--script", file.path, "--seed", "1", "--quiet", "--slack", slack }
      assert.matches(totals, child.repeatable(done.stdout))
    end
  end)
end)
