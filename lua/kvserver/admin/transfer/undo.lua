--- The admin command kv.undo: gives the keys that some log entries have changed their earlier values.
--
--     undo.run(node, "6..8", { prefix = "config/" }, print)   --> { keys = 2, added = 2, kept = 0, ... }
--
-- Sorting brings the changes of each key together. A key is written only if it is still as the entries have left it.
-- Its version shows that, unless the key is missing. So the later deletions are read, too: a key that was written and
-- deleted again has changed since.
--
-- An entry that both deletes and writes keys may be a MOVE, after which the written keys have the only copies of the
-- deleted values. So if such a value does not come back, the keys that may carry it stay, too.
local arguments = require "kvserver.base.arguments"
local common = require "kvserver.admin.commands.common"
local entries = require "kvserver.admin.transfer.entries"
local errors = require "kvserver.errors"
local files = require "kvserver.base.files"
local past = require "kvserver.admin.transfer.past"
local plan = require "kvserver.admin.transfer.plan"
local queue = require "kvserver.admin.transfer.queue"
local sorter = require "kvserver.admin.transfer.sorter"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local types = require "kvserver.types"

local M = {}

-- A change: its key as a word, which has no NUL; its number; its index; the hash of its value, or 0 for a deletion; its
-- bits; and of the replaced entry, the hash (0: none), offset and size of the value, the flags, and the lease or 0.
local RECORD <const> = ">zi8i8i8Bi8i8i8s1i8"
local HAD_LEASE <const>, IS_OUTSIDE <const>, LACKS_DETAILS <const> = 1, 2, 4
-- A key for the second pass: its fate; the key; its version; the offset (-1: none), size and flags of its earlier
-- value; and its TRAIL, which has for each change by a move the index, 1 for a deletion, and the hash of the value.
local NOTE <const>, TRACE <const> = "<Bs4i8i8i8s1s4", "<i8Bi8"
local IS_BACK <const>, STAYS <const>, IS_POSTPONED <const> = 1, 2, 3
local WRITES <const>, DELETES <const> = 1, 2
local GROUP_KEYS <const> = 2000 -- their present entries are read together
local MISSING <const> = { modified = 0, hash = 0 }

local PARTIAL <const> = "to undo only the other keys, pass --partial (in Lua: partial = true)"
local REASONS <const> = {
  changed = { "a key has changed since", PARTIAL },
  leased = { "a key has or had a lease or a session", PARTIAL },
  carrying = { "a key may have the only copy of a moved value whose source is kept or outside the prefix", PARTIAL },
}

-- ---- collecting the changes ----

