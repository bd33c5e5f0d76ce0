-- Tests the user's own operations in c:load.
local check = require "kvserver.check"
local execution = require "kvserver.scenario.run.execution"
local kv = require "kvserver.scenario"

local function run(f, seed)
  local result <const> = execution.run("a scenario", { nodes = 1 }, f, { world = "sim", seed = seed or 1 })
  result.cluster:destroy()
  return result
end

describe("an operation of the user", function()
  local function swap(client, worker)
    local key <const> = worker:key()
    local old <const> = client:get(key).value
    kv.sleep(math.random(5) .. "ms")
    client:cas(key, old or "", worker:value())
  end

  it("is drawn by its weight among the built-in kinds, and enters the history", function()
    local c <close> = kv.cluster { nodes = 1 }
    c:wait_leader()
    local load <const> = c:load {
      mix = { put = 1, swap = { weight = 3, run = swap }, never = { weight = 0, run = error } },
    }
    kv.sleep "1s"
    load:stop()
    local stats <const> = load:stats()
    assert.near(0.75, stats.mix.swap / stats.operations, 0.1)
    assert.same({ stats.mix.swap, stats.mix.swap, stats.mix.put }, { stats.get, stats.cas, stats.put })
    check.linearizable(c.history)
    check.exactly_once(c.history)
  end)

  it("does the same in each run with the same seed", function()
    local function calls(seed)
      local list <const> = {}
      for i, op in ipairs(run(function(c)
        c:load { clients = 2, mix = { a = swap, b = function(client) client:get "b" end, put = 1 } }
        kv.sleep "200ms"
      end, seed).history) do list[i] = { op.client, op.kind, op.key, op.called } end
      return list
    end
    assert.same(calls(1), calls(1))
    assert.not_same(calls(1), calls(2))
  end)

  it("keeps its state in the worker, lets time pass even if it never waits, and can stop its load", function()
    local counts <const> = {}
    local result <const> = run(function(c)
      local load
      load = c:load { clients = 2, think = "0ms", mix = { count = function(_, worker)
        worker.count = (worker.count or 0) + 1
        counts[worker.number] = worker.count
        if worker.number == 2 and worker.count == 5 then load:stop() end
      end } }
      kv.sleep "1s"
    end)
    assert.same({ "pass", { 5, 5 } }, { result.verdict, counts })
  end)

  it("fails the scenario with the line of its error", function()
    local line <const> = debug.getinfo(1, "l").currentline + 1
    local function wrong(client) client:put("k", "v", { tll = "1s" }) end
    local result <const> = run(function(c)
      c:load { mix = { wrong = wrong } }
      kv.sleep "1s"
    end)
    assert.matches(("load_spec.lua:%d: client:put: tll: unknown option"):format(line), result.why)
  end)

  it("is refused if it is misspelled", function()
    local c <close> = kv.cluster { nodes = 1 }
    for text, mix in pairs {
      ["mix.putt: unknown option %(did you mean put%?%)"] = { putt = 1 },
      ["mix.a.wieght: unknown option %(did you mean weight%?%)"] = { a = { wieght = 1, run = swap } },
      ["mix.a.run: expected a function"] = { a = { weight = 1 } },
      ["a value without a name"] = { swap },
    } do
      assert.error_matches(function() c:load { mix = mix } end, text)
    end
  end)
end)

describe("a load", function()
  it("can have fractions as its frequencies", function()
    local c <close> = kv.cluster { nodes = 1 }
    c:wait_leader()
    local load <const> = c:load { mix = { put = 0.75, get = 0.25 } }
    kv.sleep "500ms"
    load:stop()
    local stats <const> = load:stats()
    assert.near(0.75, stats.put / (stats.put + stats.get), 0.15)
  end)
end)
