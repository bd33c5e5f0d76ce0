--- Keeps the groups of commands, such as `kv` and `config`, from being mistaken for the data of the node. A group is an
-- ordinary table, so `kv.foo = "bar"` would succeed, `kv.foo` would then return "bar", and no key would exist.
--
-- In a statement, such an assignment is an error. Scripts of earlier releases may keep their own values in a group, so
-- they get only a warning. A function can be added or replaced anywhere.
local mistake = require "kvserver.base.mistake"
local texts = require "kvserver.base.texts"

local M = {}

local VALUE_BYTES_MAX <const> = 60 -- a longer value is not repeated in a message

local function literal(value)
  local text <const> = type(value) ~= "table" and tostring(value)
  return text and #text <= VALUE_BYTES_MAX and texts.lua_string(text) or "VALUE"
end

local function field_text(group, name)
  local is_name <const> = type(name) == "string" and name:find "^[%a_][%w_]*$"
  return is_name and group .. "." .. name or ("%s[%s]"):format(group, math.type(name) and name or literal(name))
end

local function write_advice(group, name, value, is_command)
  local field <const> = field_text(group, name)
  if group == "kv" and value == nil then
    return ("%s = nil does not delete a key; use kv.delete(%s)"):format(field, literal(name))
  elseif group == "kv" then
    return ("%s = ... does not store a key; use kv.put(%s, %s)"):format(field, literal(name), literal(value))
  elseif is_command then
    return ("%s = ... does not run the command; use %s(%s)"):format(field, field, literal(value))
  elseif group == "config" then
    return ("%s = ... does not set an option; use config.set(%s, %s)"):format(field, literal(name), literal(value))
  end
  return ("%s = ... does not change the node; help(%s) lists the commands"):format(field, literal(group))
end

local function read_advice(group, name)
  if group == "config" then return field_text(group, name) .. " does not read an option; config() lists them" end
  return group == "kv" and ("%s does not read a key; use kv.get(%s)"):format(field_text(group, name), literal(name))
    or nil
end

local function guard(session, group, commands)
  local metatable <const>, has_warned = getmetatable(commands), false
  function metatable.__newindex(_, name, value)
    if type(value) ~= "function" then
      local is_data <const> = type(value) ~= "table" or group == "kv" and next(value) ~= nil
      if session.is_statement and is_data then mistake.raise(write_advice(group, name, value)) end
      if not has_warned and is_data then session:complain { message = write_advice(group, name, value) } end
      has_warned = has_warned or is_data
    end
    rawset(commands, name, value)
  end
  function metatable.__index(_, name)
    session.missed = session.missed or read_advice(group, name)
  end
end

--- Guards the groups among the commands of a node.
-- @tparam table session the session of the console. This module uses `complain`, and these fields:
--   - `is_statement`: true while a statement runs, and not a script
--   - `missed`: gets an advice when a field is read that does not exist
-- @tparam table functions the result of `of` in kvserver.tools.console.commands
-- @treturn function to call after each statement or script. Returns a message if an assignment such as `kv.count = 5`,
-- which no metamethod sees, has replaced a command with data. After a statement, it also puts the command back
function M.guard(session, functions)
  local originals <const> = {}
  for group, commands in pairs(functions) do
    if type(commands) == "table" then
      guard(session, group, commands)
      for name, command in pairs(commands) do table.insert(originals, { group, commands, name, command }) end
    end
  end
  return function()
    local message
    for _, original in ipairs(originals) do
      local group <const>, commands, name, command = table.unpack(original)
      local value <const> = rawget(commands, name)
      local is_data <const> = value ~= command and type(value) ~= "function" and type(value) ~= "table"
      if is_data and (session.is_statement or value ~= nil) then message = write_advice(group, name, value, true) end
      if is_data and session.is_statement then rawset(commands, name, command) else original[4] = value end
    end
    return message
  end
end

return M
