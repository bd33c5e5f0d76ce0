-- Tests programs that ask for the same lock at the same moment, in virtual time.
local execution = require "kvserver.scenario.run.execution"
local faults = require "kvserver.scenario.verbs.fault"
local kv = require "kvserver.scenario"
local traffic = require "kvserver.scenario.history.traffic"

-- Asks for the lock as kvserver.scenario.program.relay does, on a way that takes `way_ms`. Returns the status.
local function ask(c, recorder, name, way_ms)
  local request <const> = {
    sender = faults.sender(name), client = name, number = 1, node = "n1", method = "PUT", takes_lock = true,
    target = "/kv/lock?raw&ttl_ms=60000", headers = { ["if-none-match"] = "*" }, body = name,
  }
  local entry <const> = recorder:begin(request)
  request.meaning, request.operations = entry.meaning, entry.operations
  function request.deliver()
    c.world:sleep(way_ms)
    local response <const> = c.world:http("n1", "PUT", request.target, { headers = request.headers, body = name })
    entry:finish(response)
    return response
  end
  return faults.of(c):pass(request).status
end

-- Returns the holder after a race in which the first request has the longer way.
local function winner(first_way_ms)
  local holder
  local result <const> = execution.run("a race", { nodes = 1 }, function(c)
    c:wait_leader()
    local recorder <const> = traffic.new(c)
    local first <const> = kv.spawn(ask, c, recorder, "first", first_way_ms)
    kv.sleep "1ms"
    assert.not_equal(ask(c, recorder, "second", 0), first:join())
    holder = c.kv.get "lock"
  end, { world = "sim", seed = 1 })
  result.cluster:destroy()
  assert.equal("pass", result.verdict, result.why)
  return holder
end

describe("a race of programs for a lock", function()
  it("is won by the first request, so that the count of a fault finds the holder in each run", function()
    assert.equal("first", winner(10))
  end)

  it("is not held up by a request that is stuck", function()
    assert.equal("second", winner(1000))
  end)
end)
