-- Lesson: a leader repairs the logs of the other nodes (section 5.3 and figure 7 of the Raft paper).
local kv = require "kvserver.scenario"

-- Returns the first index at which the two logs have entries with different terms.
local function conflict(a, b)
  local terms = {}
  for _, entry in ipairs(a:raft_log()) do terms[entry.index] = entry.term end
  for _, entry in ipairs(b:raft_log()) do
    if terms[entry.index] and terms[entry.index] ~= entry.term then return entry.index end
  end
end

kv.scenario("Repairing a log", {
  nodes = 3, at_once = true, timeout = "24h",
  text = [[
A leader can fail after it has appended entries to its own log, and before it has sent them to others. Then its log
has entries that no other node has. Figure 7 of the Raft paper shows such logs.

These entries were never committed, so no client got a response for them. They can be removed.]],
  task = [[
Cut off the leader, and write a key through it at once, before it notices. Then run the cluster until another node
leads.]],
}, function(c)
  local old <const> = c:wait_leader { within = "24h" }
  local new, index
  kv.eventually("two logs differ", "24h", function()
    new = c:leader()
    index = new and new ~= old and old:status() and conflict(old, new)
    return index
  end)
  local term <const> = old:raft_log(index, index)[1].term
  kv.mark([[
Compare the logs. At index %d, %s has an entry of term %d, and the new leader %s has an entry of a later term. Now
repair the network, and run the cluster.]], index, old, term, new)

  kv.eventually("the logs are equal", "24h", function()
    local entry <const> = old:status() and old:raft_log(index, index)[1]
    return entry and entry.term ~= term
  end)
  kv.mark([[
%s has removed its entry and taken the one of the leader. With each message, the leader sends the index and term of
the entry before the new ones. If a node has another entry there, it refuses, and the leader goes back until both logs
match.]], old)
end)
