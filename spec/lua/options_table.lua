--- Generates the table of options in src/manual/configuration.md from kvserver.node.options, for `make reference`.
--
--     local options_table = require "spec.lua.options_table"
--     file:write(options_table.fill_in(document))
local options = require "kvserver.node.options"

local M = {}

local BEGIN <const> = "| option | default | meaning |\n|---|---|---|\n"
local MIB <const> = 1024 * 1024

local function default_of(row)
  if row.default == nil or not row.argument then return "" end
  if math.type(row.default) == "integer" and row.default % MIB == 0 and row.default > 0 then
    return ("%d (%d MiB)"):format(row.default, row.default // MIB)
  end
  return tostring(row.default)
end

--- Returns the document with an up-to-date table. The table begins with its header row and ends at an empty line.
function M.fill_in(document)
  local first <const>, last = document:find(BEGIN, 1, true)
  local rest <const> = last and document:find("\n\n", last, true)
  if not rest then error("src/manual/configuration.md: the table of options is missing", 0) end
  local rows <const> = {}
  for i, row in ipairs(options.rows) do
    local flag <const> = "--" .. row.name .. (row.argument and " " .. row.argument or "")
    rows[i] = ("| `%s` | %s | %s |"):format(flag, default_of(row), row.help):gsub("  ", " ")
  end
  return document:sub(1, first - 1) .. BEGIN .. table.concat(rows, "\n") .. document:sub(rest)
end

return M
