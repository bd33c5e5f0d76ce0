--- Writes an export as CSV, which kvserver.admin.transfer.csv reads. The fields are those of a format in
-- kvserver.admin.transfer.formats.
--
--     csv_writer.entry("sum", "=1+1")   --> "sum,'=1+1\n"
--
-- An export has the columns value_base64, flags and ttl_ms only if a key needs them.
local texts = require "kvserver.base.texts"
local types = require "kvserver.types"

local M = {}

local csv_cell <const>, is_text <const> = types.csv_cell, texts.is_text
local HAS_NUL <const> = "a binary key has a NUL in this export, which a spreadsheet may drop"

-- Returns the format that has these further columns.
local function writer(has_base64, has_flags, has_ttl)
  local format <const> = { has_flags = true, has_ttl = true }
  format.first = "key,value" .. (has_base64 and ",value_base64" or "") .. (has_flags and ",flags" or "")
    .. (has_ttl and ",ttl_ms" or "") .. "\n"
  function format.entry(key, value, flags, ttl_ms)
    local cell = is_text(value) and csv_cell(value)
    if not (cell or has_base64) or flags and not has_flags or ttl_ms and not has_ttl then
      return nil, writer(has_base64 or not cell, has_flags or flags ~= nil, has_ttl or ttl_ms ~= nil)
    end
    if has_base64 then cell = cell and cell .. "," or "," .. csv_cell(types.base64_encode(value)) end
    if has_flags then cell = cell .. "," .. (flags or "") end
    if has_ttl then cell = cell .. "," .. (ttl_ms or "") end
    return csv_cell(key) .. "," .. cell .. "\n", not is_text(key) and HAS_NUL or nil
  end
  return format
end

for name, field in pairs(writer()) do M[name] = field end

return M
