-- The network is partitioned, and the leader is in the minority. The nodes in the majority must elect a new leader
-- and continue. The old leader must acknowledge nothing, and must step down. When the network works again, there must
-- be no further election. The scenario would fail if a minority committed entries, if the old leader never stepped
-- down, or if a node of the minority made the new leader step down.
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local options <const> = { nodes = 5, timeout = "60s", needs = { "kvserver" } } -- plain Raft has no PreVote

kv.scenario("in a partition, only the majority makes progress", options, function(c)
  kv.always("raft safety", check.raft(c))
  local old <const> = c:wait_leader()
  local minority <const> = { old, c:followers()[1] }
  local majority <const> = c:others(table.unpack(minority))
  local load = c:load { clients = 4, keys = 8, think = "20ms" }
  kv.sleep "500ms"

  c.net:partition { minority, majority }
  local cut <const> = kv.now()
  local lost = c:client { via = old, retry = "none", timeout = "2s" }:put("minority", "lost")
  assert.not_equal("ok", lost.outcome)
  kv.eventually(old.id .. " has stepped down", "3s", function() return old:status().role ~= "leader" end)
  local new <const> = c:wait_leader { among = majority, within = "3s" }
  local found <const> = c:client { via = new }:put("majority", "found")
  assert.equal("ok", found.outcome)
  assert.is_true(kv.now() - cut < 5000)
  kv.sleep "2s"

  local term <const> = new:status().term
  c.net:heal()
  c:wait_converged { within = "10s" }
  kv.sleep "1s"
  load:stop()
  assert.equal(new.id, c:wait_leader().id, "the leader changed after the partition ended")
  assert.equal(term, new:status().term, "there was an election after the partition ended")

  check.linearizable(load.history)
  check.exactly_once(load.history)
  check.no_acked_write_lost(load.history)
  check.same_state(c)
end)
