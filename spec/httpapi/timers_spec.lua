-- Tests that nothing for which a client waits has to wait for a timer. Heartbeats are rare here, and messages are fast.
local effort = require "spec.support.effort"
local etcd = require "spec.support.etcd"
local grpc = require "spec.support.grpc"

local JOB <const> = require("kvserver.types").base64_encode "job"
local HEARTBEAT_MS <const>, SETTLE_MS <const>, STEP_MS <const> = 1000, 100, 0.05
local PROMPT_MS <const> = 10 -- less than any pause of a node
local FIRST_TURN_MS <const> = HEARTBEAT_MS / 5 -- from the end of a leader to the election

local c, at -- the cluster, and the options for requests to the node under test

local function ask(line, body, options)
  local response <const> = c:ask(line, body, options)
  assert(response.status == 200, response.body)
  return response
end

local function start(role, nodes)
  c = etcd.cluster { nodes = nodes or 3, sync_us = 1000, net = { delay_us = 100, jitter_us = 0 },
    options = { heartbeat_ms = HEARTBEAT_MS, election_ms = "3000-3500", failover = "fast", tokens = true,
      forward_writes = true } }
  c.token, at = ask("POST /tokens", '{"id":"admin","admin":true}').json.secret, { node = c.follower }
  if role == "reader" then ask("PUT /cluster/members/n" .. c.follower, '{"role":"reader"}') end
  c:run(2 * HEARTBEAT_MS + SETTLE_MS)
end

local function put(value, options) return ask("PUT /kv/k?raw", value, options).headers["x-raft-index"] end
local function lease() return c:call("lease/grant", { TTL = 600 }).ID end

-- The next two functions send a request, and return a condition: its response has arrived, and contains `text`.
local function response_to(line, text, body, options)
  local outcome <const> = c:send(line, body, options or at)
  return function()
    local response <const> = outcome()
    return response and assert(response.status == 200 and response.body:find(text, 1, true), response.body)
  end
end

local function stream_of(path, message, text)
  local connection <const>, received = c:stream(path, { message }, at).connection, ""
  return function()
    received = received .. connection:read()
    return received:find(text, 1, true)
  end
end

local function waiting(condition)
  c:run(SETTLE_MS)
  assert(not condition(), "the wait has ended before its cause")
  return condition
end

local function assert_within(ms, condition)
  local began <const> = c.world:now()
  while not condition() and c.world:now() - began < 2 * HEARTBEAT_MS do c:run(STEP_MS) end
  assert(c.world:now() - began <= ms, ("%.2f ms instead of %.2f"):format(c.world:now() - began, ms))
end

-- Each function begins to wait for the value "new" after an index.
local WATCHERS <const> = {
  ["a watch"] = function(index) return response_to("GET /watch?key=k&wait=9s&after=" .. index, "new") end,
  ["a blocking read of Consul"] = function(index) return response_to("GET /v1/kv/k?raw&index=" .. index, "new") end,
  ["a stale blocking read"] = function(index) return response_to("GET /v1/kv/k?raw&stale&index=" .. index, "new") end,
  ["a watch of etcd"] = function(index)
    return stream_of("watch", { create_request = { key = "k", start_revision = index + 1 } }, '"bmV3"')
  end,
  ["min_index"] = function(index) return response_to("GET /kv/k?read=stale&min_index=" .. index + 1, "new") end,
}

-- Each function causes something, and returns the condition that a client has seen it.
local WAITS <const> = {
  ["a linearizable read"] = function()
    put "new"
    return response_to("GET /kv/k?read=readindex", "new")
  end,
  ["a forwarded write"] = function() return response_to("PUT /v1/kv/k", "true", "new") end,
  ["a read after a forwarded write"] = function()
    put("new", at)
    return response_to("GET /v1/kv/k?raw", "new")
  end,
  ["a new token"] = function()
    put "new"
    at.token = ask("POST /tokens", '{"id":"app","grants":{"k":"r"}}').json.secret
    return response_to("GET /kv/k?read=stale", "new")
  end,
  ["a new lease"] = function()
    return response_to(("GET /leases/%d"):format(ask("POST /leases?ttl=60s").json.lease), "60000")
  end,
  ["the first renewal of a lease"] = function() return stream_of("lease/keepalive", { ID = lease() }, '"600"') end,
  ["the TTL of a new lease"] = function() return stream_of("lease/timetolive", { ID = lease() }, '"600"') end,
  ["a new session"] = function()
    local session <const> = c:session()
    return response_to("GET /v1/session/info/" .. session, session)
  end,
  ["the lock of a destroyed session"] = function()
    local session <const> = c:session()
    ask("PUT /v1/kv/k?acquire=" .. session)
    local is_free <const> = waiting(response_to("GET /v1/kv/k?index=" .. ask("GET /v1/kv/k").index, "LockIndex"))
    ask("PUT /v1/session/destroy/" .. session)
    return is_free
  end,
  ["a free lock of etcd"] = function() return stream_of("lock/lock", { name = JOB, lease = lease() }, '"key"') end,
  ["a released lock of etcd"] = function()
    local key <const> = c:call("lock/lock", { name = JOB, lease = lease() }).key
    local holds <const> = waiting(stream_of("lock/lock", { name = JOB, lease = lease() }, '"key"'))
    c:call("lock/unlock", { key = key })
    return holds
  end,
  ["the winner of an election of etcd"] = function()
    local knows <const> = waiting(stream_of("election/observe", { name = JOB }, '"bmV3"'))
    c:call("election/campaign", { name = JOB, lease = lease(), value = "new" })
    return knows
  end,
  ["the progress of a watch"] = function()
    local stream <const> = grpc.connect(c, at.node):open("Watch/Watch", "token", c.token):send { { "other" } }
    stream:read()
    local revision <const> = c:put("k", "new", at)
    stream:send { [3] = {} }
    return function()
      local message <const> = stream:read(0)[1]
      return message and grpc.field(message, 1, 3) == revision
    end
  end,
}

