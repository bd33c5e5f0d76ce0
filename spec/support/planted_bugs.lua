--- Small applications, each with a bug that only a fault shows, and with its correct twin.
--
--     planted_bugs.semaphore(c, is_fixed)   -- the function of a scenario
local kv = require "kvserver.scenario"

local M = {}

-- Runs `work(name)` in some workers under a default nemesis, until all have returned.
local function run_workers(c, count, work, faults)
  local list <const> = {}
  for i = 1, count do list[i] = c:worker("w" .. i, function() work("w" .. i) end) end
  local nemesis <const> = c:nemesis(faults or { workers = {} })
  for _, worker in ipairs(list) do worker:join() end
  nemesis:stop()
  c:calm()
end

local function connect(c)
  return c:connect { client_id = true, retry_ms = 30000 }
end

local function is_ok(response)
  return response and response.ok
end

-- Draws numbers under a lock. Without fencing, a former holder draws a number again.
local function draw_numbers(c, is_fixed, new_client, options, faults)
  local drawn <const> = {}
  c.kv.put("n", "0")
  run_workers(c, 3, function()
    local client <const> = new_client(c)
    for _ = 1, 4 do
      local lock <close> = client:lock("lock", options)
      local last <const> = lock and client:get "n"
      if is_ok(last) then
        local number <const> = last.value + 1
        local written <const> = client:txn {
          ["if"] = is_fixed and { { key = "lock", created = lock.token } } or nil,
          ["then"] = { { put = "n", value = tostring(number) } },
        }
        if is_ok(written) and written.succeeded then
          assert(not drawn[number], "the bug: a number was drawn twice")
          drawn[number] = true
        end
      end
    end
  end, faults)
end

--- A fair lock of a minute, without fencing.
function M.fair_lock(c, is_fixed)
  draw_numbers(c, is_fixed, connect, { ttl = "45s", fair = true, wait = "1s" }, { workers = { kinds = { "pause" } } })
end

--- A lock of c:client without fencing, while nodes fail.
function M.lock_with_failovers(c, is_fixed)
  draw_numbers(c, is_fixed, c.client, { ttl = "40s", wait = "1s" }, { workers = {}, kill = {}, partition = {} })
end

--- A leader with a lease of ten minutes publishes its epoch without a condition.
function M.election(c, is_fixed)
  local newest = 0
  c:invariant("the bug: epochs only grow", "epoch", function(keys)
    local epoch <const> = tonumber(keys.epoch or 0)
    newest = math.max(newest, epoch)
    return epoch == newest
  end)
  run_workers(c, 2, function(me)
    for _ = 1, 15 do
      local client <const> = connect(c)
      client:put("leader", me, { if_none_match = "*", ttl = "10m" })
      local leader <const> = client:get "leader"
      if is_ok(leader) and leader.value == me then
        client:txn {
          ["if"] = is_fixed and { { key = "leader", created = leader.created } } or nil,
          ["then"] = { { put = "epoch", value = tostring(leader.created) } },
        }
      end
      kv.sleep "200ms"
    end
  end)
end

--- A job's owner is a timestamp. The owner finishes the job although another worker has stolen it.
function M.heartbeat_with_clock(c, is_fixed)
  for i = 1, 4 do c.kv.put("job/" .. i, "0") end
  run_workers(c, 2, function()
    local client <const> = connect(c)
    for _ = 1, 20 do
      for _, job in ipairs(c.kv.scan "job/") do
        local taken <const> = os.time() > job.value + 45
          and client:put(job.key, tostring(os.time()), { if_match = job.modified })
        if is_ok(taken) then
          kv.sleep "100ms"
          client:txn {
            ["if"] = is_fixed and { { key = job.key, modified = taken.modified } } or nil,
            ["then"] = { { add = "done/" .. job.key }, { delete = job.key } },
          }
        end
      end
      kv.sleep "100ms"
    end
  end)
  for _, done in ipairs(c.kv.scan "done/") do assert(done.value == "1", "the bug: a job was done twice") end
end

--- A worker is alive while it refreshes a key with a TTL. It finishes its job although that was given to another.
function M.heartbeat_with_ttl(c, is_fixed)
  for i = 1, 6 do c.kv.put("job/" .. i, "nobody") end
  run_workers(c, 2, function(me)
    for _ = 1, 12 do
      c.kv.put("alive/" .. me, "yes", { ttl = "40s" })
      for _, job in ipairs(c.kv.scan "job/") do
        if job.value == me then
          c.kv.txn(is_fixed and { { key = job.key, value = me } } or {},
            { { add = "done/" .. job.key }, { delete = job.key } })
          break
        elseif not c.kv.get("alive/" .. job.value) then
          c.kv.txn({ { key = job.key, modified = job.modified } }, { { put = job.key, value = me } })
          break
        end
      end
      kv.sleep "100ms"
    end
  end)
  for _, done in ipairs(c.kv.scan "done/") do assert(done.value == "1", "the bug: a job was done twice") end
