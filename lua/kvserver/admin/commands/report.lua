--- The lines with which kvctl reports what import, copy, move and undo do to keys.
--
--     report.lines({ "added", "a", "removed", "b" }, true)   --> "would add a\nwould remove b\n"
local spelling = require "kvserver.base.spelling"
local texts = require "kvserver.base.texts"

local M = {}

--- Maps the word for a change that has happened to the word for one that would happen.
M.VERBS = { added = "add", changed = "change", removed = "remove", kept = "keep" }

--- Returns a line for each change.
-- @tparam {string,...} changes keys of M.VERBS and spellings of keys, in turn
-- @tparam ?boolean is_dry
-- @treturn string
function M.lines(changes, is_dry)
  local lines <const> = {}
  for i = 1, #changes, 2 do
    local word <const> = is_dry and "would " .. M.VERBS[changes[i]] or changes[i]
    lines[#lines + 1] = word .. " " .. texts.terminal(spelling.to_word(changes[i + 1])) .. "\n"
  end
  return table.concat(lines)
end

--- Returns a number of keys as text, such as "1 key".
-- @tparam integer count
-- @treturn string
function M.keys(count)
  return ("%d %s"):format(count, count == 1 and "key" or "keys")
end

return M
