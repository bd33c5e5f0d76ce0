-- Tests gRPC watches at a follower that lacks changes which the other members have.
local etcd = require "spec.support.etcd"
local grpc = require "spec.support.grpc"
local sim_worlds = require "spec.support.sim_worlds"

local field <const> = grpc.field
local WATCH <const>, START_REVISION <const>, COMPACT_REVISION <const> = "Watch/Watch", 3, 5

describe("a follower", function()
  it("sends a watch to the other members for two seconds if its snapshot has replaced the events", function()
    local c <close> = etcd.cluster { nodes = 3 }
    local first <const>, last <const> = c:put "a", c:put "a"
    c:run(200)
    assert.equal(200, c:ask("POST /snapshot", nil, { node = c.follower }).status)
    c:run(500)
    c.world:kill(c.follower)
    assert(c.world:restart(c.follower))
    c:run(5000)
    local client <const> = grpc.connect(c, c.follower)
    local function watch(key) return client:open(WATCH):send { { key, [START_REVISION] = first } } end
    assert.equal("open", watch("quiet"):status())
    for _, ms in ipairs { 1900, 200 } do
      local refused <const> = watch "a"
      assert.matches("^14 .*try another node", refused:status(ms))
      assert.same({}, refused:read(0)) -- jetcd would resume at the revision of `created`
    end
    assert.equal(last + 1, field(watch("a"):read()[2], COMPACT_REVISION))
  end)

  it("that is cut off begins a watch, and reports progress, only after the write that it has relayed", function()
    local c <close> = etcd.cluster { nodes = 3 }
    local stream <const> = grpc.connect(c, c.follower):open(WATCH)
    stream:read()
    c.world:net({ loss = 1 }, c.leader, c.follower)
    local revision <const> = c:put("a", "1", { node = c.follower })
    sim_worlds.isolate(c.world, c.follower)
    c:run(5000)
    local created <const> = stream:send { [3] = {} }:send { { "a" } }:read()
    assert.same({ 1, revision }, { #created, field(created[1], 1, 3) })
    c.world:heal()
    c.world:net({ loss = 0 }, c.leader, c.follower)
    local progress <const> = stream:read(3000)
    assert.same({ 1, -1, revision }, { #progress, field(progress[1], 2), field(progress[1], 1, 3) })
  end)
end)
