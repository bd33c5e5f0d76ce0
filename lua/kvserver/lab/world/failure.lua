--- The errors that end a scenario or a spec with a verdict: tables with the reason in the field `failed` or `skipped`.
-- `tostring` returns the reason, so that these errors are also readable in a spec, a plain script and the console.
--
--     failure.raise { failed = "no leader within 10s", kind = "late" }
--
-- The field `kind` says on what a failure rests. A world that could not cause a fault, or see a state, needs this to
-- tell whether the failure is the server's:
--
--   "proven"      the responses break a guarantee, whatever has become of the faults
--   "cut_off"     a node has done what it must not do while it is cut off
--   "late"        something has not happened in time; `at_ms` can tell when this time has ended
--   "unretried"   a write has an unknown outcome, and cannot be retried
--   "asserted"    anything else, such as an assertion of the scenario (the default)
local M = {}

local KINDS <const> = { proven = true, cut_off = true, late = true, unretried = true, asserted = true }
local MARKS_MAX <const> = 64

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

local Kinds = {}
Kinds.__index = Kinds

--- Creates a record of the kinds of failures that must be strings, such as the errors of `c.kv`.
-- @return the record
function M.kinds()
  return setmetatable({}, Kinds)
end

--- Gives its kind to a message that is about to be raised.
-- @tparam string message
-- @tparam string kind
-- @treturn string message
function Kinds:mark(message, kind)
  table.insert(self, 1, { message = message, kind = kind })
  self[MARKS_MAX + 1] = nil
  return message
end

--- Returns the data of any error. An error that passes on a marked message has the kind of this message.
-- @param why
-- @treturn table `kind` and `at_ms`
function Kinds:of(why)
  local details <const> = type(why) == "table" and why or {}
  if KINDS[details.kind] then return { kind = details.kind, at_ms = details.at_ms } end
  local text <const> = tostring(details.failed or details.message or why)
  for _, mark in ipairs(self) do
    if text:find(mark.message, 1, true) then return { kind = mark.kind } end
  end
  return { kind = "asserted" }
end

--- Raises the result of `new`.
-- @param why see `new`
function M.raise(why)
  error(M.new(why), 0)
end

return M
