-- Lesson: in a network partition, the minority must not answer requests.
local kv = require "kvserver.scenario"

kv.scenario("A divided network", {
  nodes = 3, at_once = true, timeout = "24h",
  text = [[
The network can divide a cluster into parts that do not reach each other. A node cannot tell whether the other nodes
have failed or only the network. So nodes in both parts could believe that they lead.

If both parts accepted writes, the same key would have two different values. Raft allows only one part to continue:
the part with a majority.]],
  task = "Cut off the leader from the others, and run the cluster until another node leads.",
}, function(c)
  local old <const> = c:wait_leader { within = "24h" }
  local new <const> = c:wait_leader { among = c:others(old), within = "24h" }
  local cut_at <const> = kv.now()
  kv.mark([[
%s leads now, because two of three nodes reach each other. Write a key through %s, and write another value through %s,
which is cut off.]], new, new, old)

  kv.eventually("one side of the partition answers a write, and the other side does not", "24h", function()
    local answered, waiting = false, false
    for _, op in ipairs(c.history) do
      local is_new <const> = op.kind == "put" and op.called >= cut_at
      answered = answered or is_new and op.outcome == "ok"
      waiting = waiting or is_new and op.outcome ~= "ok" and kv.now() - op.called > 200
    end
    return answered and waiting
  end)
  kv.mark([[
%s has answered, and %s has not. %s cannot reach a majority, so it accepts nothing. Now repair the network.]],
    new, old, old)

  kv.eventually("all nodes know the same leader", "24h", function()
    local leader <const>, term = c:leader()
    local status <const> = old:status()
    return leader and status and status.term == term and status.leader_hint.leader_id == leader.id
  end)
  kv.mark([[
%s has learned that there is a later term, and follows the new leader. Both parts agree again, and no acknowledged
write was lost.]], old)
end)
