-- Sends the example requests of src/manual/http-api.md to a new node and compares the responses.
local examples = require "spec.support.examples"

describe("src/manual/http-api.md", function()
  it("shows the responses of a new node", function()
    assert.is_true(examples.open("src/manual/http-api.md"):check_requests() > 20)
  end)
end)
