-- Clients of etcd's API write, lock and watch at all nodes, while a follower gets its entries late or not at all, and
-- a deposed leader finishes its own writes after it has relayed later ones. The scenario would fail if:
--
--   * the response to a write had another revision than its key
--   * a holder of a lock got no higher revision than the holders before it
--   * a new watch got a write that had finished at its node
--
--     kvserver --script spec/suites/etcd_revisions.lua --seeds 1..1000
local kv = require "kvserver.scenario"
local sim = require "kvserver.sim"

local channels = require "etcd.channel"
local gateway = require "etcd.gateway"
local grpc = require "etcd.grpc"
local revisions = require "etcd.revisions"
local rules = require "etcd.rules"

local REQUEST_MS <const>, LEASE_S <const> = 12000, 2
local ANY_BYTES <const>, APPEND_MS <const> = 1, 100
local KEYS <const> = { key = "key/", range_end = "key0" }
local CASES <const> = { "write that was overtaken", "lock that was overtaken", "watch ahead of its node" }

local function draw_config(seed)
  local random <const> = sim.prng(seed)
  return {
    nodes = 3, seed = seed, connections = true,
    options = { heartbeat_ms = 100, election_ms = "400-600", request_timeout_ms = seed % 2 == 0 and 1000 or 10000 },
    snapshot_threshold = 100000, sync_us = random(100, 8000), inflight_max = 1 << random(0, 1),
    message_bytes_max = random(200, 600), -- so that a follower catches up in steps
    net = { delay_us = random(50, 3000), jitter_us = random(100, 3000) },
  }
end

-- Returns the response, and the operation in the history. Only a response is judged.
local function call(run, node, method, request)
  local history <const> = run.c.history
  local op <const> = history:begin { client = method, kind = "request", node = node.id, request = method }
  local response <const>, why <const> = gateway.call(node, method, request, REQUEST_MS)
  history:set_returned(op)
  op.outcome, op.response = response and "ok" or "unknown", why or ("revision " .. response.header.revision)
  history:note(op)
  return response, op
end

-- ---- clients ----

local function put(run, node)
  run.writes = run.writes + 1
  local key <const> = KEYS.key .. run.writes
  local response <const>, op <const> = call(run, node, "Put", { key = key })
  if response then run.revisions:wrote(op, node, key, response.header.revision) end
end

-- A lease has no key with its revision. But if the node still leads a moment later, the grant is in its log by then.
local function grant_at_leader(run, node)
  local later <const> = kv.spawn(function()
    run.c.world:sleep(APPEND_MS)
    return node:status()
  end)
  local response <const>, op <const> = call(run, node, "LeaseGrant", { TTL = LEASE_S })
  local status <const> = later:join()
  if response and status.role == "leader" then
    run.revisions:appended(op, status.last_index, response.header.revision)
  end
end

-- A write does not wait for the one before it.
local function write(run, node)
  table.insert(run.tasks, kv.spawn(put, run, node))
  run.c.world:sleep(math.random(200))
end

-- Only a campaign tells the revision of its key.
local function campaign(run, node, name, lease)
  local response <const>, op <const> = call(run, node, "Campaign", { name = name, lease = lease.ID })
  if response then run.revisions:locked(op, node, response.leader, response.header.revision) end
end

-- Two clients want a lock. The lease of the first one ends at a random time, which can be before its response.
local function compete(run, node, name)
  local leader <const> = run.c:leader() or node
  local first <const> = call(run, leader, "LeaseGrant", { TTL = LEASE_S })
  local second <const> = call(run, leader, "LeaseGrant", { TTL = LEASE_S })
  if not first or not second then return end
  table.insert(run.tasks, kv.spawn(campaign, run, node, name, first))
  run.c.world:sleep(math.random(1500))
  call(run, leader, "LeaseRevoke", { ID = first.ID })
  campaign(run, leader, name, second)
end