-- Each function sends a request that needs a leader.
local CALLS <const> = {
  ["a write of Consul"] = function() return response_to("PUT /v1/kv/k", "true", "new") end,
  ["a write of etcd"] = function() return stream_of("kv/put", { key = "k" }, '"revision"') end,
  ["a read of etcd"] = function() return stream_of("kv/range", { key = "k" }, '"revision"') end,
  ["a lock of etcd"] = function(id) return stream_of("lock/lock", { name = JOB, lease = id }, '"key"') end,
  ["a renewal"] = function(id) return stream_of("lease/keepalive", { ID = id }, '"600"') end,
}

describe("no timer delays", function()
  after_each(function() c:__close() end)

  for _, role in ipairs { "follower", "reader" } do
    local tag <const> = effort.long_if(role == "reader")
    for name, watch in pairs(WATCHERS) do
      it(("%s at a %s: it takes at most 1.5 times as long as the write"):format(name, role) .. tag, function()
        start(role)
        local has_event <const> = waiting(watch(put "old"))
        assert_within(select(2, c:ask("PUT /kv/k?raw", "new")) / 2, has_event)
      end)

      it(("%s that comes to a %s just after the write"):format(name, role) .. tag, function()
        start(role)
        local index <const> = put "old"
        ask("GET /kv/k?read=stale", nil, at) -- confirms the token, which would otherwise fetch the commit index
        put "new"
        assert_within(PROMPT_MS, watch(index))
      end)
    end

    for name, cause in pairs(WAITS) do
      it(("%s at a %s"):format(name, role) .. tag, function()
        start(role)
        assert_within(PROMPT_MS, cause())
      end)
    end
  end

  for name, call in pairs(CALLS) do
    it(name .. " after the election that replaces a dead leader", function()
      start("follower", 5)
      local id <const> = lease()
      c.world:kill(c.leader)
      c:run(FIRST_TURN_MS - 2)
      local has_ended <const> = call(id)
      assert(c.world:run(HEARTBEAT_MS, function() return c.world:leader() ~= nil end))
      assert_within(PROMPT_MS, has_ended)
    end)

    it(name .. " at any moment of a transfer", function()
      start()
      local id <const>, from, to = lease(), c.leader, 6 - c.leader - c.follower
      for delay_ms = 0, 4, 0.25 do
        c:send("POST /cluster/leader", ('{"id":"n%d"}'):format(to), { node = from })
        c:run(delay_ms)
        assert_within(2 * PROMPT_MS, call(id))
        c:run(SETTLE_MS)
        from, to = to, from
        assert.equal(from, (c.world:leader()))
      end
    end)
  end

  it("a transfer", function()
    start()
    assert_within(PROMPT_MS, response_to("POST /cluster/leader", "true", ('{"id":"n%d"}'):format(c.follower), {}))
  end)

  it("the removal of a member", function()
    start()
    assert_within(PROMPT_MS, response_to("DELETE /cluster/members/n" .. c.follower, "true", nil, {}))
  end)

  it("the promotion of a reader", function()
    start "reader"
    ask("PUT /cluster/members/n" .. c.follower, '{"role":"voter"}')
    assert_within(PROMPT_MS, function() return c.world:membership(c.follower) == "voter" end)
  end)
end)

describe("a deadline of gRPC", function()
  it("does not end early, wherever in a millisecond it begins", function()
    start()
    local _ <close>, client <const> = c, grpc.connect(c, c.follower)
    for _ = 1, 10 do
      client:run(SETTLE_MS + 0.1)
      local stream <const> = client:open("Watch/Watch", "token", c.token, "grpc-timeout", "5m"):send { { "k" } }
      assert.same({ "open", "14 etcdserver: request timed out" }, { stream:status(5), stream:status(SETTLE_MS) })
    end
  end)
end)
