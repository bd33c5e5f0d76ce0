-- Compares the tables of src/manual/troubleshooting.md, and those of the metrics and log events, with the program.
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local http = require "spec.support.http"
local nodes = require "spec.support.nodes"

local function page(name)
  return examples.open("src/manual/" .. name)
end

describe("the manual on monitoring", function()
  it("lists all metrics, and no others", function()
    local listed, served = {}, {}
    for row in page("reference/metrics.md").text:gmatch "\n(| `[^\n]*)" do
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

  it("lists all reasons why a node is not ready, and no others", function()
    local listed, given = {}, {}
    local section <const> = page("troubleshooting.md"):section "A node is not ready"
    for reason in section:gmatch "\n| `([%w_]+)` |" do listed[reason] = true end
    for _, path in ipairs { "src/raft/health/status.c", "src/httpapi/native/node.c" } do
      local file <close> = assert(io.open(path))
      for reason in file:read("a"):gmatch 'struct raft_unready [%w_]+ = {%s*"([%w_]+)"' do given[reason] = true end
    end
    assert.same(given, listed)
  end)

  it("lists all log events, and no others", function()
    local listed, written = {}, {}
    for module, events in page("reference/log-events.md").text:gmatch "\n| (%a+) | (`[^|]*) |" do
      for event in events:gmatch "`([%w_]+)`" do listed[module .. " " .. event] = true end
    end
    local sources <close> = assert(io.popen(
      "find src lua/kvserver -name '*.c' -o -name '*.lua' | xargs cat | tr -s ' \\n' ' '"))
    local text = sources:read "a"
    for _, pattern in ipairs {
      'LOG_%u+%( ?"(%a+)", "([^"]+)"', 'log%.write%("%a+", "(%a+)", "([^"]+)"',
      'log_write%(LOG_LEVEL_%u+, "(%a+)", "([^"]+)"',
    } do
      for module, event in text:gmatch(pattern) do
        if not text:find(('LOG_STR("%s", "%s"'):format(module, event), 1, true) then
          written[module .. " " .. event] = true
        end
      end
    end
    assert.same(written, listed)
  end)
end)
