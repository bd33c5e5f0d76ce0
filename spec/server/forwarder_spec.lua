-- Tests --forward-writes: a follower forwards writes to the leader.
local certificates = require "spec.support.certificates"
local client = require "kvserver.client"
local http = require "spec.support.http"
local nodes = require "spec.support.nodes"
local own_host = require("kvserver.cluster").own_host
local task = require "kvserver.task"
local wait_until = require "spec.support.wait_until"

local RAW <const> = "Content-Type: application/octet-stream"

describe("a follower that forwards writes", function()
  local c, leader, follower

  setup(function()
    c = nodes.cluster { forward_writes = true, request_timeout_ms = 60000 }
  end)
  before_each(function()
    local others
    leader, others = c:wait_leader()
    follower = others[1]
  end)
  teardown(function() c:__close() end)

  it("returns the status, headers and body of the leader's response", function()
    for _, row in ipairs {
      { 200, "PUT /kv/k", '{"value":"1"}' }, { 409, "POST /kv/cas", '{"key":"k","expected":"2","value":"1"}' },
      { 200, "POST /kv/mput", '{"entries":[{"key":"k","value":"1"}]}' }, { 200, "POST /kv/mdelete", '{"keys":["k"]}' },
      { 200, "POST /txn", '{"then":[{"put":"k","value":"1"}]}' }, { 200, "DELETE /kv/k" }, { 400, "PUT /kv/k", "{}" },
      { 200, "POST /leases", '{"ttl_ms":60000}' }, { 404, "DELETE /cluster/members/n9" },
    } do
      local response <const> = c:ask(follower, row[2], row[3])
      assert.equal(row[1], response.status, row[2])
      assert.equal("application/json", response.headers["content-type"])
      assert.equal(row[1] == 200, response.body:find '^{"ok":true' ~= nil)
    end
    local index <const> = c:ask(follower, "PUT /kv/a%2Fb?mode=sync", '{"value":"1"}').headers["x-raft-index"]
    local found <const> = c:ask(leader, "GET /kv/a%2Fb")
    assert.equal(('"%s"'):format(index), found.headers.etag)
  end)

  it("forwards conditional headers, X-Client-Id and X-Seq", function()
    local headers <const> = { RAW, "X-Client-Id: forwarded", "X-Seq: 1", "If-None-Match: *" }
    assert.equal(200, c:ask(follower, "PUT /kv/once", "1", headers).status)
    assert.equal("same", c:ask(follower, "PUT /kv/once", "1", headers).headers["x-replay"])
    assert.equal(412, c:ask(follower, "PUT /kv/once", "1", { RAW, "If-None-Match: *" }).status)
  end)

  it("does not forward headers that apply only to the client's connection", function()
    local response <const> = c:ask(follower, "PUT /kv/own", "1",
      { RAW, "Connection: keep-alive, If-Match", "If-Match: *", "Origin: http://kv" })
    assert.equal(200, response.status)
  end)

  it("forwards a chunked body, and a body that the client sends only after 100 Continue", function()
    local connection <close> = c:connect(follower)
    connection:send("PUT /kv/chunks HTTP/1.1\r\nHost: kv\r\nTransfer-Encoding: chunked\r\n" .. RAW .. "\r\n\r\n")
    connection:send "3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n"
    assert.equal(200, connection:receive().status)
    connection:send("PUT /kv/later HTTP/1.1\r\nHost: kv\r\nExpect: 100-continue\r\nContent-Length: 2\r\n" .. RAW
      .. "\r\n\r\n")
    assert.equal(100, connection:receive_head().status)
    connection:send "fg"
    assert.equal(200, connection:receive().status)
    local values <const> = c:ask(leader, "POST /kv/mget", '{"keys":["chunks","later"]}').body
    assert.matches('{"chunks":"abcde","later":"fg"}', values, 1, true)
  end)

  it("forwards bodies up to --max-body-bytes", function()
    local entries <const> = {}
    for i = 1, 8 do entries[i] = ('{"key":"large%d","value":"%s"}'):format(i, ("x"):rep(1000000)) end
    local body <const> = ('{"entries":[%s]}'):format(table.concat(entries, ","))
    assert.equal(200, c:ask(follower, "POST /kv/mput", body).status)
  end)

  it("keeps the writes from one connection in order", function()
    local connection <close> = c:connect(follower)
    local requests = {}
    for i = 1, 60 do requests[i] = http.request("PUT /kv/order", tostring(i), { RAW }) end
    connection:send(table.concat(requests) .. http.request "GET /kv/order")
    for _ = 1, 60 do assert.equal(200, connection:receive().status) end
    assert.matches('"value":"60"', connection:receive().body)
  end)

  it("refuses a request whose headers are too large for the leader, and still forwards other requests", function()
    local many <const>, large = { RAW }, { RAW, "X-Large: " .. ("x"):rep(32500) }
    for i = 2, 97 do many[i] = "X-Header: " .. i end
    for _, headers in ipairs { many, large } do
      local response <const> = c:ask(follower, "PUT /kv/k", "1", headers)
      assert.equal(431, response.status)
      assert.matches("too large to be forwarded; send the request to the leader", response.body)
    end
    many[97] = nil
    assert.equal(200, c:ask(follower, "PUT /kv/k", "1", many).status)
  end)

  it("forwards the requests of many clients at the same time", function()
    local tasks = {}
    for i = 1, 100 do
      tasks[i] = task.spawn(function() return c:ask(follower, "PUT /kv/many" .. i, '{"value":"1"}').status end)
    end
    for i = 1, 100 do assert.equal(200, tasks[i]:join()) end
  end)

  it("redirects a write with ?forward=false, and refuses values other than true and false", function()
    local response <const> = c:ask(follower, "PUT /kv/k?forward=false", '{"value":"1"}')
    assert.equal(307, response.status)
    for _, id in ipairs { follower, leader } do
      assert.equal(400, c:ask(id, "PUT /kv/k?forward=maybe", '{"value":"1"}').status)
      assert.equal(400, c:ask(id, "GET /ops/n1-5f0c3a9be27d4816-1?forward=maybe").status)
    end
  end)

  it("forwards a request for an asynchronous result to the node that has the result", function()
    local location <const> = c:ask(follower, "PUT /kv/async?mode=async", '{"value":"1"}').headers.location
    wait_until(function()
      local response <const> = c:ask(follower, "GET " .. location)
      assert.equal(200, response.status)
      return response.body:find('"result":{"ok":true}', 1, true)
    end)
  end)
end)

