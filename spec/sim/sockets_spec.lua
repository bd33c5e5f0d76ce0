-- Tests the virtual back end of the event loop, with connections from a script to a simulated node.
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local BUFFER_BYTES <const> = 131072 -- the number of bytes that can be on their way to a virtual socket
local LARGE <const> = ("0123456789"):rep(70000)
local GET <const> = "GET /kv/k HTTP/1.1\r\nHost: 10.0.0.1\r\n\r\n"

local function put_request(value)
  local body <const> = ('{"value":"%s"}'):format(value)
  return ("PUT /kv/k HTTP/1.1\r\nHost: 10.0.0.1\r\nContent-Length: %d\r\n\r\n%s"):format(#body, body)
end

-- Returns a world with one node, which has the key "k".
local function make_world(value, options)
  local world = sim.world { nodes = 1, seed = 1, byte_ns = 1, options = options }
  sim_worlds.await_start(world)
  assert.is_true(sim_worlds.ask(world, 1, { op = "put", key = "k", value = value }).ok)
  return world
end

-- Runs the world for some time. Returns the bytes that have arrived, and the state of the connection.
local function read_after(world, stream, ms)
  assert(world:run(ms))
  return stream:read()
end

-- Returns whether the text contains all chunks of a response with the value LARGE.
local function has_large(text)
  return text:gsub("\r\n%x+\r\n", ""):find('"' .. LARGE .. '"', 1, true) ~= nil
end

local function value_of(world)
  return sim_worlds.ask(world, 1, { op = "get", key = "k" }).value
end

describe("a virtual connection", function()
  it("delivers bytes in order and after a delay", function()
    local world <close> = make_world "old"
    local stream <close> = world:connect(1)
    for byte in (put_request "new" .. GET):gmatch "." do stream:write(byte) end
    assert.same({ "", "open" }, { stream:read() })
    local text <const>, state <const> = read_after(world, stream, 100)
    assert.matches('^HTTP/1.1 200 .*HTTP/1.1 200 .*"value":"new"', text)
    assert.equal("open", state)
  end)

  it("carries a request and a response that are larger than its buffer, in several short writes", function()
    local world <close> = make_world "old"
    local stream <close> = world:connect(1)
    stream:write(put_request(LARGE) .. GET)
    assert.is_true(has_large(read_after(world, stream, 1000)))
  end)

  it("keeps a bandwidth in both directions, until the limit is removed", function()
    local world <close> = make_world "old"
    local stream <close> = world:connect(1)
    world:client_bandwidth(#LARGE // 1000)
    stream:write(put_request(LARGE))
    assert.equal("", (read_after(world, stream, 1000)))
    assert.matches("^HTTP/1.1 200 ", (read_after(world, stream, 100)))
    stream:write(GET)
    local half <const> = read_after(world, stream, 500)
    assert.near(#LARGE / 2, #half, 10000)
    world:client_bandwidth(0)
    assert.is_true(has_large(half .. read_after(world, stream, 250)))
  end)

  it("holds only a buffer of bytes for a reader that has stopped", function()
    local world <close> = make_world(LARGE)
    local stream <close> = world:connect(1)
    assert(world:run(1)) -- opens the connection
    stream:write(GET)
    stream:control "pause"
    assert.same({ "", "open" }, { read_after(world, stream, 1000) })
    world:pause(1)
    stream:control "resume"
    local first <const> = read_after(world, stream, 100)
    assert.equal(BUFFER_BYTES, #first)
    world:resume(1)
    assert.is_true(has_large(first .. read_after(world, stream, 100)))
  end)

  it("still carries the response after the client's FIN, and then ends with the node's FIN", function()
    local world <close> = make_world "old"
    local stream <close> = world:connect(1)
    assert(world:run(1)) -- opens the connection
    stream:write(put_request "new")
    stream:control "shutdown"
    local text <const>, state <const> = read_after(world, stream, 100)
    assert.matches("^HTTP/1.1 200 ", text)
    assert.equal("ended", state)
  end)

  it("ends with a FIN at the node's idle timeout", function()
    local world <close> = make_world("old", { idle_timeout_ms = 20000 })
    local stream <close> = world:connect(1)
    assert.same({ "", "open" }, { read_after(world, stream, 19990) })
    assert.same({ "", "ended" }, { read_after(world, stream, 1010) })
  end)

  it("has no effect if the client resets it in the middle of a request", function()
    local world <close> = make_world "old"
    local function connections()
      world:send({ method = "GET", target = "/metrics", timeout_ms = 1000 }, 1)
      assert.is_true(world:run(1000, "response"))
      return tonumber(world:responses()[1][2].body:match "\n%S*http_connections (%d+)")
    end
    local before <const>, stream <close> = connections(), world:connect(1)
    stream:write(put_request("new"):sub(1, -2))
    assert(world:run(10))
    assert.equal(before + 1, connections())
    stream:control "reset"
    assert(world:run(10))
    assert.equal(before, connections())
    assert.equal("old", value_of(world))
  end)

  it("is reset when the node is killed, and refused while the node is down", function()
    local world <close> = make_world "old"
    local stream <close> = world:connect(1)
    assert(world:run(10))
    world:kill(1)
    assert.equal("connect", sim_worlds.ask(world, 1, { op = "get", key = "k" }).failure)
    assert.same({ "", "broken" }, { read_after(world, stream, 10) })
  end)
end)

describe("a request of a script in a simulated world", function()
  it("ends a run that waits for a response, and is listed once", function()
    local world <close> = make_world "old"
    local began <const> = world:now()
    assert.is_false((world:run(100, "response")))
    assert.equal(began + 100, world:now())
    local number <const> = world:send({ method = "GET", target = "/healthz", timeout_ms = 1000 }, 1)
    assert.is_true(world:run(100, "response"))
    assert.is_true(world:now() < began + 102)
    local ended <const> = world:responses()
    assert.same({ 1, number, 200 }, { #ended, ended[1][1], ended[1][2].status })
    assert.same({}, world:responses())
    assert.error_matches(function() world:run(1, "responses") end, 'expected a function or "response"')
  end)

  it("times out while the node is paused, and can take effect when the node resumes", function()
    local world <close> = make_world "old"
    world:pause(1)
    local began <const> = world:now()
    assert.equal("timeout", sim_worlds.ask(world, 1, { op = "put", key = "k", value = "new" }, 100).failure)
    assert.near(began + 100, world:now(), 1)
    world:resume(1)
    assert(world:run(100))
    assert.equal("new", value_of(world))
  end)

  it("reaches a node that has just been restarted", function()
    local world <close> = make_world "old"
    world:kill(1)
    world:restart(1)
    assert.equal("old", value_of(world))
  end)

  it("is lost when a paused node crashes, and does not reach the restarted node", function()
    local world <close> = make_world "old"
    world:pause(1)
    local outcome <const> = sim_worlds.send(world, 1, { op = "put", key = "k", value = "new" })
    assert(world:run(10))
    world:crash(1)
    world:restart(1)
    assert.equal("closed", sim_worlds.await(world, outcome).failure)
    assert.equal("old", value_of(world))
  end)
end)
