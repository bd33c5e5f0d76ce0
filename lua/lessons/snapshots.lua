-- Lesson: snapshots replace old log entries.
local kv = require "kvserver.scenario"

kv.scenario("Snapshots", {
  nodes = 3, at_once = true, timeout = "24h", config = { snapshot_threshold = 40, segment_bytes = 4096 },
  text = [[
The log cannot grow forever. From time to time, each node writes its state to a file, the snapshot, and removes the
log entries that the snapshot covers. Here this happens after 40 entries. Real clusters wait much longer.

A node that was down for a long time can need entries that all other nodes have removed.]],
  task = "Kill a node that does not lead, and run the cluster.",
}, function(c)
  local leader <const> = c:wait_leader { within = "24h" }
  local away
  kv.eventually("a node is down", "24h", function()
    for _, node in ipairs(c:others(leader)) do
      if node:state() == "down" then away = node end
    end
    return away
  end)
  local had <const> = away.last_status.last_index
  kv.mark([[
%s has the log until index %d. Now write 200 keys (“write many”), and run the cluster.]], away, had)

  kv.eventually("the entries are removed", "24h", function()
    local status <const> = (c:leader() or leader):status()
    return status and status.first_index > had + 1
  end)
  kv.mark([[
The log of the leader begins at index %d, so it no longer has the entries that %s needs. Start %s again.]],
    (c:leader() or leader):status().first_index, away, away)

  kv.eventually("the node has a snapshot", "24h", function()
    local status <const> = away:status()
    return status and status.snapshot_index > had and status.first_index > had + 1
  end)
  kv.mark([[
The leader sent its snapshot to %s, and then the log entries after it. The diagram labels these messages “snapshot”.]],
    away)
end)
