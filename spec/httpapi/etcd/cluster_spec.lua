-- Tests how etcd's API uses a cluster: its members, forwarding, elections and upgrades.
local etcd = require "spec.support.etcd"
local sim_worlds = require "spec.support.sim_worlds"

describe("with etcd's API, a follower", function()
  local c, at
  before_each(function()
    c = etcd.cluster { nodes = 3, options = { request_timeout_ms = 2000 } }
    at = { node = c.follower }
  end)
  after_each(function() c:__close() end)

  it("reports the version 3.5.24, the members, the leader and no alarms", function()
    local status <const>, members <const> = c:call("maintenance/status", {}, at), {}
    for _, member in ipairs(c:call("cluster/member/list", {}, at).members) do members[member.ID] = member end
    assert.same({ "3.5.24", "3.5.24" }, { status.version, c:ask("GET /version", nil, at).json.etcdserver })
    assert.equal("n" .. c.follower, members[status.header.member_id].name)
    assert.same({ "http://" .. c.world:address(c.leader) }, members[status.leader].clientURLs)
    assert.equal("true", c:ask("GET /health", nil, at).json.health)
    for _, path in ipairs { "maintenance/alarm", "maintenance/defragment" } do
      assert.same({ header = status.header }, (c:call(path, {}, at)))
    end
  end)

  it("forwards writes, and shows them even to the next serializable read", function()
    c.world:net({ delay_us = 30000 }, c.leader, c.follower)
    for i = 1, 5 do
      c:put("a", "v" .. i, at)
      assert.equal("a=v" .. i, c:list({ key = "a", serializable = true }, at))
    end
    assert.equal("a=6", c:list({ key = "a", serializable = true, revision = c:put("a", "6") }, at))
  end)

  it("serves serializable reads without a quorum, with each write that it has answered", function()
    local read <const> = { key = "a", serializable = true }
    c.world:net({ delay_us = 30000 }, c.leader, c.follower)
    c:put("a", "1", at)
    assert.equal(200, c:ask("PUT /v1/kv/b", "of another API", at).status)
    for _, node in ipairs { c.leader, 6 - c.leader - c.follower } do c.world:pause(node) end
    for _ = 1, 2 do
      assert.equal("a=1", c:list(read, at))
      local txn <const> = c:call("kv/txn", { success = { { request_range = read } } }, at)
      assert.equal("a=1", etcd.shown(txn.responses[1].response_range.kvs))
      c:run(7000)
    end
  end)

  it("confirms a write that it cannot apply, renews leases, and shows no older revision afterwards", function()
    local lease <const>, revision <const> = c:call("lease/grant", { TTL = 60 }, at).ID, c:put("a", "1", at)
    c.world:net({ loss = 1 }, c.leader, c.follower)
    local write <const> = c:begin("kv/put", { key = "a", value = "2" }, at)
    c:run(20)
    local renewal <const> = c:call("lease/keepalive", { ID = lease }, at)
    assert.same({ 60, revision }, { renewal.TTL, renewal.header.revision })
    local written <const> = tonumber(c:await(write).json.header.revision)
    assert.is_true(written > revision)
    assert.equal(written, c:call("lease/keepalive", { ID = lease }, at).header.revision)
    assert.equal("a=2", c:list({ key = "a", serializable = true }, at))
  end)

  it("holds calls during an election, applies each write once, and keeps its watches", function()
    local watch <const>, outcomes <const> = c:watch({ key = "a" }, at), {}
    c.world:kill(c.leader)
    for i = 1, 20 do
      outcomes[i] = c:begin(i % 2 == 0 and "kv/put" or "kv/range", { key = "a" }, at)
      c:run(40)
    end
    for _, outcome in ipairs(outcomes) do assert.equal(200, c:await(outcome).status, outcome().body) end
    assert.equal(("a="):rep(10, " "), watch:events())
  end)

  it("says `timed out` if the outcome of a write is unknown, and does not repeat the write", function()
    c.world:pause(c.leader)
    local outcome <const> = c:begin("kv/put", { key = "a" }, at)
    c:run(50)
    c.world:kill(c.leader)
    assert.same({ 14, "etcdserver: request timed out" }, { c:await(outcome).json.code, outcome().json.message })
    assert.is_nil(c:get("a", at))
  end)

  it("relays `timed out` from a leader that has lost its majority after the write has reached its log", function()
    for node = 1, 3 do
      if node ~= c.leader then c.world:hold(node, c.leader) end
    end
    local direct <const> = c:begin("kv/put", { key = "b" })
    assert.equal("14 etcdserver: request timed out", c:try("kv/put", { key = "a" }, at))
    assert.equal("etcdserver: request timed out", c:await(direct).json.message)
  end)

  it("says `no leader` while it is cut off, and ends only the watches with the header hasleader", function()
    c:put("a", "1")
    local patient <const> = c:watch({ key = "a", progress_notify = true }, at)
    local strict <const> =
      c:watch({ key = "a" }, { node = c.follower, headers = { ["Grpc-Metadata-hasleader"] = "true" } })
    sim_worlds.isolate(c.world, c.follower)
    local failure <const> = strict:read(6000)[1].error
    assert.same({ 14, "etcdserver: no leader", "ended" }, { failure.grpc_code, failure.message, strict.state })
    for _, path in ipairs { "kv/put", "kv/range" } do
      assert.equal("14 etcdserver: no leader", c:try(path, { key = "a" }, at))
    end
    assert.matches("^14 the state of this node may be old", (c:try("watch", {}, at)))
    assert.equal("a=1", c:list({ key = "a", serializable = true }, at))
    assert.same({ 503, 200 },
      { c:ask("GET /health", nil, at).status, c:ask("GET /health?serializable=true", nil, at).status })
    c:put("a", "2")
    assert.same({}, patient:read(1000))
    c.world:heal()
    assert.equal("a=2", patient:events(2000))
  end)

  it("ends its watches with an error when it stops", function()
    local watch <const> = c:watch({ key = "a" }, at)
    c.world:stop(c.follower)
    assert.equal("etcdserver: server stopped", watch:read()[1].error.message)
    assert.is_true(c.world:run(3000, function() return c.world:state(c.follower) == "down" end))
  end)

  it("counts calls by route and status, whichever path they have used", function()
    c:get("a", at)
    c:ask("POST /v3beta/kv/range", '{"key":"YQ=="}', at)
    c:try("kv/range", { key = "a", revision = 999 }, at)
    c:try("kv/put", { key = "a", lease = 999 }, at)
    local metrics <const> = c:ask("GET /metrics", nil, at).body
    assert.matches('route="/v3/kv/range"[^\n]*"200"[^\n]* 2\n', metrics)
    assert.matches('route="/v3/kv/range"[^\n]*"400"[^\n]* 1\n', metrics)
    assert.matches('route="/v3/kv/put"[^\n]*"404"[^\n]* 1\n', metrics)
  end)
end)

describe("during an upgrade, etcd's API", function()
  it("serves reads and watches under an old leader, and writes when the last member is new", function()
    local c <close>, watch = etcd.cluster { nodes = 3, command_level = 6 }, nil
    local at <const> = { node = c.follower }
    for _ = 1, 3 do c:ask("PUT /kv/a?raw", "1") end
    for _, node in ipairs { c.follower, 6 - c.leader - c.follower, c.leader } do
      assert.matches("^12 .*upgrade", (c:try("kv/put", { key = "a" }, at)))
      assert.matches("^12 .*upgrade", (c:try("kv/compaction", { revision = 1 }, at)))
      assert.equal("a=1", c:list(nil, at))
      c.world:kill(node)
      assert(c.world:restart(node))
      c:run(2000)
      watch = watch or c:watch({ key = "a", prev_kv = true }, at)
    end
    c:put("a", "2", at)
    assert.equal("a=2(1)", watch:events())
    for node = 1, 3 do assert.equal(3, c:get("a", { node = node }).version) end
  end)
end)
