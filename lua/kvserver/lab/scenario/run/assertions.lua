--- Notices when a scenario reaches an assertion or a check.
--
--     local _ <close> = assertions.on_next(function() print "an assertion" end)
local functions = require "kvserver.inspect_code.functions"
local luassert = require "luassert"
local mistake = require "kvserver.base.mistake"
local namespaces = require "luassert.namespaces"
local results = require "kvserver.scenario.verbs.results"

local M = {}

local next <const> = next -- the sandbox has a slower one
local metatable <const> = getmetatable(luassert)
local plain_call <const> = metatable.__call
-- These functions leave no sign if they hold. Lua's own `assert` is one, if a file has stored it early.
local OWN_ASSERT <const> = { [assert] = assert ~= luassert }
local SILENT <const> = { [error] = true, [assert] = assert ~= luassert }

function metatable.__call(self, ...)
  results.note_asserted((...))
  return plain_call(self, ...)
end

for _, name in ipairs { "truthy", "falsy", "nil" } do -- as in assert.is_not_nil(result)
  local callback <const> = namespaces.assertion[name].callback
  namespaces.assertion[name].callback = function(state, arguments, level)
    results.note_tested(arguments[1])
    return callback(state, arguments, level)
  end
end

local ORIGINALS <const> = { __call = metatable.__call, __index = metatable.__index }
local waits <const> = {} -- a set; only while it has members, assertions take the detour through this module

local Wait <const> = {}

function Wait:__close()
  waits[self] = nil
  if next(waits) then return end
  for event, original in next, ORIGINALS do metatable[event] = original end
end

--- Tells that the calling task has reached an assertion or a check.
function M.note()
  for wait in next, waits do
    if (not wait.thread or wait.thread == coroutine.running()) and wait.f() then Wait.__close(wait) end
  end
end

--- Returns whether a function can raise an error of its own, as in `if late then error "late" end`.
-- @tparam function f
-- @treturn boolean
function M.can_raise(f)
  return functions.uses(f, SILENT)
end

--- Returns whether a function has assertions that `on_next` cannot notice.
-- @tparam function f
-- @treturn boolean
function M.are_hidden_in(f)
  return functions.uses(f, OWN_ASSERT)
end

--- Returns whether a function has assertions or checks.
-- @tparam function f
-- @treturn boolean
function M.are_in(f)
  local wanted <const> = { [luassert] = true }
  for name, check in next, package.loaded["kvserver.check"] or {} do
    wanted[check] = type(check) == "function" and name ~= "raft" -- check.raft only returns a condition
  end
  return functions.uses(f, wanted)
end

--- Calls a function at each assertion or check in the user's code, until it returns true.
-- @tparam function f
-- @tparam[opt] thread thread only the assertions of this coroutine count
-- @return a `<close>` value that ends the wait
function M.on_next(f, thread)
  for event, original in next, ORIGINALS do
    metatable[event] = function(...)
      if not mistake.is_own(debug.getinfo(2, "S").source) then M.note() end
      return original(...)
    end
  end
  local wait <const> = setmetatable({ f = f, thread = thread }, Wait)
  waits[wait] = true
  return wait
end

return M
