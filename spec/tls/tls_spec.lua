-- Tests TLS for clients and between members.
local certificates = require "spec.support.certificates"
local child = require "spec.support.child"
local client = require "kvserver.client"
local closed_port = require "spec.support.closed_port"
local http = require "spec.support.http"
local nodes = require "spec.support.nodes"
local own_host = require("kvserver.cluster").own_host
local process = require "kvserver.process"
local server = require "kvserver.server"
local surroundings = require "spec.support.surroundings"
local task = require "kvserver.task"
local tls = require "kvserver.tls"
local tls_client = require "native.tls_client"
local uv = require "luv"

local function connect(node, pki)
  return client.connect("https://127.0.0.1:" .. node:port(), { ca = pki:path "ca.pem" })
end

local function connect_as(node, pki, id)
  return client.connect("https://127.0.0.1:" .. node:port(),
    { ca = pki:path "ca.pem", cert = pki:path(id .. ".pem"), key = pki:path(id .. ".key") })
end

-- Sends /raft/hello, the first Raft message of a new node, in the name of `id`. Returns the response.
local function say_hello(c, id)
  local response <const>, _, why = c:http("POST", "/raft/hello", {
    body = ('{"id":"%s","host":"127.0.0.1","port":%d,"from":12345}'):format(id, closed_port.PORT),
    headers = { ["Content-Type"] = "application/json" },
  })
  return assert(response, why)
end

local function send_without_tls(node, request)
  local connection <close> = http.connect(node:port())
  connection:send(request)
  return connection:receive()
end

-- Completes a handshake. Returns the session; its last message is not sent yet.
local function shake_hands(connection, trusted)
  local session <const> = tls_client.start(trusted, "127.0.0.1")
  connection:send((session:output()))
  while not session:is_open() do
    local header <const> = connection:expect(5)
    session:feed(header .. connection:expect((string.unpack(">I2", header, 4))))
  end
  return session
end

-- Returns the TLS options of each member. `more` has additional options for all members.
local function members_with_tls(pki, more)
  local own <const> = {}
  for _, id in ipairs { "n1", "n2", "n3" } do own[id] = pki:options(id, more) end
  return own
end

local FLOOD <const> = 200
local TIMEOUT_MS <const> = 300000 -- the handshakes of a flood have a low priority, so a busy machine starves them

-- Opens FLOOD connections from `addresses` addresses, and then begins a handshake on each of them. Returns a `<close>`
-- value with two counts of connections: `answered` (the node has answered or closed them) and `closed`.
local function flood_with_handshakes(node, pki, addresses)
  local hello <const> = tls_client.start(tls.trust { ca = pki:path "ca.pem" }, "127.0.0.1"):output()
  local flood <const>, connected = { answered = 0, closed = 0 }, 0
  for i = 1, FLOOD do
    local socket <const> = uv.new_tcp()
    flood[i] = socket
    assert(socket:bind("127.0.0." .. 2 + i % (addresses or 1), 0))
    socket:connect("127.0.0.1", node:port(), function()
      connected = connected + 1
      local is_answered = false
      socket:read_start(function(_, bytes)
        if not is_answered then flood.answered = flood.answered + 1 end
        is_answered = true
        if bytes then return end
        flood.closed = flood.closed + 1
        socket:read_stop()
      end)
    end)
  end
  assert(task.wait_until(function() return connected == FLOOD end, TIMEOUT_MS))
  for _, socket in ipairs(flood) do socket:write(hello) end
  assert(task.wait_until(function() return flood.answered > 0 end, TIMEOUT_MS))
  return setmetatable(flood, { __close = function()
    for _, socket in ipairs(flood) do socket:close() end
  end })
end

