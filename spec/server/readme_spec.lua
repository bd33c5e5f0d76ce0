-- Runs the cluster example of src/manual/operations.md, and compares the tables of that document with the program.
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local http = require "spec.support.http"
local nodes = require "spec.support.nodes"

local function page()
  return examples.open "src/manual/operations.md"
end

describe("src/manual/operations.md", function()
  it("has a cluster example whose commands work when they are pasted in order", function()
    local responses <const>, started <const> = page():run_cluster "A cluster"
    assert.equal(5, started)
    assert.equal('{"ok":true}', table.remove(responses)) -- a member was removed
    assert.matches('{"id":"n4","address":"[%d.]+:7004","role":"voter"', table.remove(responses))
    assert.matches('"leader_hint":{"leader_id":"n[123]"', table.remove(responses, 3))
    assert.same({ '{"ok":true}', '{"ok":true}' }, { responses[1], responses[3] })
    for i, value in pairs { [2] = "hello", [4] = "hello again" } do
      assert.matches(('^{"ok":true,"value":"%s",'):format(value), responses[i])
    end
    assert.equal(4, #responses)
  end)

  it("lists all metrics, and no others", function()
    local listed, served = {}, {}
    for row in page().text:gmatch "\n(| `[^\n]*)" do
      local kind = row:match "| (%a+) |"
      if kind == "gauge" or kind == "counter" or kind == "histogram" then
        for name in row:match("^| (.-) |"):gmatch "`([%w_]+)`" do listed[name] = kind end
      end
    end
    local dir <close> = directory.new()
    local c <close> = nodes.cluster()
    local alone <close> = http.node { data = dir.path }
    local leader <const> = c:wait_leader()
    for _, text in ipairs { c:client(leader):http("GET", "/metrics").body, alone:ask("GET /metrics").body } do
      for name, kind in text:gmatch "# TYPE (%S+) (%a+)\n" do served[name] = kind end
    end
    assert.same(served, listed)
  end)

  it("lists all log events, and no others", function()
    local listed, written = {}, {}
    for module, events in page().text:gmatch "\n| (%a+) | (`[^|]*) |" do
      for event in events:gmatch "`([%w_]+)`" do listed[module .. " " .. event] = true end
    end
    local sources <close> = assert(io.popen(
      "cat src/*/*.c src/*/*/*.c lua/kvserver/*.lua lua/kvserver/hooks/*.lua | tr -s ' \\n' ' '"))
    local text = sources:read "a"
    for _, pattern in ipairs { 'LOG_%u+%( ?"(%a+)", "([^"]+)"', 'log%.write%("%a+", "(%a+)", "([^"]+)"' } do
      for module, event in text:gmatch(pattern) do
        if not text:find(('LOG_STR("%s", "%s"'):format(module, event), 1, true) then
          written[module .. " " .. event] = true
        end
      end
    end
    assert.same(written, listed)
  end)

  it("lists all reasons why a node is not ready, and no others", function()
    local listed, given = {}, {}
    for reason in page().text:match("\n| reason |.-\n\n"):gmatch "\n| `([%w_]+)` |" do listed[reason] = true end
    for _, path in ipairs { "src/raft/status.c", "src/httpapi/routes/node.c" } do
      local file <close> = assert(io.open(path))
      for reason in file:read("a"):gmatch 'struct raft_unready [%w_]+ = {%s*"([%w_]+)"' do given[reason] = true end
    end
    assert.same(given, listed)
  end)
end)
