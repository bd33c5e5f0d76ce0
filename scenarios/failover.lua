-- The leader loses power while clients read and write. Another node must become leader within three seconds, and the
-- cluster must apply every acknowledged write exactly once. The scenario would fail if a leader acknowledged a write
-- before a majority had it on disk, or if the next leader applied a retried write twice.
--
--     kvserver --script scenarios/failover.lua [--world sim|inproc|child]
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

kv.scenario("failover keeps every acknowledged write", { nodes = 3, timeout = "60s" }, function(c)
  kv.always("raft safety", check.raft(c))
  local old = c:wait_leader { within = "3s" }
  local load = c:load { clients = 8, keys = 16, mix = { put = 5, get = 3, cas = 2 }, retry = "same_seq" }

  kv.sleep "1s"
  old:kill { lose_unsynced = true }
  local new = c:wait_leader { among = c:others(old), within = "3s" }
  assert.is_true(new:status().term > old.last_status.term)

  old:start()
  c:wait_converged { within = "10s" }
  load:stop()

  check.linearizable(load.history)
  check.exactly_once(load.history)
  check.no_acked_write_lost(load.history)
  check.same_state(c)
end)
