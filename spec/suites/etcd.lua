-- Clients write, read, watch and lock through etcd's API at any node, while faults of every kind happen. They also
-- write the same keys through the native API and Consul's. For each action, a client chooses between JSON over HTTP/1.1
-- and gRPC over shared HTTP/2 connections. The scenario would fail if:
--
--   * the history were not linearizable, or a response differed from that of etcd/model.lua
--   * a read at an old revision were not exact
--   * a watch missed or repeated a change, split a revision, or had a wrong previous value or version
--   * a progress notification overtook an event
--   * etcd's lock recipe had two holders
--   * a node broke the framing, left a stream waiting, or executed a stream that its GOAWAY has refused
--
--     kvserver --script spec/suites/etcd.lua --seeds 1..2000
local kv = require "kvserver.scenario"
local sim = require "kvserver.sim"

local channels = require "etcd.channel"
local clients = require "etcd.client"
local gateway = require "etcd.gateway"
local grpc = require "etcd.grpc"
local locks = require "etcd.lock"
local rules = require "etcd.rules"
local workload = require "etcd.workload"

local WORKERS <const>, CONTENDERS <const>, WATCHERS <const> = 3, 3, 2
local FAULTS_MS <const>, CALM_MS <const> = 7000, 600
local RECOVERY_MS <const> = 20000
local BEAT_MS <const> = 200
local PART_NS <const>, COPY_NS <const>, TURN_WORK_MS <const> = 128000, 25, 50 -- as in campaign.lua
-- The cases that the checks must get. An old read counts only if its keys have changed since.
local CASES <const> = {
  "write", "write without a response", "end of a lease", "deletion in parts", "read in a write", "sorted range",
  "old read", "old page", "native old read", "compacted read", "prev_kv", "native previous", "compacted watch",
  "resumed watch", "progress after catching up", "periodic progress", "lock after waiting", "lock after an expiry",
  "watch until the end", "installed snapshot", "canceled watch", "watch on a running stream", "large value",
  "many streams", "full window", "overlapping renewals", "canceled call", "deadline at the node", "refused stream",
  "response after GOAWAY", "other API over HTTP/2",
}

local function draw_config(seed)
  local random <const> = sim.prng(seed)
  local config <const> = {
    nodes = random(6) == 1 and 5 or 3, seed = seed, connections = true,
    options = {
      heartbeat_ms = 100, election_ms = "400-600", request_timeout_ms = random(2) == 1 and 1000 or nil,
      watch_history_bytes = random(3) == 1 and 4096 or nil,
    },
    snapshot_threshold = random(5) == 1 and 0 or random(10, 40), snapshot_tail = random(0, 5),
    catch_up_bytes = random(2) == 1 and 0 or nil, sync_us = random(100, 8000),
    net = { delay_us = random(50, 3000), jitter_us = random(100, 5000) },
  }
  sim.draw_thresholds(random, config)
  config.part_items = math.min(config.part_items, random(8, 16)) -- keeps a command with several parts cheap
  config.key_ns, config.copy_ns, config.turn_work_ms = PART_NS // config.part_items, COPY_NS, TURN_WORK_MS
  return config
end

-- Repeats a call until it succeeds.
local function insist(client, method, request)
  local node <const>, deadline_ms <const> = client.node, kv.now() + RECOVERY_MS
  while true do
    client.node = node
    local response <const>, op <const> = client:call(method, request)
    if response then return response end
    client.judge:require(kv.now() < deadline_ms, "liveness", op, "a call fails without a fault: %s", op.response)
    client:sleep(BEAT_MS)
  end
end

-- Writes the chronicle (see etcd/rules.lua). The client follows the leader, so that it rarely falls behind a history.
local function keep_chronicle(client)
  local c <const>, judge <const> = client.c, client.judge
  while true do
    while not c:leader() do client:sleep(BEAT_MS) end
    client.node = c:leader()
    local request <const> = { key = "\0", range_end = "\0", start_revision = judge.last + 1 }
    local watch <const> = client:watch({ { create_request = request } }, function(watches)
      if watches[1] then judge:followed(watches[1]) end
      return c.world:leader() ~= client.node.id or watches[1] and watches[1].is_canceled
    end)[1]
    if watch then judge:followed(watch) end
    local listing <const> = watch and watch.is_compacted and client:call("Range", { key = "\0", range_end = "\0" })
    if listing then judge:listed(listing.header.revision, listing.kvs or {}) end
  end
end

