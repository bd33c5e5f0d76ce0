-- Tests how seeds draw the default faults of a nemesis, and the long faults and the clock skew among them.
local execution = require "kvserver.scenario.run.execution"
local extras = require "kvserver.scenario.verbs.nemesis.extras"
local kv = require "kvserver.scenario"
local plans = require "kvserver.scenario.verbs.plan"
local scenario_clock = require "kvserver.world.scenario_clock"
local task = require "kvserver.task"

local WORKERS <const> = { workers = {} }

-- Runs a scenario. The result has its output in `text`.
local function run(f, how)
  local planned <const> = (how.faults or how.observe) and plans.apply({ options = {}, f = f }, how, how.observe)
  local result <const> = execution.run("a scenario", { nodes = how.nodes_count or 1, timeout = how.timeout },
    planned and planned.f or f, { world = "sim", seed = how.seed or 1 })
  result.cluster:destroy()
  local lines <const> = {}
  for i, line in ipairs(result.lines) do lines[i] = line.text end
  result.text = table.concat(lines, "\n")
  if how.expected then assert.equal(how.expected, result.verdict, result.why) end
  return result
end

local function fault(name, lasts, seed)
  return { at = 0, name = name, lasts = lasts, seed = seed or 1, nemesis = 1 }
end

-- Runs a scenario with one fault, whose seed goes up until the scenario fails. Returns the reason.
local function failure_under(name, lasts, f)
  for seed = 1, 12 do
    local result <const> = run(f, { faults = { fault(name, lasts, seed) } })
    if result.verdict == "fail" then return result.why end
  end
  error(name .. " has caused no failure")
end

describe("the faults of a seed", function()
  it("are none in the first seed of eight, and each fault is in some of the others, but not in all", function()
    for first = 1, 81, 8 do
      assert.same({}, extras.of(first))
      local counts <const>, without_kills = {}, 0
      for seed = first + 1, first + 7 do
        local drawn <const> = extras.of(seed)
        for name, is_drawn in pairs(drawn) do counts[name] = (counts[name] or 0) + (is_drawn and 1 or 0) end
        if not (drawn.kill_worker or drawn.abandon_worker) then without_kills = without_kills + 1 end
      end
      assert.equal(3, without_kills)
      for name, count in pairs(counts) do assert(count >= 2 and count <= 5, name) end
    end
  end)

  -- Returns the set of the faults that begin with some seeds.
  local function begun(spec, first, last)
    local names <const> = {}
    for seed = first, last do
      run(function(c)
        c:nemesis(spec)
        kv.sleep "4100ms"
      end, { seed = seed, observe = function(event, one)
        if event == "fault" then names[one.name] = true end
      end })
    end
    return names
  end

  it("are only the named ones in a plain seed", function()
    assert.same({ kill_worker = true, pause_worker = true }, begun(WORKERS, 1, 1))
    assert.same({ lose_request = true, lose_response = true, late = true, cut_off = true },
      begun({ requests = {} }, 1, 1))
  end)

  it("lack exactly those that an option turns off #long", function()
    local all <const> = begun(WORKERS, 2, 8)
    for spec, pattern in pairs {
      [{ workers = { skew = false } }] = "skew_workers",
      [{ workers = { long_pauses = false } }] = "stall_worker abandon_worker stall_write long_pause_worker",
      [{ workers = {}, requests = false }] = "long_cut_off slow_response lose_history implied_lose_request "
        .. "implied_lose_response implied_late implied_cut_off",
    } do
      local names <const> = begun(spec, 2, 8)
      for name in pattern:gmatch "%S+" do
        assert.is_nil(names[name], name)
        names[name] = true
      end
      assert.same(all, names)
    end
  end)
end)

