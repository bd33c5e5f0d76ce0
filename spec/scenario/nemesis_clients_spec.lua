-- Tests the kinds `workers` and `requests` of the nemesis.
local check = require "kvserver.check"
local execution = require "kvserver.scenario.run.execution"
local kv = require "kvserver.scenario"
local plans = require "kvserver.scenario.verbs.plan"
local shrunk_file = require "kvserver.scenario.run.shrink.file"
local task = require "kvserver.task"

local OFTEN <const> = { every = "100ms", lasts = "50ms" }
local KILLS <const> = { workers = { every = "200ms", lasts = "50ms", kinds = { "kill" } } }

local function run(seed, f)
  local result <const> = execution.run("a scenario", { nodes = 1, timeout = "10m" }, f, { world = "sim", seed = seed })
  result.digest = result.cluster.world:digest()
  result.cluster:destroy()
  return result
end

local function passes(f)
  local result <const> = run(1, f)
  assert.equal("pass", result.verdict, result.why)
  return result
end

-- Runs a worker under a nemesis until it returns, which it does when it has seen the effect of a fault.
local function finds(faults, work)
  return passes(function(c)
    local w <const> = c:worker("w", function() work(c:connect(), c) end)
    c:nemesis(faults)
    w:join()
  end)
end

local function output_of(result)
  local texts <const> = {}
  for i, line in ipairs(result.lines) do texts[i] = line.at .. " " .. line.text end
  return table.concat(texts, "\n")
end

