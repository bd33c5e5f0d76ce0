--- The admin command kv.undo: gives the keys that some log entries have changed their earlier values.
--
--     undo.run(node, "6..8", { prefix = "config/" }, print)   --> { keys = 2, added = 2, kept = 0, ... }
--
-- The changes come from the history of a node, or from a saved log. Sorting brings those of each key together. A key
-- is written only if it is still as the entries have left it. Its version shows that, unless the key is missing. So the
-- later deletions are read, too: a key that was written and deleted again has changed since.
local arguments = require "kvserver.base.arguments"
local catalog = require "kvserver.admin.saved_log.catalog"
local common = require "kvserver.admin.commands.common"
local errors = require "kvserver.errors"
local files = require "kvserver.base.files"
local job = require "kvserver.admin.transfer.job"
local json = require "kvserver.json"
local lookup = require "kvserver.admin.transfer.lookup"
local past = require "kvserver.admin.transfer.past"
local saved_changes = require "kvserver.admin.saved_log.changes"
local saved_state = require "kvserver.admin.saved_log.state"
local sorter = require "kvserver.admin.transfer.sorter"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local types = require "kvserver.types"

local M = {}

-- A change: its key as a word, which has no NUL; its number; its index; the hash of its value, or 0 for a deletion;
-- 1 if the key had a lease or a session, or has expired; the offset and the size of the replaced value, or -1 if there
-- was none.
local RECORD <const> = ">zi8i8i8Bi8i8"
local POSTPONED <const> = "%d %d %d %s %s\n" -- the version, the offset and size of the value, the flags, and the key
local GROUP_KEYS <const> = 1000 -- their present entries are read together

local function range_text(first, last)
  return first == last and ("index %d"):format(first) or ("the indices %d to %d"):format(first, last)
end

-- ---- collecting the changes ----

local function add_change(run, index, change)
  local is_later <const> = index > run.last
  if is_later and change.op ~= "delete" then return end
  local previous <const>, offset, size = not is_later and change.previous or nil, -1, 0
  if previous then
    offset, size, run.values_bytes = run.values_bytes, #previous.value, run.values_bytes + #previous.value
    run.values:write(previous.value)
  end
  local had_lease <const> = change.reason == "expired" or previous and (previous.lease or previous.session)
  run.count, run.has_changes = run.count + 1, run.has_changes or not is_later
  run.records:add(RECORD:pack(spelling.to_word(change.key), run.count, index,
    change.value and types.hash(change.value) or 0, had_lease and 1 or 0, offset, size))
  run.work.line:show("read %d changes", run.count)
end

-- Notes that the changes of some indices are unknown. Raises an error if they include entries to undo.
local function add_gap(run, first, last, source, advice)
  if first <= run.last then
    errors.raise("compacted", ("%s lacks the changes at %s, so nothing was written; %s"):format(source,
      range_text(first, math.min(last, run.last)), advice))
  end
  run.gap = run.gap or range_text(first, last)
end

-- Reads the changes after an index from the node, up to the index `now`.
local function read_node(run, node, after, now)
  local function on_change(index, change) add_change(run, index, change) end
  while after < now do
    local what <const> = { prefix = run.prefix, after = after, previous = after < run.last }
    local reached, first_kept <const> = past.read(node, what, on_change)
    if not reached then
      reached = math.max(first_kept - 1, after + 1)
      add_gap(run, after + 1, reached, "the node's history", "try another member, or read a saved log with --from")
    end
    after = reached
  end
end

-- Reads the changes from a saved log. Returns the index up to which it has them.
local function read_saved(run, path, cluster)
  local saved <const> = catalog.read(catalog.choose(path))
  if saved.cluster and saved.cluster ~= cluster then
    error(("%s is the saved log of the cluster %s, but the nodes belong to the cluster %s, so the indices do not "
      .. "match; use kvctl export --from, and import --keep-existing"):format(path, saved.cluster, cluster), 0)
  end
  local advice <const> = ("kvserver --inspect %s lists what it has. For recent entries, leave out --from"):format(path)
  local function on_gap(first, last) add_gap(run, first, last, "the saved log", advice) end
  if saved.last_index < run.last then on_gap(math.max(saved.last_index + 1, run.first), run.last) end
  return saved_changes.list({ from = path, prefix = run.prefix, since = { index = run.first }, on_gap = on_gap },
    function(page)
      for _, change in ipairs(page) do add_change(run, change.index, change) end
    end)
end

-- ---- deciding ----

-- Returns an iterator over the keys that the entries have changed. It gives a table with `key`; `offset` and `size` of
-- the earlier value; `index` and `hash` of the last change by the entries; `had_lease`; and `is_deleted_later`.
local function each_key(run)
  local next_record <const> = run.records:each()
  local record = next_record()
  return function()
    local found, word_of_found = nil, nil
    while record do
      local word <const>, _, index, hash, had_lease, offset, size = RECORD:unpack(record)
      if found and word ~= word_of_found then return found end
      if index > run.last then
        if found then found.is_deleted_later = true end
      else
        found, word_of_found = found or { key = spelling.from_word(word), offset = offset, size = size }, word
        found.index, found.hash, found.had_lease = index, hash, found.had_lease or had_lease == 1
      end
      record = next_record()
    end
    return found
  end
end

local function earlier_value(run, change)
  if change.offset < 0 then return nil end
  files.seek(run.values.stream, run.values.name, "set", change.offset)
  return change.size == 0 and "" or assert(run.values:read(change.size))
end

