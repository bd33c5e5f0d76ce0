-- Runs leasing.go, which uses the package leasing of etcd's Go client.
local clients = require "spec.support.clients"
local go = require "spec.support.go"

describe("Go's package leasing", function()
  it("keeps its caches exact when the leader is killed", function()
    local site <close> = clients.site()
    local program <const> = site:spawn { go.build("spec/clients/leasing.go", site.home), site.address }
    program:wait_line "running\n"
    site:kill_leader(function() site.home:write("killed", "") end)
    local result <const> = program:wait() or site:fail "the program has not ended"
    assert.equal(0, result.code, result.stderr)
    assert.matches("done\n$", result.stdout)
  end)
end)
