-- Lesson: why a leader commits only entries of its own term (section 5.4.2 and figure 8 of the Raft paper).
local kv = require "kvserver.scenario"

-- Holds back the messages of one type that a node sends to the given nodes.
local function hold(cluster, from, type, others)
  for _, to in ipairs(others) do cluster.net:hold { from = from, to = to, type = type } end
end

local function has_entry(node, index, term)
  local entry <const> = node:status() and node:raft_log(index, index)[1]
  return entry ~= nil and entry.term == term
end

kv.scenario("An entry of an earlier term", {
  nodes = 5, timeout = "24h",
  text = [[
A majority of the nodes has an entry. Is it committed? Not if it is from an earlier term. Figure 8 of the Raft paper
has an example, and this lesson repeats it with five nodes.

The lesson itself causes the failures of the first steps: a leader fails when only one other node has its newest
entry, another node leads for a moment, and then the first node leads again.]],
  task = "Run the cluster until the lesson tells you what to do.",
}, function(cluster)
  local a <const> = cluster:wait_leader()
  cluster:wait_converged()
  local b <const>, c <const>, d <const>, e <const> = table.unpack(cluster:others(a))

  -- Figure 8 (a): the leader has a new entry, and only b gets it.
  hold(cluster, a, "append", { d, e })
  for _ = 1, 3 do cluster.net:drop_next { from = a, to = c, type = "append" } end
  local status <const> = a:status()
  local index <const>, term <const> = status.last_index + 1, status.term
  kv.spawn(function() cluster:client { via = a, retry = "none", timeout = "100ms" }:put("x", "1") end)
  kv.eventually("a follower has the entry", "1s", function() return has_entry(b, index, term) end)
  a:kill { last_work = "done" } -- `a` finishes writing the entry to disk before it dies
  kv.mark([[
Only %s and %s have the entry at index %d. Now %s becomes the leader, with the votes of %s and %s.]],
    a, b, index, e, c, d)

  -- Figure 8 (b): e becomes leader, and appends a different entry at the same index. Only e can ask for votes, and no
  -- other node gets e's entry.
  for _, node in ipairs { b, c, d } do hold(cluster, node, "vote", cluster:others(node)) end
  hold(cluster, e, "append", cluster:others(e))
  kv.eventually("a node without the entry leads", "1m", function()
    return cluster:leader() == e and e:status().last_index >= index
  end)
  e:kill { last_work = "done" }

  -- Figure 8 (c): `a` becomes leader again, and sends the old entry to c.
  hold(cluster, a, "append", { b })
  a:start()
  kv.eventually("another follower has the entry", "1m", function()
    return cluster:leader() == a and has_entry(c, index, term)
  end)
  -- The messages from e that were held back now have an old term, so the other nodes reject them.
  for _, node in ipairs(cluster:others(e)) do cluster.world:release(e.id, node.id) end
  kv.mark([[
%s leads again, and has sent the entry of term %d to %s. Now %s, %s and %s have it: a majority. But the leader does
not commit it. To see why, kill %s, start %s, and run the cluster.]], a, term, c, a, b, c, a, e)

  -- Figure 8 (d): e becomes leader again, and replaces the old entry.
  kv.eventually("the entry is replaced", "24h", function()
    return b:status() and c:status() and not has_entry(b, index, term) and not has_entry(c, index, term)
  end)
  kv.mark([[
%s has replaced the entry, although a majority had it. %s could win, because its last entry has a later term than
those of %s and %s. If %s had answered the client, the write would be lost now. So a leader waits until a majority has
an entry of its own term. This also commits all earlier entries.]], e, e, b, d, a)
end)
