--- Decides whether a fault that the scenario has not asked for excuses its failure. The seed is then discarded.
--
-- By default, a nemesis stalls workers and loses their requests. A correct program notices that: its deadline passes,
-- its lease expires, or its client reports an error. A scenario often asserts that none of this happens, and such an
-- assertion cannot be told from one that has found a bug. So this module guesses, and nothing else in a verdict does:
--
--   * A failure at the moment at which a client gives up is that client's report of the fault.
--   * A failure while all workers are frozen, or of a task that has just read the clock, is a missed deadline. But a
--     worker also reads the clock for its log, so this does not excuse it once the holder of a lease was stalled.
--   * Any other failure after a stall counts only if another worker has taken over. Only then can two workers collide.
--
-- A failed check or invariant and the death of a node are never excused. The seeds without these faults excuse nothing.
local groups = require "kvserver.world.group"
local texts = require "kvserver.base.texts"

local M = {}

local next <const> = next -- the order does not matter, and the `next` of the sandbox is slower

local Excuses = {}
Excuses.__index = Excuses

local excuses_of <const> = setmetatable({}, { __mode = "k" }) -- a cluster -> its Excuses

--- Returns what the unrequested faults have done to a cluster.
-- @tparam table cluster
-- @treturn table `stalls` lists the stalls. Each has `worker` (a name), `how` ("stalled" or "down"), `ms`, `from`,
-- `to`, `is_of_holder` (the worker had a lease) and `owner` (as for Run:forget).
-- `frozen_until` is the time before which no worker runs
function M.of(cluster)
  excuses_of[cluster] = excuses_of[cluster]
    or setmetatable({ cluster = cluster, stalls = {}, frozen_until = 0 }, Excuses)
  return excuses_of[cluster]
end

--- Notes that an implied fault has hit a request.
function Excuses:note_lost_request()
  self.has_lost_request = true
end

--- Notes that a request of a client ends without a result.
function Excuses:note_unanswered()
  self.unanswered_at = self.cluster.world:now()
end

--- Forgets the faults of a test that has ended.
-- @param owner as for Run:forget
function Excuses:forget(owner)
  self.has_lost_request = false
  for i = #self.stalls, 1, -1 do
    if self.stalls[i].owner == owner then table.remove(self.stalls, i) end
  end
end

--- Returns whether a write binds its key to a TTL, to a lease, or to a session with a TTL.
-- @tparam table op an operation of the history
-- @treturn ?boolean
function M.is_expiring(op)
  return op.expires or op.lock == "acquire" and op.lease ~= nil
end

local function has_changed_key(op)
  return op.key and op.kind ~= "get" and op.outcome == "ok" and op.saw ~= false and not op.skipped
end

local function has_read_any(op, keys)
  if op.kind ~= "get" then return false end
  if not op.is_prefix then return keys[op.key] end
  for key in next, keys do
    if key:sub(1, #op.key) == op.key then return true end
  end
  return false
end

-- Another worker takes over if it writes a key that the stalled one had leased, or reads such a key and then writes
-- any. It has also done so if the stalled worker overwrites its work. Where workers read the clock, any value that it
-- has stored can be a time of expiry, so its key counts as leased. A worker that restarts is another worker.
local function is_taken_over(history, stall, is_timed)
  local leased <const>, stored <const>, informed <const>, written <const> = {}, {}, {}, {}
  for _, op in ipairs(history) do
    local is_own <const> = op.sent_by == stall.worker
    if op.called <= stall.from then
      if is_own and op.key and M.is_expiring(op) then leased[op.key] = true end
      if is_own and is_timed and (op.kind == "put" or op.kind == "cas") then stored[op.key] = true end
    elseif is_own and stall.how == "stalled" then
      if op.kind ~= "add" and has_changed_key(op) and written[op.key] then return true end
      if op.kind == "get" then written[op.key] = nil end
    elseif op.sent_by and has_changed_key(op) then
      if leased[op.key] or stored[op.key] or informed[op.sent_by] then return true end
      written[op.key] = op.called <= stall.to or nil
    elseif op.sent_by and not is_own and op.called <= stall.to and has_read_any(op, leased) then
      informed[op.sent_by] = true
    end
  end
  return false
end

local function has_stalled_holder(stalls)
  for _, stall in ipairs(stalls) do
    if stall.is_of_holder then return true end
  end
  return false
end

local function describe(stall)
  return ("%s was %s for %s"):format(texts.terminal(stall.worker), stall.how, texts.duration(stall.ms))
end

--- Returns lines for the message of a failure, which name the unrequested faults and their options; nil if there was
-- no such fault.
-- @treturn ?string
function Excuses:remark()
  local last <const>, lines = self.stalls[#self.stalls], {}
  if last then
    lines[1] = describe(last) .. ", in which the leases and timeouts of any worker can expire; "
      .. "if your program need not survive that, workers = { long_pauses = false } turns these stalls off"
  end
  if self.has_lost_request then
    lines[#lines + 1] = "the nemesis lost or delayed a request or a response; "
      .. "if your program need not survive that, requests = false turns these faults off"
  end
  return lines[1] and table.concat(lines, "\n")
end

--- Returns why a failure at the current time is excused, or nil.
-- @param why the error
-- @tparam ?table trace where it was raised (mistake.trace)
-- @treturn ?string
function Excuses:find(why, trace)
  local world <const>, last <const> = self.cluster.world, self.stalls[#self.stalls]
  if not last and not self.has_lost_request then return nil end
  local details <const>, now <const> = type(why) == "table" and why or {}, world:now()
  if details.kind == "proven" or details.rule and details.rule ~= "timeout" then return nil end
  if self.unanswered_at == now then return "a client has given up after a fault that the nemesis adds by default" end
  if not last then return nil end
  trace = trace or world.tasks.failure and (world.tasks.trace or {}) -- the code around a kv.cluster has no trace
  local thread <const> = not trace and coroutine.running() or trace.thread
  local is_suspect <const> = thread and groups.of(thread) and has_stalled_holder(self.stalls)
  if now < self.frozen_until or not is_suspect and groups.has_just_read_clock(world, thread) then
    return describe(last) .. ", and a deadline has passed"
  end
  for _, stall in ipairs(self.stalls) do
    if is_taken_over(self.cluster.history, stall, groups.is_timed(world)) then return nil end
  end
  return describe(last) .. ", and no other worker has taken over"
end

return M
