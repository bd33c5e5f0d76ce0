-- The part of ride_client.lua that holds on a machine of any speed. A stall can fail a call, so calls may fail here.
local directory = require "spec.support.directory"
local go = require "spec.support.go"
local ride = require "spec.support.ride"

describe("etcd's Go client with all endpoints", function()
  it("keeps its watches, sessions and waits, and writes nothing twice, while leaders stop and die", function()
    local dir <close> = directory.new()
    local program <const> = go.build("spec/clients/ride.go", dir)
    -- With one call in flight, the clients wait for a slow node. So it never needs a snapshot while it has watches.
    local run <close> = ride.start {
      load = { program, "-deadline=60s", "-ttl=3600", "-pace=100ms", "-in-flight=1", "-contend=false" },
      options = { "--election-ms", "1000-2000", "--request-timeout-ms", "30000" },
    }
    for _, signal in ipairs { "sigterm", "sigterm", "sigkill", "sigterm", "sigterm", "sigkill" } do
      local node <const> = run:leader()
      run:stop(node, signal)
      run:ask "settle" -- the busy watches move before the node returns with a shorter history
      run:spawn(node)
      run:settle()
    end
    run:assert_unharmed(run:ask "finish")
  end)
end)
