--- Answers questions about a function from its compiled code (ldump.c and lopcodes.h of Lua 5.4). So the answers do not
-- depend on its layout, its comments, the names of its variables, or on whether it comes from a file.
--
--     functions.lacks_return(function() print "hello" end)   --> true
local mistake = require "kvserver.base.mistake"

local M = {}

local HEADER_BYTES <const> = 32
local OP_GETTABUP <const>, OP_RETURN <const>, OP_RETURN1 <const> = 11, 70, 72
local TYPE_NUMBER <const>, TYPE_STRING <const> = 3, 4

-- Returns whether a function has a `return` with a value, and the set of the globals and of the fields of upvalues that
-- it or its inner functions read. A C function counts as one that returns a value.
local function inspect(f)
  local names <const> = {}
  if debug.getinfo(f, "S").what == "C" then return true, names end
  local dump <const>, at = string.dump(f, true), HEADER_BYTES + 1
  local function take(bytes)
    at = at + bytes
    return dump:sub(at - bytes, at - 1)
  end
  local function size(high)
    local byte <const> = take(1):byte()
    local value <const> = (high or 0) << 7 | byte & 0x7f
    return byte < 0x80 and size(value) or value
  end
  local function read_function()
    for _ = 1, 3 do size() end -- the source and the lines
    take(3) -- the parameters and the stack
    local code <const>, strings <const>, has_return = take(4 * size()), {}, false
    for i = 0, size() - 1 do
      local kind <const> = take(1):byte() & 0xf
      if kind == TYPE_STRING then strings[i] = take(size() - 1) elseif kind == TYPE_NUMBER then take(8) end
    end
    for i = 1, #code, 4 do
      local word <const> = string.unpack("=I4", code, i)
      local op <const>, b <const>, c <const> = word & 0x7f, word >> 16 & 0xff, word >> 24
      has_return = has_return or op == OP_RETURN1 or op == OP_RETURN and b ~= 1
      if op == OP_GETTABUP then names[strings[c]] = true end
    end
    take(3 * size()) -- the upvalues
    for _ = 1, size() do read_function() end
    take(4) -- the empty lists of debug information
    return has_return
  end
  return read_function(), names
end

--- Returns true if a function has no `return` with a value.
-- @tparam function f
-- @treturn boolean
function M.lacks_return(f)
  return not inspect(f)
end

--- Returns whether a function, or a function that it uses, refers to one of some values, under any name.
-- @tparam function f
-- @tparam table wanted a set of values
-- @treturn boolean
function M.uses(f, wanted)
  local seen <const> = {}
  local function visit(value)
    if wanted[value] then return true end
    if type(value) ~= "function" or seen[value] then return false end
    seen[value] = true
    local info <const> = debug.getinfo(value, "Su")
    if mistake.is_own(info.source) then return false end
    local _, names <const> = inspect(value)
    for i = 1, info.nups do
      local variable <const>, upvalue <const> = debug.getupvalue(value, i)
      if visit(upvalue) then return true end
      for name in next, type(upvalue) == "table" and names or {} do
        local _, global <const> = pcall(function() return variable == "_ENV" and upvalue[name] end) -- busted's __index
        if visit(global or rawget(upvalue, name)) then return true end
      end
    end
    return false
  end
  return visit(f)
end

return M
