--- Waits until a condition is true, and returns its value. Raises an error after 60 seconds.
--
--     local wait_until = require "spec.support.wait_until"
--     local leader = wait_until(function() return c:leader() end)
local task = require "kvserver.task"

return function(condition)
  return task.wait_until(condition, 60000) or error("the condition is still false after 60 s", 2)
end
