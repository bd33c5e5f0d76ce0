--- Knows until when the leases of a run's programs can keep a lock. A program that waits for that moment does not hang.
--
-- The knowledge comes from the requests, so it is an upper bound: a lease lasts its full time after its last use, and
-- again after each election.
local faults = require "kvserver.scenario.verbs.fault"

local M = {}

local Leases = {}
Leases.__index = Leases

local TERM_POLL_MS <const> = 200

--- A lease that lasts longer than this counts as one that never ends.
M.LONGEST_MS = 3 * 3600 * 1000

local function observe(self, meaning)
  local now <const> = self.world:now()
  if meaning.lease then self.by_path[meaning.lease.path] = { used_at = now, lasts_ms = meaning.lease.lasts_ms } end
  if meaning.ends_lease then
    self.by_path[meaning.ends_lease] = meaning.lock_delay_ms and { used_at = now, lasts_ms = meaning.lock_delay_ms }
  end
end

local function follow_elections(self, cluster)
  local _, last_term = cluster:leader()
  while true do
    self.world:sleep(TERM_POLL_MS)
    local leader <const>, term <const> = cluster:leader()
    for _, lease in pairs(leader and term ~= last_term and self.by_path or {}) do
      if (lease.restarted_at or lease.used_at) + lease.lasts_ms > self.led_at then
        lease.restarted_at = self.world:now()
      end
    end
    if leader then last_term, self.led_at = term, self.world:now() end
  end
end

--- Begins to follow the leases of a cluster's programs.
-- @param cluster
-- @return the leases
function M.follow(cluster)
  local self <const> = setmetatable({ world = cluster.world, by_path = {}, led_at = 0 }, Leases)
  table.insert(faults.of(cluster).observers, function(request) observe(self, request.meaning) end)
  cluster.world:spawn(follow_elections, self, cluster)
  return self
end

--- Returns when the abandoned leases have ended. A lease that is still renewed never ends, so nobody can wait for it.
-- @tparam number since a lease is abandoned if it was not used after this time
-- @treturn number on the clock of the cluster; 0 if there is no such lease
function Leases:end_ms(since)
  local latest = 0
  for _, lease in pairs(self.by_path) do
    if lease.used_at <= since and lease.lasts_ms <= M.LONGEST_MS then
      latest = math.max(latest, (lease.restarted_at or lease.used_at) + lease.lasts_ms)
    end
  end
  return latest
end

return M
