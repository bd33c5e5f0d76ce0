--- Writes signatures (kvserver.base.signature) as annotations for lua-language-server.
--
--     local file <const> = annotations.new("kvserver.check", {})
--     file:add_function { code = "check.raft", name = "check.raft", takes = takes, texts = { "Returns ..." } }
--     print(file:text())
local sorted_keys = require("kvserver.base.values").sorted_keys
local wrapped = require("spec.support.doc_comments").wrapped

local M = {}

local File <const> = {}
File.__index = File

local SIMPLE <const> = {
  any = "any", boolean = "boolean", string = "string", table = "table", number = "number", integer = "integer",
  ["function"] = "function", word = "string|number", count = "integer", index = "integer|string", weight = "number",
  fraction = "number", duration = "kvserver.duration", delay = "kvserver.duration", endpoint = "string",
  pattern = "string", node = "kvserver.Node", history = "kvserver.History",
}

--- Begins a file.
-- @tparam ?string module the name for `require`
-- @tparam table types the path of a parameter or option, such as "kv.scenario.f" -> a type that replaces its kind
-- @return the file
function M.new(module, types)
  local self <const> = setmetatable({ lines = {}, types = types, classes = {} }, File)
  self:add("---@meta%s\n-- `make` generates this file.", module and " " .. module or "")
  return self
end

--- Adds a line. The arguments are those of string.format.
function File:add(text, ...)
  self.lines[#self.lines + 1] = text:format(...)
end

--- Adds a paragraph of documentation for the next declaration.
-- @tparam string text
function File:describe(text)
  self:add("%s", wrapped(text, "--- ", "--- "):sub(1, -2))
end

local function add_class(self, kind, path, meanings)
  local types <const>, is_needed <const> = {}, {}
  for _, name in ipairs(kind.needs or {}) do is_needed[name] = true end
  for _, name in ipairs(sorted_keys(kind.fields)) do
    types[name] = self:type_of(kind.fields[name], path .. "." .. name)
    if kind.custom then types[name] = types[name] .. "|" .. self:type_of(kind.custom, path .. ".custom") end
  end
  local item <const> = kind.items and self:type_of(kind.items, path)
  local other <const> = kind.custom and self:type_of(kind.custom, path .. ".custom") or "kvserver.unknown_option"
  self:add("\n---@class kvserver.%s", path)
  for _, name in ipairs(sorted_keys(types)) do
    if meanings[name] then self:describe(meanings[name]) end
    self:add("---@field %s%s %s", name, is_needed[name] and "" or "?", types[name])
  end
  if item then self:add("---@field [integer] %s", item) end
  self:add("---@field [string] %s", other)
  return "kvserver." .. path
end

--- Returns the type for a kind. Adds a class for each table of options in it.
-- @tparam string|table kind
-- @tparam string path names these classes
-- @tparam[opt] table meanings the name of an option -> its description
-- @treturn string
function File:type_of(kind, path, meanings)
  if self.types[path] then return self.types[path] end
  if type(kind) == "string" then return (assert(SIMPLE[kind], kind)) end
  if kind.choices then return '"' .. table.concat(kind.choices, '"|"') .. '"' end
  if kind.min then return "integer" end
  if kind.parse then return "any" end
  if kind.values then return ("table<string, %s>"):format(self:type_of(kind.values, path)) end
  if kind.fields then
    self.classes[kind] = self.classes[kind] or add_class(self, kind, path, meanings or {})
    return self.classes[kind]
  end
  if kind.items then
    local item <const> = self:type_of(kind.items, path)
    return (item:find "|" and "(%s)[]" or "%s[]"):format(item)
  end
  local parts <const> = {}
  for i, other in ipairs(kind.any_of) do parts[i] = self:type_of(other, path, meanings) end
  return table.concat(parts, "|")
end

--- Adds a function.
-- @tparam table f
-- @tparam string f.code its name in the file, such as "Node:kill"
-- @tparam string f.name the beginning of the paths of its parameters, such as "n.kill"
-- @tparam table f.takes its signature
-- @tparam {string,...} f.texts its documentation
-- @tparam ?table f.meanings see `type_of`
-- @tparam ?string f.returns the types of its results
function File:add_function(f)
  local names <const>, types <const> = {}, {}
  for i, parameter in ipairs(f.takes) do
    names[i], types[i] = parameter.name, self:type_of(parameter.kind, f.name .. "." .. parameter.name, f.meanings)
  end
  self:add ""
  for i, text in ipairs(f.texts) do self:describe(i == 1 and text or "* " .. text) end
  for i, name in ipairs(names) do
    self:add("---@param %s%s %s", name, f.takes[i].is_optional and "?" or "", types[i])
  end
  if f.takes.more then names[#names + 1] = "..." end
  if f.returns then self:add("---@return %s", f.returns) end
  self:add("function %s(%s) end", f.code, table.concat(names, ", "))
end

--- Returns the content of the file.
-- @treturn string
function File:text()
  return table.concat(self.lines, "\n") .. "\n"
end

return M
