--- Finds the leases that code outside the workers keeps alive. A stall must not let them expire.
local groups = require "kvserver.world.group"

local M = {}

local next <const> = next -- the order does not matter, and the `next` of the sandbox is slower

local unrecorded <const> = setmetatable({}, { __mode = "k" }) -- a cluster -> the id of a lease -> its last renewal

local function renewal_of(id, called, ttl_ms)
  return { key = "the lease " .. id, called = called, ttl_ms = ttl_ms }
end

--- Notes an answered request of c:client, whose requests for leases are not in the history.
-- @tparam table cluster
-- @tparam table request
-- @tparam table response
function M.note(cluster, request, response)
  local id <const> = request.op == "lease" and response.lease or request.lease
  if not id or request.op ~= "lease" and request.op ~= "renew" and request.op ~= "release" then return end
  local world <const> = cluster.world
  local ttl_ms <const> = request.op ~= "release" and not groups.current(world) and response.ttl_ms
  unrecorded[cluster] = unrecorded[cluster] or {}
  unrecorded[cluster][id] = ttl_ms and renewal_of(id, world:now(), ttl_ms) or nil
end

--- Returns the grant or the last renewal of each such lease, in the form of a write with a TTL.
-- @tparam table cluster
-- @treturn {table,...} each has `key` (a description), `called` and `ttl_ms`
function M.find(cluster)
  local last <const>, list <const> = {}, {}
  for _, op in ipairs(cluster.history) do
    if op.lease and not op.key then last[op.lease.id] = not op.sent_by and op or nil end
    if op.ends_lease then last[op.ends_lease] = nil end
  end
  for id, op in next, last do table.insert(list, renewal_of(id:match "[^/]*$", op.called, op.lease.ttl_ms)) end
  for _, renewal in next, unrecorded[cluster] or {} do table.insert(list, renewal) end
  return list
end

return M
