-- Tests sim.prng, the random number generator for specs and scenarios.
local sim = require "kvserver.sim"

describe("sim.prng", function()
  it("draws every number of a range, and no other number", function()
    local random <const>, seen <const> = sim.prng(1), {}
    for _ = 1, 200 do seen[random(-1, 2)] = true end
    assert.same({ [-1] = true, [0] = true, [1] = true, [2] = true }, seen)
  end)

  it("refuses an empty range, and a range with more than 2^62 numbers", function()
    local random <const> = sim.prng(1)
    assert.error_matches(function() random(5, 1) end, "the range is empty")
    assert.error_matches(function() random(0, 1 << 62) end, "at most 2%^62 numbers")
    assert.error_matches(function() random(math.mininteger, math.maxinteger) end, "at most 2%^62 numbers")
    assert.is_true(random(1, 1 << 62) > 0)
  end)
end)
