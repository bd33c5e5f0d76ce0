-- Tests kvctl and --join with a name that has several addresses, of which the first cannot serve.
local certificates = require "spec.support.certificates"
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local server = require "kvserver.server"
local surroundings = require "spec.support.surroundings"
local task = require "kvserver.task"
local uv = require "luv"

local TIMEOUT_MS <const>, ENDPOINT <const> = 120000, "kv.site.test:7001"

local World = {}
World.__index = World

function World:__close()
  for _, one in ipairs(self) do one:close() end
  self.pki:__close()
  self.around:__close()
end

-- Starts a node at the second address of the name. Its certificate lists the name, but no address.
local function world()
  local first <const>, second <const> = cluster.own_host(), cluster.own_host()
  local pki <const> = certificates.new({ "n1", "n2", "n3" }, "kv.site.test")
  local both <const> = first .. " " .. second
  return setmetatable({
    assert(server.start(pki:options("n1", {
      listen = second .. ":7001", join = second .. ":7002", bootstrap = true, enable_faults = true,
    }))),
    first = first, second = second, pki = pki,
    around = surroundings.new { names = { ["kv.site.test"] = both, other = both } },
  }, World)
end

function World:run(...)
  return process.run {
    args = { kvctl.PATH, "--timeout", "1m", "--ca", self.pki:path "ca.pem", ... }, env = self.around.env,
    timeout_ms = TIMEOUT_MS,
  }
end

function World:kvctl(...)
  local result <const> = self:run("--endpoints", ENDPOINT, ...)
  assert.equal(0, result.code, result.stderr)
  return result.stdout
end

function World:join(listen)
  local files <const> = self.pki:options "n2"
  local node <close> = process.spawn { env = self.around.env, args = {
    process.self(), "--id", "n2", "--memory", "--listen", listen, "--join", ENDPOINT,
    "--tls-cert", files.tls_cert, "--tls-key", files.tls_key, "--tls-ca", files.tls_ca,
  } }
  assert(task.wait_until(function() return node.stderr:find "event=added" end, TIMEOUT_MS), node.stderr)
end

