--- Keeps track of the listings that were cut and not continued, so that a console, a hook or a scenario can tell its
-- user about them when it ends.
--
--     local open <const> = {}
--     cuts.add(open, row, table.pack(row.in_console(node, "a/")), "a/")
--     for _, cut in pairs(open) do print(cut.note) end
local M = {}

--- Records the result of a listing.
-- @tparam table open the name of a listing -> its cut: `note`, `results` (those of its last call), and
-- `is_continued_by` if a default limit has caused the cut
-- @tparam table row a row of kvserver.admin.commands that has the function `cut`
-- @tparam table results the packed results of the command
-- @param ... the arguments of the command
-- @treturn ?table the new cut
function M.add(open, row, results, ...)
  local listing <const>, note <const>, is_continued_by <const> = row.cut(results, ...)
  local name <const> = row.name .. " " .. listing
  local earlier <const> = open[name]
  if earlier and earlier.is_continued_by and not is_continued_by and not earlier.is_continued_by(results, ...) then
    earlier.results = results
    return nil
  end
  open[name] = note and { note = row.name .. ": " .. note, results = results, is_continued_by = is_continued_by } or nil
  return open[name]
end

return M
