--- The lines with which kvctl reports what import, copy, move and undo do to keys.
--
--     report.lines({ "added", "a", "removed", "b" }, true)   --> "would add a\nwould remove b\n"
local views = require "kvserver.views"

local M = {}

--- Maps the word for a change that has happened to the word for one that would happen.
M.VERBS = { added = "add", changed = "change", removed = "remove", kept = "keep" }

local DONE <const>, WOULD <const> = { unchanged = "unchanged" }, {}
for word, verb in pairs(M.VERBS) do DONE[word], WOULD[word] = word, "would " .. verb end

--- The help of the flag --diff.
M.DIFF = "With --dry-run, also show the old and new values"

--- Checks the option `diff`.
-- @tparam table options
-- @treturn ?string what is wrong
function M.check_diff(options)
  return options.diff and not options.dry_run and "--diff needs --dry-run (in Lua: dry_run = true)" or nil
end

--- Appends a record for each change of a dry run to a list: `change`, `key`, and with values `value` and `previous`.
-- @tparam table list
-- @tparam {string,...} changes keys of M.VERBS and spellings of keys, in turn
-- @tparam[opt] table values key -> its `value` and `previous`
-- @treturn table the list
function M.add_records(list, changes, values)
  for i = 1, #changes, 2 do
    local record <const> = values and values[changes[i + 1]] or {}
    record.change, record.key = M.VERBS[changes[i]], changes[i + 1]
    list[#list + 1] = record
  end
  return list
end

--- Returns a line for each record of `add_records`, in the form of kvctl history.
-- @tparam {table,...} records
-- @treturn string
function M.diff_lines(records)
  local changes <const> = {}
  for i, record in ipairs(records) do
    local previous <const> = record.previous and { value = record.previous }
    changes[i] = { label = "would", op = record.change, key = record.key, value = record.value, previous = previous }
  end
  return views.change_lines(changes)
end

--- Returns a line for each change.
-- @tparam {string,...} changes keys of M.VERBS, or "unchanged", and spellings of keys, in turn
-- @tparam ?boolean is_dry
-- @treturn string
function M.lines(changes, is_dry)
  return views.word_lines(changes, is_dry and WOULD or DONE)
end

--- Returns a number of keys as text, such as "1 key".
-- @tparam integer count
-- @treturn string
function M.keys(count)
  return ("%d %s"):format(count, count == 1 and "key" or "keys")
end

return M
