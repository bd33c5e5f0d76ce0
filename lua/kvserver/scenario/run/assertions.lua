--- Notices when a scenario reaches an assertion or a check.
--
--     local _ <close> = assertions.on_next(function() print "an assertion" end)
local luassert = require "luassert"
local mistake = require "kvserver.base.mistake"

local M = {}

local next <const> = next -- the sandbox has a slower one
local metatable <const> = getmetatable(luassert)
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
    if not wait.thread or wait.thread == coroutine.running() then
      Wait.__close(wait)
      wait.f()
    end
  end
end

--- Calls a function at the next assertion or check in the user's code.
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
