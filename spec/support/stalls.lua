--- Repeats a test that failed while the machine stalled.
--
--     it("renews a lock with a TTL of one second", stalls.tolerate(function() ... end))
--
-- Some specs test a short timeout in real time, and the same timeout applies to a step that must succeed. A stall makes
-- that step late, so the failure says nothing about the program. Use this module only for such specs. All other specs
-- use conditions with long deadlines.
--
-- A stall is a time in which the event loop of this process does not run. A failure without a stall is final, and so
-- is the failure of the last attempt.
local uv = require "luv"

local M = {}

local ATTEMPTS <const> = 8
local TICK_MS <const> = 5
local STALL_MS <const> = 100

local has_final_failure = false

-- Calls `body`. Returns the longest stall in milliseconds, and the results of pcall.
local function watch(body)
  local timer <const>, ticked_ns, longest_ns = uv.new_timer(), uv.hrtime(), 0
  local function tick()
    local now_ns <const> = uv.hrtime()
    ticked_ns, longest_ns = now_ns, math.max(longest_ns, now_ns - ticked_ns)
  end
  timer:start(TICK_MS, TICK_MS, tick)
  local passed <const>, failure <const> = pcall(body)
  tick()
  timer:close()
  return longest_ns // 1000000, passed, failure
end

--- Returns a function that calls `body`, and calls it again if it raises an error after a stall. Each such error is
-- printed to stderr.
-- @tparam function body creates and closes everything that it changes, so that it can run again
-- @tparam[opt] integer stall_ms the shortest stall that can explain a failure (default: 100)
function M.tolerate(body, stall_ms)
  return function()
    for attempt = 1, ATTEMPTS do
      has_final_failure = false
      local longest_ms <const>, passed <const>, failure <const> = watch(body)
      if passed then return end
      if has_final_failure or attempt == ATTEMPTS or longest_ms < (stall_ms or STALL_MS) then error(failure, 0) end
      io.stderr:write(("A test runs again, because it failed after a stall of %d ms: %s\n"):format(longest_ms,
        type(failure) == "table" and failure.message or failure))
    end
  end
end

--- Runs assertions that no stall can excuse, such as that a write was not lost. Their failure is final.
function M.final(assertions)
  local passed <const>, failure <const> = pcall(assertions)
  if passed then return end
  has_final_failure = true
  error(failure, 0)
end

return M
