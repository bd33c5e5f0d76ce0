-- Runs tooz_client.py with Debian's python3-tooz, whose driver for Consul does not retry.
local clients = require "spec.support.clients"
local uv = require "luv"

describe("tooz", function()
  it("keeps its lock and its group when the leader is killed", function()
    local site <close> = clients.site()
    site.env.PYTHONPATH = uv.cwd() .. "/build/python-consul2/usr/lib/python3/dist-packages"
    local python <const> = site:python("tooz_client.py", site.address)
    python:wait_line "holding the lock\n"
    site:kill_leader()
    assert.is_true(site.client:put("ready", "").ok)
    site.home:write("replaced", "")
    local result <const> = python:wait() or site:fail "the program has not ended"
    assert.equal(0, result.code, result.stderr)
    assert.matches("done\n$", result.stdout)
  end)
end)
