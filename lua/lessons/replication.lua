-- Lesson: a write is committed when a majority has it.
local kv = require "kvserver.scenario"

-- Waits for a put that began at `time` or later and satisfies `predicate`. Returns the put.
local function wait_put(c, name, time, predicate)
  return kv.eventually(name, "24h", function()
    for _, op in ipairs(c.history) do
      if op.kind == "put" and op.called >= time and predicate(op) then return op end
    end
  end)
end

local function running(c)
  local count = 0
  for _, node in ipairs(c:nodes()) do count = count + (node:state() == "up" and 1 or 0) end
  return count
end

kv.scenario("A write", {
  nodes = 3, at_once = true, timeout = "24h",
  text = [[
A client sends each write to the leader. The leader appends it to its log, and sends it to the other nodes. When a
majority has the entry on disk, it is committed: no failure of a minority can undo it. Only then does the client get
its response.

Choose a moment in the diagram to see the log of each node.]],
  task = "Write a key, run the cluster, and follow the messages until the client gets its response.",
}, function(c)
  local first <const> = wait_put(c, "a write succeeds", 0, function(op) return op.outcome == "ok" end)
  kv.mark([[
The write took %.1f ms: the leader needed the acknowledgement of one other node. Now kill a node that does not lead,
and write again.]], first.returned - first.called)

  local second <const> = wait_put(c, "a write succeeds while one node is down", kv.now(), function(op)
    return op.outcome == "ok" and running(c) == 2
  end)
  kv.mark [[
Two nodes of three are still a majority, so the write succeeded. Now kill the other follower, and write again.]]

  wait_put(c, "a write waits", second.returned, function(op)
    return op.outcome ~= "ok" and running(c) == 1 and kv.now() - op.called > 200
  end)
  kv.mark [[
There is no response. The leader has the entry, but one node is not a majority. If the leader answered now and its disk
was lost, the write would be lost, too. Start one of the other nodes, and write again if the client has given up.]]

  wait_put(c, "a write succeeds again", second.returned, function(op) return op.outcome == "ok" end)
  kv.mark [[
The cluster works again. It needed no repair: the leader sent the missing entries to the node that came back.]]
end)
