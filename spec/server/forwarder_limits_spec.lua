-- Tests a follower that has more requests to forward than --connections-bytes allows.
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local VALUE_BYTES <const>, FITTING <const> = 50000, 19 -- one client may fill eight ninths of the memory

describe("a follower whose leader stalls", function()
  it("refuses a write beyond the share of a client, does not execute it, and takes it later", function()
    local world <close> = sim.world {
      nodes = 3, seed = 1, byte_ns = 0, options = { forward_writes = true, connections_bytes = 1 << 20 },
    }
    local leader <const> = sim_worlds.await_start(world)
    local body <const> = ('{"value":"%s"}'):format(("v"):rep(VALUE_BYTES))
    -- Returns the first response that arrives within `ms`.
    local function send(method, key, ms)
      world:send({ method = method, target = "/kv/" .. key, body = method == "PUT" and body or nil },
        sim_worlds.other_than(world, leader))
      world:run(ms)
      return (world:responses()[1] or {})[2]
    end
    world:run(200)
    world:pause(leader)
    for key = 1, FITTING do assert.is_nil(send("PUT", key, 5)) end
    local refusal <const> = send("PUT", "last", 50)
    assert.matches("too many forwarded requests", refusal.body)
    assert.equal(429, refusal.status)
    world:resume(leader)
    world:run(1000)
    local accepted <const> = world:responses()
    assert.equal(FITTING, #accepted)
    for _, ended in ipairs(accepted) do assert.equal(200, ended[2].status) end
    assert.equal(404, send("GET", "last", 500).status)
    assert.equal(200, send("PUT", "last", 500).status)
  end)

  it("refuses a write while that of a closed connection fills the memory, and takes it later", function()
    local world <close> = sim.world {
      nodes = 3, seed = 1, byte_ns = 0, options = { forward_writes = true, connections_bytes = 1 << 20 },
    }
    local leader <const> = sim_worlds.await_start(world)
    local follower <const> = sim_worlds.other_than(world, leader)
    local large <const> = { op = "put", key = "large", value = ("v"):rep(600000) }
    world:run(200)
    world:pause(leader)
    local gone <close> = world:connect(follower)
    local body <const> = ('{"value":"%s"}'):format(large.value)
    gone:write(("PUT /kv/other HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s"):format(#body, body))
    world:run(80)
    gone:control "reset"
    local refusal <const> = sim_worlds.ask(world, follower, large)
    assert.equal("overloaded", refusal.err_code)
    assert.matches("too many forwarded requests are in flight", refusal.err_msg)
    world:resume(leader)
    world:run(1000)
    assert.equal("not_found", sim_worlds.ask(world, follower, { op = "get", key = "large" }).err_code)
    assert.is_true(sim_worlds.ask(world, follower, large).ok)
  end)
end)

describe("a follower with little memory for connections", function()
  it("forwards a write that alone exceeds this memory, even beside a small one", function()
    local world <close> = sim.world {
      nodes = 3, seed = 1, byte_ns = 0, options = { forward_writes = true, connections_bytes = 1 << 20 },
    }
    local leader <const> = sim_worlds.await_start(world)
    local follower <const> = sim_worlds.other_than(world, leader)
    world:run(200)
    world:pause(leader)
    for _, bytes in ipairs { 1, 1 << 20 } do
      world:send({ method = "PUT", target = "/kv/k", body = ('{"value":"%s"}'):format(("v"):rep(bytes)) }, follower)
      world:run(80)
    end
    world:resume(leader)
    world:run(1000)
    local responses <const> = world:responses()
    assert.same({ 200, 200 }, { responses[1][2].status, responses[2][2].status })
  end)
end)
