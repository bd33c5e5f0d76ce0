-- Lesson: a cluster gets a new member and loses an old one while it keeps running.
local kv = require "kvserver.scenario"

kv.scenario("Changing the members", {
  nodes = 4, founders = 3, at_once = true, timeout = "24h",
  text = [[
The list of members is an entry of the log, like a write. So all nodes agree on it.

If a new node could vote at once, it would count for the majority although it has no data yet. So it begins as a
learner: it gets all entries, but has no vote. When it has caught up, the leader makes it a voter.]],
  task = "Add n4 to the cluster.",
}, function(c)
  local leader = c:wait_leader { within = "24h" }
  kv.eventually("n4 is a voter", "24h", function() return c:members().n4 == "voter" end)
  leader = c:leader() or leader
  kv.mark([[
n4 was a learner first, and is a voter now. Four nodes need a majority of three. Now remove the leader, %s, from the
cluster.]], leader)
  kv.eventually("the leader has left", "24h", function() return not c:members()[leader.id] end)
  c:wait_leader { among = c:others(leader), within = "24h" }
  kv.mark([[
%s first transferred its leadership to a node that stays. So there was hardly a moment without a leader.]], leader)
end)
