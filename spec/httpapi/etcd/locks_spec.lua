-- Tests etcd's services Lock and Election. spec/clients/services_client.lua compares them with etcd over gRPC.
local etcd = require "spec.support.etcd"
local grpc = require "spec.support.grpc"
local sim_worlds = require "spec.support.sim_worlds"

local JOB <const> = require("kvserver.types").base64_encode "job"
local SETTLE_MS <const>, ELECTION_MS <const> = 300, 5000
local EXPIRED <const> = "mutex: session is expired"

local c

local function lease(options) return c:call("lease/grant", { TTL = 600 }, options).ID end
local function key_of(id) return ("job/%x"):format(id) end

-- Calls Lock, by default with a new lease. `state` returns "waits", "holds", or the text of the error.
local function lock(options, id)
  id = id or lease(options)
  local connection <const>, response = c:stream("lock/lock", { { name = JOB, lease = id } }, options).connection, ""
  local self <const> = { lease = id, key = key_of(id), connection = connection }
  function self.state(ms)
    c:run(ms or SETTLE_MS)
    response = response .. connection:read()
    return response == "" and "waits" or response:find '"key":' and "holds" or response:match '"message":"(.-)"'
  end
  function self.unlock(at) c:call("lock/unlock", { key = self.key }, at or options) end
  function self.leave()
    connection:__close()
    c:run(SETTLE_MS)
  end
  c:run(SETTLE_MS)
  return self
end

local function campaign(value, options)
  return c:call("election/campaign", { name = JOB, lease = lease(options), value = value }, options).leader
end

local function observed(stream, ms)
  local values <const> = {}
  for i, message in ipairs(stream:read(ms or SETTLE_MS)) do
    values[i] = message.kv and message.kv.value or message.error.message
  end
  return values
end

