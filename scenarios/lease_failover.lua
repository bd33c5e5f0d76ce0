-- The leader loses power while there are keys with a TTL. A client renews the leases of half of the keys. While there
-- is no leader, the leases do not count down, because nobody can renew them.
--
-- The scenario would fail if:
--
--   * a key expired less than one TTL after its last renewal
--   * a lease were lost when the leader failed
--   * a key lived much longer than its TTL plus the time without a leader
--
--     kvserver --script scenarios/lease_failover.lua [--world sim|inproc|child]
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local KEYS <const> = 30
local TTL_MS <const> = 3000
-- Maximum delay of an expiry: one second for each change of the leader, plus the time without a leader.
local LATE_MS <const> = 3000
local TOLERANCE_MS <const> = 20 -- maximum difference between the scenario's clock and a node's clock

kv.scenario("keys survive a failure of the leader, and expire in time", { nodes = 3, timeout = "60s" }, function(c)
  kv.always("raft safety", check.raft(c))
  local leader <const>, client = c:wait_leader(), c:client()
  local renewed_at, ended_at = {}, {}
  local changes <const> = assert(client:watch "session/")
  local watcher <const> = kv.spawn(function()
    local ended = 0
    for event in changes do
      for _, change in ipairs(event.changes) do
        if change.op == "delete" then
          assert.equal("expired", change.reason)
          ended_at[change.key], ended = kv.now(), ended + 1
        end
      end
      if ended == KEYS then return end
    end
  end)

  local leases = {}
  for i = 1, KEYS do
    local key <const> = "session/" .. i
    renewed_at[key] = kv.now()
    leases[key] = client:put(key, "alive", { ttl_ms = TTL_MS }).lease
  end
  kv.sleep "1s"
  leader:kill { lose_unsynced = true }
  for i = 1, KEYS, 2 do -- half of the keys are renewed as soon as there is a new leader
    local key <const>, start = "session/" .. i, kv.now()
    assert.equal("ok", client:renew_lease(leases[key]).outcome)
    renewed_at[key] = start
  end
  kv.mark "half of the leases are renewed at the new leader"
  leader:start()
  watcher:join()

  local earliest, latest = math.huge, 0
  for key, at in pairs(ended_at) do
    earliest = math.min(earliest, at - renewed_at[key])
    latest = math.max(latest, at - renewed_at[key])
  end
  kv.mark(("the keys expired %.1f to %.1f s after their last renewal"):format(earliest / 1000, latest / 1000))
  assert.is_true(earliest >= TTL_MS - TOLERANCE_MS, "a lease ended early")
  assert.is_true(latest <= TTL_MS + LATE_MS, "a lease ended too late")
  for i = 1, KEYS do assert.is_nil(client:get("session/" .. i).value) end
  check.linearizable(c.history)
  check.same_state(c)
end)
