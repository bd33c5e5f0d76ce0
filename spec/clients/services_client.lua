-- Runs services.go, which uses etcd's services Lock, Election and Health over gRPC.
local clients = require "spec.support.clients"
local directory = require "spec.support.directory"
local go = require "spec.support.go"
local process = require "kvserver.process"

describe("etcd's services", function()
  local dir, program
  lazy_setup(function()
    dir = directory.new()
    program = go.build("spec/clients/services.go", dir)
  end)
  lazy_teardown(function() dir:remove() end)

  it("give the same answers and errors as in etcd", function()
    local site <close> = clients.site()
    local expected <const> = site:run { program, "calls", site:start_etcd() }
    assert.matches("observed: second 1\n.*health: SERVING", expected)
    assert.equal(expected, site:run { program, "calls", site.address })
  end)

  it("have a lock that excludes Go's concurrency.Mutex", function()
    local site <close> = clients.site()
    assert.equal("240 increments, 0 overlaps",
      site:run { program, "count", site.address, site.host .. ":7002", site.host .. ":7003" })
  end)

  it("cause no false alarm in `kvserver --test`", function()
    local done <const> = process.run { cwd = dir.path, timeout_ms = clients.TIMEOUT_MS, args = {
      process.self(), "--test", "--fault", "slow:1:POST:/v3lockpb.Lock/Lock", "--", "sh", "-c",
      program .. " calls $CONSUL_HTTP_ADDR",
    } }
    assert.equal(0, done.code, done.stdout .. done.stderr)
  end)
end)
