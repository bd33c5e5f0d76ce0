--- Measures writes while 10,000 clients watch 1,000 prefixes. One write in a hundred changes a watched key. Of the
-- clients, 1,000 never read from their connection. The other clients must get each change once, and in order.
local cluster = require "kvserver.cluster"
local fill = require "scenarios.bench.fill"
local goals = require "scenarios.bench.goals"
local httpclient = require "kvserver.httpclient"
local peers = require "scenarios.bench.peers"
local task = require "kvserver.task"
local uv = require "luv"
local wrk = require "scenarios.bench.wrk"

local ROUNDS <const> = 5
local WATCHED <const> = 1000
local CLIENTS_PER_KEY <const> = 10 -- number of watchers of each key; the last watcher never reads
local KEYS <const> = 100 * WATCHED
local AT_ONCE <const> = 200        -- number of connections that are opened at the same time
local SAMPLES <const> = 20         -- number of keys whose change count is checked against the leader's watch history
local FOLLOWER_WRITES <const> = 50
local LATE_ROUNDS <const> = 3
local LATE_CHANGES <const> = 500000 -- number of changes that a late watcher has to catch up on
local HEARTBEAT_MS <const> = 50
local MEMORY_MB <const> = 256
local TIMEOUT_MS <const> = 30000
local OPTIONS <const> = {
  "--memory", "--log-level", "error", "--max-connections", "12000", "--watch-history-bytes", tostring(256 << 20),
}

local function name_of(number) return ("key-%012d"):format(number) end