local function start_waiting_node(w)
  local peers <const> = { n3 = w.first .. ":7001", n4 = w.first .. ":7004", n5 = w.first .. ":7005" }
  w[#w + 1] = assert(server.start(w.pki:options("n3", { listen = peers.n3, peers = peers })))
end

local function start_node_with_other_name(w)
  w.pki.directory:write("ca.key", w.pki.authority.key)
  w.pki:make("n3", { issuer = "ca", extensions = "subjectAltName=DNS:*.site.test" })
  start_waiting_node(w)
end

local function start_removed_node(w)
  local address <const> = w.first .. ":7001"
  w[#w + 1] = assert(server.start(w.pki:options("n3", { listen = address, join = w.second .. ":7001" })))
  local http <close> = client.connect(w.second .. ":7001", { client_id = true, retry_ms = TIMEOUT_MS })
  assert.is_true(http:add_member({ id = "n3", address = address, role = "reader" }).ok)
  assert(task.wait_until(function() return w[#w]:status().not_ready == nil end, TIMEOUT_MS))
  assert.is_true(http:remove_member("n3").ok)
  assert(task.wait_until(function() return w[#w]:status().not_ready_code == "removed" end, TIMEOUT_MS))
end

local function start_hanging_node(w)
  local listener <const> = uv.new_tcp()
  w[#w + 1] = listener
  assert(listener:bind(w.first, 7001))
  assert(listener:listen(64, function() end))
end

describe("a name with several addresses", function()
  for _, case in ipairs {
    { "refuses connections", function() end }, { "hangs", start_hanging_node }, { "was removed", start_removed_node },
    { "waits for a cluster", start_waiting_node }, { "does not know the name", start_node_with_other_name },
  } do
    it("serves kvctl and --join if the first " .. case[1] .. " #long", function()
      local w <close> = world()
      case[2](w)
      w:kvctl("put", "a", "1")
      assert.matches('"a"', w:kvctl "export")
      w:kvctl "clients"
      w:kvctl("lock", "job", "--", "true")
      for _, words in ipairs { { "health" }, { "member", "ls" } } do
        local rows <const> = json.decode(w:kvctl("-o", "json", table.unpack(words)))
        assert.same({ 1, "n1" }, { #rows, rows[1].id })
      end
      w:join(w.second .. ":7002")
    end)
  end

  it("serves --join if the first is the new node itself", function()
    local w <close> = world()
    w:join(w.first .. ":7001")
  end)

  it("stops --join if no address knows the name", function()
    local host <const>, own <const> = cluster.own_host(), cluster.own_host()
    local around <close> = surroundings.new { names = { ["kv.site.test"] = own .. " " .. host } }
    local _ <close> = assert(server.start { listen = host .. ":7001" })
    for _, known in ipairs { "other.test", "kv.site.test" } do -- the new node's own answer does not count
      local result <const> = process.run { env = around.env, timeout_ms = TIMEOUT_MS, args = {
        process.self(), "--id", "n2", "--memory", "--listen", own .. ":7001", "--join", ENDPOINT, "--host-names", known,
      } }
      assert.equal(4, result.code, result.stderr)
      assert.matches(ENDPOINT .. " refuses this node: Host: kv.site.test is not a known name", result.stderr, 1, true)
    end
  end)

  it("does not delay the other endpoints, and is skipped as a silent leader", function()
    local around <close> = surroundings.new { names = { a = "127.0.0.1 127.0.0.2", c = "127.0.0.3 127.0.0.4" } }
    local result <const> = process.run { env = around.env, args = { process.self(), "--script", "-" }, stdin = [[
      local targets = require "kvserver.client.targets"
      targets.look_up = require("kvserver.program").look_up -- without a time limit
      local list = targets.resolve(require("kvserver.base.endpoint").parse_list "a:7001,127.0.0.9:7002,c:7003")
      local http = targets.connect(list, {})
      for _ in ipairs(list) do io.write(http:leave_node(), " ") end
      http:leave_node()
      http.silent_leader = "c:7003"
      http:leave_node()
      io.write(http.host)
    ]] }
    assert.equal("127.0.0.1:7001 127.0.0.9:7002 127.0.0.3:7003 127.0.0.2:7001 127.0.0.4:7003 a",
      result.stdout, result.stderr)
  end)

  it("leads kvctl past a node outside of the cluster if there are more endpoints #long", function()
    local w <close> = world()
    start_removed_node(w)
    local result <const> = w:run("--endpoints", ENDPOINT .. ",other:7009", "export")
    assert.equal(0, result.code, result.stderr)
  end)

  it("gives a node no majority over another cluster", function()
    local w <close> = world()
    w[2] = assert(server.start(w.pki:options("n2", { listen = w.second .. ":7002" })))
    for port = 7001, 7002 do -- a new node has no cluster id yet
      local http <close> = client.connect(w.second .. ":" .. port, { retry_ms = TIMEOUT_MS })
      assert.is_true(http:put("a", "1").ok)
    end
    local result <const> = process.run {
      args = { kvctl.PATH, "--endpoints", ("%s,%s:7002"):format(ENDPOINT, w.second), "export" }, env = w.around.env,
    }
    assert.matches("name the endpoints of one cluster", result.stderr)
  end)

  it("stands for the cluster of most of its nodes, or else of the first, and counts once #long", function()
    local hosts <const> = { cluster.own_host(), cluster.own_host(), cluster.own_host() }
    local around <close> = surroundings.new {
      names = { two = table.concat(hosts, " ", 1, 2), three = table.concat(hosts, " ") },
    }
    local stray <const>, peers <const> = hosts[1] .. ":7001", { n2 = hosts[2] .. ":7001", n3 = hosts[3] .. ":7001" }
    local _ <close> = assert(server.start { listen = stray })
    local _ <close> = assert(server.start { id = "n2", listen = peers.n2, peers = peers })
    local _ <close> = assert(server.start { id = "n3", listen = peers.n3, peers = peers })
    for address, value in pairs { [stray] = "stray", [peers.n2] = "pair", [peers.n3] = "pair" } do
      local http <close> = client.connect(address, { client_id = true, retry_ms = TIMEOUT_MS })
      assert.is_true(http:put("a", value).ok)
    end
    local function run(endpoints, command)
      return process.run { args = { kvctl.PATH, "--endpoints", endpoints, command }, env = around.env }
    end
    for endpoints, value in pairs {
      ["two:7001"] = "stray", ["three:7001"] = "pair", ["three:7001,two:7001," .. stray] = "stray",
    } do
      local result <const> = run(endpoints, "export")
      assert.matches(value, result.stdout)
      assert.matches("different clusters.*using only", result.stderr)
    end
    assert.matches("name the endpoints of one cluster", run("three:7001," .. stray, "export").stderr)
    for endpoints, code in pairs {
      ["two:7001"] = 0, ["two:7001,three:7001"] = 1, ["two:7001,three:7001," .. stray] = 1,
    } do
      local result <const> = run(endpoints, "health")
      assert.equal(code, result.code, result.stderr)
      assert.matches("different clusters", result.stderr)
    end
  end)

  it("does not stop a node with data if no address knows the name #long", function()
    local host <const>, own <const> = cluster.own_host(), cluster.own_host()
    local around <close> = surroundings.new { names = { ["kv.site.test"] = own .. " " .. host } }
    local data <const>, listen <const> = around.dir.path .. "/data", own .. ":7002"
    local _ <close> = assert(server.start { listen = host .. ":7001" })
    local http <close> = client.connect(listen, { retry_ms = TIMEOUT_MS })
    do
      local _ <close> = assert(server.start { listen = listen, data = data })
      assert.is_true(http:put("a", "1").ok)
    end
    local node <close> = process.spawn {
      args = { process.self(), "--data", data, "--listen", listen, "--join", ENDPOINT }, env = around.env,
    }
    assert(task.wait_until(function() return node.stderr:find "event=not_added" end, TIMEOUT_MS), node.stderr)
    assert.equal("1", assert(http:get "a").value)
  end)

  it("appears once in kvctl's message if nothing listens #long", function()
    local w <close> = world()
    local result <const> = process.run {
      args = { kvctl.PATH, "--endpoints", "other:7008,other:7009", "get", "a" }, env = w.around.env,
    }
    assert.same({ 3, 2 }, { result.code, select(2, result.stderr:gsub("other:", "")) })
  end)

  it("has one row in kvctl health if the members are unknown", function()
    local w <close> = world()
    start_waiting_node(w)
    w[1]:close()
    w[1] = assert(server.start(w.pki:options("n1", { listen = w.second .. ":7001", tokens = true })))
    local http <close> = client.connect(w.second .. ":7001", { retry_ms = TIMEOUT_MS })
    assert.is_true(http:readyz().ok)
    local rows <const> = json.decode(w:run("--endpoints", ENDPOINT, "-o", "json", "health").stdout)
    assert.same({ { id = "n1", address = ENDPOINT, ready = true } }, rows)
  end)

  it("must be in the certificate, even if the addresses are", function()
    local w <close> = world()
    w.pki.host = w.second
    w.pki:issue "n1"
    assert(w[1]:reload_tls())
    local result <const> = w:run("--endpoints", "other:7001", "health")
    assert.matches("the certificate of other is for a different", result.stdout)
  end)
end)
