--- The errors that end a scenario or a spec with a verdict: tables with the reason in the field `failed` or `skipped`.
-- `tostring` returns the reason, so that these errors are also readable in a spec, a plain script and the console.
--
--     failure.raise { failed = "no leader within 10s" }
local M = {}

local Failure = {}

function Failure:__tostring()
  return self.failed or self.skipped
end

--- If set, a function that converts each new error for the test framework (kvserver.scenario.run.busted).
M.convert = nil

--- Returns an error value that can be printed.
-- @param why a table with `failed` or `skipped`, and any other fields. Other values are returned unchanged
-- @return the error value
function M.new(why)
  if type(why) ~= "table" or getmetatable(why) or not (why.failed or why.skipped) then return why end
  return M.convert and M.convert(why) or setmetatable(why, Failure)
end

--- Raises the result of `new`.
-- @param why see `new`
function M.raise(why)
  error(M.new(why), 0)
end

return M