-- Runs one stream with several watches, some of which continue those of the previous stream. A stream that begins
-- after the faults lasts until the end, and must reach the revision `run.due`.
local function watch_once(client, run)
  local requests <const>, is_last <const> = {}, run.is_calm
  for id = 1, math.random(3) do
    local old <const>, request = (client.watches or {})[id], workload.draw_watch(client)
    if old and not old.is_canceled and math.random(2) == 1 then
      request.key, request.range_end = old.request.key, old.request.range_end
      request.start_revision = math.max(old.last_event, old.progress) + 1
      client.judge:saw("resumed watch", true)
    end
    requests[id] = { create_request = request }
  end
  if math.random(4) == 1 then
    local id <const> = math.random(#requests)
    table.insert(requests, math.random(id, #requests) + 1, { cancel_request = { watch_id = id } })
  end
  if math.random(3) > 1 then table.insert(requests, { progress_request = {} }) end
  local until_ms <const> = kv.now() + math.random(math.random(3000))
  client:move()
  client.watches = client:watch(requests, function(watches)
    if not is_last then return run.is_calm or kv.now() > until_ms end
    for _, watch in ipairs(watches) do
      watch.due = not watch.is_canceled and watch.op.called < kv.now() - CALM_MS and run.due
      client.judge:saw("watch until the end", watch.due)
    end
    return run.due
  end, not is_last)
end

-- Watches what rarely happens, so that the node has reason to report progress by itself.
local function watch_idly(client)
  local request <const> = { key = "bulk/" .. math.random(18, 28), filters = { "NOPUT" }, progress_notify = true }
  client:watch({ { create_request = request } }, function() return false end)
end

-- Stops a node cleanly while puts are on their way to it. If some never arrive, its last GOAWAY must refuse them.
local function restart_under_load(client)
  local node <const> = client.node
  local puts <const> = kv.spawn(function() workload.put_together(client, 0.3) end)
  client:sleep(1 + math.random())
  if math.random(3) == 1 then client.transport.channel:mute(node) end
  node:restart()
  puts:join()
end

local OPTIONS <const> = { worlds = { "sim" }, sim = draw_config, timeout = "3m" }

kv.scenario("etcd's calls, watches and locks keep their rules under random faults", OPTIONS, function(c)
  local judge <const>, lock <const>, run <const>, started <const> = rules.new(c), locks.new(), {}, {}
  local function new_grpc(window, is_slow) return grpc.new(channels.new(c.world, judge, window), is_slow) end
  local wide <const>, narrow <const> = new_grpc(1 << math.random(14, 20)), new_grpc(math.random(100, 2000), true)
  local transports <const> = { gateway, wide, wide, narrow }
  local operator <const> = clients.new(c, judge, wide, "operator")
  -- The clients act on a common beat, so that few requests are enough for many of them to overlap.
  local function start(role, count, act)
    for number = 1, count do
      local client <const> = clients.new(c, judge, gateway, role .. number)
      started[#started + 1] = client
      kv.spawn(function()
        while not client.is_over do
          local must_keep_up <const> = run.is_calm or act == keep_chronicle
          client.transport = transports[math.random(#transports - (must_keep_up and 1 or 0))]
          act(client, run)
          if math.random(3) > 1 then client:sleep(BEAT_MS - kv.now() % BEAT_MS + 10 * math.random()) end
        end
      end)
    end
  end
  judge:listed(insist(operator, "Range", { key = "owner" }).header.revision, {})
  start("chronicler", 1, keep_chronicle)
  start("worker", WORKERS, workload.act)
  start("contender", CONTENDERS, function(client) lock:contend(client) end)
  start("watcher", WATCHERS, watch_once)
  start("idler", 1, watch_idly)

  operator:sleep(BEAT_MS)
  restart_under_load(operator)
  local nemesis <const> = c:nemesis { mixed = { every = (400 << math.random(0, 2)) .. "ms" } }
  operator:sleep(FAULTS_MS)
  nemesis:stop()
  run.is_calm = true
  operator:sleep(CALM_MS)
  for _, client in ipairs(started) do client.is_over = true end
  local due <const> = insist(operator, "Put", { key = "owner", value = "nobody" }).header.revision
  for _, node in ipairs(c:nodes()) do
    operator.node, operator.transport = node, transports[math.random(#transports - 1)]
    insist(operator, "Range", { key = "\0", range_end = "\0" })
  end
  -- A stream that waits forever looks like a fault, so flow control is also tried without faults.
  operator.transport = narrow
  insist(operator, "Txn", {
    compare = { { key = "owner", target = "VALUE", result = "NOT_EQUAL", value = workload.draw_large_text() } },
    success = { { request_range = { key = "key/", range_end = "key0" } } },
  })
  operator:sleep(CALM_MS)
  run.due = due
  operator:sleep(BEAT_MS)

  judge:finish(workload.KEYS)
  judge:require(judge.last >= due, "watch", nil, "a watch of all keys stays at revision %d of %d", judge.last, due)
  judge:saw("installed snapshot", c.world.inner:stats().snapshots.installed > 0)
  for _, case in ipairs(CASES) do kv.sometimes(case, function() return c.counts[case] end) end
end)
