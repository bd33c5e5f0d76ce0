--- Reads and writes JSON. This module is based on lua-cjson, with three differences:
--   - It reads whole numbers as integers.
--   - It writes the fields of objects in sorted order.
--   - It writes fields with arbitrary bytes as base64.
--
--     json.decode '{"a":[1,null]}'                    --> { a = { 1, json.null } }; or nil and an error message
--     json.encode { b = "\xff", a = json.array {} }   --> '{"a":[],"b_base64":"/w=="}'
--
-- A field whose value is not UTF-8 becomes NAME_base64, as in the HTTP API. Integers above 2^53 are written exactly,
-- but lose digits when they are read. For this reason, the admin socket sends such numbers as strings.
local cjson = require("cjson").new()
local types = require "kvserver.types"

local M = {}

local DEPTH_MAX <const> = 32
local SPARSE_LENGTH_MAX <const> = 10 -- as in lua-cjson, a longer array must be at least half full

cjson.decode_invalid_numbers(false)
cjson.decode_max_depth(DEPTH_MAX)

--- The value that stands for `null`.
M.null = cjson.null

local ARRAY <const> = {}

--- Marks a table as an array, so that it is written as [] if it is empty.
-- @tparam table list
-- @treturn table list
function M.array(list)
  return setmetatable(list, ARRAY)
end

-- Converts whole numbers to integers, because lua-cjson returns all numbers as floats.
local function with_integers(value)
  if type(value) == "number" then return math.tointeger(value) or value end
  if type(value) == "table" then
    for key, item in next, value do
      local kind <const> = type(item)
      if kind == "number" or kind == "table" then value[key] = with_integers(item) end
    end
  end
  return value
end

--- Parses JSON.
-- @tparam string text
-- @return the value; or nil and an error message
function M.decode(text)
  local ok <const>, value = pcall(cjson.decode, text)
  if not ok then return nil, value end
  return with_integers(value)
end

-- Writes a number. A float gets 15 digits, or 17 digits if 15 would lose precision.
local function number_text(value)
  if math.type(value) == "integer" then return ("%d"):format(value) end
  if value ~= value or value == math.huge or value == -math.huge then
    error("json: expected a finite number, got " .. tostring(value), 0)
  end
  local text <const> = ("%.15g"):format(value)
  return tonumber(text) == value and text or ("%.17g"):format(value)
end

-- Writes a string. Removes the backslashes that lua-cjson writes before slashes.
local function string_text(value)
  if not types.utf8_valid(value) then error("json: cannot write a string that is not UTF-8", 0) end
  if not value:find '[%c"\\]' then return '"' .. value .. '"' end
  return (cjson.encode(value):gsub("\\(.)", { ["/"] = "/" }))
end

local append

-- Returns the length of the array that holds all entries of a table; nil if the table needs an object.
local function array_length(value)
  local count, length = 0, 0
  for key in next, value do
    if math.type(key) ~= "integer" or key < 1 then return nil end
    count, length = count + 1, key > length and key or length
  end
  if count == 0 then return getmetatable(value) == ARRAY and 0 or nil end
  return (length <= SPARSE_LENGTH_MAX or length <= 2 * count) and length or nil
end

local function append_table(parts, value, depth)
  if depth == DEPTH_MAX then
    error(("json: expected at most %d nested tables; perhaps a table contains itself"):format(DEPTH_MAX), 0)
  end
  local length <const> = array_length(value)
  if length then
    for i = 1, length do
      parts[#parts + 1] = i == 1 and "[" or ","
      append(parts, value[i], depth + 1)
    end
    parts[#parts + 1] = length > 0 and "]" or "[]"
    return
  end
  local names <const>, items <const> = {}, {}
  for key, item in next, value do
    local name = type(key) == "number" and number_text(key) or key
    if type(name) ~= "string" then error("json: expected a string or a number as a key, got a " .. type(key), 0) end
    if type(item) == "string" and not types.utf8_valid(item) then
      name, item = name .. "_base64", types.base64_encode(item)
    end
    if items[name] ~= nil then error(("json: two fields of a table have the name %s"):format(name), 0) end
    names[#names + 1], items[name] = name, item
  end
  table.sort(names)
  parts[#parts + 1] = "{"
  for i, name in ipairs(names) do
    parts[#parts + 1] = (i > 1 and "," or "") .. string_text(name) .. ":"
    append(parts, items[name], depth + 1)
  end
  parts[#parts + 1] = "}"
end

function append(parts, value, depth)
  local kind <const> = type(value)
  if kind == "table" then return append_table(parts, value, depth) end
  local write <const> = kind == "string" and string_text or kind == "number" and number_text or cjson.encode
  parts[#parts + 1] = write(value)
end

--- Writes a value as JSON. Raises an error for a value that JSON cannot represent.
-- @param value the value to write. A non-empty list, or a table marked by M.array, becomes an array; a gap in a list
-- becomes null. Every other table becomes an object, in which numeric keys become strings
-- @treturn string one line, without a line end
function M.encode(value)
  local parts <const> = {}
  append(parts, value, 0)
  return table.concat(parts)
end

--- Decodes each field NAME_base64, and renames the field to NAME. Do not use this function if users choose the names
-- of the fields.
-- @param value the result of decode; it is modified in place
-- @return value
function M.restore_bytes(value)
  if type(value) ~= "table" then return value end
  local encoded <const> = {}
  for name, item in next, value do
    if type(item) == "table" then
      M.restore_bytes(item)
    elseif type(name) == "string" and name:find "_base64$" then
      encoded[#encoded + 1] = name
    end
  end
  for _, name in ipairs(encoded) do
    value[name:sub(1, -8)], value[name] = types.base64_decode(value[name]), nil
  end
  return value
end

return M
