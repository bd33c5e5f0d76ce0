-- Tests fair locks in the simulated world, with the clients of scenarios and with kvserver.client.
local execution = require "kvserver.scenario.run.execution"
local kv = require "kvserver.scenario"

local function in_cluster(f, nodes, config)
  local options <const> = { nodes = nodes or 1, config = config, timeout = "5m" }
  local result <const> = execution.run("a fair lock", options, function(c)
    f(c, c:wait_leader())
  end, { world = "sim", seed = 1 })
  result.cluster:destroy()
  assert.equal("pass", result.verdict, result.why)
end

local function tickets(c)
  return c:client():scan { prefix = "l#queue/", limit = 1000 }.entries
end

local function sequence(count)
  local list <const> = {}
  for i = 1, count do list[i] = i end
  return list
end

for _, verb in ipairs { "client", "connect" } do
  local function lock(c, options)
    options = options or {}
    options.fair = true
    return c[verb](c):lock("l", options)
  end

  -- Queues workers behind a holder. Returns a function that releases the lock and returns the order of their turns,
  -- and the workers.
  local function line_up(c, count, ttl, turns)
    local holder <const>, order <const>, workers <const> = assert(lock(c, { ttl = "1h" })), {}, {}
    for i = 1, count do
      workers[i] = c:worker("w" .. i, function()
        for _ = 1, turns or 1 do
          local _ <close> = assert(lock(c, { ttl = ttl }))
          order[#order + 1] = i
        end
      end)
      kv.sleep "100ms"
    end
    return function()
      holder:release()
      for _, worker in ipairs(workers) do
        if worker:state() == "up" then worker:join() end
      end
      return order
    end, workers
  end

  describe("a fair lock of c:" .. verb, function()
    it("serves waiters in order of arrival, even if they ask again at once", function()
      in_cluster(function(c)
        assert.same({ 1, 2, 3, 1, 2, 3 }, line_up(c, 3, "10s", 2)())
        assert.same({}, tickets(c))
      end)
    end)

    it("leaves no ticket when `wait` is over", function()
      in_cluster(function(c)
        local _ <close> = assert(lock(c, { wait = "0s" }))
        for _, wait_ms in ipairs { 0, 3000 } do
          local since <const> = kv.now()
          assert.equal("held", (select(2, lock(c, { wait = wait_ms .. "ms" }))))
          assert.near(wait_ms, kv.now() - since, 100)
          assert.same({}, tickets(c))
        end
      end)
    end)

    it("leaves no ticket and no lock if its task is cancelled", function()
      in_cluster(function(c)
        for _, method in ipairs { "PUT", "GET", "DELETE" } do
          c:fault { kind = "slow", method = method, path = "/kv/*" }
          local waiter <const> = kv.spawn(lock, c)
          kv.sleep "100ms"
          waiter:cancel()
          kv.sleep "500ms"
          assert.same({}, c:client():scan { prefix = "l" }.entries, method)
        end
      end)
    end)

    it("skips a killed waiter, and sends a waiter that was paused for too long to the end", function()
      in_cluster(function(c)
        local finish <const>, workers <const> = line_up(c, 4, "2s")
        workers[1]:pause()
        kv.sleep "3s"
        workers[1]:resume()
        workers[2]:kill()
        local since <const> = kv.now()
        assert.same({ 3, 4, 1 }, finish())
        assert.is_true(kv.now() - since < 3000)
      end)
    end)

    it("serves waiters whose tickets were deleted or overwritten", function()
      in_cluster(function(c)
        local finish <const>, queue <const> = line_up(c, 3, "2s"), tickets(c)
        c.kv.put(queue[1].key, "")
        c:client():delete(queue[2].key)
        kv.sleep "1s"
        assert.equal(3, #finish())
        assert.same({}, tickets(c))
      end)
    end)

    it("waits at most 10 s for a killed waiter, whatever the TTL #long", function()
      in_cluster(function(c)
        local finish <const>, workers <const> = line_up(c, 2, "1h")
        workers[1]:kill()
        local since <const> = kv.now()
        assert.same({ 2 }, finish())
        assert.is_true(kv.now() - since < 11000)
      end)
    end)

    it("does not wait for a predecessor that has joined again unnoticed #long", function()
      in_cluster(function(c)
        c:fault { kind = "503", path = "/watch", times = math.huge }
        local finish <const>, workers <const> = line_up(c, 2)
        local queue <const> = tickets(c)
        table.sort(queue, function(a, b) return a.created < b.created end)
        workers[2]:pause()
        c:client():delete(queue[1].key)
        kv.eventually("the first waiter joins again", "5s", function() return #tickets(c) == 2 end)
        workers[2]:resume()
        assert.same({ 2, 1 }, finish())
      end)
    end)

    it("finds the tickets behind a page of keys without a lease #long", function()
      in_cluster(function(c)
        for batch = 1, 11 do
          local entries <const> = {}
          for i = 1, 100 do entries[i] = { key = ("l#queue/%d-%d"):format(batch, i), value = "" } end
          assert.is_true(c:client():mput(entries).ok)
        end
        assert.same(sequence(3), line_up(c, 3)())
      end)
    end)

    it("does not take a failed read for its turn", function()
      in_cluster(function(c)
        c.kv.put("l#queue/earlier", "", { ttl = "1h" })
        c:fault { kind = "503", method = "GET", path = "/kv/*", times = math.huge }
        assert.equal("no_leader", (select(2, lock(c, { timeout = "500ms" }))))
        assert.equal(1, #tickets(c))
      end)
    end)

    it("needs only a grant to read and write its name", function()
      in_cluster(function(c)
        for rights, expected in pairs { rw = "ok", w = "forbidden" } do
          local client <const> = c[verb](c, { token = c:create_token { id = rights, grants = { l = rights } } })
          local held <close>, why = client:lock("l", { fair = true })
          assert.same({ expected, {} }, { held and "ok" or why, tickets(c) })
        end
      end, 1, { tokens = true })
    end)

    it("says why its ticket cannot be written", function()
      in_cluster(function(c)
        assert.matches("a fair lock adds %d+ bytes", (select(3, c[verb](c):lock(("l"):rep(4090), { fair = true }))))
        assert.equal("store_full", (select(2, lock(c, { value = ("v"):rep(2000), timeout = "100ms" }))))
      end, 1, { max_data_bytes = 1000 })
    end)

    it("keeps the order if the leader dies, hangs or has no majority #long", function()
      for _, failure in ipairs { "kill", "pause", "outage" } do
        in_cluster(function(c, leader)
          local finish <const>, before <const> = line_up(c, 6, "500ms"), tickets(c)
          local victims <const> = failure == "outage" and c:others(leader) or { leader }
          for _, node in ipairs(victims) do node[failure == "kill" and "kill" or "pause"](node) end
          kv.sleep "8s"
          c:calm()
          kv.sleep "3s"
          local after <const> = tickets(c)
          for i, ticket in ipairs(before) do assert.equal(ticket.created, after[i].created, failure) end
          assert.same(sequence(6), finish())
        end, 3)
      end
    end)

    it("keeps the order whichever request of a handover fails #long", function()
      for _, kind in ipairs { "lose_response", "late", "time_out", "504", "kill_before_commit", "kill_after_commit" } do
        for _, method in ipairs { "PUT", "DELETE" } do
          for count = 1, 3 do
            in_cluster(function(c)
              local finish <const> = line_up(c, 4, "2s")
              c:fault { kind = kind, method = method, count = count }
              assert.same(sequence(4), finish(), kind)
              assert.same({}, tickets(c), kind)
            end, 3)
          end
        end
      end
    end)

    it("keeps the order of distant clients with a short TTL #long", function()
      in_cluster(function(c)
        c:fault { kind = "slow", lasts = "120ms", times = math.huge }
        assert.same(sequence(5), line_up(c, 5, "500ms")())
      end)
    end)

    it("serves 100 waiters in order, with at most 6 log entries per handover #long", function()
      in_cluster(function(c, leader)
        local finish <const> = line_up(c, 100)
        local first <const> = leader:status().commit_index
        assert.same(sequence(100), finish())
        local entries <const> = leader:status().commit_index - first
        assert.is_true(entries <= 6 * 100, entries)
      end, 3)
    end)
  end)
end
