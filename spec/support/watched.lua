--- For the specs of power cuts for other programs.
--
--     local it <const> = watched.only_if_allowed(it, pending)
local power = require "kvserver.power"

local M = {}

--- Returns `it`; or a function that reports each spec as pending, with the reason, if the system forbids the watching.
-- @tparam function it
-- @tparam function pending
-- @treturn function
function M.only_if_allowed(it, pending)
  local is_allowed <const>, why <const> = power.can_watch_syncs()
  if is_allowed then return it end
  return function(title) pending(("%s (%s)"):format(title, why)) end
end

return M
