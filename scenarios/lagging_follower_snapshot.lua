-- A follower is down until the leader has removed log entries that the follower lacks. After a restart, the follower
-- must get a snapshot, and then the entries after the snapshot. Later, this follower becomes leader, and a client
-- retries an old write, which must not be applied again. The scenario would fail if the snapshot did not include the
-- last write of each client, or if the log did not continue at the end of the snapshot.
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local options <const> = {
  nodes = 3, timeout = "60s", needs = { "transfer" }, config = { snapshot_threshold = 20, segment_bytes = 16384 },
}

kv.scenario("a follower that lacks removed log entries gets a snapshot", options, function(c)
  kv.always("raft safety", check.raft(c))
  local leader <const> = c:wait_leader()
  local away <const> = c:followers()[1]
  away:kill()
  local had <const> = away.last_status.last_index

  local client = c:client()
  assert.equal("ok", client:put("once", "first").outcome)
  assert.equal("ok", c:client():put("once", "second").outcome)
  local load = c:load { clients = 8, keys = 16, think = "2ms" }
  kv.eventually("the log of the leader begins after the last entry of " .. away.id, "30s", function()
    return leader:status().first_index > had + 1
  end)

  away:start()
  local snapshot <const> = away:wait_snapshot { after = had }
  assert.is_true(away:status().first_index > had + 1)
  c:wait_converged()
  load:stop()
  check.same_state(c)

  kv.mark(("%s, which has the snapshot of index %d, becomes leader and gets a retried write"):format(away, snapshot))
  -- The leader refuses until the follower has reported that it is no longer behind.
  kv.eventually("the leader begins the transfer", "5s", function() return leader:transfer(away) end)
  away:wait_role("leader", { within = "5s" })
  local again <const> = client:again()
  assert.equal("same", again.replay, "the retried write was applied again")
  assert.equal(away.id, again.node)
  assert.equal("second", client:get("once").value)

  check.linearizable(load.history)
  check.exactly_once(load.history)
  check.no_acked_write_lost(load.history)
  check.same_state(c)
end)
