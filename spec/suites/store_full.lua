-- Runaway writers fill the store through all APIs, until a quota, the memory or the disks refuse them.
-- Nodes restart and the leader changes while the store is full. Then an operator deletes the keys. The scenario would
-- fail if:
--
--   * the data exceeded the limit, or was refused far below it
--   * a full store refused a renewal, an overwrite or a deletion
--   * a full store accepted growth again although nothing was deleted, or did not accept it after the deletion
--
--     kvserver --script spec/suites/store_full.lua --seeds 1..1000
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local sim = require "kvserver.sim"
local base64 = require("kvserver.types").base64_encode

local DATA_BYTES <const> = 60000 -- about this much data fits
local MEASURE_MS <const> = 2500  -- after this time, the leader knows a new limit
local PROGRESS_MS <const> = 20000
local WRITERS <const> = 4
local MISSING_KEYS <const> = { ("a"):rep(800), ("b"):rep(800), ("c"):rep(800) }
local LIMITS <const> = { "quota", "memory", "disk" }

local function limit_of(seed)
  return LIMITS[seed % #LIMITS + 1]
end

local function draw_config(seed)
  local random <const> = sim.prng(seed)
  return {
    nodes = random(4) == 1 and 1 or 3, seed = seed, connections = true, segment_bytes = 1 << random(12, 13),
    options = {
      heartbeat_ms = 200, election_ms = "600-1000", max_data_bytes = limit_of(seed) == "quota" and DATA_BYTES or nil,
    },
    snapshot_threshold = random(2) == 1 and 100000 or random(20, 200), sync_us = random(100, 8000),
    net = { delay_us = random(50, 3000), jitter_us = random(100, 5000) },
    snapshot_long_tail = seed % 2 * 100000, -- the tail must give way to the data
    deletions_max = 16, -- the ranges of deleted keys stay in the snapshot, so their number shrinks with the disk
  }
end

local function check(holds, rule, text, ...)
  if not holds then error({ failed = ("%s: %s (at %.0f ms)"):format(rule, text:format(...), kv.now()) }, 0) end
end

-- Repeats a request at the leader until it gets a definite response.
local function ask(c, method, target, body)
  local deadline_ms <const> = kv.now() + PROGRESS_MS
  while true do
    local response <const> = c:wait_leader():http(method, target, { body = body })
    if response and response.status ~= 307 and response.status ~= 503 and response.status ~= 504 then
      return response
    end
    check(kv.now() < deadline_ms, "liveness", "%s %s gets %s", method, target, response and response.body)
    c.world:sleep(100)
  end
end

local function must(c, rule, method, target, body)
  local response <const> = ask(c, method, target, body)
  check(response.status == 200, rule, "%s %s gets %d %s", method, target, response.status, response.body)
  return json.decode(response.body)
end

local function batch(key, count, ttl_ms)
  local entries <const> = {}
  for i = 1, count do entries[i] = { key = ("%s/%02d"):format(key, i), value = "", ttl_ms = ttl_ms } end
  return json.encode { entries = entries }
end

-- Each function returns what a write adds to M by the sizing rules, and its request.
local WRITES <const> = {
  function(key, value) return #key + #value + 50, "PUT", "/kv/" .. key .. "?raw", value end,
  function(key, value) return 3 * #key + #value + 160, "PUT", "/v1/kv/" .. key .. "?flags=1", value end,
  function(key, value)
    return #key + #value + 50, "POST", "/v3/kv/put", json.encode { key = base64(key), value = base64(value) }
  end,
  function(key) return 20 * (#key + 53), "POST", "/kv/mput", batch(key, 20) end,
  function(key) return 5 * (3 * (#key + 3) + 260), "POST", "/kv/mput", batch(key, 5, 3600000) end,
}

local DELETIONS <const> = {
  { "DELETE", "/kv?prefix=junk/" },
  { "DELETE", "/v1/kv/junk/?recurse" },
  { "POST", "/v3/kv/deleterange", json.encode { key = base64 "junk/", range_end = base64 "junk0" } },
}

-- Limits all nodes, or as few as the limit needs: one for memory, and a majority for disks.
local function restrict(c, limit)
  local world <const>, weakest <const> = c.world.inner, math.random(0, #c:nodes())
  for n = 1, #c:nodes() do
    local is_weak <const> = weakest == n or limit == "disk" and n == weakest % #c:nodes() + 1
    if weakest == 0 or is_weak then
      if limit == "memory" then world:set_memory(n, 6 * DATA_BYTES) end
      if limit == "disk" then world:set_free_space(n, 5 * DATA_BYTES // 2 - world:status(n).disk_bytes) end
    end
  end
  c.world:sleep(MEASURE_MS)
end

-- Writes until each writer is refused.
local function fill(c, limit)
  local bytes_max <const> = ({ quota = 1, memory = 1.06, disk = 2.5 })[limit] * DATA_BYTES
  local writers <const>, bytes, number = {}, 0, 0
  for i = 1, WRITERS do
    local write <const>, value <const> = WRITES[math.random(#WRITES)], ("x"):rep(math.random(500, 2000))
    writers[i] = kv.spawn(function()
      repeat
        number = number + 1
        local added <const>, method <const>, target <const>, body <const> = write("junk/" .. number, value)
        local response <const> = ask(c, method, target, body)
        check(response.status == 200 or response.status == 507, "answers", "%s gets %s", target, response.body)
        if response.status == 200 then bytes = bytes + added end
        check(bytes <= bytes_max, "overrun", "%d bytes exceed the limit by %s", bytes, limit)
      until response.status == 507
    end)
  end
  for _, writer in ipairs(writers) do writer:join() end
  check(bytes > DATA_BYTES * 0.8, "early refusal", "only %d bytes fit the limit by %s", bytes, limit)
end

local function check_full(c, limit)
  local refusal <const> = json.decode(ask(c, "PUT", "/kv/more?raw", ("x"):rep(5000)).body)
  check(refusal.err_code == (limit == "disk" and "disk_full" or "store_full"), "flapping", "growth gets %s",
    json.encode(refusal))
  local status <const> = must(c, "answers", "GET", "/status")
  check(status.store_used_ratio == 1 and status.store_limited_by == limit, "flapping", "the %s is used to %s",
    status.store_limited_by, status.store_used_ratio)
end

local OPTIONS <const> = { worlds = { "sim" }, sim = draw_config, timeout = "5m" }

kv.scenario("a full store refuses growth, and nothing else", OPTIONS, function(c)
  local limit <const> = limit_of(kv.seed())
  local lease <const> = must(c, "answers", "PUT", "/kv/lock", '{"value":"me","ttl_ms":60000}').lease
  must(c, "answers", "PUT", "/kv/config?raw", ("c"):rep(1000))
  restrict(c, limit)
  for _ = 1, 2 do
    fill(c, limit)
    -- A large deletion needs space in the log, even if it finds no key.
    must(c, "refused deletion", "POST", "/kv/mdelete", json.encode { keys = MISSING_KEYS })
    for _ = 1, 2 do
      check_full(c, limit)
      for _ = 1, math.random(40) do must(c, "refused upkeep", "PUT", "/kv/config?raw", ("d"):rep(1000)) end
      must(c, "refused upkeep", "POST", ("/leases/%d/renew"):format(lease))
      local node <const> = c:node(math.random(#c:nodes()))
      node:kill()
      node:start()
      c:wait_converged()
      c.world:sleep(500)
    end
    check_full(c, limit)
    must(c, "refused deletion", table.unpack(DELETIONS[math.random(#DELETIONS)]))
  end
  must(c, "early refusal", "PUT", "/kv/more?raw", ("x"):rep(5000))
  c:wait_converged()
end)