local function contend(run, node)
  table.insert(run.tasks, kv.spawn(compete, run, node, "lock" .. #run.tasks))
  run.c.world:sleep(math.random(600))
end

-- Adds watches to one stream, and cancels each when the next one is created.
local function watch(run, node)
  local stream <close>, finished <const> = run.transport.watch(node, {}), {}
  local is_open = true
  while is_open and not run.is_over do
    local id <const> = #finished + 1
    finished[id] = run.revisions:finished_at(node)
    stream:send { create_request = { key = KEYS.key, range_end = KEYS.range_end, watch_id = id } }
    stream:send { cancel_request = { watch_id = id - 1 } }
    run.c.world:sleep(math.random(200, 800))
    local responses
    responses, is_open = stream:read()
    for _, response in ipairs(responses) do
      run.revisions:watched(finished[response.watch_id], response)
      run.judge:saw("watch ahead of its node", response.header.revision > node:status().last_applied)
    end
  end
end

-- ---- faults ----

-- The follower still gets heartbeats.
local function withhold_entries(run, leader)
  local c <const>, follower <const> = run.c, run.c:others(leader)[1]
  c.world.inner:silence(leader.number, follower.number, "entries", ANY_BYTES)
  c.world:sleep(math.random(2000, 5000))
  c.world.inner:heal()
end

-- The leader learns of its successor, and a while later of the commit of its own last writes.
local function depose(run, leader)
  local c <const>, others <const> = run.c, run.c:others(leader)
  for _, other in ipairs(others) do c.net:hold { from = other, to = leader, type = "append_reply" } end
  for _, act in ipairs { grant_at_leader, put } do table.insert(run.tasks, kv.spawn(act, run, leader)) end
  local until_ms <const> = kv.now() + REQUEST_MS
  repeat
    c.world:sleep(1)
    local id <const> = leader:status().leader_hint.leader_id
  until id ~= leader.id and id ~= "" or kv.now() > until_ms
  for _, other in ipairs(others) do c.net:hold { from = other, to = leader } end
  c.world:sleep(math.random(100, 400))
  c.net:heal()
end

local function slow_down(run, leader)
  local follower <const> = run.c:others(leader)[1]
  run.c.world.inner:sync_latency(follower.number, math.random(100, 300))
  run.c.world:sleep(math.random(3000, 5000))
  run.c.world.inner:sync_latency(follower.number, 0)
end

local FAULTS <const> = { withhold_entries, depose, slow_down }

local OPTIONS <const> = { worlds = { "sim" }, sim = draw_config, timeout = "2m" }

kv.scenario("a revision belongs to its response, also at a node that has relayed later ones", OPTIONS, function(c)
  local judge <const> = rules.new(c)
  local run <const> = {
    c = c, judge = judge, revisions = revisions.new(judge), writes = 0, tasks = {},
    transport = grpc.new(channels.new(c.world, judge, 1 << 20)),
  }
  c:wait_ready()
  local clients <const> = {}
  for _, node in ipairs(c:nodes()) do
    for _, act in ipairs { write, contend, watch } do
      clients[#clients + 1] = kv.spawn(function()
        while not run.is_over do act(run, node) end
      end)
    end
  end
  for round = 1, #FAULTS do
    c.world:sleep(math.random(1000, 3000))
    FAULTS[1 + (kv.seed() + round) % #FAULTS](run, c:wait_leader())
  end
  c.world:sleep(1000)
  run.is_over = true
  for _, task in ipairs(clients) do task:join() end
  for _, task in ipairs(run.tasks) do task:join() end
  local listing <const>, op <const> = call(run, c:wait_leader(), "Range", KEYS)
  judge:require(listing, "liveness", op, "a call fails without a fault: %s", op.response)
  run.revisions:finish(listing.kvs)
  for _, case in ipairs(CASES) do kv.sometimes(case, function() return c.counts[case] end) end
end)
