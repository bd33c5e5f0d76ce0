-- A single server loses power, several times, while clients write. Acknowledged writes must survive. The scenario would
-- fail if the server did not sync a file or its folder, or if it acknowledged a write before the sync.
--
--     kvserver --script scenarios/power_cut_one.lua --server myserver.lua    # needs `power_cuts = true`
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local ROUNDS <const>, WRITES <const> = 3, 30

kv.scenario("acknowledged writes survive a power cut of a single server", {
  nodes = 1, timeout = "30m", needs = { "lose_unsynced", "disk.slow" },
}, function(c)
  local node <const> = c:node(1)
  local function cut_power()
    node:kill { lose_unsynced = true }
    node.disk:restore()
    node:start()
    c:wait_ready { within = "30s" }
  end

  local load <const> = c:load { clients = 4, keys = 1000000, mix = { put = 1 } } -- a later write would hide a loss
  for _ = 1, ROUNDS do
    local goal <const> = load:stats().ok + WRITES
    while load:stats().ok < goal do
      local before <const> = load:stats().ok
      kv.eventually("the server acknowledges a write", "60s", function() return load:stats().ok > before end)
    end
    node.disk:slow "60s" -- a correct server now acknowledges nothing more
    kv.sleep "300ms"
    cut_power()
  end
  load:stop()

  -- The syncs of the next write would hide a missing sync of the folder.
  kv.eventually("the server acknowledges a write", "60s", function() return c:client():put("last", "1").ok end)
  cut_power()
  check.no_acked_write_lost(c.history)
end)
