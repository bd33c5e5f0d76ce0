--- Measures how a follower catches up after it was down while 1,000,000 keys were written. The follower gets a snapshot
-- while clients continue to write. The benchmark measures the latency of the clients, the memory of the nodes, and the
-- growth of the data directory during 1,000,000 overwrites of one key.

local client = require "kvserver.client"
local fill = require "scenarios.bench.fill"
local goals = require "scenarios.bench.goals"
local peers = require "scenarios.bench.peers"
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"
local wrk = require "scenarios.bench.wrk"

local ALL_KEYS <const> = 1000000
local CONNECTIONS <const> = 8
local LOAD_SECONDS <const> = 10
local CATCH_UP_MS <const> = 120000
local MB <const> = 1 << 20

local function slowest_put_ms(url, during)
  local options <const> = { method = "PUT", connections = CONNECTIONS, seconds = LOAD_SECONDS, keys = ALL_KEYS }
  return wrk.run(url, options, during).max_us / 1000
end

local function directory_bytes(path)
  return math.tointeger(tonumber(process.run({ args = { "du", "-sb", path } }).stdout:match("%d+")))
end

-- Waits until the node `id` reaches the index that the leader had applied when this function was called.
local function wait_caught_up(nodes, id)
  local applied <const> = nodes.cluster:status(nodes.leader).last_applied
  assert(task.wait_until(function()
    local status = nodes.cluster:status(id)
    return status and status.last_applied >= applied
  end, CATCH_UP_MS), "the follower did not catch up in time")
end

local function wait_same_state(nodes)
  local function is_same()
    local first
    for _, id in ipairs(nodes.cluster.ids) do
      local status = nodes.cluster:status(id)
      local state = status and status.last_applied .. " " .. status.state_digest
      if not state or first and state ~= first then return false end
      first = state
    end
    return true
  end
  assert(task.wait_until(is_same, CATCH_UP_MS), "the nodes did not reach the same state")
end

local nodes <close> = peers.durable(peers.disk(), 3, { "--snapshot-threshold", "500" })
local away <const> = nodes.leader == "n1" and "n2" or "n1"
print(("catchup: %s is down while %d keys are written"):format(away, ALL_KEYS))
nodes.cluster:kill(away)
fill.run(nodes.cluster.addresses[nodes.leader], ALL_KEYS)
slowest_put_ms(nodes.url) -- this warm-up run is ignored, because the first overwrite of each key is slower
local before_ms <const> = slowest_put_ms(nodes.url)
local leader_rss <const> = peers.rss_bytes(nodes.cluster.processes[nodes.leader].pid)
local seconds
local during_ms <const> = slowest_put_ms(nodes.url, function()
  local start_ns <const> = uv.hrtime()
  nodes.cluster:restart(away)
  wait_caught_up(nodes, away)
  seconds = (uv.hrtime() - start_ns) / 1e9
end)
goals.note("time until the follower has caught up", ("%.1f s"):format(seconds))
goals.note("slowest PUT: before and during the catch-up", ("%.1f %.1f ms"):format(before_ms, during_ms))
goals.at_most("slowest PUT: increase during the catch-up", during_ms - before_ms, 100, "%.1f ms")
wait_same_state(nodes)
assert(nodes.cluster:status(away).snapshot_index > 0, "the follower caught up without a snapshot")
local _, leader_high <const> = peers.rss_bytes(nodes.cluster.processes[nodes.leader].pid)
local _, follower_high <const> = peers.rss_bytes(nodes.cluster.processes[away].pid)
goals.note("leader's memory: before the catch-up, and peak",
  ("%.0f %.0f MB"):format(leader_rss / MB, leader_high / MB))
goals.note("follower's memory: peak", ("%.0f MB"):format(follower_high / MB))
goals.at_most("peak memory of the follower, relative to the leader", follower_high / leader_high, 2, "%.2fx")

local one <close> = client.connect(nodes.cluster.addresses[nodes.leader])
local before <const> = directory_bytes(nodes.directory .. "/" .. nodes.leader)
local last <const> = nodes.cluster:status(nodes.leader).last_index
while nodes.cluster:status(nodes.leader).last_index < last + ALL_KEYS do
  wrk.run(nodes.url, { method = "PUT", connections = 64, seconds = LOAD_SECONDS, keys = 1 })
end
assert(one:status().role == "leader", "the leader changed during the measurement")
local after <const> = directory_bytes(nodes.directory .. "/" .. nodes.leader)
goals.note("data directory before and after 1,000,000 overwrites", ("%.0f %.0f MB"):format(before / MB, after / MB))
goals.at_most("growth of the data directory", (after - before) / MB, 512, "%.0f MB")
os.exit(goals.all_met())