-- The hash protects against a saved log from before a rollback, in which an index can mean another entry.
local function is_unchanged(change, entry)
  if change.hash == 0 then return entry.modified == 0 and not change.is_deleted_later end
  return entry.modified == change.index and types.hash(entry.value) == change.hash
end

local function postpone(file, change, entry, flags)
  file:write(POSTPONED:format(entry.modified, change.offset, change.size, flags or "", types.json_string(change.key)))
end

local function decide(run, change, entry)
  local value <const> = earlier_value(run, change)
  if not value and not entry.value then return end
  -- A node's history has no flags, so without a saved log, a key keeps those that it has.
  local flags, was_held = entry.flags, false
  if value and run.state then flags, was_held = run.state:marks(change.key) end
  local can_restore <const> = is_unchanged(change, entry)
  if change.had_lease or was_held or entry.lease or entry.session then
    run.leased = run.leased + 1
    run.work:keep(change.key)
  elseif value == entry.value and (flags == entry.flags or not can_restore) then
    return
  elseif not can_restore then
    run.work:keep(change.key)
  elseif not entry.value then
    run.restores_keys = true
    run.work:step { { key = change.key, modified = 0, value = value, flags = flags } }
  elseif value then
    postpone(run.overwrites, change, entry, flags)
  else
    postpone(run.deletions, change, entry)
  end
end

-- Overwrites follow the restored keys, and deletions come last. If the undo of a move is interrupted, no value is then
-- missing from both places.
local function add_postponed(run, file)
  run.work:fence()
  file:rewind()
  for line in function() return file:read "l" end do
    local modified <const>, offset, size, flags, key = line:match "^(%d+) (%S+) (%d+) (%d*) (.*)$"
    local value <const> = earlier_value(run, { offset = math.tointeger(offset), size = math.tointeger(size) })
    run.work:step { {
      key = json.decode(key), modified = math.tointeger(modified), value = value, deletes = not value,
      flags = flags ~= "" and flags or nil,
    } }
  end
end

-- Returns the number of the keys that the entries have changed.
local function decide_all(run)
  local next_change <const>, count = each_key(run), 0
  run.values:rewind()
  repeat
    local changes <const>, keys <const> = {}, {}
    while #keys < GROUP_KEYS do
      local change <const> = next_change()
      if not change then break end
      changes[#changes + 1], keys[#keys + 1] = change, change.key
    end
    for _, entry, at in lookup.each(run.work.to, keys) do decide(run, changes[at], entry) end
    count = count + #keys
    run.work.line:show("checked %d keys", count)
  until #keys < GROUP_KEYS
  add_postponed(run, run.overwrites)
  add_postponed(run, run.deletions)
  return count
end

-- ---- the command ----

--- Reads the argument of undo.
-- @tparam integer|string entries a log index, or "FIRST..LAST"
-- @treturn ?integer the first index; nil if the argument is wrong
-- @treturn integer|string the last index, or what is wrong
function M.range_of(entries)
  local text <const> = tostring(math.tointeger(entries) or entries)
  local from <const>, to <const> = text:match "^(%d+)%.%.(%d+)$"
  local single <const> = text:match "^%d+$"
  local first <const>, last <const> = math.tointeger(from or single), math.tointeger(to or single)
  if first and last and 1 <= first and first <= last then return first, last end
  return nil, "expected a log index of 1 or more, or a range such as 6..8, got " .. spelling.quote(text)
end

--- Undoes log entries. Raises an error if that fails.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @tparam integer|string entries see M.range_of
-- @tparam table options `prefix`, `from`, `dry_run`
-- @tparam function on_changes see `finish` in kvserver.admin.transfer.job
-- @treturn table the result of that method; `keys`, the number of the keys that the entries have changed; and `leased`,
--   how many of the kept ones have or had a lease or a session
function M.run(node, entries, options, on_changes)
  local first <const>, last <const> = M.range_of(entries)
  if not first then error(last, 0) end
  if options.from == "" then error("from: expected a path, got an empty string", 0) end
  local http <const>, prefix <const> = node:http(), options.prefix or ""
  local probe <const> = { prefix = prefix, limit = 1, keys_only = true }
  local page <const>, why <const> = common.checked(http:scan(common.merged(common.LINEARIZABLE, probe)))
  if errors.kind_of(why) == "forbidden" then
    error(errors.failure("forbidden", ("%s; pass a --prefix that the token may read"):format(why)))
  end
  local now <const> = (page or error(why, 0)).index
  if last > now then error(("the cluster has not reached index %d; its last index is %d"):format(last, now), 0) end
  local work <close> = job.open(node, "undo")
  local records <close> = sorter.open()
  local values <close> = spool.open()
  local overwrites <close> = spool.open()
  local deletions <close> = spool.open()
  local run <const> = {
    first = first, last = last, prefix = prefix, work = work, records = records, values = values, values_bytes = 0,
    overwrites = overwrites, deletions = deletions, count = 0, leased = 0,
  }
  read_node(run, node, options.from and read_saved(run, options.from, http.last_cluster) or first - 1, now)
  if not run.has_changes then
    errors.raise("not_found", ("no key%s has changed at %s; kvctl history lists the changes"):format(
      prefix ~= "" and " with this prefix" or "", range_text(first, last)))
  end
  local state <close> = options.from and saved_state.before(options.from, first)
  run.state = state
  local count <const> = decide_all(run)
  if run.gap and run.restores_keys then
    arguments.warn(("the changes at %s are unknown; a key that was written and deleted again there comes back, too")
      :format(run.gap))
  end
  local result <const> = work:finish(options.dry_run, on_changes)
  result.keys, result.leased = count, run.leased
  return result
end

return M
