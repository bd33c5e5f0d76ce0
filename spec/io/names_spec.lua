-- Tests the resolution of host names: which functions of a node still work while a name server does not answer, and
-- which addresses a node uses.

local child = require "spec.support.child"
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local process = require "kvserver.process"
local surroundings = require "spec.support.surroundings"
local task = require "kvserver.task"

local WAIT_MS <const> = 20000

-- Runs a script in a child process, and asserts that it succeeds. `names` maps each host name to its addresses; ""
-- stands for a name server that does not answer.
local function run(names, source, still_clock)
  local around <close> = surroundings.new { names = names, still_clock = still_clock }
  local result <const> = child.run({ "-" }, [[
    local cluster, httpclient = require "kvserver.cluster", require "kvserver.httpclient"
    local server, task, uv = require "kvserver.server", require "kvserver.task", require "luv"
    local function get(host, port)
      local c <close> = httpclient.open { host = host, port = port }
      return assert(c:request { target = "/livez", timeout_ms = 10000 }).status
    end
    -- Two connections fill the backlog of a listener, so the next connection attempt gets no response.
    local function ignore_connections(host, port)
      local deaf <const>, taken <const> = uv.new_tcp(), task.event()
      assert(deaf:bind(host, port))
      assert(deaf:listen(0, function() taken:set() end))
      for _ = 1, 2 do
        local connected <const> = task.event()
        uv.new_tcp():connect(host, port, function() connected:set() end)
        connected:wait()
        taken:wait()
      end
    end
  ]] .. source, around.env)
  assert.same({ 0, 0 }, { result.code, result.signal }, result.stderr)
  return result
end

local function start_member(around, listen, others)
  local peers = { "n1=" .. listen }
  for i, address in ipairs(others) do peers[i + 1] = ("n%d=%s"):format(i + 1, address) end
  return process.spawn {
    args = { process.self(), "--memory", "--insecure", "--listen", listen,
      "--peers", table.concat(peers, ",") }, env = around.env,
  }
end

local function wait_for_log(node, text)
  assert(task.wait_until(function() return node.stderr:find(text, 1, true) end, WAIT_MS), node.stderr)
end

describe("while a name server does not answer", function()
  it("a node serves clients, and stops on SIGTERM", function()
    local around <close> = surroundings.new { names = { kv2 = "", kv3 = "" } }
    local host <const> = cluster.own_host()
    local node <close> = start_member(around, host .. ":7001", { "kv2:7001", "kv3:7001" })
    wait_for_log(node, "event=name_server_silent host=kv2")
    local c <close> = client.connect("http://" .. host .. ":7001")
    assert.is_true(c:healthz().ok)
    node:kill "sigterm"
    assert.equal(0, assert(node:wait(WAIT_MS)).code)
  end)

  it("a node that must listen on an unresolved name waits, and stops on SIGTERM", function()
    local around <close> = surroundings.new { names = { kv1 = "" } }
    for _, where in ipairs { "--memory", "--data=" .. around.dir.path .. "/data" } do
      local args <const> = { process.self(), "--insecure", "--listen", "kv1:7001", where }
      local node <close> = process.spawn { args = args, env = around.env }
      wait_for_log(node, "event=name_server_silent host=kv1")
      node:kill "sigterm"
      local result <const> = assert(node:wait(WAIT_MS))
      assert.same({ 0, "" }, { result.code, result.stdout })
    end
  end)

  it("the check whether a member is on this machine gives up, and still resolves other names #long", function()
    run({ kv1 = "", kv2 = "127.0.1.1", kv3 = "203.0.113.3 2001:db8::3" }, [[
      local addresses = require "kvserver.node.addresses"
      assert(addresses.is_local "kv1:7000" == nil)
      assert(addresses.is_local "kv2:7000" == true)
      assert(addresses.is_local "kv3:7000" == false)
      assert(table.concat(require("kvserver.program").look_up "kv3", " ") == "203.0.113.3 2001:db8::3")
    ]])
  end)

  it("snapshots are written, other names are resolved, and the program can exit", function()
    run({ silent1 = "", silent2 = "", silent3 = "", silent4 = "", silent5 = "", kv1 = "127.0.0.1" }, [[
      for i = 1, 5 do httpclient.open({ host = "silent" .. i, port = 1 }):start { target = "/" } end
      task.sleep(1)
      local node <close> = assert(server.start { listen = "127.0.0.1:0" })
      assert(task.wait_until(function() return node:status().last_applied > 0 end, 60000))
      assert(node:snapshot())
      assert(task.wait_until(function() return node:status().snapshot_index > 0 end, 60000), "no snapshot")
      assert(get("kv1", node:port()) == 200)
    ]])
  end)

  it("hosts that were resolved before are reached at their last known addresses", function()
    local result <const> = run({ kv1 = "127.0.0.1" }, [[
      local node <close> = assert(server.start { listen = "127.0.0.1:0" })
      assert(get("kv1", node:port()) == 200)
      io.open(os.getenv "SURROUNDINGS_NAMES", "w"):write("kv1\n"):close()
      assert(get("kv1", node:port()) == 200)
    ]])
    assert.matches('event=name_server_silent host=kv1 next="the last known addresses', result.stderr, 1, true)
  end)
end)

