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

These are the options of `kvserver`, with their defaults in parentheses. Write them as `--name VALUE` or `--name=VALUE`,
or in a [configuration file](../configuration.md).

- A switch also takes a boolean, as in `--tokens=false`.
- `MS` and `SECONDS` can be durations, such as `1.5s` or `1m30s`.
- A `SIZE` is in bytes, or has a unit from `KiB` to `TiB` (powers of 1024), or from `kB` to `TB` (powers of 1000).
- The address of another node is `HOST:PORT` or a URL.
- `--peers`, `--join` and `--host-names` can be repeated. For other options, the last value counts.
- Typographic quotes or spaces around a value are an error, unless you set `KVSERVER_VERBATIM=1`.
- Temporary files and reports go to `TMPDIR`.
]]
local MIB <const> = 1024 * 1024

local function default_of(row)
  if row.default == nil or not row.argument then return "" end
  if math.type(row.default) == "integer" and row.default % MIB == 0 and row.default > 0 then
    return (" (%d MiB)"):format(row.default // MIB)
  end
  return (" (%s)"):format(row.default)
end

--- Returns the text of the page.
-- @treturn string
function M.text()
  local rows <const> = {}
  for _, group in ipairs(options.groups) do
    rows[#rows + 1] = ("\n## %s\n\n"):format(group.title)
    for _, row in ipairs(group.rows) do
      local flag <const> = "--" .. row.name .. (row.argument and " " .. row.argument or "")
      rows[#rows + 1] = ("- `%s`%s: %s.\n"):format(flag, default_of(row), row.help)
    end
  end
  return INTRODUCTION .. table.concat(rows)
end

return M
