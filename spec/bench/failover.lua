--- Measures the time from the loss of the leader to the next acknowledged write, with each server's default timing.
--
--   crash     kill -9 of the leader of a new durable cluster
--   silence   the same with SIGSTOP, which is like a lost machine: no connection closes
--   takeover  kill -9 of a leader in memory, whose successor takes over 1,000,000 leases
--
-- The Go client is connected before the signal (see go_client.go). kvctl is that of the measured build, with all
-- endpoints, the leader first, and default options. It starts right after the signal, so its start counts.
local fill = require "spec.bench.fill"
local go_client = require "spec.bench.go_client"
local peers = require "spec.bench.peers"
local results = require "spec.bench.results"
local task = require "kvserver.task"
local uv = require "luv"

local LEASE_MS <const> = 3600000
local CRASH_GOAL_MS <const>, TAKEOVER_GOAL_MS <const> = 50, 1000
local SETTLE_MS <const> = 500
local HEARTBEAT_MS_MAX <const> = 100
local READY_MS <const> = 60000

local function with_kvctl(nodes, signal, build)
  local kvctl <const>, endpoints <const> = nodes.directory .. "/kvctl", {}
  assert(uv.fs_stat(kvctl) or uv.fs_symlink(build.program, kvctl))
  for _, id in ipairs(nodes.cluster.ids) do
    table.insert(endpoints, id == nodes.leader and 1 or #endpoints + 1, nodes.addresses[id])
  end
  local command <const> = { kvctl, "--endpoints", table.concat(endpoints, ","), "put", "failover", "v" }
  peers.execute(table.unpack(command))
  local start_ns <const> = uv.hrtime()
  nodes.processes[nodes.leader]:kill(signal)
  peers.execute(table.unpack(command))
  return (uv.hrtime() - start_ns) / 1e6
end

local function with_go(server, signal)
  return go_client.run(server, 0, { signal })[signal]
end

local function compare(b, signal, event, size, goal_ms)
  local function runner(start, measure)
    return function(_, build)
      local server <close> = start { build = build, size = size, durable = true }
      task.sleep(SETTLE_MS + math.random(HEARTBEAT_MS_MAX)) -- the signal comes anywhere between two heartbeats
      server:check()
      return { ms = measure(server, signal, build) }
    end
  end
  go_client.build()
  local got <const> = b:rounds {
    { "etcd", needs = { "etcd" }, run = runner(peers.etcd, with_go) },
    { "go", per_build = true, run = runner(peers.kvserver, with_go) },
    { "kvctl", per_build = true, detail = true, run = runner(peers.kvserver, with_kvctl) },
  }
  local figure <const> = ("from %s of the leader to the next write, %d nodes, "):format(event, size)
  b:row { figure .. "Go client", "ms", got.go.ms, "etcd", got.etcd.ms, group = "Failover",
    is_headline = signal == "sigkill" and size == 3 }
  b:row { figure .. "kvctl", "ms", got.kvctl.ms, at_most = goal_ms, detail = true }
end

local function crash(b)
  for _, size in ipairs { 3, 5 } do compare(b, "sigkill", "kill -9", size, CRASH_GOAL_MS) end
end

local function silence(b)
  for _, size in ipairs(b.is_summary and { 3 } or { 3, 5 }) do compare(b, "sigstop", "SIGSTOP", size) end
end

-- Starts the killed leader again. This must not cause an election.
local function rejoin(nodes)
  local killed <const> = nodes.leader
  nodes.cluster:kill(killed)
  nodes.leader, nodes.term = nodes.cluster:wait_leader()
  nodes.cluster:restart(killed)
  local client <close> = nodes.cluster:client(killed)
  nodes:await("become ready after a restart", function() return client:readyz().ok end, READY_MS)
  nodes:check()
end

local function takeover(b)
  local nodes <close>, leases <const> = peers.kvserver {}, b:keys(1000000)
  fill.run(nodes.address, leases, { ttl_ms = function() return LEASE_MS end })
  nodes:check()
  local got <const> = b:rounds { { "own", run = function(_, build)
    local ms <const> = with_kvctl(nodes, "sigkill", build)
    rejoin(nodes)
    return { ms = ms }
  end } }.own
  b:row { ("from kill -9 of the leader to the next write, with %s leases"):format(results.number(leases)), "ms", got.ms,
    at_most = TAKEOVER_GOAL_MS }
end

return { { "crash", crash }, { "silence", silence }, { "takeover", takeover } }
