--- Compares one node with nginx. Also measures how much a snapshot delays requests, and the cost of `reverse`.
local fill = require "spec.bench.fill"
local peers = require "spec.bench.peers"
local results = require "spec.bench.results"
local usage = require "spec.bench.usage"
local uv = require "luv"
local wrk = require "spec.bench.wrk"

local function throughput(b)
  local keys <const> = b:keys(100000)
  local function node(build) return b:keep(build, peers.kvserver, { size = 1, build = build }) end
  for _, build in ipairs(b.builds) do node(build):fill(keys) end
  local function nginx() return b:keep("nginx", peers.nginx) end
  for _, method in ipairs(b.is_summary and { "GET" } or { "GET", "PUT" }) do
    local options <const> = { method = method, keys = keys }
    local got <const> = b:rounds {
      warm_up = true,
      { "own", per_build = true, run = wrk.runner(node, options) },
      { "nginx", needs = { "nginx" }, run = wrk.runner(nginx, options) },
    }
    b:row { method .. ", one node in memory", "/s", got.own.rate, "nginx", got.nginx.rate, at_least = 0.7,
      cpu_us = got.own.cpu_us, peer_cpu_us = got.nginx.cpu_us, group = "Throughput" }
  end
end

local function snapshot(b)
  local keys <const> = b:keys(1000000)
  local node <close> = peers.kvserver { size = 1, durable = true, options = { "--snapshot-threshold", "0" } }
  local admin <close> = node.cluster:client("n1", { timeout_ms = 60000 })
  node:fill(keys)
  node:settle()
  local got <const> = b:rounds { warm_up = true, { "own", run = function(seconds)
    local options <const> = { method = "PUT", connections = 4, keys = keys, seconds = seconds }
    local quiet <const>, before <const> = wrk.run(node, options), node:snapshots()
    function options.during()
      assert(admin:http("POST", "/snapshot").status < 300, "the node has refused to take a snapshot")
      node:await("take a snapshot", function() return node:snapshots() ~= before end)
    end
    local busy <const> = wrk.run(node, options)
    node:settle()
    local bytes <const> = admin:http("GET", "/metrics").body:match "\nkvserver_snapshot_bytes (%d+)"
    return { added_ms = busy.max_ms - quiet.max_ms, speed = bytes / 1e6 / busy.seconds }
  end } }.own
  b:row { ("snapshot of %s keys, under load"):format(results.number(keys)), "MB/s", got.speed, at_least = 200 }
  b:row { "slowest PUT: increase during this snapshot", "ms", got.added_ms, at_most = 10 }
end

local function listing(b)
  local keys <const> = b:keys(1000000)
  local node <close> = peers.kvserver { size = 1 }
  node:fill(keys)
  local function lister(target)
    return function(seconds)
      local connection <close>, count = fill.connect(node.url), 0
      local cpu_s <const>, end_ns <const> = usage.cpu_s(node:pids()), uv.hrtime() + seconds * 1e9
      repeat
        assert(assert(connection:request { method = "GET", target = target }).status == 200, "a listing has failed")
        count = count + 1
      until uv.hrtime() >= end_ns
      return { cpu_us = (usage.cpu_s(node:pids()) - cpu_s) * 1e6 / count }
    end
  end
  local got <const> = b:rounds {
    { "newest", run = lister "/kv?limit=10&reverse=true" }, { "oldest", run = lister "/kv?limit=10" },
  }
  b:row { ("CPU time to list the newest ten of %s keys"):format(results.number(keys)), "µs", got.newest.cpu_us,
    "the oldest ten", got.oldest.cpu_us, at_most = 2 }
end

return { { "throughput", throughput }, { "snapshot", snapshot }, { "listing", listing } }
