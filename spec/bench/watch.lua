--- Measures writes while 10,000 clients watch 1,000 prefixes. One write in a hundred changes a watched key. Of the
-- clients, 1,000 never read from their connection. The other clients must get each change once, and in order.
local fill = require "spec.bench.fill"
local peers = require "spec.bench.peers"
local results = require "spec.bench.results"
local task = require "kvserver.task"
local usage = require "spec.bench.usage"
local uv = require "luv"
local wrk = require "spec.bench.wrk"

local WATCHED <const> = 1000
local CLIENTS_PER_KEY <const> = 10 -- number of watchers of each key; the last watcher never reads
local KEYS <const> = 100 * WATCHED
local AT_ONCE <const> = 200        -- number of connections that are opened at the same time
local SAMPLES <const> = 20         -- number of keys whose change count is checked against the leader's watch history
local MEMORY_MB <const> = 256
local TIMEOUT_MS <const> = 30000
local OPTIONS <const> = { "--max-connections", "12000", "--watch-history-bytes", tostring(256 << 20) }

local function name_of(number) return fill.key(number - 1) end

-- Watches the prefix `key`, which matches only one key. If `is_silent` is true, nothing is read from the connection.
-- Returns a table with these fields:
--
--   * `count`: the number of changes received
--   * `last`: the index of the last change
--   * `is_ordered`: becomes false if a change arrives twice or out of order
local function watch(address, key, is_silent)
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

local function start()
  local nodes <const> = peers.kvserver { options = OPTIONS }
  nodes:fill(KEYS)
  return nodes
end

local function watchers(b)
  local nodes <const> = b:keep("nodes", start)
  local client <close> = nodes.cluster:client(nodes.leader)
  local load <const> = wrk.runner(nodes, { method = "PUT", keys = KEYS })
  local pid <const> = nodes.processes[nodes.leader].pid
  load(b.seconds) -- the first run is slower
  local before_mb <const> = usage.memory_mb(pid) -- taken once, because later rounds reuse the memory of earlier ones
  local got <const> = b:rounds { { "without", run = load }, { "with", run = function(seconds)
    local started <const> = client:status().last_applied
    local all <const> = watch_all(nodes.address)
    all.started = started
    local measured <const> = load(seconds)
    measured.added_mb = usage.memory_mb(pid) - before_mb
    local wrong <const> = count_wrong(client, all)
    for _, watcher in ipairs(all) do watcher.socket:close() end
    assert(wrong == 0, wrong .. " watchers have lost, duplicate or reordered changes")
    nodes:await("end its watchers", function() return client:status().watchers == 0 end, TIMEOUT_MS)
    return measured
  end } }
  b:row { "PUT while 10,000 clients watch keys", "/s", got.with.rate, "no watchers", got.without.rate, at_least = 0.8 }
  b:row { "growth of the leader's memory, including the history of changes", "MB", got.with.added_mb,
    at_most = MEMORY_MB }
end

local function behind(b)
  local nodes <const>, changes <const>, written = b:keep("nodes", start), b:keys(500000), 0
  local load <const> = wrk.runner(nodes, { method = "PUT", keys = KEYS })
  while written < changes do written = written + load(b.seconds).requests end
  local got <const> = b:rounds { { "alone", run = load }, { "beside", run = function(seconds)
    local after <const>, late = nodes.cluster:status(nodes.leader).last_applied - changes, nil
    local _ <close> = setmetatable({}, { __close = function() return late and late:kill() end })
    return wrk.run(nodes, { method = "PUT", keys = KEYS, during = function()
      late = peers.spawn {
        "curl", "-sf", "-o", "/dev/null", "-H", "Accept: text/event-stream",
        nodes.url .. "/watch?prefix=&after=" .. after,
      }
      assert(not late:wait(seconds * 1000), "the watcher that began far behind has ended")
    end })
  end } }
  b:row { ("p99 of PUT while a watcher catches up on %s changes"):format(results.number(changes)), "ms",
    got.beside.p99_ms, "no watcher", got.alone.p99_ms, at_most = 2 }
end

return { { "watchers", watchers }, { "behind", behind } }
