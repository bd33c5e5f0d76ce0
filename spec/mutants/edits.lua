--- Replaces an exact text in a source file.
--
--     local changed = require("spec.mutants.edits").apply({ "src/a.c", "x > 1", "x >= 1" }, text)

local M = {}

--- Replaces a text that occurs exactly once. Raises an error if the text is missing or occurs twice, which means that
-- the source has changed since the edit was written.
-- @tparam table edit a list with the path of the file, the old text and the new text
-- @tparam string source the content of the file
-- @treturn string the changed content
function M.apply(edit, source)
  local path, from, to = table.unpack(edit)
  local first, last = source:find(from, 1, true)
  if not first then error(("%s: not found: %s"):format(path, from), 0) end
  if source:find(from, first + 1, true) then error(("%s: found twice: %s"):format(path, from), 0) end
  return source:sub(1, first - 1) .. to .. source:sub(last + 1)
end

--- Applies the edits of a bug, in their order.
-- @tparam {table,...} list the edits
-- @tparam function read path -> the content of the file
-- @treturn table path -> the changed content
function M.apply_all(list, read)
  local sources <const> = {}
  for _, edit in ipairs(list) do
    local path <const> = edit[1]
    if not (path:find "^src/.*%.c$" or path:find "^lua/.*%.lua$" or path:find "^scenarios/.*%.lua$") then
      error(path .. ": expected a C file in src/, or a Lua file in lua/ or scenarios/", 0)
    end
    sources[path] = M.apply(edit, sources[path] or read(path))
  end
  return sources
end

return M
