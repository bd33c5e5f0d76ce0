--- The lines with which kvctl reports what import, copy, move and undo do to keys.
--
--     report.lines({ "added", "a", "removed", "b" }, true)   --> "would add a\nwould remove b\n"
local views = require "kvserver.views"

local M = {}

--- Maps the word for a change that has happened to the word for one that would happen.
M.VERBS = { added = "add", changed = "change", removed = "remove", kept = "keep" }

local DONE <const>, WOULD <const> = { unchanged = "unchanged" }, {}
for word, verb in pairs(M.VERBS) do DONE[word], WOULD[word] = word, "would " .. verb end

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
