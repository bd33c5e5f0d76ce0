local external = require "spec.support.external"

describe("the milestones", function()
  it("pass the replication of kvserver as another server", function()
    local output <const> = external.milestones(true, "m1_replication.lua")
    assert.matches("\n[1-9] passed, 0 failed, 0 undecided, 0 skipped\n$", output)
  end)

  it("pass on kvserver as another server #long", function()
    assert.matches("\n%d%d passed, 0 failed, 0 undecided, 0 skipped\n$", external.milestones(true))
  end)
end)
