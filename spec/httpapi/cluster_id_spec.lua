-- Tests the header X-Cluster. Every response names the cluster, and a request for another cluster has no effect.
local cluster = require "kvserver.cluster"
local http = require "spec.support.http"
local nodes = require "spec.support.nodes"
local server = require "kvserver.server"
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local OTHER <const> = "X-Cluster: 00000000000000a1"

local function id_in(response) return (assert(response.body:match '"cluster":"(%x+)"')) end
local function outcome(response) return { response.status, response.body:match '"err_code":"(.-)"' } end

describe("X-Cluster", function()
  it("is in results, errors, streams and the errors of the HTTP layer", function()
    local node <close> = http.node()
    local id <const> = id_in(node:ask "GET /cluster")
    node:put("a", "1")
    for _, line in ipairs { "GET /kv/a", "HEAD /kv/a", "GET /kv/b", "GET /nowhere", "GET /livez", "GET /backup",
      "GET /ui/", "POST /raft/request_vote", "GET /watch?key=a&wait=0ms" } do
      assert.equal(id, node:ask(line).headers["x-cluster"], line)
    end
    for _, bytes in ipairs { "no request\r\n\r\n", "GET /kv/a HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
      http.request("PUT /kv/a", nil, { "Content-Length: 99999999999" }),
      http.request("GET /watch?key=a&after=1", nil, { "Accept: text/event-stream" }) } do
      local connection <close> = node:connect()
      connection:send(bytes)
      assert.equal(id, connection:receive_head().headers["x-cluster"], bytes)
    end
  end)

  it("of another cluster gets 409, and nothing is done", function()
    local node <close> = http.node()
    local own <const> = "X-Cluster: " .. id_in(node:ask "GET /cluster")
    for _, headers in ipairs { { OTHER }, { own, OTHER }, { own .. "0" }, { "x-cluster: nonsense" } } do
      assert.same({ 409, "other_cluster" }, outcome(node:ask("PUT /kv/a", '{"value":"1"}', headers)))
    end
    assert.same({ 404, "not_found" }, outcome(node:ask("GET /kv/a", nil, { own })))
    assert.same({ 200 }, outcome(node:ask("PUT /kv/a", '{"value":"1"}', { own:upper() })))
    local connection <close> = node:connect()
    connection:send(http.request("PUT /kv/a", nil, { OTHER, "Expect: 100-continue", "Content-Length: 2" }))
    assert.same({ 409, "other_cluster" }, outcome(connection:receive()))
  end)

  it("is checked before the token, which a new cluster does not know", function()
    local node <close> = http.node { tokens = true }
    assert.same({ 409, "other_cluster" }, outcome(node:ask("GET /kv/a", nil, { OTHER, "X-Token: old" })))
  end)

  it("is in redirects, and once in forwarded responses", function()
    local c <close> = nodes.cluster()
    local _, followers = c:wait_leader()
    local id <const> = id_in(c:ask(followers[1], "GET /cluster"))
    for line, status in pairs { ["PUT /kv/a"] = 307, ["PUT /kv/a?forward=true"] = 200 } do
      local response <const> = c:ask(followers[1], line, '{"value":"1"}', { "X-Cluster: " .. id })
      assert.same({ status, id }, { response.status, response.headers["x-cluster"] })
      assert.same({ 409, "other_cluster" }, outcome(c:ask(followers[1], line, '{"value":"2"}', { OTHER })))
    end
  end)

  it("gets 503 at a node that belongs to no cluster yet", function()
    local host <const> = cluster.own_host()
    local peers <const> = { n1 = host .. ":7001", n2 = host .. ":7002" }
    local node <close> = assert(server.start { id = "n1", listen = peers.n1, peers = peers })
    local connection <close> = http.connect(node:port(), host)
    connection:send(http.request("GET /kv/a?read=stale", nil, { OTHER }))
    local response <const> = connection:receive()
    assert.same({ 503, "no_leader" }, outcome(response))
    assert.equal("0000000000000000", response.headers["x-cluster"])
  end)
end)

describe("the id of a new cluster", function()
  local NONE <const> = "0000000000000000"

  -- Returns the id in X-Cluster, and checks that GET /cluster shows the same.
  local function named_by(world, node)
    world:send({ method = "GET", target = "/cluster", timeout_ms = 100 }, node)
    assert(world:run(100, "response"))
    local response <const> = world:responses()[1][2]
    assert.equal(response.headers["x-cluster"], id_in(response))
    return id_in(response)
  end

  local function await_entries(world, node, count)
    assert(world:run(10000, function() return world:status(node).last_index == count end))
  end

  it("is not named while a power cut of a single node can still change it", function()
    local world <close> = sim.world { nodes = 1, seed = 1, down = true }
    world:sync_latency(1, 50)
    assert(world:restart(1))
    for count = 1, 2 do
      await_entries(world, 1, count)
      assert.equal(NONE, named_by(world, 1))
    end
    world:crash(1)
    assert(world:restart(1))
    sim_worlds.await_start(world)
    assert.not_equal(NONE, named_by(world, 1))
  end)

  it("is not named while only the disk of the leader has the entry that completes the founding", function()
    local world <close> = sim.world { nodes = 3, seed = 1 }
    local leader
    assert(world:run(10000, function()
      for node = 1, 3 do leader = leader or world:status(node).last_index == 2 and node end
      return leader
    end))
    for node = 1, 3 do world:hang_disk(node, node ~= leader) end
    assert(world:run(100))
    for node = 1, 3 do assert.equal(NONE, named_by(world, node)) end
    for node = 1, 3 do world:hang_disk(node, false) end
    sim_worlds.await_start(world)
    for node = 1, 3 do assert.not_equal(NONE, named_by(world, node)) end
  end)

  it("is named by a node that has restarted, and reaches no other member", function()
    local world <close> = sim.world { nodes = 3, seed = 1 }
    local id <const> = named_by(world, sim_worlds.await_start(world))
    assert(world:run(100))
    for node = 1, 3 do world:crash(node) end
    assert(world:restart(1))
    assert(world:run(100))
    assert.not_equal(NONE, id)
    assert.equal(id, named_by(world, 1))
  end)
end)
