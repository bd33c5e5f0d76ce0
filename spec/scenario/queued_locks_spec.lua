-- Tests pauses and cut_off with contenders that make the calls of etcd's concurrency.Mutex, in virtual time.
local execution = require "kvserver.scenario.run.execution"
local faults = require "kvserver.scenario.verbs.fault"
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local traffic = require "kvserver.scenario.history.traffic"

local base64 <const> = require("kvserver.types").base64_encode
local QUEUE <const>, QUEUE_END <const> = base64 "job/", base64 "job0"

-- Returns a function that makes a call as kvserver.scenario.program.relay does, but without a process.
local function caller(c, recorder, sender)
  return function(path, message)
    local request <const> = {
      sender = sender, client = sender.name, number = 1, node = "n1", method = "POST", target = "/v3/" .. path,
      body = json.encode(message), has_given_up = function() return false end,
    }
    local entry <const> = recorder:begin(request)
    request.meaning, request.operations = entry.meaning, entry.operations
    request.takes_lock = path == "kv/txn" or entry.meaning.contender ~= nil
    function request.deliver()
      local response <const> = c.world:http("n1", "POST", request.target, { body = request.body })
      entry:finish(response, request.fault)
      return response
    end
    return json.decode(faults.of(c):pass(request).body)
  end
end

-- Waits for the lock. Nobody releases it, so it passes on when its lease ends. `renew` runs as a task with the lease.
local function lock(call, ttl, confirms, renew)
  local lease <const> = call("lease/grant", { TTL = ttl }).ID
  if renew then kv.spawn(renew, lease) end
  local key <const> = base64(("job/%x"):format(lease))
  local joined <const> = call("kv/txn", { compare = { { key = key, target = "CREATE" } }, success = {
    { request_put = { key = key, lease = lease } },
    { request_range = { key = QUEUE, range_end = QUEUE_END, sort_target = "CREATE", limit = 1 } },
  } })
  if joined.responses[2].response_range.kvs[1].key == key then return end
  local older <const> = { key = QUEUE, range_end = QUEUE_END, max_create_revision = joined.header.revision - 1 }
  while call("kv/range", older).kvs do kv.sleep "50ms" end
  if confirms then call("kv/range", { key = key }) end
end

-- Starts a contender each second. Returns for each when it got the lock, and when its next call was answered; the text
-- of the fault; and all requests.
local function contend(spec, ttls, confirms)
  local times <const>, log <const>, fault = {}, {}, nil
  local result <const> = execution.run("a queue", { nodes = 1 }, function(c)
    c:wait_leader()
    local recorder <const>, tasks <const> = traffic.new(c), {}
    fault, faults.of(c).log = spec and c:fault(spec), log
    for i, ttl in ipairs(ttls) do
      local sender <const> = faults.sender("app" .. i)
      sender.leases.own = ttl * 1000
      tasks[i] = kv.spawn(function()
        local call <const> = caller(c, recorder, sender)
        lock(call, ttl, confirms)
        times[i] = { locked = c.world:now() }
        call("kv/range", { key = base64 "work" })
        times[i].answered = c.world:now()
      end)
      kv.sleep "1s"
    end
    for _, task in ipairs(tasks) do task:join() end
  end, { world = "sim", seed = 1 })
  result.cluster:destroy()
  assert.equal("pass", result.verdict, result.why)
  return times, fault and fault.text, log
end

describe("a queued lock of etcd's API", function()
  for count, who in ipairs { "the first holder", "a waiter" } do
    it(("goes to %s and to the next one at the same time with pause_overlap"):format(who), function()
      local times <const> = contend({ kind = "pause_overlap", path = "/v3/kv/txn", count = count }, { 3, 5, 20 })
      assert.near(times[count + 1].locked, times[count].locked, 110)
    end)
  end

  it("reaches a waiter before cut_off hits it", function()
    local times <const>, text, log = contend({ kind = "cut_off", path = "/v3/kv/txn", count = 2 }, { 3, 5, 20 })
    assert.matches("range job/, got the lock, and app2 was cut off", text)
    assert.is_true(times[2].locked < times[3].locked and times[3].locked < times[2].answered)
    for _, request in ipairs(log) do
      assert.equal(request.told and "cut_off", request.operations[1].attempts[1].fault)
    end
  end)

  it("passes from one thread of a program to the next while pause holds back the renewals of the first", function()
    local result <const> = execution.run("two threads", { nodes = 1 }, function(c)
      c:wait_leader()
      local sender <const>, fault <const> = faults.sender "app", c:fault { kind = "pause", path = "/v3/kv/put" }
      local call <const>, threads <const>, renewed <const> = caller(c, traffic.new(c), sender), {}, {}
      sender.leases.own = 3000
      for i = 1, 2 do
        threads[i] = kv.spawn(function()
          lock(call, 3, false, function(lease)
            while call("lease/keepalive", { ID = lease }).result.TTL do
              renewed[i] = c.world:now()
              kv.sleep "1s"
            end
          end)
          call("kv/range", { key = base64 "n" })
          kv.sleep "2s" -- the delayed write waits for that of a slow successor
          call("kv/put", { key = base64 "n", value = base64("thread " .. i) })
        end)
        kv.sleep "100ms"
      end
      for _, thread in ipairs(threads) do thread:join() end
      assert.matches("the renewal of the lock had been paused until its lease had ended, and overwrote", fault.text)
      assert.equal("thread 1", c:client():get("n").value)
      assert.is_true(renewed[2] > c.world:now() - 1100 and renewed[1] < c.world:now() - 3000)
    end, { world = "sim", seed = 1 })
    result.cluster:destroy()
    assert.equal("pass", result.verdict, result.why)
  end)

  it("is given by a transaction, by a range without older keys, and by the read of the own key after it", function()
    local turns <const> = {}
    for _, request in ipairs((select(3, contend(nil, { 3, 5 }, true)))) do
      local text <const> = ("%s %s %s"):format(request.client, request.target, request.meaning.keys[1])
      if request.meaning.has_turn then turns[#turns + 1] = text:gsub("%x+$", "ID") end
    end
    assert.same({ "app1 /v3/kv/txn job/ID", "app2 /v3/kv/range job/", "app2 /v3/kv/range job/ID" }, turns)
  end)
end)
