--- Evaluates the conditions of kv.eventually, kv.always, kv.never and kv.sometimes.
--
--     local condition = conditions.new("always", "a leader exists", function() return c:leader() end)
--     local why = conditions.check(condition)   --> nil, or the error with which the run fails
--
-- A function without `return` that reaches assertions is satisfied if they hold. An evaluation that has taken a failed
-- result for data (kvserver.scenario.verbs.results) proves nothing.
local assertions = require "kvserver.scenario.run.assertions"
local mistake = require "kvserver.base.mistake"
local results = require "kvserver.scenario.verbs.results"
local source = require "kvserver.scenario.run.source"
local verdict = require "kvserver.scenario.run.verdict"

local M = {}

local UNCALLED <const> = "expected true or false, but the condition returned a function; call it, or pass it as the "
  .. "condition"
local NO_RETURN <const> = "its function has no `return`"
local NOT_REACHED <const> = "its function has reached no assertion"

local function with_trace(why)
  return { why = mistake.recognize(why, coroutine.running()) or why, trace = mistake.trace() }
end

local function protected(f)
  return xpcall(f, with_trace)
end

local function unprotected(f)
  return true, f()
end

--- Creates a condition.
-- @tparam string kind "eventually", "always", "never" or "sometimes"
-- @tparam string name
-- @tparam function f
-- @treturn table kind, name, f, trace; `has_happened` becomes true when f has returned true
function M.new(kind, name, f)
  local lacks_return <const> = source.lacks_return(f)
  return {
    kind = kind, name = name, f = f, trace = mistake.trace(), lacks_return = lacks_return,
    only_asserts = lacks_return and source.calls(f, "assert check error"),
    raises = lacks_return and source.calls(f, "error"), -- `if ... then error() end` leaves no sign if it holds
  }
end

-- Like results.evaluate. Sets `has_asserted` if a function without `return` has reached an assertion.
local function evaluate(self, call)
  self.has_asserted = self.has_asserted or self.raises
  local _ <close> = self.lacks_return and not self.has_asserted
    and assertions.on_next(function() self.has_asserted, self.only_asserts = true, true end, coroutine.running())
  return results.evaluate(self.f, call)
end

-- Returns the error for a condition that has failed. The other arguments are the results of its xpcall.
local function failure_of(self, ok, holds, why)
  local trace, text = self.trace, ("%s happened"):format(self.name)
  if not ok then
    trace = holds.trace[1] and holds.trace or trace
    text = ("%s: %s"):format(self.name, verdict.message(holds.why, trace))
  elseif self.kind == "always" then
    text = ("%s: %s"):format(self.name, why or self.lacks_return and NO_RETURN or "does not hold")
  end
  local details <const> = not ok and type(holds.why) == "table" and holds.why or {}
  return { -- without the coroutine of the trace, because busted can write an error as JSON
    failed = text, trace = { table.unpack(trace) }, rule = details.rule, guarantee = details.guarantee,
    operations = details.operations,
  }
end

--- Evaluates a condition of kv.always, kv.never or kv.sometimes once.
-- @tparam table self
-- @treturn ?table the error with which the run fails
function M.check(self)
  local misread <const>, ok <const>, holds, why <const>, is_tested <const> = evaluate(self, protected)
  if ok and self.only_asserts then holds = self.kind == "always" end
  local is_broken <const> = not ok or self.kind == (holds and "never" or "always")
  if misread then
    self.misread, self.is_doubted = self.is_doubted and self.misread or misread,
      self.is_doubted or is_broken or is_tested
    return nil
  end
  self.has_seen_data, self.has_happened = true, self.has_happened or holds and true
  if is_broken then return failure_of(self, ok, holds, why) end
  if type(holds) == "function" then return failure_of(self, false, { why = UNCALLED, trace = {} }) end
end

--- Returns why a condition that has not failed leaves the run undecided.
-- @tparam table self
-- @treturn ?string
function M.doubt(self)
  if self.kind == "sometimes" then return nil end
  local why <const> = (self.is_doubted or not self.has_seen_data) and self.misread
    or self.lacks_return and not self.has_asserted and (self.only_asserts and NOT_REACHED or NO_RETURN)
  return why and ("%s: %s"):format(self.name, why) or nil
end

--- Waits until a condition of kv.eventually holds.
-- @tparam table self
-- @tparam table cluster
-- @tparam string within
-- @return the result of its function
function M.await(self, cluster, within)
  local call <const> = self.lacks_return and protected or unprotected
  local last -- why the last evaluation did not count
  local function failure_text()
    return ("%s: this did not happen%s"):format(self.name, last and (" (%s)"):format(last) or "")
  end
  local result <const> = cluster:await(within, failure_text, function()
    self.has_asserted = false
    local misread <const>, ok <const>, holds <const>, why <const> = evaluate(self, call)
    if not ok and (not self.only_asserts or type(holds.why) == "table" and holds.why.skipped) then
      error(holds.why, 0)
    end
    last = misread or not ok and verdict.message(holds.why, holds.trace) or type(why) == "string" and why
      or self.lacks_return and (self.only_asserts and NOT_REACHED or NO_RETURN)
    return ok and not misread and (holds or self.has_asserted)
  end)
  if type(result) == "function" then mistake.raise(("%s: %s"):format(self.name, UNCALLED)) end
  return result
end

return M
