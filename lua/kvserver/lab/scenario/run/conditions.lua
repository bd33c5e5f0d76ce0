--- Evaluates the conditions of kv.eventually, kv.always, kv.never and kv.sometimes.
--
--     local condition = conditions.new("always", "a leader exists", function() return c:leader() end)
--     local why = conditions.check(condition)   --> nil, or the error with which the run fails
--
-- In kv.eventually and kv.always, a failed assertion counts as false, and assertions can replace `return`. An
-- evaluation that has taken a failed result for data (kvserver.scenario.verbs.results) proves nothing.
local assertions = require "kvserver.scenario.run.assertions"
local functions = require "kvserver.inspect_code.functions"
local groups = require "kvserver.world.group"
local mistake = require "kvserver.base.mistake"
local results = require "kvserver.scenario.verbs.results"
local source = require "kvserver.inspect_code.source"
local texts = require "kvserver.base.texts"
local verdict = require "kvserver.scenario.run.verdict"

local M = {}

-- In a simulation, a condition that sends requests is polled again after this share of the time so far, up to a limit.
-- Near the deadline, the polls become frequent again, because the last one must get its answer in time.
local POLL_SHARE <const>, POLL_MS_MAX <const> = 1 / 16, 100

local UNCALLED <const> = "expected true or false, but the condition returned a function; call it, or pass it as the "
  .. "condition"
local NO_RETURN <const> = "its function has no `return`"
local NOT_REACHED <const> = NO_RETURN .. ", and has reached no assertion"
local NO_VALUE <const> = "its function has ended without returning a value"
local UNPROVEN <const> = NO_RETURN .. ", and has neither reached an assertion nor raised an error; return whether the "
  .. "condition holds"

--- Creates a condition.
-- @tparam string kind "eventually", "always", "never" or "sometimes"
-- @tparam string name
-- @tparam function f
-- @treturn table kind, name, f, trace; `has_happened` becomes true when f has returned true
function M.new(kind, name, f)
  local self <const> = { kind = kind, name = name, f = f, trace = mistake.trace() }
  if functions.lacks_return(f) then
    self.can_assert = kind == "always" or kind == "eventually"
    self.no_answer, self.can_raise = self.can_assert and NOT_REACHED or NO_RETURN, assertions.can_raise(f)
    self.only_asserts = self.can_assert and (self.can_raise or assertions.are_in(f))
  end
  return self
end

local function note_results(self, ...)
  self.has_no_value = select("#", ...) == 0
  return ...
end

-- Like results.evaluate. Sets `has_asserted` if assertions have replaced the `return` of the function.
local function evaluate(self)
  self.has_asserted = self.has_asserted or self.can_raise
  local _ <close> = self.can_assert and not self.has_asserted and assertions.on_next(function()
    self.only_asserts, self.has_asserted = true, not source.only_fetches(mistake.trace()[1])
    return self.has_asserted
  end, coroutine.running())
  return results.evaluate(function() return note_results(self, self.f()) end, mistake.with_trace)
end

-- Returns the error for a condition that has failed. The other arguments are the results of its xpcall.
local function failure_of(self, ok, holds, why)
  local trace, text = self.trace, ("%s happened"):format(self.name)
  if not ok then
    trace = holds.trace[1] and holds.trace or trace
    text = ("%s: %s"):format(self.name, verdict.message(holds.why, trace))
  elseif self.kind == "always" then
    local remark <const> = self.has_no_value and "; " .. (self.no_answer and NO_RETURN or NO_VALUE)
    text = ("%s: %s"):format(self.name, why or "does not hold" .. (remark or ""))
  end
  local details <const> = not ok and type(holds.why) == "table" and holds.why or {}
  return { -- without the coroutine of the trace, because busted can write an error as JSON
    failed = text, trace = { table.unpack(trace) }, rule = details.rule, guarantee = details.guarantee,
    operations = details.operations, kind = details.kind, at_ms = details.at_ms,
  }
end

--- Evaluates a condition of kv.always, kv.never or kv.sometimes once.
-- @tparam table self
-- @treturn ?table the error with which the run fails
function M.check(self)
  local misread <const>, ok <const>, holds, why <const>, is_tested <const> = evaluate(self)
  if ok and self.only_asserts then holds = true end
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
    or not self.has_asserted and self.no_answer
  return why and ("%s: %s"):format(self.name, why) or nil
end

--- Waits until a condition of kv.eventually holds.
-- @tparam table self
-- @tparam table cluster
-- @tparam string within
-- @return the result of its function
function M.await(self, cluster, within)
  local last -- why the last evaluation did not count
  local function failure_text()
    return self.name .. ": this did not happen", last
  end
  -- A function that relies on `error` ends in the same way whether its test has held or was skipped.
  local is_unproven = self.can_raise and not assertions.are_hidden_in(self.f)
  local function note_proof()
    is_unproven = false
    return true
  end
  local world <const>, clock <const> = cluster.world, groups.clock(cluster.world)
  local start_ms <const>, limit_ms <const> = clock:now(), texts.ms(within) + cluster.slack_ms
  local has_waited = false -- whether the last evaluation has taken time
  local _ <close> = world.hosting:begin_poll()
  local result <const> = cluster:await(within, failure_text, function()
    local age_ms <const> = clock:now() - start_ms
    local rest_ms <const> = math.min(age_ms * POLL_SHARE, POLL_MS_MAX, (limit_ms - age_ms) / 2) - world.poll_ms
    if has_waited and rest_ms > 0 then clock:sleep(rest_ms) end
    local began_ms <const> = world:now()
    cluster.polls_count = cluster.polls_count + 1
    self.has_asserted = false
    local _ <close> = is_unproven and assertions.on_next(note_proof, coroutine.running())
    local excuse <const> = results.begin_poll(cluster)
    local misread <const>, ok <const>, holds <const>, why <const> = evaluate(self)
    has_waited = world.virtual and world:now() > began_ms
    if not ok and (mistake.text_of(holds.why) or type(holds.why) == "table" and holds.why.skipped) then
      error(holds.why, 0)
    end
    if not ok then note_proof() end
    last = misread or not ok and verdict.message(holds.why, holds.trace) or type(why) == "string" and why
      or self.no_answer or self.has_no_value and NO_VALUE
    if not ok or misread or not (holds or self.has_asserted) then return excuse() end
    -- c.kv retries, so one evaluation can outlast `within`. A late answer does not show that the limit was kept.
    local answered_ms <const> = (cluster.kv_answered_ms[coroutine.running()] or start_ms) - start_ms
    if answered_ms <= limit_ms then return holds or true end
    last = "c.kv has got its answer only after " .. texts.duration(answered_ms)
    return false
  end)
  if type(result) == "function" then mistake.raise(("%s: %s"):format(self.name, UNCALLED)) end
  if is_unproven then cluster:add_doubt(function() return ("%s: %s"):format(self.name, UNPROVEN) end) end
  return result
end

return M