-- The node runs in this process, and completes only a few steps of handshakes per turn of the loop. So the counts do
-- not depend on the speed of the machine.
describe("a node that strangers flood with handshakes", function()
  local function start(pki, timeout_ms)
    return assert(server.start(pki:options("n1", {
      listen = "127.0.0.1:0", request_timeout_ms = timeout_ms, idle_timeout_ms = 2 * TIMEOUT_MS,
    })))
  end

  it("completes the handshake of another address before most of the flood", function()
    local pki <close> = certificates.new { "n1" }
    local node <close> = start(pki, TIMEOUT_MS)
    local flood <close> = flood_with_handshakes(node, pki)
    local c <close> = connect(node, pki)
    assert.equal(200, assert(c:http("GET", "/livez", { timeout_ms = TIMEOUT_MS })).status)
    assert.is_true(flood.answered < FLOOD * 3 // 4, flood.answered .. " handshakes of the flood came first")
  end)

  it("completes the handshake of a member that connects again, even if the flood has many addresses", function()
    local pki <close> = certificates.new { "n1", "n2" }
    local node <close> = start(pki, TIMEOUT_MS)
    local first <close>, again <const> = connect_as(node, pki, "n2"), connect_as(node, pki, "n2")
    finally(function() again:close() end)
    assert.equal(200, assert(first:http("GET", "/livez", { timeout_ms = TIMEOUT_MS })).status)
    local flood <close> = flood_with_handshakes(node, pki, FLOOD)
    assert.equal(200, assert(again:http("GET", "/livez", { timeout_ms = TIMEOUT_MS })).status)
    assert.is_true(flood.answered < FLOOD * 3 // 4, flood.answered .. " handshakes of the flood came first")
  end)

  -- Lets ThreadSanitizer find data races between the handshake thread and a reload of the certificates.
  it("replaces its certificates during the flood #long", function()
    local pki <close> = certificates.new { "n1" }
    local node <close> = start(pki, TIMEOUT_MS)
    local flood <close> = flood_with_handshakes(node, pki)
    -- The reloads follow the progress, because more of them would starve the handshakes of a flood.
    for answered = 10, FLOOD, 10 do
      assert.is_true(node:reload_tls())
      assert.is_truthy(task.wait_until(function() return flood.answered >= answered end, TIMEOUT_MS))
    end
    assert.equal(0, flood.closed)
  end)

  it("closes all connections of the flood after the request timeout", function()
    local pki <close> = certificates.new { "n1" }
    local node <close> = start(pki, 20)
    local flood <close> = flood_with_handshakes(node, pki)
    assert.is_truthy(task.wait_until(function() return flood.closed == FLOOD end, TIMEOUT_MS))
  end)
end)

describe("the threads for handshakes", function()
  it("have the normal priority for a few clients, so that busy processes do not starve them", function()
    local pki <close> = certificates.new { "n1" }
    local around <close> = surroundings.new {}
    local node <close> = child.node({
      "--memory", "--tls-cert", pki:path "n1.pem", "--tls-key", pki:path "n1.key", "--tls-ca", pki:path "ca.pem",
    }, { env = around.env })
    local c <close> = client.connect("https://127.0.0.1:" .. node.port, { ca = pki:path "ca.pem" })
    assert.equal(200, assert(c:http("GET", "/livez", { timeout_ms = TIMEOUT_MS })).status)
    assert.is_false(around:has_set_priority())
  end)
end)

describe("a node with a certificate", function()
  it("serves https and http on the same port", function()
    local pki <close> = certificates.new { "n1" }
    local node <close> = assert(server.start(pki:options("n1", { listen = "127.0.0.1:0" })))
    local c <close> = connect(node, pki)
    local large <const> = ("x"):rep(900000) -- many TLS records
    assert.is_true(c:put("k", large).ok)
    assert.equal(large, c:get("k").value)
    assert.equal(200, send_without_tls(node, http.request "GET /healthz").status)
  end)

  it("refuses http if TLS is required", function()
    local pki <close> = certificates.new { "n1" }
    local node <close> = assert(server.start(pki:options("n1", { listen = "127.0.0.1:0", tls_required = true })))
    local response <const> = send_without_tls(node, http.request "GET /kv/k")
    assert.equal(400, response.status)
    assert.matches("expected TLS", response.body)
    local connection <close> = http.connect(node:port())
    connection:send(http.request "HEAD /kv/k")
    assert.matches("^HTTP/1.1 400 .*\r\nDate: .*\r\n\r\n$", (connection:rest()))
  end)

  it("is refused by a client that trusts a different certificate authority", function()
    local pki <close> = certificates.new { "n1" }
    local other <close> = certificates.new {}
    local node <close> = assert(server.start(pki:options("n1", { listen = "127.0.0.1:0" })))
    local c <close> = connect(node, other)
    local result <const>, kind, text = c:get "k"
    assert.is_nil(result)
    assert.equal("connect", kind)
    assert.matches("^TLS: .*certificate", text)
  end)

  it("closes a connection whose handshake takes longer than the request timeout", function()
    local pki <close> = certificates.new { "n1" }
    local options <const> = pki:options("n1", { listen = "127.0.0.1:0", request_timeout_ms = 100 })
    local node <close> = assert(server.start(options))
    local connection <close> = http.connect(node:port())
    connection:send "\x16\x03\x01\x02\x00" -- the header of a handshake record of 512 bytes
    local bytes <const>, why = connection:rest()
    assert.same({ "", "end" }, { bytes, why })
  end)

  it("disconnects a client that keeps requesting TLS key updates but never reads the responses #one_thread #long",
  function()
    local pki <close> = certificates.new { "n1" }
    local node <close> = child.node { "--memory", "--tls-cert", pki:path "n1.pem", "--tls-key", pki:path "n1.key",
      "--tls-ca", pki:path "ca.pem" }
    local COUNT <const> = 1000000
    assert.is_true(tls_client.flood(node.port, COUNT) < COUNT)
  end)

  it("keeps serving if a client disconnects without a TLS close_notify before it gets the response", function()
    local pki <close> = certificates.new { "n1" }
    local node <close> = assert(server.start(pki:options("n1", { listen = "127.0.0.1:0" })))
    local trusted <const> = tls.trust { ca = pki:path "ca.pem" }
    for _ = 1, 10 do
      local connection <const> = http.connect(node:port())
      local session <const> = shake_hands(connection, trusted)
      session:write(http.request("GET /healthz", nil, { "Connection: close" }))
      connection:send((session:output()))
      connection.socket:close() -- the node reads the request and responds later
    end
    local c <close> = connect(node, pki)
    assert.is_true(c:put("k", "1").ok)
  end)

  it("uses TLS sessions that free the memory of sent bytes, even if there are always more bytes to send", function()
    local pki <close> = certificates.new { "n1" }
    local node <close> = assert(server.start(pki:options("n1", { listen = "127.0.0.1:0" })))
    local connection <close> = http.connect(node:port())
    local session <const> = shake_hands(connection, tls.trust { ca = pki:path "ca.pem" })
    local piece <const> = ("x"):rep(16000)
    session:write(piece)
    -- A buffer that kept the sent bytes would have its output at a new address in each round.
    local seen <const>, addresses = {}, 0
    for _ = 1, 200 do
      session:write(piece)
      local _, address = session:output(#piece)
      if not seen[address] then seen[address], addresses = true, addresses + 1 end
    end
    assert.is_true(addresses < 50, addresses)
  end)

  it("uses new certificates for new connections, and keeps the old ones if a file is invalid", function()
    local pki <close> = certificates.new { "n1" }
    local node <close> = assert(server.start(pki:options("n1", { listen = "127.0.0.1:0" })))
    local old <close> = connect(node, pki)
    assert.is_true(old:put("k", "1").ok)

    local successor <const> = tls.authority()
    pki:trust(successor)
    pki:issue("n1", successor)
    assert.is_true(node:reload_tls())
    local new <close> = connect(node, pki)
    assert.equal("1", new:get("k").value)
    assert.equal("1", old:get("k").value) -- its connection continues

    pki.directory:write("n1.pem", "no certificate")
    local done <const>, _, why = node:reload_tls()
    assert.is_nil(done)
    assert.matches("^%-%-tls%-cert: cannot use .*/n1.pem: ", why)
    local third <close> = connect(node, pki)
    assert.equal("1", third:get("k").value)
  end)

  for name, case in pairs {
    ["key and the certificate have different types"] = { "it is not the key of", function(pki)
      pki:openssl "genpkey -algorithm ed25519 -out n1.key"
    end },
    ["certificate is for a different member"] = { "expected a server certificate with the common name n1", function(pki)
      pki:issue "n2"
      assert(os.rename(pki:path "n2.pem", pki:path "n1.pem") and os.rename(pki:path "n2.key", pki:path "n1.key"))
    end },
    ["certificate is from an unknown CA"] = { "cannot be verified with --tls-ca", function(pki)
      pki:issue("n1", tls.authority())
    end },
  } do
    it("keeps its old certificate if the new " .. name, function()
      local pki <close> = certificates.new { "n1" }
      local node <close> = assert(server.start(pki:options("n1", { listen = "127.0.0.1:0" })))
      case[2](pki)
      local done <const>, _, why = node:reload_tls()
      assert.is_nil(done)
      assert.matches(case[1], why, 1, true)
      local c <close> = connect(node, pki)
      assert.is_true(c:healthz().ok)
    end)
  end

  it("has a working console even if the certificate does not contain the node's listen address", function()
    local pki <close> = certificates.new({ "n1" }, "kv1.example.com")
    local node <close> = process.spawn { args = {
      process.self(), "--memory", "--listen", own_host() .. ":7001", "--admin-socket", pki:path "admin.sock",
      "--tls-cert", pki:path "n1.pem", "--tls-key", pki:path "n1.key", "--tls-ca", pki:path "ca.pem",
      "--tls-required", "--tokens",
    } }
    node:wait_line("ready on", 30000)
    local result <const> = child.run {
      "--console", pki:path "admin.sock", "--rw", "-e", "token.create('app', { admin = true }).id",
    }
    assert.equal("app\n", result.stdout, result.stderr)
  end)

  it("serves a member while non-members occupy all connections and send nothing", function()
    local pki <close> = certificates.new { "n1", "n2" }
    local node <close> = assert(server.start(pki:options("n1", {
      listen = "127.0.0.1:0", tls_required = true, max_connections = 1, request_timeout_ms = 60000,
    })))
    local strangers <const> = {}
    finally(function() for _, stranger in ipairs(strangers) do stranger.socket:close() end end)
    for i = 1, 120 do strangers[i] = http.connect(node:port()) end
    local n2 <close> = connect_as(node, pki, "n2")
    assert.equal(200, say_hello(n2, "n2").status)
  end)

  describe("and two CAs", function()
    local pki, other, node
    before_each(function()
      pki, other = certificates.new { "n1", "n2" }, tls.authority()
      pki:trust(pki.authority, other)
      pki:issue("n3", other)
      node = assert(server.start(pki:options("n1", { listen = "127.0.0.1:0", tls_required = true })))
    end)
    after_each(function()
      node:close()
      pki:__close()
    end)

    local function start_session(connection, id)
      return shake_hands(connection,
        tls.trust { ca = pki:path "ca.pem", cert = pki:path(id .. ".pem"), key = pki:path(id .. ".key") })
    end

    local function ask(connection, session)
      session:write(http.request "GET /livez")
      connection:send((session:output()))
      local header <const> = connection:expect(5)
      return session:feed(header .. connection:expect((string.unpack(">I2", header, 4))))
    end

    it("ends the connections of the members of a removed CA, and no others", function()
      local removed <close>, kept <const> = http.connect(node:port()), http.connect(node:port())
      finally(function() kept.socket:close() end)
      local of_kept <const> = start_session(kept, "n2")
      assert.matches("^HTTP/1.1 200", ask(removed, start_session(removed, "n3")))
      assert.matches("^HTTP/1.1 200", ask(kept, of_kept))
      pki:trust(pki.authority)
      assert.is_true(node:reload_tls())
      assert.equal("end", select(2, removed:rest()))
      assert.matches("^HTTP/1.1 200", ask(kept, of_kept))
    end)

    it("ends such a connection even if its handshake is completed after the reload", function()
      local connection <close> = http.connect(node:port())
      local session <const> = start_session(connection, "n3")
      pki:trust(pki.authority)
      assert.is_true(node:reload_tls())
      session:write(http.request "GET /livez")
      connection:send((session:output()))
      assert.equal("", session:feed((connection:rest())))
    end)

    it("serves the holder of a certificate from an unknown CA as a client, until that CA is added", function()
      pki:trust(pki.authority)
      assert.is_true(node:reload_tls())
      local n3 <close> = connect_as(node, pki, "n3")
      assert.equal(200, assert(n3:http("GET", "/livez")).status)
      assert.equal(403, say_hello(n3, "n3").status)
      pki:trust(pki.authority, other)
      assert.is_true(node:reload_tls())
      assert.equal(200, say_hello(n3, "n3").status)
    end)

    it("is reached by a long-running client whose CA file was replaced", function()
      local c <close> = client.connect("https://127.0.0.1:" .. node:port(), { ca = pki:join("client.pem", "n2.pem") })
      assert.is_nil(c:http("GET", "/livez"))
      pki:join("client.pem", "ca.pem")
      assert.equal(200, assert(c:http("GET", "/livez")).status)
    end)
  end)

  for name, extensions in pairs {
    ["without extensions"] = "",
    ["that is only for clients"] = "-addext subjectAltName=IP:127.0.0.1 -addext extendedKeyUsage=clientAuth",
  } do
    it("does not grant member rights for a certificate " .. name, function()
      local pki <close> = certificates.new { "n1" }
      pki.directory:write("ca.key", pki.authority.key)
      pki:openssl("req -x509 -CA ca.pem -CAkey ca.key -newkey ed25519 -noenc -subj /CN=app -out app.pem "
        .. "-keyout app.key -addext basicConstraints=CA:FALSE " .. extensions)
      local node <close> = assert(server.start(pki:options("n1", {
        listen = "127.0.0.1:0", tls_required = true, tokens = true,
      })))
      local app <close> = connect_as(node, pki, "app")
      assert.equal(403, say_hello(app, "app").status)
      local join <const> = { body = ('{"id":"app","address":"%s"}'):format(closed_port.ADDRESS) }
      assert.equal(401, assert(app:http("POST", "/cluster/members", join)).status)
    end)
  end
end)

describe("members with certificates", function()
  it("elect a leader when TLS is required", function()
    local pki <close> = certificates.new { "n1", "n2", "n3" }
    local c <close> = nodes.cluster(nil, members_with_tls(pki, { tls_required = true }))
    local leader <const> = c:wait_leader()
    assert.equal("leader", c.servers[leader]:status().role)
  end)

  it("also communicate with members that do not use TLS yet", function()
    local pki <close> = certificates.new { "n1", "n2", "n3" }
    local own <const> = members_with_tls(pki)
    own.n2 = nil
    local c <close> = nodes.cluster(nil, own)
    c:wait_leader()
  end)

  it("refuse a member whose certificate does not contain the member's id #long", function()
    local pki <close> = certificates.new { "n1", "n2", "n3" }
    local own <const> = members_with_tls(pki, { tls_required = true })
    local c <close> = nodes.cluster(nil, own)
    c:wait_leader()
    c:crash "n3"
    c:wait_leader()
    pki:issue "stranger"
    own.n3.tls_cert, own.n3.tls_key = pki:path "stranger.pem", pki:path "stranger.key"
    local term <const> = c.servers.n1:status().term
    c:start "n3"
    task.sleep(nodes.ELECTION_OVER_MS)
    assert.is_not_nil(c.servers.n3:status().not_ready)
    assert.equal(term, c.servers.n1:status().term)
  end)

  it("refuse a Raft message whose sender id does not match the certificate", function()
    local host <const> = own_host()
    local pki <close> = certificates.new({ "n1", "n2", "n3" }, host)
    local c <close> = nodes.cluster(nil, members_with_tls(pki, { tls_required = true }), host)
    c:wait_leader()
    local n2 <close> = client.connect("https://" .. c.peers.n1,
      { ca = pki:path "ca.pem", cert = pki:path "n2.pem", key = pki:path "n2.key" })
    local function ask_for_vote(candidate)
      return assert(n2:http("POST", "/raft/request_vote", {
        body = ('{"term":1,"candidate_id":"%s","last_log_index":1,"last_log_term":1}'):format(candidate),
        headers = { ["Content-Type"] = "application/json" },
      }))
    end
    assert.equal(200, ask_for_vote("n2").status)
    local refused <const> = ask_for_vote "n3"
    assert.equal(403, refused.status)
    assert.matches("the message is from member n3, but the certificate is for n2", refused.body)
  end)

  it("connect to each other again after their certificate authority was replaced #long", function()
    local pki <close> = certificates.new { "n1", "n2", "n3" }
    local c <close> = nodes.cluster(nil, members_with_tls(pki, { tls_required = true }))
    c:wait_leader()
    local successor <const> = tls.authority()
    local function reload()
      for _, node in pairs(c.servers) do assert(node:reload_tls()) end
    end
    pki:trust(pki.authority, successor)
    reload()
    for _, id in ipairs { "n1", "n2", "n3" } do pki:issue(id, successor) end
    reload()
    pki:trust(successor)
    reload()
    c:crash "n3"
    c:start "n3"
    c:wait_leader()
  end)

  it("replace their CA without an election, and without a failure of a forwarded write #long", function()
    local host <const> = own_host()
    local pki <close> = certificates.new({ "n1", "n2", "n3" }, host)
    local c <close> = nodes.cluster({ forward_writes = true, enable_faults = true },
      members_with_tls(pki, { tls_required = true }), host)
    local leader <const>, followers = c:wait_leader()
    for _, id in ipairs(followers) do c.servers[leader]:fault_link(id, { delay_ms = 10 }) end
    local term <const>, successor <const> = c.servers[leader]:status().term, tls.authority()
    pki:trust(pki.authority, successor)
    local both <const> = pki:join("both.pem", "ca.pem")
    local writers <const>, failures <const> = {}, {}
    for i = 1, 4 do writers[i] = client.connect("https://" .. c.peers[followers[1]], { ca = both, follow = false }) end
    finally(function() for _, writer in ipairs(writers) do writer:close() end end)
    -- Each write waits 10 ms for its commit, and the nodes reload during such waits.
    local function reload()
      local tasks <const> = {}
      for i, writer in ipairs(writers) do
        tasks[i] = task.spawn(function()
          for _ = 1, 6 do
            local reply <const>, _, why = writer:put("k" .. i, "1")
            if not reply or not reply.ok then failures[#failures + 1] = reply and reply.err_msg or why end
          end
        end)
      end
      for _, id in ipairs { leader, followers[1], followers[2] } do
        task.sleep(7)
        assert(c.servers[id]:reload_tls())
      end
      for _, each in ipairs(tasks) do each:join() end
    end
    reload()
    for _, id in ipairs { "n1", "n2", "n3" } do pki:issue(id, successor) end
    reload()
    pki:trust(successor)
    reload()
    task.sleep(nodes.ELECTION_OVER_MS)
    assert.same({}, failures)
    assert.same({ leader, term }, { c:wait_leader(), c.servers[leader]:status().term })
  end)

  it("send no more entries to a member whose CA they have removed, until they trust that CA again #long", function()
    local pki <close> = certificates.new { "n1", "n2", "n3" }
    local other <const> = tls.authority()
    pki:trust(pki.authority, other)
    pki:issue("n3", other)
    local own <const> = members_with_tls(pki)
    own.n3.tls_ca = pki:join("both.pem", "ca.pem")
    local c <close> = nodes.cluster({ fixed_leader = "n1" }, own)
    c:wait_leader()
    local function trust(...)
      pki:trust(...)
      assert(c.servers.n1:reload_tls() and c.servers.n2:reload_tls())
    end
    trust(pki.authority)
    task.sleep(1)
    assert.equal(200, c:ask("n1", "PUT /kv/k", '{"value":"1"}').status)
    local index <const> = c.servers.n1:status().last_applied
    task.sleep(nodes.ELECTION_OVER_MS)
    assert.is_true(c.servers.n3:status().last_applied < index)
    trust(pki.authority, other)
    c:wait_applied("n3", index)
  end)

  it("refuse a Raft message from a client without reading its body", function()
    local pki <close> = certificates.new { "n1" }
    local node <close> = assert(server.start(pki:options("n1", { listen = "127.0.0.1:0", tls_required = true })))
    local c <close> = connect(node, pki)
    local response <const> = assert(c:http("POST", "/raft/request_vote", { body = ("x"):rep(10000000) }))
    assert.equal(403, response.status)
    assert.matches("only members of this cluster can use it", response.body)
  end)
end)

describe("a node to which openssl connects", function()
  local pki, node
  lazy_setup(function()
    pki = certificates.new { "n1" }
    node = assert(server.start(pki:options("n1", { listen = "127.0.0.1:0" })))
  end)
  lazy_teardown(function()
    node:close()
    pki:__close()
  end)

  -- Returns the version and the cipher of the connection, or nil if the node refuses these options of openssl.
  local function connect_with(options)
    local args <const> = { "openssl", "s_client", "-CAfile", pki:path "ca.pem", "-port", tostring(node:port()) }
    for option in options:gmatch "%S+" do args[#args + 1] = option end
    local result <const> = process.run { args = args }
    if result.code ~= 0 then return nil end
    assert.matches("Verify return code: 0 ", result.stdout)
    return result.stdout:match "New, (TLSv%S+), Cipher is (%S+)"
  end

  it("uses TLS 1.3 or 1.2 with forward secrecy and authenticated encryption", function()
    assert.same({ "TLSv1.3", "TLS_AES_128_GCM_SHA256" }, { connect_with "-tls1_3" })
    assert.same({ "TLSv1.2", "ECDHE-ECDSA-AES128-GCM-SHA256" }, { connect_with "-tls1_2" })
  end)

  it("prefers HTTP/2, and accepts a client that offers no protocol of the node", function()
    for offered, chosen in pairs { ["http/1.1,h2"] = "h2", ["http/1.1"] = "http/1.1", other = false } do
      local args <const> = { "openssl", "s_client", "-alpn", offered, "-port", tostring(node:port()) }
      local result <const> = process.run { args = args }
      assert.same({ 0, chosen }, { result.code, result.stdout:match "ALPN protocol: (%S+)" or false })
    end
  end)

  it("chooses HTTP/2 with --prefer-http1 only for a client that does not offer HTTP/1.1", function()
    local other <close> = assert(server.start(pki:options("n1", { listen = "127.0.0.1:0", prefer_http1 = true })))
    for offered, chosen in pairs { ["h2,http/1.1"] = "http/1.1", ["grpc-exp,h2"] = "h2" } do
      local args <const> = { "openssl", "s_client", "-alpn", offered, "-port", tostring(other:port()) }
      assert.equal(chosen, process.run({ args = args }).stdout:match "ALPN protocol: (%S+)")
    end
    assert.error_matches(function() server.start { prefer_http1 = true } end, "requires TLS")
  end)

  it("refuses older versions and all weaker ciphers", function()
    for _, options in ipairs {
      "-tls1 -cipher ALL:@SECLEVEL=0", "-tls1_1 -cipher ALL:@SECLEVEL=0",
      -- ciphers that lack forward secrecy, encryption or a certificate
      "-tls1_2 -cipher ALL:COMPLEMENTOFALL:!ECDHE:@SECLEVEL=0",
      "-tls1_2 -cipher ALL:COMPLEMENTOFALL:!AESGCM:!CHACHA20:@SECLEVEL=0",
    } do
      assert.is_nil(connect_with(options), options)
    end
  end)

  it("refuses finite field groups, whose handshakes would block the node for a long time #long", function()
    local defaults <const> = { OPENSSL_CONF = "/dev/null" } -- the configuration of a system may exclude these groups
    local own <const> = pki:options("n1", {})
    local other <close> = child.node(
      { "--memory", "--tls-cert", own.tls_cert, "--tls-key", own.tls_key, "--tls-ca", own.tls_ca }, { env = defaults })
    for group, accepts in pairs { X25519 = true, ["P-384"] = true, ffdhe2048 = false, ffdhe8192 = false } do
      local args <const> = { "openssl", "s_client", "-tls1_3", "-groups", group, "-port", tostring(other.port) }
      assert.equal(accepts, process.run { args = args, env = defaults }.code == 0, group)
    end
  end)
end)

describe("a TLS client", function()
  it("sends the name of the server, without a final dot, but not an address", function()
    local pki <close> = certificates.new {}
    local trusted <const> = tls.trust { ca = pki:path "ca.pem" }
    local function hello(host) return (tls_client.start(trusted, host):output()) end
    for _, host in ipairs { "kv.example.com", "kv.example.com." } do
      assert.matches(string.pack(">s2", "kv.example.com"), hello(host), 1, true)
    end
    for _, host in ipairs { "10.11.12.13", "2001:db8::1" } do assert.is_nil(hello(host):find(host, 1, true)) end
  end)
end)

describe("the start of a node with TLS options", function()
  for name, case in pairs {
    ["a file that does not exist"] = { "tls_cert", "/nowhere.pem", "%-%-tls%-cert: cannot use /nowhere.pem: No such" },
    ["a key of another certificate"] = { "tls_key", "n2.key", "%-%-tls%-key: .*key values mismatch" },
  } do
    it("fails with " .. name, function()
      local pki <close> = certificates.new { "n1", "n2" }
      local options <const> = pki:options("n1", { listen = "127.0.0.1:0" })
      options[case[1]] = case[2]:find "^/" and case[2] or pki:path(case[2])
      local node <const>, why = server.start(options)
      assert.is_nil(node)
      assert.matches(case[3], why)
    end)
  end

  it("fails if TLS is required but no certificate files are given", function()
    assert.has_error(function() server.start { tls_required = true } end,
      "--tls-cert: missing; TLS needs --tls-cert, --tls-key and --tls-ca")
  end)
end)

describe("the fallback to a connection without TLS", function()
  it("needs a reply that begins with HTTP/, in any number of pieces", function()
    local pki <close> = certificates.new {}
    local trusted <const> = tls.trust { ca = pki:path "ca.pem" }
    for reply, is_plain in pairs {
      ["HTTP/1.1 400 Bad Request"] = true, ["H|TT|P|/1.0 400"] = true, HTTP = false, ["SSH-2.0-x HTTP/"] = false,
      ["\22\9\9\0\5|HTTP/"] = false, ["\22\3\3\255\255"] = false,
    } do
      local session <const> = tls_client.start(trusted, "127.0.0.1")
      for piece in reply:gmatch "[^|]+" do session:feed(piece) end
      assert.equal(is_plain, session:server_is_plain(), reply)
    end
  end)
end)
