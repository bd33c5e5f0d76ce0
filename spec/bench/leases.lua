--- Lets 100,000 keys expire in the same second. Measures how late they are deleted, and how much their expiry slows
-- down writes. Then deletes 1,000,000 keys by prefix, which must not cause an election.
local fill = require "spec.bench.fill"
local peers = require "spec.bench.peers"
local results = require "spec.bench.results"
local task = require "kvserver.task"
local wrk = require "spec.bench.wrk"

local FILL_MS_PER_KEY <const> = 0.02
local SPARE_MS <const> = 2500 -- covers the warm-up, and the starts of wrk
local LEAD_MS <const> = 300 -- wrk starts this long before the keys expire

local function expire_together(keys, seconds)
  local nodes <close> = peers.kvserver {}
  local deadline_ms <const> = task.now_ms() + math.ceil(keys * FILL_MS_PER_KEY) + seconds * 1000 + SPARE_MS
  fill.run(nodes.address, keys, { ttl_ms = function() return deadline_ms - task.now_ms() end })
  -- A PUT would end the lease of its key, so the load adds to other keys.
  wrk.run(nodes, { method = "ADD", seconds = 1 })
  local quiet <const> = wrk.run(nodes, { method = "ADD", seconds = seconds })
  assert(task.now_ms() < deadline_ms - LEAD_MS, "the machine is too slow: the keys expired before the measurement")
  task.sleep(deadline_ms - LEAD_MS - task.now_ms())
  local late_ms
  local busy <const> = wrk.run(nodes, { method = "ADD", during = function()
    nodes:await("delete the keys", function() return (nodes.cluster:status(nodes.leader) or {}).leases == 0 end)
    late_ms = task.now_ms() - deadline_ms
  end })
  return { quiet_p99_ms = quiet.p99_ms, p99_ms = busy.p99_ms, late_ms = late_ms }
end

local function expiry(b)
  local keys <const> = b:keys(100000)
  local got <const> = b:rounds { { "own", run = function(seconds) return expire_together(keys, seconds) end } }.own
  b:row { ("p99 of writes while %s keys expire at once"):format(results.number(keys)), "ms", got.p99_ms, "no expiry",
    got.quiet_p99_ms, at_most = 2 }
  b:row { "time from their deadline to the last deletion", "ms", got.late_ms, at_most = 5000 }
end

local function prefix(b)
  local keys <const> = b:keys(1000000)
  local got <const> = b:rounds { { "own", run = function()
    local nodes <close> = peers.kvserver {}
    local client <close> = nodes.cluster:client(nodes.leader)
    nodes:fill(keys)
    local start_ms <const>, deleted = task.now_ms(), 0
    repeat
      local result <const> = assert(client:delete_prefix "key-")
      deleted = deleted + result.deleted
    until not result.more
    local ms <const> = task.now_ms() - start_ms
    assert(deleted == keys, "some keys were not deleted")
    nodes:check()
    return { ms = ms }
  end } }.own
  b:row { ("deletion of %s keys by prefix"):format(results.number(keys)), "ms", got.ms }
end

return { { "expiry", expiry }, { "prefix", prefix } }
