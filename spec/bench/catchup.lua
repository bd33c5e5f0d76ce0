--- Measures how a follower catches up after it was down while 1,000,000 keys were written. The follower gets a snapshot
-- while clients continue to write. Also measures the growth of a data directory during 1,000,000 overwrites of one key.
local files = require "kvserver.base.files"
local peers = require "spec.bench.peers"
local results = require "spec.bench.results"
local usage = require "spec.bench.usage"
local wrk = require "spec.bench.wrk"

local function has_same_state(nodes)
  local first
  for _, id in ipairs(nodes.cluster.ids) do
    local status = nodes.cluster:status(id)
    local state = status and status.last_applied .. " " .. status.state_digest
    if not state or first and state ~= first then return false end
    first = state
  end
  return true
end

local function catch_up(keys, seconds)
  local nodes <close> = peers.kvserver { durable = true, options = { "--snapshot-threshold", "500" } }
  local away <const> = nodes.leader == "n1" and "n2" or "n1"
  nodes.cluster:kill(away)
  nodes:fill(keys)
  nodes:settle()
  local options <const> = { method = "PUT", connections = 8, keys = keys, seconds = 1 }
  wrk.run(nodes, options) -- the first overwrite of a key is slower
  options.seconds = seconds
  local quiet <const> = wrk.run(nodes, options)
  function options.during()
    local applied <const> = nodes.cluster:status(nodes.leader).last_applied
    nodes.cluster:spawn(away)
    nodes:await("catch up", function() return ((nodes.cluster:status(away) or {}).last_applied or 0) >= applied end)
  end
  local busy <const> = wrk.run(nodes, options)
  nodes:await("reach the same state on all nodes", function() return has_same_state(nodes) end, 120000)
  assert(nodes.cluster:status(away).snapshot_index > 0, "the follower caught up without a snapshot")
  local function peak_mb(id) return select(2, usage.memory_mb(nodes.processes[id].pid)) end
  return {
    seconds = busy.seconds, added_ms = busy.max_ms - quiet.max_ms, leader_mb = peak_mb(nodes.leader),
    follower_mb = peak_mb(away),
  }
end

local function follower(b)
  local keys <const> = b:keys(1000000)
  local got <const> = b:rounds { { "own", run = function(seconds) return catch_up(keys, seconds) end } }.own
  b:row { ("time until a follower has caught up on %s keys"):format(results.number(keys)), "s", got.seconds }
  b:row { "slowest PUT: increase during this time", "ms", got.added_ms, at_most = 100 }
  b:row { "peak memory of this follower", "MB", got.follower_mb, "the leader", got.leader_mb, at_most = 2 }
end

-- The size of a directory does not depend on the speed of the machine, so there is one round.
local function growth(b)
  local nodes <close> = peers.kvserver { durable = true }
  local directory <const>, writes = nodes.directory .. "/" .. nodes.leader, 0
  local before <const> = files.tree_bytes(directory)
  while writes < b:keys(1000000) do
    writes = writes + wrk.run(nodes, { method = "PUT", seconds = b.seconds, keys = 1 }).requests
  end
  nodes:settle()
  b:row { ("growth of a data directory during %s overwrites of one key"):format(results.number(b:keys(1000000))), "MB",
    { (files.tree_bytes(directory) - before) / 1e6 }, at_most = 512 }
end

return { { "follower", follower }, { "growth", growth } }
