--- CSV for imports (RFC 4180), as spreadsheets save it:
--
--     key,value
--     colour,red
--     sum,'=1+1
--
-- The header names the columns, in any order and letter case, and shows the separator. An apostrophe keeps a formula
-- text; an import removes it.
local json_formats = require "kvserver.admin.transfer.json_formats"
local source = require "kvserver.admin.transfer.source"
local spelling = require "kvserver.base.spelling"
local types = require "kvserver.types"
local values = require "kvserver.base.values"

local M = {}

local find <const>, byte <const> = string.find, string.byte
local QUOTE <const>, APOSTROPHE <const>, HASH <const>, SPACE <const>, TAB <const> = byte("\"'# \t", 1, -1)
local SEPARATORS <const> = { ",", ";", "\t", "|" }
local TITLE_LINES_MAX <const> = 100
local HEADER_BYTES_MAX <const>, CELLS_MAX <const> = 1 << 20, 16384 -- a spreadsheet has no more columns
local CELL_BYTES_MAX <const> = 22 << 20 -- fits the largest value in base64
local NAMES <const> = {
  key = "key", keys = "key", name = "name", variable = "name", value = "value", values = "value",
  value_base64 = "value_base64", flags = "flags", ttl_ms = "ttl_ms", created = "history", modified = "history",
  lease = "lease", expires_in_ms = "expires_in_ms",
}

local function from_text(cell)
  return byte(cell) == APOSTROPHE and types.is_formula(cell) and cell:sub(2) or cell
end

-- ---- reading ----

local function trim(text)
  local first <const> = find(text, "%S")
  return first and text:match(".*%S", first) or ""
end

-- Reads a quoted cell, which can have several lines. `at` is the position after the opening quote. Returns the cell,
-- the line in which it ends, the position after the closing quote, and that line's end; nil if the cell has no end.
local function read_quoted(text, at, ending, next_line)
  local quote = find(text, '"', at, true)
  if quote and byte(text, quote + 1) ~= QUOTE then return text:sub(at, quote - 1), text, quote + 1, ending end
  local add <const>, collected <const> = source.collector()
  while true do
    if not quote then
      local following, _, its_ending
      if #text - at < CELL_BYTES_MAX and add(text:sub(at) .. ending) <= CELL_BYTES_MAX then
        following, _, its_ending = next_line()
      end
      if not following then return nil end
      text, at, ending = following, 1, its_ending
    elseif byte(text, quote + 1) == QUOTE then
      if add(text:sub(at, quote)) > CELL_BYTES_MAX then return nil end
      at = quote + 2
    else
      add(text:sub(at, quote - 1))
      return collected(), text, quote + 1, ending
    end
    quote = find(text, '"', at, true)
  end
end

-- Splits a row. Returns its cells, and the set of the positions of quoted cells; or nil and a message.
local function split(text, ending, layout, next_line)
  local cells <const>, separator <const>, quoted, at = {}, layout.separator, nil, 1
  while true do
    if layout.is_padded then at = find(text, "[^ ]", at) or #text + 1 end
    local cell, stop
    if byte(text, at) == QUOTE then
      cell, text, at, ending = read_quoted(text, at + 1, ending, next_line)
      if not cell then return nil, "a quoted cell has no closing quote" end
      stop = find(text, "[^ ]", at)
      if stop and text:sub(stop, stop) ~= separator then
        return nil, ("expected %s after a quoted cell; write a quote in a cell as two quotes"):format(
          values.quote(separator))
      end
      quoted = quoted or {}
      quoted[#cells + 1] = true
    else
      stop = find(text, separator, at, true)
      cell = text:sub(at, stop and stop - 1)
      if layout.is_padded then cell = trim(cell) end
    end
    cells[#cells + 1] = cell
    if not stop then return cells, quoted end
    if #cells == CELLS_MAX then return nil, ("expected at most %d cells in a row"):format(CELLS_MAX) end
    at = stop + 1
  end
end

local function no_more_lines() end

--- Returns the layout of a file if a line is its header.
-- @tparam string text the line
-- @treturn ?table `separator`, `cells`, and the position of each column, such as `key`
function M.header(text)
  if #text > HEADER_BYTES_MAX then return nil end
  for _, separator in ipairs(SEPARATORS) do
    local layout <const> = { separator = separator, is_padded = true }
    layout.cells = split(text, "", layout, no_more_lines) or {}
    for i, cell in ipairs(layout.cells) do
      local name <const> = NAMES[trim(cell):lower()]
      layout.twice = layout.twice or name ~= "history" and layout[name] and name
      if name then layout[name] = i end
    end
    layout.key = layout.key or layout.name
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

local function emit_row(input, line, layout, cells, quoted, emit)
  for i = layout.key + 1, #cells do
    if cells[i] ~= "" and (layout.cells[i] or "") == "" then
      input:fail(line, "the header has no column for cell %d; put a value with %s in double quotes", i,
        values.quote(layout.separator))
    end
  end
  local key <const>, value, encoded <const> = cells[layout.key], cells[layout.value], cells[layout.value_base64]
  if not key or not value and not encoded then
    input:fail(line, "expected %d cells with %s between them, got %d", #layout.cells, values.quote(layout.separator),
      #cells)
  end
  if not (quoted and quoted[layout.key]) and (byte(key) == SPACE or byte(key, -1) == SPACE or byte(key) == TAB) then
    input:fail(line, "the key %s has spaces around it; remove them, or put the key in double quotes",
      spelling.quote(key))
  end
  input:check_utf8(line, key)
  if encoded and encoded ~= "" then
    if value and value ~= "" then input:fail(line, "value and value_base64 are mutually exclusive") end
    value = types.base64_decode(from_text(encoded))
      or input:fail(line, "value_base64: expected base64, got %s", values.quote(encoded))
  else
    value = from_text(value or "")
    input:check_utf8(line, value)
  end
  local flags <const>, ttl_ms <const> = cells[layout.flags], cells[layout.ttl_ms]
  if not ttl_ms or ttl_ms == "" then
    -- A table of another subject can have a column with one of these names, too.
    local lease <const> = cells[layout.lease or layout.expires_in_ms]
    input:check_lease(line, lease and lease:match "^%d+$")
  end
  emit(line, from_text(key), value, flags ~= "" and json_formats.flags(input, line, flags) or nil,
    ttl_ms ~= "" and ttl_ms or nil)
end

-- A spreadsheet does not quote a first cell that begins with #, so such a line is a comment only if it is no valid row.
local function check_comment(input, line, layout, text)
  if not find(text, layout.separator, 1, true) then return end
  local cells <const> = split(text, "", layout, no_more_lines)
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
  local content <const> = ("[^ \t%s]"):format(layout.separator)
  for text, line, ending in next_line do
    if byte(text) == HASH then
      check_comment(input, line, layout, text)
    elseif text == header then
      input:fail(line, "the header occurs again; remove this line")
    elseif find(text, content) then
      local cells <const>, quoted = split(text, ending, layout, next_line)
      if not cells then input:fail(line, "%s", quoted) end
      if cells[layout.key] ~= "" or table.concat(cells) ~= "" then
        emit_row(input, line, layout, cells, quoted, emit)
      end
    end
  end
end

return M
