--- Measures PUT through Consul's API on three durable nodes, and compares it with:
--
--   * three Consul servers on the same disk, if the program `consul` is on PATH
--   * the native route of the same nodes
--   * the same route while 5,000 blocking reads wait for other keys
--
-- Each write changes its key; see load.lua. BENCH_SECONDS in the environment sets another duration of a round.

local goals = require "scenarios.bench.goals"
local peers = require "scenarios.bench.peers"
local process = require "kvserver.process"
local task = require "kvserver.task"
local usage = require "scenarios.bench.usage"
local uv = require "luv"
local wrk = require "scenarios.bench.wrk"

local ROUNDS <const> = 5
local ROUND_SECONDS <const> = math.tointeger(os.getenv "BENCH_SECONDS" or 5)
  or error("BENCH_SECONDS: expected a whole number of seconds", 0)
local CONNECTIONS <const> = 64
local KEYS <const> = 10000
local READS <const> = 5000
local AT_ONCE <const> = 200 -- number of connections that are opened at the same time
local TIMEOUT_MS <const> = 30000

local disk <const> = peers.disk()
local has_consul <const> = process.run { args = { "sh", "-c", "command -v consul" } }.code == 0

local function load(url, method)
  return wrk.run(url, { method = method, connections = CONNECTIONS, seconds = ROUND_SECONDS, keys = KEYS })
end

-- Measures one round at kvserver. The results also have `cpu_us`, the CPU time of all nodes per PUT.
local function own_round(nodes, method)
  local before <const> = usage.of(nodes:pids(), disk)
  local results <const> = load(nodes.url, method)
  results.cpu_us = usage.since(before).cpu_s * 1e6 / results.requests
  return results
end

local function await_watchers(nodes, count)
  assert(task.wait_until(function() return (nodes.cluster:status(nodes.leader) or {}).watchers == count end,
    TIMEOUT_MS), ("expected %d waiting reads at the leader"):format(count))
end

-- Starts the blocking reads at the leader; half of them wait for a key, and half for a prefix. Returns a `<close>`
-- value. Its field `ended` is the number of reads that have got a response.
local function start_reads(nodes)
  local host <const>, port <const> = nodes.url:match "//(.*):(%d+)$"
  local index <const> = nodes.cluster:status(nodes.leader).last_applied
  local reads <const> = { ended = 0 }
  for number = 1, READS do
    local socket <const> = uv.new_tcp()
    reads[number] = socket
    socket:connect(host, math.tointeger(port), function(why)
      assert(not why, why)
      socket:write(("GET /v1/kv/other-%d/?index=%d&wait=10m%s HTTP/1.1\r\nHost: localhost\r\n\r\n"):format(number,
        index, number % 2 == 0 and "&recurse" or ""))
      socket:read_start(function()
        socket:read_stop()
        reads.ended = reads.ended + 1
      end)
    end)
    if number % AT_ONCE == 0 then await_watchers(nodes, number) end
  end
  return setmetatable(reads, { __close = function()
    for _, socket in ipairs(reads) do socket:close() end
  end })
end

local function puts()
  local theirs <const>, native <const>, own <const>, waiting <const>, ended = {}, {}, {}, {}, 0
  local nodes <close> = peers.durable(disk, 3)
  load(nodes.url, "PUT") -- warm-up: the first run is slower
  for round = 1, ROUNDS do
    if has_consul then
      local consul <close> = peers.consul(disk)
      theirs[round] = load(consul.url, "CONSUL_PUT")
    end
    native[round] = own_round(nodes, "PUT")
    own[round] = own_round(nodes, "CONSUL_PUT")
    do
      local reads <close> = start_reads(nodes)
      waiting[round] = own_round(nodes, "CONSUL_PUT")
      ended = ended + reads.ended
    end
    await_watchers(nodes, 0)
  end
  if has_consul then wrk.show("PUT /v1/kv, three Consul servers", theirs) end
  for _, row in ipairs {
    { "PUT /kv", native }, { "PUT /v1/kv", own }, { ("PUT /v1/kv, with %d blocking reads"):format(READS), waiting },
  } do
    wrk.show(row[1], row[2])
    goals.note("  CPU per PUT, three nodes", ("%.1f us"):format(wrk.median(row[2], "cpu_us")))
  end
  if has_consul then
    goals.at_least("PUT /v1/kv rate, relative to Consul", wrk.ratio(own, theirs, "rate"), 5, "%.2fx")
  else
    goals.note("PUT /v1/kv rate, relative to Consul", "skipped: consul is not on PATH")
  end
  goals.at_least("PUT /v1/kv rate, relative to PUT /kv", wrk.ratio(own, native, "rate"), 0.9, "%.2fx")
  goals.note("CPU per PUT, /v1/kv relative to /kv", ("%.2fx"):format(wrk.ratio(own, native, "cpu_us")))
  goals.at_least("PUT /v1/kv rate, with/without blocking reads", wrk.ratio(waiting, own, "rate"), 0.8, "%.2fx")
  goals.note("CPU per PUT, with/without blocking reads", ("%.2fx"):format(wrk.ratio(waiting, own, "cpu_us")))
  goals.at_most("blocking reads that ended without a change", ended, 0, "%d")
end

print(("consul: three nodes on %s, %d keys"):format(disk, KEYS))
goals.run_parts { { "puts", puts } }
