-- Two machines are replaced while clients read and write:
--
--   1. A follower loses its disk and restarts with an empty disk. The follower must get all data from the other nodes
--      before it votes again.
--   2. A new node joins, and then the leader leaves.
--
-- The scenario would fail if a node with an empty disk could vote before it had the data, or if the cluster lost a
-- write.
--
--     kvserver --script scenarios/replace_node.lua [--world sim|inproc|child]
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

kv.scenario("machines are replaced under load", { nodes = 4, founders = 3, timeout = "120s" }, function(c)
  kv.always("raft safety", check.raft(c))
  c:wait_leader { within = "3s" }
  local load = c:load { clients = 4, keys = 16, mix = { put = 5, get = 3, cas = 2 }, retry = "same_seq" }
  kv.sleep "300ms"

  local replaced = c:followers()[1]
  replaced:kill { lose_unsynced = true }
  replaced:wipe()
  replaced:start()
  c:wait_ready { within = "10s" }

  c:node(4):join()
  local leader <const> = c:wait_leader()
  leader:leave()
  c:wait_leader { among = c:others(leader), within = "3s" }
  c:wait_converged { within = "10s" }
  load:stop()

  check.linearizable(load.history)
  check.exactly_once(load.history)
  check.no_acked_write_lost(load.history)
  check.same_state(c)
end)
