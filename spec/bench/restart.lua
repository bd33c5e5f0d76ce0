--- Compares the restart after kill -9, and the peak memory, of one node and of Redis, with 1,000,000 and with
-- 10,000,000 keys. Each server is filled once. Only one of them runs at a time.
local files = require "kvserver.base.files"
local fill = require "spec.bench.fill"
local peers = require "spec.bench.peers"
local results = require "spec.bench.results"
local usage = require "spec.bench.usage"

local VALUE_BYTES <const> = 100

-- Returns a function for the field `run` of a contestant. Its first call starts and fills the server.
local function restarts(b, count, open)
  return function(_, build)
    local server <const> = b:keep(("%p %d %s"):format(open, count, build.name), open, build)
    if not server.filled then
      b.log(("    writing %s keys to %s"):format(results.number(count), server.name))
      server:fill(count, VALUE_BYTES)
      b.log "    waiting for the disk"
      server:settle()
      fill.check(server, count, VALUE_BYTES)
      server.filled = { peak_mb = select(2, usage.memory_mb(server:pids()[1])), snapshots = server:snapshots() }
      server.filled.disk_bytes = files.tree_bytes(server.directory) / count
      server:kill()
    end
    local seconds <const> = server:timed_start(count, VALUE_BYTES)
    local now_mb <const>, restarted_mb <const> = usage.memory_mb(server:pids()[1])
    local snapshots <const> = server:snapshots()
    server:kill()
    assert(snapshots == server.filled.snapshots, server.name .. " has taken a snapshot, which makes a restart easier")
    return {
      seconds = seconds, filled_mb = server.filled.peak_mb, restarted_mb = restarted_mb,
      disk_bytes = server.filled.disk_bytes, memory_bytes = now_mb * 1e6 / count,
    }
  end
end

local function node(build, options)
  return peers.kvserver { build = build, size = 1, durable = true, options = options }
end

local function recovery(b)
  local few <const> = b:keys(1000000)
  local many <const> = 10 * few
  local got <const> = b:rounds {
    { "redis_few", needs = { "redis-server" }, run = restarts(b, few, peers.redis) },
    { "few", per_build = true, run = restarts(b, few, node) },
    { "many", per_build = true, run = restarts(b, many, node) },
    { "redis", needs = { "redis-server" }, run = restarts(b, many, peers.redis) },
  }
  local figure <const> = "restart after kill -9, %s keys of 16 + 100 bytes"
  local large <const> = figure:format(results.number(many))
  b:row { figure:format(results.number(few)), "s", got.few.seconds, "Redis", got.redis_few.seconds,
    group = "Failover" }
  b:row { large, "s", got.many.seconds, "Redis", got.redis.seconds, at_most = 1, group = "Failover" }
  b:row { large, "s", got.many.seconds, "a tenth of the keys", got.few.seconds, at_most = 11, detail = true }
  local own <const>, redis <const> = b.is_summary and got.few or got.many, b.is_summary and got.redis_few or got.redis
  local peak <const> = ("peak memory with %s keys, "):format(results.number(b.is_summary and few or many))
  b:row { peak .. "before a restart", "MB", own.filled_mb, "Redis", redis.filled_mb,
    at_most = 0.85, group = "Footprint", is_headline = true }
  b:row { peak .. "after a restart", "MB", own.restarted_mb, "Redis", redis.restarted_mb,
    at_most = 0.85, detail = true }
  b:row { "memory per key, after a restart", "bytes", own.memory_bytes, "Redis", redis.memory_bytes,
    group = "Footprint" }
  b:row { "disk per key", "bytes", own.disk_bytes, "Redis", redis.disk_bytes, group = "Footprint" }
end

local function replay(b)
  local count <const> = b:keys(800000) -- about 100 MB
  local function without_snapshots(build) return node(build, { "--snapshot-threshold", "0" }) end
  local got <const> = b:rounds { { "own", per_build = true, run = restarts(b, count, without_snapshots) } }
  b:row { ("restart with %s keys in the log, and no snapshot"):format(results.number(count)), "s", got.own.seconds,
    at_most = 1 }
end

return { { "recovery", recovery }, { "replay", replay } }
