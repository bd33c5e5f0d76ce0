--- Converts Lua values to views, which kvserver.tools.console.render formats as text.
--
-- A view is json.null (for nil), a boolean, a number, a string, or one of these tables:
--
--     { kind = "list", "a", "b", columns = {"id", "role"} }
--     { kind = "record", keys = {"id", 1}, values = {"n1", true} }
--     { kind = "other", text = "function: 0x55d0" }
--
-- The keys of a record are ordered: first the keys listed in `columns` in the table's metatable, then numbers, then
-- strings. An empty table is a list, unless its metatable has `is_record`. A cyclic reference to a table becomes a view
-- of the kind "other".
local json = require "kvserver.json"
local texts = require "kvserver.base.texts"
local types = require "kvserver.types"

local M = {}

-- Limits for a value that is printed on a terminal. Other output has no limits. ITEMS_MAX applies to each item of the
-- outermost table, so a list keeps all its rows.
M.ITEMS_MAX = 10000
M.STRING_BYTES_MAX = 65536

local function before(a, b)
  local kind_a <const>, kind_b <const> = type(a), type(b)
  if kind_a ~= kind_b then return kind_a < kind_b end -- "number" < "string"
  return (kind_a == "number" or kind_a == "string") and a < b
end

local function columns_of(value)
  local metatable <const> = getmetatable(value)
  return type(metatable) == "table" and metatable.columns or nil
end

local function keys_of(value)
  local keys <const>, named <const>, rest <const> = {}, {}, {}
  for _, name in ipairs(columns_of(value) or {}) do
    if rawget(value, name) ~= nil then keys[#keys + 1], named[name] = name, true end
  end
  for key in next, value do
    if not named[key] then rest[#rest + 1] = key end
  end
  table.sort(rest, before)
  return table.move(rest, 1, #rest, #keys + 1, keys)
end

local function is_list(value)
  local metatable <const> = getmetatable(value)
  if type(metatable) == "table" and metatable.is_record then return false end
  local count = 0
  for key in next, value do
    if math.type(key) ~= "integer" then return false end
    count = count + 1
  end
  return count == rawlen(value)
end

local view_of

local function add_items(state, keys, is_outermost, add)
  for i, key in ipairs(keys) do
    if is_outermost then state.items = 0 end
    if state.items >= state.items_max then
      state.left_out = state.left_out + #keys - i + 1
      return
    end
    state.items = state.items + 1
    add(i, key)
  end
end

local function view_of_table(state, value)
  local is_outermost <const> = rawequal(value, state.outermost)
  state.path[value] = true
  local view
  if is_list(value) then
    view = { kind = "list", columns = columns_of(value) }
    add_items(state, value, is_outermost, function(i, item) view[i] = view_of(state, item) end)
  else
    view = { kind = "record", keys = {}, values = {} }
    add_items(state, keys_of(value), is_outermost, function(i, key)
      view.keys[i], view.values[i] = view_of(state, key), view_of(state, rawget(value, key))
    end)
  end
  state.path[value] = nil
  return view
end

function view_of(state, value)
  local kind <const> = type(value)
  if value == nil then return json.null end
  if kind == "table" and state.path[value] then return { kind = "other", text = "(a table inside itself)" } end
  if kind == "table" then return view_of_table(state, value) end
  if kind == "string" and #value > state.string_bytes_max then
    local last <const> = utf8.offset(value, 0, state.string_bytes_max + 1) - 1
    return ("%s... (%d bytes)"):format(value:sub(1, last), #value)
  end
  if kind == "function" or kind == "thread" or kind == "userdata" and value ~= json.null then
    return { kind = "other", text = tostring(value) }
  end
  return value
end

--- Converts a value to a view.
-- @param value
-- @tparam[opt=false] boolean terminal true: applies the limits for terminals
-- @return the view
-- @treturn integer the number of items that the view leaves out because of the limits
function M.of(value, terminal)
  local state <const> = {
    outermost = value, path = {}, items = 0, left_out = 0, items_max = terminal and M.ITEMS_MAX or math.huge,
    string_bytes_max = terminal and M.STRING_BYTES_MAX or math.huge,
  }
  return view_of(state, value), state.left_out
end

-- ---- one value on one line ----

--- Writes an integer. If it has more than four digits, commas separate groups of three digits.
-- @tparam integer number
-- @treturn string
function M.thousands(number)
  local text <const> = ("%d"):format(number)
  if number > -10000 and number < 10000 then return text end
  return (text:reverse():gsub("(%d%d%d)", "%1,"):gsub(",(-?)$", "%1"):reverse())
end

--- Writes a view as one line of text.
-- @param view
-- @tparam[opt] table style `thousands` (true: adds thousands separators), `keep_lines` (true: strings keep their line
-- ends)
-- @treturn string text that is safe on a terminal
function M.text(view, style)
  style = style or {}
  if view == json.null then return "nil" end
  if type(view) == "string" then
    local text <const> = texts.terminal(view, style.keep_lines)
    return types.utf8_valid(view) and text or ("%s (%s bytes)"):format(text, M.thousands(#view))
  end
  if math.type(view) == "integer" and style.thousands then return M.thousands(view) end
  if type(view) ~= "table" then return tostring(view) end
  if view.kind == "other" then return texts.terminal(view.text) end
  local parts <const> = {}
  for i, item in ipairs(view.values or view) do
    parts[i] = (view.keys and M.text(view.keys[i]) .. "=" or "") .. M.text(item)
  end
  return "{" .. table.concat(parts, ", ") .. "}"
end

--- Returns whether a view is a list or a record.
-- @param view
-- @treturn boolean
function M.has_parts(view)
  return type(view) == "table" and view.kind ~= "other"
end

--- Returns whether a view is a non-empty list whose items are all records.
-- @param view
-- @treturn boolean
function M.is_rows(view)
  if type(view) ~= "table" or view.kind ~= "list" or #view == 0 then return false end
  for _, item in ipairs(view) do
    if type(item) ~= "table" or item.kind ~= "record" then return false end
  end
  return true
end

--- Returns the columns for showing a list of records as a table. The keys in `list.columns` come first, followed by all
-- other keys of the records.
-- @tparam table list
-- @treturn table list of keys
function M.columns(list)
  local columns <const>, seen <const> = {}, {}
  local function add(key)
    if seen[key] then return end
    seen[key], columns[#columns + 1] = true, key
  end
  for _, key in ipairs(list.columns or {}) do add(key) end
  for _, record in ipairs(list) do
    for _, key in ipairs(record.keys) do add(key) end
  end
  return columns
end

--- Returns the value of a key in a record, or nil.
-- @tparam table record
-- @param key
function M.field(record, key)
  for i, own in ipairs(record.keys) do
    if own == key then return record.values[i] end
  end
  return nil
end

return M