end

--- A holder of a semaphore's slot releases it without a condition, and so frees the slot of its successor.
function M.semaphore(c, is_fixed)
  run_workers(c, 3, function(me)
    local client <const> = connect(c)
    for _ = 1, 10 do
      local taken <const> = client:put("slot", me, { if_none_match = "*", ttl = "2m" })
      kv.sleep "150ms"
      if is_ok(taken) then
        local freed <const> = client:txn {
          ["if"] = is_fixed and { { key = "slot", value = me } } or nil,
          ["then"] = { { get = "slot" }, { delete = "slot" } },
        }
        local holder <const> = is_ok(freed) and freed.succeeded and freed.results and freed.results[1].value
        assert(not holder or holder == me, "the bug: the slot of another worker was freed")
      end
    end
  end)
end

--- An idempotency key expires before a crashed worker is back.
function M.idempotency_key(c, is_fixed)
  for i = 1, 5 do c.kv.put("order/" .. i, "new") end
  run_workers(c, 1, function()
    for _, order in ipairs(c.kv.scan "order/") do
      local seen <const> = "seen/" .. order.key
      c.kv.txn({ { key = seen, exists = false } },
        { { put = seen, value = "", ttl = is_fixed and "1h" or "30s" }, { add = "charged/" .. order.key } })
      c.kv.delete(order.key)
    end
  end, { workers = { kinds = { "kill" } } })
  for _, charged in ipairs(c.kv.scan "charged/") do assert(charged.value == "1", "the bug: charged twice") end
end

--- A rate limiter repeats an addition of c:client whose response was lost.
function M.rate_limiter(c, is_fixed)
  run_workers(c, 1, function()
    local client <const> = c:client { id = is_fixed and "limiter" or false, timeout = "2m" }
    for _ = 1, 10 do assert(client:add("used").ok) end
  end, { workers = { kinds = { "pause" } } })
  assert(c.kv.get "used" == "10", "the bug: a request was counted twice")
end

--- A saga moves money in two writes.
function M.saga(c, is_fixed)
  c.kv.mput { a = "10", b = "0" }
  run_workers(c, 1, function()
    while c.kv.get "a" ~= "7" do
      if is_fixed then
        c.kv.txn({}, { { add = "a", by = -1 }, { add = "b" } })
      else
        c.kv.add("a", -1)
        c.kv.add "b"
      end
    end
  end)
  assert(c.kv.get "b" == "3", "the bug: money is lost")
end

--- A client takes the refusal of its own retry for the success of a rival.
function M.retried_claim(c, is_fixed)
  local won <const> = {}
  run_workers(c, 2, function(me)
    local client <const> = c:connect()
    for seat = 1, 5 do
      local response
      repeat response = client:put("seat/" .. seat, me, { if_none_match = "*" })
      until response and response.status < 500 and response.status ~= 307
      if response.ok or is_fixed and c.kv.get("seat/" .. seat) == me then won[seat] = true end
    end
  end, { workers = { kinds = { "pause" } } })
  for seat = 1, 5 do assert(won[seat], "the bug: nobody knows of having won a seat") end
end

--- A session writes after its lease was renewed, without attaching a condition to the write.
function M.session(c, is_fixed)
  local newest = 0
  run_workers(c, 2, function(me)
    local client <const> = c:client()
    for _ = 1, 6 do
      local granted <const> = client:grant_lease(90000)
      local taken <const> = granted.ok and client:put("owner", me, { if_none_match = "*", lease = granted.lease })
      if is_ok(taken) and client:renew_lease(granted.lease).ok then
        local written <const> = client:txn {
          ["if"] = is_fixed and { { key = "owner", modified = taken.modified } } or nil,
          ["then"] = { { put = "state", value = me }, { add = "writes" } },
        }
        local count <const> = written.ok and written.succeeded and written.results and written.results[2].value
        if count then c.kv.put(("log/%03d"):format(count), tostring(taken.modified)) end
      end
      local _ = granted.ok and client:release_lease(granted.lease).ok
      kv.sleep "100ms"
    end
  end)
  for _, entry in ipairs(c.kv.scan "log/") do
    assert(tonumber(entry.value) >= newest, "the bug: a former owner has written")
    newest = tonumber(entry.value)
  end
end

return M
