-- A lock protects a store outside of the cluster, even if a holder of the lock is paused, the leader loses power, or
-- holders die. The store refuses a write if it has already seen a higher token (fencing). So a paused
-- holder, which does not know yet that it has lost the lock, cannot overwrite the work of the next holder.
--
-- A scenario would fail if:
--
--   * two clients held the lock at the same time
--   * a token were not greater than all earlier tokens
--   * a client lost the lock despite renewing the lease
--   * a dead holder blocked the other clients for longer than the TTL plus two seconds
--
-- In the last scenario, each node's clock runs at half, normal or double speed.
--
--     kvserver --script scenarios/lock.lua [--world sim|inproc|child]
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local TTL <const>, TTL_MS <const>, TAKEOVER_MS <const> = "2s", 2000, 4000
local RATE_MAX <const> = 2 -- the speed of the fastest clock, relative to normal speed
local CLOCK_SLACK_MS <const> = 20 -- tolerance for the duration of a lease: a node reads its clock only once per turn

-- Returns a store that checks fencing tokens, as every resource that a lock protects should do.
local function make_store()
  local store = { last_token = 0, refused = 0, values = {} }
  function store.write(token, value)
    if token < store.last_token then
      store.refused = store.refused + 1
      return false
    end
    store.last_token = token
    store.values[#store.values + 1] = value
    return true
  end
  return store
end

kv.scenario("a store refuses the writes of a former holder that was paused", { nodes = 3, timeout = "60s" }, function(c)
  kv.always("raft safety", check.raft(c))
  c:wait_leader()
  local store <const> = make_store()
  local paused
  local worker <const> = c:worker("holder", function()
    paused = assert(c:client():lock("store", { ttl = TTL }))
    assert.is_true(store.write(paused.token, "before the pause"))
    kv.sleep "1s"
    return store.write(paused.token, "after the pause")
  end)
  kv.eventually("the worker has written", "10s", function() return store.values[1] end)

  worker:pause() -- it renews nothing, and still believes that it has the lock
  local since <const> = kv.now()
  local next_holder <const> = assert(c:client():lock("store", { ttl = TTL }))
  kv.mark(("the next client has the lock after %.1f s"):format((kv.now() - since) / 1000))
  assert.is_true(kv.now() - since >= TTL_MS / 2, "the lock expired too early")
  assert.is_true(next_holder.token > paused.token)
  assert.is_true(store.write(next_holder.token, "from the next holder"))

  worker:resume()
  assert.is_false(worker:join())
  assert.is_true(store.write(next_holder.token, "again from the next holder"))
  assert.same({ 3, 1 }, { #store.values, store.refused })
  assert.same({ false, true }, { paused:is_held(), next_holder:is_held() })
  next_holder:release()
  check.linearizable(c.history)
end)

kv.scenario("only one client at a time holds a lock, while holders die and the leader fails", {
  nodes = 3, timeout = "2m",
}, function(c)
  kv.always("raft safety", check.raft(c))
  local leader <const>, store = c:wait_leader(), make_store()
  local holder, turns, deaths, longest_ms, free_since = nil, 0, 0, 0, nil
  local workers, over = {}, false
  local function work(number)
    while not over do
      local lock = assert(c:client():lock("store", { ttl = TTL, on_lost = function(why)
        error(("client %d lost the lock despite renewing the lease: %s"):format(number, why))
      end }))
      assert.is_nil(holder, "two clients have the lock")
      if free_since then longest_ms = math.max(longest_ms, kv.now() - free_since) end
      holder, turns = lock, turns + 1
      assert.is_true(store.write(lock.token, number))
      kv.sleep "150ms"
      holder, free_since = nil, nil
      if turns % 8 == 0 then
        deaths, free_since = deaths + 1, kv.now()
        workers[number]:kill()
      end
      lock:release()
    end
  end
  for i = 1, 4 do workers[i] = c:worker("w" .. i, function() work(i) end) end
  kv.spawn(function() -- a supervisor
    while true do
      kv.sleep "100ms"
      for _, worker in ipairs(workers) do
        if worker:state() == "down" then worker:start() end
      end
    end
  end)
  kv.sleep "1s"
  leader:kill { lose_unsynced = true }
  c:wait_leader { among = c:others(leader) }
  leader:start()
  kv.sleep(kv.duration "8s")
  over = true
  for _, worker in ipairs(workers) do worker:join() end

  kv.mark(("the lock was held %d times, %d holders died, and the longest takeover took %.1f s"):format(
    turns, deaths, longest_ms / 1000))
  assert.is_true(turns > 10 and deaths > 0)
  assert.is_true(longest_ms < TAKEOVER_MS, "a dead holder kept the lock for too long")
  assert.equal(0, store.refused)
  check.linearizable(c.history)
  check.same_state(c)
end)

kv.scenario("two clients never have a lock at the same time, whatever fails", {
  nodes = 5, timeout = "3m",
}, function(c)
  kv.always("raft safety", check.raft(c))
  c:wait_leader()
  local locks, last_token, turns, lost = {}, 0, 0, 0 -- `locks` holds the latest lock of each client
  kv.always("at most one client has the lock", function()
    local count = 0
    for _, lock in pairs(locks) do
      if lock:is_held() then count = count + 1 end
    end
    return count <= 1, count .. " clients have the lock"
  end)
  local workers, over = {}, false
  for i = 1, 4 do
    workers[i] = c:worker("w" .. i, function()
      while not over do
        local lock <const> = c:client():lock("store", {
          ttl = "1s", wait = "5s", on_lost = function() lost = lost + 1 end,
        })
        if lock then
          assert.is_true(lock.token > last_token or not lock:is_held()) -- after a pause, it can have expired already
          last_token, turns = math.max(last_token, lock.token), turns + 1
          locks[i] = lock
          kv.sleep(math.random(1500) .. "ms")
          lock:release()
        end
      end
    end)
  end
  local nemesis = c:nemesis {
    kill = { every = "3s", lasts = "2s" }, partition = { every = "2s", lasts = "2s" },
    pause = { every = "4s", lasts = "1s" }, disk = { every = "4s", lasts = "2s" }, workers = {},
  }
  kv.sleep(kv.duration "15s")
  nemesis:stop()
  c:calm { within = "20s" }
  over = true
  for _, worker in ipairs(workers) do worker:join() end
  kv.mark(("the lock was held %d times, and lost %d times"):format(turns, lost))
  kv.sometimes("a lock is lost", function() return lost > 0 end)
  check.same_state(c)
end)

-- Most workers wait at any time, so the nemesis mostly kills and pauses waiters. One worker ignores the queue.
kv.scenario("a fair lock has one holder, and serves every waiter once the faults end", {
  nodes = 3, timeout = "3m",
}, function(c)
  kv.always("raft safety", check.raft(c))
  c:wait_leader()
  local holder, turns, workers, over = nil, 0, {}, false
  for i = 1, 6 do
    workers[i] = c:worker("w" .. i, function()
      local client <const> = i % 2 == 0 and c:connect() or c:client()
      while not over do
        local lock <close> = client:lock("store", { ttl = TTL, fair = i > 1 })
        if lock and lock:is_held() then -- after a pause, it can have expired already
          assert(not holder or not holder:is_held(), "two clients have the lock")
          assert(not holder or holder.token < lock.token, "the token has not increased")
          holder, turns = lock, turns + 1
        end
        kv.sleep(math.random(400) .. "ms")
        if i == 1 and lock then
          lock:release()
          kv.sleep "1s"
        end
      end
    end)
  end
  local nemesis <const> = c:nemesis {
    kill = { every = "4s", lasts = "2s" }, partition = { every = "4s", lasts = "2s" },
    pause = { every = "4s", lasts = "1s" }, workers = {},
  }
  kv.sleep(kv.duration "15s")
  nemesis:stop()
  c:calm { within = "20s" }
  over = true
  for _, worker in ipairs(workers) do worker:join() end
  kv.mark(("the lock was held %d times"):format(turns))
  kv.eventually("the queue is empty", "10s", function() return not c:client():scan { prefix = "store#" }.entries[1] end)
  check.same_state(c)
end)

-- A fast clock shortens a lease, so two clients can believe that they have the lock. Only the tokens protect the store.
kv.scenario("a store refuses a former holder once a later holder has written, whatever the clocks do", {
  nodes = 3, timeout = "3m", needs = { "clock" },
}, function(c)
  kv.always("raft safety", check.raft(c))
  c:wait_leader()
  for _, node in ipairs(c:nodes()) do node.clock:rate(({ 0.5, 1, RATE_MAX })[math.random(3)]) end
  local store <const>, working <const> = make_store(), {} -- the locks that their holders have not released
  -- A client's own clock ends its lock one TTL after the last renewal. The fastest node may be earlier by this much.
  local early_ms <const>, ends_by <const> = TTL_MS - TTL_MS / RATE_MAX + CLOCK_SLACK_MS, {}
  kv.always("no lease ends early", function()
    for lock, ms in pairs(ends_by) do
      if kv.now() >= ms and lock:is_held() then return false, "a lease ended early" end
    end
    return true
  end)
  local accepted_ms = 0 -- time of the latest lock request that led to an accepted write
  local function hold(worker, lock, asked_ms)
    local granted_ms <const> = kv.now()
    for earlier in pairs(working) do
      if earlier.token < lock.token then ends_by[earlier] = ends_by[earlier] or granted_ms + early_ms end
    end
    working[lock] = true
    local function write()
      if not store.write(lock.token, asked_ms) then return end
      assert(granted_ms >= accepted_ms, "the store accepted a former holder after a later holder had written")
      accepted_ms = math.max(accepted_ms, asked_ms)
    end
    write()
    kv.sleep(math.random(1000) .. "ms")
    if math.random(2) == 1 then worker:pause() end
    write()
    working[lock] = nil
    lock:release()
  end
  local workers, over = {}, false
  for i = 1, 3 do
    workers[i] = c:worker("w" .. i, function()
      while not over do
        local asked_ms <const> = kv.now()
        local lock <const> = c:client():lock("store", { ttl = TTL, wait = "1s" })
        if lock then hold(workers[i], lock, asked_ms) end
      end
    end)
    kv.spawn(function()
      while true do
        kv.sleep(math.random(4 * TTL_MS) .. "ms")
        workers[i]:resume()
      end
    end)
  end
  local nemesis <const> = c:nemesis { mixed = { every = "2s" } }
  kv.sleep(kv.duration "12s")
  over = true
  nemesis:stop()
  for _, worker in ipairs(workers) do worker:join() end
  kv.mark(("the store has accepted %d writes, and refused %d"):format(#store.values, store.refused))
  kv.sometimes("the store refuses a write of a former holder", function() return store.refused > 0 end)
end)
