-- Tests the stalls of which the simulator skips most of the time.
local check = require "kvserver.check"
local execution = require "kvserver.scenario.run.execution"
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local plans = require "kvserver.scenario.verbs.plan"
local sim = require "kvserver.sim"
local types = require "kvserver.types"

local HOUR_MS <const> = 3600000
local DAY_MS <const> = 24 * HOUR_MS
local EVENTS_MAX <const> = 50000 -- an idle hour has ten times as many
local PAUSES <const> = { workers = { kinds = { "pause" } } }
local STALL <const> = { { at = 0, name = "stall_worker", lasts = 500, seed = 1, nemesis = 1 } }

-- Runs a scenario. The result has its output in `text`, and the figures of the simulator in `stats`.
local function run(f, how)
  local scenario = { options = {}, f = f }
  if how.faults or how.observe then scenario = plans.apply(scenario, { faults = how.faults }, how.observe) end
  local result <const> = execution.run("a scenario", { nodes = 3 }, scenario.f, { world = "sim", seed = how.seed or 1 })
  result.stats = result.cluster.world.inner:stats()
  result.cluster:destroy()
  local lines <const> = {}
  for i, line in ipairs(result.lines) do lines[i] = ("%.3f %s"):format(line.at, line.text) end
  result.text = table.concat(lines, "\n")
  return result
end

-- Returns the decoded body of a successful response, or nil.
local function send(client, method, path, body)
  local response <const> = client:http(method, path, { body = json.encode(body) })
  return response and response.status == 200 and json.decode(response.body) or nil
end

-- Each function tries to take the key "hold", and returns whether it has got it.
local TAKE <const> = {}

function TAKE.native(client, me, ttl_ms)
  local response <const> = client:put("hold", me, { if_none_match = "*", ttl_ms = ttl_ms })
  return response and response.ok
end

