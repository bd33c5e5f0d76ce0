-- Tests what a node answers while its state may be old (httpapi/access/trust.h).
local closed_port = require "spec.support.closed_port"
local fake_node = require "native.fake_node"
local http = require "spec.support.http"
local nodes = require "spec.support.nodes"
local operations = require "spec.support.operations"
local routes = require "native.routes"
local task = require "kvserver.task"
local wait_until = require "spec.support.wait_until"

local UNKNOWN <const> = "X-Token: " .. ("x"):rep(43)
local VALUE <const> = '{"value":"1"}'
local OLD <const> = { 503, "no_leader" }

local function outcome(response) return { response.status, response.body:match '"err_code":"(.-)"' } end
local function token_in(response) return { "X-Token: " .. assert(response.body:match '"secret":"(.-)"') } end

describe("a node whose state may be old", function()
  local node, fake, console, token

  -- The real Raft node creates a token, and then the fake node takes its place.
  before_each(function()
    node, fake = http.node { tokens = true }, fake_node.create()
    console = { "X-Token: " .. node.server:console_secret() }
    token = token_in(node:ask("POST /tokens", '{"id":"ops","admin":true}', console))
    fake:attach(node.server)
  end)
  after_each(function() node:__close() end)

  local function start(line, body, headers)
    local connection <const> = node:connect()
    connection:send(http.request(line, body, headers))
    wait_until(function() return #fake:held_reads() == 1 end)
    return connection
  end

  it("answers no request that needs a token, whether it knows the token or not", function()
    fake:refuse "no_leader"
    fake:refuse_reads "no_leader"
    wait_until(function() return node:ask("GET /status", nil, token).status == 503 end)
    local open <const> = { healthz = true, livez = true, readyz = true, ui = true, openapi = true }
    local bodies <const> = { ["POST /kv/mget"] = '{"keys":["a"]}' }
    for row, sample in operations.each() do
      if sample.request and row.rights ~= "admin" then
        local line <const>, body <const> = table.unpack(sample.request)
        bodies[line:gsub("/k$", "/{key}")] = body and body:gsub("LEASE", 1)
      end
    end
    for _, route in ipairs(routes.list(node.server, "native")) do
      if not open[route:match "/(%a+)"] and route ~= "GET /" then
        local line <const> = route:gsub("{.-}", "1") .. "?read=stale" .. (route:find " /kv$" and "&prefix=a" or "")
        for _, headers in ipairs { token, { UNKNOWN } } do
          assert.same(OLD, outcome(node:ask(line, bodies[route], headers)), route)
        end
      end
    end
  end)

  it("accepts an asynchronous write with a token only after it has confirmed its state", function()
    fake:refuse_reads "no_leader"
    wait_until(function() return node:ask("GET /status", nil, token).status == 503 end)
    assert.same(OLD, outcome(node:ask("PUT /kv/a?mode=async", VALUE, token)))
    assert.same({}, fake:held())
    fake:refuse_reads()
    assert.equal(202, node:ask("PUT /kv/a?mode=async", VALUE, token).status)
  end)

  it("still serves the console and health checks, and refuses requests without a secret", function()
    fake:hold_reads(true)
    assert.equal(200, node:ask("GET /status", nil, console).status)
    assert.equal(200, node:ask("GET /metrics", nil, console).status)
    assert.equal(200, node:ask("GET /livez", nil, { UNKNOWN }).status)
    assert.equal(401, node:ask("GET /status").status)
    assert.equal(401, node:ask("GET /status", nil, { "X-Token: short" }).status)
  end)

  it("refuses an unknown token only after it has confirmed its state, and keeps the order of requests", function()
    fake:hold_reads(true)
    local connection <close> = start("GET /status", nil, { UNKNOWN })
    connection:send(http.request "GET /livez")
    fake:complete_read(1, "ok")
    assert.same({ 401, 200 }, { connection:receive().status, connection:receive().status })
  end)

  it("answers 503 if the confirmation times out, or when the node stops following the log", function()
    fake:hold_reads(true)
    local late <close> = start("GET /status", nil, { UNKNOWN })
    fake:complete_read(1, "timeout")
    assert.same(OLD, outcome(late:receive()))
    local cut <close> = start("GET /status", nil, { UNKNOWN })
    fake:set_freshness("no_leader", true)
    assert.same(OLD, outcome(cut:receive()))
    assert.same(OLD, outcome(node:ask("GET /watch?key=a", nil, console)))
    assert.same({}, fake:held_reads())
  end)

  it("cancels the confirmation of a held request when it stops", function()
    fake:hold_reads(true)
    local _ <close> = start("GET /status", nil, { UNKNOWN })
    node.server:close()
    assert.same({}, fake:held_reads())
  end)

  it("confirms its state before it answers 404 or 409 to a change of tokens or members", function()
    fake:refuse_reads "no_leader"
    for _, request in ipairs { { "DELETE /tokens/new" }, { "POST /tokens/new/rotate" },
      { "POST /tokens", '{"id":"ops","admin":true}' }, { "DELETE /cluster/members/n9" } } do
      assert.same(OLD, outcome(node:ask(request[1], request[2], console)))
    end
    fake:refuse_reads()
    assert.same({ 404, "not_found" }, outcome(node:ask("DELETE /tokens/new", nil, console)))
  end)

  it("sends a stale backup without a leader, and marks it, unless its state is known to be short", function()
    assert.is_nil(node:ask("GET /backup?read=stale", nil, console).headers["x-stale"])
    assert.is_nil(node:ask("GET /backup", nil, console).headers["x-stale"])
    fake:set_freshness("no_leader", true)
    local backup <const> = node:ask("GET /backup?read=stale", nil, console)
    assert.same({ 200, "true" }, { backup.status, backup.headers["x-stale"] })
    assert.same({ 404, "lease_not_found" }, outcome(node:ask("GET /leases/9?read=stale", nil, console)))
    fake:set_freshness("no_leader", false)
    for _, path in ipairs { "/backup", "/tokens", "/leases/9" } do
      assert.same(OLD, outcome(node:ask("GET " .. path .. "?read=stale", nil, console)))
    end
    assert.same({ 404, "not_found" }, outcome(node:ask("GET /kv/a?read=stale", nil, console)))
  end)
end)

describe("with --read-policy stale, a node without a leader", function()
  it("sends a backup only if the request asks for a stale one", function()
    local node <close> = http.node({ read_policy = "stale" }, fake_node.create())
    node.fake:set_freshness("no_leader", true)
    assert.same(OLD, outcome(node:ask "GET /backup"))
    assert.equal(200, node:ask("GET /backup?read=stale").status)
  end)
end)

describe("a leader that has no room for further reads", function()
  it("still reports the end of a secret only when no other member can accept it", function()
    local peers <const> = { n1 = "127.0.0.1:7001", n2 = closed_port.ADDRESS }
    local node <close> = http.node({ tokens = true, peers = peers }, fake_node.create())
    local connection <close> = node:connect()
    connection:send(http.request("POST /tokens", '{"id":"ops","admin":true,"remove_others":true}',
      { "X-Token: " .. node.server:console_secret() }))
    wait_until(function() return #node.fake:held() == 1 end)
    node.fake:refuse_reads "overloaded"
    local applied_ms <const> = task.now_ms()
    node.fake:complete(1, "ok", { index = 7, ok = true })
    assert.equal(200, connection:receive().status)
    assert.is_true(task.now_ms() - applied_ms >= 250) -- TRUST_TOKENS_MS
  end)
end)

describe("a write that follows the removal of its token in the log", function()
  local function start()
    local node <const> = http.node { tokens = true }
    local console <const> = { "X-Token: " .. node.server:console_secret() }
    return node, token_in(node:ask("POST /tokens", '{"id":"app","admin":true}', console)), console
  end

  it("is refused, even if the removal was not applied when the write arrived", function()
    local node <close>, token, console = start()
    local connection <close> = node:connect()
    connection:send(http.request("DELETE /tokens/app", nil, console) .. http.request("PUT /kv/a", VALUE, token))
    assert.same({ 200, 401 }, { connection:receive().status, connection:receive().status })
    assert.equal(404, node:ask("GET /kv/a", nil, console).status)
  end)

  it("is not proposed if the removal enters the log while a large body is decoded", function()
    local node <close>, token = start()
    local fake <const> = fake_node.create()
    fake:attach(node.server)
    fake:hold_reads(true)
    fake:set_freshness("ok", true, 8)
    local connection <close> = http.connect_from("127.0.0.1", node.server:port())
    connection:send(http.request("PUT /kv/a", ('{"value":"1","read":[%s0]}'):format(("0,"):rep(3000000)), token))
    wait_until(function() return #fake:held_reads() == 1 end) -- the whole body has arrived
    fake:set_freshness("ok", true)
    fake:complete_read(1, "ok", 8)
    task.yield() -- the node begins to decode the body, which takes many turns
    task.yield()
    fake:set_freshness("ok", true, 9)
    wait_until(function() return #fake:held_reads() + #fake:held() > 0 end)
    assert.same({}, fake:held())
  end)
end)

describe("in a cluster, a follower", function()
  local c, leader, follower, console

  before_each(function()
    c = nodes.cluster { tokens = true, enable_faults = true, request_timeout_ms = 60000, election_ms = "1000-2000" }
    local followers
    leader, followers = c:wait_leader()
    follower, console = followers[1], { "X-Token: " .. c.servers[leader]:console_secret() }
  end)
  after_each(function() c:__close() end)

  local function create() return token_in(c:ask(leader, "POST /tokens", '{"id":"app","admin":true}', console)) end

  -- Sends a request while the leader's messages to the follower are held back, and then releases them.
  local function ask_before_release(bytes)
    local connection <close> = c:connect(follower)
    connection:start(bytes)
    c.servers[leader]:fault_release(follower)
    return connection:receive().status
  end

  it("accepts a token that it has not received yet", function()
    c.servers[leader]:fault_hold(follower)
    assert.equal(404, ask_before_release(http.request("GET /kv/a?read=stale", nil, create())))
  end)

  it("asks for a retry if it has left a large body unread because of a new token", function()
    c.servers[leader]:fault_hold(follower)
    local headers <const> = { create()[1], "Content-Length: 1000000", "Expect: 100-continue" }
    assert.equal(503, ask_before_release(http.request("POST /kv/mget", nil, headers)))
  end)

  it("refuses a token once the leader has reported its removal", function()
    local token <const> = create()
    assert.equal(404, c:ask(follower, "GET /kv/a?read=stale", nil, token).status)
    c.servers[leader]:fault_hold(follower)
    assert.equal(200, c:ask(leader, "DELETE /tokens/app", nil, console).status)
    assert.equal(401, ask_before_release(http.request("GET /kv/a?read=stale", nil, token)))
  end)
end)
