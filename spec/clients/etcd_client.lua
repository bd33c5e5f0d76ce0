-- Runs Debian's python3-etcd3gw against kvserver, and compares kvserver with Debian's etcd.
local clients = require "spec.support.clients"

describe("etcd3gw", function()
  it("keeps its keys, its leases, its lock and its watch when the leader is killed", function()
    local site <close> = clients.site()
    local python <const> = site:python("etcd3gw_client.py", site.address)
    python:wait_line "holding the lock\n"
    site:kill_leader(function() site.home:write("killed", "") end)
    local result <const> = python:wait() or site:fail "the program has not ended"
    assert.equal(0, result.code, result.stderr)
    assert.matches("done\n$", result.stdout)
    assert.equal("painted", site.client:get("/app/state").value)
  end)
end)

describe("the comparison with etcd", function()
  local function compare(site)
    local seed <const> = os.getenv "KVSERVER_SPEC_SEED" or "1"
    local python <const> = site:python("etcd/compare.py", site:start_etcd(), site.address, "20000", seed)
    return python:wait(4 * clients.TIMEOUT_MS) or site:fail "the comparison has not ended"
  end

  it("finds the same responses and events for 20,000 random calls", function()
    local site <close> = clients.site()
    local result <const> = compare(site)
    assert.equal(0, result.code, result.stderr)
    assert.matches("20000 calls of seed %d+ gave the same responses", result.stdout)
  end)

  it("fails if only kvserver has a lease", function()
    local site <close> = clients.site()
    assert.equal(200, clients.ask(site.address, "POST /v3/lease/grant", '{"TTL":3600}').status)
    local result <const> = compare(site)
    assert.equal(1, result.code)
    assert.matches("LeaseLeases differs", result.stderr)
  end)
end)
