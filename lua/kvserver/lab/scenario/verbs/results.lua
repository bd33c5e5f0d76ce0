--- Notices a failed result that a scenario takes for a success or for a missing key.
--
-- A result is a table, so Lua counts it as true, and a failed read has no `value`, like a missing key. So this module
-- hides the fields that tell a failure, until somebody reads one of them. A failure that nobody has read makes the run
-- undecided. A scenario can also discard a result on purpose: in a background task, after c:fault, or if a later
-- response or a check tells what has become of the request. A refusal, such as that of a cas or an HTTP error, counts
-- as a failure only if the scenario takes it for true and reads nothing of it. An unread failure that was given to
-- `assert` fails the run. This happens only at its end, because the scenario may still read the outcome.
-- A refused conditional write whose result nobody has read changes no verdict, but a PASS mentions it.
-- The client of c:connect serves the user's modules, and a load expects failures. So their failures and refusals count
-- only after an assertion.
--
--     local result = results.watch(cluster, { ok = false, outcome = "fail", err_code = "connect" },
--       "get k has failed", { op = "get", key = "k" })
local mistake = require "kvserver.base.mistake"
local source = require "kvserver.inspect_code.source"

local M = {}

local next <const>, setmetatable <const> = next, setmetatable -- the sandbox has slower ones
local running <const> = coroutine.running

local CLIENT_ERROR <const>, SERVER_ERROR <const> = 400, 500
local WEAK_VALUES <const> = { __mode = "v" }
local UNMET_CONDITIONS <const> = { cas_failed = true, condition_failed = true, out_of_range = true }
local TIME_LIMITS <const> = { timeout_ms = true, retry_ms = true, wait_ms = true } -- a poll may count them down
local TELLING <const> = {
  ok = true, outcome = true, err_code = true, err_msg = true, status = true, attempts = true, body = true,
  headers = true,
}

-- An unread result -> its note: `hidden` (the fields), `misread` (the name of an absent field that was read), and for a
-- failure `text`, `request`, `cluster`, `place`, `number`, `task`, `is_refusal`, `is_tested` (it was taken for true),
-- `asserted_at` (a trace), `is_expected` and `set` (the unread failures that it belongs to). A note of c:connect or of
-- a load has `thread`, and no set until it is asserted; that of c:connect has `call` instead of a request. Such a
-- refusal and a refused conditional write also have `others` (the remaining fields, so that any read is noticed). The
-- latter has `refusal`, too.
local notes <const> = setmetatable({}, { __mode = "k" })
-- A coroutine -> "load", "background", or the unread failures of the condition that it evaluates.
local scopes <const> = setmetatable({}, { __mode = "k" })
-- The name of a request -> the set of the notes of its failures that were taken for data.
local misread <const> = {}
local answered <const> = setmetatable({}, { __mode = "k" }) -- a coroutine -> `count` at its latest response
local refusals_of <const> = setmetatable({}, { __mode = "k" }) -- a cluster -> the set of its unread refusals
local count = 0

local function name_of(request)
  return request.op .. " " .. (request.key or "")
end

-- Like name_of, for the arguments of a method of c:connect's client.
local function text_of(value)
  if type(value) ~= "table" then return ("%q"):format(tostring(value)) end
  local fields <const> = {}
  for name, item in next, value do
    if not TIME_LIMITS[name] then fields[#fields + 1] = tostring(name) .. "=" .. text_of(item) end
  end
  table.sort(fields)
  return "{" .. table.concat(fields, ",") .. "}"
end

local function place_of(trace)
  local lines <const> = {}
  for i, frame in ipairs(trace) do lines[i] = frame.file .. ":" .. frame.line end
  return table.concat(lines, " ")
end

local function note_read(note)
  if note.refusal then note.refusal.set[note.refusal] = nil end
end

--- Counts a result as read, and gives it all its fields. Does nothing with other values.
-- @param result
function M.reveal(result)
  local note <const> = notes[result]
  if not note then return end
  setmetatable(result, nil)
  for _, fields in ipairs { note.hidden, note.others } do
    for name, value in next, fields do
      if result[name] == nil then result[name] = value end
    end
  end
  notes[result] = nil
  note_read(note)
  if note.set then note.set[note] = nil end
end

local function reveal_below(value, seen)
  if type(value) ~= "table" or seen[value] then return end
  seen[value] = true
  M.reveal(value)
  for _, item in next, value do reveal_below(item, seen) end
end

--- Calls `reveal` for a value and for all tables in it.
-- @param value
function M.reveal_all(value)
  if next(notes) then reveal_below(value, {}) end
end

local Unread <const> = {}

function Unread:__index(name)
  local note <const> = notes[self]
  if not note then return nil end -- a copy that has kept the metatable
  note_read(note)
  if note.thread and note.is_refusal then -- any field shows what the cluster has answered
    M.reveal(self)
    return self[name]
  end
  if note.others and note.others[name] ~= nil then return note.others[name] end
  if not TELLING[name] then
    note.misread = name
    if note.is_refusal then
      note.set[note] = nil
    elseif note.set and (note.call or note.request) then
      local request <const> = note.call or name_of(note.request)
      misread[request] = misread[request] or setmetatable({}, { __mode = "k" })
      misread[request][note] = true
    end
    return nil
  end
  M.reveal(self)
  return self[name]
end

function Unread:__newindex(name, value)
  local note <const> = notes[self]
  if note and note.others then note.others[name] = nil end
  rawset(self, name, value)
end

function Unread:__pairs()
  M.reveal(self)
  return pairs(setmetatable(self, nil))
end

-- Describes the earliest of some unread failures; with `only_used`, the earliest that was taken for data or for true.
local function describe(set, only_used)
  local first
  for note in next, set do
    local is_wanted <const> = not only_used or note.misread or note.is_tested
    if is_wanted and (not first or note.number < first.number) then first = note end
  end
  return first and ("%s, but the scenario has %s its %s"):format(first.text,
    first.misread and ("read its `%s` without"):format(first.misread) or "not read",
    first.request and "`ok` or `outcome`" or "`status`")
end

-- Returns the error for the earliest of some unread failures that the scenario has asserted.
local function asserted_failure(set)
  local first
  for note in next, set do
    if note.asserted_at and (not first or note.number < first.number) then first = note end
  end
  return first and {
    failed = first.text .. ", but the scenario has asserted it, and has not read its `ok` or `outcome`",
    trace = first.asserted_at,
    kind = first.hidden.outcome == "unknown" and not first.cluster:can "deduplication" and "unretried" or "late",
  }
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
      if is_judged and not note.misread and not note.is_tested then
        set[note], ignored[note] = nil, not note.is_expected or nil
      end
    end
    if next(ignored) then cluster.log("%s", describe(ignored)) end
    return describe(set)
  end, function() return asserted_failure(set) end)
  return set