describe("the nemesis kind workers", function()
  for _, verb in ipairs { "connect", "client" } do
    for gap, position in pairs { [0] = "before it sends", "before it gets the response to" } do
      it(("kills a worker %s a request of c:%s"):format(position, verb), function()
        local pending
        local result <const> = finds(KILLS, function(_, c)
          local client <const> = c[verb](c)
          if pending and tonumber(c.kv.get "n" or 0) == pending + gap then return end
          pending = nil
          while true do
            kv.sleep "100ms"
            pending = tonumber(c.kv.get "n" or 0)
            assert(client:add("n").ok)
            pending = nil
          end
        end)
        assert.matches(("w is killed at spec/scenario/nemesis_clients_spec.lua:%%d+, %s %s"):format(position,
          verb == "connect" and "POST /kv/add" or "increment n"), output_of(result))
      end)
    end
  end

  it("hits a rare line about as often as a busy one #long", function()
    local is_inside, lives = false, 0
    finds({ workers = { every = "1s", kinds = { "kill" } } }, function()
      lives = lives + 1
      if is_inside and lives > 3 then return end
      while true do
        is_inside = false
        for _ = 1, 300 do kv.sleep "1ms" end
        is_inside = true
        require("kvserver.task").sleep(1)
      end
    end)
    assert.is_true(lives < 20)
  end)

  it("prefers the moment before a write to those around reads", function()
    local output <const> = output_of(passes(function(c)
      c:worker("w", function()
        while true do
          c.kv.get "a"
          c.kv.get "b"
          c.kv.put("k", "v")
          kv.sleep "20ms"
        end
      end)
      c:nemesis { workers = { every = "30ms", lasts = "1ms" } }
      kv.sleep "3s"
    end))
    assert.is_true(select(2, output:gsub("it sends put", "")) > select(2, output:gsub("it sends get", "")))
  end)

  it("kills a worker while it recovers from a kill", function()
    local is_recovering, lives = false, 0
    finds(KILLS, function(client)
      if is_recovering then return end
      is_recovering, lives = lives > 2, lives + 1
      assert(client:put("k", "v").ok)
      is_recovering = false
      kv.sleep "1h"
    end)
  end)

  it("hits a program that ends within milliseconds", function()
    local verdicts <const> = {}
    for seed = 1, 8 do
      verdicts[run(seed, function(c)
        local w <const> = c:worker("w", function()
          c.kv.add "n"
          c.kv.put("a", "v")
          c.kv.put("b", "v")
        end)
        c:nemesis { workers = {} }
        w:join()
        assert.equal("1", c.kv.get "n")
      end).verdict] = true
    end
    assert.is_true(verdicts.fail)
  end)

  it("rarely misses a short worker #long", function()
    local misses = 0
    for seed = 1, 20 do
      local result <const> = run(seed, function(c)
        local w <const> = c:worker("w", function()
          for _ = 1, 3 do c.kv.put("k", "v") end
        end)
        c:nemesis { workers = {} }
        w:join()
      end)
      if result.verdict ~= "pass" then misses = misses + 1 end
    end
    assert.is_true(misses <= 2, misses)
  end)

  it("hits code that runs only once, after a loop #long", function()
    local hits = 0
    for seed = 1, 8 do
      run(seed, function(c)
        local done, is_inside = 0, false
        local w <const> = c:worker("w", function()
          for i = done + 1, 50 do done = c.kv.put("k", "v") and i end
          if is_inside then return end
          is_inside = true
          c.kv.put("last", "v")
          is_inside = false
        end)
        c:nemesis { workers = { kinds = { "kill" } } }
        w:join()
        if is_inside then hits = hits + 1 end
      end)
    end
    assert.is_true(hits >= 4, hits)
  end)

  it("lets no scout hit the first steps, and only one the holder of a lease #long", function()
    local scouts <const> = {}
    for i = 1, 200 do
      scouts[i] = { at = 0, name = "kill_worker", lasts = 1, seed = 1000000 + i, nemesis = 1, scout = true }
    end
    local function hits(steps, ttl)
      return passes(plans.apply({ f = function(c)
        c:nemesis { workers = {} }
        c:worker("w", function()
          local client <const> = c:connect()
          if ttl then assert(client:lock("l" .. kv.now(), { ttl = ttl })) end
          for _ = 1, steps do kv.sleep "1ms" end
          assert(client:put("k", "v").ok)
        end):join()
      end }, { faults = scouts }).f).counts.workers
    end
    assert.equal(2, hits(40))
    assert.is_nil(hits(10))
    assert.equal(1, hits(40, "1s"))
  end)

  it("lets a long job without checkpoints finish, although each of its lines is new to the scouts #long", function()
    local job <const> = assert(load("local c, kv = ...\n" .. ('c.kv.put("k", "v") kv.sleep "50ms"\n'):rep(60), "@job"))
    passes(function(c)
      local w <const> = c:worker("w", function() job(c, kv) end)
      c:nemesis { workers = {} }
      kv.eventually("the job is done", "30s", function() return w:state() == "done" end)
    end)
  end)

  it("makes a planned fault a scout only if it says so, whatever its seed", function()
    local function hits(scout)
      local fault <const> = { at = 0, name = "kill_worker", lasts = 1, seed = 1234567, nemesis = 1, scout = scout }
      local line <const> = assert(load("return " .. shrunk_file.fault_line(fault):match "%b{}"))()
      local scenario <const> = { name = "s", f = function(c)
        local w <const> = c:worker("w", function() kv.sleep "10s" end)
        c:nemesis { workers = {} }
        w:join()
      end }
      return passes(plans.declare({ scenario }, "s", { faults = { line } }, { fault.name }).f).counts.workers
    end
    assert.is_not_nil(hits(nil))
    assert.is_nil(hits(true))
  end)

  it("does not turn an error that the worker would handle into a failure, and still kills at other times", function()
    local result <const> = passes(function(c)
      local is_over = false
      local w <const> = c:worker("w", function()
        repeat
          local failing <const> = task.spawn(function()
            local _ <close> = setmetatable({}, { __close = function() kv.sleep "5ms" end })
            error "expected"
          end)
          for _ = 1, 3 do kv.sleep "4ms" end
          assert.is_false(pcall(failing.join, failing))
          kv.sleep "4ms"
        until is_over
      end)
      c:nemesis { workers = { kinds = { "kill" }, every = "30ms", lasts = "1ms" } }
      kv.sleep "1s"
      is_over = true
      w:join()
    end)
    assert.is_true(result.counts.workers > 5, result.counts.workers)
    assert.matches("could not kill w while the error", result.blind_spots["error w"])
  end)

  it("pauses a worker that has not yet joined a failed task", function()
    passes(function(c)
      local w <const> = c:worker("w", function()
        local failing <const> = task.spawn(error, "expected")
        for _ = 1, 50 do kv.sleep "4ms" end
        pcall(failing.join, failing)
      end)
      kv.sleep "1ms"
      local nemesis <const> = c:nemesis { workers = { kinds = { "pause" } } }
      w:join()
      assert.is_not_nil(nemesis.counts.workers)
    end)
  end)

  it("does not hide an error that the worker never joins", function()
    assert.matches("a bug", run(1, function(c)
      c:worker("w", function()
        task.spawn(error, "a bug")
        kv.sleep "1h"
      end)
      c:nemesis(KILLS)
      kv.sleep "1s"
    end).why)
  end)

  it("leaves the fields of the cluster to the scenario", function()
    passes(function(c)
      c.workers, c.points, c.traps, c.joins, c.worker_nemeses, c.writers_count = 1, 2, 3, 4, 5, {}
      local w <const> = c:worker("w", function()
        for _ = 1, 5 do c.kv.update("k", function() return "v" end) end
      end)
      local nemesis <const> = c:nemesis { workers = {} }
      w:join()
      nemesis:stop()
      c:calm()
    end)
  end)

  it("reaches the later rounds of a short loop, and by default several of them", function()
    for every, minimum in pairs { [false] = 8, ["1s"] = 1 } do
      local late_kills = 0
      for seed = 1, 4 do
        run(seed, function(c)
          local done = 0
          local w <const> = c:worker("w", function()
            if done > 1 then late_kills = late_kills + 1 end
            for i = done + 1, 30 do done = c.kv.put("k", "v") and i end
          end)
          c:nemesis { workers = { kinds = { "kill" }, every = every or nil } }
          w:join()
        end)
      end
      assert.is_true(late_kills >= minimum, late_kills)
    end
  end)

  it("lets a worker finish before the timeout, but only while it is joined", function()
    local result <const> = execution.run("a scenario", { nodes = 1, timeout = "10s" }, function(c)
      local w <const>, nemesis <const> = c:worker("w", function() kv.sleep "2s" end), c:nemesis(KILLS)
      kv.sleep "5s"
      local before <const> = nemesis.counts.workers
      kv.sleep "1s"
      assert.is_true(nemesis.counts.workers > before + 1)
      w:join()
    end, { world = "sim", seed = 1 })
    result.cluster:destroy()
    assert.equal("pass", result.verdict, result.why)
  end)

  it("pauses a worker until its lock is lost, unless the scenario gives a duration", function()
    for _, lasts in ipairs { false, "1s" } do
      local is_lost = false
      passes(function(c)
        c:worker("w", function()
          assert(c:connect():lock("lock", { on_lost = function() is_lost = true end }))
          while true do kv.sleep "500ms" end
        end)
        c:nemesis { workers = { kinds = { "pause" }, lasts = lasts or nil } }
        kv.sleep "40s"
      end)
      assert.equal(not lasts, is_lost)
    end
  end)

  it("does not prolong a pause for a long lease", function()
    passes(function(c)
      c:worker("w", function()
        assert(c:connect():lock("lock", { ttl = "1h" }))
        while true do kv.sleep "100ms" end
      end)
      local nemesis <const> = c:nemesis { workers = { kinds = { "pause" }, every = "100ms" } }
      kv.sleep "15s"
      assert.is_true(nemesis.counts.workers >= 7)
    end)
  end)

  it("neither restarts nor hits a worker that has returned", function()
    passes(function(c)
      local is_last, returns = false, 0
      local w <const> = c:worker("w", function()
        while not is_last do kv.sleep "10ms" end
        returns = returns + 1
      end)
      local nemesis <const> = c:nemesis(KILLS)
      kv.eventually("it is killed", "1s", function() return w:state() == "down" end)
      is_last = true
      w:start()
      kv.sleep "2s"
      assert.same({ 1, 1 }, { returns, nemesis.counts.workers })
    end)
  end)

  it("leaves a run undecided if a worker has steps inside its own coroutine, but hits its other steps", function()
    local result <const> = run(1, function(c)
      local is_over = false
      local w <const> = c:worker("w", function()
        repeat
          coroutine.wrap(kv.sleep) "50ms"
          kv.sleep "1ms"
        until is_over
      end)
      c:nemesis(KILLS)
      kv.sleep "4s"
      is_over = true
      w:join()
    end)
    assert.matches("^undecided w could not be hit", result.verdict .. " " .. result.why)
    assert.is_true(result.counts.workers > 5, result.counts.workers)
  end)

  it("keeps hitting workers after a join has returned", function()
    local result <const> = execution.run("a scenario", { nodes = 1, timeout = "4s" }, function(c)
      c:worker("short", function() end):join()
      kv.sleep "2s"
      c:worker("w", function() kv.sleep "1h" end)
      local nemesis <const> = c:nemesis(KILLS)
      kv.sleep "1s"
      assert.truthy(nemesis.counts.workers)
    end, { world = "sim", seed = 1 })
    result.cluster:destroy()
    assert.equal("pass", result.verdict, result.why)
  end)

  it("does not shorten a given duration for its first faults", function()
    passes(function(c)
      local w <const> = c:worker("w", function()
        while true do kv.sleep "10ms" end
      end)
      c:nemesis { workers = { lasts = "2s" } }
      repeat kv.sleep "1ms" until w:state() ~= "up"
      for _ = 1, 9 do
        kv.sleep "100ms"
        assert.not_equal("up", w:state())
      end
    end)
  end)

  it("leaves a run undecided if a worker begins inside its own coroutine", function()
    assert.matches("w could not be hit", run(1, function(c)
      local w <const> = c:worker("w", function()
        coroutine.wrap(kv.sleep) "50ms"
        kv.sleep "100ms"
      end)
      c:nemesis { workers = { kinds = { "pause" } } }
      w:join()
    end).why or "")
  end)

  it("lets a joined worker of kv.cluster finish, and forgets a join that was cancelled", function()
    local c <close> = kv.cluster { nodes = 1, seed = 1 }
    local w <const> = c:worker("w", function() kv.sleep "20s" end)
    c:nemesis { workers = { kinds = { "kill" } } }
    local joiner <const> = kv.spawn(w.join, w)
    kv.sleep "1s"
    joiner:cancel()
    kv.sleep "90s"
    assert.not_equal("done", w:state())
    kv.spawn(w.join, w)
    kv.sleep "82s"
    assert.equal("done", w:state())
  end)

  it("hits no worker when it stops", function()
    passes(function(c)
      c:worker("w", function() kv.sleep "1h" end)
      local nemesis <const> = c:nemesis(KILLS)
      kv.sleep "2s"
      local before <const> = nemesis.counts.workers
      nemesis:stop()
      assert.equal(before, nemesis.counts.workers)
    end)
  end)

  it("does not pause a worker that the scenario kills in the same moment", function()
    local output <const> = output_of(passes(function(c)
      local w
      w = c:worker("w", function()
        kv.sleep "10ms"
        c.world:spawn(w.kill, w)
        kv.sleep "1h"
      end)
      c:nemesis { workers = { kinds = { "pause" }, every = "50ms", lasts = "1ms" } }
      for _ = 1, 30 do
        kv.sleep "20ms"
        w:start()
      end
    end))
    assert.not_matches("w is killed[^\n]*\n%S+ w is paused", output)
  end)

  for kind, state in pairs { kill = "down", pause = "paused" } do
    it(("ends a %s when it stops, even of a worker without steps"):format(kind), function()
      passes(function(c)
        local w <const> = c:worker("w", function() require("kvserver.task").event():wait() end)
        local nemesis <const> = c:nemesis { workers = { kinds = { kind }, every = "10ms", lasts = "1h" } }
        kv.sleep "1s"
        assert.equal(state, w:state())
        nemesis:stop()
        assert.same({ "up", { workers = 1 } }, { w:state(), nemesis.counts })
      end)
    end)
  end
end)

