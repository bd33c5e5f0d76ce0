--- Knows until when the leases of a run's programs can keep a lock. A program that waits for that moment does not hang.
--
-- The knowledge comes from the requests, so it is an upper bound: a lease lasts its full time after its last use, and
-- again after each election.
local faults = require "kvserver.scenario.verbs.fault"

local M = {}

local Leases = {}
Leases.__index = Leases

local TERM_POLL_MS <const> = 200
local LONGEST_MS <const> = 3 * 3600 * 1000 -- a longer lease counts as one that never ends
local ETCD_LOCK_MS <const> = 60000 -- etcd's calls Lock and Campaign get such a lease if they name none

local function use(self, request, path, lasts_ms)
  local now <const> = self.world:now()
  local keys <const> = (self.by_path[path] or {}).keys or {}
  for _, op in ipairs(request.operations or {}) do
    if op.expires or op.lock then keys[op.key] = op end
  end
  self.by_path[path] = { used_at = now, from = now, lasts_ms = lasts_ms, sender = request.sender, keys = keys }
end

local function observe_possible_locks(self, request)
  local meaning <const> = request.meaning
  for _, op in ipairs(meaning.writes and request.operations or {}) do -- a holder can renew its lock with a plain put
    if op.ttl_ms and meaning.lease then
      self.path_of_key[op.key] = meaning.lease.path
    elseif op.ttl_ms and meaning.overwrites and self.path_of_key[op.key] then
      use(self, request, self.path_of_key[op.key], op.ttl_ms)
    end
  end
  local is_etcd_lock <const> = meaning.etcd and meaning.writes and meaning.waits
  if is_etcd_lock and not meaning.uses_lease then use(self, request, request.target, ETCD_LOCK_MS) end
end

local function observe(self, request)
  local now <const>, meaning <const> = self.world:now(), request.meaning
  if self.has_kill then observe_possible_locks(self, request) end
  if meaning.lease then use(self, request, meaning.lease.path, meaning.lease.lasts_ms) end
  local is_unlock <const> = meaning.consul and meaning.keys[1] -- the session can hold further locks
  if not meaning.ends_lease or self.has_kill and is_unlock then return end
  local old <const> = self.by_path[meaning.ends_lease]
  self.by_path[meaning.ends_lease] = meaning.lock_delay_ms
    and { used_at = old and old.used_at or now, from = now, lasts_ms = meaning.lock_delay_ms, sender = request.sender }
end

local function follow_elections(self, cluster)
  local last_term, led_at = select(2, cluster:leader()), 0
  while true do
    self.world:sleep(TERM_POLL_MS)
    local leader <const>, term <const> = cluster:leader()
    for _, lease in pairs(leader and term ~= last_term and self.by_path or {}) do
      if lease.from + lease.lasts_ms > led_at then lease.from = self.world:now() end
    end
    if leader then last_term, led_at = term, self.world:now() end
  end
end

--- Begins to follow the leases of a cluster's programs.
-- @param cluster
-- @tparam boolean has_kill whether a program will be killed; locks then count even if they may have been released
-- @return the leases
function M.follow(cluster, has_kill)
  local self <const> = setmetatable({
    world = cluster.world, faults = faults.of(cluster), by_path = {}, path_of_key = {}, answered_at = 0,
    has_stream = false, has_kill = has_kill,
  }, Leases)
  table.insert(self.faults.observers, function(request, response)
    self.answered_at, self.has_stream = self.world:now(), self.has_stream or (response or {}).next_event ~= nil
    observe(self, request)
  end)
  cluster.world:spawn(follow_elections, self, cluster)
  return self
end

--- Returns whether a program would notice the end of a lease, because it polls, waits for a response, or has a watch.
-- @tparam number since only requests after this time count as polling
-- @treturn boolean
function Leases:are_watched(since)
  return self.answered_at > since or self.has_stream or next(self.faults.in_flight) ~= nil
end

--- Returns when the abandoned leases have ended. A lease that is still renewed never ends, so nobody can wait for it.
-- @tparam number since a lease is abandoned if it was not used after this time
-- @tparam[opt] function is_wanted selects leases by `lasts_ms`, `sender` (the last user) and `keys` (a key -> its put)
-- @treturn number on the clock of the cluster; 0 if there is no such lease
function Leases:end_ms(since, is_wanted)
  local latest = 0
  local leases <const> = {} -- `is_wanted` can wait, while requests add leases
  for _, lease in pairs(self.by_path) do leases[#leases + 1] = lease end
  for _, lease in ipairs(leases) do
    if lease.used_at <= since and lease.lasts_ms <= LONGEST_MS and (not is_wanted or is_wanted(lease)) then
      latest = math.max(latest, lease.from + lease.lasts_ms)
    end
  end
  return latest
end

return M
