--- A ticket is a client's place in the queue of a fair lock (kvserver.lock).
--
--     local ticket <close> = tickets.new(client, "locks/report", { value = "", ttl_ms = 10000, retry_ms = 10000,
--       deadline_ms = math.huge })
--     assert(ticket:wait_for_turn())
--
-- A ticket is the key NAME#queue/CLIENT with a lease, so every grant that covers NAME covers it. The `created` indices
-- give the order. Each waiter watches the ticket before its own, and the first waiter watches the lock, so a handover
-- wakes only two clients. Keys without a lease are ignored, because they would block the queue forever.
--
-- Tickets only decide who asks for the lock next; exclusion depends on the lock's key alone. A waiter whose ticket has
-- expired joins the queue again at its end.
--
-- A client can have only one write in flight, so no background task renews the ticket. Instead, all attempts are short,
-- and the renewals come between them.
local errors = require "kvserver.errors"
local spelling = require "kvserver.base.spelling"

local M = {}

local QUEUE <const> = "#queue/"
-- A ticket has the TTL of its lock within these limits. It must outlast a few timeouts at a silent node, but the ticket
-- of a dead waiter blocks the queue until it expires.
local TTL_MS_MIN <const>, TTL_MS_MAX <const> = 2000, 10000
local RENEWALS_PER_TTL <const> = 4
local ATTEMPTS_PER_TTL <const> = 10 -- in a fast cluster, an attempt times out after this part of the TTL
local QUICK_RETRY_MS <const> = 100 -- an attempt includes the retries after errors that come quickly, such as redirects
local PAUSE_MS <const> = 20 -- pause after a failed attempt
local GRACE_MS <const> = 1500 -- a waiter that gives up still retries a request for this time, to outlast an election
local PAGE_KEYS <const> = 1000

local Ticket = {}
Ticket.__index = Ticket

-- Appends text to a key, which can be the spelling of a binary key. An invalid key stays invalid.
local function append(key, text)
  local bytes <const> = spelling.bytes(key)
  return bytes == key and key .. text or spelling.of(bytes .. text)
end

--- Creates a ticket, which is not in the queue yet.
-- @param client the client of the lock
-- @tparam string name the key of the lock
-- @tparam table options
-- @tparam string options.value the value of the ticket
-- @tparam integer options.ttl_ms the TTL of the lock
-- @tparam number options.deadline_ms the time on the client's clock at which the wait ends
-- @tparam number options.retry_ms the longest time for retrying a request
-- @return the ticket, a `<close>` value
function M.new(client, name, options)
  local ttl_ms <const> = math.max(TTL_MS_MIN, math.min(options.ttl_ms, TTL_MS_MAX))
  return setmetatable({
    client = client, clock = client.clock, name = name, key = append(name, QUEUE .. client.client_id),
    value = options.value, ttl_ms = ttl_ms, deadline_ms = options.deadline_ms, retry_ms = options.retry_ms,
    timeout_ms = ttl_ms / ATTEMPTS_PER_TTL,
    created = nil, lease = nil, due_ms = nil, -- the index and the lease of the key, and the time of the next renewal
    must_leave = false, -- the key may exist
    has_waited = false, -- another client was ahead; until then, the deadline does not limit retries
  }, Ticket)
end

local function failure(response, kind, text)
  return nil, response and response.err_code or kind, response and response.err_msg or text
end

local function set_timeout(self, ms)
  self.timeout_ms = math.max(self.ttl_ms / ATTEMPTS_PER_TTL, math.min(ms, self.ttl_ms / 2))
end

local function note_renewal(self, sent_ms)
  self.due_ms = sent_ms + self.ttl_ms / RENEWALS_PER_TTL
  set_timeout(self, 2 * (self.clock:now() - sent_ms))
end

-- Returns the time for retrying a request that begins now.
local function patience_ms(self)
  if not self.has_waited then return self.retry_ms end
  return math.min(self.retry_ms, math.max(GRACE_MS, self.deadline_ms - self.clock:now()))
end

