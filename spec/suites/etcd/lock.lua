--- etcd's lock recipe. Each contender creates a key with its lease below one prefix. The oldest key has the lock, and
-- each other contender watches the key before its own.
--
--     local lock <const> = locks.new()
--     lock:contend(client)
local kv = require "kvserver.scenario"

local M = {}

local TTL_S <const> = 2
-- A lease certainly lasts this long after a renewal was sent, although a clock can run at twice the normal speed.
local SAFE_MS <const> = TTL_S * 1000 // 2 - 5
local RENEW_MS <const> = 600

local Lock = {}
Lock.__index = Lock

--- Creates the record of a lock's holders.
-- @treturn table
function M.new()
  return setmetatable({ holders = {} }, Lock)
end

-- A claim has the fields client, lease, key, safe_until (a time), and the revisions `created` (of its key), `acquired`
-- and `confirmed` (the key still existed).

-- Returns false if the lease has ended.
local function renew(claim)
  local response <const>, op <const> = claim.client:call("LeaseKeepAlive", { ID = claim.lease })
  if response and response.TTL then claim.safe_until = op.called + SAFE_MS end
  return not response or response.TTL ~= nil
end

local function first_by_creation(order, max)
  return {
    key = "lock/", range_end = "lock0", sort_target = "CREATE", sort_order = order, limit = 1,
    max_create_revision = max,
  }
end

local function was_created_at(claim, revision)
  return { { key = claim.key, target = "CREATE", result = "EQUAL", create_revision = revision } }
end

-- Returns the operation that shows that the claim has the lock; nil after an error.
local function acquire(claim)
  local client <const> = claim.client
  local response, op = client:call("Txn", {
    compare = was_created_at(claim, 0),
    success = {
      { request_put = { key = claim.key, value = client.name, lease = claim.lease } },
      { request_range = first_by_creation "ASCEND" },
    },
  })
  if not response or not response.succeeded then return nil end
  claim.created = response.header.revision
  local oldest <const> = response.responses[2].response_range.kvs
  if not oldest or oldest[1].create_revision == claim.created then return op end
  repeat
    response = client:call("Range", first_by_creation("DESCEND", claim.created - 1))
    if response and not response.kvs then
      response, op = client:call("Range", { key = claim.key })
      client.judge:saw("lock after waiting", response and response.kvs)
      return response and response.kvs and op
    elseif response then
      local until_ms <const> = kv.now() + RENEW_MS
      local request <const> = {
        key = response.kvs[1].key, start_revision = response.header.revision, filters = { "NOPUT" },
      }
      client:watch({ { create_request = request } }, function(watches)
        return kv.now() > until_ms or watches[1] and watches[1].last_event >= watches[1].first
      end)
    else
      client:sleep(RENEW_MS)
    end
  until client.is_over or not renew(claim)
  return nil
end

-- Two holders must overlap neither in revisions, nor in the time for which they can rely on their leases.
local function confirm(self, claim, op)
  claim.confirmed = op.revision
  for _, other in ipairs(self.holders) do
    local overlaps <const> = other.acquired <= claim.confirmed and claim.acquired <= other.confirmed
      or kv.now() < math.min(claim.safe_until, other.safe_until)
    claim.client.judge:require(other == claim or not overlaps, "two holders", op,
      "%s has the lock since revision %d, and %s since %d", other.key, other.acquired, claim.key, claim.acquired)
  end
end

--- Tries to get the lock, and writes under it. Then releases it, or lets its lease expire.
-- @tparam table client see client.lua
function Lock:contend(client)
  local granted <const>, grant <const> = client:call("LeaseGrant", { TTL = TTL_S })
  if not granted then return end
  local claim <const> = {
    client = client, lease = granted.ID, key = ("lock/%x"):format(granted.ID), safe_until = grant.called + SAFE_MS,
  }
  local proof <const> = acquire(claim)
  if proof then
    local previous <const> = self.holders[#self.holders]
    client.judge:saw("lock after an expiry", previous and previous.safe_until > 0)
    claim.acquired, self.holders[#self.holders + 1] = proof.revision, claim
    confirm(self, claim, proof)
    for turn = 1, math.random(3) do
      client:sleep(math.random(RENEW_MS))
      local response <const>, op <const> = client:call("Txn", {
        compare = was_created_at(claim, claim.created),
        success = { { request_put = { key = "owner", value = claim.key .. "-" .. turn } } },
      })
      if response and response.succeeded then confirm(self, claim, op) end
      if not renew(claim) then return end
    end
    if math.random(5) == 1 then return end
  end
  claim.safe_until = 0
  if math.random(2) == 1 and client:call("DeleteRange", { key = claim.key }) then return end
  client:call("LeaseRevoke", { ID = claim.lease })
end

return M
