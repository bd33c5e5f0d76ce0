-- Tests gRPC watches at a follower that lacks changes which the other members have.
local etcd = require "spec.support.etcd"
local grpc = require "spec.support.grpc"

local field <const> = grpc.field
local WATCH <const>, START_REVISION <const>, COMPACT_REVISION <const> = "Watch/Watch", 3, 5
local HEADER <const>, REVISION <const> = 1, 3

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

  it("that is behind announces a resumed watch at its own state, and a new one after the writes that it has relayed",
  function()
    local c <close> = etcd.cluster { nodes = 3, byte_ns = 0 }
    local first <const> = c:put "a"
    c:run(200)
    local stream <const> = grpc.connect(c, c.follower):open(WATCH)
    local function announced(request) return field(field(stream:send({ request }):read()[1], HEADER), REVISION) end
    assert.equal(first, announced { "quiet" })
    c.world:set_free_space(c.follower, 0)
    for _ = 1, 20 do c:put("filler", ("v"):rep(100000)) end
    c:run(3000)
    local relayed <const> = tonumber(c:call("kv/put", { key = "b" }, { node = c.follower }).header.revision)
    assert.is_true(announced { "b", [START_REVISION] = first } < relayed) -- jetcd would resume after the write
    assert.equal(relayed, announced { "b" })
  end)

  describe("whose entries arrive late", function()
    local c, stream, first
    before_each(function()
      c = etcd.cluster { nodes = 3, options = { tokens = true, election_ms = "1000-2000" } }
      local secret <const> = c:ask("POST /tokens", '{"id":"app","grants":{"":"r"}}').json.secret
      first, stream = c:put "a", grpc.connect(c, c.follower):open(WATCH, "token", secret)
      assert.equal(1, #stream:send({ { "quiet" } }):read(20))
      c.world:cut(c.leader, c.follower)
    end)
    after_each(function() c:__close() end)

    -- Returns the revisions in the headers of the next messages.
    local function revisions(ms)
      local list <const> = stream:read(ms)
      for i, message in ipairs(list) do list[i] = field(message, HEADER, REVISION) end
      return list
    end

    it("resumes a watch at once, and lets the new one behind it wait for the acknowledged writes", function()
      local second <const> = c:put "a"
      stream:write(grpc.message { { "a", [START_REVISION] = first } } .. grpc.message { { "a" } })
      assert.same({ first, first }, revisions(20)) -- `created`, and an event
      c.world:heal()
      assert.same({ second, second }, revisions(1000)) -- an event of the first watch, and `created`
    end)

    it("announces no watch at a revision before the one that its client has seen", function()
      local second <const> = c:put "a"
      stream:send { { "a", [START_REVISION] = second + 1 } }
      assert.same({}, revisions(20))
      c.world:heal()
      assert.same({ second }, revisions(1000))
    end)

    it("resumes no watch for a token whose removal was acknowledged", function()
      assert.equal(200, c:ask("DELETE /tokens/app").status)
      stream:send { { "a", [START_REVISION] = first } }
      assert.same({}, revisions(20))
      c.world:heal()
      assert.same({}, revisions(1000))
      assert.equal("16 etcdserver: invalid auth token", stream:status())
    end)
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
