--- Notices a failed result that a scenario takes for a success or for a missing key.
--
-- A result is a table, so Lua counts it as true, and a failed read has no `value`, like a missing key. So this module
-- hides the fields that tell a failure, until somebody reads one of them. A failure that nobody has read makes the run
-- undecided. A scenario can also discard a result on purpose: in a background task, after c:fault, or if a later
-- response or a check tells what has become of the request. A refusal, such as that of a cas, counts as a failure only
-- if the scenario takes it for true and reads nothing of it.
--
--     local result = results.watch(cluster, { ok = false, outcome = "fail", err_code = "connect" }, "get",
--       "get k has failed")
local mistake = require "kvserver.base.mistake"
local source = require "kvserver.scenario.run.source"

local M = {}

local next <const>, setmetatable <const> = next, setmetatable -- the sandbox has slower ones
local running <const> = coroutine.running

local TELLING <const> = {
  ok = true, outcome = true, err_code = true, err_msg = true, status = true, attempts = true, body = true,
}

-- An unread result -> its note: `hidden` (the fields), `misread` (the name of an absent field that was read), and for a
-- failure `text`, `use` (see source.use_of_result), `number`, `is_refusal`, `is_expected` and `set` (the unread
-- failures that it belongs to).
local notes <const> = setmetatable({}, { __mode = "k" })
-- A coroutine -> "load", "background", or the unread failures of the condition that it evaluates.
local scopes <const> = setmetatable({}, { __mode = "k" })
local count = 0

--- Counts a result as read, and gives it all its fields. Does nothing with other values.
-- @param result
function M.reveal(result)
  local note <const> = notes[result]
  if not note then return end
  setmetatable(result, nil)
  for name, value in next, note.hidden do
    if result[name] == nil then result[name] = value end
  end
  notes[result] = nil
  if note.set then note.set[note] = nil end
end

local Unread <const> = {}

function Unread:__index(name)
  if not TELLING[name] then
    local note <const> = notes[self]
    if note.use ~= "polled" then note.misread = name end
    if note.is_refusal then note.set[note] = nil end
    return nil
  end
  M.reveal(self)
  return self[name]
end

function Unread:__pairs()
  M.reveal(self)
  return pairs(self)
end

-- Describes the earliest of some unread failures; with `only_used`, the earliest that was taken for data or for true.
local function describe(set, only_used)
  local first
  for note in next, set do
    local is_wanted <const> = not only_used or note.misread or note.use == "tested"
    if is_wanted and (not first or note.number < first.number) then first = note end
  end
  return first and ("%s, but the scenario has %s its `ok` or `outcome`"):format(first.text,
    first.misread and ("read its `%s` without"):format(first.misread) or "not read")
end

-- Returns the unread failures of a cluster. One doubt judges them all.
local function unread_of(cluster)
  if cluster.unread then return cluster.unread end
  local set <const> = {}
  cluster.unread = set
  cluster:add_doubt(function()
    cluster.unread = nil
    local ignored <const> = {}
    for note in next, set do
      local is_judged <const> = note.is_expected or note.number <= (cluster.judged_results or 0)
      if is_judged and not note.misread and note.use ~= "tested" then
        set[note], ignored[note] = nil, not note.is_expected or nil
      end
    end
    if next(ignored) then cluster.log("%s", describe(ignored)) end
    return describe(set)
  end)
  return set
end

--- Prepares the result of a request for the scenario.
-- @tparam table cluster
-- @tparam table result a result of a client, or a response of n:http
-- @tparam[opt] string verb the name of the client's function
-- @tparam[opt] string failure what has failed or was refused
-- @treturn table result
function M.watch(cluster, result, verb, failure)
  local scope <const> = scopes[running()]
  if scope == "load" then return result end
  local note <const> = { hidden = {} }
  for name in next, TELLING do note.hidden[name], result[name] = result[name], nil end
  local trace <const>, is_answered <const> = failure and mistake.trace(), note.hidden.outcome == "ok"
  note.use = failure and source.use_of_result(trace, verb)
  if failure and (not is_answered or note.use == "tested") then
    local frame <const> = trace[1]
    count, note.is_refusal = count + 1, is_answered
    note.text = (frame and ("%s:%d: "):format(frame.file, frame.line) or "") .. failure
    note.set, note.number = type(scope) == "table" and scope or unread_of(cluster), count
    note.set[note], note.is_expected = true, scope == "background"
    for _, attempt in ipairs(note.hidden.attempts) do note.is_expected = note.is_expected or attempt.fault end
  end
  notes[result] = note
  return setmetatable(result, Unread)
end

--- Declares that the calling task expects failures.
-- @tparam string role "load": it may do anything with its results; "background": it may ignore them
function M.set_role(role)
  scopes[running()] = role
end

--- Notes that a response or a check follows the requests of a cluster so far.
-- @tparam table cluster
function M.note_evidence(cluster)
  cluster.judged_results = count
end

local function end_evaluation(set, ok, holds, why)
  local note <const> = ok and notes[holds]
  if note then
    M.reveal(holds)
    holds, why = false, note.text or ("the result is %s"):format(holds.err_code or holds.outcome or holds.status)
  end
  local is_tested = false
  for other in next, set do is_tested = is_tested or other.use == "tested" and not other.misread end
  return describe(set, true), ok, holds, why, is_tested
end

local Evaluation <const> = { __close = function(self) scopes[self.thread] = self.outer end }

--- Calls a condition. If it returns an unread result that is no success, this counts as false.
-- @tparam function f the condition
-- @tparam function call calls f, and has the results of pcall
-- @treturn ?string the failure that the condition has taken for data; its results mean nothing then
-- @return the first three results of `call`
-- @treturn boolean whether the condition has taken a failure for true
function M.evaluate(f, call)
  local thread <const>, set <const> = running(), {}
  local _ <close> = setmetatable({ thread = thread, outer = scopes[thread] }, Evaluation)
  scopes[thread] = set
  return end_evaluation(set, call(f))
end

return M
