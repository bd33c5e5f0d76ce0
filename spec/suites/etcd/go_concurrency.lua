--- Sessions and locks for a client of go_client.lua, with the rules of Go's package `concurrency`.
--
--     local session <const> = concurrency.session(client, function(node) return false end)
--     local revision = session:lock(watcher)
--     if revision then session:check_holder(revision) end
--     session:unlock()
local kv = require "kvserver.scenario"

local M = {}

local TTL_S <const> = 5
local TICK_MS <const> = 500 -- the client sends its due renewals, and replaces a broken stream, after this time
local NAME <const>, PREFIX <const>, PREFIX_END <const> = "lock", "lock/", "lock0"
local BRIEF <const>, ENDLESS <const> = { timeout_ms = 1000 }, {}

local Session = {}
Session.__index = Session

-- ---- sessions ----

local function extend(self, ttl_s)
  self.renew_ms, self.deadline_ms = kv.now() + ttl_s * 1000 / 3, kv.now() + ttl_s * 1000
end

-- Renews the lease on one stream. Returns why the session is lost, or nil if only the stream has ended.
local function renew(self, is_unhealthy)
  local client <const> = self.client
  local call <close>, node <const> = client:open "LeaseKeepAlive"
  self.op.node = node.id
  repeat
    if is_unhealthy(node) then self.excused_until_ms = kv.now() + TTL_S * 1000 end
    if kv.now() > self.deadline_ms then return "no renewal is answered in time" end
    if kv.now() >= self.renew_ms then call:send { ID = self.lease } else call.stream:send "" end
    local tick_ms <const> = kv.now() + TICK_MS
    while call.stream:wait(tick_ms) do
      for _, response in ipairs((call:read())) do
        client.ledger:check_header(self.op, node, response.header, 0)
        if (response.TTL or 0) <= 0 then return "its lease has expired" end
        extend(self, response.TTL)
      end
    end
  until call.stream.ending
  client.judge:saw("session on a new stream", true)
  return nil
end

local function keep_alive(self, is_unhealthy)
  local client <const>, why = self.client, renew(self, is_unhealthy)
  while not why do
    client.c.world:sleep(TICK_MS)
    why = renew(self, is_unhealthy)
  end
  self.is_lost = true
  client:finish(self.op, "unknown", why)
  client.judge:require(kv.now() < self.excused_until_ms, "session", self.op, "a session is lost at a healthy node: %s",
    why)
  client.judge:saw("lost session", true)
  client:call("LeaseRevoke", { ID = self.lease }, ENDLESS)
end

--- Grants a lease, and keeps it alive. The scenario fails if the session is lost without a reason.
-- @tparam table client see go_client.lua
-- @tparam function is_unhealthy gets a node, and returns whether a fault allows it to lose sessions at the moment
-- @treturn ?table the session, which gets the field `is_lost`; nil after an error
function M.session(client, is_unhealthy)
  local granted <const> = client:call("LeaseGrant", { TTL = TTL_S }, BRIEF)
  if not granted then return nil end
  local self <const> = setmetatable({
    client = client, lease = granted.ID, key = ("%s%x"):format(PREFIX, granted.ID), excused_until_ms = 0,
    op = client:begin("LeaseKeepAlive " .. granted.ID), renew_ms = 0, deadline_ms = kv.now() + TTL_S * 1000,
  }, Session)
  kv.spawn(keep_alive, self, is_unhealthy)
  return self
end

-- ---- the lock ----

-- Returns whether the key was deleted. Otherwise its watch has ended as compacted, which needs a change of the key.
local function wait_for_deletion(client, watcher, key, revision)
  local signal <const> = client.c.world:signal()
  local watch <const> = watcher:add({ key = key, start_revision = revision }, function(watch, response)
    for _, event in ipairs(response.events or {}) do
      if event.type == "DELETE" and not watch.is_over then watcher:cancel(watch) end
    end
    signal.notify()
  end)
  while not watch.is_over do signal.wait() end
  if not watch.part.compact_revision then return true end
  local entries <const> = (client:call("Range", { key = key }, BRIEF) or {}).kvs
  client.judge:require(not entries or entries[1].mod_revision > watch.part.last_event, "ended watch", watch.part.op,
    "the wait for %s ends as compacted, although the key has not changed", key)
  return false
end

--- Waits for the lock as concurrency.Mutex does.
-- @tparam table watcher see go_watcher.lua
-- @treturn ?integer a revision at which the key that has got the lock existed; nil after an error
function Session:lock(watcher)
  local client <const>, key <const> = self.client, self.key
  local response = client:call("Txn", {
    compare = { { key = key, target = "CREATE", result = "EQUAL", create_revision = 0 } },
    success = { { request_put = { key = key, lease = self.lease } } }, failure = { { request_range = { key = key } } },
  }, ENDLESS)
  if not response then return nil end
  local created <const> = response.succeeded and response.header.revision
    or response.responses[1].response_range.kvs[1].create_revision
  repeat
    response = client:call("Range", {
      key = PREFIX, range_end = PREFIX_END, sort_target = "CREATE", sort_order = "DESCEND", limit = 1,
      max_create_revision = created - 1,
    }, ENDLESS)
    if response and not response.kvs then return created end
  until not response or not wait_for_deletion(client, watcher, response.kvs[1].key, response.header.revision)
  return nil
end

--- Waits for the lock through the service Lock.
-- @tparam table context see Client:call
-- @treturn ?integer as Session:lock
function Session:lock_at_node(context)
  local response <const>, op <const> = self.client:call("Lock", { name = NAME, lease = self.lease }, context)
  if not response then return nil end
  self.client.judge:require(response.key == self.key, "answers", op, "the lock has the key %s", response.key)
  self.client.judge:saw("lock of the service", true)
  return response.header.revision
end

--- Fails the scenario if another key is ahead of the one with which the session has got the lock.
-- @tparam integer revision the result of Session:lock
function Session:check_holder(revision)
  local response <const>, op <const> = self.client:call("Range",
    { key = PREFIX, range_end = PREFIX_END, sort_target = "CREATE", sort_order = "ASCEND" }, BRIEF)
  for place, entry in ipairs(response and response.kvs or {}) do
    if entry.key == self.key and entry.create_revision <= revision then
      self.client.judge:require(place == 1, "two holders", op, "%s overtakes %s", self.key, response.kvs[1].key)
      self.client.judge:saw("lock with waiters", response.kvs[2])
    end
  end
end

--- Tries to release the lock, or to leave its queue.
function Session:unlock()
  self.client:call(math.random(2) == 1 and "Unlock" or "DeleteRange", { key = self.key }, BRIEF)
end

return M
