--- The network between the nodes of a scenario, with functions that cause faults. Clients are not affected. Except for
-- those of a single message, a fault lasts until heal(), or until the end of the scenario. The verbs of single faults
-- are in kvserver.world.faults.
local signature = require "kvserver.base.signature"
local values = require "kvserver.base.values"
local verbs = require "kvserver.scenario.verbs.signatures"

local M = {}

local Net = {}
Net.__index = Net

function M.new(cluster)
  return setmetatable({
    cluster = cluster, world = cluster.world,
    cuts = {},    -- "FROM TO" -> true
    held = {},    -- the arguments of c.net:hold
    endings = {}, -- the name of another lasting fault -> the function that ends it
  }, Net)
end

local function names(nodes)
  local list = {}
  for i, node in ipairs(nodes) do list[i] = node.id end
  return table.concat(list, " ")
end

local function cut(self, from, to)
  self.cluster:need "net.cut"
  self.cuts[from.id .. " " .. to.id] = true
  self.world:cut(from.id, to.id)
end

--- Blocks the messages of one node, apart from the faults that the scenario has caused.
-- @param from the node
-- @treturn function ends this fault
function Net:mute(from)
  local others <const> = self.cluster:others(from)
  for _, to in ipairs(others) do self.world:cut(from.id, to.id) end
  return function()
    for _, to in ipairs(others) do
      if not self.cuts[from.id .. " " .. to.id] then self.world:reconnect(from.id, to.id) end
    end
  end
end

--- Divides the nodes into groups that cannot reach each other.
-- @verb c.net:partition{{a, b}, {c}}
-- @tparam table groups lists of nodes. A node that is in no list cannot reach any other node
function Net:partition(groups)
  local group_of, parts = {}, {}
  for number, group in ipairs(groups) do
    for _, node in ipairs(group) do group_of[node] = number end
    parts[number] = names(group)
  end
  for _, from in ipairs(self.cluster.list) do
    for _, to in ipairs(self.cluster.list) do
      local together <const> = group_of[from] and group_of[from] == group_of[to]
      if from ~= to and not together then cut(self, from, to) end
    end
  end
  self.cluster.log("the network is cut: %s", table.concat(parts, " | "))
end

--- Separates one node from all others.
-- @verb c.net:isolate(node)
function Net:isolate(node)
  self:partition { { node }, self.cluster:others(node) }
end

--- Ends all faults of the network.
-- @verb c.net:heal()
function Net:heal()
  self:release()
  if not next(self.cuts) and not next(self.endings) then return end
  for _, from in ipairs(self.cluster.list) do
    for _, to in ipairs(self.cluster.list) do
      if from ~= to then self.world:reconnect(from.id, to.id) end
    end
  end
  for _, name in ipairs(values.sorted_keys(self.endings)) do self.endings[name]() end
  self.endings, self.cuts = {}, {}
  self.cluster.log "the network works again"
end

signature.methods(Net, "c.net:", verbs.net)
verbs.add_faults(Net, "c.net:")

return M
