-- Tests the faults that a nemesis causes by default, and the failures that they excuse.
local check = require "kvserver.check"
local execution = require "kvserver.scenario.run.execution"
local kv = require "kvserver.scenario"
local plans = require "kvserver.scenario.verbs.plan"
local planted_bugs = require "spec.support.planted_bugs"

local PAUSES <const> = { workers = { kinds = { "pause" } } }

-- Runs a scenario. The result has its output in `text`.
local function run(f, how)
  local scenario = { options = {}, f = f }
  if how.faults or how.observe then scenario = plans.apply(scenario, { faults = how.faults }, how.observe) end
  local result <const> = execution.run("a scenario", { nodes = how.nodes or 1 }, scenario.f,
    { world = "sim", seed = how.seed or 1 })
  result.cluster:destroy()
  local lines <const> = {}
  for i, line in ipairs(result.lines) do lines[i] = ("%.3f %s"):format(line.at, line.text) end
  result.text = table.concat(lines, "\n")
  return result
end

local function under(name, f, nodes)
  return run(f, { nodes = nodes, faults = { { at = 0, name = name, lasts = 500, seed = 1, nemesis = 1 } } })
end

local function write_often(c)
  for i = 1, 20 do c.kv.put("n", tostring(i)) end
end

local function hold(c, ttl)
  return c:worker("holder", function()
    c.kv.txn({ { key = "hold", exists = false } }, { { put = "hold", value = "holder", ttl = ttl or "5s" } })
    write_often(c)
  end)
end

local function contend(c)
  return c:worker("rival", function()
    repeat
      kv.sleep "200ms"
    until c.kv.txn({ { key = "hold", exists = false } }, { { put = "hold", value = "rival" } })
  end)
end

-- A holder is stalled, and then the scenario calls `finish`.
local function after_stall(finish, prepare)
  return under("stall_worker", function(c)
    if prepare then prepare(c) end
    c:nemesis(PAUSES)
    hold(c):join()
    finish(c)
  end)
end

local function expect_holder(c)
  assert(c.kv.get "hold" == "holder", "the hold is gone")
end