for _, role in ipairs { "leader", "follower" } do
  describe("at a " .. role .. ",", function()
    local at
    before_each(function()
      c = etcd.cluster { nodes = 3, options = { tokens = true } }
      c.token = c:ask("POST /tokens", '{"id":"admin","admin":true}').json.secret
      at = { node = c[role], token = c:ask("POST /tokens", '{"id":"job","grants":{"job/":"rw"}}').json.secret }
    end)
    after_each(function() c:__close() end)

    it("a lock passes on in the order of the calls, after Unlock and after the end of a lease", function()
      local early <const> = lease(at)
      local first <const>, second <const>, third <const> = lock(at), lock(at), lock(at, early)
      assert.same({ "holds", "waits", "waits" }, { first.state(), second.state(), third.state(60000) })
      first.unlock()
      assert.same({ "holds", "waits" }, { second.state(), third.state() })
      c:call("lease/revoke", { ID = second.lease })
      assert.same({ "holds", early }, { third.state(), c:get(third.key).lease })
    end)

    it("a waiter whose lease ends gets an error, and the next one waits for the holder", function()
      local _ <const>, second <const>, third <const> = lock(at), lock(at), lock(at)
      c:call("lease/revoke", { ID = second.lease })
      assert.same({ EXPIRED, "waits" }, { second.state(), third.state() })
      assert.equal("etcdserver: requested lease not found", lock(at, second.lease).state())
    end)

    it("a lock without a lease lasts for a minute", function()
      local key <const> = c:call("lock/lock", { name = JOB }, at).key
      assert.equal(key, key_of(c:get(key).lease))
      local waiter <const> = lock(at)
      assert.same({ "waits", "holds" }, { waiter.state(58000), waiter.state(3000) })
    end)

    it("a waiter that leaves gives up its place, also after a repeated call, and a holder does not", function()
      local holder <const>, waiter <const>, repeater <const> = lock(at), lock(at), lock(at)
      local again <const> = lock(at, repeater.lease)
      for _, contender in ipairs { holder, waiter, repeater, again } do contender.leave() end
      assert.equal(holder.key .. "=", c:list())
    end)

    it("a call that is given up at any moment leaves no key, and spares the lock of an earlier call", function()
      local holder <const>, other <const> = lock(at), lease(at)
      c.world:net { delay_us = 3000 }
      for ms = 0, 30 do
        for _, id in ipairs { holder.lease, other } do
          local connection <const> = c:stream("lock/lock", { { name = JOB, lease = id } }, at).connection
          c:run(ms)
          connection:__close()
          c:run(SETTLE_MS)
          assert.equal(holder.key .. "=", c:list())
        end
      end
    end)

    it("a stop ends a wait and deletes its key, unless the call was repeated at another node", function()
      local other <const> = { node = 6 - c.leader - c.follower }
      local holder <const>, waiter <const>, moved <const>, last <const> = lock(other), lock(at), lock(at), lock(other)
      local again <const> = lock(other, moved.lease)
      c.world:stop(at.node)
      assert.same({ "etcdserver: server stopped", "down" }, { waiter.state(ELECTION_MS), c.world:state(at.node) })
      holder.unlock()
      assert.same({ "holds", "waits" }, { again.state(), last.state() })
    end)

    it("a call that times out without a quorum leaves no key", function()
      local holder <const>, id <const> = lock(at), lease(at)
      for node = 1, 3 do c.world:hang_disk(node, node ~= c.leader) end
      assert.equal("etcdserver: request timed out", lock(at, id).state(8000))
      for node = 1, 3 do c.world:hang_disk(node, false) end
      c:run(ELECTION_MS)
      assert.equal(holder.key .. "=", c:list())
    end)

    it("a waiter outlasts the end of a later call with its lease", function()
      local holder <const>, waiter <const> = lock(at), lock(at)
      lock(at, waiter.lease).leave()
      assert.equal("waits", waiter.state())
      holder.unlock()
      assert.equal("holds", waiter.state())
    end)

    it("a node can stop or die at any moment of these calls", function()
      c.world:net { delay_us = 3000 }
      for ms = 0, 24 do
        local node <const> = role == "leader" and c.world:leader() or c.world:leader() % 3 + 1
        for _, path in ipairs { "lock/lock", "election/observe" } do
          c:stream(path, { { name = JOB } }, { node = node })
        end
        c:stream("lock/unlock", { { key = "none" } }, { node = node })
        c:run(ms)
        c.world[ms % 2 == 0 and "stop" or "kill"](c.world, node)
        assert.is_true(c.world:run(ELECTION_MS, function() return c.world:state(node) == "down" end))
        assert(c.world:restart(node))
        c:run(2000)
      end
    end)

    it("an election shows each value of its leader, and then the next leader", function()
      assert.equal("2 election: no leader", c:try("election/leader", { name = JOB }, at))
      local stream <const> = c:stream("election/observe", { { name = JOB } }, at)
      c:run(SETTLE_MS)
      local first <const>, large <const> = campaign("a", at), ("v"):rep(300000)
      local second <const> = c:begin("election/campaign", { name = JOB, lease = lease(at), value = "z" }, at)
      for _, value in ipairs { "b", large } do c:call("election/proclaim", { leader = first, value = value }, at) end
      c:call("election/proclaim", { leader = { key = first.key, rev = first.rev }, value = "c" }, at)
      c:call("election/resign", { leader = { key = first.key, rev = first.rev + 1 } }, at)
      local kv <const> = c:call("election/leader", { name = JOB }, at).kv
      assert.same({ name = JOB, key = kv.key, rev = kv.create_revision, lease = kv.lease }, first)
      assert.is_nil(second())
      c:call("election/resign", { leader = first }, at)
      assert.equal(200, c:await(second).status)
      assert.same({ "a", "b", large, "c", "z" }, observed(stream))
      for _, former in ipairs { first, { key = first.key } } do
        assert.equal("2 election: not leader", c:try("election/proclaim", { leader = former }, at))
      end
    end)

    it("a token cannot use a foreign lease or name, and its removal ends its calls", function()
      assert.equal("etcdserver: permission denied", lock(at, lease()).state())
      assert.equal("7 etcdserver: permission denied", c:try("election/observe", { name = "eA==" }, at))
      campaign("a", at)
      local waiter <const>, stream <const> = lock(at), c:stream("election/observe", { { name = JOB } }, at)
      assert.same({ "a" }, observed(stream))
      c:ask "DELETE /tokens/job"
      assert.equal("etcdserver: invalid auth token", waiter.state())
      assert.same({ "etcdserver: invalid auth token" }, observed(stream))
    end)
  end)
end

