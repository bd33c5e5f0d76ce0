-- Tests access tokens (--tokens): which requests each token allows.
local certificates = require "spec.support.certificates"
local client = require "kvserver.client"
local closed_port = require "spec.support.closed_port"
local http = require "spec.support.http"
local nodes = require "spec.support.nodes"
local own_host = require("kvserver.cluster").own_host
local routes = require "native.routes"
local task = require "kvserver.task"
local tls = require "kvserver.tls"
local virtual_time = require "spec.support.virtual_time"

local NO_TOKEN <const>, FORBIDDEN <const> = 401, 403
local MEMBER <const> = '{"id":"n9","address":"invalid"}' -- n9 must not become a member
local SESSION <const> = "11111111-2222-3333-4444-555555555555"

-- Requests for each route of the API. The first element of each request is the permission that it needs:
--   - "nothing": no token
--   - "optional": no token, but an unknown one is refused
--   - "holder": any token
--   - "token": any token, or a member that forwards the request
--   - "read", "write", "both": the right to read, to write, or to read and write the prefix app/
--   - "writer": the right to write at least one key
--   - "admin": an admin token
--   - "cluster", "join": like "token" and "admin", but the certificate of the joining node n9 is enough
local REQUESTS <const> = {
  ["GET /kv/{key}"] = { { "read", "GET /kv/app%2Fa" }, { "read", "HEAD /kv/app/a" } },
  ["PUT /kv/{key}"] = {
    { "write", "PUT /kv/app/a", '{"value":"1"}' },
    { "write", "PUT /kv/app/a?mode=async", '{"value":"1"}' },
    { "write", "PUT /kv/app/a", "1", "Content-Type: application/octet-stream" },
    { "both", "PUT /kv/app/a", '{"value":"1"}', "If-None-Match: *" },
  },
  ["DELETE /kv/{key}"] = { { "write", "DELETE /kv/app/a" }, { "both", "DELETE /kv/app/a", nil, "If-Match: *" } },
  ["POST /kv/cas"] = { { "both", "POST /kv/cas", '{"key":"app/a","expected":"1","value":"2"}' } },
  ["POST /kv/add"] = { { "both", "POST /kv/add", '{"key":"app/a"}' } },
  ["POST /kv/mget"] = { { "read", "POST /kv/mget", '{"keys":["app/b","app/a"]}' } },
  ["POST /kv/mput"] = {
    { "write", "POST /kv/mput", '{"entries":[{"key":"app/b","value":"1"},{"key":"app/a","value":"1"}]}' },
    { "write", "POST /kv/mput", '{"entries":[{"key":"app/a","value":"1","ttl_ms":5000}]}' },
  },
  ["POST /kv/mdelete"] = { { "write", "POST /kv/mdelete", '{"keys":["app/b","app/a"]}' } },
  ["GET /kv"] = { { "read", "GET /kv?prefix=app/" }, { "read", "GET /kv?prefix=app/a&after=app/b&keys_only=true" } },
  ["DELETE /kv"] = { { "write", "DELETE /kv?prefix=app/" } },
  ["POST /txn"] = {
    { "read", "POST /txn", '{"if":[{"key":"app/a","exists":true}],"then":[]}' },
    { "read", "POST /txn", '{"then":[{"get":"app/a"}]}' },
    { "write", "POST /txn", '{"then":[{"put":"app/a","value":"1"}]}' },
    { "write", "POST /txn", '{"then":[{"delete":"app/a"}]}' },
    { "both", "POST /txn", '{"then":[{"add":"app/a"}]}' },
    { "both", "POST /txn", '{"if":[{"key":"app/a","value":"1"}],"then":[],"else":[{"put":"app/a","value":"1"}]}' },
  },
  ["GET /watch"] = { { "read", "GET /watch?key=app/a&wait=1ms" }, { "read", "GET /watch?prefix=app/&wait=1ms" } },
  ["GET /leases"] = { { "token", "GET /leases" } },
  ["POST /leases"] = { { "writer", "POST /leases", '{"ttl_ms":5000}' } },
  ["POST /leases/{lease}/renew"] = { { "writer", "POST /leases/LEASE/renew" } },
  ["GET /leases/{lease}"] = { { "writer", "GET /leases/LEASE" } },
  ["DELETE /leases/{lease}"] = { { "writer", "DELETE /leases/LEASE" } },
  ["GET /ops/{op_id}"] = { { "token", "GET /ops/n1-0000000000000001-1" } },
  ["GET /healthz"] = { { "nothing", "GET /healthz" } },
  ["GET /livez"] = { { "nothing", "GET /livez" } },
  ["GET /readyz"] = { { "nothing", "GET /readyz" } },
  ["GET /status"] = { { "token", "GET /status" } },
  ["GET /metrics"] = { { "token", "GET /metrics" } },
  ["GET /cluster"] = { { "cluster", "GET /cluster" } },
  ["POST /cluster/members"] = { { "join", "POST /cluster/members", MEMBER } },
  ["PUT /cluster/members/{id}"] = { { "admin", "PUT /cluster/members/n9", '{"role":"voter"}' } },
  ["DELETE /cluster/members/{id}"] = { { "admin", "DELETE /cluster/members/n9" } },
  ["POST /cluster/dry-run/members"] = {
    { "admin", "POST /cluster/dry-run/members", MEMBER },
  },
  ["PUT /cluster/dry-run/members/{id}"] = { { "admin", "PUT /cluster/dry-run/members/n9", '{"role":"voter"}' } },
  ["DELETE /cluster/dry-run/members/{id}"] = { { "admin", "DELETE /cluster/dry-run/members/n9" } },
  ["POST /cluster/leader"] = { { "admin", "POST /cluster/leader", '{"id":"n1"}' } },
  ["POST /snapshot"] = { { "admin", "POST /snapshot" } },
  ["GET /usage"] = { { "read", "GET /usage?prefix=app/" } },
  ["GET /clients"] = { { "admin", "GET /clients" } },
  ["GET /backup"] = { { "admin", "GET /backup" } },
  ["GET /backup/log"] = { { "admin", "GET /backup/log?after=0" } },
  ["GET /tokens"] = { { "admin", "GET /tokens" } },
  ["POST /tokens"] = { { "admin", "POST /tokens", '{"id":"-","grants":{"":"rw"}}' } },
  ["POST /tokens/{id}/rotate"] = { { "admin", "POST /tokens/nobody/rotate" } },
  ["DELETE /tokens/{id}"] = { { "admin", "DELETE /tokens/nobody" } },
  ["GET /v1/kv/{key}"] = { { "read", "GET /v1/kv/app/a" }, { "read", "GET /v1/kv/app/a?keys" } },
  ["PUT /v1/kv/{key}"] = {
    { "write", "PUT /v1/kv/app/a", "1" }, { "both", "PUT /v1/kv/app/a?cas=1", "1" },
    { "both", "PUT /v1/kv/app/a?acquire=" .. SESSION }, { "both", "PUT /v1/kv/app/a?release=" .. SESSION },
  },
  ["DELETE /v1/kv/{key}"] = {
    { "write", "DELETE /v1/kv/app/a" }, { "write", "DELETE /v1/kv/app/a?recurse" },
    { "both", "DELETE /v1/kv/app/a?cas=1" },
  },
  ["PUT /v1/txn"] = {
    { "write", "PUT /v1/txn", '[{"KV":{"Verb":"set","Key":"app/a"}}]' },
    { "read", "PUT /v1/txn", '[{"KV":{"Verb":"check-session","Key":"app/a"}}]' },
    { "both", "PUT /v1/txn", '[{"KV":{"Verb":"get","Key":"app/a"}},{"KV":{"Verb":"delete","Key":"app/a"}}]' },
  },
  ["PUT /v1/session/create"] = { { "writer", "PUT /v1/session/create", '{"TTL":"1h"}' } },
  ["PUT /v1/session/renew/{id}"] = { { "writer", "PUT /v1/session/renew/" .. SESSION } },
  ["PUT /v1/session/destroy/{id}"] = { { "writer", "PUT /v1/session/destroy/" .. SESSION } },
  ["GET /v1/session/info/{id}"] = { { "holder", "GET /v1/session/info/" .. SESSION } },
  ["GET /v1/session/list"] = { { "holder", "GET /v1/session/list" } },
  ["GET /v1/session/node/{node}"] = { { "holder", "GET /v1/session/node/n1" } },
  ["GET /v1/status/leader"] = { { "nothing", "GET /v1/status/leader" } },
  ["GET /v1/status/peers"] = { { "nothing", "GET /v1/status/peers" } },
  ["GET /v1/agent/self"] = { { "token", "GET /v1/agent/self" } },
  ["GET /v1/catalog/datacenters"] = { { "nothing", "GET /v1/catalog/datacenters" } },
  ["GET /v1/kv"] = { { "admin", "GET /v1/kv?keys" } }, -- no other token below may read all keys
  ["GET /session"] = { { "token", "GET /session" } },
  ["GET /"] = { { "nothing", "GET /" } },
  ["GET /ui"] = { { "nothing", "GET /ui" } },
  ["GET /openapi.json"] = { { "nothing", "GET /openapi.json" } },
  ["GET /ui/{file}"] = { { "nothing", "GET /ui/" }, { "nothing", "GET /ui/style.css" } },
  ["GET /version"] = { { "nothing", "GET /version" } },
  ["GET /health"] = { { "nothing", "GET /health" } },
  ["GET /v3/watch"] = { { "nothing", "GET /v3/watch" } },
  ["POST /grpc.health.v1.Health/Check"] = { { "nothing", "POST /grpc.health.v1.Health/Check" } },
  ["POST /grpc.health.v1.Health/Watch"] = { { "nothing", "POST /grpc.health.v1.Health/Watch", "[]" } },
}

