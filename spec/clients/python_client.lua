-- Runs python_client.py with Debian's python3-consul. This is the client that .ci/run tests.
local clients = require "spec.support.clients"

describe("python-consul", function()
  it("keeps its keys, its lock and its blocking read when the leader is killed", function()
    local site <close> = clients.site()
    local python <const> = site:python "python_client.py"
    python:wait_line "holding the lock\n"
    site:kill_leader(function() site.home:write("killed", "") end)
    local result <const> = python:wait() or site:fail "the program has not ended"
    assert.equal(0, result.code, result.stderr)
    assert.matches("done\n$", result.stdout)
    assert.equal("second", site.client:get("app/lock").value)
  end)
end)