describe("a waiter for a lock", function()
  local at
  before_each(function()
    c = etcd.cluster { nodes = 3, snapshot_threshold = 10, snapshot_tail = 1, catch_up_bytes = 0 }
    at = { node = c.follower }
  end)
  after_each(function() c:__close() end)

  it("outlasts the leader, and can begin during the election", function()
    local holder <const>, waiter <const>, id <const> = lock(at), lock(at), lease()
    c.world:kill(c.leader)
    c:run(20)
    local late <const> = lock(at, id)
    assert.equal("waits", waiter.state(ELECTION_MS))
    holder.unlock()
    assert.same({ "holds", "waits" }, { waiter.state(), late.state() })
    waiter.unlock()
    assert.equal("holds", late.state())
  end)

  it("gets the lock although the leader dies with its write", function()
    local id <const> = lease()
    c.world:pause(c.leader)
    local waiter <const> = c:begin("lock/lock", { name = JOB, lease = id }, at)
    c:run(20)
    c.world:kill(c.leader)
    assert.equal(200, c:await(waiter).status)
  end)

  it("learns of its turn from a snapshot, and so does an observer", function()
    local first <const>, second <const>, third <const> = campaign "a", lock(at), lock(at)
    local stream <const> = c:stream("election/observe", { { name = JOB } }, at)
    assert.same({ "a" }, observed(stream))
    for _, turn in ipairs { { "waits", {} }, { "holds", { "b" } } } do
      sim_worlds.isolate(c.world, c.follower)
      c:run(ELECTION_MS)
      c:call("kv/put", { key = second.key, value = "b", ignore_lease = true })
      if turn[1] == "holds" then c:call("election/resign", { leader = first }) end
      for i = 1, 100 do c:put("other", tostring(i)) end
      c.world:heal()
      assert.same(turn, { second.state(ELECTION_MS), observed(stream) })
    end
    assert.equal("waits", third.state())
    assert.equal(2, select(2, c.world:log(c.follower):gsub("snapshot_installed", "")))
  end)

  it("does not get the lock at a slow node after its lease has ended", function()
    local holder <const>, waiter <const> = lock(), lock(at)
    c.world:net({ delay_us = 100000 }, c.leader, c.follower)
    holder.unlock()
    c:put("commit", "is sent")
    c:run(30)
    c:call("lease/revoke", { ID = waiter.lease })
    assert.equal(EXPIRED, waiter.state(1000))
  end)

  it("gives up its place when its node is back, unless it has continued at another node", function()
    local holder <const>, moved <const>, gone <const> = lock(), lock(at), lock(at)
    sim_worlds.isolate(c.world, c.follower)
    moved.leave()
    gone.leave()
    holder.unlock()
    assert.equal("holds", lock(nil, moved.lease).state(15000))
    c.world:heal()
    c:run(ELECTION_MS)
    assert.equal(moved.key .. "=", c:list())
  end)

  it("gives up its place at its deadline, among a thousand waiters on one connection of gRPC #long", function()
    local holder <const>, client <const>, ids <const> = lock(), grpc.connect(c, c.follower), {}
    for i = 1, 1000 do ids[i] = lease() end
    for i, id in ipairs(ids) do
      client:request("POST /v3lockpb.Lock/Lock", {
        ":authority", "kv", "content-type", "application/grpc", "grpc-timeout", i == 500 and "1H" or "2S",
      }):send({ "job", id }, true)
    end
    assert.equal("open", client.streams[500]:status(1500))
    assert.equal(1001, c:call("kv/range", etcd.prefix("job/", { count_only = true })).count)
    assert.equal("open", client.streams[500]:status(3000))
    holder.unlock()
    assert.equal(key_of(ids[500]), grpc.field(client.streams[500]:read(SETTLE_MS)[1], 2))
    assert.equal(key_of(ids[500]) .. "=", c:list())
  end)

  it("finds the holder behind more keys than one step reads", function()
    c:put("job/z", "oldest")
    local waiter <const> = lock(at)
    c:fill("job/k", 3000, "v")
    local again <const> = lock(at, waiter.lease)
    assert.same({ "waits", "oldest" }, { again.state(), c:call("election/leader", { name = JOB }, at).kv.value })
    c:call("kv/deleterange", { key = "job/z" })
    assert.equal("holds", again.state())
  end)
end)

describe("the waiters for locks leave room for Unlock", function()
  local PER_CONNECTION <const>, PER_CLIENT <const> = 2000, 24576 * 8 // 9 + 1
  local holder, id
  before_each(function()
    c = etcd.cluster()
    holder, id = lock(), lease()
  end)
  after_each(function() c:__close() end)

  -- Returns the last of these calls.
  local function wait(client, name, count)
    for _ = 1, count do
      client:request("POST /v3lockpb.Lock/Lock", { ":authority", "kv", "content-type", "application/grpc" })
        :send({ name, id }, true)
    end
    c:run(SETTLE_MS)
    return client.streams[#client.streams]
  end

  it("among the streams of their connection", function()
    local client <const> = grpc.connect(c)
    local last <const> = wait(client, "job", PER_CONNECTION)
    c:put "taken/holder"
    assert.matches("^14 .*open another connection", wait(client, "taken", 1):status())
    assert.equal("taken/holder=", c:list(etcd.prefix "taken/"))
    assert.same({ "open", "0" }, { last:status(), wait(client, "free", 1):status() })
    holder.unlock()
    assert.same({ "0", "open" }, { last:status(1000), wait(client, "taken", 1):status() })
  end)

  it("among the requests of their node #long", function()
    local calls <const> = {}
    for left = PER_CLIENT, 1, -PER_CONNECTION do
      calls[#calls + 1] = wait(grpc.connect(c), "job", math.min(left, PER_CONNECTION))
    end
    assert.same({ "open", "etcdserver: too many requests" }, { calls[#calls]:status(), lock().state() })
    holder.unlock()
    c:run(SETTLE_MS)
    assert.equal("waits", lock().state())
  end)
end)

describe("a follower with a slow link", function()
  it("grants no free lock whose lease has ended while the key was on its way", function()
    local cluster <close> = etcd.cluster { nodes = 3, byte_ns = 0 }
    local id <const> = cluster:call("lease/grant", { TTL = 60 }).ID
    cluster:run(100)
    cluster.world:net({ bandwidth = 100000 }, cluster.leader, cluster.follower)
    cluster:put("filler", ("v"):rep(30000))
    local outcome <const> = cluster:begin("lock/lock", { name = "bG9jaw==", lease = id }, { node = cluster.follower })
    cluster:run(100)
    cluster:put("filler", ("v"):rep(30000))
    cluster:call("lease/revoke", { ID = id })
    assert.is_nil(outcome())
    assert.matches("session is expired", cluster:await(outcome).body)
  end)
end)
