--- Generates src/ui/fault_texts.js from the table of faults, for `make reference`.
local faults = require "kvserver.world.faults"
local values = require "kvserver.base.values"

local M = {}

--- The path of the file.
M.PATH = "src/ui/fault_texts.js"

local WIDTH <const> = 120
local HEAD <const> = [[
// @ts-check
// `make reference` generates this file from the field `texts` of the rows in lua/kvserver/lab/world/faults.lua.

/** @type {Record<string, {text: string, endedBy?: string, ending?: string, isMinor?: boolean}>} */
export const FAULT_TEXTS = {
]]

--- Returns the texts of all rows.
-- @treturn table the `fault` of a record -> its item of `texts`
function M.all()
  local all <const> = {}
  for _, row in ipairs(faults.rows) do
    for record, about in pairs(row.texts or {}) do
      assert(not all[record], record .. ": two rows describe this record")
      all[record] = about
    end
  end
  return all
end

--- Returns the content of the file.
-- @treturn string
function M.text()
  local all <const>, parts <const> = M.all(), { HEAD }
  for _, record in ipairs(values.sorted_keys(all)) do
    local about <const> = all[record]
    local first <const> = ("  %s: { text: %q"):format(record, about[1])
    local rest <const> = (about.ended_by and (", endedBy: %q, ending: %q"):format(about.ended_by, about.ending) or "")
      .. (about.is_minor and ", isMinor: true" or "") .. " },"
    parts[#parts + 1] = first .. (#first + #rest > WIDTH and rest:gsub("^, ", ",\n    ") or rest) .. "\n"
  end
  return table.concat(parts) .. "};\n"
end

return M
