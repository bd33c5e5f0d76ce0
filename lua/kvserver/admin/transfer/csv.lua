--- CSV for imports (RFC 4180), as spreadsheets save it:
--
--     key,value
--     colour,red
--     sum,'=1+1
--
-- The header names the columns, in any order and letter case, and shows the separator. An apostrophe keeps a formula
-- text; an import removes it.
local json_formats = require "kvserver.admin.transfer.json_formats"
local transfer = require "kvserver.transfer"
local types = require "kvserver.types"
local values = require "kvserver.base.values"

local M = {}

local find <const>, byte <const> = string.find, string.byte
local APOSTROPHE <const>, HASH <const> = byte("'#", 1, -1)
local SEPARATORS <const> = { ",", ";", "\t", "|" }
local TITLE_LINES_MAX <const> = 100
local HEADER_BYTES_MAX <const> = 1 << 20
local NAMES <const> = {
  key = "key", keys = "key", name = "name", variable = "name", value = "value", values = "value",
  value_base64 = "value_base64", flags = "flags", ttl_ms = "ttl_ms", created = "history", modified = "history",
  lease = "lease", expires_in_ms = "expires_in_ms",
}

local function from_text(cell)
  return byte(cell) == APOSTROPHE and types.is_formula(cell) and cell:sub(2) or cell
end

local function trim(text)
  local first <const> = find(text, "%S")
  return first and text:match(".*%S", first) or ""
end

--- Returns the layout of a file if a line is its header.
-- @tparam string text the line
-- @treturn ?table `separator`, `cells`, and the position of each column, such as `key`
function M.header(text)
  if #text > HEADER_BYTES_MAX then return nil end
  for _, separator in ipairs(SEPARATORS) do
    local layout <const> = { separator = separator, is_padded = true }
    layout.cells = transfer.csv_cells(text, layout) or {}
    for i, cell in ipairs(layout.cells) do
      local name <const> = NAMES[trim(cell):lower()]
      layout.twice = layout.twice or name ~= "history" and layout[name] and name
      if name then layout[name] = i end
    end
    layout.key, layout.lease = layout.key or layout.name, layout.lease or layout.expires_in_ms
    if layout.key and (layout.value or layout.value_base64) and byte(text) ~= HASH then
      -- Spaces around the names of the header show that the spaces around the other cells mean nothing.
      layout.is_padded = find(text, " " .. separator, 1, true) or find(text, separator .. " ", 1, true)
        or find(text, "^ ") or find(text, " $")
      return layout
    end
  end
  return nil
end

--- Returns the remedy for a file without a known header.
-- @tparam string text its first row, which shows the separator
-- @treturn string
function M.header_advice(text)
  local separator <const> = text:gsub('"[^"]*"', ""):match "[,;\t|]" or ","
  return ("rename these columns, or if there is no header, put %s above the first row"):format(
    separator == "\t" and "key and value with a tab between them" or "key" .. separator .. "value")
end

-- Reads up to the header. Returns its layout and its text.
local function read_header(input, next_line)
  local titles <const>, first_row = {}, nil
  for text, line in next_line do
    local layout <const> = M.header(text)
    if layout then
      if layout.twice then input:fail(line, "the header has two columns for the %s", layout.twice) end
      for _, title in ipairs(titles) do input:note(title[1], "skipped above the header: " .. title[2]) end
      for i, cell in ipairs(layout.cells) do
        local name <const> = NAMES[trim(cell):lower()]
        if cell:lower():find "^ttl" and not name then input:fail(line, "%s: expected ttl_ms", values.quote(cell)) end
        if cell ~= "" and (not name or name == "name" and i ~= layout.key) then
          input:note(line, ("the column %s is ignored"):format(values.quote(cell)))
        end
      end
      return layout, text
    end
    if find(text, '[^%s,;|"]') and not find(text, "^%s*#") and not find(text, '^"?sep=') then
      titles[#titles + 1] = { line, values.quote(text) }
      first_row = first_row or text
    end
    if #titles > TITLE_LINES_MAX then break end
  end
  input:fail(titles[1] and titles[1][1] or 1, "expected a header with the columns key and value; %s",
    M.header_advice(first_row or ""))
end

local function value_of(input, line, text, encoded)
  if encoded and encoded ~= "" then
    if text and text ~= "" then input:fail(line, "value and value_base64 are mutually exclusive") end
    return types.base64_decode(from_text(encoded))
      or input:fail(line, "value_base64: expected base64, got %s", values.quote(encoded))
  end
  if not text then return "" end
  input:check_utf8(line, text)
  return from_text(text)
end

-- A spreadsheet does not quote a first cell that begins with #, so such a line is a comment only if it is no valid row.
local function check_comment(input, line, layout, text)
  if not find(text, layout.separator, 1, true) then return end
  local cells <const> = transfer.csv_cells(text, layout)
  local doubt <const> = ("the line can be a comment or a key; put the first cell in double quotes, or remove each %s "
    .. "from the comment"):format(values.quote(layout.separator))
  if not cells or find(text, "^#[^%s#]") then input:fail(line, "%s", doubt) end
  if table.concat(cells, "", 2) == "" then return input:doubt(line, "csv", doubt, "to skip the line") end
  local has_value <const> = cells[layout.value] or cells[layout.value_base64]
  if cells[layout.key] and has_value and table.concat(cells, "", #layout.cells + 1) == "" then
    input:fail(line, "%s", doubt)
  end
end

function M.read(input, emit)
  local next_line <const> = input:lines()
  local layout <const>, header <const> = read_header(input, next_line)
  local function on_comment(line, text) check_comment(input, line, layout, text) end
  for line, key, text, encoded, flags, ttl_ms, lease in transfer.csv_rows(next_line, layout, header, on_comment) do
    local value <const> = value_of(input, line, text, encoded)
    if ttl_ms == "" then ttl_ms = nil end
    -- A table of another subject can have a column with the name of a lease, too.
    if lease and not ttl_ms then input:check_lease(line, lease:match "^%d+$") end
    emit(line, from_text(key), value, flags and flags ~= "" and json_formats.flags(input, line, flags) or nil, ttl_ms)
  end
end

return M
