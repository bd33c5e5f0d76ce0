-- All nodes are restarted one after the other, the leader last, while clients read and write. A leader transfers its
-- leadership before it stops, so clients need not wait for an election timeout. The scenario would fail if this
-- transfer did not work: then clients would wait for the election timeout, which is at least one second here.
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local options <const> = { nodes = 3, timeout = "60s", config = { election_ms = "1000-2000" } }

kv.scenario("clients can read and write during a rolling restart", options, function(c)
  kv.always("raft safety", check.raft(c))
  local first <const> = c:wait_leader()
  local followers <const> = c:others(first)
  local term <const> = first:status().term
  local load = c:load { clients = 8, keys = 16 }
  kv.sleep "500ms"

  for _, node in ipairs { followers[1], followers[2], first } do
    node:restart()
    c:wait_converged { within = "10s" }
  end
  kv.sleep "500ms"
  load:stop()

  check.availability(load.history, { max_gap = "900ms" })
  local new <const> = c:wait_leader()
  assert.not_equal(first.id, new.id)
  assert.equal(term + 1, new:status().term, "expected exactly one election, caused by the leadership transfer")
  check.linearizable(load.history)
  check.exactly_once(load.history)
  check.no_acked_write_lost(load.history)
  check.same_state(c)
end)
