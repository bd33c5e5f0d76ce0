--- The admin command kv.undo: gives the keys that some log entries have changed their earlier values.
--
--     undo.run(node, "6..8", { prefix = "config/" }, print)   --> { keys = 2, added = 2, kept = 0, ... }
--
-- Sorting brings the changes of each key together. A key is written only if it is still as the entries have left it.
-- Its version shows that, unless the key is missing. So the later deletions are read, too: a key that was written and
-- deleted again has changed since. kvserver.admin.transfer.moves protects the values that the entries have moved.
local arguments = require "kvserver.base.arguments"
local common = require "kvserver.admin.commands.common"
local entries = require "kvserver.admin.transfer.entries"
local errors = require "kvserver.errors"
local files = require "kvserver.base.files"
local moves = require "kvserver.admin.transfer.moves"
local past = require "kvserver.admin.transfer.past"
local plan = require "kvserver.admin.transfer.plan"
local sorter = require "kvserver.admin.transfer.sorter"
local spelling = require "kvserver.base.spelling"
local spool = require "kvserver.admin.transfer.spool"
local types = require "kvserver.types"

local M = {}

-- A change: its key as a word, which has no NUL; its number; its index; the hash of its value, or 0 for a deletion; its
-- bits; and of the replaced entry, the hash (0: none), offset and size of the value, the flags, and the lease or 0.
local RECORD <const> = ">zi8i8i8Bi8i8i8s1i8"
local HAD_LEASE <const>, IS_OUTSIDE <const>, LACKS_DETAILS <const> = 1, 2, 4
local WRITES <const>, DELETES <const> = 1, 2
local GROUP_KEYS <const> = 2000 -- their present entries are read together

local PARTIAL <const> = "to undo only the other keys, pass --partial (in Lua: partial = true)"
local REASONS <const> = {
  changed = { "a key has changed since", PARTIAL },
  leased = { "a key has or had a lease or a session", PARTIAL },
  carrying = { "a key may have the only copy of a moved value", "restore its source, or widen --prefix; " .. PARTIAL },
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
          table.insert(found.trail, moves.trace(index, hash == 0, hash == 0 and old_hash or hash))
        end
      elseif found then
        found.is_deleted_later = true
      end
      record = next_record()
    end
    return found
  end
end

-- ---- deciding ----

local function earlier_value(run, change)
  if change.offset < 0 then return nil end
  files.seek(run.values.stream, run.values.name, "set", change.offset)
  return change.size == 0 and "" or assert(run.values:read(change.size))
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
-- flags differ. The second result is then true.
local function decide(run, change, entry)
  local has_old_value <const> = entry.hash == change.old_hash
  if change.bits & IS_OUTSIDE ~= 0 then return moves.STAYS end
  run.keys = run.keys + 1
  if has_old_value and entry.modified == 0 then return moves.RESTORED end
  if change.bits & LACKS_DETAILS ~= 0 then
    errors.raise("compacted", ("%s: an older version has recorded this change without the flags and the session, so "
      .. "nothing was written; read a saved log with --from"):format(spelling.quote(change.key)))
  end
  local has_lease <const> = entry.lease ~= nil or entry.session ~= nil
  local had_lease <const>, can_restore <const> = change.bits & HAD_LEASE ~= 0, is_unchanged(change, entry)
  -- A lease cannot come back, so any lease counts if somebody has restored the key since.
  local has_old_life = not has_lease
  if change.was_leased then has_old_life = entry.lease == change.lease or has_lease and not can_restore end
  if has_old_value and entry.flags == change.flags and has_old_life then return moves.RESTORED end
  if had_lease or has_lease or not can_restore then
    keep(run, change.key, (had_lease or has_lease) and "leased" or "changed")
    return has_old_value and (change.was_leased or not has_lease) and moves.RESTORED or moves.STAYS
  end
  if entry.modified ~= 0 and not has_old_value then return moves.POSTPONED end
  run.restores_keys = run.restores_keys or entry.modified == 0
  local value <const> = earlier_value(run, change)
  run.work:step { { key = change.key, modified = entry.modified, value = value, flags = change.flags } }
  return moves.RESTORED, true
end

local function decide_each(run, node)
  local next_change <const> = each_key(run)
  run.values:rewind()
  repeat
    local changes <const>, keys <const>, notes <const> = {}, {}, {}
    for change in next_change do
      if change.bits & IS_OUTSIDE == 0 or change.trail[1] then
        changes[#changes + 1], keys[#keys + 1] = change, change.key
      end
      if #keys == GROUP_KEYS then break end
    end
    local present <const> = entries.summaries(node, keys)
    for _, change in ipairs(changes) do
      local entry <const> = present[change.key]
      local fate <const>, is_written <const> = decide(run, change, entry)
      if fate == moves.POSTPONED or change.trail[is_written and 2 or 1] then
        local is_held <const> = fate ~= moves.POSTPONED and not (is_written or entry.lease or entry.session)
        change.fate, change.modified, change.held = fate, entry.modified, is_held and entry.hash or 0
        notes[#notes + 1], change.trail = change, table.concat(change.trail)
      end
    end
    run.notes:add(notes)
    run.work.line:show("checked %d keys", run.keys)
  until #keys < GROUP_KEYS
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
  local notes <close> = moves.open()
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
  notes:resolve(work, function(note) return earlier_value(run, note) end, function(key) keep(run, key, "carrying") end)
  if gap and run.restores_keys then
    arguments.warn(("the changes at %s are unknown; a key that was written and deleted again there comes back, too")
      :format(gap))
  end
  local result <const> = work:finish { dry_run = options.dry_run, diff = options.diff, on_changes = on_changes }
  result.keys, result.kept_for = run.keys, run.kept_for
  return result
end

return M
