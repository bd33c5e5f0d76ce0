-- Tests a complete node, controlled from Lua: start and stop, reads that wait for an index, the Raft log, and
-- leadership transfers.
local client = require "kvserver.client"
local closed_port = require "spec.support.closed_port"
local http = require "spec.support.http"
local nodes = require "spec.support.nodes"
local own_address = require "spec.support.own_address"
local server = require "kvserver.server"
local task = require "kvserver.task"
local uv = require "luv"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

virtual_time.use()

describe("a server", function()
  it("serves on a port that the system has chosen, and on a given port [TestServer_Run_StartStop]",
    function()
    local node <close> = http.node { listen = own_address.ANY_PORT }
    local port = node.server:port()
    assert.is_true(port > 0)
    assert.equal(200, node:ask("GET /healthz").status)
    assert.is_true(node.server:stop(30000))
    node.server:close()
    local again <close> = http.node { listen = own_address.HOST .. ":" .. port }
    assert.equal(port, again.server:port())
    assert.equal(200, again:ask("GET /healthz").status)
  end)

  it("returns an error if its address is in use", function()
    local node <close> = http.node()
    local other, why = server.start { listen = "127.0.0.1:" .. node.server:port() }
    assert.is_nil(other)
    assert.matches("127%.0%.0%.1:" .. node.server:port(), why)
    assert.matches("in use", why)
  end)

  it("does not start if its id is not among the peers", function()
    local node, why = server.start { listen = "127.0.0.1:0", peers = { n2 = closed_port.ADDRESS } }
    assert.is_nil(node)
    assert.equal("peers: this node (n1) is not in the list; add it, or use --join", why)
  end)

  it("raises an error for an option with a wrong name, type or value", function()
    local rows = {
      { { id = 1 }, "id: expected a node id .*, got 1" },
      { { id = "" }, "id: expected a node id" },
      { { id = ("x"):rep(64) }, "id: expected a node id" },
      { { id = "n1\0x" }, "id: expected a node id" },
      { { listen = "127.0.0.1:0\0" }, "listen: expected HOST:PORT" },
      { { bogus = 1 }, "bogus: unknown option$" },
      { { log_level = "info" }, "log_level: unknown option$" },
      { { max_key_byte = 1 }, "max_key_byte: unknown option %(did you mean max_key_bytes%?%)" },
      { { ["max-key-bytes"] = 1 }, "did you mean max_key_bytes%?" },
      { { "n1" }, "1: unknown option$" },
      { { [true] = 1 }, "true: unknown option$" },
      { { listen = "7000" }, 'listen: expected HOST:PORT, got "7000"' },
      { { listen = ":1" }, "listen: expected HOST:PORT" },
      { { peers = { n1 = 1 } }, "peers.n1: expected HOST:PORT, got 1" },
      { { peers = { ["n 1"] = closed_port.ADDRESS } }, "peers: expected node ids" },
      { { heartbeat_ms = 0 }, "heartbeat_ms: expected an integer from 1 to 60000, got 0" },
      { { election_ms = "300-300" }, 'election_ms: expected MIN%-MAX .*, got "300%-300"' },
      { { election_ms = "50-300" }, "%-%-election%-ms: expected more than %-%-heartbeat%-ms" },
      { { fixed_leader = "n2" }, "fixed%-leader: expected one of the peers, got n2" },
      { { data = 1 }, "data: expected a path" },
      { { data = ("x"):rep(4096) }, "data: expected a path of up to 4095 bytes" },
      { { segment_bytes = 4095 }, "segment_bytes: expected an integer from 4096 to 1073741824, got 4095" },
      { { read_policy = "fresh" }, 'read_policy: expected one of readindex, stale, got "fresh"' },
      { { async_ops_max = 1000001 }, "async_ops_max: expected an integer from 1 to 1000000, got 1000001" },
      { { max_key_bytes = 1.5 }, "max_key_bytes: expected an integer from 1 to 65535, got 1.5" },
      { { max_connections = true }, "max_connections: expected an integer from 1 to 1000000, got true" },
    }
    for _, row in ipairs(rows) do assert.error_matches(function() server.start(row[1]) end, row[2]) end
    assert.error_matches(function() server.start(nil) end, "options: expected a table, got nil")
  end)

  it("can be closed twice, and its other methods raise an error once it is closed", function()
    local node = http.node()
    node.server:close()
    node.server:close()
    for _, method in ipairs { "port", "stop", "stats", "status", "snapshot", "wait_failed" } do
      assert.error_matches(function() node.server[method](node.server, "x") end, "the server is closed")
    end
  end)

  it("answers the requests in flight when it stops, then closes their connections", function()
    local node <close> = http.node { request_timeout_ms = 300 }
    local waiting <close> = node:connect()
    waiting:start(http.request("GET /kv/a?min_index=3"))
    local writer <close> = node:connect()
    writer:send(http.request("PUT /kv/a", '{"value":"1"}'))
    assert.equal(200, writer:receive().status)
    local late <close> = node:connect()
    late:start(http.request("GET /kv/a?min_index=9"))
    assert.equal(200, waiting:receive().status)
    local stopping = task.spawn(function() return node.server:stop(5000) end)
    local reply = late:receive()
    assert.equal(504, reply.status)
    assert.equal("close", reply.headers.connection)
    assert.is_true(stopping:join())
    assert.same({ "", "end" }, { late:rest() })
    assert.same({ "", "end" }, { writer:rest() })
  end)

  it("raises an error if stop is called in a libuv callback, and then keeps serving", function()
    local node <close> = http.node()
    local called = task.event()
    local timer = uv.new_timer()
    timer:start(0, 0, function()
      timer:close()
      called:set(pcall(node.server.stop, node.server))
    end)
    local _, ok, why = called:wait(5000)
    assert.is_false(ok)
    assert.matches("cannot wait inside a libuv callback", why, 1, true)
    assert.equal(200, node:ask("GET /healthz").status)
    assert.is_true(node.server:stop(30000))
  end)

  it("closes the connections of unanswered requests when the grace period of server:stop expires", function()
    local node <close> = http.node()
    local waiting <close> = node:connect()
    waiting:start(http.request("GET /kv/a?min_index=3"))
    local idle <close> = node:connect()
    idle:send(http.request("GET /healthz"))
    idle:receive()
    local elapsed_ms <const> = virtual_time.stopwatch()
    assert.is_true(node.server:stop(50))
    assert.equal(50, elapsed_ms())
    for _, connection in ipairs { waiting, idle } do
      local text <const>, why = connection:rest()
      assert.equal("", text)
      assert.not_equal("timeout", why)
    end
  end)

  it("ends a pending call to server:stop when the server is closed", function()
    local node <close> = http.node()
    local waiting <close> = node:connect()
    waiting:start(http.request("GET /kv/a?min_index=3"))
    local stopping = task.spawn(function() return node.server:stop(60000) end)
    task.yield()
    node.server:close()
    assert.is_true(stopping:join())
  end)
end)

