--- Writes values as text, in one of the formats of kvserver.tools.console.options.
--
--     render.text({ a = { 1, 2 } }, { format = "yaml" })   --> "a:\n  - 1\n  - 2"
--
-- For each format, there is a function that writes a view (kvserver.tools.session.view).
local editline = require "kvserver.editline"
local json = require "kvserver.json"
local texts = require "kvserver.base.texts"
local types = require "kvserver.types"
local view_of = require("kvserver.tools.session.view").of
local views = require "kvserver.views"

local M = {}

local OTHER <const> = { ["function"] = true, thread = true, userdata = true } -- types that no format can express

-- Iterates over a list or a record. Each step returns a position and a value; for a record, also the key.
local function parts_of(view)
  if views.kind(view) == "list" then return ipairs(view) end
  local keys <const> = views.keys(view)
  return function(_, i)
    local key <const> = keys[i + 1]
    if key ~= nil then return i + 1, view[key], key end
  end, nil, 0
end

local function is_empty(view)
  if views.kind(view) == "list" then return view[1] == nil end
  return next(view) == nil
end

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
  if type(view) == "table" or OTHER[type(view)] then return "null # " .. views.text(view) end
  return FLOATS[tostring(view)] or texts.neutral(view)
end

local add_yaml

-- Adds one YAML item to `lines`. `mark` precedes the value: the key of a field, or the dash of a list item.
local function add_item(lines, indent, mark, view, show)
  if type(view) ~= "table" then
    lines[#lines + 1] = indent .. mark .. " " .. show(view)
  elseif is_empty(view) then
    lines[#lines + 1] = indent .. mark .. (views.kind(view) == "record" and " {}" or " []")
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
  for _, item, key in parts_of(view) do
    add_item(lines, indent, key ~= nil and show(key) .. ":" or "-", item, show)
  end
end

-- Writes a view as YAML. `show` (default: leaf_text) writes a view that is neither a list nor a record.
local function yaml_text(view, show)
  show = show or leaf_text
  if type(view) ~= "table" then return show(view) end
  local lines <const> = {}
  add_yaml(lines, "", view, show)
  if #lines == 0 then return views.kind(view) == "list" and "[]" or "{}" end
  return table.concat(lines, "\n")
end

-- ---- tables: a list of records as an aligned table, a record as `key = value`, nested values as YAML ----

local COLUMNS_DEFAULT <const> = 80

-- Returns nil if the table is too wide for the terminal. A narrow heading has a line for each word.
local function grid(list, columns, style, narrow)
  local headings <const> = {}
  for i, key in ipairs(columns) do
    headings[i] = views.text(key)
    if narrow then headings[i] = headings[i]:gsub("^_+", ""):gsub("_+", "_\n") end
  end
  return views.grid(list, columns, headings, style, style.terminal and (style.columns or COLUMNS_DEFAULT) or nil)
end

-- Returns whether each value of a record fits on the line of its key. A list or record fits only if it is short and
-- contains no nested lists or records.
local function is_flat(record, style)
  for _, view in next, record do
    if type(view) == "table" then
      for _, item in parts_of(view) do
        if type(item) == "table" then return false end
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
  local columns <const> = views.columns(view)
  if columns then
    local text <const> = not style.expanded and (grid(view, columns, style, false) or grid(view, columns, style, true))
    if text then return text end
    local parts <const> = {}
    for i, record in ipairs(view) do parts[i] = ("-[ %d ]-----\n"):format(i) .. views.fields(record, style) end
    return table.concat(parts, "\n")
  end
  if type(view) ~= "table" then return views.text(view, false, true) end
  if is_empty(view) then return "(none)" end
  if views.kind(view) == "record" and is_flat(view, style) then return views.fields(view, style) end
  return yaml_text(view, function(leaf)
    local text <const> = views.text(leaf, style.thousands)
    local is_ambiguous <const> = text == "" or text == "nil" or text == "true" or text == "false" or tonumber(text)
    return type(leaf) == "string" and is_ambiguous and '"' .. text .. '"' or text
  end)
end

local formats <const> = { table = table_text, json = views.json, yaml = function(view) return yaml_text(view) end }

-- ---- raw: strings without quotes, other values as JSON ----

function formats.raw(view)
  if view == json.null then return "nil" end
  return type(view) == "string" and view or formats.json(view)
end

function formats.auto(view, style)
  return (style.terminal and formats.table or formats.raw)(view, style)
end

-- ---- CSV (RFC 4180, but lines end in LF) ----

function formats.csv(view)
  local columns <const>, lines = views.columns(view), {}
  if columns then
    lines = { views.csv_line(columns), views.csv_rows(view, columns) }
  elseif type(view) ~= "table" then
    lines = { views.csv_line { view } }
  else
    for i, item, key in parts_of(view) do lines[i] = views.csv_line(key == nil and { item } or { key, item }) end
  end
  return table.concat(lines):sub(1, -2)
end

-- ---- Markdown ----

local function markdown_line(values, count)
  local cells <const> = {}
  for i = 1, count do cells[i] = values[i] == nil and "" or views.text(values[i]):gsub("[|\\`*_<>]", "\\%0") end
  return "| " .. table.concat(cells, " | ") .. " |"
end

function formats.markdown(view)
  local columns = views.columns(view)
  local rows <const> = {}
  if columns then
    for i, record in ipairs(view) do
      rows[i] = {}
      for at, key in ipairs(columns) do rows[i][at] = record[key] end
    end
  elseif views.kind(view) == "record" then
    columns = { "key", "value" }
    for i, item, key in parts_of(view) do rows[i] = { key, item } end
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
    return tonumber(short) == view and texts.neutral(view) or ("%q"):format(view)
  end
  if OTHER[type(view)] then return ("nil --[[ %s ]]"):format(tostring(view):gsub("[%c%]]", "?")) end
  if type(view) ~= "table" then return tostring(view) end
  local function items(deeper)
    local parts <const> = {}
    for i, item, key in parts_of(view) do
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
  local view <const>, left_out = view_of(value, style.terminal)
  local text = formats[style.format](view, style)
  if style.terminal and style.format ~= "auto" and style.format ~= "table" then text = texts.terminal(text, true) end
  return text, left_out
end

return M
