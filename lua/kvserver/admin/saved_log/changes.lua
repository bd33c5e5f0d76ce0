--- Lists the changes in a saved log, for the admin command kv.history.
--
--     changes.list({ from = "/var/backups/kvserver", prefix = "config/" }, function(page) print(#page) end)
local arguments = require "kvserver.base.arguments"
local catalog = require "kvserver.admin.saved_log.catalog"
local queue = require "kvserver.admin.transfer.queue"
local replay = require "kvserver.admin.saved_log.replay"
local replica = require "kvserver.replica"
local spelling = require "kvserver.base.spelling"
local timeline = require "kvserver.admin.saved_log.timeline"
local times = require "kvserver.base.times"

local M = {}

local PUT <const>, EXPIRE <const> = 0, 2
local PAGE_CHANGES <const>, PAGE_BYTES <const> = 1000, 1 << 20
local BATCH <const> = "<i8 i8" -- since_ms and time_ms of a record; its changes follow

local function decode(changes, whole_until, on_page)
  local since_ms <const>, time_ms <const>, start <const> = BATCH:unpack(changes)
  local not_before <const>, time <const> = times.text(since_ms), timeline.text(time_ms)
  local page, page_at, at = {}, start, start
  while at <= #changes do
    local index, kind, token, key, value, created, modified, lease, flags, is_held, previous
    index, kind, token, key, value, created, modified, lease, flags, is_held, previous, at =
      replica.CHANGE:unpack(changes, at)
    local change <const> = { index = index, key = spelling.of(key), time = time, not_before = not_before }
    if kind == PUT then
      change.op, change.value = "put", value
    else
      change.op, change.reason = "delete", kind == EXPIRE and "expired" or "deleted"
    end
    if token ~= "" then change.token = token end
    if created ~= 0 then
      change.previous = {
        key = change.key, value = previous, created = created, modified = modified, lease = lease ~= 0 and lease or nil,
      }
      if index <= whole_until then
        change.previous.flags, change.previous.session = flags ~= 0 and ("%u"):format(flags) or nil, is_held == 1
      end
    end
    page[#page + 1] = change
    if #page == PAGE_CHANGES or at - page_at >= PAGE_BYTES or at > #changes then
      on_page(page, time_ms - since_ms > timeline.PRECISION_MS)
      page, page_at = {}, at
    end
  end
end

local function first_index(saved, since)
  local index <const> = since and (since.index or timeline.first_index_since(saved, since.time_ms)) or 0
  local ending <const> = saved.files[#saved.files].ending
  if index > ending.index + 1 then
    local hint <const> = since.index and "; a time needs a form such as 2026-03-02T09:15Z" or ""
    error(("since: the saved log ends earlier, at index %d, %s; begin at index %d or before, or ask the cluster%s")
      :format(ending.index, timeline.text(ending.time_ms), ending.index + 1, hint), 0)
  end
  return index
end

local function first_base(saved)
  for _, run in ipairs(saved.runs) do
    if run.bases[1] then return run.bases[1] end
  end
  error(catalog.describe(saved), 0)
end

local function warn_of_start(_, last)
  arguments.warn(("the saved changes begin at index %d"):format(last + 1))
end

local function warn_of_gap(first, last)
  arguments.warn(("gap: the changes at the indices %d to %d are unknown"):format(first, last))
end

--- Lists changes, oldest first, and reports the gaps on standard error. If damage may hide changes, lists the other
-- changes, and then raises an error.
-- @tparam table what `from`; `key` or `prefix`; optionally `since`, a point of kvserver.base.times; `whole_until`, an
--   index up to which the list has all keys, and `previous` has `flags` and whether it had a `session`; and
--   `on_gap`, a function that gets the first and the last index of each gap in place of standard error
-- @tparam function on_page gets a list of changes, and true if they were saved late, so that their time is imprecise
-- @treturn integer the last index of the saved log
-- @treturn boolean whether the list has a gap after its beginning
function M.list(what, on_page)
  local saved <const> = catalog.read(catalog.choose(what.from))
  local start <const>, problems <const> = first_base(saved).index, saved.problems
  local since <const> = first_index(saved, what.since)
  if what.since and since <= start then (what.on_gap or warn_of_start)(since, start) end
  local unlisted = math.max(since, start + 1) -- the first index that was neither listed nor reported as a gap
  local on_gap <const>, has_gap = what.on_gap or warn_of_gap, false
  local function report_gap(last)
    if last < unlisted then return end
    on_gap(unlisted, last)
    unlisted, has_gap = last + 1, true
  end
  -- Changes wait until a digest has verified them. After a pause of kvctl, millions of entries can precede that digest.
  local pending <close>, whole_until <const> = queue.new(), what.whole_until or 0
  replay.all(saved, {
    key = spelling.bytes(what.key or what.prefix), is_prefix = not what.key, since = since, all_until = whole_until,
    on_base = function(base)
      pending:clear()
      report_gap(base.index)
    end,
    on_changes = function(record, changes) pending:push(BATCH:pack(record.since_ms, record.time_ms) .. changes) end,
    on_verified = function(line)
      if pending.bytes == 0 then return end
      line:erase()
      for changes in pending:texts() do decode(changes, whole_until, on_page) end
      pending:clear()
    end,
    on_range = function(range) unlisted = math.max(unlisted, range.last_index + 1) end,
    on_problem = function(message) problems[#problems + 1] = message end,
  })
  report_gap(saved.last_index)
  if not problems[1] then return saved.last_index, has_gap end
  local text <const> = table.concat(problems, "\n")
  if has_gap or saved.lost_end or since <= start then error("the list may be incomplete: " .. text, 0) end
  arguments.warn(text)
  return saved.last_index, false
end

return M
