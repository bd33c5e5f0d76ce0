-- Tests the console of a node on another machine (`kvserver --console URL`).
local certificates = require "spec.support.certificates"
local child = require "spec.support.child"
local client = require "kvserver.client"
local closed_port = require "spec.support.closed_port"
local console_node = require "kvserver.tools.session.node"
local http = require "spec.support.http"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local nodes = require "spec.support.nodes"
local own_host = require("kvserver.cluster").own_host
local server = require "kvserver.server"

-- Runs a statement in a console process. Returns the result of the process.
local function console(url, code, options)
  local env <const> = { KVSERVER_TOKEN = options.token, KVSERVER_CA = options.ca }
  return child.run({ "--console", url, "--rw", "-o", "json", "-e", code }, nil, env)
end

local function evaluate(...)
  local result <const> = console(...)
  assert.equal("", result.stderr)
  return json.decode(result.stdout)
end

describe("the console with a URL", function()
  it("works at the leader and at a follower of a cluster with TLS and tokens #long", function()
    local host <const> = own_host()
    local pki <close> = certificates.new({ "n1", "n2", "n3" }, host)
    local own <const> = {}
    for _, id in ipairs { "n1", "n2", "n3" } do own[id] = pki:options(id, { tls_required = true, tokens = true }) end
    local c <close> = nodes.cluster(nil, own, host)
    local leader <const>, others = c:wait_leader()
    local ca <const> = pki:path "ca.pem"
    local first <close> = client.connect("https://" .. c.peers[leader],
      { ca = ca, token = c.servers[leader]:console_secret() })
    local options <const> = { ca = ca, token = first:create_token({ id = "ops", admin = true }).secret }
    for _, id in ipairs(others) do c:wait_applied(id, c.servers[leader]:status().last_applied) end

    for _, id in ipairs { leader, others[1] } do
      local url <const> = "https://" .. c.peers[id]
      assert.equal(id, evaluate(url, "status().id", options))
      assert.is_true(evaluate(url, "health().ready", options))
      assert.equal("1", evaluate(url, "kv.put('k', '1') return kv.get('k')", options))
      assert.same({ a = id }, evaluate(url, ("kv.mput { a = %q } return kv.mget { 'a', 'b' }"):format(id), options))
      assert.equal("ops", evaluate(url, "token.list()[1].id", options))
      assert.equal("ok", evaluate(url, "status('all')[3].response", options))
      assert.is_true(evaluate(url, "raft.snapshot().snapshot_index > 0", options))
    end
    local transfer <const> = ("raft.transfer('%s').leader_id"):format(others[2])
    assert.equal(others[2], evaluate("https://" .. c.peers[others[1]], transfer, options))
  end)

  it("takes a list of endpoints, and goes on at another if one is down", function()
    local c <close> = nodes.cluster()
    local leader <const>, others <const> = c:wait_leader()
    local list <const> = table.concat({ closed_port.ADDRESS, c.peers[others[1]], c.peers[leader] }, ",")
    local node <close> = assert(console_node.attach(assert(console_node.resolve(list))))
    assert.equal(others[1], node.about.id)
    c:crash(others[1])
    assert.equal(leader, node:call("status").id)
    assert.is_true(node:http():put("k", "v").ok)
  end)

  it("with a list repeats a write whose response is lost, and applies it once #long", function()
    local node <close> = http.node()
    local proxy <close> = kvctl.proxy(tonumber(node:url():match "%d+$"), '"value":"1"')
    assert.equal("1", evaluate(proxy.address .. "," .. node:url(), "kv.add 'n' return kv.get 'n'", {}))
    assert.is_true(proxy.has_lost)
  end)

  it("with a list has a client_id for each concurrent task, and none for each statement #long", function()
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    local address <const> = "127.0.0.1:" .. node:port()
    local code <const> = "do local all = {} for i = 1, 3 do all[i] = require('kvserver.task').spawn(function() "
      .. "for _ = 1, 5 do kv.add 'n' end end) end for i = 1, 3 do all[i]:join() end end\n"
    local result <const> = child.run({ "--console", address .. "," .. address, "--rw" },
      (code .. "kv.put('k', 'v')\n"):rep(4) .. "collectgarbage()\n" .. code)
    assert.equal(0, result.code, result.stderr)
    assert.equal("75", evaluate(address, "kv.get 'n'", {}))
    assert.equal(3, #node:clients("", 100))
  end)

  it("names each endpoint of a list if none responds, and refuses a wrong one", function()
    local nowhere <const> = console(closed_port.ADDRESS .. ",http://" .. closed_port.ADDRESS, "1", {})
    assert.equal(3, nowhere.code)
    assert.matches("at %S+: connect: .*; at %S+: connect: ", nowhere.stderr)
    assert.equal(2, console(closed_port.ADDRESS .. ",n2", "1", {}).code)
  end)

  it("offers only the commands that need no access to the node's machine", function()
    local node <close> = http.node()
    assert.is_true(evaluate(node:url(), "not (raft.log or config or node or fault)", {}))
    local help <const> = console(node:url(), "help()", {}).stderr
    assert.same({ true, false }, { help:find("kv.put", 1, true) ~= nil, help:find("log.tail", 1, true) ~= nil })
  end)

  it("exits with 3 and prints an error message if the node cannot be used", function()
    local node <close> = http.node { tokens = true }
    local refused <const> = console(node:url(), "1", { token = "wrong" })
    assert.same({ 3, true }, { refused.code, refused.stderr:find("unauthorized: token: unknown", 1, true) ~= nil })
    local without_ca <const> = console("https://" .. closed_port.ADDRESS, "1", {})
    assert.same({ 3, true }, { without_ca.code, without_ca.stderr:find("expected --ca", 1, true) ~= nil })
    local url <const> = "http://" .. closed_port.ADDRESS
    local nowhere <const> = console(url, "1", {})
    assert.same({ 3, true }, { nowhere.code, nowhere.stderr:find(url .. ": connect: ", 1, true) ~= nil })
  end)
end)

describe("the command health over HTTP", function()
  it("returns the error with which the node has refused the request", function()
    local running <close> = assert(require("kvserver.server").start { listen = "127.0.0.1:0" })
    local node <close> = assert(require("kvserver.tools.session.remote").attach("http://127.0.0.1:" .. running:port()))
    node:http().readyz = function() return { err_code = "too_many_requests", err_msg = "wait" } end
    assert.same({ nil, "too_many_requests: wait", { kind = "too_many_requests", message = "too_many_requests: wait" } },
      { node:call "health" })
  end)
end)