local function add_change(run, index, change, is_outside)
  local is_later <const> = index > run.last
  if is_later and change.op ~= "delete" then return end
  local previous <const>, offset, bits = not is_later and change.previous or {}, run.values_bytes, 0
  local value <const> = not is_outside and previous.value or ""
  run.values:write(value)
  run.values_bytes, run.count = offset + #value, run.count + 1
  if not is_later then
    run.effects[index] = (run.effects[index] or 0) | (change.value and WRITES or DELETES)
    run.has_changes = run.has_changes or not is_outside
  end
  if change.reason == "expired" or previous.lease or previous.session then bits = HAD_LEASE end
  if is_outside then bits = bits | IS_OUTSIDE end
  if previous.details_unknown then bits = bits | LACKS_DETAILS end
  run.records:add(RECORD:pack(spelling.to_word(change.key), run.count, index,
    change.value and types.hash(change.value) or 0, bits, previous.value and types.hash(previous.value) or 0, offset,
    #value, previous.flags or "", previous.lease or 0))
  run.work.line:show("read %d changes", run.count)
end

-- Returns an iterator over the keys that the entries have changed. It gives a table with `key`; `old_hash`, `offset`,
-- `size`, `flags`, `lease` and `was_leased` (also by a session) of the earlier entry; `index` and `hash` of the last
-- change by the entries; `bits`; `trail`; and `is_deleted_later`.
local function each_key(run)
  local next_record <const> = run.records:each()
  local record = next_record()
  return function()
    local found, word_of_found = nil, nil
    while record do
      local word <const>, _, index, hash, bits, old_hash, offset, size, flags, lease = RECORD:unpack(record)
      if found and word ~= word_of_found then return found end
      if index <= run.last then
        word_of_found, found = word, found or {
          key = spelling.from_word(word), old_hash = old_hash, offset = old_hash ~= 0 and offset or -1, size = size,
          flags = flags ~= "" and flags or nil, lease = lease, was_leased = bits & HAD_LEASE ~= 0, bits = 0, trail = {},
        }
        found.index, found.hash, found.bits = index, hash, found.bits | bits
        if run.effects[index] == WRITES | DELETES or hash == 0 and found.trail[1] then
          table.insert(found.trail, TRACE:pack(index, hash == 0 and 1 or 0, hash == 0 and old_hash or hash))
        end
      elseif found then
        found.is_deleted_later = true
      end
      record = next_record()
    end
    return found
  end
end

-- ---- the first pass: each key alone ----

local function earlier_value(run, offset, size)
  if offset < 0 then return nil end
  files.seek(run.values.stream, run.values.name, "set", offset)
  return size == 0 and "" or assert(run.values:read(size))
end

local function keep(run, key, cause)
  run.kept_for[cause] = run.kept_for[cause] + 1
  run.work:keep(key, not run.is_partial and REASONS[cause] or nil)
end

-- The hash protects against a saved log from before a rollback, in which an index can mean another entry.
local function is_unchanged(change, entry)
  if change.hash == 0 then return entry.modified == 0 and not change.is_deleted_later end
  return entry.modified == change.index and entry.hash == change.hash
end

-- Returns the fate of a key. It gets its step at once only if that cannot lose a value: the key is missing, or only its
-- flags differ.
local function decide(run, change, entry)
  local has_old_value <const> = entry.hash == change.old_hash
  local left_alone <const> = has_old_value and IS_BACK or STAYS
  if change.bits & IS_OUTSIDE ~= 0 then return left_alone end
  run.keys = run.keys + 1
  if has_old_value and entry.modified == 0 then return IS_BACK end
  if change.bits & LACKS_DETAILS ~= 0 then
    errors.raise("compacted", ("%s: an older version has recorded this change without the flags and the session, so "
      .. "nothing was written; read a saved log with --from"):format(spelling.quote(change.key)))
  end
  local had_lease <const>, can_restore <const> = change.bits & HAD_LEASE ~= 0, is_unchanged(change, entry)
  -- A lease cannot come back, so any lease counts if somebody has restored the key since.
  local has_old_life = not entry.has_lease
  if change.was_leased then has_old_life = entry.lease == change.lease or entry.has_lease and not can_restore end
  if has_old_value and entry.flags == change.flags and has_old_life then return IS_BACK end
  if had_lease or entry.has_lease or not can_restore then
    keep(run, change.key, (had_lease or entry.has_lease) and "leased" or "changed")
    return left_alone
  end
  if entry.modified ~= 0 and not has_old_value then return IS_POSTPONED end
  run.restores_keys = run.restores_keys or entry.modified == 0
  local value <const> = earlier_value(run, change.offset, change.size)
  run.work:step { { key = change.key, modified = entry.modified, value = value, flags = change.flags } }
  return IS_BACK
end

local function decide_each(run, node)
  local next_change <const> = each_key(run)
  run.values:rewind()
  repeat
    local changes <const>, keys <const>, present <const>, notes <const> = {}, {}, {}, {}
    for change in next_change do
      if change.bits & IS_OUTSIDE == 0 or change.trail[1] then
        changes[#changes + 1], keys[#keys + 1] = change, change.key
      end
      if #keys == GROUP_KEYS then break end
    end
    entries.lookup(node, keys, function(key, value, modified, details)
      present[key] = {
        modified = modified, hash = types.hash(value), flags = details.flags, lease = details.lease,
        has_lease = details.lease ~= nil or details.session ~= nil,
      }
    end)
    for _, change in ipairs(changes) do
      local entry <const> = present[change.key] or MISSING
      local fate <const> = decide(run, change, entry)
      if fate == IS_POSTPONED or change.trail[fate == STAYS and 1 or 2] then
        notes[#notes + 1] = NOTE:pack(fate, change.key, entry.modified, change.offset, change.size, change.flags or "",
          table.concat(change.trail))
      end
    end
    run.notes:push(table.concat(notes))
    run.work.line:show("checked %d keys", run.keys)
  until #keys < GROUP_KEYS
end

-- ---- the second pass: the moves ----

-- Follows the trail of a key. `lost` maps the index of a move to the set of the hashes of its deleted values that do
-- not come back. With `stays`, the key itself does not come back. Returns whether the key must not be deleted, whether
-- it must not be overwritten, and whether `lost` has grown.
local function follow_trail(trail, lost, stays)
  local is_from_move, has_lost_value, has_grown, at = false, false, false, 1
  while at <= #trail do
    local index, deletes, hash
    index, deletes, hash, at = TRACE:unpack(trail, at)
    if deletes == 0 then
      is_from_move, has_lost_value = is_from_move or lost[index] ~= nil, has_lost_value or (lost[index] or {})[hash]
    else
      if stays or is_from_move then
        lost[index] = lost[index] or {}
        has_grown, lost[index][hash] = has_grown or not lost[index][hash], true
      end
      is_from_move, has_lost_value = false, false
    end
  end
  return is_from_move, has_lost_value, has_grown
end

-- Returns whether a key may carry a lost value, and whether `lost` has grown.
local function judge(note, lost)
  local is_from_move <const>, has_lost_value <const>, has_grown = follow_trail(note.trail, lost, note.fate == STAYS)
  local carries <const> = note.fate == IS_POSTPONED and (has_lost_value or note.offset < 0 and is_from_move)
  return carries, carries and select(3, follow_trail(note.trail, lost, true)) or has_grown
end

local function each_note(run, visit)
  local note <const> = {}
  for group in run.notes:texts() do
    local at = 1
    while at <= #group do
      note.fate, note.key, note.modified, note.offset, note.size, note.flags, note.trail, at = NOTE:unpack(group, at)
      visit(note)
    end
  end
end

-- A key that stays can be the source of an earlier move, so the search repeats until it finds no further lost value.
local function decide_postponed(run)
  local lost <const> = {}
  repeat
    local has_grown = false
    each_note(run, function(note) has_grown = select(2, judge(note, lost)) or has_grown end)
  until not has_grown
  each_note(run, function(note)
    if judge(note, lost) then return keep(run, note.key, "carrying") end
    if note.fate ~= IS_POSTPONED then return end
    local value <const> = earlier_value(run, note.offset, note.size)
    local flags <const> = note.flags ~= "" and note.flags or nil
    run.work:step({ { key = note.key, modified = note.modified, value = value, deletes = not value, flags = flags } },
      "overwrites")
  end)
end

-- ---- the command ----

--- Reads the argument of undo, and checks its options.
-- @tparam integer|string range a log index, or "FIRST..LAST"
-- @tparam table options `prefix`, `from`
-- @treturn ?integer the first index; nil if something is wrong
-- @treturn integer|string the last index, or what is wrong
function M.range_of(range, options)
  if options.prefix == "" then return nil, "prefix: empty, so nothing was undone; for all keys, leave it out" end
  if options.from == "" then return nil, "from: expected a path, got an empty string" end
  local text <const> = tostring(math.tointeger(range) or range)
  local from <const>, to <const> = text:match "^(%d+)%.%.(%d+)$"
  local single <const> = text:match "^%d+$"
  local first <const>, last <const> = math.tointeger(from or single), math.tointeger(to or single)
  if first and last and 1 <= first and first <= last then return first, last end
  return nil, "expected a log index of 1 or more, or a range such as 6..8, got " .. spelling.quote(text)
end

--- Undoes log entries. Raises an error if that fails.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @tparam integer|string range see M.range_of
-- @tparam table options `prefix`, `from`, `partial`, `dry_run`, `diff`
-- @tparam function on_changes see `finish` in kvserver.admin.transfer.plan
-- @treturn table the result of that method; `keys`, the number of the keys that the entries have changed; and
--   `kept_for`, how many were kept because they are `changed`, `leased` or `carrying` a moved value
function M.run(node, range, options, on_changes)
  local first <const>, last <const> = M.range_of(range, options)
  if not first then error(last, 0) end
  local http <const>, prefix <const> = node:http(), options.prefix or ""
  local probe <const> = { prefix = prefix, limit = 1, keys_only = true }
  local page <const>, why <const> = common.checked(http:scan(common.merged(common.LINEARIZABLE, probe)))
  if errors.kind_of(why) == "forbidden" then
    error(errors.failure("forbidden", ("%s; pass a --prefix that the token may read"):format(why)))
  end
  local now <const> = (page or error(why, 0)).index
  if last > now then error(("the cluster has not reached index %d; its last index is %d"):format(last, now), 0) end
  local work <close> = plan.open(node, "undo")
  local records <close> = sorter.open()
  local values <close> = spool.open()
  local notes <close> = queue.new()
  local run <const> = {
    last = last, is_partial = options.partial, work = work, records = records, values = values, values_bytes = 0,
    notes = notes, effects = {}, count = 0, keys = 0, kept_for = { changed = 0, leased = 0, carrying = 0 },
  }
  local gap <const> = past.read(node, {
    first = first, last = last, now = now, prefix = prefix, readable = work.readable, from = options.from,
    cluster = http.last_cluster,
  }, function(...) add_change(run, ...) end)
  if not run.has_changes then
    errors.raise("not_found", ("no key%s has changed at %s; kvctl history lists the changes"):format(
      prefix ~= "" and " with this prefix" or "", past.range_text(first, last)))
  end
  decide_each(run, node)
  decide_postponed(run)
  if gap and run.restores_keys then
    arguments.warn(("the changes at %s are unknown; a key that was written and deleted again there comes back, too")
      :format(gap))
  end
  local result <const> = work:finish { dry_run = options.dry_run, diff = options.diff, on_changes = on_changes }
  result.keys, result.kept_for = run.keys, run.kept_for
  return result
end

return M
