-- A node can send messages, but not receive them.
--
-- If this node is a follower, it asks for votes again and again. The other nodes must not vote for it while there is a
-- working leader. The first scenario would fail without pre-votes.
--
-- If this node is the leader, it cannot commit entries, but its heartbeats keep the other nodes from electing a new
-- leader. So the node must step down. The second scenario would fail if a leader did not check that a majority
-- responds.
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

-- Plain Raft has neither PreVote nor CheckQuorum.
local options <const> = { nodes = 3, timeout = "60s", needs = { "kvserver" } }

local function block_messages_to(c, node)
  for _, other in ipairs(c:others(node)) do c.net:oneway(other, node) end
end

local function check_all(c, load)
  check.linearizable(load.history)
  check.exactly_once(load.history)
  check.no_acked_write_lost(load.history)
  check.same_state(c)
end

kv.scenario("a follower that receives nothing does not cause an election", options, function(c)
  kv.always("raft safety", check.raft(c))
  local leader <const> = c:wait_leader()
  local term <const> = leader:status().term
  local deaf <const> = c:followers()[1]
  local load = c:load { clients = 4, keys = 8, think = "20ms" }

  block_messages_to(c, deaf)
  deaf:wait_role "candidate"
  kv.sleep "3s"
  assert.equal(term, leader:status().term, "there was an election while a follower received nothing")
  assert.equal("leader", leader:status().role)

  c.net:heal()
  c:wait_converged { within = "10s" }
  load:stop()
  assert.equal(term, leader:status().term, "there was an election after the follower could receive messages again")
  check.availability(load.history, { max_gap = "1s" })
  check_all(c, load)
end)

kv.scenario("a leader that receives nothing steps down", options, function(c)
  kv.always("raft safety", check.raft(c))
  local deaf <const> = c:wait_leader()
  local load = c:load { clients = 4, keys = 8 }
  kv.sleep "500ms"

  block_messages_to(c, deaf)
  local new <const> = c:wait_leader { among = c:others(deaf), within = "5s" }
  local response <const> = c:client { via = new }:put("k", "heard")
  assert.equal("ok", response.outcome)
  kv.sleep "1s"

  c.net:heal()
  c:wait_converged { within = "10s" }
  load:stop()
  check_all(c, load)
end)