function TAKE.etcd(client, me, ttl_ms)
  local key <const> = types.base64_encode "hold"
  local lease <const> = send(client, "POST", "/v3/lease/grant", { TTL = ttl_ms // 1000 })
  local response <const> = lease and send(client, "POST", "/v3/kv/txn", {
    compare = { { key = key, target = "CREATE", create_revision = 0 } },
    success = { { request_put = { key = key, value = types.base64_encode(me), lease = lease.ID } } },
  })
  return response and response.succeeded
end

function TAKE.consul(client, me, ttl_ms)
  local session <const> = send(client, "PUT", "/v1/session/create",
    { TTL = ("%ds"):format(ttl_ms // 1000), Behavior = "delete", LockDelay = "60s" })
  local response <const> = session and client:http("PUT", "/v1/kv/hold?acquire=" .. session.ID, { body = me })
  return response and response.body:find "true"
end

-- Two workers sell a seat under a hold. Unless the sale is fenced, a former holder sells the seat again.
local function sell_seat(take, ttl_ms, is_fenced)
  return function(c)
    local sales_count, list = 0, {}
    for i, me in ipairs { "ann", "bob" } do
      list[i] = c:worker(me, function()
        local client <const> = c:connect { client_id = true, retry_ms = 30000 }
        for _ = 1, 10 do
          local seat <const> = take(client, me, ttl_ms) and client:get "seat"
          if seat and seat.status == 404 then
            local sale <const> = client:txn {
              ["if"] = is_fenced and { { key = "hold", value = me } } or nil,
              ["then"] = { { put = "seat", value = me } },
            }
            if sale and sale.ok and sale.succeeded then sales_count = sales_count + 1 end
            return
          end
          kv.sleep "100ms"
        end
      end)
    end
    local nemesis <const> = c:nemesis(PAUSES)
    for _, worker in ipairs(list) do worker:join() end
    nemesis:stop()
    c:calm()
    assert(sales_count <= 1, "the bug: the seat was sold twice")
    check.linearizable(c.history)
  end
end

local function find_bug(scenario)
  for seed = 1, 30 do
    local faults <const> = {}
    local result <const> = run(scenario, { seed = seed, observe = function(event, fault)
      if event == "fault" then table.insert(faults, fault) end
    end })
    if result.verdict == "fail" then return result, seed, faults end
  end
  error "no seed fails"
end

local function hold(c, ttl_ms)
  return c:worker("holder", function()
    assert(TAKE.native(c:connect(), "holder", ttl_ms))
    for i = 1, 20 do c.kv.put("n", tostring(i)) end
  end)
end

describe("a long stall", function()
  for _, row in ipairs { { "native", 1 }, { "native", 30 }, { "native", 3650 }, { "etcd", 30 }, { "consul", 1 } } do
    local take <const>, ttl_ms <const> = TAKE[row[1]], row[2] * DAY_MS
    it(("finds an unfenced write under a %s hold of %d days, and none in its twin #long"):format(row[1], row[2]),
      function()
        local result <const>, seed <const>, faults <const> = find_bug(sell_seat(take, ttl_ms))
        assert.matches("the bug: .*is stalled at", result.why)
        assert.is_true(result.stats.events < EVENTS_MAX, result.stats.events)
        assert.equal(result.text, run(sell_seat(take, ttl_ms), { seed = seed, faults = faults }).text)
        local twin <const> = run(sell_seat(take, ttl_ms, true), { seed = seed })
        assert.equal("pass", twin.verdict, twin.why)
        assert.matches("is stalled", twin.text)
      end)
  end

  it("causes no election, no outage of a load, and no early expiry #long", function()
    local result <const> = run(function(c)
      c.kv.put("lasting", "x", { ttl = "25h" })
      local load <const> = c:load { clients = 3 }
      c:nemesis(PAUSES)
      hold(c, DAY_MS):join()
      kv.sleep "50ms"
      load:stop()
      assert.is_true(kv.now() > DAY_MS)
      assert.same({ nil, "x" }, { c.kv.get "hold", (c.kv.get "lasting") })
      check.availability(c.history, { max_gap = "200ms" })
      check.linearizable(c.history)
    end, { faults = STALL })
    assert.equal("pass", result.verdict, result.why)
    assert.not_matches("undecided", result.text)
    assert.equal(1, result.stats.elections)
  end)

  for _, connect in ipairs { "connect", "client" } do
    local function under_lock(is_released)
      return run(function(c)
        local lock <const> = assert(c[connect](c):lock("mine", { ttl = "2s" }))
        kv.sleep "3s"
        if is_released then lock:release() end
        c:nemesis(PAUSES)
        hold(c, DAY_MS):join()
        assert(is_released or lock:is_held() and c.kv.get "mine", "the lock is lost")
      end, { faults = STALL })
    end

    it(("spares a lock that c:%s renews outside the workers, until its release #long"):format(connect), function()
      local result <const> = under_lock(false)
      assert.equal("pass", result.verdict, result.why)
      assert.matches("not stalled for", result.blind_spots.stall)
      assert.matches("is stalled", under_lock(true).text)
    end)
  end

  it("is not for a key that a transaction writes beside lasting data, as a record of this write #long", function()
    for ttl, matches in pairs { ["1h"] = assert.not_matches, ["5m"] = assert.matches } do
      matches("is stalled", run(function(c)
        c:nemesis(PAUSES)
        c:worker("w", function()
          c.kv.txn({ { key = "seen", exists = false } },
            { { put = "seen", value = "1", ttl = ttl }, { put = "order", value = "1" } })
          for i = 1, 20 do c.kv.put("n", tostring(i)) end
        end):join()
      end, { faults = STALL }).text)
    end
  end)

  it("ages the leases exactly once if the leader dies during a skip #long", function()
    for delay_ms = 0, 6 do
      local result <const> = run(function(c)
        c.kv.put("lasting", "x", { ttl = "25h" })
        local skip <const> = c.world.skip_time
        function c.world.skip_time(world, ms)
          skip(world, ms)
          if ms < HOUR_MS then return end
          world.skip_time = nil
          world:spawn(function()
            world:sleep(delay_ms / 2)
            c:known_leader():kill()
          end)
        end
        c:nemesis(PAUSES)
        hold(c, DAY_MS):join()
        assert.same({ nil, "x" }, { c.kv.get "hold", (c.kv.get "lasting") })
      end, { faults = STALL })
      assert.equal("pass", result.verdict, result.why)
      assert.is_true(result.stats.elections > 1)
    end
  end)

  it("does not keep a further place from being stalled #long", function()
    local result <const> = run(function(c)
      c:nemesis(PAUSES)
      hold(c, DAY_MS):join()
      c:worker("next", function()
        assert(TAKE.native(c:connect(), "next", DAY_MS))
        for i = 1, 20 do c.kv.put("m", tostring(i)) end
      end):join()
    end, { faults = { STALL[1], { at = 1, name = "stall_worker", lasts = 500, seed = 2, nemesis = 1 } } })
    assert.matches("holder is stalled.*next is stalled", result.text)
  end)
end)

describe("a skip of the simulator", function()
  it("advances the time without an event", function()
    local world <close> = sim.world { nodes = 3, seed = 1 }
    assert(world:run(1000))
    local events <const>, next_ms <const> = world:stats().events, world:next_event()
    world:skip(DAY_MS)
    assert.same({ DAY_MS + 1000, events }, { world:now(), world:stats().events })
    assert.near(next_ms + DAY_MS, world:next_event(), 0.001)
    assert.error_matches(function() world:skip(1 << 31) end, "expected 0 to 2147483647")
  end)
end)