describe("a name with several addresses", function()
  it("is reached at the next address when the first address does not answer", function()
    local first <const> = cluster.own_host()
    run({ kv1 = first .. " 127.0.0.1" }, ([[
      local node <close> = assert(server.start { listen = "127.0.0.1:0" })
      ignore_connections("%s", node:port())
      assert(get("kv1", node:port()) == 200)
    ]]):format(first))
  end)

  it("does not cost a node its leadership when two addresses do not answer #long", function()
    local host <const>, dead <const> = cluster.own_host(), cluster.own_host()
    run({ kv1 = host, kv2 = host, kv3 = host }, ([[
      local host <const>, dead <const> = %q, %q
      package.path, package.cpath = %q, %q
      local peers <const>, own <const> = { n1 = "kv1:7001", n2 = "kv2:7002", n3 = "kv3:7003" }, {}
      for id, address in pairs(peers) do own[id] = { advertise = address } end
      local c <close> = require("spec.support.nodes").cluster({ peers = peers }, own, host)
      c:wait_leader()
      task.sleep(5000)
      local leader <const>, others <const> = c:wait_leader()
      local node <const>, path <const> = c.servers[leader], os.getenv "SURROUNDINGS_NAMES"
      local term <const>, name <const> = node:status().term, peers[leader]:match "^%%w+"
      ignore_connections(dead, node:port())
      local names <const> = io.open(path):read("a"):gsub(name, table.concat({ name, dead, dead }, " "))
      io.open(path .. ".new", "w"):write(names):close()
      assert(os.rename(path .. ".new", path))
      -- A redirect makes the follower check its leader.
      assert(c:ask(others[1], "PUT /kv/k", '{"value":"v"}').status == 307)
      task.sleep(15000)
      assert(node:status().term == term, "the leader has handed over")
    ]]):format(host, dead, package.path, package.cpath))
  end)

  it("is resolved to its IPv4 address when a node listens on it", function()
    run({ kv1 = "::1 127.0.0.1" }, [[
      local node <close> = assert(server.start { listen = "kv1:0" })
      assert(get("127.0.0.1", node:port()) == 200)
    ]])
  end)
end)

describe("a name that resolves to a loopback address", function()
  it("causes a warning if it is in --listen or in a peer's address, unless it contains localhost", function()
    local host <const> = cluster.own_host()
    -- kv3 has a multicast address. The kernel refuses a TCP connection to it, so no packet leaves this machine.
    local around <close> = surroundings.new {
      names = { kv1 = host, kv2 = host, kv3 = "224.0.0.3", ["db.localhost"] = host },
    }
    local node <close> = start_member(around, "kv1:7001", { "kv2:7002", "kv3:7003", "db.localhost:7004", "kv1:7005" })
    wait_for_log(node, "peer=n2 host=kv2 address=" .. host)
    local warnings <const> = {}
    for line in node.stderr:gmatch "event=loopback_only (%S+)" do warnings[#warnings + 1] = line end
    assert.same({ "listen=kv1", "peer=n2" }, warnings)
  end)
end)

describe("the result of a lookup", function()
  it("serves the connections that follow at once, but not another lookup", function()
    run({ kv1 = "127.0.0.1" }, [[
      local look_up <const> = require("kvserver.program").look_up
      local function move(ip) io.open(os.getenv "SURROUNDINGS_NAMES", "w"):write("kv1 ", ip, "\n"):close() end
      local node <close> = assert(server.start { listen = "127.0.0.1:0" })
      look_up "kv1"
      move "127.0.0.2"
      assert(get("kv1", node:port()) == 200)
      assert(look_up("kv1")[1] == "127.0.0.2")
    ]], true)
  end)

  it("expires, so that connections follow a change of the address #long", function()
    run({ kv1 = "127.0.0.2" }, [[
      local node <close> = assert(server.start { listen = "127.0.0.1:0" })
      require("kvserver.program").look_up "kv1"
      io.open(os.getenv "SURROUNDINGS_NAMES", "w"):write("kv1 127.0.0.1\n"):close()
      assert(task.wait_until(function() return (pcall(get, "kv1", node:port())) end, 10000))
      io.open(os.getenv "SURROUNDINGS_NAMES", "w"):write("kv1 127.0.0.2\n"):close()
      assert(not pcall(get, "kv1", node:port()), "the lookup of a connection was reused")
    ]])
  end)

  it("replaces a hanging lookup before a short timeout expires #long", function()
    run({ kv1 = "127.0.0.1" }, [[
      assert(require("kvserver.program").look_up "kv1")
      io.open(os.getenv "SURROUNDINGS_NAMES", "w"):write("kv1 \n"):close()
      assert(require("kvserver.client.targets").look_up "kv1")
    ]])
  end)
end)
