--- Compares three durable nodes of kvserver and of etcd in what programs do with them (see go_client.go). Each round
-- runs all workloads on a new cluster.
local go_client = require "spec.bench.go_client"
local peers = require "spec.bench.peers"
local results = require "spec.bench.results"
local task = require "kvserver.task"
local usage = require "spec.bench.usage"

local SETTLE_MS <const> = 1000
local CLOUD_SYNC_MS <const>, LEAST_MIB <const> = 4, 48
local LEAD_MIN <const>, MEAN_LEAD_MIN <const> = 1.3, 3
local GROUP_OF_UNIT <const> = { ["/s"] = "Throughput", ms = "Latency" }

local WORKLOADS <const> = {
  { "watch_at_leader", "ms", "from a Put to its event at the leader" },
  { "watch_at_follower", "ms", "from a Put to its event at a follower", waits_for_syncs = true, is_headline = true },
  { "watch_1000", "ms", "from a Put to the last of 1,000 watchers" },
  { "lock_handover", "/s", "handovers of a lock among three programs" },
  { "put_1", "/s", "Put, one caller", waits_for_syncs = true },
  { "put_256", "/s", "Put, 256 callers", waits_for_syncs = true, is_headline = true },
  { "put_256_at_leader", "/s", "Put, 256 callers at the leader" },
  { "put_256_at_follower", "/s", "Put, 256 callers at a follower" },
  { "put_2000", "/s", "Put, 2,000 callers" },
  { "get_1", "/s", "Get, one caller" },
  { "get_256", "/s", "Get, 256 callers" },
  { "update_64", "/s", "compare and put 2 kB, 64 callers", waits_for_syncs = true },
  { "keepalive_16", "/s", "lease renewals, 16 callers", waits_for_syncs = true, is_cloud_headline = true },
  { "pages_50000", "ms", "listing 50,000 keys in pages of 500" },
  { "put_100kB", "/s", "Put of 100 kB, 16 callers" },
}

-- Returns the contestants for some workloads. `spec` has further fields for peers.kvserver and peers.etcd.
local function contestants(chosen, spec)
  local names <const> = {}
  for i, workload in ipairs(chosen) do names[i] = workload[1] end
  local function runner(start)
    return function(seconds, build)
      peers.sync()
      local server <close> = start { build = build, durable = true, sync_ms = spec.sync_ms, options = spec.options }
      task.sleep(SETTLE_MS)
      local got <const> = go_client.run(server, seconds, names)
      server:check()
      got.peak_mb = 0
      for _, pid in ipairs(server:pids()) do got.peak_mb = math.max(got.peak_mb, (select(2, usage.memory_mb(pid)))) end
      return got
    end
  end
  go_client.build()
  return {
    { "etcd", needs = { "etcd", spec.sync_ms and "strace" }, run = runner(peers.etcd) },
    { "own", needs = { spec.sync_ms and "strace" }, per_build = true, run = runner(peers.kvserver) },
  }
end

local function workloads(b)
  local got <const> = b:rounds(contestants(WORKLOADS, {}))
  local rows <const> = {}
  for i, workload in ipairs(WORKLOADS) do
    local name <const>, unit <const>, figure <const> = table.unpack(workload)
    rows[i] = b:row {
      figure, unit, got.own[name], "etcd", got.etcd[name],
      group = GROUP_OF_UNIT[unit], is_headline = workload.is_headline,
      cpu_us = got.own[name .. "_cpu_us"], peer_cpu_us = got.etcd[name .. "_cpu_us"],
      at_least = unit == "/s" and LEAD_MIN or nil, at_most = unit == "ms" and 1 / LEAD_MIN or nil,
    }
  end
  b:row { ("geometric mean of %d workloads with etcd's Go client"):format(#rows), "x", { results.mean_factor(rows) },
    at_least = MEAN_LEAD_MIN }
end

local function cloud_disk(b)
  local chosen <const> = {}
  for _, workload in ipairs(WORKLOADS) do chosen[#chosen + 1] = workload.waits_for_syncs and workload or nil end
  local got <const> = b:rounds(contestants(chosen, { sync_ms = CLOUD_SYNC_MS }))
  for _, workload in ipairs(chosen) do
    local name <const>, unit <const>, figure <const> = table.unpack(workload)
    b:row { ("%d ms more per sync: %s"):format(CLOUD_SYNC_MS, figure), unit, got.own[name], "etcd", got.etcd[name],
      group = GROUP_OF_UNIT[unit], is_headline = workload.is_cloud_headline }
  end
end

-- The client chooses the rate of these renewals, so the figure is their cost.
local function ordinary_renewals(b)
  local got <const> = b:rounds(contestants({ { "ordinary_renewals" } }, {}))
  b:row { "CPU time per lease renewal, while 10,000 leases of 10 s are kept alive", "us",
    got.own.ordinary_renewals_cpu_us, "etcd", got.etcd.ordinary_renewals_cpu_us, group = "Throughput",
    is_headline = true }
end

local function kept_leases(b)
  local got <const> = b:rounds(contestants({ { "beside_leases" } }, {}))
  b:row { "p99 of a Put, while 100 streams keep 10,000 leases alive", "ms", got.own.beside_leases, "etcd",
    got.etcd.beside_leases, group = "Latency" }
end

local function least_memory(b)
  local options <const> = { "--max-memory-bytes", LEAST_MIB .. "MiB" }
  local got <const> = b:rounds(contestants({ { "put_256" } }, { options = options }))
  b:row { ("with the least memory, %d MiB: Put, 256 callers"):format(LEAST_MIB), "/s", got.own.put_256,
    "etcd, unlimited", got.etcd.put_256, group = "Throughput" }
  b:row { ("peak memory of a node limited to %d MiB: Put, 256 callers"):format(LEAST_MIB), "MB", got.own.peak_mb,
    "etcd, unlimited", got.etcd.peak_mb, group = "Footprint" }
end

return {
  { "calls", workloads }, { "cloud_disk", cloud_disk }, { "ordinary_renewals", ordinary_renewals },
  { "kept_leases", kept_leases }, { "least_memory", least_memory },
}
