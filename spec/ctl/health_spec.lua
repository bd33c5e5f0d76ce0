-- Tests kvctl health.
local certificates = require "spec.support.certificates"
local client = require "kvserver.client"
local closed_port = require "spec.support.closed_port"
local directory = require "spec.support.directory"
local fake_server = require "spec.io.fake_server"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local server = require "kvserver.server"
local steady_cluster = require "spec.support.steady_cluster"
local task = require "kvserver.task"
local uv = require "luv"

-- Returns the exit code, and for each row its id and "ready" or the reason.
local function health(how, ...)
  local result <const>, rows <const> = kvctl.run(how, "health", "-o", "json", ...), {}
  for i, row in ipairs(json.decode(result.stdout) or {}) do
    rows[i] = ("%s %s"):format(row.id or "?", row.ready and "ready" or row.reason)
  end
  return { result.code, table.concat(rows, ", ") }, result.stderr
end

describe("kvctl health", function()
  it("reaches a single member at its endpoint, although a removed node has listed it first", function()
    local members <const>, has_listed = { { id = "n1", address = closed_port.ADDRESS } }, false
    local function node(id)
      local body <const> = json.encode { ok = true, id = id, leader_id = "n1", members = members }
      return fake_server.start(function(connection, input)
        local is_listing <const> = input:match ".*GET (%S+)" == "/cluster"
        local is_early <const> = is_listing and id == "n1" and not has_listed
        has_listed = has_listed or is_listing
        if is_early then return connection:close() end -- kvctl retries after a pause
        connection:write(("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s"):format(#body, body))
      end)
    end
    local removed <close> = node "n2"
    local member <close> = node "n1"
    local endpoints <const> = ("127.0.0.1:%d,127.0.0.1:%d"):format(removed.port, member.port)
    assert.same({ 0, "n1 ready" }, (health { endpoints = endpoints }))
  end)

  it("asks every member, and exits with 1 if one is down, or another node has its address", function()
    local home <close> = directory.new()
    local c <close> = steady_cluster { size = 3, data = home.path }
    assert.same({ 0, "n1 ready, n2 ready, n3 ready" }, (health { endpoints = c.addresses.n1 }))
    c:kill "n3"
    assert.same({ { 1, "n1 ready, n2 ready, n3 no_response" }, "kvctl: health: not ready: n3 (no_response)\n" },
      { health { endpoints = c.addresses.n3 .. "," .. c.addresses.n1 } })
    assert.equal(("kvctl: health: not ready: n3 (no_response); n2 is ready; to ask only this node, use --node %s\n")
      :format(c.addresses.n2), select(2, health { endpoints = c.addresses.n2 }))
    local url <const> = "http://" .. c.addresses.n2
    assert.matches("use --node " .. url .. "\n", select(2, health { endpoints = url }), 1, true)
    assert.same({ 0, "n2 ready" }, (health({ endpoints = c.addresses.n1 }, "--node", c.addresses.n2)))
    assert.same({ 3, "? no_response" }, (health({ endpoints = c.addresses.n1 }, "--node", c.addresses.n3)))

    local other <close> = assert(server.start { id = "x", listen = c.addresses.n3 })
    local http <close> = client.connect(c.addresses.n3, { timeout_ms = 60000, retry_ms = 60000 })
    assert(http:put("a", "1").ok and not other:status().not_ready)
    assert.same({ 1, "n1 ready, n2 ready, n3 other_node" }, (health { endpoints = c.addresses.n1 }))
  end)

  it("names an endpoint whose node is not a member, but not another name of a member #long", function()
    local member <close> = assert(server.start { listen = "127.0.0.1:0" })
    local stranger <close> = kvctl.node_without_leader()
    local proxy <close> = kvctl.proxy(member:port())
    local endpoints <const> = ("127.0.0.1:%d,%s"):format(member:port(), proxy.address)
    assert.equal(0, kvctl.run({ endpoints = endpoints }, "put", "a", "1").code)
    assert.same({ { 0, "n1 ready" }, "" }, { health { endpoints = endpoints } })
    assert.same({ { 0, "n1 ready" }, ("kvctl: health: n1 (%s) runs, but is not a member of this cluster; for the "
      .. "reason, run kvctl health --node %s\n"):format(stranger.address, stranger.address) },
      { health { endpoints = endpoints .. "," .. stranger.address } })
    local url <const> = "http://" .. stranger.address
    assert.matches("--node " .. url .. "\n", select(2, health { endpoints = endpoints .. "," .. url }), 1, true)
  end)

  it("names a removed node that still runs, also if it is the only endpoint #long", function()
    local home <close> = directory.new()
    local c <close> = steady_cluster { size = 3, data = home.path }
    local http <close> = client.connect(c.addresses.n1, { timeout_ms = 60000, retry_ms = 60000 })
    assert(http:remove_member("n3").ok)
    local warning <const> = ("n3 (%s) runs, but is not a member"):format(c.addresses.n3)
    assert.matches(warning, select(2, health { endpoints = c.addresses.n1 .. "," .. c.addresses.n3 }), 1, true)
    assert(task.wait_until(function()
      return select(2, health { endpoints = c.addresses.n3 }):find(warning, 1, true)
    end, 20000))
  end)

  it("does not name a member that waits for its cluster with an empty directory #long", function()
    local home <close> = directory.new()
    local c <close> = steady_cluster { size = 3, data = home.path }
    c:kill "n3"
    local peers <const> = { n3 = c.addresses.n3, absent = closed_port.ADDRESS }
    local _ <close> = assert(server.start { id = "n3", listen = peers.n3, peers = peers })
    local outcome <const>, message <const> = health { endpoints = c.addresses.n1 .. "," .. c.addresses.n3 }
    assert.equal(1, outcome[1])
    assert.not_matches("is not a member", message)
  end)

  it("exits with 1 and names the endpoints if they belong to different clusters #long", function()
    local a <close> = assert(server.start { listen = "127.0.0.1:0" })
    local other <close> = assert(server.start { id = "x", listen = "127.0.0.1:0" })
    local b <const> = "127.0.0.1:" .. other:port()
    for _, port in ipairs { a:port(), other:port() } do
      assert.equal(0, kvctl.run({ endpoints = "127.0.0.1:" .. port }, "put", "a", "1").code)
    end
    local outcome <const>, message <const> = health { endpoints = ("127.0.0.1:%d,%s"):format(a:port(), b) }
    assert.equal(1, outcome[1])
    assert.matches(("different clusters: %s has 127.0.0.1:%d; %s has %s"):format(a:members().cluster, a:port(),
      other:members().cluster, b), message, 1, true)
  end)

  it("exits with 0 for a full store, and names the member and its limit", function()
    local node <close> = assert(server.start { listen = "127.0.0.1:0", max_data_bytes = 100000 })
    local how <const> = { endpoints = "127.0.0.1:" .. node:port() }
    local limit <const> = "the quota of n1, which allows 100000"
    assert.equal(0, kvctl.run(how, "put", "a", ("x"):rep(90000)).code)
    local http <close> = client.connect(how.endpoints, { timeout_ms = 60000, retry_ms = 0 })
    assert.matches(limit, http:put("b", ("x"):rep(20000)).err_msg)
    local result <const> = kvctl.run(how, "health")
    assert.equal(0, result.code)
    assert.matches("the store is full; the limit is " .. limit, result.stdout)
  end)

  it("exits with 3 if no node responds in time, or none has a leader", function()
    local silent <const> = uv.new_tcp()
    finally(function() silent:close() end)
    assert(silent:bind("127.0.0.1", 0) and silent:listen(8, function() end))
    assert.same({ 3, "? no_response" },
      (health { endpoints = "127.0.0.1:" .. silent:getsockname().port, timeout = "100ms" }))
    local lonely <close> = kvctl.node_without_leader()
    local outcome <const> = health { endpoints = lonely.address }
    assert.equal(3, outcome[1])
    assert.matches("founding", outcome[2])
  end)

  -- Runs kvctl health on fake members. Each has the `offset` of its clock in seconds, unless it sends no Date.
  local function health_of_clocks(...)
    local members <const>, fakes <const>, now <const> = {}, {}, os.time()
    finally(function() for _, fake in ipairs(fakes) do fake:__close() end end)
    for i, member in ipairs { ... } do
      local date <const> = member.offset and os.date("!Date: %a, %d %b %Y %H:%M:%S GMT\r\n", now + member.offset) or ""
      fakes[i] = fake_server.start(function(connection)
        local body <const> = json.encode { ok = true, id = "n" .. i, leader_id = "n1", members = members }
        connection:write(("HTTP/1.1 200 OK\r\n%sContent-Length: %d\r\n\r\n%s"):format(date, #body, body))
      end)
      members[i] = { id = "n" .. i, address = "127.0.0.1:" .. fakes[i].port }
    end
    return health { endpoints = members[1].address }
  end

  it("warns if the clocks of the members differ by over a minute, and keeps its exit code", function()
    local outcome <const>, message <const> = health_of_clocks({ offset = 0 }, {}, { offset = -7200 }, { offset = 5 })
    assert.same({ 0, "n1 ready, n2 ready, n3 ready, n4 ready" }, outcome)
    assert.matches("^kvctl: health: the clock of n4 is at least 7%d%d%d s ahead of that of n3; [^\n]*tokens[^\n]*\n$",
      message)
  end)

  it("does not warn of a clock that only differs from its own, or of a member without Date #long", function()
    assert.same({ { 0, "n1 ready, n2 ready, n3 ready" }, "" },
      { health_of_clocks({ offset = 7200 }, {}, { offset = 7260 }) })
  end)

  it("uses TLS, and needs a token only to find the members", function()
    local pki <close> = certificates.new { "n1" }
    local node <close> = assert(server.start(pki:options("n1", { listen = "127.0.0.1:0", tokens = true })))
    local address <const>, ca <const> = "127.0.0.1:" .. node:port(), pki:options("n1", {}).tls_ca
    local http <close> = client.connect(address,
      { ca = ca, token = node:console_secret(), timeout_ms = 60000, retry_ms = 60000 })
    local secret <const> = http:create_token({ id = "monitor", grants = { a = "r" } }).secret
    assert.same({ 0, "n1 ready" }, (health({ endpoints = address, token = secret }, "--ca", ca)))
    assert.same({ 0, "n1 ready" }, (health({ endpoints = address }, "--ca", ca, "--node", address)))
    local outcome <const>, message = health({ endpoints = address }, "--ca", ca)
    assert.same({ 1, "n1 ready" }, outcome)
    assert.matches("or ask a single node with --node " .. address, message, 1, true)
    assert.same({ 1, "" }, (health({ endpoints = address, token = "wrong" }, "--ca", ca)))
  end)

  it("checks the endpoints for lack of a token only if they are the leader and another node", function()
    local function node(id, role)
      return fake_server.start(function(connection, input)
        local is_refused <const> = input:match ".*GET (%S+)" == "/cluster"
        local body <const> = json.encode(is_refused and { ok = false, err_code = "unauthorized", err_msg = "no token" }
          or { ok = true, id = id, role = role })
        connection:write(("HTTP/1.1 %s\r\nContent-Length: %d\r\n\r\n%s")
          :format(is_refused and "401 Unauthorized" or "200 OK", #body, body))
      end)
    end
    local n1 <close> = node("n1", "leader")
    local alias <close> = node("n1", "leader")
    local n2 <close> = node("n2", "follower")
    local n3 <close> = node("n3", "follower")
    local function at(a, b) return { endpoints = ("127.0.0.1:%d,127.0.0.1:%d"):format(a.port, b.port) } end
    local outcome, message = health(at(n2, n1))
    assert.same({ 0, "n2 ready, n1 ready" }, outcome)
    assert.matches("only the endpoints are asked", message)
    outcome, message = health(at(n2, n3))
    assert.same({ 1, "n2 ready, n3 ready" }, outcome)
    assert.matches("set KVSERVER_TOKEN, name the leader .* %-%-node", message)
    assert.same({ 1, "n1 ready, n1 ready" }, (health(at(n1, alias))))
  end)
end)
