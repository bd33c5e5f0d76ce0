--- Judges the responses that the clients of spec/suites/consul.lua get. An `op` is an operation of the history, with
-- the additional fields `status`, `body`, `index` (X-Consul-Index) and `applied` (X-Raft-Index). A request takes effect
-- at some moment between op.called and op.returned. If its outcome is unknown, it can also take effect later.
--
--     local judge <const> = rules.new(c)
--     local session <const> = judge:created(op, { id = id, ttl_ms = 10000, delay_ms = 1000 })
--     judge:held(other_op, session, "lock/1")
local kv = require "kvserver.scenario"
local precedes = require("kvserver.scenario.history").precedes

local M = {}

local GUARANTEES <const> = {
  ["two holders"] = "A lock has at most one holder, and the holder is a session that exists.",
  ["session"] = "A session lives for twice its TTL after its last renewal, unless a client destroys it.",
  ["lock delay"] = "After a session has ended, nobody gets its locks before its lock delay is over.",
  ["missed change"] = "A blocking read ends when its keys change, and shows them as they were at its index.",
  ["busy loop"] = "A blocking read with the index of the previous response waits for a change.",
  ["index"] = "X-Consul-Index grows with each change of what was read, and with nothing else.",
  ["rights"] = "A token can use a session if it may write the keys of the session. No other token can.",
}
local TTL_FACTOR <const> = 2
local ROUNDING_MS <const> = 5 -- nodes count whole milliseconds
-- A blocking read that has not asked the leader yet can be overtaken by later reads, but not this often.
local PROOFS_MAX <const> = 4
-- A read can end without a visible change: its node stops, or a key is created and deleted again. But not this often.
local IDLE_READS_MAX <const> = 6

local Judge = {}
Judge.__index = Judge

--- Shortens each session id in a text to the eight digits by which the entries in a report name it.
-- @tparam string text
-- @treturn string
function M.shorten(text)
  return (text:gsub("(%x%x%x%x%x%x%x%x)%-%x+%-%x+%-%x+%-%x+", "%1"))
end

--- Creates a judge, which follows the rates of the nodes' clocks from now on.
-- @tparam table c the cluster
-- @treturn table the judge. Its field `events` has the names that Judge:saw has got
function M.new(c)
  local self <const> = setmetatable({
    events = {}, sessions = {}, holdings = {}, sightings = {}, responses = {},
    periods = { { from = 0, rate = 1 } }, -- the rate of the fastest clock
  }, Judge)
  local set_rate <const>, rates <const> = c.world.clock, {}
  function c.world.clock(world, id, rate)
    rates[id] = rate
    local fastest = 0
    for _, node in ipairs(c:nodes()) do fastest = math.max(fastest, rates[node.id] or 1) end
    table.insert(self.periods, { from = kv.now(), rate = fastest })
    set_rate(world, id, rate)
  end
  return self
end

--- Fails the scenario unless a condition holds.
-- @param holds the condition
-- @tparam string rule
-- @tparam table ops the operations that prove the violation, which the report marks
-- @tparam string text the message; a format for the further arguments
function Judge.require(_, holds, rule, ops, text, ...)
  if holds then return end
  local ids <const> = {}
  for i, op in ipairs(ops) do ids[i] = op.id end
  error({ failed = rule .. ": " .. text:format(...), rule = rule, guarantee = GUARANTEES[rule], operations = ids }, 0)
end

--- Notes an event for kv.sometimes.
-- @tparam string event
-- @param[opt] ... a condition; if there is one, and it is false or nil, the event has not happened
function Judge:saw(event, ...)
  if select("#", ...) == 0 or ... then self.events[event] = true end
end

-- Returns the most time that nodes can have counted between two moments. One leader at a time counts the cluster time,
-- and it can always be the node with the fastest clock.
local function counted_ms(self, from, to)
  local ms = ROUNDING_MS
  for i = #self.periods, 1, -1 do
    local period <const> = self.periods[i]
    if period.from < to then
      ms, to = ms + (to - math.max(from, period.from)) * period.rate, period.from
      if to <= from then break end
    end
  end
  return ms
end

-- ---- sessions ----

-- Returns the longest time for which a session can have been over at the moment `at`. The result is negative if the
-- session must still exist. Also returns the cause of this earliest end.
local function over_for_ms(self, session, at)
  local expired_ms <const> = counted_ms(self, session.renewal.called, at) - TTL_FACTOR * session.ttl_ms
  local destroyed_ms <const> = session.destroyed_at and session.destroyed_at <= at
    and counted_ms(self, session.destroyed_at, at)
  if destroyed_ms and destroyed_ms > expired_ms then return destroyed_ms, "a destroy" end
  return expired_ms, "an expiry"
