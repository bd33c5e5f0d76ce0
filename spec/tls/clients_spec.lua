-- Tests --tls-client-ca: a client certificate has the rights of the token that it names.
local certificates = require "spec.support.certificates"
local client = require "kvserver.client"
local http = require "spec.support.http"
local json = require "cjson"
local kvctl = require "spec.support.kvctl"
local nodes = require "spec.support.nodes"
local own_host = require("kvserver.cluster").own_host
local process = require "kvserver.process"
local server = require "kvserver.server"
local task = require "kvserver.task"
local tls = require "kvserver.tls"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

local TIMEOUT_MS <const> = 60000
local CLIENT <const> = "extendedKeyUsage=clientAuth"
local APP <const> = { id = "app", grants = { ["app/"] = "rw" } }
local FORWARDED_OPS <const> = { ["X-Forwarded-By-Member"] = "certificate=ops" }

local pki, host, opened

local function keep(value)
  opened[#opened + 1] = value
  return value
end

local function save(name, made)
  pki.directory:write(name .. ".pem", made.cert)
  pki.directory:write(name .. ".key", made.key)
end

-- Connects to a port with the certificate `name`; nil: without a certificate.
local function connect(port, name, token)
  return keep(client.connect(("https://%s:%d"):format(host, port), {
    ca = pki:path "ca.pem", cert = name and pki:path(name .. ".pem"), key = name and pki:path(name .. ".key"),
    token = token, follow = false, timeout_ms = TIMEOUT_MS,
  }))
end

local function put(c, key, headers)
  local response <const> = c:http("PUT", "/kv/" .. key .. "?forward=true",
    { body = '{"value":"1"}', headers = headers })
  return response.status, response.body
end

-- Returns "member", the name of the token, or "nobody".
local function identity(c)
  if c:http("POST", "/raft/hello", { body = "{}" }).status ~= 403 then return "member" end
  local response <const> = c:http("GET", "/session")
  return response.status == 401 and "nobody" or json.decode(response.body).token.id
end

local function options_of(id, client_ca)
  return pki:options(id, { tls_required = true, tokens = true, tls_client_ca = pki:path(client_ca or "clients.pem") })
end

local function curl(port, path, ...)
  return process.spawn { timeout_ms = TIMEOUT_MS, args = {
    "curl", "-sN", "--noproxy", "*", "--cacert", pki:path "ca.pem", "--cert", pki:path "app.pem",
    "--key", pki:path "app.key", ("https://%s:%d%s"):format(host, port, path), ...
  } }
end

-- Starts a single node with the tokens "app" and "n1". Returns the node, and a client with all rights.
local function start_node(client_ca)
  local options <const> = options_of("n1", client_ca)
  options.listen = host .. ":7001"
  local node <const> = keep(http.node(options).server)
  local admin <const> = connect(7001, "n1")
  assert(admin:create_token(APP).ok and admin:create_token { id = "n1", grants = APP.grants }.ok)
  return node, admin
end

-- Starts a single node as a process, which has its log in `stderr`.
local function spawn_node()
  local node <const> = process.spawn { cwd = pki:path "", args = {
    process.self(), "--memory", "--listen", host .. ":7001", "--tokens", "--tls-cert", "n1.pem",
    "--tls-key", "n1.key", "--tls-ca", "ca.pem", "--tls-client-ca", "clients.pem",
  } }
  node:wait_line("ready on", TIMEOUT_MS)
  return node
end

-- Starts three nodes with the leader n1 at port 7001. Returns an admin, the secret of "app", and the cluster.
local function start_cluster(change)
  local own <const> = { n1 = options_of "n1", n2 = options_of "n2", n3 = options_of "n3" }
  if change then change(own) end
  local c <const> = nodes.cluster({ fixed_leader = "n1", request_timeout_ms = TIMEOUT_MS }, own, host)
  keep { close = function() c:__close() end }
  c:wait_leader()
  local admin <const> = connect(7001, "n1")
  assert(admin:create_token { id = "ops", admin = true }.ok)
  return admin, admin:create_token(APP).secret, c
end

describe("a client certificate", function()
  before_each(function()
    host, opened = own_host(), { virtual_time.start() }
    pki = certificates.new({ "n1", "n2", "n3", "n9" }, host)
    local authority <const> = tls.client_authority()
    save("ca", pki.authority)
    save("clients", authority)
    for _, name in ipairs { "app", "late" } do save(name, tls.certificate(authority, name)) end
    save("like-n1", tls.certificate(authority, "n1", host))
  end)
  after_each(function()
    for i = #opened, 1, -1 do opened[i]:close() end
    pki:__close()
  end)

  it("has the rights of its token in all APIs and framings, also through a follower", function()
    start_cluster()
    wait_until(function() return identity(connect(7002, "app")) == "app" end) -- the follower has applied the token
    pki.directory:write("large", ("x"):rep(300000)) -- the node decides on the head whether it reads such a body
    for _, framing in ipairs { "--http1.1", "--http2" } do
      for key, case in pairs { ["app/a"] = { "YXBwL2E=", "200" }, other = { "b3RoZXI=", "403" } } do
        for path, arguments in pairs {
          ["/kv/" .. key .. "?forward=true"] = { "-XPUT", "-d", '{"value":"1"}' },
          ["/v1/kv/" .. key] = { "-XPUT", "-d", "@" .. pki:path "large" },
          ["/v3/kv/put"] = { "-d", ('{"key":"%s"}'):format(case[1]) },
        } do
          local running <close> = curl(7002, path, framing, "-w%{http_code}", table.unpack(arguments))
          local output <const> = assert(running:wait(), path .. " " .. framing).stdout
          assert.equal(case[2], output:sub(-3), path .. " " .. output)
        end
      end
    end
    for key, status in pairs { ["app/a"] = "0", other = "7" } do
      pki.directory:write("call", string.pack(">xs4", string.pack("Bs1", 10, key)))
      assert.matches("grpc%-status: " .. status, curl(7002, "/etcdserverpb.KV/Put", "-D-", "--data-binary",
        "@" .. pki:path "call", "-Hcontent-type: application/grpc"):wait().stdout)
    end
    local app <const> = connect(7002, "app")
    for path, status in pairs { ["/kv/app/a"] = 200, ["/cluster"] = 200, ["/kv/other"] = 403, ["/tokens"] = 403 } do
      assert.equal(status, app:http("GET", path).status, path)
    end
  end)

  it("of a member has all rights in all APIs through a follower, and no other client can claim them #long", function()
    start_cluster(function(own) own.n3.tokens, own.n3.tls_client_ca = false, nil end)
    local member <const> = connect(7002, "n3")
    assert.equal(200, (put(member, "other")))
    assert.equal(200, member:http("POST", "/v3/kv/put", { body = '{"key":"YQ=="}' }).status)
    local session <const> = json.decode(member:http("PUT", "/v1/session/create", { body = '{"TTL":"1h"}' }).body).ID
    assert.matches('"Node":"n2"', member:http("GET", "/v1/session/info/" .. session).body)
    local claim <const> = { ["X-Forwarded-For-Member"] = "n1" }
    for port = 7001, 7003 do
      assert.equal(401, (put(connect(port), "other", claim)))
      assert.equal(port == 7003 and 401 or 403, (put(connect(port, "app"), "other", claim)))
    end
    assert.equal(401, (put(connect(7001, "n9"), "other", claim)))
    assert.equal(401, (put(connect(7003, "n9"), "other")))
    assert.equal(401, (put(connect(7001, "n2"), "other", { ["X-Forwarded-For-Member"] = "n9" })))
    claim["X-Forwarded-By-Member"] = "n2" -- both headers at once
    assert.equal(401, (put(connect(7001, "n2"), "other", claim)))
  end)

  it("is believed in a header only if a member has proved its id #long", function()
    local _, _, c = start_cluster(function(own)
      for _, options in pairs(own) do options.tls_required = false end
    end)
    assert.equal(200, (put(connect(7001, "n2"), "other", FORWARDED_OPS)))
    for port = 7001, 7002 do
      assert.equal(401, (put(connect(port), "other", FORWARDED_OPS)))
      assert.equal(401, (put(connect(port, "n9"), "other", FORWARDED_OPS)))
      assert.equal(401, (put(connect(port, "like-n1"), "other", FORWARDED_OPS)))
      assert.equal(port == 7001 and 403 or 503, (put(connect(port, "app"), "other", FORWARDED_OPS)))
    end
    assert.equal(401, (put(c:client "n1", "other", FORWARDED_OPS)))
  end)

  for _, is_required in ipairs { true, false } do
    local variant <const> = is_required and "with --tls-required" or "without --tls-required #long"
    it("gets a temporary error through a node whose certificate has expired, " .. variant, function()
      local options <const> = options_of "n1"
      options.listen, options.tls_required = host .. ":7001", is_required
      keep(http.node(options).server)
      pki:make("expired", { subject = "n1", issuer = "ca", ends = os.time() - 3600 })
      pki.directory:write("call", string.pack(">xs4", string.pack("Bs1", 10, "a")))
      local function forward(certificate, claim, path, ...)
        local running <close> = curl(7001, path, "-i", "--cert", pki:path(certificate .. ".pem"),
          "--key", pki:path(certificate .. ".key"), "-HX-Client-Address: 127.0.0.1", "-H" .. claim, ...)
        return assert(running:wait()).stdout
      end
      local name <const> = "X-Forwarded-By-Member: certificate=app"
      assert.matches("^%S+ 503.*not_ready", forward("expired", name, "/kv/a?raw", "-XPUT", "-d1"))
      assert.matches('^%S+ 503.*"code":14', forward("expired", name, "/v3/kv/put", '-d{"key":"YQ=="}'))
      assert.matches("^%S+ 500.*another node", forward("expired", name, "/v1/kv/a", "-XPUT", "-d1"))
      assert.matches("grpc%-status: 14.*there is no connection available", forward("expired", name,
        "/etcdserverpb.KV/Put", "--data-binary", "@" .. pki:path "call", "-Hcontent-type: application/grpc"))
      assert.matches("^%S+ 503", forward("expired", "X-Forwarded-For-Member: n1", "/kv/a"))
      -- Another node would refuse these clients, too.
      assert.matches("^%S+ 401", forward("expired", "X-Forwarded-By-Member: n1", "/kv/a"))
      assert.matches("^%S+ 401", forward("expired", name, "/kv/a", "-HX-Token: wrong"))
      assert.matches("^%S+ 401", forward("n1", name, "/kv/a"))
    end)
  end

  it("gets no timeout from etcd's locks at a node whose certificate the leader no longer accepts #long", function()
    local old <const> = tls.authority()
    pki:issue("n2", old)
    pki:trust(pki.authority, old)
    local _, _, c <const> = start_cluster()
    local app <const> = connect(7002, "app")
    assert.equal(200, (put(app, "app/a")))
    pki:trust(pki.authority)
    assert(c.servers.n1:reload_tls())
    wait_until(function() return select(2, put(app, "app/a")):find "no valid member certificate" end)
    assert.matches("no connection available", app:http("POST", "/v3/lock/unlock", { body = '{"key":"YXBwL2E="}' }).body)
  end)

  for lacks, tokens in pairs { ["--tls-client-ca"] = true, ["--tokens"] = false } do
    it("shares the retries of its token's secret, even at a leader without " .. lacks .. " #long", function()
      local _, secret = start_cluster(function(own)
        own.n1.tls_client_ca, own.n1.tokens, own.n2.forward_writes = nil, tokens, true
      end)
      for _, c in ipairs { connect(7002, "app"), connect(7001, nil, secret) } do
        assert.equal(200, c:http("POST", "/kv/add", { body = '{"key":"app/count","client_id":"one","seq":1}' }).status)
        assert.equal("1", c:get("app/count").value)
      end
    end)
  end

  it("follows its token when that is created, rotated, removed and created again #long", function()
    local admin <const> = start_cluster()
    local late <const> = connect(7002, "late")
    assert.matches('"late", the name in your certificate, is unknown', late:get("a").err_msg)
    task.sleep(1) -- while the virtual clock stands still, the follower takes its state for confirmed
    assert(admin:create_token { id = "late", grants = { a = "rw" } }.ok)
    assert.equal(200, (put(late, "a")))
    assert(admin:rotate_token("late").ok and admin:rotate_token("late").ok)
    assert.equal(200, (put(late, "a")))
    assert(admin:remove_token("late").ok)
    assert.equal(401, (put(late, "a")))
    task.sleep(1)
    assert(admin:create_token { id = "late", grants = { b = "rw" } }.ok)
    assert.same({ 403, 200 }, { put(late, "a"), (put(late, "b")) })
  end)

  it("keeps its watches during a rotation, and loses them with its token #long", function()
    local _, admin = start_node()
    for _, finish in ipairs {
      function() assert(admin:remove_token("app").ok and admin:create_token(APP).ok) end,
      function() assert(admin:rotate_token("app", { expires_in_ms = 100 }).ok) end,
    } do
      local native <const> = curl(7001, "/watch?prefix=app/", "--http1.1", "-i", "-HAccept: text/event-stream")
      local etcd <const> = curl(7001, "/v3/watch", "-d", '{"create_request":{"key":"YXBwL2E="}}')
      wait_until(function() return native.stdout:find " 200 " and etcd.stdout:find "created" end)
      assert(admin:rotate_token("app").ok and admin:put("app/a", "1").ok)
      wait_until(function() return native.stdout:find "app/a" and etcd.stdout:find "events" end)
      finish()
      assert.equal(0, native:wait().code)
      assert.matches("invalid auth token", etcd:wait().stdout)
    end
    assert.equal("nobody", identity(connect(7001, "app")))
  end)

  it("shares the limit of connections with its token's secret, in both framings #long", function()
    local _, secret = start_cluster(function(own) own.n1.max_connections, own.n1.tls_required = 80, false end)
    local count = 0
    repeat
      count = count + 1
      local connection <const> = http.connect_from("127.0.0." .. 1 + count, 7001, host)
      keep(connection.socket)
      connection:send(http.request("GET /session", nil, { "X-Token: " .. secret }))
    until connection:receive().status ~= 200
    assert.matches("this token has too many connections", select(2, put(connect(7001, "app"), "app/a")))
    assert.matches("this token has too many connections.* 429 in HTTP/2$",
      curl(7001, "/kv/app/a", "--http2", "-w %{http_code} in HTTP/%{http_version}"):wait().stdout)
  end)

  it("gives way to a secret, even to a wrong one", function()
    local admin <const> = start_cluster()
    local both <const> = connect(7002, "app", admin:create_token { id = "b", grants = { b = "rw" } }.secret)
    assert.same({ 403, 200 }, { put(both, "app/a"), (put(both, "b")) })
    assert.equal(401, (put(connect(7002, "app", ("x"):rep(43)), "app/a")))
  end)

  it("lets no other web page write through a browser", function()
    start_cluster(function(own) own.n2.host_names = "kv.example.com" end)
    local browser <const> = connect(7002, "app")
    assert.equal(403, (put(browser, "app/a", { Origin = "https://other.example.com" })))
    assert.matches("X%-Requested%-With", select(2, put(browser, "app/a", { Origin = "https://kv.example.com:8443" })))
    assert.equal(200, (put(browser, "app/a", { Origin = "https://kv.example.com", ["X-Requested-With"] = "page" })))
  end)

  it("must be valid, from the CA, for clients, and have one name #long", function()
    start_node()
    for name, options in pairs {
      good = {}, expired = { ends = os.time() - 60 }, early = { begins = os.time() + 3600 },
      foreign = { issuer = "ca" }, server = { extensions = "extendedKeyUsage=serverAuth" },
      twice = { subject = "app/CN=n1" }, odd = { subject = "app:x" },
    } do
      pki:make(name, setmetatable(options, { __index = { subject = "app", issuer = "clients", extensions = CLIENT } }))
      assert.equal(name == "good" and "app" or "nobody", identity(connect(7001, name)), name)
    end
    assert.matches("valid certificate from --tls-client-ca", connect(7001, "expired"):get("a").err_msg, 1, true)
  end)

  it("is no member's certificate, even with the name and the form of one", function()
    start_node()
    local c <const> = connect(7001, "like-n1")
    assert.equal("n1", identity(c))
    assert.equal("forbidden", c:add_member { id = "n1", address = host .. ":7009" }.err_code)
  end)

  it("can come from the CA of the members if it is no server certificate", function()
    start_node "ca.pem"
    save("only-client", tls.certificate(pki.authority, "n1"))
    assert.same({ "n1", "member" }, { identity(connect(7001, "only-client")), identity(connect(7001, "n1")) })
  end)

  describe("with one CA below the other", function()
    before_each(function()
      pki:make("root", { extensions = certificates.AUTHORITY })
      pki:make("sub", { extensions = certificates.AUTHORITY, issuer = "root" })
    end)
    local function issue(name, ca)
      local authority <const> = { cert = pki.directory:read(ca .. ".pem"), key = pki.directory:read(ca .. ".key") }
      save(name, tls.certificate(authority, "n1", host))
    end

    for members, clients in pairs { root = "sub", sub = "root" } do
      it("belongs to the nearer CA if the members have " .. members, function()
        pki:join("ca.pem", members .. ".pem")
        issue("n1", members)
        issue("like-n1", clients)
        start_node(clients .. ".pem")
        assert.same({ "n1", "member" }, { identity(connect(7001, "like-n1")), identity(connect(7001, "n1")) })
      end)
    end

    it("cannot be the certificate of the node", function()
      pki:join("ca.pem", "root.pem")
      issue("n1", "sub")
      local options <const> = options_of("n1", "sub.pem")
      options.listen = host .. ":7001"
      assert.matches("use another CA for clients", (select(2, server.start(options))))
    end)
  end)

  it("keeps its connection until its CA is removed", function()
    local node <const>, admin <const> = start_node()
    local authority <const> = tls.client_authority()
    save("next", authority)
    save("renewed", tls.certificate(authority, "app"))
    local watch <const> = curl(7001, "/v3/watch", "-d", '{"create_request":{"key":"YXBwL2E="}}')
    wait_until(function() return watch.stdout:find "created" end)
    pki:join("clients.pem", "clients.pem", "next.pem")
    assert(node:reload_tls())
    pki.directory:write("clients.pem", "")
    assert.matches("--tls-client-ca: cannot use", select(3, node:reload_tls()), 1, true)
    assert(admin:put("app/a", "1").ok)
    wait_until(function() return watch.stdout:find "events" end)
    pki:join("clients.pem", "next.pem")
    assert(node:reload_tls())
    assert.is_true(watch:wait().code > 0)
    assert.same({ "nobody", "app" }, { identity(connect(7001, "app")), identity(connect(7001, "renewed")) })
  end)

  it("is asked for by the name of its CA", function()
    start_node()
    assert.matches("CA names\nCN ?= ?kvserver authority\nCN ?= ?kvserver client authority\n",
      pki:openssl(("s_client -connect %s:7001 </dev/null"):format(host)))
  end)

  it("needs TLS and tokens", function()
    for expected, arguments in pairs {
      ["requires TLS"] = { "--tokens" },
      ["requires --tokens"] = { "--tls-cert", "a", "--tls-key", "b", "--tls-ca", "c" },
    } do
      local result <const> = process.run {
        args = { process.self(), "--memory", "--tls-client-ca", "d", table.unpack(arguments) },
      }
      assert.equal(2, result.code)
      assert.matches("--tls-client-ca: " .. expected, result.stderr, 1, true)
    end
  end)

  it("comes from --pki, works once the node has noticed its CA, and is in the audit log", function()
    local function run(argument) return process.run { args = { process.self(), "--pki", pki:path "new", argument } } end
    for _, wrong in ipairs { "client:", "client:..", "client:a/b" } do assert.equal(2, run(wrong).code) end
    for _, name in ipairs { "client:app", "client:second" } do assert.equal(0, run(name).code) end
    pki:join("app.pem", "new/clients/app/cert.pem")
    pki:join("app.key", "new/clients/app/key.pem")
    local node <close> = spawn_node()
    assert(connect(7001, "n1"):create_token(APP).ok)
    pki:join("clients.pem", "new/client-ca.pem")
    wait_until(function() return node.stderr:find "certificates_read" end)
    assert.equal(403, (put(connect(7001, "app"), "other")))
    wait_until(function() return node.stderr:find '"forbidden","token":"app"[^\n]*"certificate":"app"' end)
  end)

  it("is in the log if it is ignored, and so is a CA that expires soon #long", function()
    local ends <const> = os.time() + 3600
    pki:make("brief", { extensions = certificates.AUTHORITY, ends = ends })
    pki:make("foreign", { issuer = "ca", extensions = CLIENT })
    pki:make("odd", { issuer = "clients", subject = "app:x", extensions = CLIENT })
    pki:join("clients.pem", "clients.pem", "brief.pem")
    local node <close> = spawn_node()
    assert.matches("certificate_expires_seconds " .. ends, connect(7001, "n1"):http("GET", "/metrics").body)
    for _, name in ipairs { false, "app", "foreign", "odd" } do put(connect(7001, name or nil), "a") end
    wait_until(function() return node.stderr:find "CN=app:x[^\n]*expected one common name" end)
    assert.matches("CN=foreign[^\n]*CN=kvserver authority[^\n]*cannot be verified", node.stderr)
    assert.equal(2, select(2, node.stderr:gsub("client_certificate_ignored", "")))
    assert.matches("certificate_expires[^\n]*clients.pem[^\n]*CN=brief", node.stderr)
  end)

  it("works in kvctl", function()
    start_node()
    local function run(...)
      return kvctl.run({ endpoints = host .. ":7001" }, "--ca", pki:path "ca.pem", "--cert", pki:path "app.pem", ...)
    end
    assert.equal(0, run("--key", pki:path "app.key", "put", "app/a", "1").code)
    assert.equal('{"key":"app/a","value":"1"}\n', run("export", "app/", "--key", pki:path "app.key").stdout)
    assert.matches("needs all of --cert, --key and --ca", run("ls").stderr, 1, true)
    assert.matches("needs all of --cert, --key and --ca", run("ls", "--key", "").stderr, 1, true)
    assert.matches(" %-%-key: cannot use", run("ls", "--key", pki:path "late.key").stderr)
  end)
end)
