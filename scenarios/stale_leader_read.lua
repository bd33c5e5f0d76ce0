-- An old leader may not know yet that another node has become leader. The old leader must not answer linearizable
-- reads, because the new leader may have acknowledged a newer value. In these scenarios, the old leader is isolated or
-- paused. The scenarios would fail if a leader answered reads without asking a majority, or if it relied on its clock.
-- The first scenario slows down the clock of the old leader.
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

-- Reads a key again and again until `done(response)` returns true.
local function read_until(client, done)
  repeat
    local response <const> = client:get "k"
    kv.sleep "5ms"
  until done(response)
end

local function needs(...)
  return { nodes = 3, timeout = "60s", needs = { "linearizable_reads", ... } }
end

kv.scenario("an isolated leader answers no linearizable read", needs("net.cut", "local_reads"),
  function(c)
    kv.always("raft safety", check.raft(c))
    local old <const> = c:wait_leader()
    local others <const> = c:others(old)
    local reader = c:client { via = old, retry = "none", timeout = "50ms" }
    assert.equal("ok", c:client { via = old }:put("k", "old").outcome)
    assert.equal("old", reader:get("k").value)

    if c:can "clock" then old.clock:rate(0.5) end
    c.net:isolate(old)
    local reads, over = 0, false
    local watcher <const> = kv.spawn(function()
      read_until(reader, function()
        reads = reads + 1
        return over
      end)
    end)
    local new <const> = c:wait_leader { among = others, within = "3s" }
    assert.equal("ok", c:client { via = new }:put("k", "new").outcome)
    kv.sleep "1s"
    over = true
    watcher:join()

    check.linearizable(c.history)
    assert.is_true(reads > 10)
    assert.equal("old", c:client { via = old, read = "stale" }:get("k").value)
    check.linearizable(c.history)
    c.net:heal()
    c:wait_converged()
    assert.equal("new", c:client { via = old }:get("k").value)
  end)

kv.scenario("a leader that was paused returns no stale value", needs "pause",
  function(c)
    kv.always("raft safety", check.raft(c))
    local old <const> = c:wait_leader()
    assert.equal("ok", c:client { via = old }:put("k", "old").outcome)

    old:pause()
    local new <const> = c:wait_leader { among = c:others(old), within = "3s" }
    assert.equal("ok", c:client { via = new }:put("k", "new").outcome)
    -- These reads are sent during the pause, so that the old leader gets them before any other message.
    local asked = {}
    for i = 1, 8 do
      asked[i] = kv.spawn(function() return c:client { via = old, timeout = "5s" }:get "k" end)
    end
    kv.sleep "100ms"
    old:resume()
    for _, one in ipairs(asked) do assert.equal("ok", one:join().outcome) end

    c:wait_converged()
    check.linearizable(c.history)
  end)