-- The calls of etcd's API, each with a body for each permission. KEY stands for the field with the key app/a.
for call, bodies in pairs {
  ["kv/range"] = { read = "{KEY}" },
  ["kv/put"] = { write = "{KEY}", both = '{KEY,"prev_kv":true}' },
  ["kv/deleterange"] = { write = "{KEY}", both = '{KEY,"prev_kv":true}' },
  ["kv/txn"] = {
    read = '{"compare":[{KEY}]}', write = '{"failure":[{"request_put":{KEY}}]}',
    both = '{"compare":[{KEY}],"success":[{"request_delete_range":{KEY}}]}',
  },
  ["kv/compaction"] = { admin = '{"revision":1}' }, -- no other token below may write all keys
  ["watch"] = { holder = "{}" }, -- a watch is refused inside the stream: etcd/tokens_spec.lua
  ["lease/grant"] = { writer = '{"TTL":60}' },
  ["lease/keepalive"] = { writer = '{"ID":1}' },
  ["lease/revoke"] = { writer = '{"ID":1}' },
  ["lease/timetolive"] = { holder = '{"ID":1}' },
  ["lease/leases"] = { token = "{}" },
  ["cluster/member/list"] = { nothing = "{}" },
  ["maintenance/status"] = { optional = "{}" },
  ["maintenance/transfer-leadership"] = { admin = "{}" },
  ["maintenance/snapshot"] = { admin = "{}" },
  ["auth/status"] = { nothing = "{}" },
  ["maintenance/alarm"] = { token = "{}" },
  ["maintenance/defragment"] = { token = "{}" },
  ["auth/authenticate"] = { nothing = "{}" },
  ["kv/rangestream{call}"] = { nothing = "{}" },
  ["auth/{call}"] = { nothing = "{}" },
  ["cluster/{call}"] = { nothing = "{}" },
  ["maintenance/{call}"] = { nothing = "{}" },
  ["lock/lock"] = { both = '{"name":"YXBw","lease":1}' }, -- the name is app
  ["lock/unlock"] = { write = "{KEY}" },
  ["election/campaign"] = { both = '{"name":"YXBw","lease":1}' },
  ["election/proclaim"] = { both = '{"leader":{KEY,"rev":1}}' },
  ["election/resign"] = { both = '{"leader":{KEY,"rev":1}}' },
  ["election/leader"] = { read = '{"name":"YXBw"}' },
  ["election/observe"] = { holder = "[]" }, -- a valid stream has no end: etcd/locks_spec.lua
} do
  local route <const> = "POST /v3/" .. call
  REQUESTS[route] = {}
  for needs, body in pairs(bodies) do
    table.insert(REQUESTS[route], { needs, (route:gsub("{call}", "any")), (body:gsub("KEY", '"key":"YXBwL2E="')) })
  end