describe("a long pause", function()
  local function check_then_write(c)
    c:nemesis(WORKERS)
    c:worker("rival", function()
      kv.sleep "4s"
      c.kv.put("closed", "")
    end)
    c:worker("w", function()
      for _ = 1, 10 do
        if c.kv.get "closed" then return end
        c.kv.put("order", "")
        assert(not c.kv.get "closed", "an order after the close")
      end
    end):join()
  end

  it("stops a worker without a lease before its write, while the others keep running", function()
    assert.matches("close\ndefault fault: w is paused [^\n]*before it sends put order[^\n]*long_pauses = false",
      failure_under("stall_write", 5000, check_then_write))
  end)

  it("hits a worker that only reads, although a pause before a write waits for its turn", function()
    assert.matches("w is paused", run(function(c)
      c:nemesis(WORKERS)
      c:worker("w", function() for _ = 1, 50 do c.kv.get "k" end end):join()
    end, { faults = { fault("stall_write", 1000), fault("long_pause_worker", 1000) } }).text)
  end)

  it("lets the scenario's clock run again only after the last of several", function()
    run(function(c)
      local clock <const>, _ <close> = scenario_clock.of(c.world), scenario_clock.stop(c.world)
      local before <const> = clock:now()
      do local _ <close> = scenario_clock.stop(c.world) end
      c.world:sleep(100)
      assert.equal(before, clock:now())
    end, { expected = "pass" })
  end)

  it("can also stop a worker before a response", function()
    assert.matches("after the close\ndefault fault: w is paused [^\n]*before it gets the response",
      failure_under("long_pause_worker", 5000, check_then_write))
  end)

  it("does not use up the scenario's timeout, whether or not its clock stands still", function()
    local has_stopped <const> = {}
    for seed = 1, 12 do
      local result <const> = run(function(c)
        c:nemesis(WORKERS)
        c:worker("w", function() for _ = 1, 50 do c.kv.put("n", "") end end):join()
        assert(kv.now() > 3000)
        local is_behind <const> = c.run:now() < 3000
        has_stopped[is_behind] = true
      end, { timeout = "2s", faults = { fault("stall_write", 3000, seed) } })
      assert.equal("pass", result.verdict, result.why)
    end
    assert.same({ [true] = true, [false] = true }, has_stopped)
  end)

  it("takes at most 8 s in all while the scenario waits for its only writer", function()
    local result <const> = run(function(c)
      c:nemesis(WORKERS)
      c:worker("w", function() for _ = 1, 50 do c.kv.put("n", "") c.kv.delete "n" end end):join()
      assert.near(8700, kv.now(), 500)
    end, { faults = { fault("stall_write", 5000, 1), fault("stall_write", 5000, 2), fault("stall_write", 5000, 3) } })
    assert.equal("pass", result.verdict, result.why)
  end)

  it("is not shortened if there is a rival or no join, and says so if another worker only reads", function()
    local function play(other, joins)
      return run(function(c)
        c:nemesis(WORKERS)
        c:worker("other", function() other(c) end):join()
        local worker <const> = c:worker("w", function() for _ = 1, 50 do c.kv.delete "n" end end)
        if joins then worker:join() else kv.sleep "100ms" end
      end, { faults = { fault("long_pause_worker", 9000, 3) }, expected = "pass" })
    end
    local function idle() end
    local shortened <const> = play(idle, true)
    assert.matches("the long pauses of w were cut short", shortened.blind_spots.pause)
    assert.is_nil(play(idle, false).blind_spots.pause)
    assert.is_nil(play(function(c) kv.spawn(c.kv.put, "k", "") end, true).blind_spots.pause)
  end)

  it("lets no lease expire that the scenario has granted", function()
    for seed = 1, 3 do
      run(function(c)
        local client <const> = c:client()
        local lease <const> = client:grant_lease(2000).lease
        c:nemesis(WORKERS)
        c:worker("w", function() for _ = 1, 50 do c.kv.put("n", "") end end)
        kv.sleep "1s"
        assert(client:renew_lease(lease).ok)
      end, { faults = { fault("stall_write", 4000, seed) }, expected = "pass" })
    end
  end)

  it("lets a task outside the workers renew its lease", function()
    for seed = 1, 3 do
      local result <const> = run(function(c)
        c:nemesis(WORKERS)
        c.kv.put("own", "", { ttl = "2s" })
        c:worker("w", function() for _ = 1, 50 do c.kv.put("n", "") end end)
        for _ = 1, 5 do
          kv.sleep "1s"
          assert(c.kv.get "own")
          c.kv.put("own", "", { ttl = "2s" })
        end
      end, { faults = { fault("stall_write", 4000, seed) } })
      assert.equal("pass", result.verdict, result.why)
      assert.matches("w is paused", result.text)
    end
  end)

  it("spares the workers while a stall waits for the holder of a lease", function()
    local result <const> = run(function(c)
      c.kv.put("data", "", { ttl = "1m" }) -- so the stall never begins
      local worker <const> = c:worker("w", function()
        c:client():put("hold", "", { if_none_match = "*", ttl = "5s" })
        kv.sleep "1s"
        for _ = 1, 50 do c.kv.put("n", "") end
      end)
      kv.sleep "500ms"
      c:nemesis(WORKERS)
      worker:join()
    end, { faults = { fault("stall_worker", 500), fault("stall_write", 3000) } })
    assert.not_matches("paused", result.text)
  end)
end)

