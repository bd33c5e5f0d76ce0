--- Compares a cluster of three durable nodes with:
--
--   * a three-node etcd cluster (JSON gateway and gRPC)
--   * one Redis server that syncs every write
--   * programs that only append to a file
--
-- All programs use the same disk. The arguments select parts of the benchmark: puts, latency, restart.

local fill = require "scenarios.bench.fill"
local goals = require "scenarios.bench.goals"
local h2load = require "scenarios.bench.h2load"
local loop = require "kvserver.loop"
local peers = require "scenarios.bench.peers"
local process = require "kvserver.process"
local task = require "kvserver.task"
local usage = require "scenarios.bench.usage"
local uv = require "luv"
local wrk = require "scenarios.bench.wrk"

local ROUNDS <const> = 3
local ROUND_SECONDS <const> = 5
local CONNECTIONS <const> = 64
local KEYS <const> = 10000
local APPENDERS <const> = 3
local ALL_KEYS <const> = 1000000
local LOG_BYTES <const> = 100 << 20
local RESTARTS <const> = 3

local disk <const> = peers.disk()

local function load(url, method, connections)
  return wrk.run(url, { method = method, connections = connections, seconds = ROUND_SECONDS, keys = KEYS })
end

-- ---- PUT, 64 connections ----

-- Measures SETs with redis-benchmark. Returns the results in the format of wrk.run.
local function redis_sets(redis)
  local done = process.run {
    args = {
      "redis-benchmark", "-h", redis.host, "-p", tostring(redis.port), "-t", "set", "-c", tostring(CONNECTIONS), "-n",
      "100000", "-r", tostring(KEYS), "-d", tostring(fill.VALUE_BYTES), "--csv",
    },
    timeout_ms = 120000,
  }
  local any <const>, kept <const> = '"[%d.]+"', '"([%d.]+)"'
  local row <const> = table.concat({ '"SET"', kept, any, any, kept, any, kept, kept }, ",")
  local rate, p50, p99, max = done.stdout:match(row)
  assert(rate, done.stdout .. done.stderr)
  return { rate = tonumber(rate), p50_us = p50 * 1000 // 1, p99_us = p99 * 1000 // 1, max_us = max * 1000 // 1 }
end

-- Measures one round of PUTs to kvserver. Appends the CPU time per PUT to `used.cpu_us`, and the disk bytes per PUT to
-- `used.bytes`.
local function own_round(nodes, used)
  local before <const> = usage.of(nodes:pids(), disk)
  local results <const> = load(nodes.url, "PUT", CONNECTIONS)
  local since <const> = usage.since(before)
  used.cpu_us[#used.cpu_us + 1] = since.cpu_s * 1e6 / results.requests
  used.bytes[#used.bytes + 1] = since.disk_bytes / results.requests
  return results
end

local function puts()
  local own, json, grpc, redis_rounds, used = {}, {}, {}, {}, { cpu_us = {}, bytes = {} }
  local nodes <close> = peers.durable(disk, 3)
  for round = 1, ROUNDS do
    do
      local etcd <close> = peers.etcd(disk)
      json[round] = load(etcd.url, "ETCD_PUT", CONNECTIONS)
      grpc[round] = h2load.puts(etcd.url, { connections = CONNECTIONS, seconds = ROUND_SECONDS })
    end
    do
      local redis <close> = peers.redis(disk)
      redis_rounds[round] = redis_sets(redis)
    end
    own[round] = own_round(nodes, used)
  end
  wrk.show("PUT, three nodes of etcd, JSON gateway", json)
  wrk.show("PUT, three nodes of etcd, gRPC", grpc)
  wrk.show("SET, one Redis, appendfsync always", redis_rounds)
  wrk.show("PUT, three nodes", own)
  local rate <const> = wrk.median(own, "rate")
  goals.at_least("PUT rate, relative to etcd JSON", rate / wrk.median(json, "rate"), 4, "%.2fx")
  goals.note("PUT rate, relative to etcd gRPC", ("%.2fx"):format(rate / wrk.median(grpc, "rate")))
  goals.note("PUT rate, relative to one Redis", ("%.2fx"):format(rate / wrk.median(redis_rounds, "rate")))
  goals.note("PUT p99, relative to etcd gRPC", ("%.2fx"):format(wrk.median(own, "p99_us") / wrk.median(grpc, "p99_us")))
  goals.note("CPU per PUT, three nodes", ("%.0f us"):format(goals.median(used.cpu_us)))
  goals.note("disk bytes per PUT, three nodes", ("%.0f"):format(goals.median(used.bytes)))
end

-- ---- PUT, one connection ----

-- Runs three instances of appender.lua in parallel. Returns the median duration of an append in microseconds.
local function append_p50()
  local children, medians = {}, {}
  for i = 1, APPENDERS do
    children[i] = process.spawn {
      args = {
        process.self(), "scenarios/bench/appender.lua", ("%s/kvserver-append-%d-%d"):format(disk, uv.os_getpid(), i),
        tostring(fill.VALUE_BYTES), tostring(ROUND_SECONDS),
      },
    }
  end
  for i, child in ipairs(children) do
    local done = assert(child:wait((ROUND_SECONDS + 60) * 1000))
    medians[i] = math.tointeger(tonumber(done.stdout:match("p50_us=(%d+)"))) or error(done.stdout .. done.stderr)
  end
  return goals.median(medians)
end

local function latency()
  local own, bare = {}, {}
  local nodes <close> = peers.durable(disk, 3)
  fill.run(nodes.cluster.addresses[nodes.leader], KEYS)
  for round = 1, ROUNDS do
    bare[round] = append_p50()
    own[round] = load(nodes.url, "PUT", 1)
  end
  wrk.show("PUT, three nodes, one connection", own)
  goals.note("append and fdatasync in three programs, p50", ("%d us"):format(goals.median(bare)))
  goals.at_most("PUT p50, relative to append and fdatasync",
    wrk.median(own, "p50_us") / goals.median(bare), 1.6, "%.2fx")
end

-- ---- restarts ----

-- Kills a node with SIGKILL and restarts it, several times. Returns the median startup time in seconds. The startup
-- ends when the node has applied its log and prints its ready message.
local function restart_seconds(nodes)
  local seconds = {}
  for i = 1, RESTARTS do
    nodes.cluster:kill("n1")
    local start_ns <const> = uv.hrtime()
    nodes.cluster:restart("n1")
    seconds[i] = (uv.hrtime() - start_ns) / 1e9
  end
  return goals.median(seconds)
end

local function redis_restart()
  local redis <close> = peers.redis(disk)
  redis:cli("debug", "populate", tostring(ALL_KEYS), "key", tostring(fill.VALUE_BYTES))
  redis:cli("bgrewriteaof")
  loop.sleep(1000)
  assert(task.wait_until(function()
    loop.sleep(200)
    return redis:cli("info", "persistence"):find("aof_rewrite_in_progress:0") and true
  end, 120000))
  local start_ns <const> = uv.hrtime()
  redis:restart()
  assert(redis:cli("dbsize"):find(tostring(ALL_KEYS)), "Redis has lost its keys")
  return (uv.hrtime() - start_ns) / 1e9
end

local function restart()
  do
    local nodes <close> = peers.durable(disk, 1, { "--snapshot-threshold", "0" })
    fill.run(nodes.cluster.addresses.n1, LOG_BYTES // (fill.VALUE_BYTES + 60))
    goals.at_most("restart with a log of 100 MB, no snapshot", restart_seconds(nodes), 1, "%.2f s")
  end
  local nodes <close> = peers.durable(disk, 1, { "--snapshot-threshold", "500" })
  fill.run(nodes.cluster.addresses.n1, ALL_KEYS)
  goals.at_most("restart with 1,000,000 keys", restart_seconds(nodes), 3, "%.2f s")
  goals.note("restart of Redis with 1,000,000 keys", ("%.2f s"):format(redis_restart()))
end

print(("durable: three nodes on %s, %d keys"):format(disk, KEYS))
goals.run_parts { { "puts", puts }, { "latency", latency }, { "restart", restart } }
