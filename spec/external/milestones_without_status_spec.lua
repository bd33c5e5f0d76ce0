local external = require "spec.support.external"

describe("the milestones", function()
  it("pass the elections of a server without a status", function()
    local output <const> = external.milestones(false, "m2_elections.lua")
    assert.matches("\n[1-9] passed, 0 failed, 0 undecided, 0 skipped\n$", output)
  end)

  it("pass on a server without a status, except that its snapshot cannot be seen #long", function()
    local output <const> = external.milestones(false)
    assert.matches("\n%d%d passed, 0 failed, 1 undecided, 0 skipped\n$", output)
    assert.matches("\nUNDECIDED: milestone 5", output)
  end)
end)
