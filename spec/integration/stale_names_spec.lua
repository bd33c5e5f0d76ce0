-- Tests with real processes that a host name which leads to the wrong machine for a while does no lasting harm. Each
-- machine is a loopback address. spec/suites/links.lua has further such events in the simulator.
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local fake_server = require "spec.io.fake_server"
local own_host = require("kvserver.cluster").own_host
local process = require "kvserver.process"
local surroundings = require "spec.support.surroundings"
local task = require "kvserver.task"

local TIMEOUT_MS <const> = 20000
local PEERS <const> = "n1=n1:7000,n2=n2:7000,n3=n3:7000"
local IDS <const> = { "n1", "n2", "n3" }

describe("an outdated name #long", function()
  local dir, dns, hosts, nodes, running

  before_each(function()
    dir, nodes, running = directory.new(), {}, {}
    hosts = { n1 = own_host(), n2 = own_host(), n3 = own_host() }
    dns = surroundings.new { names = hosts }
  end)
  after_each(function()
    for _, node in ipairs(running) do local _ <close> = node end
    dns:__close()
    dir:remove()
  end)

  local function spawn(id, host, env, ...)
    running[#running + 1] = process.spawn {
      args = { process.self(), "--id", id, "--listen", host .. ":7000", "--insecure", ... }, env = env,
    }
    return running[#running]
  end

  local function boot(id, ...)
    nodes[id] = spawn(id, hosts[id], dns.env, "--data", dir.path .. "/" .. id, "--advertise", id .. ":7000",
      "--peers", PEERS, "--forward-writes", ...)
  end

  local function kill(node)
    node:kill "sigkill"
    assert(node:wait(TIMEOUT_MS))
  end

  -- Calls a method of the client without a retry. Returns an empty table if the node does not respond.
  local function call(host, method, ...)
    local http <close> = client.connect(host .. ":7000", { timeout_ms = 2000 })
    return http[method](http, ...) or {}
  end

  local function await_writes()
    for _, id in ipairs(IDS) do
      assert(task.wait_until(function() return call(hosts[id], "put", id, "v").ok end, TIMEOUT_MS), nodes[id].stderr)
      assert(task.wait_until(function() return call(hosts[id], "readyz").ok end, TIMEOUT_MS), nodes[id].stderr)
    end
  end

  local function start_cluster(...)
    for _, id in ipairs(IDS) do boot(id, ...) end
    await_writes()
  end

  local function with(names, id, addresses)
    local changed <const> = { n1 = names.n1, n2 = names.n2, n3 = names.n3 }
    changed[id] = addresses
    return changed
  end

  it("keeps no members apart that have swapped their addresses", function()
    start_cluster()
    for _, id in ipairs(IDS) do kill(nodes[id]) end
    hosts = { n1 = hosts.n2, n2 = hosts.n3, n3 = hosts.n1 }
    for _, id in ipairs(IDS) do boot(id) end
    for _, id in ipairs(IDS) do nodes[id]:wait_line("ready on", TIMEOUT_MS) end
    assert(task.wait_until(function() return nodes.n1.stderr:find "the node at this address is" end, TIMEOUT_MS))
    dns:set_names(hosts)
    await_writes()
  end)

  it("keeps no member at its second address, to which the others went while the member was down", function()
    start_cluster("--fixed-leader", "n1")
    dns:set_names(with(hosts, "n2", hosts.n2 .. " " .. hosts.n3))
    kill(nodes.n2)
    assert(task.wait_until(function() return nodes.n1.stderr:find "the node at this address is n3" end, TIMEOUT_MS))
    boot("n2", "--fixed-leader", "n1")
    await_writes()
  end)

  describe("of the leader", function()
    -- Lets n2 forward a write to `host`, and returns the response. Then corrects the name.
    local function misdirect_write(host)
      start_cluster("--fixed-leader", "n1")
      kill(nodes.n2)
      dns:set_names(with(hosts, "n1", host))
      boot("n2", "--fixed-leader", "n1")
      assert(task.wait_until(function() return nodes.n2.stderr:find "event=leader_known" end, TIMEOUT_MS))
      local response <const> = call(hosts.n2, "put", "misdirected", "v")
      dns:set_names(hosts)
      assert(task.wait_until(function() return call(hosts.n2, "put", "corrected", "v").ok end, TIMEOUT_MS))
      assert.equal("v", call(hosts.n1, "get", "corrected").value)
      return response
    end

    for _, id in ipairs { "n2", "n3" } do
      it("fails forwarded writes only while it leads to " .. id, function()
        assert.equal("no_leader", misdirect_write(hosts[id]).err_code)
      end)
    end

    it("lets no forwarded write into another cluster", function()
      local host <const> = own_host()
      spawn("other", host, nil, "--memory")
      assert(task.wait_until(function() return call(host, "put", "own", "v").ok end, TIMEOUT_MS))
      assert.matches("does not belong to this cluster.*nothing was done", misdirect_write(host).err_msg)
      assert.equal("not_found", call(host, "get", "misdirected").err_code)
    end)

    it("lets no other kind of server acknowledge a forwarded write", function()
      local host <const> = own_host()
      local _ <close> = fake_server.start(function(connection)
        connection:write 'HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 11\r\n\r\n{"ok":true}'
      end, host, 7000)
      assert.matches("does not belong to this cluster.*outcome is unknown", misdirect_write(host).err_msg)
    end)
  end)

  it("in --join does not hide its cluster from a node that has run alone", function()
    local data <const> = dir.path .. "/n2"
    spawn("n1", hosts.n1, nil, "--memory", "--host-names", "kv")
    local alone <const> = spawn("n2", hosts.n2, nil, "--data", data)
    for _, id in ipairs { "n1", "n2" } do
      assert(task.wait_until(function() return call(hosts[id], "put", id, "v").ok end, TIMEOUT_MS))
    end
    kill(alone)
    dns:set_names { kv = own_host() .. " " .. own_host() }
    local joining <const> = spawn("n2", hosts.n2, dns.env, "--data", data, "--join", "kv:7000")
    assert(task.wait_until(function() return joining.stderr:find "event=not_added" end, TIMEOUT_MS))
    dns:set_names { kv = own_host() .. " " .. hosts.n1 }
    assert.matches("this node has run alone", assert(joining:wait(TIMEOUT_MS)).stderr)
  end)

  it("does not let a clone that has taken it over stop the original", function()
    start_cluster("--fixed-leader", "n1")
    local clone_host <const> = own_host()
    nodes.n2:kill "sigstop"
    assert.equal(0, process.run { args = { "cp", "-r", dir.path .. "/n2", dir.path .. "/clone" } }.code)
    nodes.n2:kill "sigcont"
    kill(nodes.n3) -- it loses its connection to the original, and the leader keeps its own
    dns:set_names(with(hosts, "n2", clone_host))
    boot("n3", "--fixed-leader", "n1")
    await_writes()
    local clone <const> = spawn("n2", clone_host, dns.env, "--data", dir.path .. "/clone", "--advertise", "n2:7000",
      "--peers", PEERS, "--fixed-leader", "n1")
    assert.matches("is a copy, and the node n2 runs with the original", assert(clone:wait(TIMEOUT_MS)).stderr)
    dns:set_names(hosts)
    await_writes()
  end)
end)
