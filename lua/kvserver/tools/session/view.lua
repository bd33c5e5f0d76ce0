--- Converts Lua values to views, which kvserver.tools.session.render and the C module kvserver.views format as text.
--
-- A view is a value without cycles, with json.null instead of nil, and for a terminal of limited size. A cyclic
-- reference to a table becomes a placeholder. src/script/bindings/output/view.h describes lists and records.
local json = require "kvserver.json"
local views = require "kvserver.views"

local M = {}

-- Limits for a value that is printed on a terminal. Other output has no limits. ITEMS_MAX applies to each item of the
-- outermost table, so a list keeps all its rows.
M.ITEMS_MAX = 10000
M.STRING_BYTES_MAX = 65536

local leaves <const> = views.leaves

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

local function copy_table(state, value)
  local is_outermost <const>, metatable <const> = rawequal(value, state.outermost), getmetatable(value)
  local is_record <const> = views.kind(value) == "record"
  local view <const> = {}
  state.path[value] = true
  if is_record then
    add_items(state, views.keys(value), is_outermost, function(_, key)
      local name <const> = view_of(state, key)
      view[name] = view_of(state, rawget(value, key))
    end)
  else
    add_items(state, value, is_outermost, function(i, item) view[i] = view_of(state, item) end)
  end
  state.path[value] = nil
  return setmetatable(view, { is_record = is_record, columns = type(metatable) == "table" and metatable.columns })
end

function view_of(state, value)
  local kind <const> = type(value)
  if kind == "table" then
    local count <const> = leaves(value, state.string_bytes_max)
    if count and state.items + count <= state.items_max then -- the table is its own view
      state.items = state.items + count
      return value
    end
    return state.path[value] and views.placeholder "(a table inside itself)" or copy_table(state, value)
  end
  if kind == "string" and #value > state.string_bytes_max then
    local last <const> = utf8.offset(value, 0, state.string_bytes_max + 1) - 1
    return ("%s... (%d bytes)"):format(value:sub(1, last), #value)
  end
  if value == nil then return json.null end
  return value
end

--- Converts a value to a view.
-- @param value
-- @tparam[opt=false] boolean terminal true: applies the limits for terminals
-- @return the view; it can share tables with the value
-- @treturn integer the number of items that the view leaves out because of the limits
function M.of(value, terminal)
  local state <const> = {
    outermost = value, path = {}, items = 0, left_out = 0, items_max = terminal and M.ITEMS_MAX or math.maxinteger,
    string_bytes_max = terminal and M.STRING_BYTES_MAX or math.maxinteger,
  }
  return view_of(state, value), state.left_out
end

return M
