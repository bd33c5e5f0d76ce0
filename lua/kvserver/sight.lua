--- The former names of kvserver.observer (see "Former names" in src/manual/upgrade.md).
--
--     local seen = require("kvserver.sight").watch(c)
local observer = require "kvserver.observer"

local M = { retried = observer.retried, told = observer.outcomes }

--- Does the same as observer.watch.
-- @tparam table cluster
-- @treturn table the conditions of observer.watch, and election_while_one_is_behind
function M.watch(cluster)
  local conditions <const> = observer.watch(cluster)
  conditions.election_while_one_is_behind = conditions.election_while_one_lags
  return conditions
end

return M
