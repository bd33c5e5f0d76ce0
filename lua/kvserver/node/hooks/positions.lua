--- Records how far each change hook has got in the log, so that a restarted hook continues from there.
--
--     local kept <const> = positions.new(positions.file(fd))
--     kept:look(node:status(), first_status) -- in the node, regularly
--     local position <const> = kept:claim({ "config/" })[1] -- in the process of the hooks
--     position:follow(c, c, { changed = print, missed = print, failed = print })
--
-- A position advances before the hook is called. So a change that crashes the process is not delivered again, and
-- cannot cause a crash loop.
--
-- The positions are in a file in memory. The node holds it open, so it outlives each process of the hooks, however that
-- process ends. The file consists of records of four integers:
--
--   the first   the index after which hooks get changes, 1 once it is known, the index after which newly added hooks
--               begin, 1 once the current process of the hooks has called `claim`
--   the second  the last index of the node's log when the node started
--   the others  the id of a hook (0: the record is free), and its position: the hook has got all changes up to the
--               index `after`, and `count` changes of the entry after it
--
-- This module has no clock and no connection of its own, so it also runs in the simulator (scenarios/hooks.lua).
local errors = require "kvserver.errors"
local uv = require "luv"

local M = {}

local INTEGER_BYTES <const> = 8
local RECORD_INTEGERS <const> = 4 -- so no record spans two pages, and SIGKILL cannot interrupt the write of a record
local START <const>, HAS_START <const>, FOR_NEW_HOOKS <const>, WAS_CLAIMED <const> = 0, 1, 2, 3
local LOG_END <const>, FIRST_POSITION <const> = RECORD_INTEGERS, 2 * RECORD_INTEGERS
local FNV_BASIS <const>, FNV_PRIME <const> = 0xcbf29ce484222325, 0x100000001b3
local WAIT_MS <const> = 2000 -- the position of a hook whose keys do not change advances at this interval
local START_POLL_MS <const> = 20
local GAP_WAIT <const> = "200ms" -- how long fill_gap waits for the next missed change from the other members
local PAUSE_MS <const> = 200 -- after a request has failed

local Positions, Position = {}, {}
Positions.__index, Position.__index = Positions, Position

--- Returns a file as M.new needs it.
-- @tparam integer fd the descriptor of the file
-- @treturn table the functions `read(offset, bytes)` and `write(offset, text)`
function M.file(fd)
  return {
    read = function(offset, bytes) return assert(uv.fs_read(fd, bytes, offset)) end,
    write = function(offset, text) assert(uv.fs_write(fd, text, offset)) end,
  }
end

--- Opens the positions in a file.
-- @tparam table file see M.file; it is empty when the node starts
-- @return the positions
function M.new(file)
  return setmetatable({ file = file }, Positions)
end

-- Returns the integer with this number; nil after the end of the file.
local function get(self, number)
  local text <const> = self.file.read(number * INTEGER_BYTES, INTEGER_BYTES)
  return #text == INTEGER_BYTES and string.unpack("i8", text) or nil
end

local function set(self, number, ...)
  self.file.write(number * INTEGER_BYTES, string.pack(("i8"):rep(select("#", ...)), ...))
end

-- ---- in the node ----

--- Stores the start index as soon as it is known. Hooks get the changes after the entries that the node had before its
-- start. But a leader can still replace the last of these entries with new changes, until they are committed.
-- @tparam table status the result of node:status()
-- @tparam table first_status its result when the node had just started
function Positions:look(status, first_status)
  if self.has_start or status.last_applied < status.kept_index then return end
  -- A snapshot can replace the log. It covers the log of the node's start if it ends in the same term, and no earlier.
  local is_in_snapshot <const> = status.snapshot_term == first_status.last_term
    and status.snapshot_index >= first_status.last_index
  set(self, START, is_in_snapshot and first_status.last_index or status.kept_index)
  set(self, LOG_END, first_status.last_index)
  set(self, HAS_START, 1) -- a separate write, so that a reader cannot see a part of the index
  self.has_start = true
end

--- Notes that a process of the hooks has ended. If it had loaded its file, the hooks that are new in the next process
-- begin here.
-- @tparam integer applied the last index that the node had applied when it killed the process
function Positions:note_end(applied)
  if get(self, WAS_CLAIMED) == 1 then set(self, FOR_NEW_HOOKS, applied, 0) end
end

-- ---- in the process of the hooks ----

-- Returns a hash of a text, which is never 0.
local function id_of(text)
  local hash = FNV_BASIS
  for i = 1, #text do hash = (hash ~ text:byte(i)) * FNV_PRIME end
  return hash | 1
end

--- Returns a position that is not stored, for a hook that is added after the file was loaded.
-- @tparam string prefix
-- @tparam integer after the hook gets the changes after this index
-- @return the position
function Positions:temporary(prefix, after)
  return setmetatable({ owner = self, prefix = prefix, after = after, count = 0 }, Position)
