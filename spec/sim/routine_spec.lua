-- Runs spec/suites/routine.lua. Seed 8 uses the real transport, and seed 9 the default election timeout.
local process = require "kvserver.process"

local TIMEOUT_MS <const> = 120000

describe("routine operations #long", function()
  for _, seed in ipairs { "7", "8", "9", "46" } do
    it("fail no request at a node that stays, with seed " .. seed, function()
      local done <const> = process.run {
        args = { process.self(), "--script", "spec/suites/routine.lua", "--seed", seed, "--quiet", "--strict" },
        timeout_ms = TIMEOUT_MS,
      }
      assert.equal(0, done.code, done.stdout .. done.stderr)
      assert.matches("\n1 passed, 0 failed", done.stdout)
    end)
  end
end)