end

--- Notes that a session was created.
-- @tparam table op
-- @tparam table session id, ttl_ms, delay_ms
-- @treturn table the session, with the additional fields `name` and, later, `has_ended`
function Judge:created(op, session)
  session.name, session.creation, session.renewal, session.holdings = M.shorten(session.id), op, op, {}
  table.insert(self.sessions, session)
  return session
end

--- Notes that a client is about to destroy a session.
-- @tparam table session
function Judge.destroying(_, session)
  session.destroyed_at = session.destroyed_at or kv.now()
end

--- Checks a response which shows that a session has ended.
-- @tparam table op
-- @tparam table session
function Judge:ended(op, session)
  local ms <const> = over_for_ms(self, session, op.returned)
  self:require(ms >= 0, "session", { op, session.renewal }, "%s has ended at least %.0f ms too early; %s gets %s",
    session.name, -ms, op.request, op.response)
  self:saw("a session expires", not session.destroyed_at)
  session.has_ended = op
end

--- Checks a linearizable list of all sessions.
-- @tparam table op
-- @tparam table items the decoded body
function Judge:listed(op, items)
  local exists <const> = {}
  for _, item in ipairs(items) do exists[item.ID] = true end
  for _, session in ipairs(self.sessions) do
    local is_new <const> = not session.has_ended and not exists[session.id]
    if is_new and precedes(session.creation, op) then self:ended(op, session) end
  end
end

-- ---- locks ----

-- A holding says that `session` had the lock `key` at some moment during `op`. `released_at` is the time at which its
-- client began to release the lock.

-- Returns how the lock can have passed from one holding to another; or nil, the broken rule, and the missing time.
local function passage(self, from, to)
  local at <const> = to.op.returned
  if precedes(to.op, from.op) then return nil, "two holders" end
  if from.released_at and from.released_at <= at then return "a release" end
  local ms <const>, cause <const> = over_for_ms(self, from.session, at)
  if ms >= from.session.delay_ms then return cause .. (from.session.delay_ms > 0 and " and its delay" or "") end
  return nil, ms < 0 and "two holders" or "lock delay", from.session.delay_ms - ms
end

-- Checks that two holdings of the same lock fit together in at least one order.
local function check_pair(self, first, second)
  if first.session == second.session then return nil end
  local how <const>, rule, missing_ms = passage(self, first, second)
  if how or passage(self, second, first) then return how end
  self:require(false, rule, { second.op, first.op, first.session.renewal },
    "%s has %s at least %.0f ms before %s can have lost it%s", second.session.name, second.key, missing_ms or 0,
    first.session.name, first.session.delay_ms > 0 and " and its lock delay can be over" or "")
end