describe("a stall", function()
  it("outlasts a lease that is longer than the scenario's timeout, and the scenario's own limits #long", function()
    local result <const> = under("stall_worker", function(c)
      c:nemesis(PAUSES)
      local holder <const> = hold(c, "5m")
      kv.eventually("the holder is done", "2s", function() return holder:state() == "done" end)
      assert.is_nil(c.kv.get "hold")
    end)
    assert.equal("pass", result.verdict, result.why)
    assert.matches("holder is stalled at [^\n]*, before it sends put n", result.text)
  end)

  it("discards a failure if no other worker has taken over", function()
    local result <const> = after_stall(expect_holder)
    assert.same({ "undecided", true, true }, { result.verdict, result.is_chance, result.is_discarded })
    assert.matches("no other worker has taken over.*the hold is gone", result.why)
  end)

  it("is named by a failure after a takeover, with the option that turns it off", function()
    local result <const> = after_stall(expect_holder, contend)
    assert.equal("fail", result.verdict)
    assert.matches("the hold is gone\nholder was stalled for 6.000 s.*long_pauses = false", result.why)
  end)

  it("discards a missed deadline, even after a takeover", function()
    assert.is_true(after_stall(function() assert(kv.now() < 5000) end, contend).is_discarded)
  end)

  it("discards no failure of a worker after a takeover, although it has read the clock", function()
    assert.equal("fail", after_stall(function(c)
      c:worker("logger", function() error("a bug at " .. os.time()) end):join()
    end, contend).verdict)
  end)

  it("discards no failure of a holder although a rival's attempt has an unknown outcome #long", function()
    local result <const> = under("stall_worker", function(c)
      local function take(name)
        return c:connect():put("hold", name, { if_none_match = "*", ttl = "5s" })
      end
      local holder <const> = c:worker("holder", function()
        assert(take "holder".ok)
        kv.sleep "1s"
        kv.now()
        write_often(c)
        error("a bug at " .. os.time())
      end)
      c:worker("rival", function()
        kv.sleep "100ms"
        c:fault { kind = "slow", lasts = "3s", key = "hold" }
        take "rival"
        assert(take "rival".ok)
      end)
      kv.sleep "500ms"
      c:nemesis(PAUSES)
      holder:join()
    end)
    assert.matches("a bug at .*holder was stalled", result.why)
    assert.equal("fail", result.verdict)
  end)

  for past, prepare in pairs {
    ["has never asked for a lease"] = function() end,
    ["was refused a lease"] = function(_, take) assert(not take "hold") end,
    ["has released its lease"] = function(c, take)
      assert(take "own")
      c.kv.delete "own"
    end,
  } do
    it(("discards a missed deadline of a worker that %s, beside a holder #long"):format(past), function()
      local result <const> = under("stall_worker", function(c)
        local function take(key) return c:connect():put(key, "taken", { if_none_match = "*", ttl = "5s" }).ok end
        c:worker("holder", function() assert(take "hold") end):join()
        local late <const> = c:worker("late", function()
          prepare(c, take)
          kv.sleep "1s"
          local deadline <const> = kv.now() + 50000
          write_often(c)
          assert(kv.now() < deadline, "too slow")
        end)
        kv.sleep "500ms"
        c:nemesis(PAUSES)
        late:join()
      end)
      assert.matches("late was stalled for [^\n]*, and a deadline has passed.*too slow", result.why)
      assert.is_true(result.is_discarded)
    end)
  end

  it("discards no failure of a holder that is stalled just before its release #long", function()
    local result <const> = under("stall_worker", function(c)
      local holder <const> = c:worker("holder", function()
        for _ = 1, 20 do
          c:connect():put("hold", "holder", { if_none_match = "*", ttl = "5s" })
          c.kv.delete "hold"
        end
        error("a bug at " .. os.time())
      end)
      contend(c)
      c:nemesis(PAUSES)
      holder:join()
    end)
    assert.matches("a bug at .*holder was stalled", result.why)
    assert.equal("fail", result.verdict, result.why)
  end)

  it("discards a failure while the workers are frozen, even after an earlier takeover #long", function()
    local faults <const> = {}
    for i = 1, 2 do faults[i] = { at = 0, name = "stall_worker", lasts = 500, seed = 1, nemesis = 1 } end
    local result <const> = run(function(c)
      c:nemesis(PAUSES)
      contend(c)
      hold(c):join()
      c.kv.delete "hold"
      c:worker("second", function()
        c.kv.txn({ { key = "hold", exists = false } }, { { put = "hold", value = "second", ttl = "5s" } })
        for i = 1, 20 do c.kv.put("m", tostring(i)) end
      end)
      c.world:sleep(3000)
      error "too late"
    end, { faults = faults })
    assert.matches("a deadline has passed", result.why)
  end)

  it("is a takeover if another worker reads the leased key, and then writes elsewhere", function()
    assert.equal("fail", after_stall(function() error "a bug" end, function(c)
      c:worker("standby", function()
        kv.sleep "1s"
        while c.kv.get "hold" do kv.sleep "200ms" end
        c.kv.put("report", "standby")
      end)
    end).verdict)
  end)

  it("is no takeover if workers with a deadline only share a counter", function()
    local result <const> = under("stall_worker", function(c)
      c:nemesis(PAUSES)
      local list <const>, deadline <const> = {}, kv.now() + 20000
      for i = 1, 2 do
        list[i] = c:worker("w" .. i, function()
          c.kv.get "done"
          for _ = 1, 20 do
            if kv.now() < deadline then c.kv.add "done" end
          end
          kv.sleep "1ms"
          c.kv.add("done", 0) -- a write after the stall, whatever the deadline says
        end)
      end
      for _, worker in ipairs(list) do worker:join() end
      assert.equal("40", c.kv.get "done")
    end)
    assert.matches("no other worker has taken over", result.why)
  end)

  it("discards the missed deadline of a worker if no lease is involved, although the workers share a key", function()
    assert.matches("a deadline has passed", under("stall_worker", function(c)
      c:nemesis(PAUSES)
      local deadline <const> = kv.now() + 20000
      local function work()
        c.kv.put("cache", "x", { ttl = "24h" }) -- data, and no lease
        assert(kv.now() < deadline)
        write_often(c)
        assert(kv.now() < deadline)
      end
      for _, worker in ipairs { c:worker("a", work), c:worker("b", work) } do worker:join() end
    end).why)
  end)

  it("discards no failure because another task has read the clock", function()
    assert.equal("fail", after_stall(function()
      kv.spawn(kv.now):join()
      error "a bug"
    end, contend).verdict)
  end)

  it("discards no failed invariant or check", function()
    assert.equal("fail", after_stall(function(c)
      c:invariant("the hold stays", "hold", function(keys) return keys.hold ~= nil end)
    end).verdict)
    assert.equal("fail", after_stall(function(c)
      for _, op in ipairs(c.history) do op.value = op.key == "n" and "forged" or op.value end
      c.kv.get "n"
      check.linearizable(c.history)
    end).verdict)
  end)

  it("lets no data expire", function()
    for _, write in ipairs {
      function(c) c.kv.put("config", "x", { ttl = "1m" }) end,
      function(c) c:worker("counter", function() c:connect():add("window", 1, { ttl = "1m" }) end):join() end,
    } do
      local result <const> = after_stall(expect_holder, write)
      assert.equal("pass", result.verdict, result.why)
      assert.matches("not stalled for 5.000 s.* would have expired", result.blind_spots.stall)
    end
  end)

  it("is no outage for check.availability", function()
    local result <const> = under("stall_worker", function(c)
      local load <const> = c:load { clients = 1 }
      c:nemesis(PAUSES)
      hold(c):join()
      kv.sleep "50ms"
      load:stop()
      check.availability(c.history, { max_gap = "200ms" })
    end)
    assert.equal("pass", result.verdict, result.why)
    assert.matches("is stalled", result.text)
    assert.not_matches("undecided", result.text)
  end)

  it("outlasts the lease although the cluster has no leader for a while #long", function()
    local result <const> = under("stall_worker", function(c)
      c.world:spawn(function()
        c.world:sleep(1000)
        c.net:partition { { c:node(1) }, { c:node(2) }, { c:node(3) } }
        c.world:sleep(5000)
        c.net:heal()
      end)
      c:nemesis(PAUSES)
      hold(c):join()
      assert.is_nil(c.kv.get "hold")
    end, 3)
    assert.equal("pass", result.verdict, result.why)
  end)

  it("does not begin after twenty minutes of earlier stalls #long", function()
    local faults <const> = {}
    for i = 1, 25 do faults[i] = { at = 0, name = "stall_worker", lasts = 1, seed = i, nemesis = 1 } end
    local result <const> = run(function(c)
      c:nemesis(PAUSES)
      c:worker("w", function()
        kv.now()
        for i = 1, 30 do load("local write, c = ... write(c)", ("@place%d.lua"):format(i))(write_often, c) end
      end):join()
    end, { faults = faults })
    assert.equal(20, select(2, result.text:gsub("is stalled", "")))
  end)

  it("happens by default, but not with long_pauses = false", function()
    for value, matches in pairs { [true] = assert.matches, [false] = assert.not_matches } do
      matches("is stalled", run(function(c)
        c:nemesis { workers = { kinds = { "pause" }, every = "1h", long_pauses = value } }
        hold(c, "40s"):join()
      end, { seed = 4 }).text)
    end
  end)

  it("is repeated exactly by the plan of its seed, as the implied faults are #long", function()
    local function scenario(c)
      c:nemesis { workers = {} }
      contend(c)
      hold(c, "40s"):join()
    end
    local faults <const> = {}
    local random <const> = run(scenario, { seed = 2, observe = function(event, fault)
      if event == "fault" then table.insert(faults, fault) end
    end })
    assert.matches("is stalled", random.text)
    assert.is_number(random.counts.requests)
    assert.equal(random.text, run(scenario, { seed = 2, faults = faults }).text)
  end)
end)

