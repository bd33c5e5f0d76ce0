--- The faults of a nemesis that need only verbs, and so work in all worlds.
local shared = require "kvserver.scenario.verbs.nemesis.shared"

local claim <const>, draw_any <const>, ids <const> = shared.claim, shared.draw_any, shared.ids
local others <const> = shared.others

local M = {}

--- Maps the kinds of faults that scenarios can choose to names in `faults`.
M.KINDS = {
  kill = { "kill" }, pause = { "pause" }, partition = { "isolate", "oneway", "halves", "flaky" },
  disk = { "slow", "full" },
}

--- The faults by name (see kvserver.scenario.verbs.nemesis).
M.faults = {}
local faults <const> = M.faults

function faults.kill(self, options)
  if not self.cluster:can "restart" then
    self.cluster:log_once "a node of this server cannot restart, so the nemesis pauses it instead of killing it"
    return faults.pause(self)
  end
  local node <const> = claim(self)
  if not node then return nil end
  self.describe(options.keep and "%s is killed" or "%s loses power", node.id)
  node:kill { lose_unsynced = not options.keep and (self.cluster:can "lose_unsynced" or self.cluster.is_other_server) }
  return function()
    if not node.is_spare then node:start() end -- the scenario can remove a node that is down
  end, node
end

function faults.pause(self)
  local node <const> = claim(self)
  if not node then return nil end
  self.describe("%s is paused", node.id)
  node:pause()
  return function() node:resume() end, node
end

-- Causes faults of the network, and returns the function that ends them. The scenario's own faults stay, except with
-- `mixed`, whose faults overlap and end each other.
local function disturb(self, f)
  local net <const> = self.cluster.net
  if not self.is_mixed then return net:temporarily(f) end
  f()
  return function() net:heal() end
end

function faults.isolate(self)
  local node <const> = draw_any(self)
  local rest <const> = others(self, node)
  if not rest[1] then return nil end
  self.describe("%s is separated from the others", node.id)
  return disturb(self, function() self.cluster.net:partition { { node }, rest } end)
end

function faults.oneway(self)
  local node <const> = draw_any(self)
  local rest <const> = others(self, node)
  if not rest[1] then return nil end
  self.describe("%s receives no messages", node.id)
  return disturb(self, function()
    for _, other in ipairs(rest) do self.cluster.net:oneway(other, node) end
  end)
end

function faults.halves(self)
  local nodes, groups = shared.nodes(self), { {}, {} }
  if not nodes[2] then return nil end
  for i = #nodes, 2, -1 do
    local j <const> = self.random(i)
    nodes[i], nodes[j] = nodes[j], nodes[i]
  end
  for i, node in ipairs(nodes) do table.insert(groups[i <= #nodes // 2 and 1 or 2], node) end
  self.describe("the network is cut: %s | %s", ids(groups[1]), ids(groups[2]))
  return disturb(self, function() self.cluster.net:partition(groups) end)
end

function faults.flaky(self)
  local node <const> = draw_any(self)
  local rest <const> = others(self, node)
  if not rest[1] then return nil end
  self.describe("messages from %s are slow, and some are lost", node.id)
  return disturb(self, function()
    for _, other in ipairs(rest) do
      local is_taken <const> = not self.is_mixed and self.cluster.net.endings[("link %s %s"):format(node.id, other.id)]
      if not is_taken then self.cluster.net:link(node, other, { delay = "5ms", jitter = "20ms", drop = 0.2 }) end
    end
  end)
end

function faults.slow(self, options)
  local node <const> = claim(self)
  if not node then return nil end
  self.describe("the disk of %s is slow", node.id)
  node.disk:slow(options.by or "50ms")
  return function() node.disk:restore() end, node
end

function faults.full(self)
  local node <const> = claim(self)
  if not node then return nil end
  self.describe("the disk of %s is full", node.id)
  node.disk:full()
  return function() node.disk:restore() end, node
end

return M
