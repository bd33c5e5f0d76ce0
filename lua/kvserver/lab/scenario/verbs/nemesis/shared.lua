--- The functions that all faults of a nemesis share. `self` is the first argument of a fault
-- (kvserver.scenario.verbs.nemesis).
local scenario_clock = require "kvserver.world.scenario_clock"
local workers = require "kvserver.scenario.verbs.worker"

local M = {}

local BUDGET_MS <const>, REFILL_TIMES <const> = 30000, 4 -- so at most 45 s of a minute are blocked

--- Returns a random item of a list; nil if the list is empty.
function M.draw(self, list)
  return #list > 0 and list[self.random(#list)] or nil
end

local function draw_node(self, nodes, leader)
  for _, node in ipairs(nodes) do
    if node == leader then return node end
  end
  return M.draw(self, nodes)
end

-- Returns the leader with a probability of one third, otherwise nil.
local function draw_leader(self)
  return self.random(3) == 1 and self.cluster:known_leader() or nil
end

--- Returns the nodes that faults can hit: the members. `mixed` changes the members itself, so it hits each node that
-- the scenario has started and not removed.
-- @tparam table self
-- @treturn {node,...}
function M.nodes(self)
  if not self.is_mixed then return self.cluster:member_nodes() end
  local nodes <const> = {}
  for _, node in ipairs(self.cluster:nodes()) do nodes[#nodes + 1] = not node.is_spare and node or nil end
  return nodes
end

--- Returns M.nodes without one or two of them.
-- @tparam table self
-- @treturn {node,...}
function M.others(self, one, another)
  local rest <const> = {}
  for _, node in ipairs(M.nodes(self)) do rest[#rest + 1] = node ~= one and node ~= another and node or nil end
  return rest
end

--- Returns a random node, which is more often the leader than any other node.
function M.draw_any(self)
  return draw_node(self, M.nodes(self), draw_leader(self))
end

--- Chooses a node for a fault, and marks the node as disturbed. A voter is chosen only if the undisturbed voters are
-- still a majority without it; with the faults of `mixed`, this rule is ignored with a probability of 1/8. Returns nil
-- if there is no such node.
function M.claim(self)
  local leader <const>, nodes <const> = draw_leader(self), M.nodes(self) -- can yield, so the states are read afterwards
  local healthy <const>, without_vote <const>, voters = {}, {}, 0
  for _, node in ipairs(nodes) do
    local votes <const> = self.is_mixed or node.is_voter
    voters = voters + (votes and 1 or 0)
    if node:state() == "up" and not self.disturbed[node] then
      healthy[#healthy + 1], without_vote[#without_vote + 1] = node, not votes and node or nil
    end
  end
  local may_hit_voter <const> = #healthy - #without_vote - 1 > voters // 2 or self.is_mixed and self.random(8) == 1
  local node <const> = draw_node(self, may_hit_voter and healthy or without_vote, leader)
  if node then self.disturbed[node] = true end
  return node
end

--- Returns the ids of some nodes, for a description.
function M.ids(nodes)
  local list <const> = {}
  for i, node in ipairs(nodes) do list[i] = node.id end
  return table.concat(list, " ")
end

--- Waits for `ms`, or until Nemesis:stop cancels the waiting task.
-- @tparam table self
-- @tparam number ms
-- @param[opt] clock (default: the world, so that the faults end during a stall, and do not disturb its outcome)
function M.wait(self, ms, clock)
  if self.stopped then return end
  local world <const> = self.cluster.world
  clock = clock or world
  local sleeper <const> = world:spawn(clock.sleep, clock, ms)
  self.sleepers[sleeper], self.sleeper = true, sleeper
  sleeper:join()
  self.sleepers[sleeper] = nil
end

--- Ends the current M.wait of a fault.
-- @tparam table self
function M.wake(self)
  if self.sleeper then self.sleeper:cancel() end
end

--- Removes an item from a list.
function M.remove(list, item)
  for i, other in ipairs(list) do
    if other == item then return table.remove(list, i) end
  end
end

--- Returns whether a long fault may begin. It must not keep a stuck scenario from timing out. And while a stall waits
-- for the holder of a lease, it would let the others finish the work that this stall needs.
-- @tparam table self
-- @tparam boolean blocks whether it blocks a worker while the scenario's clock runs. Such faults must not add up to
-- the scenario's own time limits. So they share a budget, which slowly refills, and call M.spend when they begin
-- @treturn boolean
function M.may_take_long(self, blocks)
  local all <const> = workers.of(self.cluster)
  local spent_ms <const> = math.max(0, all.refilled_at - self.cluster.run:now()) / REFILL_TIMES
  if blocks and spent_ms + self.lasts_ms > BUDGET_MS then return false end
  if all.stalls[1] and all.stalls[1].needs_holder and next(all.lease_ttls) then return false end
  return not self.cluster.run:is_in_overtime() and not workers.must_finish(self.cluster)
end

--- Takes the length of a fault from the budget of M.may_take_long.
-- @tparam table self
function M.spend(self)
  local all <const> = workers.of(self.cluster)
  all.refilled_at = math.max(all.refilled_at, self.cluster.run:now()) + REFILL_TIMES * self.lasts_ms
end

--- Holds the first worker that takes a suitable step.
-- @tparam table self
-- @tparam number patience_ms how long to wait for it, on the scenario's clock
-- @tparam function is_chosen gets the point of each step (kvserver.scenario.verbs.worker), and whether it is new
-- @return the worker and its position; or nil if none comes in time
function M.catch(self, patience_ms, is_chosen)
  local all <const> = workers.of(self.cluster)
  local caught, position, life
  local function trap(point, is_new, locate)
    if caught or not is_chosen(point, is_new) then return end
    caught, position, life = point.worker, locate(), point.worker.task
    caught.group:hold(true)
    M.wake(self)
  end
  table.insert(all.traps, trap)
  all.scouts[trap] = self.is_scout
  M.wait(self, patience_ms, scenario_clock.of(self.cluster.world))
  all.scouts[trap] = nil
  M.remove(all.traps, trap)
  if not caught or life.is_killed then return nil end
  return caught, position
end

return M
