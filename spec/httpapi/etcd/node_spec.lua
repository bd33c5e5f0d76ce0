-- Tests the calls of etcd's API that are about a node: the service Health, Status, AuthStatus and MoveLeader.
local etcd = require "spec.support.etcd"
local sim_worlds = require "spec.support.sim_worlds"

local MOVE <const> = "maintenance/transfer-leadership"
local GRPC <const> = { ["Content-Type"] = "application/grpc" }
local NODE <const>, OTHER_SERVICE <const> = "\0\0\0\0\0", "\0\0\0\0\3\n\1x"
local SERVING <const>, NOT_SERVING <const>, SERVICE_UNKNOWN <const> = 1, 2, 3

local function statuses(bytes)
  local list <const> = {}
  for status in bytes:gmatch "\0\0\0\0\2\8(.)" do list[#list + 1] = status:byte() end
  return list
end

describe("with etcd's API, a node", function()
  local c
  before_each(function()
    c = etcd.cluster { nodes = 3, options = { tokens = true } }
    c.token = c:ask("POST /tokens", '{"id":"admin","admin":true}').json.secret
  end)
  after_each(function() c:__close() end)

  local function id_of(node) return select(2, c:try("auth/status", {}, { node = node })).json.header.member_id end

  local function check(body)
    return c:ask("POST /grpc.health.v1.Health/Check", body, { node = c.follower, token = false, headers = GRPC })
  end

  -- Returns a function that runs the cluster, and returns the new statuses.
  local function watch(body)
    local connection <const> = c.world:connect(c.follower)
    connection:write("POST /grpc.health.v1.Health/Watch HTTP/1.1\r\nHost: kv\r\nContent-Type: application/grpc\r\n"
      .. ("Content-Length: %d\r\n\r\n"):format(#body) .. body)
    return function(ms)
      c:run(ms)
      return statuses((connection:read()))
    end
  end

  it("is healthy for gRPC during an election, but not while it is cut off or stopping", function()
    local news <const> = watch(NODE)
    assert.same({ SERVING }, statuses(check(NODE).body))
    c.world:kill(c.leader)
    assert.same({ SERVING }, news(3000))
    sim_worlds.isolate(c.world, c.follower)
    assert.same({ NOT_SERVING }, news(6000))
    assert.same({ NOT_SERVING }, statuses(check(NODE).body))
    c.world:heal()
    assert.same({ SERVING }, news(3000))
    c.world:stop(c.follower)
    assert.same({ NOT_SERVING }, news(3000))
    assert.equal("down", c.world:state(c.follower))
  end)

  it("knows the health of no named service", function()
    assert.equal("5", check(OTHER_SERVICE).headers["grpc-status"])
    assert.same({ SERVICE_UNKNOWN }, watch(OTHER_SERVICE)(100))
  end)

  it("tells a client without a token who leads and that it must log in, but not the size of the data", function()
    local status <const> = c:call("maintenance/status", {}, { token = false })
    assert.same({ status.header.member_id, 1, 1 }, { status.leader, status.dbSize, status.dbSizeInUse })
    assert.is_true(c:call("maintenance/status").dbSize > 1)
    assert.equal("16 etcdserver: invalid auth token", c:try("maintenance/status", {}, { token = "wrong" }))
    assert.is_true(c:call("auth/status", {}, { token = false }).enabled)
    local open <close> = etcd.cluster()
    assert.is_nil(open:call("auth/status").enabled)
  end)

  it("moves the leader, whichever role it has", function()
    for node = 1, 3 do
      for _, target in ipairs { 1, 2, 3, 3 } do
        c:call(MOVE, { targetID = id_of(target) }, { node = node })
        assert.equal(id_of(target), select(2, c:try("maintenance/status", {}, { node = target })).json.leader)
      end
    end
  end)

  it("does not move the leader to an unknown or a dead member", function()
    local id <const> = id_of(c.follower)
    assert.equal("9 etcdserver: bad leader transferee", c:try(MOVE, { targetID = 1 }, { node = c.follower }))
    c.world:kill(c.follower)
    c:run(2000)
    assert.matches("^9 .*does not reply", (c:try(MOVE, { targetID = id })))
  end)
end)
