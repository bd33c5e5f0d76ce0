--- Concludes from the requests of programs which lease holds a lock, and which one waits for it. So a fault can tell
-- two contenders apart, even if they are threads of one process.
--
--     local locks = require("kvserver.scenario.program.locks").new(world)
--     locks:observe(request)   -- after each response
--     local held, waiters = locks:roles(request.sender)
--
-- A *claim* is a key with a lease. It asks for a lock if it was written with a condition, or if it is in a folder that
-- the programs list. Such a folder is a queue, whose oldest claim holds the lock. So the *name* of a lock is a key or a
-- folder. No request tells when a lease expires; it counts as alive for its full time after its last use.
-- Names and claims have the bytes of their keys, while requests and the result of `updates_of` have spellings.
local spelling = require "kvserver.base.spelling"

local M = {}

local Locks = {}
Locks.__index = Locks

--- Creates the knowledge about the locks of a cluster.
-- @param world
-- @return the locks
function M.new(world)
  return setmetatable({
    world = world, claims_count = 0,
    leases = {}, -- path -> path, lasts_ms, delay_ms, sender, used_at, has_keys, and wants (the key that was refused)
    claims = {}, -- key -> key, lease, number, is_conditional, and is_wanted (another request for it was refused)
    read = {}, -- the set of the keys and prefixes that were read
  }, Locks)
end

local function is_alive(self, lease)
  return self.leases[lease.path] == lease and self.world:now() < lease.used_at + lease.lasts_ms
end

-- Returns the name of the lock that a claim asks for; nil if it is only a key that expires.
local function name_of(self, claim)
  local folder <const> = claim.key:match "^(.+)/[^/]*$"
  if folder and (self.read[folder .. "/"] or self.read[folder]) then return folder .. "/" end
  return claim.is_conditional and claim.key or nil
end

local function renew(self, used, sender)
  local lease = self.leases[used.path]
  -- A lock with a TTL has the same path for each of its holders.
  local has_expired <const> = lease and used.path:find "^/kv/" and not is_alive(self, lease)
  if not lease or has_expired then lease = { path = used.path, sender = sender } end
  self.leases[used.path], lease.used_at = lease, self.world:now()
  lease.lasts_ms, lease.delay_ms = used.lasts_ms, used.delay_ms or 0
  return lease
end

local function is_claim(op)
  return op.expires or op.lock == "acquire"
end

--- Returns the key that a program's request claims if the key is free, or the queue in which it asks for its turn.
-- @tparam table request
-- @treturn ?string nil for other requests
function M.asked_lock(request)
  if not request.takes_lock or not request.meaning.keys then return nil end
  if request.meaning.contender then return request.meaning.contender.queue end
  for _, op in ipairs(request.operations) do
    if is_claim(op) then return op.key end
  end
  return nil
end

local function observe_write(self, op, meaning, lease)
  local written <const> = spelling.bytes(op.key) -- as in the requests of etcd's API
  local old <const>, asks <const> = self.claims[written], is_claim(op)
  if op.skipped or op.kind == "put" and op.saw == false then
    if not asks or not old or meaning.contender then return end
    local asker <const> = self.leases[meaning.uses_lease]
    if asker ~= old.lease then old.is_wanted = true end
    if asker then asker.wants = written end
  elseif op.kind == "delete" and op.saw ~= false or op.lock == "release" then
    for key in pairs(op.is_prefix and self.claims or {}) do
      if key:sub(1, #written) == written then self.claims[key] = nil end
    end
    self.claims[written] = nil
  elseif asks and lease and not (old and old.lease == lease) then
    self.claims_count, lease.has_keys, lease.wants = self.claims_count + 1, true, nil
    self.claims[written] =
      { key = written, lease = lease, number = self.claims_count, is_conditional = not meaning.overwrites }
  end
end

--- Learns from a request that a node has answered.
-- @tparam table request see kvserver.scenario.verbs.fault
function Locks:observe(request)
  local meaning <const> = request.meaning
  if not meaning.keys then return end -- a client of c:client is one contender, so it needs no distinction
  local lease <const> = meaning.lease and renew(self, meaning.lease, request.sender)
  if meaning.contender then self.read[meaning.contender.queue] = true end
  for _, key in ipairs(meaning.writes and {} or meaning.keys) do self.read[spelling.bytes(key)] = true end
  for _, op in ipairs(request.operations) do
    if op.kind == "get" then
      self.read[spelling.bytes(op.key)] = true
    elseif op.key and op.outcome == "ok" then
      observe_write(self, op, meaning, lease)
    end
  end
  local ended <const> = self.leases[meaning.ends_lease]
  if ended and request.operations[1].lock ~= "release" then self.leases[ended.path] = nil end
end

--- Returns the holders of all locks.
-- @treturn table the name of a lock -> the claim that holds it
-- @treturn table the set of the leases that wait for a lock, or have no key yet
function Locks:holders()
  local holders <const>, waiters <const> = {}, {}
  for _, claim in pairs(self.claims) do
    local name <const> = is_alive(self, claim.lease) and name_of(self, claim)
    local first, second = claim, holders[name]
    if second and second.number < first.number then first, second = second, first end
    if name then holders[name] = first end
    if second and second.lease ~= first.lease then waiters[second.lease] = true end
  end
  for _, lease in pairs(self.leases) do
    if is_alive(self, lease) and (lease.wants or not lease.has_keys) then waiters[lease] = true end
  end
  return holders, waiters
end

--- Returns the locks that a sender holds, and its leases that wait.
-- @tparam table sender
-- @treturn table the name of a lock -> the claim that holds it
-- @treturn table a set of leases
function Locks:roles(sender)
  local held <const>, waiters <const> = self:holders()
  for name, claim in pairs(held) do
    if claim.lease.sender ~= sender or waiters[claim.lease] then held[name] = nil end
  end
  for lease in pairs(waiters) do
    if lease.sender ~= sender then waiters[lease] = nil end
  end
  return held, waiters
end

--- Returns whether a request seems to come from a holder: it uses a holder's lease, or it is about other keys than
-- those of the locks.
-- @tparam table request
-- @tparam table held the first result of `roles`
-- @treturn boolean
function Locks:is_of_holder(request, held)
  local meaning <const> = request.meaning
  local claim <const> = meaning.contender and self.claims[meaning.contender.key]
  local path <const> = claim and claim.lease.path or not meaning.overwrites and meaning.uses_lease
  local is_work = next(held) ~= nil and not path and meaning.keys[1] ~= nil
  for name, holder in pairs(held) do
    if holder.lease.path == path then return true end
    local key <const> = spelling.bytes(meaning.keys[1] or "")
    local is_of_lock <const> = key == name or name:find "/$" and (key .. "/"):sub(1, #name) == name
    if is_of_lock and (self.claims[key] or not meaning.overwrites) then is_work = false end
  end
  return is_work
end

--- Returns the keys that a request updates under a lock: they have been read, and its sender holds a lock.
-- @tparam table request
-- @treturn ?{string,...} nil if there are none
function Locks:updates_of(request)
  local keys <const> = {}
  for _, op in ipairs(request.meaning.keys and request.operations or {}) do
    local key <const> = op.kind == "put" and spelling.bytes(op.key)
    local is_update <const> = key and self.read[key] and not self.claims[key] and not op.lock
    if is_update then keys[#keys + 1] = op.key end
  end
  return keys[1] and next((self:roles(request.sender))) and keys or nil
end

return M
