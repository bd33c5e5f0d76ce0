--- Lets a spec repeat its check less often in a plain `make test`, which must be quick.
--
--     for seed = 1, effort.choose(5, 40) do ... end
--
-- All other runs do the full work: `make test-long`, the builds with sanitizers, `make mutants`, and files that the
-- user names. Choose the small amount as a part of the full one, so that these runs repeat its failures.
local M = {}

--- The environment variable that spec/support/run.lua sets for a quick run.
M.VARIABLE = "KVSERVER_SPEC_QUICK"

--- Returns `quick` in a plain `make test`, and `full` otherwise.
-- @param quick any value
-- @param full any value
-- @return one of the two
function M.choose(quick, full)
  if os.getenv(M.VARIABLE) then return quick end
  return full
end

return M