-- Writes the key. Returns true; or nil, an error kind and a message.
local function join(self)
  local sent_ms <const> = self.clock:now()
  local written <const>, kind, text = self.client:put(self.key, self.value, {
    mode = "sync", ttl_ms = self.ttl_ms, timeout_ms = self.timeout_ms, timeout_ms_max = self.ttl_ms / 2,
    retry_ms = patience_ms(self),
  })
  if written and written.err_code == "too_large" then
    return nil, "too_large", ("%s (a fair lock adds %d bytes to its name)"):format(written.err_msg,
      #QUEUE + #self.client.client_id)
  end
  if not written or not written.ok then return failure(written, kind, text) end
  self.lease = written.lease
  note_renewal(self, sent_ms)
  return true
end

-- Makes one attempt at a read, after a renewal if one is due. Returns the results of the last request.
local function attempt(self, send)
  local sent_ms <const> = self.clock:now()
  if sent_ms >= self.due_ms then
    local renewed <const>, kind, text = self.client:renew_lease(self.lease, {
      mode = "sync", timeout_ms = self.timeout_ms, retry_ms = QUICK_RETRY_MS,
    })
    if not renewed or not renewed.ok then return renewed, kind, text end
    note_renewal(self, sent_ms)
  end
  return send { read = "readindex", timeout_ms = self.timeout_ms, retry_ms = QUICK_RETRY_MS }
end

-- Calls `send` with the options of a read until the cluster answers. Returns the response, which is a success or
-- "not_found"; or nil, an error kind and a message.
local function read(self, send)
  local give_up_ms <const> = self.clock:now() + patience_ms(self)
  while true do
    local response <const>, kind, text = attempt(self, send)
    local why <const> = response and response.err_code or kind
    if not why or why == "not_found" then return response end
    local can_retry <const> = errors.is_outage(why) or errors.can_retry(response, kind)
    if not can_retry or self.clock:now() >= give_up_ms then return failure(response, kind, text) end
    if why == "timeout" then set_timeout(self, 2 * self.timeout_ms) end
    self.clock:sleep(PAUSE_MS)
  end
end

-- Returns the key of the preceding ticket, or that of the lock for the first waiter; or nil, an error kind and a
-- message. The pages need no common snapshot, because a ticket that appears between them is a later one.
local function find_blocker(self)
  local prefix <const>, queue <const>, after = append(self.name, QUEUE), {}, nil
  repeat
    local page <const>, kind, text = read(self, function(options)
      options.prefix, options.after, options.limit, options.keys_only = prefix, after, PAGE_KEYS, true
      return self.client:scan(options)
    end)
    if not page or not page.ok then return failure(page, kind, text) end
    for _, entry in ipairs(page.entries) do
      if entry.lease then queue[#queue + 1] = entry end
    end
    after = page.next
  until not after or after == ""
  table.sort(queue, function(a, b) return a.created < b.created end)
  for place, entry in ipairs(queue) do
    if entry.key == self.key then
      self.created = entry.created
      return place == 1 and self.name or queue[place - 1].key
    end
  end
  return nil, "lease_not_found"
end

-- Waits until `key` no longer blocks this waiter. Returns true; or nil, an error kind and a message. The key is read
-- after each long poll, because the poll can fail, or wait at a node that lags behind.
local function wait_until_gone(self, key)
  while true do
    local found <const>, kind, text = read(self, function(options) return self.client:get(key, options) end)
    if not found then return nil, kind, text end
    if not found.ok then return true end
    local is_ahead <const> = found.lease and found.created < self.created -- its waiter may have joined again
    if key ~= self.name and not is_ahead then return true end
    local now_ms <const> = self.clock:now()
    if now_ms >= self.deadline_ms then
      return nil, "held", self.name .. ": another client has this lock, or is ahead in its queue"
    end
    self.has_waited = true
    local news <const> = self.client:changes {
      key = key, after = found.index, timeout_ms = self.timeout_ms, retry_ms = 0,
      wait_ms = math.max(0, math.ceil(math.min(self.due_ms, self.deadline_ms) - now_ms)),
    }
    if news and news.ok then
      local event <const> = news.events[#news.events]
      if event and event.changes[#event.changes].op == "delete" then return true end
    else
      self.clock:sleep(QUICK_RETRY_MS)
    end
  end
end

--- Joins the queue unless the ticket is in it. Then waits until no earlier ticket exists and the lock is free.
-- @treturn ?boolean true; or nil, an error kind and a message. The kind is "held" if the deadline has passed
function Ticket:wait_for_turn()
  self.must_leave = true
  while true do
    if not self.lease then
      local has_joined <const>, kind, text = join(self)
      if not has_joined then return nil, kind, text end
    end
    local is_gone
    local blocker, kind, text = find_blocker(self)
    if blocker then is_gone, kind, text = wait_until_gone(self, blocker) end
    if kind == "lease_not_found" then
      self.lease = nil
    elseif not is_gone or blocker == self.name then
      return is_gone, kind, text
    end
  end
end

--- Deletes the key, and with it the lease. The deletion has a higher seq than the write of the key, so this write has
-- no effect if it arrives later. If the deletion fails, the ticket is left to expire.
-- @tparam number timeout_ms the timeout of the first attempt
-- @tparam[opt] number retry_ms the longest time for retries (default: the TTL of the ticket)
function Ticket:leave(timeout_ms, retry_ms)
  self.client:delete(self.key, {
    mode = "sync", timeout_ms = timeout_ms, timeout_ms_max = self.ttl_ms / 2,
    retry_ms = math.min(retry_ms or self.ttl_ms, self.retry_ms),
  })
  self.must_leave = false
end

function Ticket:__close()
  if not self.must_leave then return end
  pcall(self.leave, self, math.min(self.timeout_ms, GRACE_MS), GRACE_MS) -- fails while the VM closes
end

return M
