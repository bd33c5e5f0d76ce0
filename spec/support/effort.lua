--- Keeps a plain `make test` quick. It skips the specs with the tag #long, and repeats costly checks less often:
--
--     it("lists 100,000 keys #long", ...)
--     it("works in " .. world .. effort.long_if(world == "child"), ...)
--     for seed = 1, effort.choose(5, 40) do ... end
--
-- `make test-long` runs what it leaves out. The builds with sanitizers, `make mutants`, and files that the user names
-- do the full work, unless ARGS begins with --quick. Choose the small amount as a part of the full one, so that these
-- runs repeat its failures.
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

--- Returns the tag for the end of a title if the condition holds, and otherwise an empty text.
-- @param condition any value
-- @treturn string
function M.long_if(condition)
  return condition and " #long" or ""
end

--- Returns which part of a file `make test-long` must run.
-- @tparam string path
-- @treturn ?string "all", "tagged", or nil if a quick run leaves nothing out
function M.long_part(path)
  local file <close> = assert(io.open(path))
  local text <const> = file:read "a"
  if path:find "_long%.lua$" or text:find "%.choose%f[%W]" and text:find "support%.effort" then return "all" end
  if text:find "#long" or text:find "long_if" then return "tagged" end
  return nil
end

return M
