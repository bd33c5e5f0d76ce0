--- Recognizes the calls of etcd's queued locks and elections, so that a fault can tell the holder from the waiters.
--
--     local contender, has_turn = queues.describe("kv/txn", request, contenders)
--     if contender and has_turn(response) then print(contender.key .. " holds " .. contender.queue) end
--
-- Each *contender* creates the key NAME/LEASE, with the id in hexadecimal, and the oldest key holds the lock.
-- A contender learns of its turn from these responses:
--
--   * The transaction that creates its key also reads the oldest key, and finds its own.
--   * A range finds no key that is older than its own.
--   * After that range, newer clients read their own key, because its lease may have ended while they waited.
--   * The call Lock or Campaign succeeds.
local M = {}

local function join(request, contenders)
  local put <const> = ((request.success or {})[1] or {}).request_put or {}
  local queue <const>, id <const> = (put.key or ""):match "^(.+/)(%x+)$"
  local compare <const> = (request.compare or {})[1] or {}
  local needs_new_key <const> = compare.key == put.key and (compare.create_revision or 0) == 0
  if not queue or tonumber(id, 16) ~= put.lease or not needs_new_key then return nil end
  local contender <const> = contenders[put.key] or { queue = queue, key = put.key }
  contenders[put.key] = contender
  return contender, function(response)
    if response.succeeded then contenders[response.header.revision] = contender end
    local oldest <const> = (((response.responses or {})[2] or {}).response_range or {}).kvs
    return oldest ~= nil and oldest[1].key == put.key
  end
end

local function look(request, contenders)
  local waiter <const>, owner <const> = contenders[(request.max_create_revision or 0) + 1], contenders[request.key]
  if waiter and waiter.queue == request.key then
    return waiter, function(response)
      waiter.may_confirm = response.kvs == nil
      return response.kvs == nil
    end
  elseif owner and owner.may_confirm then
    return owner, function(response)
      owner.may_confirm = false
      return response.kvs ~= nil
    end
  end
end

--- Returns the keys that a request of the service Lock or Election names.
-- @tparam table request
-- @treturn string the prefix of the queue
-- @treturn ?string the key of the contender; nil if the request has no lease
function M.keys_of(request)
  local queue <const> = (request.name or "") .. "/"
  return queue, (request.lease or 0) ~= 0 and queue .. ("%x"):format(request.lease) or nil
end

local function wait(request, contenders)
  local queue <const>, key <const> = M.keys_of(request)
  if not key then return nil end
  contenders[key] = contenders[key] or { queue = queue, key = key }
  return contenders[key], function() return true end
end

--- Returns the contender that asks for its turn with a call.
-- @tparam string name the name of the call, such as "kv/txn"
-- @tparam table request its message
-- @tparam table contenders the state of this module: each contender by its key, and by the revision that created it
-- @treturn ?table `queue` (the prefix) and `key`; nil for any other call
-- @treturn ?function records the response, and returns whether it gives the lock to the contender
function M.describe(name, request, contenders)
  if name == "kv/txn" then return join(request, contenders) end
  if name == "lock/lock" or name == "election/campaign" then return wait(request, contenders) end
  if name == "kv/range" then return look(request, contenders) end
end

return M
