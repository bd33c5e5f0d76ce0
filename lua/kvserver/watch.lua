--- Reports changes to keys, without gaps or duplicates, even when nodes fail.
--
--     local changes = assert(c:watch "config/")
--     for event in changes do print(event.index, event.changes[1].key) end
--     print(changes.why)   --> "compacted": changes are missing from the cluster's history, so read the keys again
--
-- A watch retries temporary errors without a time limit, and leaves a silent node. It ends with "compacted" only if no
-- member has the next changes. It ends with "other_cluster" if the cluster was replaced, for example restored from a
-- backup. In both cases, read the keys again.

-- kvserver.client and the clients of scenarios use this module.
local errors = require "kvserver.errors"
local signature = require "kvserver.base.signature"
local texts = require "kvserver.base.texts"

local M = {}

-- A node waits at most this long for changes before it responds. The time is short, because until then a node that
-- waits cannot be distinguished from one that hangs.
local LONG_POLL_MS <const> = 2000

--- The fields of the argument `what` of M.open: name -> kind (see kvserver.base.signature).
M.FIELDS = { key = "word", prefix = "word", after = "index", previous = "boolean" }

local Watch = {}
Watch.__index = Watch

--- Begins to watch keys.
-- @param client a client for the exclusive use of this watch. Closing the watch closes the client
-- @tparam string|table what a prefix, or a table with these fields:
--
--   * key or prefix: the keys to watch
--   * after: the watch reports the changes after this log index (default: the changes after this call)
--   * previous: if true, a change of a key that existed has the replaced entry in its field `previous`
-- @return the watch; or nil, an error kind and a message
function M.open(client, what)
  if type(what) ~= "table" then what = { prefix = what } end
  local after = what.after
  if not after then
    local now <const>, kind, text = client:changes { key = what.key, prefix = what.prefix, wait_ms = 0 }
    if not now or not now.ok then return nil, now and now.err_code or kind, now and now.err_msg or text end
    after = now.index
  end
  return setmetatable({
    client = client, key = what.key, prefix = what.prefix, after = after, events = {}, at = 0,
    previous = what.previous,
    lacking = {}, -- the set of nodes that have lacked the changes after the index `after`
  }, Watch)
end

-- Ends the watch. The field `failure` is the error for the commands that use it.
local function give_up(self, why, explanation)
  self.why, self.failure = why, errors.failure(why, "the watch has ended: " .. (explanation or why))
end

--- Waits for the next event, as `next` does, but takes a deadline on the client's clock instead of a duration.
function Watch:next_before(deadline_ms)
  local clock <const> = self.client.clock
  while self.at == #self.events do
    if self.why then return nil, self.why end
    local left_ms <const> = math.max(0, deadline_ms - clock:now())
    if left_ms == 0 and self.has_asked then return nil, "timeout" end
    self.has_asked = true -- a watch asks at least once, even if its process has stalled until the deadline
    local news <const>, kind = self.client:changes {
      key = self.key, prefix = self.prefix, after = self.after, wait_ms = math.min(left_ms, LONG_POLL_MS),
      retry_ms = left_ms, previous = self.previous,
    }
    self.last_error = not (news and news.ok) and (news and news.err_code or kind) or nil
    if news and news.ok then
      self.events, self.at, self.after, self.lacking = news.events, 0, news.index, {}
    elseif news and news.err_code == "compacted" then
      -- Each node has its own history, which begins anew when the node starts or installs a snapshot.
      local node <const> = self.client:leave_node()
      if self.lacking[node] then -- the client has tried all other nodes since
        local is_ahead <const> = (news.err_msg or ""):find("has not reached", 1, true)
        give_up(self, news.err_code, is_ahead and news.err_msg
          or "some changes are no longer in the cluster's history; read the keys again")
      end
      self.lacking[node] = true
    elseif not errors.can_retry(news, kind) then
      give_up(self, self.last_error)
    end
  end
  self.at = self.at + 1
  return self.events[self.at]
end

--- Waits for the next event.
-- @tparam[opt] string within the longest time to wait, such as "5s" (default: no limit)
-- @treturn ?table the event; or nil and an error. After the error "timeout", `next` can be called again. An event has
-- the fields `index` and `changes`. `changes` lists all changes that one command made. Each change is either
-- {op="put", key=, value=, created=, modified=} or {op="delete", key=, reason=}
function Watch:next(within)
  return self:next_before(within and self.client.clock:now() + texts.ms(within) or math.huge)
end

--- Ends the watch, and closes its connections.
function Watch:close()
  if not self.why then give_up(self, "closed") end
  if self.client.close then self.client:close() end
  return true
end

signature.methods(Watch, "watch:", { next = { signature.optional("within", "duration") } })

Watch.__close = Watch.close

--- Lets a `for` loop use the watch as an iterator. After the loop, the field `why` says why the watch ended.
function Watch:__call()
  return (self:next())
end

return M
