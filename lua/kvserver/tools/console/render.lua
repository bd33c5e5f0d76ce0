--- Writes values as text, in one of the formats of kvserver.tools.console.options.
--
--     render.text({ a = { 1, 2 } }, { format = "yaml" })   --> "a:\n  - 1\n  - 2"
--
-- For each format, there is a function that writes a view (kvserver.tools.console.view).
local csv_writer = require "kvserver.admin.transfer.csv_writer"
local editline = require "kvserver.editline"
local json = require "kvserver.json"
local texts = require "kvserver.base.texts"
local types = require "kvserver.types"
local views = require "kvserver.tools.console.view"

local M = {}

-- ---- YAML ----

local WORDS <const> = { ["true"] = true, ["false"] = true, null = true, yes = true, no = true, on = true, off = true,
  ["nil"] = true, y = true, n = true, ["~"] = true }

local function is_plain(text)
  return text:find "^[%a_/][%w_./ -]*$" and not text:find " $" and not WORDS[text:lower()]
end

local function string_text(bytes)
  if not types.utf8_valid(bytes) then return ('!!binary "%s"'):format(types.base64_encode(bytes)) end
  if is_plain(bytes) then return bytes end
  return (json.encode(bytes):gsub("\x7f", "\\x7f"):gsub("\xc2[\x80-\x9f]", function(character)
    return ("\\x%02x"):format(utf8.codepoint(character))
  end))
end

local FLOATS <const> = { inf = ".inf", ["-inf"] = "-.inf", nan = ".nan", ["-nan"] = ".nan" }

local function leaf_text(view)
  if view == json.null then return "null" end
  if type(view) == "string" then return string_text(view) end
  if type(view) == "table" then return "null # " .. views.text(view) end
  return FLOATS[tostring(view)] or tostring(view)
end

local add_yaml