describe("a long fault of requests", function()
  local function in_worker(f)
    return function(c)
      c:nemesis(WORKERS)
      c:worker("w", function() f(c:connect { timeout_ms = 2000, retry_ms = 5000 }, c) end):join()
    end
  end

  local function read_often(client)
    for _ = 1, 10 do assert(client:get "k", "gave up") end
  end

  it("makes a client give up", function()
    assert.matches("gave up\ndefault fault: w: [^\n]* was cut off for 10000ms; [^\n]* requests = false$",
      failure_under("long_cut_off", 10000, in_worker(read_often)))
  end)

  it("does not follow another one at once, which would block a worker for a minute", function()
    local second <const> = fault("long_cut_off", 25000)
    second.at = 26000
    local result <const> = run(in_worker(function(client)
      while kv.now() < 35000 do
        client:get "k"
        kv.sleep "200ms"
      end
    end), { faults = { fault("long_cut_off", 25000), second } })
    assert.equal(1, result.counts.requests)
  end)

  it("extends the scenario's timeout, and ends in time", function()
    run(function(c)
      in_worker(function(client) while not client:get "k" or kv.now() < 1000 do end end)(c)
      assert.near(4700, kv.now(), 200)
    end, { timeout = "2s", faults = { fault("long_cut_off", 4000) }, expected = "pass" })
  end)

  it("cuts off neither c.kv nor a client outside the workers", function()
    local result <const> = run(function(c)
      in_worker(function() for _ = 1, 10 do c.kv.get "k" end end)(c)
      read_often(c:connect())
    end, { faults = { fault("long_cut_off", 10000) } })
    assert.not_matches("cut off", result.text)
  end)

  it("ends a watch as compacted, although the watch asks again", function()
    assert.matches("compacted\ndefault fault: ", failure_under("lose_history", 10000, in_worker(function(client)
      local watch <close> = client:watch "k"
      local _, why <const> = watch:next "5s"
      assert(why == "timeout", why)
    end)))
  end)

  it("lets the response to a write overtake an earlier one", function()
    assert.matches("overtaken\ndefault fault: [^\n]* was delayed; ",
      failure_under("slow_response", 10000, in_worker(function(client, c)
        for _ = 1, 10 do
          local has_read = false
          local reader <const> = kv.spawn(function() has_read = c:connect():get "k" end)
          kv.sleep "50ms"
          client:put("k", "")
          assert(has_read, "overtaken")
          reader:join()
        end
      end)))
  end)
end)