describe("reads that wait for an index", function()
  it("get a 504 after the request timeout, and a 200 if the index is applied in time", function()
    local slow <close> = http.node { request_timeout_ms = 60000 }
    local quick <close> = http.node { request_timeout_ms = 20 }
    local waiting <close> = slow:connect()
    waiting:start(http.request("GET /kv/a?min_index=3"))
    for _ = 1, 3 do assert.equal(504, quick:ask("GET /kv/a?min_index=3").status) end
    slow:ask("PUT /kv/a", '{"value":"1"}')
    assert.equal(200, waiting:receive().status)
  end)

  it("get their responses one by one, as soon as their indices are applied", function()
    local node <close> = http.node()
    local connections = {}
    for i = 1, 20 do
      connections[i] = node:connect()
      connections[i]:send(http.request("GET /kv/a?min_index=" .. 23 - i))
    end
    for i = 20, 1, -1 do
      node:ask("PUT /kv/a", ('{"value":"%d"}'):format(21 - i))
      assert.equal(tostring(23 - i), connections[i]:receive().headers["x-raft-index"])
      connections[i].socket:close()
    end
  end)
end)

describe("the Raft log of a server", function()
  local function fields(entries, ...)
    local found = {}
    for i, entry in ipairs(entries) do
      local values = {}
      for j, name in ipairs { ... } do values[j] = entry[name] or false end
      found[i] = values
    end
    return found
  end

  it("begins with the commands `members` and `level`, followed by the commands of clients", function()
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    local c <close> = client.connect { port = node:port() }
    assert.is_true(c:put("a", "1").ok)
    assert.is_true(c:cas("a", "1", "2").ok)
    assert.same({ { 1, "members", false }, { 2, "level", false }, { 3, "put", "a" }, { 4, "cas", "a" } },
      fields(node:raft_log(), "index", "op", "key"))
    assert.same({ { 3, 1, "1" } }, fields(node:raft_log(3, 3), "index", "term", "value"))
    assert.same({}, node:raft_log(5))
    assert.same({}, node:raft_log(4, 3))
  end)

  it("is returned in parts: up to 1000 entries and about 256 KiB per call", function()
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    local c <close> = client.connect { port = node:port() }
    for _ = 1, 1001 do c:delete("k") end
    assert.equal(1000, #node:raft_log())
    assert.same({ { 1003 } }, fields(node:raft_log(1003), "index"))
    for _ = 1, 5 do c:put("k", ("v"):rep(100000)) end
    assert.equal(2, #node:raft_log(1004))
  end)

  it("begins after the entries that a snapshot has replaced", function()
    local node <close> = assert(server.start { listen = "127.0.0.1:0", snapshot_threshold = 20 })
    local c <close> = client.connect { port = node:port() }
    for i = 1, 60 do c:put("k", tostring(i)) end
    wait_until(function() return node:status().first_index > 1 end)
    local status = node:status()
    assert.equal(status.first_index, node:raft_log(1)[1].index)
  end)
end)

describe("a leadership transfer", function()
  it("makes another member the leader", function()
    local c <close> = nodes.cluster()
    local leader, followers = c:wait_leader()
    wait_until(function() return c.servers[leader]:transfer(followers[1]) end)
    wait_until(function() return c:leader() == followers[1] end)
  end)

  it("fails on a follower, for an unknown node, and for the leader itself", function()
    local c <close> = nodes.cluster()
    local leader, followers = c:wait_leader()
    assert.same({ nil, "not_leader" }, { c.servers[followers[1]]:transfer(leader) })
    assert.same({ nil, "not_found" }, { c.servers[leader]:transfer("n9") })
    assert.same({ nil, "invalid" }, { c.servers[leader]:transfer(leader) })
  end)

  it("fails if a follower names itself as the target", function()
    local c <close> = nodes.cluster()
    local _, followers = c:wait_leader()
    assert.same({ nil, "not_leader" }, { c.servers[followers[1]]:transfer(followers[1]) })
  end)
end)

describe("a node that stops", function()
  -- A stopping leader transfers its leadership first. With all other members crashed, the transfer fails only after an
  -- election timeout, and the node still answers requests until then.
  it("answers /readyz with 503 as long as it still answers requests", function()
    local c <close> = nodes.cluster()
    local leader, others = c:wait_leader()
    local connection = c:connect(leader)
    connection:send(http.request "GET /readyz")
    assert.equal(200, connection:receive().status)
    for _, other in ipairs(others) do c:crash(other) end
    local stopping = task.spawn(function() return c.servers[leader]:stop(1000) end)
    task.yield()
    connection:send(http.request "GET /readyz" .. http.request "GET /livez")
    local reply = connection:receive()
    assert.same(
      { 503, http.error_body("not_ready", "the node is stopping; ask another member", ',"reason":"stopping"') },
      { reply.status, reply.body })
    assert.equal(200, connection:receive().status)
    assert.is_true(stopping:join())
  end)
end)
