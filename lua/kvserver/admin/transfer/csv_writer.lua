--- Writes an export as CSV, which kvserver.admin.transfer.csv reads. The fields are those of a format in
-- kvserver.admin.transfer.formats.
--
--     csv_writer.entry("sum", "=1+1")   --> "sum,'=1+1\n"
--
-- An export has the columns value_base64, flags and ttl_ms only if a key needs them.
local types = require "kvserver.types"

local M = {}

local find <const>, byte <const> = string.find, string.byte
local has_any <const>, utf8_valid <const> = types.has_any, types.utf8_valid
local HASH <const>, SPACE <const> = byte("# ", 1, -1)
local SPECIAL_STARTS <const> = {} -- the first bytes of formulas and comments
for _, first in ipairs { byte("=+-@'# \v\f", 1, -1) } do SPECIAL_STARTS[first] = true end

--- Returns whether a spreadsheet would run a text as a formula, once the apostrophes before it are gone. A number with
-- a sign is harmless.
-- @tparam string text
-- @treturn boolean
function M.is_formula(text)
  if not find(text, "^'*%s*[=+%-@]") and not find(text, "^'*[\t\r]") then return false end
  local after_digits <const> = text:match "^'*[+-]?%d+()" -- one pattern for the number would take quadratic time
  return not (after_digits and find(text, "^%.?%d*$", after_digits))
end

--- Puts an apostrophe before a text that a spreadsheet would run as a formula. A formula that already has apostrophes
-- gets one more, so that an import can always remove one.
-- @tparam string text
-- @treturn string
function M.as_text(text)
  return M.is_formula(text) and "'" .. text or text
end

-- Returns a cell; nil if the bytes are not text. Some spreadsheets also split at semicolons and tabs outside quotes.
local function cell_text(text)
  if not utf8_valid(text) then return nil end
  local needs_quotes <const> = has_any(text, '",;\t\r\n') or byte(text, -1) == SPACE or text == "key"
  local first <const> = byte(text)
  if not needs_quotes and not SPECIAL_STARTS[first] then return text end
  if find(text, "\0", 1, true) then return nil end
  text = M.as_text(text)
  return (needs_quotes or first == SPACE or first == HASH) and '"' .. text:gsub('"', '""') .. '"' or text
end

local HAS_NUL <const> = "a binary key has a NUL in this export, which a spreadsheet may drop"

-- Returns the cell of a key, and a warning.
local function key_cell(key)
  local cell <const> = cell_text(key)
  if cell then return cell end
  return '"' .. M.as_text(key):gsub('"', '""') .. '"', HAS_NUL
end

-- Returns the format that has these further columns.
local function writer(has_base64, has_flags, has_ttl)
  local format <const> = { has_flags = true, has_ttl = true }
  format.first = "key,value" .. (has_base64 and ",value_base64" or "") .. (has_flags and ",flags" or "")
    .. (has_ttl and ",ttl_ms" or "") .. "\n"
  function format.entry(key, value, flags, ttl_ms)
    local cell = cell_text(value)
    if not (cell or has_base64) or flags and not has_flags or ttl_ms and not has_ttl then
      return nil, writer(has_base64 or not cell, has_flags or flags ~= nil, has_ttl or ttl_ms ~= nil)
    end
    if has_base64 then cell = cell and cell .. "," or "," .. cell_text(types.base64_encode(value)) end
    if has_flags then cell = cell .. "," .. (flags or "") end
    if has_ttl then cell = cell .. "," .. (ttl_ms or "") end
    local name <const>, warning <const> = key_cell(key)
    return name .. "," .. cell .. "\n", warning
  end
  return format
end

for name, field in pairs(writer()) do M[name] = field end

return M