describe("the nemesis kind requests", function()
  it("applies a write after its client has seen that it is missing", function()
    finds({ requests = OFTEN }, function(client, c)
      for i = 1, math.maxinteger do
        kv.sleep "20ms"
        if not client:put("k" .. i, "v") and (client:get("k" .. i) or {}).status == 404 then
          if c.kv.get("k" .. i) then return end
        end
      end
    end)
  end)

  it("does not save up its faults for a client that sends rarely", function()
    passes(function(c)
      local nemesis <const> = c:nemesis { requests = {} }
      kv.sleep "1s"
      repeat c.kv.put("k", "v") until nemesis.counts.requests
      assert.is_true(nemesis.counts.requests <= 2, nemesis.counts.requests)
    end)
  end)

  it("leaves the scenario's own faults waiting", function()
    passes(function(c)
      c:fault { kind = "lose_request", key = "mine" }
      local nemesis <const> = c:nemesis { requests = OFTEN }
      repeat c.kv.put("k", "v") until nemesis.counts.requests
      nemesis:stop()
      assert.equal(2, #c:client():put("mine", "v").attempts)
    end)
  end)

  it("does not make c.kv give up", function()
    passes(function(c)
      c:nemesis { requests = { every = "2s", lasts = "12s" } }
      for _ = 1, 150 do
        c.kv.put("k", "v")
        kv.sleep "1s"
      end
    end)
  end)

  it("hits rare writes more often than frequent reads", function()
    local output <const> = output_of(passes(function(c)
      local client <const> = c:client()
      c:nemesis { requests = OFTEN }
      for i = 1, 300 do
        kv.sleep "5ms"
        assert((i % 6 == 1 and client:put("k", "v") or client:get "k").ok)
      end
    end))
    assert.is_true(select(2, output:gsub(": request %d+, PUT", "")) > select(2, output:gsub(": request %d+, GET", "")))
  end)

  it("delivers a late request even if the next one comes after `lasts`", function()
    assert.matches("but arrived after", output_of(passes(function(c)
      local client <const> = c:connect { timeout_ms = 50 }
      c:nemesis { requests = { every = "100ms", lasts = "1ms" } }
      for _ = 1, 40 do
        client:put("k", "v")
        kv.sleep "100ms"
      end
    end)))
  end)

  it("causes each of its faults, and keeps the history linearizable", function()
    local counts <const> = passes(function(c)
      local load <const>, nemesis <const> = c:load { clients = 2, think = "40ms" }, c:nemesis { requests = OFTEN }
      kv.sleep "4s"
      nemesis:stop()
      load:stop()
      assert.same({}, c.faults.list)
      check.linearizable(load.history)
    end).counts
    assert.equal(counts.requests, counts.lose_request + counts.lose_response + counts.late + counts.cut_off)
  end)

  for _, kind in ipairs { "late", "cut_off" } do
    it(("ends the fault %s when it stops"):format(kind), function()
      passes(function(c)
        local client <const>, key = c:connect { timeout_ms = 50 }, 0
        repeat
          local nemesis <const> = c:nemesis { requests = { every = "1s", lasts = "1h" } }
          repeat key = key + 1 until not client:put("k" .. key, "v")
          kv.sleep "5ms"
          nemesis:stop()
        until c.counts[kind]
        for _ = 1, 4 do assert.equal(404, client:get("k" .. key).status) end
      end)
    end)
  end
end)

describe("the faults of the user's code", function()
  local function busy(faults)
    return function(c)
      for i = 1, 2 do
        c:worker("w" .. i, function()
          while true do
            local _ <close> = c:connect():lock("lock", { ttl = "1s" })
            kv.sleep(math.random(100) .. "ms")
          end
        end)
      end
      c:nemesis(faults)
      kv.sleep "3s"
    end
  end

  it("repeat with their seed #long", function()
    local scenario <const> = busy { workers = OFTEN, requests = OFTEN }
    local first <const>, second <const> = passes(scenario), passes(scenario)
    assert.same({ first.digest, output_of(first) }, { second.digest, output_of(second) })
  end)

  it("are not part of the kind mixed", function()
    assert.not_matches(" w%d", output_of(passes(busy { mixed = { every = "100ms" } })))
  end)

  for _, kind in ipairs { "workers", "requests" } do
    it(("leave a run undecided if there are no %s"):format(kind), function()
      local result <const> = run(1, function(c)
        c:nemesis { [kind] = OFTEN, mixed = { every = "100ms" } }
        kv.sleep "1s"
      end)
      assert.matches("^undecided the nemesis could not cause the fault " .. kind, result.verdict .. " " .. result.why)
    end)
  end
end)
