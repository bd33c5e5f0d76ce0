--- Real Raft nodes on machines that can be cloned and reverted. Unlike in nodes.lua, several processes can use copies
-- of one disk. All machines share a clock. Each step checks that no term has two leaders.
--
--   local net <close> = machines.new()    -- three members; net[1] leads
--   local copy = net:boot(net:image(net[3]))
--   net.drops = function(from, to, message) return from == copy end
--   net:run(2000)
--
-- As on Debian, a machine reaches itself at its own name. The others reach the first machine that has this address,
-- unless their table `hosts` maps the address to another one.
local raft = require "native.raft"

local M = {}

local STEP_MS <const> = 25

local Net = {}
Net.__index = Net

--- Returns a machine that is down, with a copy of the disk of `machine`. `address` defaults to that of the original.
function Net:image(machine, address)
  local source <const>, storage <const> = machine.storage, raft.storage()
  assert(storage:save(source:load()))
  assert(storage:append(assert(source:read(1, source:last_index()))))
  storage:sync(1)
  storage:complete()
  self[#self + 1] = { number = #self + 1, id = machine.id, address = address or machine.address, storage = storage,
    starts = machine.starts, random = machine.random }
  return self[#self]
end

--- Cuts the power of a machine.
function Net.stop(_, machine)
  if machine.node then machine.node:close() end
  machine.node = nil
  machine.storage:crash()
end

local function create_node(self, machine)
  machine.node = raft.node { self = machine.id, nodes = self.size, storage = machine.storage, now = self.now,
    seed = self.seed + machine.random, start = machine.starts, start_random = machine.random,
    address = machine.address, advertised = not machine.host_name, host_name = machine.host_name,
    wildcard = machine.wildcard, disk = machine.disk, fixed_leader = self.fixed_leader }
end

--- Starts or restarts the node of a machine, and returns the machine.
function Net:boot(machine)
  self:stop(machine)
  self.boots = self.boots + 1
  machine.starts, machine.random, machine.refused = machine.starts + 1, 1000 * self.boots, nil
  create_node(self, machine)
  return machine
end

--- Moves the disk of `image` into a machine, whose node continues with the start number of that time.
function Net:revert(machine, image)
  self:stop(machine)
  machine.storage, image.storage = image.storage, machine.storage
  machine.starts, machine.random = image.starts, image.random
  create_node(self, machine)
end

local function receiver_of(self, from, message)
  if message.token then return self[message.token] end
  if message.node == from.address then return from end
  if from.hosts and from.hosts[message.node] then return from.hosts[message.node] end
  for _, machine in ipairs(self) do
    if machine.address == message.node then return machine end
  end
end

local function post(self, from, message)
  local to <const> = receiver_of(self, from, message)
  if to and (to == from or not self.drops(from, to, message)) then
    for _, ms in ipairs { self.delays(from, to, message) } do
      table.insert(self.packets, { from = from, to = to, message = message, at = self.now + ms })
    end
  elseif message.from == message.to and not message.token then
    from.node:peer_down(message.to) -- the worst case: the node learns at once that its own look-up has failed
  end
end

local function turn(self, machine)
  local node <const> = machine.node
  node:turn(self.now)
  if node:synced() then
    repeat until not node:synced()
    node:turn(self.now)
  end
  for _, message in ipairs(node:sent()) do
    if message.type == "append" then
      self.leaders[message.term] = self.leaders[message.term] or machine
      assert(self.leaders[message.term] == machine, "a term has two leaders")
    end
    if message.type ~= "nothing" then post(self, machine, message) end
  end
  machine.refused = node:refused()
  if machine.refused then self:stop(machine) end
end

-- Returns whether any message was due.
local function deliver(self)
  local packets <const> = self.packets
  self.packets = {}
  for _, packet in ipairs(packets) do
    if packet.at > self.now then
      table.insert(self.packets, packet)
    elseif packet.to.node then
      packet.to.node:receive(packet.message, packet.from.number)
    end
  end
  return #self.packets < #packets
end

--- Lets `ms` milliseconds pass, or less if `is_done` returns true. Returns whether it has.
function Net:run(ms, is_done)
  for _ = 1, ms // STEP_MS do
    self.now = self.now + STEP_MS
    for hops = 1, math.huge do
      assert(hops < 100, "the nodes do not stop sending messages")
      for _, machine in ipairs(self) do
        if machine.node then turn(self, machine) end
      end
      if not deliver(self) then break end
    end
    if is_done and is_done() then return true end
  end
  return false
end

--- Returns whether the node of a machine runs, and is ready.
function Net.is_ready(_, machine)
  return machine.node ~= nil and not machine.node:status().not_ready
end

--- Waits for a ready leader, and returns its machine.
function Net:leader()
  local found
  assert(self:run(10000, function()
    for _, machine in ipairs(self) do
      if self:is_ready(machine) and machine.node:status().role == "leader" then found = machine end
    end
    return found
  end), "there is no leader")
  return found
end

--- Commits `count` writes of `value` to the key k.
function Net:write(value, count)
  local leader <const> = self:leader()
  for _ = 1, count or 1 do leader.node:propose({ op = "put", key = "k", value = value }, self.now + 1000) end
  self:run(100)
  assert(leader.node:get "k" == value, "the write was not committed")
end

--- Drops all messages between a machine and the others.
function Net:isolate(machine)
  self.drops = function(from, to) return from == machine or to == machine end
end

--- Ends all faults of the network. `delays` returns one delay for each copy of a message.
function Net:heal()
  self.drops = function() return false end
  self.delays = function() return 0 end
end

function Net:__close()
  for _, machine in ipairs(self) do
    self:stop(machine)
    machine.storage:close()
  end
end

--- Starts a cluster in which the first machine leads. `options` can have size, seed and fixed_leader.
function M.new(options)
  options = options or {}
  local self <const> = setmetatable({ size = options.size or 3, seed = options.seed or 0,
    fixed_leader = options.fixed_leader, now = 0, boots = 0, packets = {}, leaders = {} }, Net)
  self:heal()
  for id = 1, self.size do
    self[id] = self:boot { number = id, id = id, address = id, storage = raft.storage(), starts = 0 }
  end
  self.drops = function(from, _, message) return message.type == "vote" and from.id ~= 1 end
  self:write "first"
  self:heal()
  return self
end

return M