-- Watches the prefix `key`, which matches only one key. If `is_silent` is true, nothing is read from the connection.
-- Returns a table with these fields:
--
--   * `count`: the number of changes received
--   * `last`: the index of the last change
--   * `is_ordered`: becomes false if a change arrives twice or out of order
local function watch(address, key, is_silent, on_change)
  local host <const>, port <const> = address:match "^(.*):(%d+)$"
  local watcher <const> = { count = 0, last = 0, is_ordered = true, socket = uv.new_tcp() }
  local text = ""
  watcher.socket:connect(host, math.tointeger(tonumber(port)), function(why)
    assert(not why, why)
    watcher.is_open = is_silent
    watcher.socket:write(("GET /watch?prefix=%s HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n")
      :format(key))
    if is_silent then return end
    watcher.socket:read_start(function(_, data)
      if not data then return end
      text = text .. data
      watcher.is_open = true
      local seen = 1
      for index, kind, next_at in text:gmatch "id: (%d+)\nevent: (%a+)\n()" do
        seen = next_at
        if kind == "change" then
          index = math.tointeger(tonumber(index))
          watcher.is_ordered = watcher.is_ordered and index > watcher.last
          watcher.count, watcher.last = watcher.count + 1, index
          if on_change then on_change() end
        end
      end
      text = text:sub(math.max(seen, #text - 64))
    end)
  end)
  return watcher
end

local function watch_all(address)
  local watchers <const> = {}
  for number = 1, WATCHED do
    for i = 1, CLIENTS_PER_KEY do
      watchers[#watchers + 1] = watch(address, name_of(number), i == CLIENTS_PER_KEY)
      watchers[#watchers].number = number
      watchers[#watchers].is_silent = i == CLIENTS_PER_KEY
      if #watchers % AT_ONCE == 0 then
        local newest <const> = watchers[#watchers]
        assert(task.wait_until(function() return newest.is_open end, TIMEOUT_MS), "a watcher has no response")
      end
    end
  end
  return watchers
end

local function resident_mb(address)
  local host <const>, port <const> = address:match "^(.*):(%d+)$"
  local connection <close> = httpclient.open { host = host, port = math.tointeger(tonumber(port)) }
  local response <const> = assert(connection:request { method = "GET", target = "/metrics", timeout_ms = TIMEOUT_MS })
  return response.body:match "\nprocess_resident_memory_bytes (%d+)" / (1 << 20)
end

-- Returns the number of watchers with missing, duplicate or reordered changes. Ignores the watchers that never read.
local function count_wrong(client, watchers)
  local versions <const>, counts <const> = {}, {}
  for number, entry in ipairs(client:scan({ limit = WATCHED, keys_only = true }).entries) do
    versions[number] = entry.modified > watchers.started and entry.modified or 0 -- 0: the key has not changed
  end
  task.wait_until(function()
    for _, watcher in ipairs(watchers) do
      if not watcher.is_silent and watcher.last ~= versions[watcher.number] then return false end
    end
    return true
  end, TIMEOUT_MS)
  for number = 1, SAMPLES do
    local after, count = watchers.started, 0
    repeat
      local page <const> = assert(client:changes { key = name_of(number), after = after, wait_ms = 1 })
      after, count = page.index, count + #page.events
    until #page.events == 0
    counts[number] = count
  end
  local wrong = 0
  for _, watcher in ipairs(watchers) do
    counts[watcher.number] = counts[watcher.number] or watcher.count -- all watchers of a key must have the same count
    local is_right <const> = watcher.is_ordered and watcher.last == versions[watcher.number]
      and watcher.count == counts[watcher.number]
    if not watcher.is_silent and not is_right then wrong = wrong + 1 end
  end
  return wrong
end

-- Writes a key several times. Each time, measures the delay between the acknowledgement and the arrival of the change
-- at a watcher on a follower. Returns the delays, sorted.
local function delays_at_follower(nodes, leader)
  local follower <const> = leader == "n1" and "n2" or "n1"
  local client <close>, times <const> = nodes:client(leader), {}
  local changed_ns
  local watcher <const> = watch(nodes.addresses[follower], "near", false, function() changed_ns = uv.hrtime() end)
  task.sleep(500)
  for i = 1, FOLLOWER_WRITES do
    changed_ns = nil
    client:put("near", tostring(i))
    local done_ns <const> = uv.hrtime()
    assert(task.wait_until(function() return changed_ns end, TIMEOUT_MS), "the watcher at the follower got no change")
    times[i] = math.max(0, changed_ns - done_ns) / 1e6
  end
  watcher.socket:close()
  table.sort(times)
  return times
end

local function load(url)
  return wrk.run(url, { method = "PUT", connections = 64, seconds = 5, keys = KEYS })
end

local nodes <close> = cluster.start { options = OPTIONS }
local leader <const> = nodes:wait_leader()
local url <const> = "http://" .. nodes.addresses[leader]
local client <close> = nodes:client(leader)
fill.run(nodes.addresses[leader], KEYS)
local times <const> = delays_at_follower(nodes, leader)
load(url) -- warm-up: the first run is slower
local without <const>, with <const>, wrong, added_mb = {}, {}, 0, 0
for round = 1, ROUNDS do
  without[round] = load(url)
  local before_mb <const>, started <const> = resident_mb(nodes.addresses[leader]), client:status().last_applied
  local watchers <const> = watch_all(nodes.addresses[leader])
  watchers.started = started
  with[round] = load(url)
  added_mb = math.max(added_mb, resident_mb(nodes.addresses[leader]) - before_mb)
  wrong = wrong + count_wrong(client, watchers)
  for _, watcher in ipairs(watchers) do watcher.socket:close() end
  task.sleep(1000)
  assert(client:status().watchers == 0, "the leader still has watchers")
end
wrk.show("PUT, without watchers", without)
wrk.show(("PUT, with %d watchers"):format(WATCHED * CLIENTS_PER_KEY), with)
goals.at_least("PUT rate, ratio with/without watchers", wrk.ratio(with, without, "rate"), 0.8, "%.2fx")
goals.at_most("watchers with lost, duplicate or reordered changes", wrong, 0, "%d")
goals.at_most("additional memory of the leader", added_mb, MEMORY_MB, "%.0f MB")
goals.at_most("delay of a change at a follower, median", goals.median(times), HEARTBEAT_MS, "%.1f ms")
goals.at_most("delay of a change at a follower, maximum", times[#times], 2 * HEARTBEAT_MS, "%.1f ms")

local alone <const>, beside <const> = {}, {}
for round = 1, LATE_ROUNDS do
  alone[round] = load(url)
  local after <const> = client:status().last_applied - LATE_CHANGES
  local late <close> = peers.spawn {
    "curl", "-sf", "-o", "/dev/null", "-H", "Accept: text/event-stream", url .. "/watch?prefix=&after=" .. after,
  }
  beside[round] = load(url)
  assert(not late:wait(1), "the watcher that began far behind has ended")
end
goals.at_most(("p99 of PUT, with/without a watcher %d behind"):format(LATE_CHANGES),
  wrk.ratio(beside, alone, "p99_us"), 2, "%.2fx")
os.exit(goals.all_met())
