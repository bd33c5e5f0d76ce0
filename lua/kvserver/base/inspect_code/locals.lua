--- Keeps the local variables of a typed statement for the next statements. Lua ends them with their chunk, so a later
-- `kv.scan(prefix)` would silently get nil, and list all keys.
--
--     local kept <const> = locals.new()
--     kept:load("local x = 1", "=console", _G)()
--     kept:load("return x", "=console", _G)()   --> 1
--
-- A statement gets an ending that creates a closure for each of its variables. Later statements share the upvalues of
-- these closures, so a variable stays the same one for the functions that use it. The tokens only propose names;
-- Lua's compiler decides about each of them.
local tokens = require "kvserver.base.inspect_code.tokens"
local values = require "kvserver.base.values"

local M = {}

local Locals <const> = {}
Locals.__index = Locals

local NAME <const> = "[%a_][%w_]*"
local KEEP <const> = "_KEEP_LOCAL" -- the name of the function that the ending calls

--- Creates an empty set of variables.
-- @tparam[opt] function may_keep name -> whether this variable may outlive its statement (default: all)
-- @return the set. The keys of its field `cells` are the names of the variables
function M.new(may_keep)
  return setmetatable({ cells = {}, lost = {}, may_keep = may_keep }, Locals)
end

local function compiles(code)
  return load(code, "=", "t") ~= nil
end

-- Splits a chunk before its final `return`, which no statement may follow.
local function split_at_return(code)
  for word, at, depth in tokens.each(code:find("return", 1, true) and code or "") do
    if word == "return" and depth == 0 then return code:sub(1, at - 1), code:sub(at) end
  end
  return code .. "\n", ""
end

-- Returns whether a chunk declares a variable in its outermost block. Only a global name depends on _ENV. So a function
-- after the chunk that reads a local one compiles to the same code, whether or not it has an _ENV of its own.
local function declares(code, name)
  if not compiles("local " .. name) then return false end
  local function dump(other)
    local chunk <const> = load(("%s;return function(%s) return %s end"):format(code, other, name), "=", "t")
    return chunk and string.dump(chunk, true)
  end
  return dump "_ENV" == dump(KEEP)
end

-- Returns the set of the variables in the outermost block of a chunk.
local function declared_in(code)
  local candidates <const>, is_in_list = {}, false
  for word, _, depth in tokens.each(code:find("local", 1, true) and code or "") do
    if is_in_list and word:find "^[%a_]" then candidates[word] = true end
    local continues <const> = word == "function" or depth == 0 and word:find "^[%w_,<>]"
    is_in_list = is_in_list and continues or word == "local" and depth == 0
  end
  candidates._ENV = nil
  for name in pairs(candidates) do candidates[name] = declares(code, name) or nil end
  return candidates
end

local function keep(self, name, cell)
  if self.may_keep and not self.may_keep(name) then return end
  if not debug.getupvalue(cell, 1) then -- the compiler has replaced a constant with its value
    local value <const> = cell()
    cell = function() return value end
  end
  self.cells[name], self.lost[name] = cell, nil
end

--- Compiles a chunk that sees the kept variables, and adds its own to them.
-- @tparam string code a valid chunk
-- @tparam string chunk_name as in load
-- @tparam table environment
-- @treturn ?function the chunk; or nil and an error message
function Locals:load(code, chunk_name, environment)
  local used <const>, head, tail = {}, split_at_return(code)
  for name in code:gmatch(NAME) do used[name] = self.cells[name] end
  self.lost = declared_in(head)
  if not next(used) and not next(self.lost) then return load(code, chunk_name, "t", environment) end
  local ending <const> = {}
  for name in pairs(self.lost) do
    ending[#ending + 1] = (";%s(%q, function() return %s end);"):format(KEEP, name, name)
  end
  local outer <const> = table.concat({ KEEP, table.unpack(values.sorted_keys(used)) }, ", ")
  local function compile(body)
    return load(("local %s = ... return function(...) %s\nend"):format(outer, body), chunk_name, "t", environment)
  end
  local create, why = compile(head .. table.concat(ending) .. tail)
  if not create then create, why = compile(code) end -- a goto may pass a declaration only to the end of its block
  if not create then return nil, why end
  local chunk <const> = create(function(name, cell) keep(self, name, cell) end)
  for i = 1, debug.getinfo(chunk, "u").nups do
    local cell <const> = used[debug.getupvalue(chunk, i)]
    if cell then debug.upvaluejoin(chunk, i, cell, 1) end
  end
  return chunk
end

--- Returns the values of the kept variables.
-- @treturn {[string]=any,...}
function Locals:values()
  local all <const> = {}
  for name, cell in pairs(self.cells) do all[name] = cell() end
  return all
end

--- Returns a warning, once, if variables of the last chunk were not kept, for example because of an error.
-- @treturn ?string
function Locals:take_warning()
  local names <const> = values.sorted_keys(self.lost)
  self.lost = {}
  if not names[1] then return nil end
  return ("`local %s` has ended with its statement; the next statements do not see it"):format(
    table.concat(names, ", "))
end

return M
