-- Tests programs that ask for the same lock at the same moment, in virtual time.
local execution = require "kvserver.scenario.run.execution"
local faults = require "kvserver.scenario.verbs.fault"
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local traffic = require "kvserver.scenario.history.traffic"
local types = require "kvserver.types"

local function claim(_, number)
  return {
    method = "PUT", target = "/kv/lock?raw&ttl_ms=60000", headers = { ["if-none-match"] = "*" },
    body = tostring(number),
  }
end

local function join_queue(c)
  local lease <const> = json.decode(c.world:http("n1", "POST", "/v3/lease/grant", { body = '{"TTL":60}' }).body).ID
  local key <const> = types.base64_encode(("lock/%x"):format(lease))
  return { method = "POST", target = "/v3/kv/txn", headers = {}, body = json.encode {
    compare = { { key = key, target = "CREATE", create_revision = 0 } },
    success = { { request_put = { key = key, lease = lease } } },
  } }
end

-- Sends requests in a row, as kvserver.scenario.program.relay does, on ways that take `ways_ms`. Returns the numbers
-- of those that reached the running leader, in that order, and the value of the key "lock".
local function race(new_request, ways_ms, fault)
  local arrived <const>, holder = {}, nil
  local result <const> = execution.run("a race", { nodes = 3 }, function(c)
    local leader <const>, recorder <const>, requests <const>, tasks <const> = c:wait_leader(), traffic.new(c), {}, {}
    for number in ipairs(ways_ms) do requests[number] = new_request(c, number) end
    if fault then c:fault(fault) end
    for number, request in ipairs(requests) do
      request.client, request.number, request.node, request.takes_lock = "program" .. number, 1, leader.id, true
      request.sender = faults.sender(request.client)
      local entry <const> = recorder:begin(request)
      request.meaning, request.operations = entry.meaning, entry.operations
      function request.deliver()
        c.world:sleep(ways_ms[number])
        if leader:state() == "up" then arrived[#arrived + 1] = number end
        local response <const>, why =
          c.world:http(leader.id, request.method, request.target, { headers = request.headers, body = request.body })
        if response then entry:finish(response) end
        return response, why
      end
      tasks[number] = kv.spawn(function() faults.of(c):pass(request) end)
      c.world:sleep(0.3)
    end
    for _, task in ipairs(tasks) do task:join() end
    assert.truthy(c:wait_leader())
    holder = c.kv.get "lock"
  end, { world = "sim", seed = 1 })
  result.cluster:destroy()
  assert.equal("pass", result.verdict, result.why)
  return arrived, holder
end

describe("a race of programs for a lock", function()
  it("is won by the first request, so that the count of a fault finds the holder in each run", function()
    assert.same({ { 1, 2 }, "1" }, { race(claim, { 10, 0 }) })
  end)

  it("keeps the order of all requests, because the first one can be turned away", function()
    for way_ms = 5, 12 do assert.same({ 1, 2, 3, 4 }, (race(claim, { way_ms, 0, 0, 0 }))) end
  end)

  it("keeps the order in a queue of etcd's API, where each contender has its own key", function()
    assert.same({ 1, 2 }, (race(join_queue, { 10, 0 })))
  end)

  it("is not held up by a request that is stuck, or that a fault delays", function()
    assert.same({ { 2, 1 }, "2" }, { race(claim, { 1000, 0 }) })
    assert.same({ { 2, 1 }, "2" }, { race(claim, { 0, 0 }, { kind = "slow", lasts = "20ms" }) })
  end)

  it("lets the second request reach the leader that fails before its commit", function()
    assert.same({ 1, 2 }, (race(claim, { 5, 0 }, { kind = "kill_before_commit", count = 2 })))
  end)
end)
