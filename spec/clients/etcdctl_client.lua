-- Runs Debian's etcdctl. The specs continue each other's cluster.
local clients = require "spec.support.clients"
local json = require "cjson"
local uv = require "luv"

describe("etcdctl", function()
  local site

  local function etcdctl(...) return site:run { "etcdctl", ... } end
  local function shell(script) return site:run { "sh", "-ec", script } end

  local function await_output(program, text)
    site:await(text, function() return program.stdout:find(text, 1, true) end)
  end

  local function await_keys(prefix, count)
    return site:await(("%d keys in %s"):format(count, prefix), function()
      local response <const> = json.decode(etcdctl("get", "--prefix", prefix, "-w", "json"))
      return response.count == count and response.kvs
    end)
  end

  lazy_setup(function()
    site = clients.site()
    site.env.ETCDCTL_ENDPOINTS = site.address
    site.env.ETCDCTL_DIAL_TIMEOUT, site.env.ETCDCTL_COMMAND_TIMEOUT = "60s", "60s"
  end)
  lazy_teardown(function() site:__close() end)

  it("runs the commands of the manual", function()
    assert.equal("OK\n/app/colour\nred\nalone", shell(site:configuration("Getting started", "etcd")))
  end)

  it("saves a snapshot that kvserver restores, with the commands of the manual", function()
    etcdctl("put", "saved", "yes")
    site.env.PATH = uv.exepath():match "^(.*)/" .. ":" .. site.env.PATH
    shell(site:configuration("Backups", "etcd"))
    local address <const> = site.host .. ":7009"
    shell("kvserver --restore kv.backup --data restored --id n1 --listen " .. address)
    site:spawn { "kvserver", "--data", "restored", "--id", "n1", "--listen", address }
    assert.equal("yes", site:await("the restored key", function()
      local response <const> = clients.ask(address, "GET /kv/saved?raw")
      return response.status == 200 and response.body
    end))
  end)

  it("shows the status of each member", function()
    local statuses <const> = etcdctl("endpoint", "status", "--cluster")
    for port = 7001, 7003 do assert.matches(port .. ", %x+, 3%.5%.24, ", statuses) end
    assert.equal(1, select(2, statuses:gsub("B, true, ", "")), statuses)
  end)

  it("keeps its keys, its watch, its lock and its election when the leader is killed", function()
    local revision <const> = etcdctl("put", "door", "shut", "-w", "json"):match '"revision":(%d+)'
    local watch <const> = site:spawn { "etcdctl", "watch", "door", "--rev", revision }
    local holder <const> = site:spawn { "etcdctl", "lock", "--ttl", "60", "turn/lock" }
    local elected <const> = site:spawn { "etcdctl", "elect", "turn/chair", "first" }
    await_output(watch, "shut")
    await_output(holder, "turn/lock/")
    await_output(elected, "first")
    local waiter <const> = site:spawn { "etcdctl", "lock", "--ttl", "60", "turn/lock" }
    local candidate <const> = site:spawn { "etcdctl", "elect", "turn/chair", "second" }
    local queue <const> = await_keys("turn/", 4)

    site:kill_leader(function() assert.equal("door\nshut", etcdctl("get", "door")) end)

    local txn <const> = [[printf 'value("door") = "shut"\n\nput door open\n\nget door\n\n' | etcdctl txn]]
    assert.equal("SUCCESS\n\nOK", shell(txn))
    assert.equal("FAILURE\n\ndoor\nopen", shell(txn))
    assert.equal("1", etcdctl("del", "door"))
    await_output(watch, "DELETE\ndoor\n\n")
    assert.equal("PUT\ndoor\nshut\nPUT\ndoor\nopen\nDELETE\ndoor\n\n", watch.stdout)

    assert.same(queue, await_keys("turn/", 4))
    assert.equal("", waiter.stdout .. candidate.stdout)
    holder:kill "sigterm"
    elected:kill "sigterm"
    await_output(waiter, "turn/lock/")
    await_output(candidate, "second")
  end)
end)