describe("a follower that forwards writes to a leader with --tokens", function()
  local c, secret

  setup(function() -- n2 checks tokens, n3 does not
    c = nodes.cluster({ forward_writes = true, fixed_leader = "n1" },
      { n1 = { tokens = true }, n2 = { tokens = true } })
    c:wait_leader()
    secret = c:client("n1", { token = c.servers.n1:console_secret() }):create_token({ id = "a", admin = true }).secret
    c:wait_applied("n2", c.servers.n1:status().last_applied)
  end)
  teardown(function() c:__close() end)

  it("forwards the token even if the Connection header lists the token's header", function()
    for _, headers in ipairs {
      { RAW, "Connection: X-Token", "X-Token: " .. secret },
      { RAW, "Connection: Authorization", "Authorization: Bearer " .. secret, "X-Token: other" },
    } do
      assert.equal(200, c:ask("n2", "PUT /kv/k", "1", headers).status, headers[2])
    end
  end)

  it("loses no other write when the leader refuses the token of a large write", function()
    local connection <close> = c:connect "n3"
    connection:send(http.request("PUT /kv/k", ("x"):rep(20000), { RAW, "X-Token: unknown" })
      .. http.request("PUT /kv/k", "1", { RAW, "X-Token: " .. secret }))
    assert.equal(401, connection:receive().status)
    assert.equal(200, connection:receive().status)
  end)
end)