describe("clock skew", function()
  it("gives each life of a worker another offset within 2 s, which kv.now and the scenario do not have", function()
    local offsets <const> = {}
    local result <const> = run(function(c)
      kv.sleep "3s"
      local epoch_s <const> = os.time() - kv.now() // 1000
      c:nemesis(WORKERS)
      local worker <const> = c:worker("w", function()
        local offset <const> = task.now_ms() - math.floor(kv.now())
        table.insert(offsets, offset)
        while true do
          assert.equal(offset, task.now_ms() - math.floor(c.world:now()))
          assert.equal(epoch_s + (kv.now() + offset) // 1000, os.time())
          kv.sleep "100ms"
        end
      end)
      for _ = 1, 12 do
        kv.sleep "250ms"
        assert.equal(math.floor(kv.now()), task.now_ms())
        worker:kill()
        worker:start()
      end
    end, { faults = { fault "skew_workers" } })
    assert.equal("pass", result.verdict, result.why)
    local least <const>, most <const> = math.min(table.unpack(offsets)), math.max(table.unpack(offsets))
    assert.same({ true, true, 2000 }, { least < 0, most > 0, most - least })
  end)

  it("never sets back the clock of a running worker", function()
    for seed = 1, 4 do
      local result <const> = run(function(c)
        c:worker("w", function()
          for _ = 1, 40 do
            local before <const> = task.now_ms()
            kv.sleep "100ms"
            assert(task.now_ms() > before)
          end
        end)
        kv.sleep "3s"
        c:nemesis(WORKERS)
        kv.sleep "200ms"
      end, { faults = { fault("skew_workers", nil, seed) } })
      assert.equal("pass", result.verdict, result.why)
    end
  end)

  it("is named by a failure only if a worker has read its clock, and counts as no fault", function()
    for read, matches in pairs { [os.time] = assert.matches, [kv.now] = assert.not_matches } do
      local result <const> = run(function(c)
        c:nemesis(WORKERS)
        kv.sleep "1ms"
        c:worker("w", read == kv.now and read or function() os.time() end):join()
        error "a bug"
      end, { faults = { fault "skew_workers" } })
      matches("\ndefault fault: the clock of w is off by [^\n]* skew = false }$", result.why)
      assert.is_nil(result.counts.workers)
    end
  end)
end)

describe("c:nemesis without kinds", function()
  local function kinds_of(nodes_count, has_worker, spec)
    local result <const> = run(function(c)
      local nemesis <const> = c:nemesis(spec)
      if has_worker then c:worker("w", function() while true do kv.sleep "100ms" end end) end
      kv.sleep "4s"
      nemesis:stop()
    end, { nodes_count = nodes_count })
    local names <const> = { result.verdict }
    for _, name in ipairs { "kill", "partition", "workers" } do names[#names + 1] = result.counts[name] and name end
    return table.concat(names, " ")
  end

  it("causes the faults that fit the scenario", function()
    assert.equal("pass kill partition workers", kinds_of(3, true))
    assert.equal("pass partition", kinds_of(2, false))
    assert.equal("pass workers", kinds_of(1, true, { requests = false }))
    assert.equal("undecided", kinds_of(1, false))
  end)

  it("keeps its faults of nodes in the advice of a failure", function()
    assert.matches("with workers = { skew = false }, kill = {}, partition = {}$", run(function(c)
      c:nemesis()
      kv.sleep "1ms"
      c:worker("w", function() error(os.date()) end):join()
    end, { nodes_count = 3, faults = { fault "skew_workers" } }).why)
  end)
end)

describe("kv.eventually", function()
  it("polls a condition that sends requests ever more rarely, but not beyond its limit", function()
    local times <const> = {}
    local result <const> = run(function(c)
      kv.eventually("k exists", "10s", function()
        table.insert(times, kv.now())
        return c.kv.get "k"
      end)
    end, {})
    assert.equal("fail", result.verdict)
    assert.is_true(#times < 200 and times[2] - times[1] < 5, #times)
    assert.near(100, times[#times - 20] - times[#times - 21], 5)
    assert.near(10000, times[#times - 2] - times[1], 10)
    assert.near(10000, times[#times] - times[1], 2)
  end)
end)
