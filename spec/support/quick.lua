--- Makes busted faster. Some specs run hundreds of thousands of assertions, and even more lookups of global names.
-- spec/support/quiet.lua loads this module before the specs.
local busted = require "busted"
local compatibility = require "busted.compatibility"
local luassert = require "luassert"

-- `make run` does not build spec/native, and the specs of a user do not need it.
if package.searchpath("native", package.cpath) then require("native.heap").prefer_speed() end

-- ---- assertions: luassert is slow, so it is called only for assertions that may fail ----

local DEPTH_MAX <const> = 20 -- maximum depth of a comparison; stops the recursion in a table with a cycle

local function are_same(a, b, depth)
  if type(a) ~= "table" or type(b) ~= "table" then return a == b end
  if depth > DEPTH_MAX or debug.getmetatable(a) or debug.getmetatable(b) then return false end
  for key, value in next, a do
    if not are_same(value, b[key], depth + 1) then return false end
  end
  for key in next, b do
    if a[key] == nil then return false end
  end
  return true
end

-- The failed result of a scenario's request has a metatable, and the scenario must notice that it is asserted.
local function is_plain(value)
  return value and (type(value) ~= "table" or not debug.getmetatable(value))
end

-- Each function returns a true value only if the assertion is certainly true.
local shortcuts <const> = {
  is_true = function(value) return value == true end,
  is_false = function(value) return value == false end,
  is_nil = function(value) return value == nil end,
  is_not_nil = is_plain, truthy = is_plain, is_truthy = is_plain,
  is_string = function(value) return type(value) == "string" end,
  equal = function(expected, ...) return select("#", ...) > 0 and expected == ... end,
  same = function(expected, value) return value ~= nil and are_same(expected, value, 1) end,
}

for name, holds in pairs(shortcuts) do
  luassert[name] = function(...)
    local assertions <const> = package.loaded["kvserver.scenario.run.assertions"]
    if assertions then assertions.note() end -- it cannot notice the functions that are set here
    if holds(...) then return ... end
    return luassert.state()[name](...)
  end
end

-- ---- global names: look in _G first, because busted's own lookup searches all enclosing blocks of a spec ----

local is_prepared = false

busted.subscribe({ "file", "start" }, function(file)
  if is_prepared then return nil, true end -- all files have the same environment
  is_prepared = true
  local environment <const> = compatibility.getfenv(debug.getmetatable(file.run).__call)
  local meta <const> = getmetatable(environment)
  local search <const> = meta.__index
  rawset(environment, "assert", luassert)
  function meta.__index(names, name) return _G[name] or search(names, name) end
  return nil, true
end)
