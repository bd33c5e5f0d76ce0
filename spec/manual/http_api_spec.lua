-- Sends the example requests of src/manual/http-api.md and of its reference to a new node, and compares the responses.
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"

describe("src/manual/http-api.md", function()
  -- While a lease exists, the leader appends entries as time passes, so later log indices would depend on the speed of
  -- the machine. One run therefore stops after the section on leases, and the other skips it.
  local page <const> = examples.open "src/manual/http-api.md"
  local text <const>, leases <const> = page.text, page:section "Keys that expire"
  local first <const>, last <const> = text:find(leases, 1, true)

  it("shows the responses of a new node, up to the end of the section on leases", function()
    page.text = text:sub(1, last)
    assert.equal(16, page:check_requests())
  end)

  it("shows the responses of a new node in all other sections", function()
    page.text = text:sub(1, first - 1) .. leases:gsub("[^\n]", "") .. text:sub(last + 1) -- keeps the line numbers
    assert.equal(22, page:check_requests())
  end)
end)

describe("src/manual/reference/http.md", function()
  local page <const> = examples.open "src/manual/reference/http.md"

  it("shows the responses of a new node", function()
    assert.equal(11, page:check_requests())
  end)

  it("lists all routes for Raft messages, and no others", function()
    local listed <const>, served <const> = {}, {}
    for path in page:section("Raft messages"):gmatch "\n| `(/raft/[%l_]+)`" do listed[path] = true end
    for path in directory.read_file("src/raft/transporthttp/dto.c"):gmatch '"(/raft/[%l_]+)"' do served[path] = true end
    assert.is_true(listed["/raft/append_entries"])
    assert.same(served, listed)
  end)
end)
