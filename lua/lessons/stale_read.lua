-- Lesson: a read can return an old value, unless the leader first confirms its leadership with a majority (section 6.4
-- of Ongaro's thesis).
local kv = require "kvserver.scenario"

-- Waits for an operation that began at `time` or later and satisfies `predicate`. Returns the operation.
local function wait_op(c, name, time, predicate)
  return kv.eventually(name, "24h", function()
    for _, op in ipairs(c.history) do
      if op.called >= time and predicate(op) then return op end
    end
  end)
end

kv.scenario("A stale read", {
  nodes = 3, at_once = true, timeout = "24h",
  text = [[
A node that was cut off does not know about newer writes. If it simply answered reads from its own memory, clients
would see old values.

Clients can allow this with the option "The value may be old". Then any node can answer at once. All other reads are
linearizable: they see every write that was acknowledged before.]],
  task = [[
Write a value, and run the cluster until the client has its response. Then cut off the leader, run the cluster until
another node leads, and write another value to the same key.]],
}, function(c)
  local old <const> = c:wait_leader { within = "24h" }
  local first <const> = wait_op(c, "a write succeeds", 0, function(op)
    return op.kind == "put" and op.outcome == "ok"
  end)
  local new <const> = c:wait_leader { among = c:others(old), within = "24h" }
  local second <const> = wait_op(c, "another write succeeds", first.returned, function(op)
    return op.kind == "put" and op.outcome == "ok" and op.key == first.key and op.value ~= first.value
  end)
  kv.mark([[
%s has the new value, and %s does not know it. Read “%s” from %s, and allow an old value.]],
    new, old, first.key, old)

  local stale <const> = wait_op(c, "a read returns the old value", second.returned, function(op)
    return op.kind == "get" and op.stale and op.outcome == "ok" and op.saw ~= second.value
  end)
  kv.mark([[
%s returned the old value. Now read the same key from %s again, without this option.]], old, old)

  wait_op(c, "a linearizable read waits", stale.returned, function(op)
    return op.kind == "get" and not op.stale and op.outcome ~= "ok" and kv.now() - op.called > 200
  end)
  kv.mark([[
There is no response. Before a leader answers such a read, it asks the others whether it still leads. This is called
read index. %s reaches no majority, so it does not answer: no answer is better than a wrong one.]], old)
end)
