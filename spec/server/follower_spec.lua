-- Tests that a simulated follower answers as the leader would, also while the leader changes or a node stops.
local etcd = require "spec.support.etcd"
local frames = require "spec.support.h2_frames"
local json = require "cjson"
local sim_worlds = require "spec.support.sim_worlds"

local MIB <const> = 1 << 20
local c, at

local function start(options)
  c = etcd.cluster { nodes = 3, options = options }
  at = { node = c.follower }
end

describe("the header of a follower's response", function()
  before_each(start)
  after_each(function() c:__close() end)

  it("has the follower's id in JSON", function()
    local id <const> = c:call("maintenance/status", {}, at).header.member_id
    local lease <const> = c:call("lease/grant", { TTL = 60 }, at)
    assert.equal(id, lease.header.member_id)
    assert.equal(id, c:call("lease/keepalive", { ID = lease.ID }, at).header.member_id)
    for _, bytes in ipairs { 1, 20000, 300000 } do
      c:put("a", ("v"):rep(bytes))
      local put <const> = c:call("kv/put", { key = "a", prev_kv = true }, at)
      assert.same({ id, bytes }, { put.header.member_id, #put.prev_kv.value })
    end
  end)

  it("has the follower's id in gRPC", function()
    local function header_of(name, message)
      local body <const> = c:ask("POST /etcdserverpb.KV/" .. name, (">xs4"):pack(message),
        { node = c.follower, headers = { ["Content-Type"] = "application/grpc" } }).body
      local length <const>, header <const> = (">xI4xs1"):unpack(body)
      assert.equal(#body - 5, length)
      return header
    end
    for _, bytes in ipairs { 1, 300000 } do
      c:put("a", ("v"):rep(bytes))
      local forwarded <const> = header_of("Put", "\10\1a\32\1") -- with prev_kv
      assert.equal(header_of("Range", "\10\1a"), forwarded)
    end
  end)

  it("has no revision behind one that the follower has given out", function()
    c:put("a", "old")
    assert.equal("a=old", c:list(nil, at))
    c.world:net({ delay_us = 30000 }, c.leader, c.follower)
    local revision <const> = c:put("a", "new", at)
    sim_worlds.isolate(c.world, c.follower)
    c:run(2000)
    assert.equal(revision, c:call("maintenance/status", {}, at).header.revision)
    assert.equal("a=new", c:list({ key = "a", serializable = true }, at))
  end)

  it("has no such revision after a restart either", function()
    c.world:net({ delay_us = 50000 }, c.leader, c.follower)
    local revision <const> = c:put("a", "new", at)
    c.world:kill(c.follower)
    assert(c.world:restart(c.follower))
    c:run(20)
    assert.is_true(c.world:status(c.follower).last_applied < revision)
    assert.equal(revision, c:call("kv/range", { key = "a", serializable = true }, at).header.revision)
  end)
end)

describe("when the leader freezes, a follower", function()
  local renewals
  before_each(function()
    start()
    local lease <const> = c:call("lease/grant", { TTL = 60 }).ID
    renewals = {
      { "POST /v3/lease/keepalive", ('{"ID":"%d"}'):format(lease) }, { "PUT /v1/session/renew/" .. c:session() },
      { ("POST /leases/%d/renew?forward=true"):format(lease) },
    }
    c.world:pause(c.leader)
  end)
  after_each(function() c:__close() end)

  it("sends renewals and reads to the new leader", function()
    local outcomes <const> = { c:send("GET /cluster", nil, at), c:begin("kv/range", { key = "a" }, at) }
    for _, renewal in ipairs(renewals) do outcomes[#outcomes + 1] = c:send(renewal[1], renewal[2], at) end
    local third <const> = 6 - c.leader - c.follower
    assert(c.world:run(3000, function()
      return c.world:status(c.follower).role == "leader" or c.world:status(third).role == "leader"
    end))
    c:run(200)
    for i, outcome in ipairs(outcomes) do assert.equal(200, assert(outcome(), i).status) end
  end)

  it("soon reports the outcome of a write as unknown, and does not repeat it", function()
    local native <const> = c:send("PUT /kv/a?raw&forward=true", "1", at)
    local put <const> = c:begin("kv/put", { key = "a" }, at)
    c:run(2500)
    assert.same({ 504, "etcdserver: request timed out" }, { native().status, put().json.message })
    assert.is_nil(c:get("a", at))
  end)

  it("does not say `nothing was done` of a lost renewal that finds no other leader", function()
    local outcomes <const> = {}
    for i, renewal in ipairs(renewals) do outcomes[i] = c:send(renewal[1], renewal[2], at) end
    c:run(50)
    c.world:kill(6 - c.leader - c.follower)
    c.world:kill(c.leader)
    for _, outcome in ipairs(outcomes) do
      local response <const> = c:await(outcome)
      assert.matches("the outcome is unknown", response.headers["x-cause"] or response.body)
    end
  end)
end)

describe("no write fails or is applied twice", function()
  after_each(function() c:__close() end)

  -- Sends writes to all nodes in short intervals, and calls `act` in between.
  local function write_during(act)
    local outcomes <const> = {}
    for round = 1, 200 do
      for node = 1, 3 do outcomes[#outcomes + 1] = c:begin("kv/put", { key = "a" }, { node = node }) end
      if round == 100 then act() end
      c.world:pause(c.leader) -- so the writes share their turns with the messages of the members
      c:run(0.2)
      c.world:resume(c.leader)
      c:run(0.01)
    end
    for _, outcome in ipairs(outcomes) do assert.equal(200, c:await(outcome).status, outcome().body) end
    assert.equal(#outcomes, c:get("a", at).version)
    assert.not_equal(c.leader, c.world:leader())
  end

  it("while the leader stops", function()
    start()
    write_during(function() c.world:stop(c.leader) end)
  end)

  it("while the leader hands over", function()
    start()
    write_during(function() c:send("POST /cluster/leader", ('{"id":"n%d"}'):format(c.follower)) end)
  end)

  it("if it crosses the closing of an idle link", function()
    start { idle_timeout_ms = 1000 }
    c:put("a", "1", at)
    c:run(950)
    c.world:cut(c.leader, c.follower) -- delays the FIN
    c:run(150)
    local outcome <const> = c:begin("kv/put", { key = "a" }, at)
    c:run(20)
    c.world:heal()
    assert.equal(200, c:await(outcome).status)
    assert.equal(2, c:get("a").version)
  end)
end)

-- A follower of 0.9.0, or one with a longer idle timeout, can send a write just as the leader closes the link.
describe("a leader", function()
  after_each(function() c:__close() end)

  it("ends an idle link with a 307, which tells a follower that its next write was not applied", function()
    start { idle_timeout_ms = 1000 }
    local socket <const> = c.world:connect(c.leader)
    socket:write(("GET /kv/a HTTP/1.1\r\nHost: localhost\r\nX-Forwarded-By-Member: n%d\r\n\r\n"):format(c.follower))
    c:run(500)
    assert.matches("^HTTP/1.1 404 ", socket:read())
    c:run(2000)
    assert.matches("^HTTP/1.1 307 ", socket:read())
  end)
end)

describe("with responses that exceed its memory, a follower", function()
  local VALUE_BYTES <const>, CALLS <const> = 300000, 30
  local FAILING_CAS <const> = json.encode {
    compare = { { key = "YQ==" } }, success = { { request_put = { key = "YQ==" } } },
    failure = { { request_range = { key = "YQ==" } } },
  }

  local function start_with(memory_bytes)
    start { connections_bytes = memory_bytes, idle_timeout_ms = 600000 }
    c:put("a", ("v"):rep(VALUE_BYTES))
  end
  after_each(function() c:__close() end)

  -- Sends calls in HTTP/2. Returns a function that lets the node send more bytes, and returns the number of responses
  -- that have arrived with the whole value.
  local function send_calls(count)
    local socket <const>, sizes <const>, input, whole = c.world:connect(c.follower), {}, "", 0
    socket:write(frames.HELLO)
    for id = 1, 2 * count, 2 do
      socket:write(frames.head(id, "POST /v3/kv/txn") .. frames.data(id, FAILING_CAS, true) .. frames.window(id, MIB))
    end
    return function(bytes)
      socket:write(frames.window(0, bytes))
      c:run(100)
      input = frames.split(input .. socket:read(), function(kind, flags, id, payload)
        if kind ~= frames.DATA then return end
        sizes[id] = (sizes[id] or 0) + #payload
        if flags & 1 == 0 or payload:find "request timed out" then return end
        assert(sizes[id] > VALUE_BYTES * 4 / 3, "an incomplete response has ended without an error")
        whole = whole + 1
      end)
      return whole
    end
  end

  it("answers every call of a client that reads for longer than the request timeout", function()
    start_with(2 * MIB)
    local read <const> = send_calls(CALLS)
    for _ = 1, 810 do read(15000) end
    assert.equal(CALLS, read(1))
  end)

  -- Adds clients that do not read their responses. After each one, the write of another client must succeed.
  local function write_between_idlers(count)
    c:put("a", ("v"):rep(1000000))
    local function send(txn)
      local socket <const> = c.world:connect(c.follower)
      socket:write(("POST /v3/kv/txn HTTP/1.1\r\nHost: kv\r\nContent-Length: %d\r\n\r\n%s"):format(#txn, txn))
      return socket
    end
    for round = 1, count do
      local idler <const> = send(FAILING_CAS)
      c:run(10) -- only an open connection can pause
      idler:control "pause"
      c:run(3000)
      local other <const> = send '{"success":[{"request_put":{"key":"Yg=="}}]}'
      c:run(2000) -- the time for the rest of one response, and less than the request timeout
      assert.matches("^HTTP/1.1 200", (other:read()), nil, nil, "round " .. round)
    end
  end

  it("serves others while clients that do not read have responses on all links #long", function()
    start_with(8 * MIB)
    write_between_idlers(32)
  end)

  -- After the request timeout, the node would disconnect these clients, and so free their links. Their responses fill a
  -- quarter of the memory, and then occupy the links. They stay below three quarters, where other writes must wait.
  it("serves others before it disconnects the clients that occupy all links #long", function()
    start { connections_bytes = 48 * MIB, idle_timeout_ms = 600000, request_timeout_ms = 600000 }
    write_between_idlers(36)
  end)

  it("never passes off a part of a response as the whole, if the leader dies", function()
    start_with(2 * MIB)
    local read <const> = send_calls(CALLS)
    read(1)
    c.world:kill(c.leader)
    for _ = 1, 20 do read(MIB) end
    assert.is_true(read(1) < CALLS)
    c:put("a", "v", at)
  end)
end)

describe("a follower whose leader returns", function()
  it("does not use the connections of the earlier term, which may have fallen silent since", function()
    start()
    local _ <close> = c
    c:call("kv/put", { key = "a", value = "1" }, at)
    c.world:silence(c.follower, c.leader, "forwarding")
    for _, move in ipairs { { c.leader, c.follower }, { c.follower, c.leader } } do
      c.world:transfer(table.unpack(move))
      c:run(500)
      assert.equal(move[2], (c.world:leader()))
    end
    c:call("kv/put", { key = "a", value = "2" }, at)
  end)
end)
