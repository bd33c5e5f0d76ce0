--- The network between the nodes of a scenario, with functions that cause faults. Clients are not affected. Except for
-- those of a single message, a fault lasts until heal(), or until the end of the scenario. The verbs of single faults
-- are in kvserver.world.faults.
local effects = require "kvserver.scenario.verbs.effects"
local mistake = require "kvserver.base.mistake"
local signature = require "kvserver.base.signature"
local values = require "kvserver.base.values"
local verbs = require "kvserver.scenario.verbs.signatures"

local M = {}

local Net = {}
Net.__index = Net

function M.new(cluster)
  return setmetatable({
    cluster = cluster, world = cluster.world,
    cuts = {},    -- "FROM TO" -> true, or the mark of Net:temporarily
    marks = {},   -- a task that is in Net:temporarily -> its mark
    held = {},    -- the arguments of c.net:hold
    endings = {}, -- the name of another lasting fault -> the function that ends it
    links = {},   -- "FROM TO" -> the faults of c.net:link
    calls = {},   -- the calls of lasting faults (kvserver.scenario.verbs.effects)
    drops = {},   -- a link and a type of message -> the number of calls of c.net:drop_next
  }, Net)
end

--- Returns a list of nodes without the term that follows the leader in the results of c:leader().
-- @tparam string name the verb, for the message about other numbers
-- @tparam table list
-- @treturn table
function M.without_terms(name, list)
  local nodes <const> = {}
  for i, item in ipairs(list) do
    if type(item) ~= "number" then
      nodes[#nodes + 1] = item
    elseif i < #list or type(list[i - 1]) ~= "table" or list[i - 1].leader_term ~= item then
      mistake.raise(("%s: expected a node, such as c:node(1), got %s"):format(name, item))
    end
  end
  return nodes
end

local function names(nodes)
  local list = {}
  for i, node in ipairs(nodes) do list[i] = node.id end
  return table.concat(list, " ")
end

--- Notes a lasting fault of some links, which has no effect unless a message meets it.
-- @tparam string verb
-- @tparam table links a list of {FROM, TO}
function Net:expect_messages(verb, links)
  local messages <const>, history <const> = effects.messages(links), self.cluster.history
  local function measure() -- a request to a separated node tests the partition, even if it needs no message
    local sent <const> = messages()
    return sent and verb == "partition" and sent .. " " .. #history or sent
  end
  local call <const> = effects.expect_change(self.cluster, verb, measure, "no message was sent meanwhile")
  self.changed_ms, self.calls[#self.calls + 1] = self.world:now(), call.find_obstacle and call
end

--- Notes that a link is being cut. A cut of the scenario outlasts one of Net:temporarily.
-- @param from the sender
-- @param to the receiver
function Net:note_cut(from, to)
  local link <const> = from.id .. " " .. to.id
  self.cuts[link] = self.cuts[link] == true or self.marks[coroutine.running()] or true
end

local function cut(self, from, to)
  self.cluster:need "net.cut"
  self:note_cut(from, to)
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

-- Returns the time that the faults add to each message of a link.
local function delay_ms(self, from, to)
  for _, held in ipairs(self.held) do
    if held.from == from and held.to == to and (held.type or "append"):find "^append" then return math.huge end
  end
  local link <const> = self.links[from.id .. " " .. to.id] or {}
  return (is_cut(self, from, to) or link.drop == 1) and math.huge or link.delay or 0
end

--- Returns whether a leader and a follower reach each other: the leader has heard from the follower since the last
-- fault of the network began. A reply that came sooner than the faults allow was already on its way then.
-- @param leader
-- @param follower
-- @tparam table status the status of the leader
-- @tparam number now the time at which it was asked for this status
-- @treturn boolean
function Net:has_contact(leader, follower, status, now)
  local delay <const> = delay_ms(self, leader, follower) + delay_ms(self, follower, leader)
  if delay == math.huge then return false end
  local peer <const> = self.changed_ms and status.peers and status.peers[follower.id]
  return not peer or peer.last_contact_ms < now - self.changed_ms - delay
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
-- @tparam table groups lists of nodes. A node in no list reaches no other node; a node in two lists reaches both
function Net:partition(groups)
  local reach_of <const>, shown <const>, links <const> = {}, {}, {} -- `reach_of`: a node -> the nodes of its groups
  for _, given in ipairs(groups) do
    local group <const> = M.without_terms("c.net:partition", given)
    for _, node in ipairs(group) do
      if not reach_of[node] then shown[#shown + 1], reach_of[node] = node, {} end
      for _, other in ipairs(group) do reach_of[node][other] = true end
    end
  end
  for _, from in ipairs(self.cluster.list) do
    shown[#shown + 1] = not reach_of[from] and not from.is_spare and from or nil
    for _, to in ipairs(self.cluster.list) do
      if from ~= to and not (reach_of[from] and reach_of[from][to]) then
        cut(self, from, to)
        links[#links + 1] = not from.is_spare and not to.is_spare and { from, to } or nil
      end
    end
  end
  self.cluster.log(links[1] and "the network is cut: %s" or "the partition cuts no link between running nodes: %s",
    describe_cuts(self, shown))
  if links[1] then return self:expect_messages("partition", links) end
  self.cluster:expect_effect("partition", function() return "it cut no link between running nodes" end)
end

--- Lets the messages from a to b arrive again. All other cuts stay.
-- @verb c.net:reconnect(a, b)
function Net:reconnect(from, to)
  if is_cut(self, from, to) then self.cluster.log("%s receives messages from %s again", to.id, from.id) end
  self.cuts[from.id .. " " .. to.id] = nil
  self.world:reconnect(from.id, to.id)
end

--- Causes faults of the network that can end without ending the other faults.
-- @tparam function f causes the faults
-- @treturn function ends them
function Net:temporarily(f)
  local before <const>, own <const> = {}, {} -- `own` is the mark of the cuts, and has the new endings
  for name, ending in pairs(self.endings) do before[name] = ending end
  self.marks[coroutine.running()] = own
  f()
  self.marks[coroutine.running()] = nil
  for name, ending in pairs(self.endings) do own[name] = ending ~= before[name] and ending or nil end
  return function()
    local has_others = self.held[1] ~= nil
    for _, mark in pairs(self.cuts) do has_others = has_others or mark ~= own end
    for name, ending in pairs(self.endings) do has_others = has_others or ending ~= own[name] end
    if not has_others then return self:heal() end
    for _, from in ipairs(self.cluster.list) do
      for _, to in ipairs(self.cluster.list) do
        if is_cut(self, from, to) == own then self:reconnect(from, to) end
      end
    end
    for _, name in ipairs(values.sorted_keys(own)) do
      if self.endings[name] == own[name] then
        self.endings[name] = nil
        own[name]()
        self.cluster.log("the %s works again", name)
      end
    end
  end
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
  while self.calls[1] do table.remove(self.calls):finish() end
  local endings <const> = self.endings
  self.endings, self.cuts = {}, {} -- with real nodes, another task can add a fault while this one waits
  for _, from in ipairs(self.cluster.list) do
    for _, to in ipairs(self.cluster.list) do
      if from ~= to then self.world:reconnect(from.id, to.id) end
    end
  end
  for _, name in ipairs(values.sorted_keys(endings)) do endings[name]() end
  self.cluster.log "the network works again"
end

signature.methods(Net, "c.net:", verbs.net)
verbs.add_faults(Net, "c.net:")

return M