end

--- Returns the positions of the hooks that the file has added, and forgets all others. A hook continues where the hook
-- with the same prefix has stopped in an earlier process. Several hooks with one prefix are matched by their order.
-- @tparam {string,...} prefixes the prefix of each hook
-- @treturn table the position of each hook
function Positions:claim(prefixes)
  local list <const>, by_id <const>, uses <const>, free <const> = {}, {}, {}, {}
  for i, prefix in ipairs(prefixes) do
    uses[prefix] = (uses[prefix] or 0) + 1
    list[i] = self:temporary(prefix, get(self, FOR_NEW_HOOKS) or 0)
    list[i].id = id_of(uses[prefix] .. " " .. prefix)
    by_id[list[i].id] = list[i]
  end
  local at = FIRST_POSITION
  while get(self, at) do
    local known <const> = by_id[get(self, at)]
    if known then
      known.at, known.after, known.count = at, get(self, at + 1), get(self, at + 2)
    else
      set(self, at, 0)
      free[#free + 1] = at
    end
    at = at + RECORD_INTEGERS
  end
  for _, position in ipairs(list) do
    position.at = position.at or table.remove(free)
    if not position.at then position.at, at = at, at + RECORD_INTEGERS end
    position:move(position.after, position.count)
  end
  set(self, WAS_CLAIMED, 1)
  return list
end

--- Sets and stores the position.
-- @tparam integer after the hook has got all changes up to this index
-- @tparam integer count and this number of changes of the next entry
function Position:move(after, count)
  self.after, self.count = after, count
  if self.at then set(self.owner, self.at, self.id, after, count) end
end

--- Passes on the changes of a response. The position moves before each call, so a change that ends the process is not
-- passed to the next process.
-- @tparam table news a result of the client's `changes`
-- @tparam function changed gets each change
function Position:deliver(news, changed)
  for _, event in ipairs(news.events) do
    for number = event.index == self.after + 1 and self.count + 1 or 1, #event.changes do
      self:move(event.index - 1, number)
      event.changes[number].index = event.index
      changed(event.changes[number])
    end
  end
  if news.index > self.after then self:move(news.index, 0) end
end

-- Passes on the changes up to the index `last` from the histories of the other members. Returns false if no member
-- sends them.
local function fill_gap(self, cluster, last, changed)
  local changes <close> = cluster:watch { prefix = self.prefix, after = self.after }
  if not changes then return false end
  while self.after < last do
    local event <const>, why = changes:next(GAP_WAIT)
    if not event and why ~= "timeout" then return false end
    local index <const> = event and event.index or changes.after
    self:deliver({ events = { index <= last and event or nil }, index = math.min(index, last) }, changed)
  end
  return true
end

--- Passes on each change after the position, in the order of the log. Never returns.
-- @param client a kvserver.client that asks only the node of the hooks, so that a hook can read from this node what it
-- was told
-- @param cluster a client whose `watch` asks all members. It is used for changes that the node has applied, but that
-- its history lacks
-- @tparam table on
-- @tparam function on.changed gets each change
-- @tparam function on.missed gets the first and the last index of changes that no member has sent
-- @tparam function on.failed gets a message if the node refuses the requests; they are repeated
function Position:follow(client, cluster, on)
  while get(self.owner, HAS_START) ~= 1 do client.clock:sleep(START_POLL_MS) end
  local start <const>, log_end <const> = get(self.owner, START), get(self.owner, LOG_END)
  if start > self.after then self:move(start, 0) end
  local last_problem, was_overtaken
  while true do
    local news <const>, kind, text = client:changes { prefix = self.prefix, after = self.after, wait_ms = WAIT_MS }
    if news and news.ok then
      last_problem, was_overtaken = nil, false
      self:deliver(news, on.changed)
    elseif news and news.err_code == "compacted" and news.first_index - 1 > self.after then
      -- Up to log_end, nobody knows which changes the hook has got before the node started. So they are not fetched.
      local is_doubtful <const> = self.after < log_end
      local last = math.min(news.first_index - 1, is_doubtful and log_end or math.maxinteger)
      if is_doubtful or not fill_gap(self, cluster, last, on.changed) then
        -- The start of a busy history moves on before the next request arrives, so the second attempt begins halfway.
        local now <const> = was_overtaken and client:changes { prefix = self.prefix, wait_ms = 0 }
        if now and now.ok then last = (last + now.index) // 2 end
        was_overtaken = not is_doubtful
        on.missed(self.after + 1, last)
        self:move(last, 0)
      end
    else
      local problem <const> = ("%s: %s"):format(news and news.err_code or kind, news and news.err_msg or text)
      if not errors.can_retry(news, kind) and problem ~= last_problem then
        on.failed(problem)
        last_problem = problem
      end
      client.clock:sleep(PAUSE_MS)
    end
  end
end

return M
