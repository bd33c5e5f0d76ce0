--- Judges whether the faults of a scenario have had an effect.
--
--     effects.expect(cluster, "kill", function() return was_down and "n1 was not running" end)
--
-- At the end of the run, the output names each call that has had no effect. The run is undecided if no call of a verb
-- has had one. Some effects depend on timing, such as whether a message meets a cut. If only those are missing, the run
-- is undecided only if no other fault has had an effect either. A nemesis judges its own faults.
local mistake = require "kvserver.base.mistake"

local M = {}

local Call = {}
Call.__index = Call

--- Judges a call now, because its fault ends.
function Call:finish()
  local find <const> = self.find_obstacle
  self.find_obstacle = nil
  if find then self.why, self.is_timing = find() end
  if find and not self.why then self.cluster.has_had_fault = true end
end

local function has_had_fault(cluster)
  for _, calls in pairs(cluster.effects) do
    for _, call in ipairs(calls) do call:finish() end
  end
  return cluster.has_had_fault or cluster.nemeses_count
end

local function judge(cluster, verb)
  local calls <const>, is_named <const> = cluster.effects[verb], {}
  local is_excused, has_effect = has_had_fault(cluster), false
  cluster.effects[verb] = nil -- a later call begins a new list
  for _, call in ipairs(calls) do
    local text <const> = call.why and ("%s%s had no effect, because %s"):format(call.place, verb, call.why)
    if text then cluster:count "calls without effect" end
    if text and not is_named[text] then cluster.log("%s", text) end
    is_named[text or ""], has_effect = true, has_effect or not text
    is_excused = is_excused and call.is_timing
  end
  return not (has_effect or is_excused) and ("%s had no effect, because %s"):format(verb, calls[1].why)
end

local function is_of_nemesis(cluster, frame)
  return cluster.nemeses_count and not frame
end

--- Notes a call of a fault's verb.
-- @tparam table cluster
-- @tparam string verb
-- @tparam function find_obstacle called when the fault or the run ends. If the call has had no effect, returns why, and
-- whether that depends on timing
-- @return the call
function M.expect(cluster, verb, find_obstacle)
  local frame <const> = mistake.trace()[1]
  if is_of_nemesis(cluster, frame) then return setmetatable({}, Call) end
  local calls <const> = cluster.effects[verb] or {}
  cluster.effects[verb], calls[#calls + 1] = calls, setmetatable({
    cluster = cluster, find_obstacle = find_obstacle,
    place = frame and ("%s:%d: "):format(frame.file, frame.line) or "",
  }, Call)
  if not calls[2] then cluster:add_doubt(function() return judge(cluster, verb) end) end
  return calls[#calls]
end

--- Notes a call whose fault has an effect only if the nodes do something meanwhile.
-- @tparam table cluster
-- @tparam string verb
-- @tparam function measure returns a text that changes when they do; nil if that is unknown
-- @tparam string why the reason if the text stays the same
-- @return the call
function M.expect_change(cluster, verb, measure, why)
  local before <const> = not is_of_nemesis(cluster, mistake.trace()[1]) and measure()
  return M.expect(cluster, verb, function() return before and before == measure() and why, true end)
end

--- Returns a measure for `expect_change`: the messages that were sent on some links.
-- @tparam table links a list of {FROM, TO}, both nodes
-- @treturn function
function M.messages(links)
  return function()
    local counts <const> = {}
    for i, link in ipairs(links) do
      local from <const>, world <const> = link[1], link[1].world
      local sent <const> = (from == link[2] or from:state() == "down") and 0
        or select(4, world:pending(from.id, link[2].id))
      if not sent then return nil end
      counts[i] = world.starts[from.id] .. ":" .. sent
    end
    return table.concat(counts, " ")
  end
end

--- Notes a call whose fault has an effect only if a node writes to its disk.
-- @tparam table cluster
-- @tparam string verb
-- @param node
-- @return the call
function M.expect_sync(cluster, verb, node)
  return M.expect_change(cluster, verb, function()
    if node.world.disks then return node.world.disks:syncs_count(node.id) end
    local status <const> = node:status()
    return status and ("%d %d %s %d %d"):format(status.starts, status.term, status.voted_for, status.last_index,
      status.snapshot_index)
  end, node.id .. " has not synced its disk")
end

return M