end

-- Hides the telling fields of a result. Returns its note.
local function hide(cluster, result, failure)
  local note <const> = { hidden = {}, cluster = cluster, text = failure }
  for name in next, TELLING do note.hidden[name], result[name] = result[name], nil end
  notes[setmetatable(result, Unread)] = note
  return note
end

-- Gives the note of a failure the current place in the user's code, and its number. Returns the trace.
local function locate(note)
  local trace <const> = mistake.trace()
  count = count + 1
  note.text = (trace[1] and ("%s:%d: "):format(trace[1].file, trace[1].line) or "") .. note.text
  note.place, note.number, note.task = place_of(trace), count, trace.thread
  return trace
end

local function hide_others(result, note)
  note.others = {}
  for name, value in next, result do note.others[name], result[name] = value, nil end
end

-- Hides the fields of a result that counts only if it is asserted. Returns its note.
local function hide_until_asserted(cluster, result, failure, is_refusal)
  local note <const> = hide(cluster, result, failure)
  note.thread, note.is_refusal = running(), is_refusal
  if is_refusal then
    hide_others(result, note) -- refusals are frequent, so only an assertion pays for their trace
  else
    locate(note)
  end
  return note
end

-- Hides the remaining fields of a refused conditional write. The cluster's set keeps only a small record of it.
local function watch_refusal(cluster, result, note)
  refusals_of[cluster] = refusals_of[cluster] or {}
  hide_others(result, note)
  note.refusal = { text = note.text, number = note.number, task = note.task, set = refusals_of[cluster] }
  setmetatable(note.refusal, WEAK_VALUES) -- a task that has ended is freed, with its stack
  note.refusal.set[note.refusal] = true
end

--- Describes the earliest conditional write that was refused, and whose result nobody has read.
-- @tparam table cluster
-- @treturn ?string its place, and what has happened
function M.unread_refusal(cluster)
  local first
  for refusal in next, refusals_of[cluster] or {} do
    if not first or refusal.number < first.number then first = refusal end
  end
  return first and first.text
end

--- Prepares the result of a request for the scenario.
-- @tparam table cluster
-- @tparam table result a result of a client, or a response of n:http
-- @tparam ?string failure what has failed or was refused
-- @tparam[opt] table request `op` and `key` of a client's request
-- @treturn table result
function M.watch(cluster, result, failure, request)
  local scope <const> = scopes[running()]
  if scope == "load" then
    if not failure then return result end
    hide_until_asserted(cluster, result, failure, not request or result.outcome == "ok").request = request
    return result
  end
  local note <const> = hide(cluster, result, failure)
  note.request = request
  if failure then
    local trace <const> = locate(note)
    note.is_refusal = not request or note.hidden.outcome == "ok"
    local verb <const> = request and (request.op == "increment" and "add" or request.op)
    note.is_tested = request and source.is_tested(trace, verb) -- `if n:http(...)` asks whether a node responds
    note.set = type(scope) == "table" and scope or unread_of(cluster)
    note.set[note], note.is_expected = note.is_tested or not note.is_refusal or nil, scope == "background"
    for _, attempt in ipairs(note.hidden.attempts or {}) do note.is_expected = note.is_expected or attempt.fault end
    if request and UNMET_CONDITIONS[note.hidden.err_code] then watch_refusal(cluster, result, note) end
  end
  return result
