-- The links between the nodes have little bandwidth, and lose nothing. The seed determines their bandwidth and delay.
-- The scenarios would fail if:
--
--   * a snapshot or a log entry crossed a link more than once
--   * a follower needed much longer to catch up than its link requires
--   * under overload, a lease expired, a small write failed, or the link were not busy with writes that succeed
--   * a write that was refused as `overloaded` were applied
--
--     kvserver --script spec/suites/slow_links.lua --seeds 1..100
local check = require "kvserver.check"
local kv = require "kvserver.scenario"

local SENT_RATIO_MAX <const> = 1.1  -- of the bytes that were sent to the bytes that were missing
local TIME_RATIO_MAX <const> = 1.25 -- of the time to catch up to the time that the link needs
local BUSY_RATIO_MIN <const> = 0.8  -- of the acknowledged bytes to the capacity of the link
local MISSING_SECONDS <const> = 12  -- the time that the link needs for what the follower lacks
local WRITERS <const>, OVERLOAD_SECONDS <const> = 32, 20
local LEASE_MS <const> = 10000
-- The leader admits a large write while the backlog takes at most 2.5 s. That write adds up to 0.5 s, and the rest is
-- for the round trip and the syncs.
local SMALL_WRITE_MS <const> = 3200

local function expect(holds, rule, text, ...)
  if not holds then error({ failed = ("%s: %s"):format(rule, text:format(...)) }, 0) end
end

local function draw_link()
  return { bandwidth = math.random(100, 300) * 1000, delay = math.random(1, 40) .. "ms" }
end

local function put(node, key, value)
  local response <const> = node:http("PUT", ("/kv/%s?raw"):format(key), { body = value, timeout_ms = 10000 })
  return response and response.status, response and response.body
end

local function sent_bytes(c, leader, follower)
  local snapshots <const> = leader:http("GET", "/metrics").body:match "\nkvserver_snapshot_sent_bytes_total (%d+)"
  return tonumber(snapshots) + c.world.inner:entry_bytes(leader.number, follower.number)
end

-- A follower is down during some large writes, and then catches up over a slow link.
local function catch_up(c, needs_snapshot)
  local leader <const> = c:wait_leader()
  local follower <const> = c:others(leader)[1]
  local link <const> = draw_link()
  local bandwidth <const> = link.bandwidth
  follower:kill()
  local value <const> = ("v"):rep(bandwidth)
  for i = 1, MISSING_SECONDS do assert.equal(200, (put(leader, "k" .. i, value))) end
  if needs_snapshot then
    local written <const> = leader:status().last_index
    kv.eventually("the leader removes the entries", "10s", function()
      leader:http("POST", "/snapshot")
      return leader:status().first_index > written // 2 and leader:status().snapshot_index >= written
    end)
  end

  c.net:link(leader, follower, link)
  c.net:link(follower, leader, link)
  local sent_before <const>, start_ms <const> = sent_bytes(c, leader, follower), kv.now()
  local wanted <const> = leader:status().last_index
  follower:start()
  kv.eventually(follower.id .. " catches up", "60s", function() return follower:status().last_applied >= wanted end)

  local seconds <const> = (kv.now() - start_ms) / 1000
  local sent_ratio <const> = (sent_bytes(c, leader, follower) - sent_before) / (MISSING_SECONDS * bandwidth)
  kv.mark("%s caught up in %.1f s, and got each byte %.2f times", follower.id, seconds, sent_ratio)
  assert.equal(needs_snapshot, follower:status().snapshot_index > 0)
  expect(sent_ratio <= SENT_RATIO_MAX, "traffic", "each byte was sent %.2f times", sent_ratio)
  expect(seconds <= TIME_RATIO_MAX * MISSING_SECONDS, "liveness", "%s needed %.1f s, but its link only %d s",
    follower.id, seconds, MISSING_SECONDS)
  check.same_state(c)
end

local function options(config)
  return { nodes = 3, timeout = "2m", needs = { "net.bandwidth" }, config = config }
end

kv.scenario("a snapshot crosses a slow link once", options { snapshot_threshold = 0 }, function(c)
  catch_up(c, true)
end)

kv.scenario("log entries cross a slow link once", options { snapshot_threshold = 0 }, function(c)
  catch_up(c, false)
end)

kv.scenario("leases and small writes survive an overload of the links", options { snapshot_threshold = 0 }, function(c)
  local leader <const>, term <const> = c:wait_leader(), select(2, c:leader())
  local link <const> = draw_link()
  local bandwidth <const> = link.bandwidth
  for _, follower in ipairs(c:others(leader)) do
    c.net:link(leader, follower, link)
    c.net:link(follower, leader, link)
  end
  local value <const> = ("v"):rep(math.floor(bandwidth * math.random(5, 50) / 100))
  local holder <const> = c:client { via = leader }
  local lease <const> = holder:put("lock", "held", { ttl_ms = LEASE_MS }).lease
  local end_ms <const>, acknowledged, refused = kv.now() + OVERLOAD_SECONDS * 1000, 0, {}

  local function write_large_values(writer)
    for attempt = 1, math.maxinteger do
      if kv.now() >= end_ms then return end
      local key <const> = ("large-%d-%d"):format(writer, attempt)
      local status <const>, body <const> = put(leader, key, value)
      if status == 200 then
        if kv.now() <= end_ms then acknowledged = acknowledged + 1 end
      else
        expect(status == 503 and body:find '"overloaded"', "overload", "a large write got %s %s", status, body)
        refused[#refused + 1] = key
        kv.sleep "100ms"
      end
    end
  end
  local writers <const> = {}
  for writer = 1, WRITERS * bandwidth // (2 * #value) do writers[writer] = kv.spawn(write_large_values, writer) end
  while kv.now() < end_ms do
    local start_ms <const> = kv.now()
    expect(holder:renew_lease(lease).outcome == "ok", "leases", "a renewal failed")
    local renewed_ms <const> = kv.now()
    expect(put(leader, "small", ("s"):rep(1024)) == 200, "overload", "a small write failed")
    local longest_ms <const> = math.max(renewed_ms - start_ms, kv.now() - renewed_ms)
    expect(longest_ms <= SMALL_WRITE_MS, "overload", "a small write took %.0f ms", longest_ms)
    kv.sleep "500ms"
  end
  for _, writer in ipairs(writers) do writer:join() end

  local busy_ratio <const> = acknowledged * #value / (OVERLOAD_SECONDS * bandwidth)
  kv.mark("acknowledged writes used %.0f %% of the link; %d writes were refused", 100 * busy_ratio, #refused)
  expect(busy_ratio >= BUSY_RATIO_MIN, "overload", "acknowledged writes used %.0f %% of the link", 100 * busy_ratio)
  assert.is_true(#refused > 0, "the links were not overloaded")
  assert.equal("held", holder:get("lock").value)
  assert.same({ leader, term }, { c:leader() })
  local listing <const>, stored <const> = leader:http("GET", "/kv?prefix=large-&keys_only=true&limit=10000").body, {}
  for key in listing:gmatch '"(large%-[%d-]+)"' do stored[key] = true end
  assert.is_not_nil(next(stored))
  for _, key in ipairs(refused) do expect(not stored[key], "overload", "%s was refused, but is stored", key) end
end)
