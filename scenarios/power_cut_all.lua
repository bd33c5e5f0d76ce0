-- All nodes lose power at the same moment, several times, while clients write. Every node loses the data that was not
-- synced to disk. Acknowledged writes must survive. The scenario would fail if a node did not sync a file or its
-- folder, or if it acknowledged an entry before it had synced the entry.
--
--     kvserver --script scenarios/power_cut_all.lua [--server etcd]    # a description needs `power_cuts = true`
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local WRITES <const> = 30

local function cut_power(c, restarted)
  for _, node in ipairs(c:nodes()) do node:kill { lose_unsynced = true } end
  for _, node in ipairs(restarted) do
    node.disk:restore()
    node:start()
  end
end

kv.scenario("acknowledged writes survive a power cut of all nodes", {
  nodes = 3, timeout = "30m", at_once = true, needs = { "lose_unsynced", "disk.slow" },
}, function(c)
  if c:can "kvserver" then kv.always("raft safety", check.raft(c)) end
  local acknowledged, last_writer = 0, nil
  local function write(client, worker)
    local result <const> = client:put(worker.key(), worker.value())
    if result.ok then acknowledged, last_writer = acknowledged + 1, c:node(result.node) end
  end
  local function await_writes()
    local goal <const> = acknowledged + WRITES
    while acknowledged < goal do
      local before <const> = acknowledged
      kv.eventually("the cluster acknowledges a write", "60s", function() return acknowledged > before end)
    end
  end
  -- With few keys, a later write would hide a loss.
  local writers <const> = c:load { clients = 4, keys = 1000000, mix = { write = write }, timeout = "5s" }
  await_writes()
  local load <const> = c:load { clients = 4, mix = { put = 5, get = 3, cas = 2, mput = 1 }, timeout = "300ms" }

  -- Twice, the disks of a majority stall at one moment, so a correct cluster acknowledges nothing more. The leader, or
  -- a follower, keeps its fast disk and returns last. So its copy cannot hide what the others have not synced. In the
  -- third round, all disks are only slow, and the cut meets writes at each stage.
  for round, role in ipairs { "leader", "follower", "none" } do
    await_writes()
    local leader <const> = c:leader() or last_writer
    local spared <const> = ({ leader = leader, follower = c:others(leader)[1] })[role]
    local slowed <const> = spared and c:others(spared) or c:nodes()
    for _, node in ipairs(slowed) do node.disk:slow(spared and "60s" or "20ms") end
    kv.sleep "300ms"
    cut_power(c, slowed)
    kv.mark(("power cut %d, after %d answered operations"):format(round, load:stats().ok))
    if spared then -- some servers need all nodes for a start, so this wait may end in vain
      local before <const>, end_ms <const> = acknowledged, kv.now() + 5000
      repeat kv.sleep "20ms" until acknowledged > before or kv.now() > end_ms
      spared:start()
    end
  end
  await_writes()
  load:stop()
  writers:stop()

  -- The syncs of the next write would hide a missing sync of the folder.
  local function put(key)
    kv.eventually("the cluster acknowledges a write", "60s", function() return c:client():put(key, "1").ok end)
  end
  put "last"
  cut_power(c, c:nodes())
  put "after"

  local unknown <const> = load:stats().unknown
  kv.sometimes("an outcome is unknown", function() return unknown > 0 end)
  check.no_acked_write_lost(c.history)
  check.linearizable(c.history)
  check.exactly_once(c.history)
  if c:can "local_reads" then check.same_state(c) end
end)
