-- One client floods the leader with costly commands, and deletes or lets expire all its keys at once. Meanwhile another
-- client holds a lock with a short TTL. Work is so slow that a few thousand keys take as long as millions do.
--
--     kvserver --script spec/suites/fairness.lua --seeds 1..100
--
-- The scenario would fail if:
--
--   * a holder that renews after a third of the TTL lost its lock
--   * a renewal waited for more than a few commands of the flood
--   * a lease that nobody renews outlived the flood
--   * the leader stayed ready while it applied one command for a second
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local sim = require "kvserver.sim"

local BATCH <const> = 100
local TIMEOUT_MS <const> = 30000
local FLOOD_MS <const> = 3000
local FLOOD_WAIT_MS <const> = 600 -- about ten commands of a flood
local UNREADY_MS <const> = 1000
local TREE_TXN <const> = '[{"KV":{"Verb":"set","Key":"x"}},{"KV":{"Verb":"get-tree","Key":"k/1/"}}]'

local function draw_config(seed)
  local random <const> = sim.prng(seed)
  return {
    nodes = random(2) == 1 and 1 or 3, seed = seed, part_items = 8 << random(0, 2), key_ns = 100000, byte_ns = 0,
    pending_work_max = 32 << random(0, 2), sync_us = random(10000), snapshot_threshold = 0,
    options = { request_timeout_ms = TIMEOUT_MS },
  }
end

local function check(holds, text, ...)
  if not holds then error({ failed = text:format(...) }, 0) end
end

-- Sends a request to the leader. Returns the status and the body of the response.
local function send(c, line, body)
  local method <const>, target <const> = line:match "^(%S+) (.*)$"
  local response <const> = c.world:request(c:leader().number, {
    method = method, target = target, body = body, timeout_ms = 2 * TIMEOUT_MS,
  })
  check(response, "liveness: no response to %s", line)
  return response.status, response.body
end

local function must(c, line, body)
  local status <const>, text <const> = send(c, line, body)
  check(status == 200, "answers: %s gets %d %s", line, status, text)
  return json.decode(text)
end

-- Returns the JSON items for one batch of keys. `item` is a format for a key.
local function items(batch, item)
  local list <const> = {}
  for i = 1, BATCH do list[i] = item:format(("k/%d/%d"):format(batch, i)) end
  return table.concat(list, ",")
end

local function mput(batch, fields)
  return '{"entries":[' .. items(batch, '{"key":"%s","value":""' .. (fields or "") .. "}") .. "]}"
end

local function fill(c, batches, fields)
  for batch = 1, batches do must(c, "POST /kv/mput", mput(batch, fields)) end
end

-- Each function writes batches of keys, and returns the request that deletes them all.
local DELETIONS <const> = {
  function(c, batches)
    fill(c, batches)
    return "DELETE /v1/kv/k/?recurse"
  end,
  function(c, batches)
    fill(c, batches)
    return "DELETE /kv?prefix=k/"
  end,
  function(c, batches)
    local lists <const> = {}
    fill(c, batches)
    for batch = 1, batches do lists[batch] = items(batch, '"%s"') end
    return "POST /kv/mdelete", '{"keys":[' .. table.concat(lists, ",") .. "]}"
  end,
  function(c, batches)
    local lease <const> = must(c, "POST /leases?ttl=1h").lease
    fill(c, batches, ',"lease":' .. lease)
    return "DELETE /leases/" .. lease
  end,
  function(c, batches) -- the keys are the guests of a key, whose lease expires
    local lease <const> = must(c, "PUT /kv/host?raw&ttl=2s", "").lease
    for batch = 1, batches do
      must(c, "POST /kv/mput", mput(batch, ',"lease":' .. lease))
      must(c, ("POST /leases/%d/renew"):format(lease))
    end
  end,
  function(c, batches)
    local id <const> = must(c, "PUT /v1/session/create", '{"TTL":"1h","Behavior":"delete","LockDelay":"0s"}').ID
    for batch = 1, batches do
      must(c, "PUT /v1/txn", "[" .. items(batch, '{"KV":{"Verb":"lock","Key":"%s","Session":"' .. id .. '"}}') .. "]")
    end
    return "PUT /v1/session/destroy/" .. id
  end,
}

-- Takes the lock, and renews it until holder.is_over is set.
local function hold(c, holder, ttl_ms)
  local renewal <const> = ("POST /leases/%d/renew"):format(must(c, "PUT /kv/lock?raw&ttl_ms=" .. ttl_ms, "").lease)
  while not holder.is_over do
    c.world:sleep(ttl_ms // 3)
    local start_ms <const> = kv.now()
    local status <const>, body <const> = send(c, renewal)
    check(status == 200, "expiry: the holder of a lease of %d ms renews in time, but gets %s", ttl_ms, body)
    holder.longest_ms = math.max(holder.longest_ms, kv.now() - start_ms)
  end
end

-- Sends costly commands on several connections, without waiting for the responses.
local function flood(c, random)
  local line, body, streams = "PUT /v1/txn", TREE_TXN, {}
  if random(2) == 1 then line, body = "POST /kv/mput?mode=" .. (random(2) == 1 and "sync" or "async"), mput(0) end
  local request <const> = ("%s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s"):format(line, #body, body)
  for i = 1, random(4, 20) do streams[i] = c.world.inner:connect(c:leader().number) end
  for _, stream in ipairs(streams) do stream:write(request:rep(160 // #streams)) end
  c.world:sleep(FLOOD_MS)
  for _, stream in ipairs(streams) do stream:control "reset" end
end

-- Waits until the keys are deleted, and checks the readiness of the leader meanwhile.
local function await_deletion(c)
  local world <const>, leader <const> = c.world.inner, c:leader()
  local applied, since_ms
  check(c.world:wait_until(function()
    local status <const> = world:status(leader.number)
    if status.last_applied ~= applied or applied == status.commit_index then
      applied, since_ms = status.last_applied, kv.now()
    end
    if kv.now() - since_ms > UNREADY_MS then
      check(not c.world:ready(leader.id), "answers: the leader is ready, although it applies one command for seconds")
    end
    return status.keys < 3 * BATCH
  end, TIMEOUT_MS), "liveness: the keys are not deleted")
end

kv.scenario("costly commands take no lock from its holder", { worlds = { "sim" }, sim = draw_config, timeout = "5m" },
  function(c)
    local random <const> = sim.prng(kv.seed() + 1)
    c:wait_leader()
    local holder <const> = { longest_ms = 0 }
    local holding <const> = kv.spawn(hold, c, holder, random(500, 900))
    if random(2) == 1 then
      fill(c, 1)
      must(c, "PUT /kv/abandoned?raw&ttl=1s", "")
      flood(c, random)
      check(holder.longest_ms < FLOOD_WAIT_MS, "backlog: a renewal takes %.0f ms during a flood", holder.longest_ms)
      check(send(c, "GET /kv/abandoned?read=stale") == 404, "expiry: a lease of 1 s outlives a flood of 3 s")
    end
    local line <const>, body <const> = DELETIONS[random(#DELETIONS)](c, random(20, 35))
    local deleting <const> = kv.spawn(function() return line and must(c, line, body) end)
    await_deletion(c)
    deleting:join()
    c.world:sleep(1000)
    holder.is_over = true
    holding:join()
    kv.sometimes("a renewal waits longer than the TTL", function() return holder.longest_ms > 900 end)
  end)
