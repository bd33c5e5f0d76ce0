-- The power fails during a write to the disk, and only a part of the written batch of log entries is on the disk. At
-- its next start, the node must remove the incomplete batch from its log, and keep all earlier entries. The scenario
-- would fail if the node accepted the incomplete batch, refused to start, or also removed earlier entries.
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local TRIES_MAX <const> = 40

-- Cuts the power of `node` during a write to its disk. During this time, the third node is isolated, so a write is only
-- acknowledged if `node` and the leader have it on disk. Returns whether `node` has lost entries from the end of its
-- log.
local function tear(c, leader, node)
  local third <const> = c:others(leader, node)[1]
  c.net:isolate(third)
  assert.equal("ok", c:client():put("before", node.id).outcome)
  node.disk:slow "500ms"
  node.disk:torn_next()
  local before <const> = node:status().last_index
  kv.eventually(node.id .. " gets new entries", "10s", function() return node:status().last_index > before end)
  local acknowledged <const> = leader:status().commit_index
  node:kill { lose_unsynced = true }
  node.disk:restore()
  c.net:partition { { leader }, { node }, { third } } -- keeps the node from receiving the lost entries again
  node:start()
  local found <const> = node:status().last_index
  assert.is_true(found >= acknowledged, ("the log ends at %d, but entries up to %d were acknowledged"):format(found,
    acknowledged))
  c.net:heal()
  c:wait_converged { within = "10s" }
  return found < node.last_status.last_index
end

kv.scenario("a node removes an incomplete write at its next start", {
  nodes = 3, timeout = "120s", needs = { "lose_unsynced", "disk.torn_next", "disk.slow", "net.cut" },
}, function(c)
  kv.always("raft safety", check.raft(c))
  local load = c:load { clients = 8, keys = 16, think = "20ms" }
  local torn, tries = 0, 0
  while torn < 3 and tries < TRIES_MAX do
    local leader <const> = c:wait_leader()
    torn = torn + (tear(c, leader, c:followers()[1]) and 1 or 0)
    tries = tries + 1
  end
  assert.equal(3, torn, "too few power cuts interrupted a write")
  kv.sleep "1s" -- the power cuts can end so early that the load has done too little for the checks
  load:stop()

  check.linearizable(load.history)
  check.exactly_once(load.history)
  check.no_acked_write_lost(load.history)
  check.same_state(c)
end)
