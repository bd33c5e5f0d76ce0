--- Compares the writes of three durable nodes with etcd, Consul, Redis, nginx, and programs that only append to a file.
--
--   put      the native PUT over 64 connections
--   grpc     Put and Range of etcd's API with h2load, which repeats one key and costs less CPU than a real client
--   latency  the native PUT over one connection, beside three programs that each append a value and call fdatasync
local fill = require "spec.bench.fill"
local h2load = require "spec.bench.h2load"
local peers = require "spec.bench.peers"
local process = require "kvserver.process"
local results = require "spec.bench.results"
local wrk = require "spec.bench.wrk"

local CONNECTIONS <const> = 64
local SETS_PER_SECOND <const> = 40000 -- redis-benchmark takes a number of requests instead of a duration

-- Returns a function that returns the nodes of a build.
local function nodes_of(b)
  return function(build) return b:keep(build, peers.kvserver, { build = build, durable = true }) end
end

local function redis_sets(redis, seconds)
  local output <const> = peers.execute("redis-benchmark", "-h", redis.host, "-c", tostring(CONNECTIONS), "-n",
    tostring(SETS_PER_SECOND * seconds), "-r", tostring(wrk.KEYS), "--csv", "SET", "key-__rand_int__", fill.value(0))
  redis:check()
  return { rate = assert(tonumber(output:match '\n"SET[^"]*","([%d.]+)"'), output) }
end

local function put(b)
  local function kept(name) return function() return b:keep(name, peers[name]) end end
  local got <const> = b:rounds {
    warm_up = true,
    { "json", needs = { "etcd" }, run = wrk.runner(kept "etcd", { method = "ETCD_PUT" }) },
    { "own", per_build = true, run = wrk.runner(nodes_of(b), { method = "PUT" }) },
    { "nginx", needs = { "nginx" }, detail = true, run = wrk.runner(kept "nginx", { method = "PUT" }) },
    { "consul", needs = { "consul" }, detail = true, run = wrk.runner(kept "consul", { method = "CONSUL_PUT" }) },
    { "redis", needs = { "redis-server", "redis-benchmark" }, run = function(s)
      return redis_sets(kept "redis"(), s)
    end },
  }
  local figure <const> = "PUT, three durable nodes, 64 connections"
  b:row { figure, "/s", got.own.rate, "etcd, JSON gateway", got.json.rate, at_least = 8,
    cpu_us = got.own.cpu_us, peer_cpu_us = got.json.cpu_us, group = "Throughput" }
  b:row { figure, "/s", got.own.rate, "Consul", got.consul.rate, detail = true }
  b:row { figure, "/s", got.own.rate, "one Redis", got.redis.rate, group = "Throughput" }
  b:row { "p99 of a " .. figure, "ms", got.own.p99_ms, "etcd, JSON gateway", got.json.p99_ms, group = "Latency" }
  b:row { "CPU of the three nodes per PUT", "us", got.own.cpu_us, "nginx", got.nginx.cpu_us, at_most = 3,
    detail = true }
end

local function grpc(b)
  local many <const>, few <const> = { connections = CONNECTIONS, streams = 1 }, { connections = 4, streams = 64 }
  for _, case in ipairs {
    { "gRPC Put, three durable nodes, 64 connections", h2load.puts, many, 5 },
    { "gRPC Put, 4 connections of 64 streams", h2load.puts, few, 5 },
    { "gRPC Range, linearizable, 64 connections", h2load.ranges, many, 8 },
    { "gRPC Range, linearizable, 4 connections of 64 streams", h2load.ranges, few, 8 },
  } do
    local figure <const>, measure <const>, load <const>, goal <const> = table.unpack(case)
    local got <const> = b:rounds {
      warm_up = true,
      { "own", needs = { "h2load" }, run = function(seconds, build)
        return measure(nodes_of(b)(build), load, seconds)
      end },
      { "etcd", needs = { "etcd", "h2load" }, run = function(seconds)
        return measure(b:keep("etcd", peers.etcd), load, seconds)
      end },
    }
    b:row { figure, "/s", got.own.rate, "etcd", got.etcd.rate, at_least = goal }
    if measure == h2load.ranges and load == many then
      b:row { "the rate of these calls at which h2load needs a whole core", "/s", got.own.client_limit, "etcd",
        got.etcd.rate }
    end
  end
end

-- Runs three instances of appender.lua at the same time, and returns the median of their medians.
local function append(directory, seconds)
  local children <const>, medians <const> = {}, {}
  for i = 1, 3 do
    children[i] = process.spawn { args = {
      process.self(), "spec/bench/appender.lua", directory .. "/append-" .. i, tostring(fill.VALUE_BYTES),
      tostring(seconds),
    } }
  end
  for _, child in ipairs(children) do child:wait_line "ready\n" end
  for _, child in ipairs(children) do child:kill "sigusr1" end
  for i, child in ipairs(children) do medians[i] = child:wait_line("p50_us=(%d+)\n", (seconds + 60) * 1000) / 1000 end
  return { p50_ms = results.median(medians) }
end

local function latency(b)
  local got <const> = b:rounds {
    warm_up = true,
    { "own", per_build = true, run = wrk.runner(nodes_of(b), { method = "PUT", connections = 1 }) },
    { "bare", run = function(seconds, build) return append(nodes_of(b)(build).directory, seconds) end },
  }
  b:row { "PUT, one connection, median", "ms", got.own.p50_ms, "three appenders with fdatasync", got.bare.p50_ms,
    at_most = 1.3, group = "Latency" }
end

return { { "put", put }, { "grpc", grpc }, { "latency", latency } }
