--- Distributed locks. Only one client at a time can hold the lock with a given name.
--
--     local lock <close> = assert(c:lock("locks/report", { ttl = "10s", wait = "30s" }))
--     upload(report, lock.token)
--
-- A lock is a key with a lease. Only one client can create the key. A background task renews the lease. If the client
-- fails, the lease expires, and another client can get the lock.
--
-- A client that was paused can wrongly assume that it still has the lock. So pass `lock.token` to the
-- resource that the lock protects. The token increases with each new holder, so the resource can refuse lower tokens.
-- If the resource is a key of this cluster, write the key in a transaction with the condition
-- { key = lock.name, created = lock.token }.
--
-- kvserver.client and the clients of scenarios use this module.
local texts = require "kvserver.texts"
local watch = require "kvserver.watch"

local M = {}

local TTL <const> = "10s"
local RENEWALS_PER_TTL <const> = 3
local ATTEMPTS_PER_TTL <const> = 6 -- requests time out early enough to allow at least this many attempts
local ATTEMPT_MS <const> = 1000 -- maximum timeout of a request; after a timeout, the client tries another node
local RELEASE_MS <const> = 5000 -- maximum time for retrying a release; after that, the lease is left to expire

local Lock = {}
Lock.__index = Lock

-- Waits until the key `name` is deleted at a log index above `after`, and returns true. Also returns true if the watch
-- ends, so that the caller tries again. Returns false if the deadline passes.
local function wait_until_free(client, name, after, deadline_ms)
  local changes <const> = watch.open(client, { key = name, after = after })
  while true do
    local event <const>, why = changes:next_before(deadline_ms)
    if not event then return why ~= "timeout" end
    if event.changes[#event.changes].op == "delete" then return true end
  end
end

-- Renews the lease until the lock is released or lost. Retries a failed request until the lease may have expired.
local function keep(self)
  local clock <const> = self.client.clock
  while true do
    clock:sleep(math.max(0, self.renewed_ms + self.ttl_ms / RENEWALS_PER_TTL - clock:now()))
    local start_ms <const> = clock:now()
    local left_ms <const> = self.renewed_ms + self.ttl_ms - start_ms
    local renewed, kind
    if left_ms > 0 then
      renewed, kind = self.client:renew_lease(self.lease, {
        mode = "sync", timeout_ms = math.min(self.attempt_ms, left_ms), retry_ms = left_ms - self.attempt_ms,
      })
    end
    if not renewed or not renewed.ok then
      self.keeper, self.why = nil, renewed and renewed.err_code or kind or "timeout"
      return self.on_lost and self.on_lost(self.why)
    end
    self.renewed_ms = start_ms
  end
end

--- Waits until no other client has the lock, and acquires it.
-- @param client a client that is used only for this lock. Releasing the lock closes the client
-- @tparam string name the key of the lock
-- @tparam[opt] table options
-- @tparam string options.ttl if the client fails, other clients can get the lock after this time (default: "10s")
-- @tparam string options.wait the longest time to wait if another client has the lock (default: no limit)
-- @tparam string options.value the value of the key, for example a description of the holder
-- @tparam function options.on_lost called with the reason if the lock is lost before it is released
-- @return the lock: `name`, `token`, `lease`, `:is_held()`, `:release()`; or nil, an error kind and a message. The kind
-- is "held" if another client has the lock
function M.acquire(client, name, options)
  options = options or {}
  local clock <const>, ttl_ms <const> = client.clock, math.ceil(texts.ms(options.ttl, TTL))
  local attempt_ms <const> = math.min(ttl_ms // ATTEMPTS_PER_TTL, ATTEMPT_MS)
  local deadline_ms <const> = options.wait and clock:now() + texts.ms(options.wait) or math.huge
  while true do
    local start_ms <const> = clock:now()
    local taken <const>, kind, text = client:put(name, options.value or "", {
      mode = "sync", if_none_match = "*", ttl_ms = ttl_ms, timeout_ms = attempt_ms,
      retry_ms = math.max(ttl_ms, deadline_ms - start_ms),
    })
    if taken and taken.ok then
      local self <const> = setmetatable({
        client = client, name = name, token = taken.modified, lease = taken.lease, ttl_ms = ttl_ms,
        attempt_ms = attempt_ms, renewed_ms = start_ms, on_lost = options.on_lost,
      }, Lock)
      if self:is_held() then -- the lease may have expired before the response arrived
        self.keeper = clock:spawn(keep, self)
        return self
      end
    elseif not taken or taken.err_code ~= "condition_failed" then
      return nil, taken and taken.err_code or kind, taken and taken.err_msg or text
    elseif not taken.replay and not wait_until_free(client, name, taken.index, deadline_ms) then
      return nil, "held", name .. ": another client has this lock"
    end -- a replayed response belongs to an earlier attempt, and the lock may be free now, so the loop tries again
  end
end

--- Returns whether the client still has the lock, without sending a request. The client can lose the lock right
-- after this call, so the protected resource should check `token`.
-- @treturn boolean
function Lock:is_held()
  return not self.why and self.client.clock:now() < self.renewed_ms + self.ttl_ms
end

--- Releases the lock, so that another client can get it at once. Later calls do nothing.
function Lock:release()
  if self.keeper then
    self.keeper:cancel()
    self.keeper = nil
    self.why = "released"
    self.client:release_lease(self.lease, {
      mode = "sync", timeout_ms = self.attempt_ms, retry_ms = math.min(self.ttl_ms, RELEASE_MS),
    })
  end
  if self.client.close then self.client:close() end
end

Lock.__close = Lock.release

return M