describe("the implied faults of requests", function()
  -- Returns the number of the seeds from 1 to 4 in which they hit a request.
  local function count_seeds(spec, start)
    local count = 0
    for seed = 1, 4 do
      local result <const> = run(function(c)
        local nemesis <const> = c:nemesis(spec)
        start(c):join()
        nemesis:stop()
      end, { seed = seed, nodes = spec.partition and 2 })
      if result.counts.requests then count = count + 1 end
    end
    return count
  end

  local function writer(connect)
    return function(c)
      local client <const> = connect and c[connect](c)
      for i = 1, 30 do
        if client then client:put("n", tostring(i)) else c.kv.put("n", tostring(i)) end
      end
    end
  end

  local function in_worker(f)
    return function(c) return c:worker("w", function() f(c) end) end
  end

  local function in_task(f)
    return function(c) return kv.spawn(f, c) end
  end

  it("hit each kind of client in a worker, in half of the seeds #long", function()
    for _, connect in ipairs { "connect", "client", false } do
      assert.equal(2, count_seeds(PAUSES, in_worker(writer(connect))))
    end
  end)

  it("spare the clients outside the workers, except for c:connect under faults of nodes #long", function()
    assert.equal(0, count_seeds(PAUSES, in_task(writer "connect")))
    assert.equal(0, count_seeds({ partition = { every = "1h" } }, in_task(writer "client")))
    assert.equal(2, count_seeds({ partition = { every = "1h" } }, in_task(writer "connect")))
  end)

  it("are turned off by requests = false #long", function()
    assert.equal(0, count_seeds({ workers = PAUSES.workers, requests = false }, in_worker(writer "connect")))
  end)

  it("discard the failure of a client that gives up, but no later one, and name their option in both", function()
    local function verdict_of(delay)
      local result <const> = under("implied_lose_response", function(c)
        c:nemesis(PAUSES)
        c:worker("w", function()
          local client <const> = c:connect()
          while client:put("n", "1") do kv.sleep "1ms" end
          if delay then kv.sleep(delay) end
          error "no response"
        end):join()
      end)
      assert.matches("requests = false", result.why)
      return result.verdict
    end
    assert.same({ "undecided", "fail" }, { verdict_of(), verdict_of "1ms" })
  end)

  it("excuse nothing in a later test on the same cluster", function()
    assert.equal("fail", under("implied_lose_response", function(c)
      c:nemesis(PAUSES)
      c:worker("w", function()
        local client <const> = c:connect()
        while client:put("n", "1") do kv.sleep "1ms" end
      end):join()
      c.run:forget "the first test"
      c:node(1):kill()
      assert(c:connect():get "n")
    end).verdict)
  end)
end)

