--- The functions that all faults of a nemesis share. `self` is the first argument of a fault
-- (kvserver.scenario.verbs.nemesis).
local M = {}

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
  return self.random(3) == 1 and self.cluster:leader() or nil
end

--- Returns a random node, which is more often the leader than any other node.
function M.draw_any(self)
  return draw_node(self, self.cluster:nodes(), draw_leader(self))
end

--- Chooses a node for a fault, and marks the node as disturbed. Returns nil if the undisturbed nodes would no longer be
-- a majority. With the faults of `mixed`, this rule is ignored with a probability of 1/8.
function M.claim(self)
  local leader <const> = draw_leader(self) -- can yield, so it must run before the node states are read
  local nodes <const>, healthy = self.cluster:nodes(), {}
  for _, node in ipairs(nodes) do
    if node:state() == "up" and not self.disturbed[node] then healthy[#healthy + 1] = node end
  end
  local is_majority_left <const> = #healthy - 1 > #nodes // 2
  if not is_majority_left and not (self.is_mixed and self.random(8) == 1) then return nil end
  local node <const> = draw_node(self, healthy, leader)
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
function M.wait(self, ms)
  if self.stopped then return end
  local world <const> = self.cluster.world
  local sleeper <const> = world:spawn(world.sleep, world, ms)
  self.sleepers[sleeper] = true
  sleeper:join()
  self.sleepers[sleeper] = nil
end

return M
