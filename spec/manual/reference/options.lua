--- Generates the reference of the options from kvserver.node.options, for `make reference`.
--
--     file:write(require("spec.manual.reference.options").text())
local options = require "kvserver.node.options"

local M = {}

--- The path of the page.
M.PATH = "src/manual/reference/options.md"

local INTRODUCTION <const> = [[
# Options

<!-- `make reference` generates this page from lua/kvserver/node/options.lua. -->

These are the options of `kvserver`. [Configuring a node](../configuration.md#options) says how to write them on the
command line and in a file.
]]
local MIB <const> = 1024 * 1024

local function default_of(row)
  if row.default == nil or not row.argument then return "" end
  if math.type(row.default) == "integer" and row.default % MIB == 0 and row.default > 0 then
    return ("%d (%d MiB)"):format(row.default, row.default // MIB)
  end
  return tostring(row.default)
end

-- A "|" ends a cell of a table, even in code.
local function cell(text)
  return (text:gsub("|", "\\|"))
end

--- Returns the text of the page.
-- @treturn string
function M.text()
  local rows <const> = {}
  for _, group in ipairs(options.groups) do
    rows[#rows + 1] = ("\n## %s\n\n| option | default | meaning |\n|---|---|---|\n"):format(group.title)
    for _, row in ipairs(group.rows) do
      local flag <const> = "--" .. row.name .. (row.argument and " " .. row.argument or "")
      rows[#rows + 1] = ("| `%s` | %s | %s |\n"):format(cell(flag), default_of(row), cell(row.help)):gsub("  ", " ")
    end
  end
  return INTRODUCTION .. table.concat(rows)
end

return M
