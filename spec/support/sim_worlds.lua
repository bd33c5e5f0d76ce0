--- Helper functions for specs of simulated worlds (kvserver.sim).

local M = {}

--- Waits until the cluster has a leader and each node knows that it is a voter.
-- @treturn integer the leader
function M.await_start(world)
  assert(world:run(5000, function()
    for node = 1, world:stats().nodes do
      if not world:status(node).votes then return false end
    end
    return world:leader() ~= nil
  end), "5 s after its start, the cluster has no leader, or a node is not a voter")
  return world:leader()
end

--- Returns the number of the node after `node`. After the last node, the numbers wrap around to 1.
function M.other_than(world, node)
  return node % world:stats().nodes + 1
end

--- Cuts all links of a node, in both directions.
function M.isolate(world, node)
  for other = 1, world:stats().nodes do
    world:cut(node, other)
    world:cut(other, node)
  end
end

return M