describe("a follower", function()
  it("forwards a write with ?forward=true even without --forward-writes", function()
    local c <close> = nodes.cluster()
    local _, others <const> = c:wait_leader()
    assert.equal(200, c:ask(others[1], "PUT /kv/k?forward=true", '{"value":"1"}').status)
  end)

  it("gives each of its clients a separate share of the leader's cache of asynchronous results", function()
    local c <close> = nodes.cluster { forward_writes = true, fixed_leader = "n1", async_ops_max = 90 }
    c:wait_leader()
    local function write(from)
      local connection <close> = http.connect_from(from, c.servers.n2:port(), c.host)
      connection:send(http.request "DELETE /kv/k?mode=async")
      return connection:receive().status
    end
    local status
    repeat status = write "127.0.0.2" until status ~= 202
    assert.equal(429, status)
    assert.is_true(write "127.0.0.3" == 202 or write "127.0.0.4" == 202) -- two addresses can have the same hash
  end)

  it("forwards the writes of a client while another client pipelines many writes", function()
    local c <close> = nodes.cluster { forward_writes = true, fixed_leader = "n1", request_timeout_ms = 60000 }
    c:wait_leader()
    local connections <const> = {}
    for i = 1, 40 do connections[i] = c:connect "n2" end -- n2 has fewer than 40 connections to the leader
    for _, connection in ipairs(connections) do connection:send(http.request("DELETE /kv/k"):rep(40)) end
    assert.equal(200, c:ask("n2", "DELETE /kv/k").status)
    for _, connection in ipairs(connections) do
      for _ = 1, 40 do assert.equal(200, connection:receive().status) end
    end
  end)

  it("forwards writes over TLS", function()
    local pki <close> = certificates.new { "n1", "n2", "n3" }
    local own <const> = {}
    for _, id in ipairs { "n1", "n2", "n3" } do own[id] = pki:options(id, { tls_required = id == "n1" }) end
    local c <close> = nodes.cluster({ forward_writes = true, fixed_leader = "n1" }, own)
    c:wait_leader()
    assert.equal(200, c:ask("n2", "PUT /kv/k", '{"value":"1"}').status)
  end)

  it("lists the members with the scheme of the client whose read a member has passed on", function()
    local c <close> = nodes.cluster { fixed_leader = "n1" }
    c:wait_leader()
    local function scheme(headers)
      return c:ask("n1", "POST /v3/cluster/member/list", '{"linearizable":true}', headers).body:match "(%a+)://"
    end
    assert.equal("https", scheme { "X-Forwarded-By-Member: n2", "X-Client-Scheme: https" })
    assert.equal("http", scheme { "X-Client-Scheme: https" })
  end)

  it("gives a forwarded write only the rights of its token, not the rights of a cluster member", function()
    local host <const> = own_host()
    local pki <close> = certificates.new({ "n1", "n2", "n3" }, host)
    local own <const> = {}
    for _, id in ipairs { "n1", "n2", "n3" } do own[id] = pki:options(id, { tls_required = true, tokens = true }) end
    local c <close> = nodes.cluster({ forward_writes = true, fixed_leader = "n1" }, own, host)
    c:wait_leader()
    local ca <const> = pki:path "ca.pem"
    local console <close> = client.connect("https://" .. c.peers.n1,
      { ca = ca, token = c.servers.n1:console_secret() })
    local function put(grants)
      local token <const> = console:create_token { id = "t" .. grants, grants = { ["app/"] = grants } }
      c:wait_applied("n2", c.servers.n1:status().last_applied)
      local follower <close> = client.connect("https://" .. c.peers.n2, { ca = ca, token = token.secret })
      return follower:put("app/" .. grants, "1")
    end
    assert.is_true(put("rw").ok)
    assert.equal("forbidden", put("r").err_code)
    assert.equal("not_found", console:get("app/r").err_code)
  end)

  it("reports an unknown outcome if the leader fails after it has received the write", function()
    local c <close> = nodes.cluster { enable_faults = true, forward_writes = true }
    local leader <const>, others = c:wait_leader()
    for _, id in ipairs(others) do c.servers[leader]:fault_link(id, { delay_ms = 10000 }) end
    local last_index <const> = c.servers[leader]:status().last_index
    local writing <const> = task.spawn(function() return c:ask(others[1], "PUT /kv/k", '{"value":"1"}') end)
    wait_until(function() return c.servers[leader]:status().last_index > last_index end)
    c:crash(leader)
    local response <const> = writing:join()
    assert.equal(504, response.status)
    assert.matches('"err_code":"timeout".*only a retry with the same client_id and seq is safe', response.body)
  end)

  it("reports `nothing was done` when the leader is unreachable", function()
    local c <close> = nodes.cluster({ forward_writes = true, fixed_leader = "n1" })
    c:wait_leader()
    c:crash "n1"
    local response <const> = c:ask("n2", "PUT /kv/k", '{"value":"1"}')
    assert.equal(503, response.status)
    assert.matches('"err_code":"no_leader".*nothing was done', response.body)
    assert.equal("1", response.headers["retry-after"])
  end)
end)

describe("a follower whose leader changes", function()
  it("closes the connections that have carried its writes to the former leader", function()
    local c <close> = nodes.cluster { forward_writes = true, request_timeout_ms = 60000, idle_timeout_ms = 3600000 }
    local former <const>, others <const> = c:wait_leader()
    local function connections()
      return tonumber(c:ask(former, "GET /metrics").body:match "\nkvserver_http_connections (%d+)")
    end
    -- The follower opens a link only while the others are busy, and one address gets a random half of the links.
    local port <const> = c.servers[others[1]]:port()
    wait_until(function()
      local writers <const> = {}
      for i = 1, 200 do writers[i] = http.connect_from("127.0.0." .. 2 + i % 16, port, c.host) end
      for _, writer in ipairs(writers) do writer:send(http.request("PUT /kv/k", "v", { RAW })) end
      for _, writer in ipairs(writers) do
        assert.equal(200, writer:receive().status)
        writer.socket:close()
      end
      return connections() > 12
    end)
    assert.equal(200, c:ask(former, "POST /cluster/leader", ('{"id":"%s"}'):format(others[2])).status)
    wait_until(function() return c:leader() == others[2] end)
    assert.equal(200, c:ask(others[1], "PUT /kv/k", '{"value":"1"}').status)
    assert.is_true(task.wait_until(function() return connections() <= 8 end, 10000))
  end)
end)