-- Adds one YAML item to `lines`. `mark` precedes the value: the key of a field, or the dash of a list item.
local function add_item(lines, indent, mark, view, show)
  if not views.has_parts(view) then
    lines[#lines + 1] = indent .. mark .. " " .. show(view)
  elseif #(view.keys or view) == 0 then
    lines[#lines + 1] = indent .. mark .. (view.keys and " {}" or " []")
  elseif mark == "-" then
    local first <const> = #lines + 1
    add_yaml(lines, indent .. "  ", view, show)
    lines[first] = indent .. "- " .. lines[first]:sub(#indent + 3)
  else
    lines[#lines + 1] = indent .. mark
    add_yaml(lines, indent .. "  ", view, show)
  end
end

function add_yaml(lines, indent, view, show)
  for i, item in ipairs(view.values or view) do
    add_item(lines, indent, view.keys and show(view.keys[i]) .. ":" or "-", item, show)
  end
end

-- Writes a view as YAML. `show` (default: leaf_text) writes a view that is neither a list nor a record.
local function yaml_text(view, show)
  show = show or leaf_text
  if not views.has_parts(view) then return show(view) end
  local lines <const> = {}
  add_yaml(lines, "", view, show)
  if #lines == 0 then return view.kind == "list" and "[]" or "{}" end
  return table.concat(lines, "\n")
end

-- ---- tables: a list of records as an aligned table, a record as `key = value`, nested values as YAML ----

local COLUMNS_DEFAULT <const> = 80
-- Fields that contain numeric identifiers. These numbers are written without thousands separators.
local IDENTIFIER_FIELDS <const> = { pid = true, port = true }
local BOLD <const>, NORMAL <const> = "\27[1m", "\27[0m"

local function pad(text, width, right)
  local blanks <const> = (" "):rep(width - editline.width(text))
  return right and blanks .. text or text .. blanks
end

local function wrap(text, width)
  if not width or editline.width(text) <= width then return { text } end
  local lines, line, used = {}, "", 0
  for character in text:gmatch(utf8.charpattern) do
    local wide <const> = editline.width(character)
    if used + wide > width and used > 0 then
      lines[#lines + 1], line, used = line, "", 0
    end
    line, used = line .. character, used + wide
  end
  lines[#lines + 1] = line
  return lines
end

local function value_text(key, view, style)
  return views.text(view, { thousands = style.thousands and not IDENTIFIER_FIELDS[key] })
end

-- ---- lists of records ----

local function heading(key, style, narrow)
  if not narrow then return wrap(views.text(key), style.cell_max) end
  local lines <const> = {}
  for word in views.text(key):gmatch "[^_]+_?" do
    for _, line in ipairs(wrap(word, style.cell_max)) do lines[#lines + 1] = line end
  end
  return lines
end

-- Returns a column of a table: a list of cells, with the heading as cell 0. Each cell is a list of lines. The field
-- `right` is true if the column contains only numbers; such a column is right-aligned.
local function make_column(list, key, style, narrow)
  local column <const> = { [0] = heading(key, style, narrow), width = 0, right = true }
  for i, record in ipairs(list) do
    local view <const> = views.field(record, key)
    local is_empty <const> = view == nil or view == json.null
    column[i] = wrap(is_empty and "" or value_text(key, view, style), style.cell_max)
    column.right = column.right and (is_empty or type(view) == "number")
  end
  for i = 0, #list do
    for _, line in ipairs(column[i]) do column.width = math.max(column.width, editline.width(line)) end
  end
  return column
end

local function add_row(lines, columns, i, style)
  local height = 1
  for _, column in ipairs(columns) do height = math.max(height, #column[i]) end
  for n = 1, height do
    local cells <const> = {}
    for at, column in ipairs(columns) do cells[at] = pad(column[i][n] or "", column.width, column.right) end
    local line <const> = (" " .. table.concat(cells, " | ")):match "^.*[^ ]" or ""
    lines[#lines + 1] = i == 0 and style.colour and BOLD .. line .. NORMAL or line
  end
end

local function grid(list, style, narrow)
  local columns <const>, rules <const>, lines <const>, width = {}, {}, {}, -1
  for i, key in ipairs(views.columns(list)) do
    columns[i] = make_column(list, key, style, narrow)
    rules[i] = ("-"):rep(columns[i].width + 2)
    width = width + columns[i].width + 3
  end
  if style.terminal and width > (style.columns or COLUMNS_DEFAULT) then return nil end
  add_row(lines, columns, 0, style)
  lines[#lines + 1] = table.concat(rules, "+")
  for i in ipairs(list) do add_row(lines, columns, i, style) end
  return table.concat(lines, "\n")
end

-- ---- one record ----

local function field_lines(record, style)
  local lines <const>, width = {}, 0
  for _, key in ipairs(record.keys) do width = math.max(width, editline.width(views.text(key))) end
  for i, key in ipairs(record.keys) do
    for n, line in ipairs(wrap(value_text(key, record.values[i], style), style.cell_max)) do
      lines[#lines + 1] = n == 1 and pad(views.text(key), width) .. " = " .. line or (" "):rep(width + 3) .. line
    end
  end
  return table.concat(lines, "\n")
end

-- Returns whether each value of a record fits on the line of its key. A list or record fits only if it is short and
-- contains no nested lists or records.
local function is_flat(record, style)
  for _, view in ipairs(record.values) do
    if views.has_parts(view) then
      for _, item in ipairs(view.values or view) do
        if views.has_parts(item) then return false end
      end
      if editline.width(views.text(view)) > (style.columns or COLUMNS_DEFAULT) // 2 then return false end
    end
  end
  return true
end

-- Writes a view as a table, as `key = value` lines, or as YAML. Fields of `style`:
--
--   terminal   true: a table that is wider than `columns` gets narrow headings, or is shown field by field
--   expanded   true: records are always shown field by field
--   cell_max   the maximum width of a table cell; longer text is wrapped
--   thousands  true: integers get thousands separators
--   colour     true: headings are bold
local function table_text(view, style)
  if views.is_rows(view) then
    local text <const> = not style.expanded and (grid(view, style, false) or grid(view, style, true))
    if text then return text end
    local parts <const> = {}
    for i, record in ipairs(view) do parts[i] = ("-[ %d ]-----\n%s"):format(i, field_lines(record, style)) end
    return table.concat(parts, "\n")
  end
  if not views.has_parts(view) then return views.text(view, { keep_lines = true }) end
  if #(view.kind == "record" and view.keys or view) == 0 then return "(none)" end
  if view.kind == "record" and is_flat(view, style) then return field_lines(view, style) end
  return yaml_text(view, function(leaf)
    local text <const> = views.text(leaf, { thousands = style.thousands })
    local is_ambiguous <const> = text == "" or text == "nil" or text == "true" or text == "false" or tonumber(text)
    return type(leaf) == "string" and is_ambiguous and '"' .. text .. '"' or text
  end)
end

local formats <const> = { table = table_text, yaml = function(view) return yaml_text(view) end }

-- ---- JSON ----

-- Writes a view as JSON. Values that JSON cannot represent are converted:
--   - a string that is not UTF-8 becomes {"base64":"..."}
--   - a function or userdata becomes {"other":"function: 0x..."}
--   - inf and nan become strings
function formats.json(view)
  if type(view) == "string" and not types.utf8_valid(view) then
    return ('{"base64":"%s"}'):format(types.base64_encode(view))
  elseif math.type(view) == "float" and (view ~= view or view == math.huge or view == -math.huge) then
    return ('"%s"'):format(view)
  elseif type(view) ~= "table" then
    return json.encode(view)
  elseif view.kind == "other" then
    return json.encode { other = view.text }
  end
  local parts <const> = {}
  if view.kind == "list" then
    for i, item in ipairs(view) do parts[i] = formats.json(item) end
    return "[" .. table.concat(parts, ",") .. "]"
  end
  for i, key in ipairs(view.keys) do
    local name <const> = type(key) == "string" and types.utf8_valid(key) and key or views.text(key)
    parts[i] = json.encode(name) .. ":" .. formats.json(view.values[i])
  end
  return "{" .. table.concat(parts, ",") .. "}"
end

-- ---- raw: strings without quotes, other values as JSON ----

function formats.raw(view)
  if view == json.null then return "nil" end
  return type(view) == "string" and view or formats.json(view)
end

function formats.auto(view, style)
  return (style.terminal and formats.table or formats.raw)(view, style)
end

-- ---- CSV (RFC 4180, but lines end in LF) ----

-- Some spreadsheets also split at semicolons and tabs outside quotes.
local function csv_line(values, count)
  local cells <const> = {}
  for i = 1, count do
    local value <const> = values[i]
    local text = (value == nil or value == json.null) and "" or formats.raw(value)
    if type(value) == "string" then text = csv_writer.as_text(text) end
    cells[i] = text:find '[",;\t\r\n]' and '"' .. text:gsub('"', '""') .. '"' or text
  end
  return table.concat(cells, ",")
end

local function fields(record, columns)
  local values <const> = {}
  for i, key in ipairs(columns) do values[i] = views.field(record, key) end
  return values
end

function formats.csv(view)
  if not views.has_parts(view) then return csv_line({ view }, 1) end
  local lines <const> = {}
  if views.is_rows(view) then
    local columns <const> = views.columns(view)
    lines[1] = csv_line(columns, #columns)
    for i, record in ipairs(view) do lines[i + 1] = csv_line(fields(record, columns), #columns) end
  elseif view.kind == "list" then
    for i, item in ipairs(view) do lines[i] = csv_line({ item }, 1) end
  else
    for i, key in ipairs(view.keys) do lines[i] = csv_line({ key, view.values[i] }, 2) end
  end
  return table.concat(lines, "\n")
end

-- ---- Markdown ----

local function markdown_line(values, count)
  local cells <const> = {}
  for i = 1, count do cells[i] = values[i] == nil and "" or views.text(values[i]):gsub("[|\\`*_<>]", "\\%0") end
  return "| " .. table.concat(cells, " | ") .. " |"
end

function formats.markdown(view)
  local columns
  local rows <const> = {}
  if views.is_rows(view) then
    columns = views.columns(view)
    for i, record in ipairs(view) do rows[i] = fields(record, columns) end
  elseif type(view) == "table" and view.kind == "record" then
    columns = { "key", "value" }
    for i, key in ipairs(view.keys) do rows[i] = { key, view.values[i] } end
  else
    return "```\n" .. yaml_text(view) .. "\n```"
  end
  local lines <const>, rules <const> = { markdown_line(columns, #columns) }, {}
  for i = 1, #columns do
    rules[i] = "---:"
    for _, row in ipairs(rows) do
      if row[i] ~= nil and type(row[i]) ~= "number" then rules[i] = "---" end
    end
  end
  lines[2] = "| " .. table.concat(rules, " | ") .. " |"
  for _, row in ipairs(rows) do lines[#lines + 1] = markdown_line(row, #columns) end
  return table.concat(lines, "\n")
end

-- ---- Lua: the text is valid code; functions and userdata are written as nil, followed by a comment ----

local LUA_COLUMNS <const> = 100

function formats.lua(view, _, indent)
  indent = indent or ""
  if view == json.null then return "nil" end
  if type(view) == "string" then return texts.lua_string(view) end
  -- Writes a float with 14 digits if that loses no precision. Otherwise uses %q, which also writes inf as valid Lua.
  if math.type(view) == "float" then
    local short <const> = ("%.14g"):format(view)
    return tonumber(short) == view and tostring(view) or ("%q"):format(view)
  end
  if type(view) ~= "table" then return tostring(view) end
  if view.kind == "other" then return ("nil --[[ %s ]]"):format(view.text:gsub("[%c%]]", "?")) end
  local function items(deeper)
    local parts <const> = {}
    for i, item in ipairs(view.values or view) do
      local key <const> = view.keys and view.keys[i]
      local name = ""
      if type(key) == "string" and key:find "^[%a_][%w_]*$" and load(key .. " = 1", "=", "t") then
        name = key .. " = "
      elseif key ~= nil then
        name = "[" .. formats.lua(key) .. "] = "
      end
      parts[i] = name .. formats.lua(item, nil, deeper)
    end
    return parts
  end
  local parts <const> = items(indent)
  if #parts == 0 then return "{}" end
  local short <const> = "{ " .. table.concat(parts, ", ") .. " }"
  if #short + #indent <= LUA_COLUMNS and not short:find("\n", 1, true) then return short end
  local deeper <const> = indent .. "  "
  return "{\n" .. deeper .. table.concat(items(deeper), ",\n" .. deeper) .. ",\n" .. indent .. "}"
end

--- Returns a value as text.
-- @param value
-- @tparam table style `format`, `terminal` (true: the text is for a terminal), and the fields listed at table_text
-- @treturn string the text, without a final newline
-- @treturn integer the number of items that were omitted because of the limit for terminals
function M.text(value, style)
  local view <const>, left_out = views.of(value, style.terminal)
  local text = formats[style.format](view, style)
  if style.terminal and style.format ~= "auto" and style.format ~= "table" then text = texts.terminal(text, true) end
  return text, left_out
end

return M
