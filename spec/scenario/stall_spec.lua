-- Tests the stalls and the lost requests that a nemesis causes by default. See also default_faults_spec.lua.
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

  it("excuses no failure, and is named by it, with the option that turns it off", function()
    for _, finish in ipairs { expect_holder, function() assert(kv.now() < 5000, "too slow") end } do
      local result <const> = after_stall(finish)
      assert.equal("fail", result.verdict)
      assert.matches("\ndefault fault: holder is stalled [^\n]*, for 6.000 s; .* long_pauses = false }$", result.why)
    end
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

  it("hit each kind of client in a worker, except in a plain seed #long", function()
    for _, connect in ipairs { "connect", "client", false } do
      assert.equal(3, count_seeds(PAUSES, in_worker(writer(connect))))
    end
  end)

  it("spare the clients outside the workers, except for c:connect under faults of nodes #long", function()
    assert.equal(0, count_seeds(PAUSES, in_task(writer "connect")))
    assert.equal(0, count_seeds({ partition = { every = "1h" } }, in_task(writer "client")))
    assert.equal(3, count_seeds({ partition = { every = "1h" } }, in_task(writer "connect")))
  end)

  it("are turned off by requests = false #long", function()
    assert.equal(0, count_seeds({ workers = PAUSES.workers, requests = false }, in_worker(writer "connect")))
  end)

  it("excuse no failure of a client that gives up, and are named by it", function()
    local result <const> = under("implied_lose_response", function(c)
      c:nemesis(PAUSES)
      c:worker("w", function()
        local client <const> = c:connect()
        while client:put("n", "1").ok do kv.sleep "1ms" end
      end):join()
    end)
    assert.equal("fail", result.verdict)
    assert.matches("attempt to index a nil value[^\n]*\ndefault fault: [^\n]* requests = false$", result.why)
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
