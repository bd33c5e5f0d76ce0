--- Compares three durable nodes of kvserver and of etcd in what programs do with them (see go_client.go). Each round
-- runs all workloads on a new cluster.
local go_client = require "scenarios.bench.go_client"
local peers = require "scenarios.bench.peers"
local results = require "scenarios.bench.results"
local task = require "kvserver.task"

local SETTLE_MS <const> = 1000
local LEAD_MIN <const>, MEAN_LEAD_MIN <const> = 1.3, 3

local WORKLOADS <const> = {
  { "watch_at_leader", "ms", "from a Put to its event at the leader" },
  { "watch_at_follower", "ms", "from a Put to its event at a follower" },
  { "watch_1000", "ms", "from a Put to the last of 1,000 watchers" },
  { "lock_handover", "/s", "handovers of a lock among three programs" },
  { "put_1", "/s", "Put, one caller" },
  { "put_256", "/s", "Put, 256 callers" },
  { "put_256_at_leader", "/s", "Put, 256 callers at the leader" },
  { "put_256_at_follower", "/s", "Put, 256 callers at a follower" },
  { "put_2000", "/s", "Put, 2,000 callers" },
  { "get_1", "/s", "Get, one caller" },
  { "get_256", "/s", "Get, 256 callers" },
  { "update_64", "/s", "compare and put 2 kB, 64 callers" },
  { "keepalive_16", "/s", "lease renewals, 16 callers" },
  { "pages_50000", "ms", "listing 50,000 keys in pages of 500" },
  { "put_100kB", "/s", "Put of 100 kB, 16 callers" },
}

local function runner(start)
  local names <const> = {}
  for i, workload in ipairs(WORKLOADS) do names[i] = workload[1] end
  return function(seconds, build)
    peers.sync()
    local server <close> = start { build = build, durable = true }
    task.sleep(SETTLE_MS)
    local got <const> = go_client.run(server, seconds, names)
    server:check()
    return got
  end
end

local function workloads(b)
  go_client.build()
  local got <const> = b:rounds {
    { "etcd", needs = { "etcd" }, run = runner(peers.etcd) },
    { "own", per_build = true, run = runner(peers.kvserver) },
  }
  local rows <const> = {}
  for i, workload in ipairs(WORKLOADS) do
    local name <const>, unit <const>, figure <const> = table.unpack(workload)
    rows[i] = b:row {
      figure, unit, got.own[name], "etcd", got.etcd[name],
      cpu_us = got.own[name .. "_cpu_us"], peer_cpu_us = got.etcd[name .. "_cpu_us"],
      at_least = unit == "/s" and LEAD_MIN or nil, at_most = unit == "ms" and 1 / LEAD_MIN or nil,
    }
  end
  b:row { ("geometric mean of these %d leads"):format(#rows), "x", { results.mean_lead(rows) },
    at_least = MEAN_LEAD_MIN }
end

return { { "workloads", workloads } }