end

-- Excuses the failures of a request that the calling line has taken for data, because that line was polling.
local function excuse_polls(cluster, request)
  local polls <const> = misread[request]
  if not polls then return end
  local place <const> = place_of(mistake.trace())
  for note in next, polls do
    local is_of_caller <const> = not note.thread or note.thread == running()
    if is_of_caller and note.place == place and note.cluster == cluster then note.set[note], polls[note] = nil, nil end
  end
  if not next(polls) then misread[request] = nil end
end

--- Wraps a method of c:connect's client, so that its errors and refusals are watched.
-- @tparam table cluster
-- @tparam table class the methods of the client
-- @tparam string name the name of the method
-- @treturn function
function M.watch_server_errors(cluster, class, name)
  local function finish(arguments, ...)
    local result <const> = ...
    local status <const> = type(result) == "table" and rawget(result, "status")
    if not math.type(status) then return ... end
    if status >= CLIENT_ERROR then
      local code <const> = result.err_code and (" (%s)"):format(result.err_code) or ""
      local failure <const> = ("%s: the result is %d%s"):format(name, status, code)
      local note <const> = hide_until_asserted(cluster, result, failure, status < SERVER_ERROR)
      -- A second addition or update does not replace the first.
      if name ~= "add" and name ~= "update" then note.call = name .. text_of(arguments) end
    end
    if status < SERVER_ERROR then
      answered[running()] = count
      if next(misread) then excuse_polls(cluster, name .. text_of(arguments)) end
    end
    return ...
  end
  return function(...) return finish({ select(2, ...) }, class[name](...)) end
end

--- Returns a function that excuses the errors of c:connect that the calling task gets from now on: it is polling.
-- @tparam table cluster
-- @treturn function
function M.begin_poll(cluster)
  local since <const> = count
  return function()
    for note in next, cluster.unread or {} do
      if note.thread == running() and note.number > since then note.set[note] = nil end
    end
  end
end

--- Excuses the failures that a killed task has got since its latest response. It might still have read or retried them.
-- @tparam table cluster
-- @tparam ?thread thread
function M.excuse_task(cluster, thread)
  if not thread then return end
  for _, set in ipairs { cluster.unread or {}, refusals_of[cluster] } do
    for note in next, set do
      if note.task == thread and note.number > (answered[thread] or 0) then set[note] = nil end
    end
  end
end

--- Notes that the scenario has taken a value for true, or has returned it as its verdict.
-- @param result
function M.note_tested(result)
  local note <const> = notes[result]
  if not note or not note.text then return end
  if not note.number then locate(note) end
  note.set, note.is_tested = note.set or unread_of(note.cluster), true
  if note.thread or not note.misread then note.set[note] = true end
end

--- Notes that the scenario has called `assert` with a value.
-- @param result
function M.note_asserted(result)
  local note <const> = notes[result]
  if not note then return end
  M.note_tested(result)
  -- The copy lacks the coroutine, because busted can write an error as JSON.
  if note.request and not note.is_refusal then note.asserted_at = { table.unpack(mistake.trace()) } end
end

--- Declares that the calling task expects failures.
-- @tparam string role "load": it may do anything with its results but assert them;
-- "background": it may ignore them
function M.set_role(role)
  scopes[running()] = role
end

--- Notes that a response or a check follows the requests of a cluster so far.
-- A response also excuses the failures of the same request in the same line, because that line was polling.
-- @tparam table cluster
-- @tparam[opt] table request the request of the response
function M.note_evidence(cluster, request)
  cluster.judged_results, answered[running()] = count, count
  if request and next(misread) then excuse_polls(cluster, name_of(request)) end
end

local function end_evaluation(set, ok, holds, why)
  local note <const> = ok and notes[holds]
  if note and not note.thread then
    M.reveal(holds)
    holds, why = false, note.text or ("the result is %s"):format(holds.outcome)
  end
  local is_tested = false
  for other in next, set do is_tested = is_tested or other.is_tested and not other.misread end
  return describe(set, true), ok, holds, why, is_tested
end

local Evaluation <const> = { __close = function(self) scopes[self.thread] = self.outer end }

--- Calls a condition. If it returns an unread result that is no success, this counts as false.
-- @tparam function f the condition
-- @tparam function handler as for xpcall
-- @treturn ?string the failure that the condition has taken for data; its results mean nothing then
-- @return the first three results of xpcall
-- @treturn boolean whether the condition has taken a failure for true
function M.evaluate(f, handler)
  local thread <const>, set <const> = running(), {}
  local _ <close> = setmetatable({ thread = thread, outer = scopes[thread] }, Evaluation)
  scopes[thread] = set
  return end_evaluation(set, xpcall(f, handler))
end

return M
