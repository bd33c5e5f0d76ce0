-- All nodes lose power at the same moment, several times, while clients write. Every node loses the data that was not
-- synced to disk. Acknowledged writes must survive. The scenario would fail if a node did not sync a file or its
-- folder, or if it acknowledged an entry before it had synced the entry.
--
--     kvserver --script scenarios/power_cut_all.lua [--server etcd]    # a description needs `power_cuts = true`
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local WRITES <const> = 30

-- Stalls all disks except that of `spared`, so that a correct cluster acknowledges nothing more, and cuts the power.
-- `spared` returns last. So its copy cannot hide a write that one of the others has acknowledged before its sync.
local function cut_power(c, spared)
  local others <const> = spared and c:others(spared) or c:nodes()
  for _, node in ipairs(others) do node.disk:slow "60s" end
  kv.sleep "300ms"
  for _, node in ipairs(c:nodes()) do node:kill { lose_unsynced = true } end
  for _, node in ipairs(others) do
    node.disk:restore()
    node:start()
  end
end

kv.scenario("acknowledged writes survive a power cut of all nodes", {
  nodes = 3, timeout = "5m", at_once = true, needs = { "lose_unsynced", "disk.slow" },
}, function(c)
  local acknowledged, last_writer = 0, nil
  local function write(client, worker)
    local result <const> = client:put(worker.key(), worker.value())
    if result.ok then acknowledged, last_writer = acknowledged + 1, c:node(result.node) end
  end
  local function await_writes()
    local goal <const> = acknowledged + WRITES
    kv.eventually("the cluster acknowledges writes", "60s", function() return acknowledged >= goal end)
  end
  -- With few keys, a later write would hide a loss.
  local writers <const> = c:load { clients = 4, keys = 1000000, mix = { write = write }, timeout = "2s" }
  await_writes()
  if c:can "kvserver" then kv.always("raft safety", check.raft(c)) end
  local load <const> = c:load { clients = 4, mix = { put = 5, get = 3, cas = 2, mput = 1 }, timeout = "300ms" }

  for round = 1, 3 do
    await_writes()
    local leader <const> = c:leader() or last_writer
    local spared <const> = round == 1 and leader or round == 2 and c:others(leader)[1] or nil
    cut_power(c, spared)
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

  local unknown <const> = load:stats().unknown
  kv.sometimes("an outcome is unknown", function() return unknown > 0 end)
  check.no_acked_write_lost(c.history)
  check.linearizable(c.history)
  check.exactly_once(c.history)
  if c:can "local_reads" then check.same_state(c) end
end)