end

local ANY <const> = "optional holder token cluster "
local ALL <const> = ANY .. "read write both writer join admin"
local UNKNOWN_SECRET <const> = ("A"):rep(43)

local TOKENS <const> = {
  { id = "other", grants = { ["app/ab"] = "rw", other = "rw" } },
  { id = "reader", grants = { ["app/"] = "r" } },
  { id = "writer", grants = { ["app/"] = "w" } },
  { id = "app", grants = { ["app/"] = "rw" } },
  { id = "ops", admin = true },
}

-- The kinds of identity. The node n1 is the only member, and n9 has a certificate from the same authority.
--   - `token`: the token whose secret is sent
--   - `certificate`: the name in the certificate of the connection
--   - `by_member`, `for_member`: the headers of a forwarded request
--   - `may`: the permissions
--   - `refusal`: the status of all other requests (default: FORBIDDEN)
local IDENTITIES <const> = {
  { "no token", may = "optional", refusal = NO_TOKEN },
  { "an unknown token", token = "unknown", may = "", refusal = NO_TOKEN },
  { "a token for another prefix", token = "other", may = ANY .. "writer" },
  { "a read-only token", token = "reader", may = ANY .. "read" },
  { "a write-only token", token = "writer", may = ANY .. "write writer" },
  { "a token with both rights", token = "app", may = ANY .. "read write both writer" },
  { "an admin token", token = "ops", may = ALL },
  { "the secret of the console", token = "console", may = ALL },
  { "the certificate of a token", certificate = "reader", may = ANY .. "read" },
  { "the certificate of an unknown token", certificate = "unknown", may = "", refusal = NO_TOKEN },
  { "a member's certificate", certificate = "n1", may = ALL },
  { "a member's certificate and a token", certificate = "n1", token = "reader", may = ANY .. "read" },
  { "a member's certificate and an unknown token", certificate = "n1", token = "unknown", may = "",
    refusal = NO_TOKEN },
  { "the certificate of a joining node", certificate = "n9", may = "optional cluster join", refusal = NO_TOKEN },
  { "no token, forwarded by a member", certificate = "n1", by_member = "1", may = "optional token cluster",
    refusal = NO_TOKEN },
  { "a token's name, forwarded by a member", certificate = "n1", by_member = "certificate=reader",
    may = ANY .. "read" },
  { "an unknown name, forwarded by a member", certificate = "n1", by_member = "certificate=unknown", may = "",
    refusal = NO_TOKEN },
  { "a member's id, forwarded by a member", certificate = "n1", for_member = "n1", may = ALL },
  { "a token's name, forwarded by a joining node", certificate = "n9", by_member = "certificate=ops", may = "optional",
    refusal = NO_TOKEN },
  { "a member's id, forwarded by a joining node", certificate = "n9", for_member = "n1", may = "optional",
    refusal = NO_TOKEN },
  { "forwarding headers, but no certificate", by_member = "certificate=ops", for_member = "n1", may = "optional",
    refusal = NO_TOKEN },
}

virtual_time.use()

