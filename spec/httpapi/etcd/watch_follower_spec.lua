-- Tests gRPC watches at a follower that lacks changes which the other members have.
local etcd = require "spec.support.etcd"
local grpc = require "spec.support.grpc"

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

  it("that has just started does not end a watch that needs a leader", function()
    local c <close> = etcd.cluster { nodes = 3 }
    for node = 1, 3 do c.world:kill(node) end
    assert(c.world:restart(1))
    c:run(10000)
    local strict <const> = { node = 1, headers = { ["Grpc-Metadata-hasleader"] = "true" } }
    assert.matches("^14 the state of this node may be old", (c:try("watch", {}, strict)))
    local watch <const> = c:stream("watch", { { create_request = { key = "a" } } }, strict)
    c:run(1000)
    assert(c.world:restart(2))
    assert.is_true(watch:read(3000)[1].created)
  end)
end)
