-- Tests the exit code of kvctl member ls.
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local nodes = require "spec.support.nodes"

describe("kvctl member ls", function()
  it("prints the list of a node without a leader, and exits with 3 #long", function()
    local c <close> = nodes.cluster { real_time = true }
    local leader <const>, others <const> = c:wait_leader()
    c:crash(leader)
    c:crash(others[1])
    local result <const> = kvctl.run({ endpoints = c.peers[others[2]] }, "member", "ls", "-o", "json")
    assert.same({ 3, 3 }, { result.code, #json.decode(result.stdout) })
    assert.matches("can be old", result.stderr)
  end)
end)
