--- Waits until a condition is true, and returns its value. Raises an error after 60 seconds.
--
--     local wait_until = require "spec.support.wait_until"
--     local leader = wait_until(function() return c:leader() end)
--     wait_until(is_listed, 500) -- pauses for 500 ms after each failed check, for a costly condition
local task = require "kvserver.task"

return function(condition, pause_ms)
  local function check()
    local value <const> = condition()
    if not value and pause_ms then task.sleep(pause_ms) end
    return value
  end
  return task.wait_until(check, 60000) or error("the condition is still false after 60 s", 2)
end
