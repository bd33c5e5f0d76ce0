--- The network between the nodes of a scenario, with functions that cause faults. Clients are not affected. Except for
-- drop_next and delay_next, a fault lasts until heal(), or until the end of the scenario.
local mistake = require "kvserver.base.mistake"
local signature = require "kvserver.base.signature"
local texts = require "kvserver.base.texts"
local verbs = require "kvserver.scenario.verbs.signatures"

local M = {}

local REAL_DELAY_MAX <const>, SIMULATED_DELAY_MAX <const> = "60s", "71m" -- the simulator has 32 bits of microseconds

local Net = {}
Net.__index = Net

function M.new(cluster)
  return setmetatable({ cluster = cluster, world = cluster.world, touched = {}, cuts = {} }, Net)
end

local function names(nodes)
  local list = {}
  for i, node in ipairs(nodes) do list[i] = node.id end
  return table.concat(list, " ")
end

-- Returns the type of the messages that a fault affects; nil for all types.
local function type_of(which)
  return which.type ~= "any" and which.type or nil
end

-- Adds a fault of a link to the recording. The worlds record only cuts themselves.
local function note(self, fault, from, to)
  self.world:note("fault", { fault = fault, node = to.id, peer = from.id })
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

--- Blocks messages from a to b. Messages from b to a still arrive.
-- @verb c.net:oneway(a, b)
function Net:oneway(from, to)
  cut(self, from, to)
  self.cluster.log("%s receives no messages from %s", to.id, from.id)
end

--- Delays, drops, duplicates or reorders messages from a to b.
-- @verb c.net:link(a, b, {delay="20ms", jitter="5ms", drop=0.1, dup=0.1, reorder=0.5})
-- @tparam table options `delay` is a fixed delay, and `jitter` is the longest additional random delay. `drop`, `dup`
-- and `reorder` are probabilities from 0 to 1
function Net:link(from, to, options)
  self.cluster:need "net.link"
  local link, parts = {}, {}
  local longest <const> = self.world.name == "sim" and SIMULATED_DELAY_MAX or REAL_DELAY_MAX
  for _, name in ipairs { "delay", "jitter", "drop", "dup", "reorder" } do
    local value <const> = options[name]
    if value then
      local is_time <const> = name == "delay" or name == "jitter"
      link[name] = is_time and texts.ms(value) or value
      if is_time and link[name] > texts.ms(longest) then
        mistake.raise(('c.net:link: %s: expected a duration of up to "%s", got "%s"'):format(name, longest, value))
      end
      parts[#parts + 1] = ("%s %s"):format(name, value)
    end
  end
  self.touched[from.id .. " " .. to.id] = { from, to }
  self.world:link(from.id, to.id, link)
  note(self, next(link) and "bad_link" or "normal_link", from, to)
  self.cluster.log("from %s to %s: %s", from.id, to.id, table.concat(parts, ", "))
end

--- Drops the next message from one node to another.
-- @verb c.net:drop_next{from=, to=, type=}
-- @tparam table which from, to (nodes), type ("append", "vote", "install", ...; default: any)
function Net:drop_next(which)
  self.cluster:need "net.drop_next"
  self.world:drop_next(which.from.id, which.to.id, type_of(which))
  note(self, "drop_next", which.from, which.to)
  self.cluster.log("the next %s from %s to %s is lost", type_of(which) or "message", which.from.id, which.to.id)
end

--- Delays the next message from one node to another (only in sim). Later messages on the same connection queue behind
-- the delayed message.
-- @verb c.net:delay_next{from=, to=, by="100ms", type=}
-- @tparam table which from, to (nodes), by (a duration), type (as in c.net:drop_next)
function Net:delay_next(which)
  self.cluster:need "net.delay_next"
  self.world:delay_next(which.from.id, which.to.id, texts.ms(which.by), type_of(which))
  self.cluster.log("the next %s from %s to %s is delayed by %s", type_of(which) or "message", which.from.id,
    which.to.id, which.by)
end

--- Holds back the messages from one node to another, until c.net:release() or heal().
-- @verb c.net:hold{from=, to=, type=}
-- @tparam table which from, to (nodes), type (as in c.net:drop_next; only in sim)
function Net:hold(which)
  self.cluster:need "net.hold"
  self.held = self.held or {}
  self.held[#self.held + 1] = which
  self.world:hold(which.from.id, which.to.id, type_of(which))
  note(self, "hold", which.from, which.to)
  self.cluster.log("messages from %s to %s are held back", which.from.id, which.to.id)
end

--- Delivers all messages that were held back, in order.
-- @verb c.net:release()
function Net:release()
  for _, which in ipairs(self.held or {}) do
    self.world:release(which.from.id, which.to.id)
    note(self, "release", which.from, which.to)
  end
  if self.held then self.cluster.log "the messages that were held back are delivered" end
  self.held = nil
end

--- Ends all faults of the network.
-- @verb c.net:heal()
function Net:heal()
  self:release()
  if not next(self.cuts) and not next(self.touched) then return end
  for _, from in ipairs(self.cluster.list) do
    for _, to in ipairs(self.cluster.list) do
      if from ~= to then self.world:reconnect(from.id, to.id) end
    end
  end
  for _, link in pairs(self.touched) do
    self.world:link(link[1].id, link[2].id, nil)
    note(self, "normal_link", link[1], link[2])
  end
  self.touched, self.cuts = {}, {}
  self.cluster.log "the network works again"
end

signature.methods(Net, "c.net:", verbs.net)

return M
