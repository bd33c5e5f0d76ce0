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
    expected = {}, -- counts the calls of the verbs for single messages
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

local function is_cut(self, from, to)
  return self.cuts[from.id .. " " .. to.id]
end

-- Divides nodes into the groups between which all links are cut. The nodes keep their order.
local function islands(self, nodes)
  local first_of <const>, group_of <const>, groups <const> = {}, {}, {}
  local function reach(node, first)
    first_of[node] = first
    for _, other in ipairs(nodes) do
      if not first_of[other] and not (is_cut(self, node, other) and is_cut(self, other, node)) then
        reach(other, first)
      end
    end
  end
  for _, node in ipairs(nodes) do
    if not first_of[node] then
      reach(node, node)
      group_of[node] = {}
      groups[#groups + 1] = group_of[node]
    end
    table.insert(group_of[first_of[node]], node)
  end
  return groups
end

-- Describes all cuts that are in force between these nodes.
local function describe_cuts(self, nodes)
  local parts <const>, single <const> = {}, {}
  for i, group in ipairs(islands(self, nodes)) do
    parts[i] = names(group)
    for _, from in ipairs(group) do
      for _, to in ipairs(group) do
        single[#single + 1] = is_cut(self, from, to) and ("%s to %s"):format(from.id, to.id) or nil
      end
    end
  end
  return table.concat(parts, " | ") .. (single[1] and "; also from " .. table.concat(single, ", from ") or "")
end

--- Divides the nodes into groups that cannot reach each other. Earlier cuts stay until c.net:heal(), and the output
-- shows the result.
-- @verb c.net:partition{{a, b}, {c}}
-- @tparam table groups lists of nodes. A node that is in no list cannot reach any other node
function Net:partition(groups)
  local group_of, shown, has_cut = {}, {}, false
  for number, group in ipairs(groups) do
    for _, node in ipairs(group) do
      shown[#shown + 1], group_of[node] = not group_of[node] and node or nil, number
    end
  end
  for _, from in ipairs(self.cluster.list) do
    shown[#shown + 1] = not group_of[from] and not from.is_spare and from or nil
    for _, to in ipairs(self.cluster.list) do
      local together <const> = group_of[from] and group_of[from] == group_of[to]
      if from ~= to and not together then
        cut(self, from, to)
        has_cut = has_cut or not from.is_spare and not to.is_spare
      end
    end
  end
  self.cluster.log(has_cut and "the network is cut: %s" or "the partition cuts no link between running nodes: %s",
    describe_cuts(self, shown))
end

--- Ends the cut of one direction of a link.
-- @param from the sender
-- @param to the receiver
function Net:reconnect(from, to)
  if is_cut(self, from, to) then self.cluster.log("%s receives messages from %s again", to.id, from.id) end
  self.cuts[from.id .. " " .. to.id] = nil
  self.world:reconnect(from.id, to.id)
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
