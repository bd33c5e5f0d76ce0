-- Tests the test hosts. They are pending if this user cannot create them.
local hosts = require "spec.support.hosts"
local process = require "kvserver.process"
local uv = require "luv"

local TIMEOUT_MS <const> = 60000
local ADDRESS <const> = hosts.ip(1) .. ":7000"

describe("test hosts #long", function()
  -- Returns three hosts, and the node that runs on the first one.
  local function open()
    local net <const>, why <const> = hosts.open(3)
    if not net then pending(why) end
    finally(function() net:close() end)
    local node <const> = net:spawn(1, { args = { process.self(), "--memory", "--insecure", "--listen", ADDRESS } })
    node:wait_line("ready on", TIMEOUT_MS)
    return net, node
  end

  -- Writes a value from a host. Returns the exit code of curl, and the milliseconds.
  local function put(net, host, bytes, timeout_s)
    local start_ns <const> = uv.hrtime()
    local result <const> = net:run(host, {
      args = { "curl", "-sf", "-m", timeout_s or 50, "-X", "PUT", "--data-binary", "@-", ADDRESS .. "/kv/k" },
      stdin = ('{"value":"%s"}'):format(("v"):rep(bytes)), timeout_ms = TIMEOUT_MS,
    })
    return result.code, (uv.hrtime() - start_ns) / 1e6
  end

  it("delay the packets of a link", function()
    local net <const> = open()
    net:link(1, 2, { round_trip_ms = 200 })
    local code <const>, ms <const> = put(net, 2, 1)
    assert.equal(0, code)
    assert(ms >= 400, "expected one round trip for the connection, and one for the request")
  end)

  it("limit the rate of a link, and count the bytes of each direction", function()
    local net <const> = open()
    net:link(1, 2, { mbit = 2 })
    local code <const>, ms <const> = put(net, 2, 100000)
    assert.equal(0, code)
    assert(ms >= 400, ms)
    assert(net:bytes(2, 1) > 100000)
    assert(net:bytes(1, 2) < 50000)
    assert.equal(0, net:bytes(3, 1))
  end)

  it("cut one link, and restore it", function()
    local net <const> = open()
    net:link(1, 2, { loss = 1 })
    assert.equal(28, (put(net, 2, 1, 0.2))) -- a timeout
    assert.equal(0, net:bytes(2, 1))
    assert.equal(0, (put(net, 3, 1)))
    net:link(1, 2, {})
    assert.equal(0, (put(net, 2, 1)))
  end)

  it("have no route to other hosts, and kill their programs when they are closed", function()
    local net <const>, node <const> = open()
    local routes <const> = net:run(2, { args = { "cat", "/proc/net/route" } }).stdout
    assert.matches("^Iface[^\n]*\nwire0\t00004D0A\t[^\n]*\n$", routes) -- only 10.77.0.0
    net:close()
    assert.is_true(process.is_gone(node.pid))
  end)

  it("say what has failed, and what they need", function()
    local net <const>, why <const> = hosts.open(17)
    assert.is_nil(net)
    assert.matches("^cannot create test hosts %(.+%): .*namespaces.*/dev/net/tun", why)
  end)
end)
