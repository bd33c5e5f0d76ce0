--- Keeps the groups of commands, such as `kv` and `config`, from being mistaken for the data of the node. A group is an
-- ordinary table, so `kv.foo = "bar"` would succeed, `kv.foo` would then return "bar", and no key would exist.
-- So such an assignment is an error. A function can be added or replaced.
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
  local metatable <const> = getmetatable(commands)
  function metatable.__newindex(_, name, value)
    if type(value) ~= "function" then
      local is_data <const> = type(value) ~= "table" or group == "kv" and next(value) ~= nil
      if is_data then mistake.raise(write_advice(group, name, value)) end
    end
    rawset(commands, name, value)
  end
  function metatable.__index(_, name)
    session.missed = session.missed or read_advice(group, name)
  end
end

--- Guards the groups among the commands of a node.
-- @tparam table session the session of the console. Its field `missed` gets an advice when a field is read that does
-- not exist
-- @tparam table functions the result of `of` in kvserver.tools.session.commands
-- @treturn function to call after each statement or script. Returns a message if an assignment such as `kv.count = 5`,
-- which no metamethod sees, has replaced a command with data, and puts the command back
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
      if type(value) == "function" or type(value) == "table" then
        original[4] = value
      else
        message = write_advice(group, name, value, true)
        rawset(commands, name, command)
      end
    end
    return message
  end
end

return M
