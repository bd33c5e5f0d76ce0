--- Passes each change after a position (kvserver.node.hooks.positions) to a hook, at least once and in log order.
--
--     feed.follow(position, { own = c, others = function() return {} end, change_bytes_max = 1 << 20 },
--       { changed = print, missed = print, failed = print, repeating = print })
--
-- A position passes a change only after its call has returned. But it counts each attempt before the call. Otherwise a
-- change that ends the process, or a hook that reloads its own file, would be repeated for ever.
--
-- This module has no clock and no connection of its own, so it also runs in the simulator (spec/suites/hooks.lua).
local reader = require "kvserver.node.hooks.reader"

local M = {}

--- A change is skipped after this number of interrupted calls.
M.ATTEMPTS_MAX = 3

local WAIT_MS <const> = 2000 -- the position of a hook whose keys do not change advances at this interval
local PAUSE_MS <const> = 200 -- after a request has failed
local PATIENCE_MS <const> = 10000 -- how long a hook waits for a silent member, which may have the changes that it lacks

-- Calls the hook for the next change of a response, which has this number in its entry. Returns false if the response
-- was cut off before its end.
local function pass_on(self, response, number)
  local position <const>, on <const>, index <const> = self.position, self.on, response.index
  local attempts, why = position.attempts, nil
  for _, call in ipairs(self.interrupted) do
    if call.after == index - 1 and call.count == number - 1 then attempts = math.max(attempts, call.attempts) end
  end
  if attempts >= M.ATTEMPTS_MAX then
    response:skip()
    why = ("the call was interrupted %d times"):format(attempts)
  else
    if attempts > 0 then on.repeating(true) end
    position:move(index - 1, number - 1, attempts + 1) -- before the change is read, which can exhaust the memory, too
    local change <const> = response:take(self.nodes.change_bytes_max)
    if change then on.changed(change) end
    if attempts > 0 then on.repeating(false) end
    if change == nil then
      position.attempts = attempts
      return false
    end
    if not change then why = "not enough memory (--script-memory-bytes)" end
  end
  if why then on.missed(index, index, ("change %d of this write is skipped: %s"):format(number, why)) end
  position.after, position.count, position.attempts = index - 1, number, 0 -- stored together with the next attempt
  return true
end

-- Sends one request to a node, and passes on its changes up to the index `last`. Returns whether the position has
-- advanced; and the failure, if the request has failed (see kvserver.node.hooks.reader).
local function read_from(self, client, last, wait_ms, cluster)
  local position <const> = self.position
  local after <const>, count <const> = position.after, position.count
  local response <close>, failure = reader.request(client,
    { prefix = position.prefix, after = after, wait_ms = wait_ms, cluster = cluster })
  if not response then return false, failure end
  local index, number = nil, 0
  while response.index and response.index <= last do
    if response.index ~= index then index, number = response.index, 0 end
    number = number + 1
    if index == after + 1 and number <= count then
      response:skip()
    elseif not pass_on(self, response, number) then
      break
    end
  end
  local reached <const> = math.min(last, response.index or response.last or 0)
  if reached > position.after then
    position:move(reached, 0, 0)
  else
    position:move(position.after, position.count, position.attempts)
  end
  local has_advanced <const> = position.after > after or position.count > count
  if has_advanced then self.was_overtaken, self.patient_until_ms = false, nil end
  return has_advanced
end

-- Handles changes that the own node has applied, but that its history lacks: passes them on from the other members, or
-- skips those that no member sends. `gap` is the failure of the request to the own node.
local function fill_gap(self, gap)
  local position <const>, own <const> = self.position, self.nodes.own
  local last, has_silent_member, why = gap.start, false, "no member has them in its history (--watch-history-bytes)"
  for _, connect in ipairs(self.nodes.others()) do
    local client <close> = connect()
    local has_advanced, failure = read_from(self, client, gap.start, 0, gap.cluster)
    if has_advanced then
      while has_advanced and position.after < gap.start do
        has_advanced = read_from(self, client, gap.start, 0, gap.cluster)
      end
      return
    elseif not failure or failure.is_temporary then
      has_silent_member = true
    elseif failure.start then
      last = math.min(last, failure.start)
    else
      why = "the history of this node lacks them, and another member refuses to send them: " .. failure.text
    end
  end
  local present <close> = reader.request(own, { prefix = position.prefix, wait_ms = 0 })
  if has_silent_member then
    -- The time counts only while the node has a leader. Otherwise the node itself may be the one that is cut off.
    if not present or not self.patient_until_ms then self.patient_until_ms = own.clock:now() + PATIENCE_MS end
    if own.clock:now() < self.patient_until_ms then return own.clock:sleep(PAUSE_MS) end
    why = "no member that responds has sent them (--watch-history-bytes)"
  end
  -- The start of a busy history moves on before the next request arrives, so the second attempt begins halfway.
  if self.was_overtaken and present and present.last then last = (last + present.last) // 2 end
  self.was_overtaken = true
  self.on.missed(position.after + 1, last, why)
  position:move(last, 0, 0)
end

local function pass_on_up_to(self, last)
  local nodes <const>, last_problem = self.nodes, nil
  while self.position.after < last do
    local _, failure <const> = read_from(self, nodes.own, last, WAIT_MS)
    if not failure then
      last_problem, self.was_overtaken = nil, false
    elseif failure.start then
      fill_gap(self, failure)
    else
      if not failure.is_temporary and failure.text ~= last_problem then
        self.on.failed(failure.text)
        last_problem = failure.text
      end
      nodes.own.clock:sleep(PAUSE_MS)
    end
  end
end

--- Passes on the changes. Never returns.
-- @param position
-- @tparam table nodes
-- @param nodes.own a kvserver.client of the node of the hooks. It comes first, so that a hook can read from this node
-- what it was told
-- @tparam function nodes.others returns a list with a function for each other member, which returns a new client of it
-- @tparam number nodes.change_bytes_max a change whose JSON is longer is skipped
-- @tparam table on
-- @tparam function on.changed gets each change
-- @tparam function on.missed gets the first and the last index of changes that are skipped, and the reason
-- @tparam function on.failed gets a message if the node refuses the requests; they are repeated
-- @tparam function on.repeating gets true before an interrupted call is repeated, and false afterwards
function M.follow(position, nodes, on)
  pass_on_up_to({ position = position, nodes = nodes, on = on, interrupted = {} }, math.maxinteger)
end

--- Like M.follow, but returns after the last log entry that has an interrupted call. The earlier attempts count.
-- @param position
-- @tparam table nodes
-- @tparam table on
-- @tparam {table,...} interrupted the positions at which calls were interrupted
function M.repeat_interrupted(position, nodes, on, interrupted)
  local last = 0
  for _, call in ipairs(interrupted) do last = math.max(last, call.after + 1) end
  pass_on_up_to({ position = position, nodes = nodes, on = on, interrupted = interrupted }, last)
end

return M
