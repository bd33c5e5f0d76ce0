-- Sends the example requests of src/manual/http-api.md and of its reference to a new node, and compares the responses.
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"

describe("src/manual/http-api.md", function()
  it("shows the responses of a new node", function()
    assert.is_true(examples.open("src/manual/http-api.md"):check_requests() > 20)
  end)
end)

describe("src/manual/reference/http.md", function()
  local page <const> = examples.open "src/manual/reference/http.md"

  it("shows the responses of a new node", function()
    assert.equal(10, page:check_requests())
  end)

  it("lists all routes for Raft messages, and no others", function()
    local listed <const>, served <const> = {}, {}
    for path in page:section("Raft messages"):gmatch "\n| `(/raft/[%l_]+)`" do listed[path] = true end
    for path in directory.read_file("src/raft/transporthttp/dto.c"):gmatch '"(/raft/[%l_]+)"' do served[path] = true end
    assert.is_true(listed["/raft/append_entries"])
    assert.same(served, listed)
  end)
end)
