-- A leader responds to an asynchronous write as soon as it has accepted the write. Later, only this node can report the
-- outcome. The scenarios check that the outcome is correct after the leader has failed:
--
--   * The leader is isolated, and the next leader replaces the writes in the log. The old leader must report that the
--     writes had no effect.
--   * The followers receive the writes, but their replies do not reach the leader. The old leader must later report
--     that the writes were applied.
--   * The leader loses power. The outcome stays unknown. A retry with the same seq must apply each write exactly once.
--
-- A scenario would fail if a node reported:
--
--   * a success before the write was applied
--   * a failure only because the node had lost its leadership
--   * the outcome of a write that the node had accepted before a restart
--
--     kvserver --script scenarios/async_failover.lua [--world sim|inproc|child]
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local WRITES <const> = 5
-- The election timeout is long, so that an isolated leader can accept the writes before it steps down.
local CONFIG <const> = { election_ms = "1000-2000" }

-- Sends WRITES asynchronous writes to the leader, each with its own key. Returns the client and the responses.
local function write_async(c, leader)
  local client, accepted = c:client { via = leader, retry = "none" }, {}
  for i = 1, WRITES do
    accepted[i] = client:put("accepted-" .. i, "by " .. leader.id, { mode = "async" })
    assert.is_truthy(accepted[i].op_id, "the leader did not accept a write")
  end
  return client, accepted
end

local function values(c)
  local keys = {}
  for i = 1, WRITES do keys[i] = "accepted-" .. i end
  return c:client():mget(keys).values
end

kv.scenario("an isolated leader reports that its asynchronous writes had no effect", {
  nodes = 3, timeout = "60s", config = CONFIG, needs = { "net.cut" },
}, function(c)
  kv.always("raft safety", check.raft(c))
  local old <const> = c:wait_leader()
  c.net:isolate(old)
  local client, accepted = write_async(c, old)
  assert.equal("pending", client:outcome(accepted[1], { within = "100ms" }).err_code)

  local writer = c:client { via = c:wait_leader { among = c:others(old) } }
  for i = 1, WRITES do assert.equal("ok", writer:put("kept-" .. i, "by the next leader").outcome) end
  c.net:heal()
  c:wait_converged()
  for _, written in ipairs(accepted) do
    local outcome <const> = client:outcome(written)
    assert.same({ "fail", "not_leader" }, { outcome.outcome, outcome.err_code })
  end
  assert.same({}, values(c))
  check.linearizable(c.history)
  check.no_acked_write_lost(c.history)
end)

kv.scenario("a former leader reports that its replicated asynchronous writes were applied", {
  nodes = 3, timeout = "60s", config = CONFIG, needs = { "net.cut" },
}, function(c)
  kv.always("raft safety", check.raft(c))
  local old <const> = c:wait_leader()
  for _, other in ipairs(c:others(old)) do c.net:oneway(other, old) end
  local client, accepted = write_async(c, old)

  c:wait_leader { among = c:others(old) }
  c.net:heal()
  c:wait_converged()
  for i, written in ipairs(accepted) do
    assert.equal("ok", client:outcome(written).outcome)
    assert.equal("by " .. old.id, values(c)["accepted-" .. i])
  end
  check.linearizable(c.history)
  check.no_acked_write_lost(c.history)
end)

local function count_reported(history)
  local count = 0
  for _, op in ipairs(history) do
    if op.op_id and op.outcome == "ok" then count = count + 1 end
  end
  return count
end

kv.scenario("a leader that loses power no longer knows the outcome of its asynchronous writes", {
  nodes = 3, timeout = "60s", config = CONFIG, needs = { "net.cut" },
}, function(c)
  kv.always("raft safety", check.raft(c))
  local old <const> = c:wait_leader()
  local load = c:load { clients = 6, keys = 16, async = 0.7, think = "5ms" }
  kv.sleep "500ms"
  c.net:isolate(old)
  local client, accepted = write_async(c, old)
  old:kill { lose_unsynced = true }
  c.net:heal()
  c:wait_leader { among = c:others(old) }
  old:start()
  c:wait_converged()
  load:stop()

  for i, written in ipairs(accepted) do
    local outcome <const> = client:outcome(written)
    assert.same({ "unknown", "not_found" }, { outcome.outcome, outcome.err_code })
    assert.equal("ok", client:again(i).outcome)
    assert.equal("by " .. old.id, values(c)["accepted-" .. i])
  end
  local reported <const> = count_reported(load.history)
  kv.mark(("nodes reported that %d asynchronous writes were applied"):format(reported))
  assert.is_true(reported > 0)
  check.linearizable(load.history)
  check.exactly_once(load.history)
  check.no_acked_write_lost(load.history)
  check.same_state(c)
end)
