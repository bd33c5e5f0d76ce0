-- Tests the option long_pauses of a nemesis.
local clients = require "kvserver.scenario.verbs.nemesis.clients"
local execution = require "kvserver.scenario.run.execution"
local kv = require "kvserver.scenario"
local plans = require "kvserver.scenario.verbs.plan"
local sim = require "kvserver.sim"

local function run(f, timeout, seed, faults)
  local scenario <const> = plans.apply({ options = {}, f = f }, { faults = faults })
  local result <const> = execution.run("a scenario", { nodes = 1, timeout = timeout }, faults and scenario.f or f,
    { world = "sim", seed = seed or 1 })
  result.cluster:destroy()
  return result
end

local function pauses(c, is_long)
  return c:nemesis { workers = { kinds = { "pause" }, long_pauses = is_long } }
end

local function idle()
  while true do kv.sleep "100ms" end
end

describe("long pauses", function()
  it("are a third of all pauses, and spread over the magnitudes from 250 ms to 30 s", function()
    local random <const>, long <const> = sim.prng(1), {}
    for _ = 1, 3000 do
      local ms <const> = clients.draw_long_pause(1, random)
      if ms > 1 then table.insert(long, ms) end
    end
    table.sort(long)
    assert.near(1000, #long, 80)
    assert.near(255, long[1], 5)
    assert.near(2740, long[#long // 2], 500)
    assert.near(29500, long[#long], 500)
  end)

  it("outlast a timeout in a short worker, unless they are turned off", function()
    local function failures_count(is_long)
      local count = 0
      for seed = 1, 6 do
        local result <const> = run(function(c)
          local w <const> = c:worker("w", function()
            local began <const> = kv.now()
            for _ = 1, 20 do c.kv.put("k", "v") end
            assert(kv.now() - began < 2000, "too late")
          end)
          c:nemesis { workers = { kinds = { "pause" }, long_pauses = is_long }, requests = false }
          w:join()
        end, nil, seed)
        if result.verdict == "fail" and result.why:find "too late" then count = count + 1 end
      end
      return count
    end
    assert.equal(0, failures_count(false))
    assert.is_true(failures_count(nil) > 0)
    assert.is_true(failures_count(true) > 0)
  end)

  it("extend the timeout, and count once where they overlap", function()
    local function timeout_under(is_long)
      return run(function(c)
        c:worker("a", idle)
        c:worker("b", idle)
        pauses(c, is_long)
        kv.sleep "1h"
      end, "10s", 1, {
        { at = 1000, name = "pause_worker", lasts = 5000, seed = 1, nemesis = 1 },
        { at = 2000, name = "pause_worker", lasts = 5000, seed = 2, nemesis = 1 },
      }).ms
    end
    local plain_ms <const> = timeout_under(false)
    assert.near(6500, timeout_under(true) - plain_ms, 1000)
  end)

  it("extend the timeout by the wait for a lease", function()
    local result <const> = run(function(c)
      local w <const> = c:worker("w", function()
        c:client():lock("l", { ttl = "20s" })
        for _ = 1, 40 do c.kv.put("k", "v") end
      end)
      kv.sleep "10ms"
      pauses(c, true)
      w:join()
    end, "5s", 1, { { at = 0, name = "pause_worker", lasts = 1, seed = 1, nemesis = 1 } })
    assert.equal("pass", result.verdict, result.why)
    assert.is_true(result.ms > 20000)
  end)

  it("are not recommended after a plan of faults", function()
    local result <const> = run(function(c)
      c:worker("w", idle)
      pauses(c)
      kv.sleep "3s"
    end, nil, 1, { { at = 1000, name = "pause_worker", lasts = 10, seed = 1, nemesis = 1 } })
    assert.same({}, result.blind_spots)
  end)

  it("leave a later nemesis time for its faults", function()
    local result <const> = run(function(c)
      local w <const> = c:worker("w", function() for _ = 1, 50 do c.kv.put("k", "v") end end)
      for round = 1, 2 do
        if round == 2 then w:start() end
        local nemesis <const> = pauses(c, true)
        w:join()
        nemesis:stop()
        assert.equal(1, nemesis.counts.workers)
      end
    end, "10s", 1, {
      { at = 0, name = "pause_worker", lasts = 20000, seed = 2, nemesis = 1 },
      { at = 0, name = "pause_worker", lasts = 1000, seed = 2, nemesis = 2 },
    })
    assert.equal("pass", result.verdict, result.why)
  end)

  it("extend the timeout only until the nemesis stops", function()
    local result <const> = run(function(c)
      c:worker("w", idle)
      local nemesis <const> = pauses(c, true)
      kv.sleep "2s"
      nemesis:stop()
      kv.sleep "1h"
    end, "10s", 1, { { at = 1000, name = "pause_worker", lasts = 30000, seed = 1, nemesis = 1 } })
    assert.near(11500, result.ms, 1000)
  end)

  it("do not keep a stuck scenario from timing out", function()
    local result <const> = run(function(c)
      for i = 1, 20 do c:worker("w" .. i, idle) end
      c:nemesis { workers = { kinds = { "pause" }, every = "100ms", lasts = "1ms", long_pauses = true } }
      kv.sleep "100s"
    end, "5s")
    assert.equal("timeout", result.rule)
    assert.is_true(result.ms < 40000)
  end)
end)
