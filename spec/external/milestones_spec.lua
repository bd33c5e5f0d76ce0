local external = require "spec.support.external"

describe("the milestones", function()
  it("pass on kvserver as another server", function()
    assert.matches("\n%d%d passed, 0 failed, 0 undecided, 0 skipped\n$", external.milestones(true))
  end)
end)