--- Checks a response which shows that a session has a lock.
-- @tparam table op
-- @tparam table session
-- @tparam string key
function Judge:held(op, session, key)
  local holding <const>, earlier <const> = { op = op, session = session, key = key }, self.holdings[key] or {}
  for i = #earlier, 1, -1 do
    local how <const> = check_pair(self, earlier[i], holding)
    if how and i == #earlier then self:saw("a lock passes on after " .. how) end
  end
  local gone <const> = session.has_ended
  self:require(not (gone and precedes(gone, op)), "two holders", { op, gone }, "%s has %s after its end",
    session.name, key)
  self.holdings[key], earlier[#earlier + 1] = earlier, holding
  table.insert(session.holdings, holding)
end

--- Notes that a client is about to release the lock of a session.
-- @tparam table session
-- @treturn function takes the note back, if the release has had no effect
function Judge.releasing(_, session)
  local released <const> = {}
  for _, holding in ipairs(session.holdings) do
    if not holding.released_at then released[#released + 1], holding.released_at = holding, kv.now() end
  end
  return function()
    for _, holding in ipairs(released) do holding.released_at = nil end
  end
end

--- Checks a successful renewal, which shows that the session had not lost its locks.
-- @tparam table op
-- @tparam table session
function Judge:renewed(op, session)
  session.renewal = op
  if session.has_ended then self:ended(session.has_ended, session) end
  local last <const> = session.holdings[#session.holdings]
  for _, other in ipairs(last and self.holdings[last.key] or {}) do
    if other.op.id > last.op.id then check_pair(self, last, other) end
  end
end

-- ---- reads ----

-- A sighting says that a key had this `entry`, or none, at the index of `op`. Returns whether the later sighting allows
-- the earlier one: a key exists from its CreateIndex on, and is unchanged from its ModifyIndex on.
local function allows(later, earlier)
  local new <const>, old <const>, index <const> = later.entry, earlier.entry, earlier.op.index
  if not new or new.CreateIndex > index then return true end
  if not old or old.CreateIndex ~= new.CreateIndex then return false end
  return new.ModifyIndex > index
    or old.ModifyIndex == new.ModifyIndex and old.Session == new.Session and old.Value == new.Value
end

--- Checks the response to a read of keys against all earlier responses.
-- @tparam table op
-- @tparam table subject `keys`: the keys that the read covers; `is_prefix`
-- @tparam table entries the decoded body
function Judge:read(op, subject, entries)
  local by_key <const> = {}
  for _, entry in ipairs(entries) do
    by_key[entry.Key] = entry
    self:require(entry.ModifyIndex == op.index or subject.is_prefix and entry.ModifyIndex < op.index, "missed change",
      { op }, "%s has the ModifyIndex %d in a response with the index %d", entry.Key, entry.ModifyIndex, op.index)
  end
  for _, key in ipairs(subject.keys) do
    local new <const>, others <const> = { op = op, entry = by_key[key] }, self.sightings[key] or {}
    for _, old in ipairs(others) do
      if old.op.index <= op.index and not allows(new, old) or op.index <= old.op.index and not allows(old, new) then
        self:require(false, "missed change", { op, old.op }, "the responses with the indices %d and %d disagree on %s",
          op.index, old.op.index, key)
      end
    end
    self.sightings[key], others[#others + 1] = others, new
  end
end

--- Checks the index of a response against the earlier responses for its subject.
-- @tparam table op with the additional field `is_stale`
-- @tparam table subject `is_quiet`: nobody writes it; `is_kept`: nobody deletes its keys
-- @tparam table entries the decoded body
function Judge:indexed(op, subject, entries)
  local others <const>, newest = self.responses[subject] or {}, 0
  -- A cluster that has taken a write has the command level from which it records deletions.
  local first_write <const> = self.sessions[1] and self.sessions[1].creation
  for _, old in ipairs(others) do
    self:require(old.index ~= op.index or old.body == op.body, "index", { op, old },
      "%s has changed, but has kept the index %d", subject.name, op.index)
    local is_later <const> = not op.is_stale and precedes(old, op)
    self:require(not is_later or old.index <= op.index, "index", { op, old },
      "the index of %s goes back from %d to %d", subject.name, old.index, op.index)
    if subject.is_quiet and is_later and not old.is_stale and first_write and precedes(first_write, old) then
      self:require(old.index == op.index, "index", { op, old }, "the index of %s moves from %d to %d without a change",
        subject.name, old.index, op.index)
      self:saw("two nodes agree on the index of a quiet subject", old.node ~= op.node)
    end
  end
  self.responses[subject], others[#others + 1] = others, op
  if not subject.keys or #entries == 0 or #entries < #subject.keys and not subject.is_kept then return end
  for _, entry in ipairs(entries) do newest = math.max(newest, entry.ModifyIndex) end
  self:require(op.index == newest, "index", { op }, "%s was last changed at %d, but has the index %d", subject.name,
    newest, op.index)
end

--- Returns whether a blocking read has ended before its time was up.
-- @tparam table op
-- @tparam number wait_ms
-- @treturn boolean
function Judge:is_early(op, wait_ms)
  return counted_ms(self, op.called, op.returned) < wait_ms
end

--- Checks a blocking read that still waits, although later reads at the same node have shown a change.
-- @tparam table op
-- @tparam table proofs these later reads
function Judge:still_waits(op, proofs)
  self:require(#proofs < PROOFS_MAX, "missed change", { op, table.unpack(proofs) },
    "%s still waits at %s, which has shown a change since %.0f ms", op.request, op.node, kv.now() - proofs[1].returned)
end

--- Checks the blocking reads of a client that have ended early one after the other, for no visible reason.
-- @tparam table ops
function Judge:woke_for_nothing(ops)
  self:require(#ops < IDLE_READS_MAX, "busy loop", ops,
    "%d blocking reads have ended early without a change; %s gets %s", #ops, ops[#ops].request, ops[#ops].response)
end

return M
