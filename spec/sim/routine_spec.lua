-- Runs scenarios/routine.lua. These seeds write little data, but change a token and the leader during large bursts.
local process = require "kvserver.process"

local TIMEOUT_MS <const> = 120000

describe("routine operations", function()
  for _, run in ipairs {
    { "7", "" }, { "9", " #long" }, { "46", " #long" }, { "8", " and the real transport #long" },
  } do
    local seed <const> = run[1]
    it("fail no request at a node that stays, with seed " .. seed .. run[2], function()
      local done <const> = process.run {
        args = { process.self(), "--script", "scenarios/routine.lua", "--seed", seed, "--quiet", "--strict" },
        timeout_ms = TIMEOUT_MS,
      }
      assert.equal(0, done.code, done.stdout .. done.stderr)
      assert.matches("\n1 passed, 0 failed", done.stdout)
    end)
  end
end)
