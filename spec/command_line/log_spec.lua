-- Tests what a process logs about its start, its stop and its cluster. spec/sim/event_log_spec.lua has more incidents.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local version = require "kvserver.version"

local function all(text, pattern)
  local found <const> = {}
  for match in text:gmatch(pattern) do found[#found + 1] = match end
  return found
end

describe("the log of a process", function()
  for _, cause in ipairs { "SIGINT", "SIGTERM", "node.stop", "node.restart" } do
    it("has the version, and names " .. cause .. " as the cause of a stop", function()
      local dir <close> = directory.new()
      local node <close> = child.node { "--data", dir.path }
      if cause:find "^SIG" then
        node:kill(cause:lower())
      else
        assert.equal(0, child.run({ "--console", dir.path, "--rw" }, cause .. "()\n").code)
      end
      if cause == "node.restart" then
        node:wait_line("ready on.*ready on", 20000)
        node:kill "sigterm"
      end
      local text <const> = assert(node:wait(20000)).stderr
      assert.same({ version, cause }, { text:match "event=started [^\n]*version=(%S+).-event=stopping cause=(%S+)" })
    end)
  end
end)

describe("the log of Raft nodes", function()
  -- Runs a script with three nodes in virtual time, of which n[1] leads. Returns their common log.
  local function log_of(script)
    local result <const> = child.run_script([[
      local n <close> = require("spec.raft.node.nodes").new(3)
      n:elect(1)
      n:run(500)
    ]] .. script)
    assert.equal(0, result.code, result.stderr)
    return result.stderr
  end

  it("is rate-limited while the leadership flaps", function()
    local text <const> = log_of [[
      for turn = 1, 100 do
        n[n:leader()]:change("lead", turn % 3 + 1)
        n:run(100)
      end]]
    assert.same({ 100, 100 }, { #all(text, "event=leader_lost was"), #all(text, "event=leader_known leader") })
  end)

  it("explains the handover of a new leader that is far behind in applying", function()
    assert.matches("leader_lost was=n2 term=%d+ reason=catching_up", log_of [[
      n.own[2] = { work_us = 5000 }
      for number = 1, 2000 do n[1]:propose { op = "put", key = "k" .. number, value = "v" } end
      n:run(100)
      n:restart(2)
      n:run(600)
      n.down[1] = true
      n:wait(function() return n:leader() == 2 end, function(sent) return sent.type == "vote" and sent.from ~= 2 end)
      n:run(300)]])
  end)

  it("warns once when a replaced cluster returns, and once when it has a leader", function()
    local text <const> = log_of [[
      for _, term in ipairs { 0, 0, 5, 0, 5 } do
        n[1]:receive { type = "hello", from = 202, to = 201, cluster = 12345, term = term, start = 1 << 32, id = "n5",
          host = "127.0.0.1", port = 7005 }
      end]]
    assert.same({ "lists", "accepts" }, all(text, 'event=other_cluster node=n5 [^\n]*effect="that cluster (%a+)'))
  end)
end)
