--- Returns true if the process exists and is not a zombie.
--
--     local is_alive = require "spec.support.is_alive"
--     assert.is_false(is_alive(node.pid))
return function(pid)
  local file <close> = io.open(("/proc/%d/stat"):format(pid))
  local state <const> = (file and file:read "a" or ""):match "%) (%a)" -- a read fails if the process has just ended
  return state ~= nil and state ~= "Z" and state ~= "X"
end
