-- Tests the audit log. Each spec runs its nodes in a new process, whose stderr is the log.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local json = require "kvserver.json"
local uv = require "luv"

local PREAMBLE <const> = [[
  package.path = "./?.lua;" .. package.path
  local client, http = require "kvserver.client", require "spec.support.http"
  local task, wait_until = require "kvserver.task", require "spec.support.wait_until"
  local function start(options)
    options.tokens = true
    local node <const> = http.node(options)
    return node, client.connect(node:url(), { token = node.server:console_secret() })
  end
]]

-- Decodes a log that must contain only lines of the audit log. Removes the fields that are the same in all lines.
local function decode(text)
  local lines <const> = {}
  for line in text:gmatch "[^\n]+" do
    local fields <const> = assert(json.decode(line), line)
    assert.same({ "string", "info", "audit" }, { type(fields.ts), fields.level, fields.module })
    fields.ts, fields.level, fields.module = nil, nil, nil
    lines[#lines + 1] = fields
  end
  return lines
end

-- Runs a script with --log-level error and the default log format. Returns the lines of its log.
local function audit_of(source)
  local result <const> = child.run_script(PREAMBLE .. source, "--log-level", "error")
  assert.equal(0, result.code, result.stderr)
  return decode(result.stderr)
end

-- Returns the expected fields of the audit line for an HTTP request, such as "POST /tokens".
local function line_of(event, request, status, more)
  local fields <const> = { event = event, token = "", address = "127.0.0.1", status = status }
  fields.method, fields.route = request:match "^(%S+) (%S+)$"
  for name, value in pairs(more or {}) do fields[name] = value end
  return fields
end

describe("the audit log", function()
  it("has one line for the polls of each client of /backup/log, and one for each refusal", function()
    assert.same({
      line_of("admin", "POST /tokens", 200, { target = "a", options = "admin" }),
      line_of("admin", "POST /tokens", 200, { target = "b", options = "admin" }),
      line_of("admin", "GET /backup/log", 200, { token = "a" }),
      line_of("admin", "GET /backup/log", 200, { token = "b" }),
      line_of("unauthorized", "GET /backup/log", 401),
    }, audit_of [[
      local node <close>, console = start {}
      local a <const> = { "X-Token: " .. console:create_token({ id = "a", admin = true }).secret }
      local b <const> = { "X-Token: " .. console:create_token({ id = "b", admin = true }).secret }
      for _, headers in ipairs { a, a, b, a, b, {} } do node:ask("GET /backup/log", nil, headers) end]])
  end)

  it("has a JSON line for each administrative action, with its token, target and status", function()
    assert.same({
      line_of("admin", "POST /tokens", 200, { target = "ops", options = "admin" }),
      line_of("admin", "DELETE /tokens/nobody", 404, { token = "ops", target = "nobody" }),
      line_of("admin", "POST /cluster/leader", 404, { token = "ops", target = "n9" }),
      line_of("admin", "DELETE /cluster/members/n9", 404, { token = "ops", target = "n9" }),
      line_of("admin", "GET /backup", 200, { token = "ops" }),
    }, audit_of [[
      local node <close>, console = start {}
      local ops <const> = { "X-Token: " .. console:create_token({ id = "ops", admin = true }).secret,
        "X-Console-User: somebody-else" }
      node:ask("PUT /kv/a", '{"value":"1"}', ops)
      node:ask("DELETE /tokens/nobody", nil, ops)
      node:ask("POST /cluster/leader", '{"id":"n9"}', ops)
      node:ask("DELETE /cluster/members/n9", nil, ops)
      node:ask("GET /backup", nil, ops)]])
  end)

  it("has a line for an administrative action whose client has disconnected before the response", function()
    local lines <const> = audit_of [[
      local node <close>, console = start { request_timeout_ms = 60000 }
      local socket <const> = require("luv").new_tcp()
      socket:connect("127.0.0.1", node.server:port(), function()
        socket:write(http.request("GET /tokens?min_index=" .. node.server:status().last_applied + 20, nil,
          { "X-Token: " .. node.server:console_secret() }))
      end)
      local function has(metric) return console:http("GET", "/metrics").body:find("\n" .. metric .. "\n", 1, true) end
      wait_until(function() return has "kvserver_http_requests_in_flight 1" end)
      socket:close_reset()
      wait_until(function() return has "kvserver_http_connections 1" end)
      wait_until(function() return console:put("k", "1").ok and has "kvserver_http_requests_in_flight 0" end)]]
    assert.same({ 1, "admin", "/tokens", "127.0.0.1" }, { #lines, lines[1].event, lines[1].route, lines[1].address })
  end)

  it("abbreviates a long key or session in the path of a request without a valid token", function()
    assert.same({
      line_of("unauthorized", "GET /kv/session/*", 401),
      line_of("unauthorized", "GET /kv/0123*", 401),
    }, audit_of [[
      local node <close> = start {}
      node:ask("GET /kv/session/0123456789abcdef", nil, { "X-Token: wrong" })
      node:ask("GET /kv/0123456789abcdef0", nil, { "X-Token: wrong" })
    ]])
    local lines <const> = audit_of [[
      local node <close> = start {}
      node:ask("GET /v1/kv/session/0123456789abcdef")
      node:ask("PUT /v1/session/renew/01234567-89ab-cdef-0123-456789abcdef")
    ]]
    assert.same({ "/v1/kv/session/*", "/v1/session/renew/*" }, { lines[1].route, lines[2].route })
  end)

  it("has a line for each refused request, with the key that the token may not access", function()
    assert.same({
      line_of("forbidden", "PUT /kv/b", 403, { token = "a", key = "b" }),
      line_of("forbidden", "GET /backup", 403, { token = "a" }),
      line_of("unauthorized", "GET /kv/a", 401),
      line_of("forbidden", "GET /kv/a", 403),
      line_of("too_many_requests", "GET /openapi.json", 429),
    }, { table.unpack(audit_of [[
      local node <close>, console = start { max_connections = 70, request_timeout_ms = 60000 }
      local app <const> = { "X-Token: " .. console:create_token({ id = "a", grants = { a = "r" } }).secret }
      node:ask("PUT /kv/b", '{"value":"secret"}', app)
      node:ask("GET /backup", nil, app)
      node:ask("GET /kv/a", nil, { "X-Token: wrong" })
      node:ask("GET /kv/a", nil, { "Origin: http://other.example" })
      local open <const> = {}
      repeat
        open[#open + 1] = node:connect()
        open[#open]:send(http.request "GET /openapi.json")
      until open[#open]:receive().status ~= 200]], 2) })
  end)

  it("has a line when a non-member requests a members-only path and gets the error `forbidden`", function()
    assert.same({ line_of("forbidden", "POST /raft/request_vote", 403) }, audit_of [[
      local pki <close> = require("spec.support.certificates").new { "n1" }
      local node <close> = http.node(pki:options("n1", { tls_required = true, tokens = true }))
      local stranger <close> = client.connect("https://127.0.0.1:" .. node.server:port(), { ca = pki:path "ca.pem" })
      local body <const> = stranger:http("POST", "/raft/request_vote", { body = "{}" }).body
      assert(body:find '"err_code":"forbidden"', body)]])
  end)

  it("has a line for a refused request whose head is not valid", function()
    assert.same({ line_of("too_many_requests", "GET /status", 429) }, audit_of [[
      local node <close> = start { max_connections = 70, request_timeout_ms = 60000 }
      local open <const> = {}
      for i = 1, 70 do open[i] = node:connect() end
      open[70]:send "GET /status HTTP/1.1\r\n\r\n" -- the header Host is missing
      open[70]:receive()]])
  end)

  it("records refused requests for another client's lease; the responses do not reveal its keys", function()
    local lines <const> = audit_of [[
      local node <close>, console = start {}
      local app <const> = { "X-Token: " .. console:create_token({ id = "a", grants = { a = "rw" } }).secret }
      local lease <const> = console:put("hidden", "1", { ttl_ms = 60000 }).lease
      for _, request in ipairs {
        { "GET /leases/%d" }, { "DELETE /leases/%d" }, { "POST /leases/%d/renew" },
        { "PUT /kv/a", '{"value":"1","lease":%d}' },
      } do
        local response <const> = node:ask(request[1]:format(lease), request[2] and request[2]:format(lease), app)
        assert(response.status == 403 and not response.body:find "hidden", response.body)
      end]]
    assert.same({ 5, "forbidden" }, { #lines, lines[2].event })
  end)

  it("suppresses frequent refusals, but never an administrative action", function()
    local counts <const> = { admin = 0, unauthorized = 0 }
    for _, line in ipairs(audit_of [[
      local node <close>, console = start {}
      local connection <close> = node:connect()
      connection:send(http.request("GET /status"):rep(250))
      for _ = 1, 250 do connection:receive() end
      for _ = 1, 120 do console:tokens() end]]) do
      counts[line.event] = counts[line.event] + 1
    end
    assert.same({ 120, true }, { counts.admin, counts.unauthorized < 250 })
  end)

  it("has the client's address on both the follower and the leader if a request was forwarded", function()
    local lines <const> = audit_of [[
      local c <close> = require("spec.support.nodes").cluster { tokens = true, fixed_leader = "n1", real_time = true }
      c:wait_leader()
      local console <const> = c:client("n1", { token = c.servers.n1:console_secret() })
      local app <const> = { "X-Token: " .. console:create_token({ id = "a", grants = { a = "r" } }).secret }
      c:wait_applied("n2", c.servers.n1:status().last_applied)
      local socket <const>, answered = require("luv").new_tcp(), task.event()
      assert(socket:bind("127.0.0.9", 0))
      socket:connect(c.host, 7002, function()
        socket:write(http.request("PUT /kv/b?forward=true", '{"value":"1"}', { app[1], "X-Client-Address: 10.0.0.1" }))
        socket:read_start(function() answered:set() end)
      end)
      assert(answered:wait(15000))
      socket:close()]]
    assert.same({
      line_of("forbidden", "PUT /kv/b", 403, { token = "a", address = "127.0.0.9", key = "b", via = "127.0.0.1" }),
      line_of("forbidden", "PUT /kv/b", 403, { token = "a", address = "127.0.0.9" }),
    }, { table.unpack(lines, 2) })
  end)

  it("records the commands of the console, and the user who ran them", function()
    local dir <close> = directory.new()
    local data <const> = dir.path .. "/data"
    local node <close> = child.node { "--data", data, "--tokens", "--log-level", "error" }
    local code <const> = "token.create('app', { grants = { a = 'r' } }) pcall(log.level, 'loud') node.stop()"
    local console <const> = child.run({ "--console", data, "--rw", "-e", code }, nil, { SUDO_USER = "ann" })
    assert.equal(0, console.code, console.stderr)
    local lines <const> = decode(node:wait(20000).stderr)
    assert.same(line_of("admin", "POST /tokens", 200, { target = "app", user = "ann" }), table.remove(lines, 2))
    local commands <const> = {}
    for i, line in ipairs(lines) do
      assert.same({ "ann", uv.getuid() }, { line.user, line.uid })
      commands[i] = line.event .. " " .. line["do"]
    end
    assert.same({ "command token.create", "command log.level", "command_failed log.level", "command node.stop" },
      commands)
  end)

  it("records the console's writes of keys with the Unix user, and without values or long keys", function()
    local dir <close> = directory.new()
    local data <const> = dir.path .. "/data"
    local node <close> = child.node { "--data", data, "--tokens", "--log-level", "error" }
    local console <const> = child.run({ "--console", data, "--rw", "-e", [[
      kv.put('a"\n', "hidden") kv.get "a" kv.put("sessions/hidden-hidden", "1") kv.mput { b = "hidden" }
      kv.delete { prefix = "sessions/", dry_run = true } kv.delete { prefix = "sessions/" } kv.delete { all = true }
      node.stop()]],
    }, nil, { SUDO_USER = "ann", USER = "somebody" })
    assert.equal(0, console.code, console.stderr)
    local log <const>, commands <const> = node:wait(20000).stderr, {}
    assert.not_matches("hidden", log)
    for i, line in ipairs(decode(log)) do
      assert.same({ "ann", uv.os_get_passwd().username }, { line.user, line.unix_user })
      commands[i] = { line["do"], line.target }
    end
    assert.same({
      { "kv.put", 'a"\n' }, { "kv.put", "sessions/*" }, { "kv.mput" }, { "kv.delete", "sessions/*" },
      { "kv.delete", "*" }, { "node.stop" },
    }, commands)
  end)

  it("has a line for each expired token that a creation drops, or may have dropped #long", function()
    local result <const> = child.run_script(PREAMBLE .. [[
      local c <close> = require("spec.support.nodes").cluster { tokens = true, enable_faults = true }
      require("native.clock").show_log()
      local leader, others = c:wait_leader()
      local function create(id, count, expires_in_ms)
        local grants <const> = {}
        for i = 1, count do grants[("%04d"):format(i):rep(250)] = "r" end
        return c:client(leader, { token = c.servers[leader]:console_secret(), timeout_ms = 60000, follow = false })
          :create_token { id = id, grants = grants, expires_in_ms = expires_in_ms }
      end
      for _, id in ipairs { "a", "b", "c" } do assert(create(id, 50, 0).ok) end
      for i = 1, 9 do assert(create("t" .. i, 99).ok) end
      assert(create("first", 100).ok)
      assert(create("refused", 100).err_code == "too_large")
      for _, id in ipairs(others) do c.servers[leader]:fault_hold(id) end
      assert(create("overwritten", 50).err_code == "not_leader")
      c:crash(leader)
      leader, others = c:wait_leader()
      assert(create("refused", 100).err_code == "too_large")
      c:crash(others[1])
      assert(create("uncommitted", 50).err_code == "timeout")]])
    assert.equal(0, result.code, result.stderr)
    local lines <const> = {}
    for line in result.stderr:gmatch '[^\n]*"token_dropped"[^\n]*' do lines[#lines + 1] = line end
    assert.same({
      { event = "token_dropped", target = "a" }, { event = "token_dropped", target = "b" },
      { event = "token_dropped", target = "c", outcome = "unknown" },
    }, decode(table.concat(lines, "\n")))
  end)

  it("does not exist without --tokens", function()
    assert.same({}, audit_of [[
      local node <close> = http.node()
      node:ask "GET /backup"
      node:ask("GET /kv/a", nil, { "Origin: http://other.example" })]])
  end)
end)
