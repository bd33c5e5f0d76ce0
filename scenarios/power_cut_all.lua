-- All nodes lose power at the same moment, several times, while clients write. Every node loses the data that was not
-- synced to disk. Acknowledged writes must survive. The scenario would fail if a node acknowledged an entry or granted
-- a vote before it had synced the entry or the vote to disk.
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local ROUNDS <const> = 3

kv.scenario("acknowledged writes survive a power cut of all nodes", {
  nodes = 3, timeout = "90s", needs = { "lose_unsynced" },
}, function(c)
  kv.always("raft safety", check.raft(c))
  if c:can "disk.slow" then -- with slow disks, some writes are not synced yet when the power fails
    for _, node in ipairs(c:nodes()) do node.disk:slow "20ms" end
  end
  local mix <const> = { put = 5, get = 3, cas = 2, mput = 1 }
  local load = c:load { clients = 8, keys = 16, mix = mix, think = "5ms", timeout = "300ms" }
  for round = 1, ROUNDS do
    c:wait_leader()
    kv.sleep "300ms"
    for _, node in ipairs(c:nodes()) do node:kill { lose_unsynced = true } end
    kv.mark(("power cut %d, after %d answered operations"):format(round, load:stats().ok))
    for _, node in ipairs(c:nodes()) do node:start() end
  end
  c:wait_converged()
  load:stop()

  local unknown <const> = load:stats().unknown
  kv.sometimes("an outcome is unknown", function() return unknown > 0 end)
  check.no_acked_write_lost(load.history)
  check.linearizable(load.history)
  check.exactly_once(load.history)
  check.same_state(c)
end)