describe("with --tokens,", function()
  local pki, node, console, secrets
  lazy_setup(function()
    pki = certificates.new { "n1", "n9" }
    local authority <const> = tls.client_authority()
    pki.directory:write("clients.pem", authority.cert)
    for _, name in ipairs { "reader", "unknown" } do pki:issue(name, authority) end
    node = http.node(pki:options("n1", { tokens = true, tls_client_ca = pki:path "clients.pem" }))
    secrets = { console = node.server:console_secret(), unknown = UNKNOWN_SECRET }
    console = client.connect(node:url(), { token = secrets.console })
    for _, token in ipairs(TOKENS) do secrets[token.id] = assert(console:create_token(token).secret) end
  end)
  lazy_teardown(function()
    console:close()
    node:__close()
    pki:__close()
  end)

  local function connect(identity)
    local name <const> = identity.certificate
    if not name then return client.connect(node:url()) end
    return client.connect((node:url():gsub("^http", "https")),
      { ca = pki:path "ca.pem", cert = pki:path(name .. ".pem"), key = pki:path(name .. ".key") })
  end

  -- Sends a request, and returns the status of the response. Replaces LEASE in the path with the number of a new lease.
  -- The lease belongs to the token. If the token may not create leases, the lease belongs to the console.
  local function status(connection, identity, request)
    local _ <const>, line, body, header = table.unpack(request, 1, 4)
    local secret <const> = secrets[identity.token]
    if line:find "LEASE" then
      local own <close> = client.connect(node:url(), { token = secret })
      line = line:gsub("LEASE", own:grant_lease(60000).lease or console:grant_lease(60000).lease)
    end
    local headers <const> = {
      Authorization = secret and "Bearer " .. secret,
      ["X-Forwarded-By-Member"] = identity.by_member, ["X-Forwarded-For-Member"] = identity.for_member,
    }
    if header then headers[header:match "^[^:]+"] = header:match ": (.*)" end
    local method <const>, target <const> = line:match "(%S+) (.*)"
    local options <const> = { body = body, headers = headers, follow = false }
    local response <const> = assert(connection:http(method, target, options))
    local lacks_token <const> = response.status == 400 and response.body:find "etcdserver: user name is empty"
    return lacks_token and NO_TOKEN or response.status
  end

  for _, identity in ipairs(IDENTITIES) do
    it("every route checks the rights of a request with " .. identity[1], function()
      local connection <close> = connect(identity)
      local may <const>, wrong <const> = { nothing = true }, {}
      for permission in identity.may:gmatch "%S+" do may[permission] = true end
      for _, route in ipairs(routes.list(node.server)) do
        local refusal = identity.refusal or FORBIDDEN
        if route:find " /v1/" then refusal = FORBIDDEN end -- Consul has no 401
        for _, request in ipairs(REQUESTS[route] or error("the table REQUESTS has no row for " .. route)) do
          local got <const> = status(connection, identity, request)
          local is_right = got == refusal
          if may[request[1]] then is_right = got ~= NO_TOKEN and got ~= FORBIDDEN end
          if not is_right then wrong[#wrong + 1] = request[2] .. ": " .. got end
        end
      end
      assert.same({}, wrong)
    end)
  end
end)

describe("an access token", function()
  local node, console
  before_each(function()
    node = http.node { tokens = true }
    console = client.connect(node:url(), { token = node.server:console_secret() })
  end)
  after_each(function()
    console:close()
    node:__close()
  end)

  local function connect(secret, options)
    options = options or {}
    options.token = secret
    return client.connect(node:url(), options)
  end

  it("is accepted in the header X-Token, and after `Bearer` or `bearer` in the header Authorization", function()
    local secret <const> = console:create_token({ id = "a", grants = { [""] = "r" } }).secret
    for _, header in ipairs { "Authorization: Bearer ", "authorization: bearer ", "X-Token: " } do
      assert.equal(404, node:ask("GET /kv/a", nil, { header .. secret }).status)
    end
    local refused <const> = node:ask("GET /kv/a", nil, { "Authorization: Basic " .. secret })
    assert.same({ 401, "Bearer" }, { refused.status, refused.headers["www-authenticate"] })
  end)

  it("is asked for with a word on redirects, if a write lacks it", function()
    assert.matches("drop Authorization when a follower redirects", node:ask("PUT /kv/a", '{"value":"1"}').body)
    assert.not_matches("redirect", node:ask("GET /kv/a").body)
  end)

  it("is not hidden by the credentials of a proxy", function()
    local secret <const> = console:create_token({ id = "a", grants = { [""] = "r" } }).secret
    local tokens <const> = { "X-Token: ", "Authorization: Bearer  " }
    for _, proxy in ipairs { "Authorization: Basic dTpw", "Authorization: Bearer eyJ.of.proxy" } do
      for _, token in ipairs(tokens) do
        assert.equal(404, node:ask("GET /kv/a", nil, { proxy, token .. secret }).status, token)
      end
      assert.equal(401, node:ask("GET /kv/a", nil, { proxy }).status)
    end
    local unknown <const> = "Authorization: Bearer " .. ("x"):rep(#secret)
    assert.equal(401, node:ask("GET /kv/a", nil, { unknown, "X-Token: " .. secret }).status)
  end)

  it("is shown by GET /session", function()
    local secret <const> = console:create_token({ id = "a", grants = { k = "rw" } }).secret
    assert.equal('{"ok":true,"token":{"id":"a","grants":{"k":"rw"},"admin":false}}',
      node:ask("GET /session", nil, { "X-Token: " .. secret }).body)
  end)

  it("is neither stored nor accepted in a cookie, which browsers send to all ports of a host", function()
    local secret <const> = console:create_token({ id = "a", admin = true }).secret
    for _, method in ipairs { "POST", "DELETE" } do
      local response <const> = node:ask(method .. " /session", "", { "X-Token: " .. secret })
      assert.same({ 405 }, { response.status, response.headers["set-cookie"] })
    end
    assert.equal(401, node:ask("GET /kv/k", nil, { "Cookie: kvserver=" .. secret }).status)
  end)

  it("is refused if any one character of the secret is wrong", function()
    for _, secret in ipairs { node.server:console_secret(), console:create_token({ id = "a", admin = true }).secret } do
      assert.equal(200, node:ask("GET /status", nil, { "X-Token: " .. secret }).status)
      for i = 1, #secret do
        local wrong <const> = secret:sub(1, i - 1) .. (secret:sub(i, i) == "A" and "B" or "A") .. secret:sub(i + 1)
        assert.equal(NO_TOKEN, node:ask("GET /status", nil, { "X-Token: " .. wrong }).status, i)
      end
    end
  end)

  it("is listed without its secret", function()
    local secret <const> = console:create_token({ id = "a", grants = { ["a/"] = "rw", b = "r" } }).secret
    assert.matches("^[%w_-]+$", secret)
    assert.equal(43, #secret)
    assert.same({ { id = "a", grants = { ["a/"] = "rw", b = "r" }, admin = false } }, console:tokens().tokens)
  end)

  it("expires after the given time", function()
    local secret <const> = console:create_token({ id = "a", grants = { [""] = "r" }, expires_in_ms = 2000 }).secret
    local c <close> = connect(secret)
    task.sleep(1999)
    assert.equal("not_found", c:get("a").err_code)
    task.sleep(1)
    assert.equal("unauthorized", c:get("a").err_code)
  end)

  it("keeps its old secret for an hour after a rotation", function()
    local secrets <const> = { console:create_token({ id = "a", grants = { [""] = "r" } }).secret }
    for i = 2, 3 do secrets[i] = console:rotate_token("a").secret end
    local codes <const> = {}
    for i, secret in ipairs(secrets) do
      local c <close> = connect(secret)
      codes[i] = c:get("a").err_code
    end
    assert.same({ "unauthorized", "not_found", "not_found" }, codes)
    local rest_ms <const> = console:tokens().tokens[1].old_secret_expires_in_ms
    assert(rest_ms > 3590000 and rest_ms <= 3600000, rest_ms)
  end)

  it("has its own sequence numbers, even if two tokens use the same client_id", function()
    for i, id in ipairs { "a", "b" } do
      local c <close> = connect(console:create_token({ id = id, grants = { [""] = "rw" } }).secret, { client_id = "c" })
      assert.is_nil(c:put("k", tostring(i)).replay)
    end
    assert.equal("2", console:get("k").value)
  end)

  it("is created, rotated and removed once if the request is repeated with the same client_id and seq", function()
    local admin <const> = "X-Token: " .. console:create_token({ id = "ops", admin = true }).secret
    for seq, row in ipairs {
      { "POST /tokens", ',"id":"app","admin":true' }, { "POST /tokens/app/rotate", "" },
      { "DELETE /tokens/app", "" },
    } do
      local body <const> = ('{"client_id":"c","seq":%d%s}'):format(seq, row[2])
      local request <const> = http.request(row[1], body, { admin })
      local connection <close> = http.connect_from("127.0.0.1", node.server:port())
      connection:send(request:rep(2)) -- the second request arrives before the first one is applied
      local first <const>, early = connection:receive(), connection:receive()
      assert.same({ 200, seq < 3 }, { first.status, first.body:find '"secret"' ~= nil })
      for _, again in ipairs { early, node:ask(row[1], body, { admin }) } do
        assert.same({ 200, "same", '{"ok":true}' }, { again.status, again.headers["x-replay"], again.body })
      end
    end
    assert.equal(1, #console:tokens().tokens)
    local too_long <const> = { admin, "X-Client-Id: " .. ("c"):rep(257), "X-Seq: 1" }
    assert.equal(400, node:ask("DELETE /tokens/ops", nil, too_long).status)
  end)

  it("has its own sequence numbers for membership changes, too", function()
    local function change(c)
      return assert(c:http("DELETE", "/cluster/members/n9", { body = '{"client_id":"c","seq":1}' })).status
    end
    local a <close> = connect(console:create_token({ id = "a", admin = true }).secret)
    local b <close> = connect(console:create_token({ id = "b", admin = true }).secret)
    assert.is_true(a:put("k", "1", { client_id = "c", seq = 1 }).ok)
    assert.equal(409, change(a)) -- the put has used this seq
    assert.equal(404, change(b))
  end)

  it("keeps its sequence numbers after a rotation, but loses them if it is removed and created again", function()
    local function replay(secret, seq)
      local c <close> = connect(secret)
      local response <const> = c:put("k", "1", { client_id = "c", seq = seq })
      return assert(response.ok) and response.replay
    end
    assert.is_nil(replay(console:create_token({ id = "a", admin = true }).secret, 9))
    assert.equal("same", replay(console:rotate_token("a").secret, 9))
    assert(console:remove_token("a").ok)
    assert.is_nil(replay(console:create_token({ id = "a", admin = true }).secret, 1))
    assert.is_nil(replay(console:create_token({ id = "a", admin = true, remove_others = true }).secret, 1))
  end)

  it("shares no sequence numbers with clients that have no token", function()
    local c <close> = connect(console:create_token({ id = "a", admin = true }).secret, { client_id = "c" })
    for _, id in ipairs { "c", "a/c" } do assert(console:put("k", "1", { client_id = id, seq = 9 }).ok) end
    assert.is_nil(c:put("k", "2").replay)
  end)

  it("allows a client_id of at most 256 bytes", function()
    local c <close> = connect(console:create_token({ id = "a", admin = true }).secret)
    assert.is_true(c:put("k", "1", { client_id = ("c"):rep(256), seq = 1 }).ok)
    assert.equal("bad_request", c:put("k", "1", { client_id = ("c"):rep(257), seq = 1 }).err_code)
  end)

  it("that is created with remove_others replaces all other tokens, even a token with the same id", function()
    local old <const> = {}
    for i, id in ipairs { "ops", "app" } do old[i] = console:create_token({ id = id, admin = true }).secret end
    local c <close> = connect(old[2])
    local secret <const> = c:create_token({ id = "ops", admin = true, remove_others = true }).secret
    assert.equal("unauthorized", c:get("k").err_code)
    for _, removed in ipairs(old) do
      local thief <close> = connect(removed)
      assert.equal("unauthorized", thief:get("k").err_code)
    end
    local left <close> = connect(secret)
    assert.same({ { id = "ops", grants = {}, admin = true } }, left:tokens().tokens)
  end)

  it("ends its watches when it expires, even if the watches deliver changes continuously", function()
    local secret <const> = console:create_token({ id = "a", grants = { [""] = "r" }, expires_in_ms = 2000 }).secret
    local connection <close> = node:connect()
    connection:send(http.request("GET /watch?prefix=", nil, { "X-Token: " .. secret, "Accept: text/event-stream" }))
    connection:receive_head()
    local writes <const> = task.spawn(function()
      while true do
        assert(console:put("k", "1").ok)
        task.sleep(5)
      end
    end)
    assert.matches('event: change\ndata: {"index":', connection:receive_chunks())
    writes:cancel()
  end)

  it("is told first that it may not write the key of an addition, also in a transaction", function()
    local other <close> = connect(console:create_token({ id = "a", grants = { a = "rw" } }).secret)
    assert.matches('has no right to write "b"', other:add("b").err_msg)
    assert.matches('has no right to write "b"', other:txn { ["then"] = { { add = "b" } } }.err_msg)
  end)

  it("needs the right for each key of a request, not only for the first one", function()
    local header <const> = { "X-Token: " .. console:create_token({ id = "a", grants = { a = "rw" } }).secret }
    for _, request in ipairs {
      { "POST /kv/mget", '{"keys":["a","KEY"]}' }, { "POST /kv/mdelete", '{"keys":["a","KEY"]}' },
      { "POST /kv/mput", '{"entries":[{"key":"a","value":"1"},{"key":"KEY","value":"1"}]}' },
      { "POST /txn", '{"then":[{"get":"a"},{"get":"KEY"}]}' },
      { "POST /txn", '{"if":[{"key":"a","exists":true},{"key":"KEY","exists":true}],"then":[]}' },
      { "PUT /v1/txn", '[{"KV":{"Verb":"get-tree","Key":"a"}},{"KV":{"Verb":"get-tree","Key":"KEY"}}]' },
    } do
      local function status(key) return node:ask(request[1], (request[2]:gsub("KEY", key)), header).status end
      assert.same({ 200, FORBIDDEN }, { status "a2", status "b" }, request[2])
    end
  end)

  it("is refused at once if an asynchronous write names a lease that it may not use", function()
    local secret <const> = console:create_token({ id = "a", grants = { a = "rw" } }).secret
    local owner <close>, header <const> = connect(secret), { "X-Token: " .. secret }
    local own <const>, foreign <const> = owner:grant_lease(60000).lease, console:grant_lease(60000).lease
    for line, body in pairs {
      ["PUT /kv/a"] = '{"value":"1","lease":%d}',
      ["POST /kv/mput"] = '{"entries":[{"key":"a","value":"1","lease":%d}]}',
    } do
      local function status(lease) return node:ask(line .. "?mode=async", body:format(lease), header).status end
      assert.same({ 202, FORBIDDEN }, { status(own), status(foreign) }, line)
    end
  end)

  it("lists the keys of a shared lease up to the page with a key that it may not read", function()
    local owner <close> = connect(console:create_token({ id = "a", grants = { k = "rw" } }).secret)
    local other <close> = connect(console:create_token({ id = "b", grants = { k = "w", k1 = "r" } }).secret)
    local lease <const> = owner:grant_lease(60000).lease
    assert(owner:mput { { key = "k1", value = "1", lease = lease }, { key = "k2", value = "1", lease = lease } }.ok)
    local page <const> = other:lease(lease, { limit = 1 })
    assert.same({ { "k1" }, "k1" }, { page.keys, page.next })
    assert.equal("forbidden", other:lease(lease, { after = page.next }).err_code)
  end)

  it("can use the leases that it was granted; a token that may write only other keys cannot", function()
    local owner <close> = connect(console:create_token({ id = "a", grants = { a = "rw" } }).secret)
    local grants <const> = { a1 = "rw", a2 = "rw", a3 = "rw" }
    local other <close> = connect(console:create_token({ id = "b", grants = grants }).secret)
    local admin <close> = connect(console:create_token({ id = "c", admin = true }).secret)
    local rotated <close> = connect(console:rotate_token("a").secret)
    local function use(c, lease)
      local outcomes <const> = {}
      for i, response in ipairs {
        c:put("a1", "1", { lease = lease }), c:mput { { key = "a2", value = "1", lease = lease } },
        c:txn { ["then"] = { { put = "a3", value = "1", lease = lease } } }, c:renew_lease(lease), c:lease(lease),
        c:release_lease(lease),
      } do
        outcomes[i] = response.err_code or "ok"
      end
      return table.concat(outcomes, " ")
    end
    for _, user in ipairs { owner, rotated, admin } do
      assert(owner:mput { { key = "a4", value = "1", ttl_ms = 60000 } }.ok)
      for _, lease in ipairs {
        owner:grant_lease(60000).lease, owner:put("a5", "1", { ttl_ms = 60000 }).lease, owner:get("a4").lease,
      } do
        assert.equal(("forbidden"):rep(6, " "), use(other, lease))
        assert.equal(("ok"):rep(6, " "), use(user, lease))
      end
    end
  end)

  it("does not allow reading or releasing a lease that is granted to another client while the request waits", function()
    local COUNT <const> = 40
    local secret <const> = console:create_token({ id = "a", grants = { mine = "rw" } }).secret
    local reader <close> = connect(secret)
    local writer <close> = connect(secret)
    local lease <const> = console:put("other", "1", { ttl_ms = 60000 }).lease
    local tasks <const> = {}
    for i = 1, COUNT do -- the log index of each put becomes the number of its lease
      tasks[i] = task.spawn(reader.lease, reader, lease + i, { min_index = lease + COUNT })
      tasks[COUNT + i] = task.spawn(console.put, console, "other" .. i, "1", { ttl_ms = 60000 })
      tasks[2 * COUNT + i] = task.spawn(writer.release_lease, writer, lease + i)
    end
    for i, done in ipairs(tasks) do
      local response <const> = assert(done:join())
      assert.equal(i > COUNT and i <= 2 * COUNT, response.ok == true)
    end
    assert.equal(COUNT + 1, #console:scan({ prefix = "other" }).entries)
  end)

  it("is removed together with the watches that use it, while other watches continue", function()
    local other <close> = connect(console:create_token({ id = "b", grants = { [""] = "r" } }).secret)
    local goes_on <const> = task.spawn(other.changes, other, { prefix = "", wait_ms = 60000 })
    local c <close> = connect(console:create_token({ id = "a", grants = { [""] = "r" } }).secret)
    local watch <const> = task.spawn(c.changes, c, { prefix = "", wait_ms = 60000 })
    assert(task.wait_until(function() return node.server:stats().watchers == 2 end, 5000))
    assert(console:remove_token("a").ok)
    assert.same({}, watch:join().events)
    assert.equal("unauthorized", c:changes({ prefix = "" }).err_code)
    assert(console:put("k", "1").ok)
    assert.equal("k", goes_on:join().events[1].changes[1].key)
  end)

  for _, read in ipairs {
    { "GET /kv/k?" }, { "GET /kv?prefix=&" }, { "POST /kv/mget?", '{"keys":["k"]}' }, { "GET /tokens?" },
    { "GET /backup?" },
  } do
    it("that is removed while its request waits gets no data from " .. read[1]:match "[^?]*", function()
      local token <const> = console:create_token { id = "a", admin = true }
      local connection <close> = node:connect()
      connection:start(http.request(read[1] .. "min_index=" .. token.index + 2, read[2],
        { "X-Token: " .. token.secret }))
      -- Both writes are applied in one turn, right before the read continues.
      local admin <const> = { "X-Token: " .. node.server:console_secret() }
      local writer <close> = node:connect()
      writer:send(http.request("DELETE /tokens/a", nil, admin) .. http.request("PUT /kv/k", '{"value":"1"}', admin))
      local response <const> = connection:receive()
      assert.same({ NO_TOKEN, "Bearer" }, { response.status, response.headers["www-authenticate"] })
    end)
  end

  it("that is removed while its client does not read gets no values that were written later", function()
    local COUNT <const> = 40
    local header <const> = { "X-Token: " .. console:create_token({ id = "a", grants = { [""] = "r" } }).secret }
    assert(console:put("padding", ("\1"):rep(60000)).ok)
    local connection <close> = node:connect()
    connection:start(http.request("GET /kv/padding", nil, header):rep(COUNT) .. http.request("GET /kv/k", nil, header))
    assert(console:get("padding").ok) -- the reads of `connection` now wait only for space
    assert(console:remove_token("a").ok and console:put("k", "new").ok)
    for _ = 1, COUNT do connection:receive() end
    assert.equal(NO_TOKEN, connection:receive().status)
  end)

  -- Sends a request with an admin token, and removes the token while the node decodes the body. Returns the status.
  local function status_after_removal(line)
    local header <const> = { "X-Token: " .. console:create_token({ id = "a", admin = true }).secret }
    local request <const> = http.request(line, ('{"read":[%s0]}'):format(("0,"):rep(3000000)), header)
    local connection <close> = node:connect()
    connection:send(request:sub(1, -2))
    for _ = 1, 1000 do task.yield() end -- gives the node enough turns to read the body
    connection:send(request:sub(-1))
    assert(console:remove_token("a").ok)
    return connection:receive().status
  end

  it("that is removed while a large body is decoded cannot change the members", function()
    assert.equal(NO_TOKEN, status_after_removal "DELETE /cluster/members/n9")
  end)

  it("that is removed while a large body is decoded gets no snapshot #long", function()
    assert.equal(NO_TOKEN, status_after_removal "POST /v3/maintenance/snapshot")
  end)

  it("gets the digests of /status only if it may read all keys", function()
    for id, grants in pairs { all = { [""] = "r" }, some = { ["app/"] = "rw" }, writer = { [""] = "w" } } do
      local c <close> = connect(console:create_token({ id = id, grants = grants }).secret)
      local status <const> = c:status()
      assert.is_number(status.last_applied)
      assert.same({ id == "all", id == "all" }, { status.state_digest ~= nil, status.keys_digest ~= nil }, id)
    end
    assert.is_string(console:status().state_digest)
  end)

  it("is checked before a large body is read", function()
    local connection <close> = node:connect()
    connection:send("PUT /kv/a HTTP/1.1\r\nHost: kv\r\nContent-Length: 8000000\r\n\r\n" .. ("x"):rep(5000))
    assert.equal(401, connection:receive().status)
  end)

  it("is checked before a chunked body is read", function()
    local connection <close> = node:connect()
    connection:send("PUT /kv/a HTTP/1.1\r\nHost: kv\r\nTransfer-Encoding: chunked\r\n\r\n700000\r\n" .. ("x"):rep(5000))
    assert.equal(401, connection:receive().status)
  end)

  it("can read only the results of its own asynchronous writes, unless it is an admin token", function()
    local headers <const> = {}
    for _, id in ipairs { "writer", "other", "admin" } do
      local token <const> = { id = id, grants = { [""] = "rw" }, admin = id == "admin" }
      headers[id] = { "X-Token: " .. console:create_token(token).secret }
    end
    local request <const> = "GET " .. node:ask("PUT /kv/k?mode=async", '{"value":"1"}', headers.writer).headers.location
    assert(console:put("later", "1").ok) -- the asynchronous write has its result now
    local statuses <const> = {}
    for id, header in pairs(headers) do statuses[id] = node:ask(request, nil, header).status end
    assert.same({ writer = 200, other = 404, admin = 200 }, statuses)
  end)

  it("cannot be created with an id that is already in use, without rights, or with unknown rights", function()
    assert(console:create_token({ id = "a", admin = true }).ok)
    local cases <const> = {
      { { id = "a", admin = true }, "id_used" }, { { id = "b" }, "bad_request" },
      { { id = "b", grants = { a = "x" } }, "bad_request" }, { { id = "b c", admin = true }, "bad_request" },
    }
    for _, case in ipairs(cases) do assert.equal(case[2], console:create_token(case[1]).err_code) end
  end)

  it("exists only if its creation has succeeded, even if two requests create tokens at the same time", function()
    local results <const> = {}
    for i = 1, 2 do
      results[i] = task.spawn(function()
        local c <close> = connect(node.server:console_secret())
        return c:create_token({ id = "t" .. i, admin = true })
      end)
    end
    for i = 1, 2 do results[i] = results[i]:join() end
    for _, result in ipairs(results) do assert(result.ok or result.err_code == "change_in_progress") end
    local created <const> = {}
    for i, result in ipairs(results) do created[#created + 1] = result.ok and "t" .. i or nil end
    local listed <const> = {}
    for i, token in ipairs(console:tokens().tokens) do listed[i] = token.id end
    assert.same(created, listed)
  end)
end)

describe("an access token that many addresses use", function()
  local function start(options)
    options.tokens = true
    local node <const>, headers = http.node(options), {}
    local console <close> = client.connect(node:url(), { token = node.server:console_secret() })
    for i = 1, 2 do headers[i] = { "X-Token: " .. console:create_token({ id = "t" .. i, admin = true }).secret } end
    return node, table.unpack(headers)
  end

  for _, forged in ipairs { "X-Other: 1", "X-Forwarded-By-Member: 1" } do
    it("cannot occupy all connections with its watches, with the header " .. forged, function()
      local node <close>, greedy, other = start { max_connections = 90 }
      local connections <const> = {}
      finally(function() for _, connection in ipairs(connections) do connection:__close() end end)
      local response
      repeat
        local connection <const> = http.connect_from("127.0.0." .. 2 + #connections % 2, node.server:port())
        connections[#connections + 1] = connection
        connection:send(http.request("GET /watch?prefix=", nil, { greedy[1], "Accept: text/event-stream", forged }))
        response = connection:receive_head()
      until response.status ~= 200
      assert.equal(429, response.status)
      assert.same({ "1", "close" }, { response.headers["retry-after"], response.headers.connection })
      assert.equal(404, node:ask("GET /kv/k", nil, other).status)
      for i = 1, 20 do connections[i]:__close() end
      assert(task.wait_until(function() return node:ask("GET /kv/k", nil, greedy).status == 404 end, 10000))
    end)
  end

  it("does not close a connection over which a member forwards the requests of other tokens, too", function()
    local node <close>, greedy, other = start { max_connections = 90 }
    local connections <const> = {}
    finally(function() for _, connection in ipairs(connections) do connection:__close() end end)
    local function ask(connection, token)
      connection:send(http.request("GET /kv/k", nil, { token[1], "X-Forwarded-By-Member: 1" }))
      return connection:receive().status
    end
    local shared <close> = http.connect_from("127.0.0.4", node.server:port())
    assert.equal(404, ask(shared, other))
    repeat
      connections[#connections + 1] = http.connect_from("127.0.0." .. 2 + #connections % 2, node.server:port())
    until ask(connections[#connections], greedy) ~= 404
    assert.same({ 404, 404 }, { ask(shared, greedy), ask(shared, other) })
  end)

  local LARGE <const> = ("x"):rep(1000000)

  -- Starts a node, and uses up the memory that one token can have for bodies. Returns the same values as `start`.
  local function start_without_memory()
    local node <const>, greedy, other = start { connections_bytes = 16 << 20, request_timeout_ms = 600000 }
    local connections <const>, put <const> = {}, http.request("PUT /kv/k?raw", LARGE, greedy)
    finally(function() for _, connection in ipairs(connections) do connection:__close() end end)
    for i = 1, 30 do
      connections[i] = http.connect_from("127.0.0." .. 2 + i % 3, node.server:port())
      connections[i]:start(put:sub(1, #put - #LARGE)) -- the body never arrives
    end
    return node, greedy, other
  end

  it("cannot occupy all memory for large bodies", function()
    local node <close>, _, other = start_without_memory()
    assert.equal(200, node:ask("PUT /kv/k?raw", LARGE, other).status)
  end)

  it("does not block the connection of a forwarding member when it has used up its memory", function()
    local node <close>, greedy, other = start_without_memory()
    local shared <close> = node:connect()
    for _, token in ipairs { greedy, other } do
      shared:send(http.request("PUT /kv/k?raw", LARGE, { token[1], "X-Forwarded-By-Member: 1" }))
      assert.equal(200, shared:receive().status)
    end
  end)

  it("cannot occupy all slots of the result cache for asynchronous writes", function()
    local node <close>, greedy, other = start { async_ops_max = 90 }
    local count = 0
    local response
    repeat
      local connection <close> = http.connect_from("127.0.0." .. 2 + count % 2, node.server:port())
      connection:send(http.request("DELETE /kv/k?mode=async", nil, greedy))
      count, response = count + 1, connection:receive()
    until response.status ~= 202
    assert.same({ 429, "1" }, { response.status, response.headers["retry-after"] })
    assert.equal(202, node:ask("DELETE /kv/k?mode=async", nil, other).status)
  end)
end)

describe("members with certificates and tokens", function()
  local pki, cluster
  lazy_setup(function()
    local host <const> = own_host()
    pki = certificates.new({ "n1", "n2", "n3", "n4", "n5" }, host)
    local own <const> = {}
    for _, id in ipairs { "n1", "n2", "n3" } do
      own[id] = pki:options(id, { tls_required = true, tokens = true, forward_writes = true })
    end
    cluster = nodes.cluster(nil, own, host)
    cluster:wait_leader()
  end)
  lazy_teardown(function()
    cluster:__close()
    pki:__close()
  end)

  -- Connects to a follower, with the certificate of the node `id`.
  local function connect_as(id)
    local _ <const>, followers = cluster:wait_leader()
    return client.connect("https://" .. cluster.peers[followers[1]], {
      ca = pki:path "ca.pem", cert = pki:path(id .. ".pem"), key = pki:path(id .. ".key"),
    })
  end

  it("accept all requests from each other, so the console of a follower can write", function()
    local c <close> = connect_as "n1"
    assert(c:put("k", "1").ok)
    assert(c:create_token({ id = "ops", admin = true }).ok)
    assert.equal(3, #c:cluster().members) -- the follower forwards this request to the leader
  end)

  it("accept a token at every node", function()
    local admin <close> = connect_as "n1"
    local secret <const> = admin:create_token({ id = "app", grants = { [""] = "rw" } }).secret
    for _, address in pairs(cluster.peers) do
      local c <close> = client.connect("https://" .. address, { ca = pki:path "ca.pem", token = secret })
      assert(task.wait_until(function() return c:put("k", "1").ok end, 5000))
    end
  end)

  it("let a node join with its certificate, but only with its own id", function()
    local c <close> = connect_as "n4"
    assert.equal("forbidden", c:add_member({ id = "n5", address = closed_port.ADDRESS }).err_code)
    assert.equal("unreachable", c:add_member({ id = "n4", address = closed_port.ADDRESS }).err_code)
    assert.equal("unauthorized", c:put("k", "1").err_code)
  end)
end)
