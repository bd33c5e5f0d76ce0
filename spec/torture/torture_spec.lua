-- Runs short versions of the tests of `make torture`.
local rounds = require "spec.torture.rounds"
local sweep = require "spec.torture.sweep"

describe("durable nodes", function()
  it("keep acknowledged writes after kill -9", function()
    assert.is_true(rounds.run({ size = 1, rounds = 1, seed = 1 }).acknowledged > 0)
  end)

  it("keep acknowledged writes after power cuts in a cluster", function()
    local counts = rounds.run { size = 3, rounds = 1, seed = 2, lossy = true }
    assert.is_true(counts.acknowledged > 0 and counts.kills >= 3)
  end)

  it("keep acknowledged writes when kill -9 interrupts certain disk calls #long", function()
    assert.equal(7, sweep.run { first = 27, last = 27, names = true })
    assert.equal(7, sweep.run { first = 31, last = 31, names = true, reused = true })
  end)
end)
