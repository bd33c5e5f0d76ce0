-- Tests gRPC, and the native API over HTTP/2, in simulated clusters. The messages are written with the field numbers of
-- etcd's rpc.proto, and not with the table of the node.
local etcd = require "spec.support.etcd"
local frames = require "spec.support.h2_frames"
local grpc = require "spec.support.grpc"
local sim_worlds = require "spec.support.sim_worlds"

local KEEP_ALIVE <const>, WATCH <const> = "Lease/LeaseKeepAlive", "Watch/Watch"
local WINDOW <const>, UNKNOWN_FIELD <const> = grpc.WINDOW, grpc.UNKNOWN_FIELD
local WATCH_ID <const>, CREATED <const>, CANCELED <const>, EVENTS <const> = 2, 3, 4, 11

local connect <const>, field <const>, message <const> = grpc.connect, grpc.field, grpc.message

describe("gRPC at a follower", function()
  local c, client
  before_each(function()
    c = etcd.cluster { nodes = 3 }
    client = connect(c, c.follower)
  end)
  after_each(function() c:__close() end)

  it("forwards more writes of one connection than one link to the leader holds", function()
    for i = 1, 1500 do client:call("KV/Put", { "k" .. i, "v" }) end
    client:run(2000)
    for _, put in ipairs(client.streams) do assert.equal("0", put.fields["grpc-status"]) end
  end)

  it("takes many calls at once, and a message that is larger than the windows", function()
    local value <const>, revisions <const> = ("v"):rep(100000), {}
    for i = 1, 100 do client:call("KV/Put", { "k" .. i, "v" }) end
    client:run(500)
    for i, put in ipairs(client.streams) do revisions[i] = field(put:read(0)[1], 1, 3) end
    for _, i in ipairs { 1, 50, 100 } do assert.equal(revisions[i], c:get("k" .. i).mod_revision) end
    local bytes <const> = message { "large", value }
    local put <const> = client:open("KV/Put"):write(bytes:sub(1, WINDOW))
    assert.equal("open", put:status())
    put:write(bytes:sub(WINDOW + 1), true)
    assert.equal("0", put:status(500))
    local range <const> = client:call("KV/Range", { "large" })
    assert.equal("open", range:status())
    client.socket:write(frames.window(range.id, #value))
    assert.same({ "0", value }, { range:status(), field(range:read()[1], 2, 5) })
  end)

  it("has etcd's codes and texts, and refuses malformed calls", function()
    for _, case in ipairs {
      { "KV/Put", message { "a", "1", 77 }, "^5 etcdserver: requested lease not found$" },
      { "KV/Put", message {}, "^3 etcdserver: key is not provided$" },
      { "KV/Range", message { "a", [4] = 9999 }, "^11 etcdserver: mvcc: required revision is a future revision$" },
      { "KV/Put", "\0\255\255\255\255", "^3 etcdserver: request is too large$" },
      { "KV/Put", message "\10\9a", "^3 .*not valid protobuf" }, { "KV/Range", message { 1 }, "^3 .*wire type" },
      { "KV/Put", "", "^3 .*incomplete gRPC message" }, { "KV/Put", message { "a" }:rep(2), "^3 .*length" },
      { "KV/Put", "\1\0\0\0\0", "^12 .*compress" }, { "KV/Other", "", "^12 " }, { "Auth/UserAdd", "", "^12 .*kvctl" },
      { WATCH, message "\10\9a", "^3 .*not valid protobuf" }, { WATCH, "\0\0\3\0\0", "^8 .*192 KiB" },
      { KEEP_ALIVE, "\0\0", "^3 .*inside a message" }, { KEEP_ALIVE, "", "^0$" },
    } do
      assert.matches(case[3], client:open(case[1]):write(case[2], true):status())
    end
    assert.matches("^3 .*:authority", client:call("KV/Put", { "a" }, "origin", "https://a.example"):status())
    assert.equal("", c:list())
  end)

  it("answers a stream of keepalives in order, also after the leader has failed", function()
    local lease <const> = field(client:call("Lease/LeaseGrant", { 3 }):read()[1], 2)
    local stream <const> = client:open(KEEP_ALIVE)
    for id = 1, 150 do stream:send { lease - 1 + id } end
    local replies <const> = stream:read(500)
    for id = 1, 150 do
      assert.same({ lease - 1 + id, id == 1 and 3 or nil }, { field(replies[id], 2), field(replies[id], 3) })
    end
    for _ = 1, 2 do assert.equal(3, field(stream:send { lease }:read(2000)[1], 3)) end
    c.world:kill(c.leader)
    c:run(50)
    assert.equal(3, field(stream:send { lease }:read(2000)[1], 3))
    assert.equal("0", stream:write("", true):status())
  end)

  it("creates and cancels watches on a running stream, which outlives the end of its requests", function()
    local stream <const> = client:open(WATCH)
    assert.equal(1, field(stream:send { { "a", [7] = 5 } }:read()[1], CREATED))
    c:put("b", "before")
    assert.equal(1, #stream:send { { "b", [7] = 6 } }:read())
    local revision <const> = c:put("a", "1")
    assert.equal(5, field(stream:read()[1], WATCH_ID))
    assert.equal(revision, field(stream:send { [3] = {} }:read()[1], 1, 3))
    assert.equal(1, field(stream:send({ [2] = { 5 } }, true):read()[1], CANCELED))
    c:put("a", "2")
    c:put("b", "3")
    local events <const> = stream:read()
    assert.same({ 1, 6, "3" }, { #events, field(events[1], WATCH_ID), field(events[1], EVENTS, 2, 5) })
  end)

  it("keeps the ids of the last 128 compacted watches until the client cancels them", function()
    local stream <const> = client:open(WATCH)
    local function create(id) return field(stream:send { { "a", [7] = id } }:read()[1], WATCH_ID) end
    c:call("kv/compaction", { revision = c:put("a", "1") })
    for id = 1, 129 do stream:send { { "a", [3] = 1, [7] = id } } end
    assert.equal(2 * 129, #stream:read(500))
    assert.same({ 1, -1, -1 }, { create(1), create(2), create(129) })
    local replies <const> = stream:send { [2] = { 5 } }:send { [2] = { 5 } }:read()
    assert.same({ 1, 5, 1 }, { #replies, field(replies[1], WATCH_ID), field(replies[1], CANCELED) })
    assert.is_nil(create()) -- the id 0
    assert.same({ 5, 130 }, { create(), create() })
  end)

  it("without a leader, ends calls at their deadline, and at once with hasleader", function()
    local strict <const>, patient <const> = client:open(WATCH, "hasleader", "true"), client:open(WATCH)
    assert.same({ "open", "open" }, { strict:send { { "a" } }:status(), patient:send { { "a" } }:status() })
    sim_worlds.isolate(c.world, c.follower)
    local range <const> = client:call("KV/Range", { "a" }, "grpc-timeout", "200m")
    assert.same({ "open", "14 etcdserver: request timed out" }, { range:status(190), range:status(80) })
    assert.same({ "14 etcdserver: no leader", "open" }, { strict:status(10000), patient:status() })
    assert.equal("14 etcdserver: no leader", client:call("KV/Put", { "a" }, "hasleader", "true"):status(20))
  end)

  it("ends its streams when the node stops, and answers a call that crosses the GOAWAY", function()
    local watch <const>, keep <const> = client:open(WATCH):send { { "a" } }, client:open(KEEP_ALIVE):send { 1 }
    client:run()
    c.world:stop(c.follower)
    assert.equal("14 etcdserver: server stopped", watch:status())
    assert.matches("^14 ", keep:status(0))
    c:put("a", "new")
    local crossing <const> = client:call("KV/Range", { "a" })
    assert.equal("new", field(crossing:read(600)[1], 2, 5))
    assert.same({ (">I4I4"):pack(crossing.id, 0), "down" }, { client.goaway, c.world:state(c.follower) })
  end)

  it("shares its connection with the native API", function()
    local events <const> = client:request("GET /watch?prefix=a", { "accept", "text/event-stream" })
    local redirected <const> = client:request("PUT /kv/a?raw"):write("no", true)
    client:run()
    client:request("PUT /kv/a?raw&forward=true"):write("yes", true)
    client:run()
    local get <const>, head <const> = client:request "GET /kv/a?raw", client:request "HEAD /kv/a?raw"
    local foreign <const> = client:request("GET /kv/a", { ":authority", "a.example" })
    local revision <const> = field(client:call("KV/Range", { "a" }):read()[1], 2, 3)
    assert.same({ "307", "403" }, { redirected.fields[":status"], foreign.fields[":status"] })
    assert.same({ "yes", ('"%d"'):format(revision) }, { get.body, get.fields.etag })
    assert.same({ "", "3", true }, { head.body, head.fields["content-length"], head.ended })
    assert.matches('event: change.*"yes"', events.body)
  end)
end)

describe("gRPC", function()
  it("checks the token of each call, and of each keepalive", function()
    local c <close> = etcd.cluster { options = { tokens = true } }
    local secret <const> = c:ask("POST /tokens", '{"id":"app","grants":{"app/":"rw"}}').json.secret
    local client <const> = connect(c)
    local token <const> = field(client:call("Auth/Authenticate", { "app", secret }):read()[1], 2)
    assert.equal("0", client:call("KV/Put", { "app/a" }, "token", token):status())
    assert.equal("7 etcdserver: permission denied", client:call("KV/Put", { "b" }, "token", token):status())
    assert.equal("3 etcdserver: user name is empty", client:open(WATCH):status())
    local large <const> = client:open("KV/Put"):write "\0\0\1\0\0"
    assert.same({ "3 etcdserver: user name is empty", WINDOW }, { large:status(), large.credit })
    local watch <const>, keep <const> = client:open(WATCH, "token", token), client:open(KEEP_ALIVE, "token", token)
    assert.same({ "open", "open" }, { watch:status(), keep:send { 1 }:status() })
    c:ask "DELETE /tokens/app"
    assert.equal("16 etcdserver: invalid auth token", watch:status())
    assert.equal("16 etcdserver: invalid auth token", keep:send { 1 }:status())
  end)

  it("ends a stream that stops inside a message, or never sends a keepalive, but not a quiet one", function()
    local c <close> = etcd.cluster()
    local client <const> = connect(c)
    local silent <const>, quiet <const> = client:open(KEEP_ALIVE), client:open(KEEP_ALIVE):send { 1 }
    local watch <const> = client:open(WATCH):send { { "a" } }
    local partial <const> = { client:open(KEEP_ALIVE):send { 1 }, client:open(WATCH):send { { "a" } } }
    for _, stream in ipairs(partial) do
      assert.equal("open", stream:write("\0\0"):status())
      assert.matches("^14 the request did not arrive", stream:status(6000))
    end
    assert.matches("^14 .*first message", silent:status(60000))
    assert.same({ "open", "open" }, { quiet:status(), watch:status() })
  end)

  it("does not take the renewals of many leases, each in frames of its own, for a flood", function()
    local c <close> = etcd.cluster()
    local client <const> = connect(c)
    local stream <const>, bytes <const> = client:open(KEEP_ALIVE), message { 1 }
    local round <const> = (frames.data(stream.id, bytes:sub(1, 5)) .. frames.data(stream.id, bytes:sub(6))):rep(1000)
    for _ = 1, 20 do
      client.socket:write(round .. frames.window(stream.id, 1 << 20))
      assert.equal(1000, #stream:read(100))
    end
    assert.is_nil(client.goaway)
  end)

  it("cancels a slow watch of values of 10 kB as compacted, and keeps its stream", function()
    local c <close> = etcd.cluster { options = { watch_history_bytes = 1 << 19 } }
    local client <const>, value <const> = connect(c), ("v"):rep(10000)
    local first <const> = c:put("a", value)
    for _ = 1, 30 do c:put("a", value) end
    local stream <const> = client:open(WATCH):send { { "a", [3] = first } }
    client:run() -- the events fill the window of the stream
    for _ = 1, 60 do c:put("a", value) end
    client.socket:write(frames.window(stream.id, 1 << 20))
    local replies <const> = stream:read()
    assert.is_string(field(replies[2], EVENTS))
    assert.equal(1, field(replies[#replies], CANCELED))
    assert.equal(1, field(stream:send { { "b" } }:read()[1], CREATED))
  end)

  it("renews the window of a stream that has sent more than it before it knew the settings", function()
    local c <close> = etcd.cluster()
    local client <const> = connect(c, c.leader, frames.PREFACE)
    local bytes <const> = message { 1, [UNKNOWN_FIELD] = ("x"):rep(1000) }:rep(20)
    local stream <const> = client:open(KEEP_ALIVE):write(bytes)
    assert.equal(20, #stream:read())
    client.socket:write(frames.ACK)
    client:run()
    assert.is_true(stream.credit > #bytes)
  end)
end)