describe("a short scenario under faults of nodes", function()
  it("passes with some seeds, and is undecided by chance with the others #long", function()
    local passes = 0
    for seed = 1, 12 do
      local result <const> = run(function(c)
        c:nemesis { kill = {} }
        kv.sleep "50ms"
      end, { seed = seed, nodes = 3 })
      assert(result.verdict == "pass" or result.is_chance, result.why)
      if result.verdict == "pass" then passes = passes + 1 end
    end
    assert.is_true(passes > 0)
  end)
end)

describe("the default faults", function()
  local SEEDS_MAX <const>, TWIN_SEEDS <const> = 40, 8
  for name, scenario in pairs(planted_bugs) do
    it(("find the bug of %s, and none in its twin #long"):format(name), function()
      local result
      for seed = 1, SEEDS_MAX do
        result = run(function(c) scenario(c, false) end, { seed = seed, nodes = name == "lock_with_failovers" and 3 })
        if result.verdict == "fail" then break end
      end
      assert.matches("the bug: ", result.why or "")
      assert.equal("fail", result.verdict)
      for seed = 1, TWIN_SEEDS do
        result = run(function(c) scenario(c, true) end, { seed = seed, nodes = name == "lock_with_failovers" and 3 })
        assert(result.verdict == "pass" or result.is_chance, result.why)
      end
    end)
  end
end)
