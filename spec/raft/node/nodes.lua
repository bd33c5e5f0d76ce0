--- A cluster of real Raft nodes with in-memory storage. Each node has its own clock. The functions below advance the
-- clocks, deliver messages and complete disk writes. Nothing happens between two calls.
--
--   local nodes = require "spec.raft.node.nodes"
--   local n <close> = nodes.new(3)
--   n:elect(1)                 -- makes node 1 the leader
--   n[1]:propose(command); n:settle()
--   n.down[3] = true           -- node 3 is stopped, and messages to it are lost
--   n.hung[3] = true           -- the disk of node 3 completes no sync
--   n:restart(2)               -- node 2 loses power and starts again with its durable state
--   n:wipe(2)                  -- node 2 starts again with an empty disk
--   n:run(2000)                -- lets time pass for all nodes

local kvsm = require "native.kvsm"
local members = require "native.members"
local raft = require "native.raft"

local M = {}

local RESTORED_INDEX <const> = 1000000000000

local Nodes = {}

local function create(self, number)
  self.starts = self.starts + 1
  local options = { nodes = self.count, self = number, disk = self.disks[number], storage = self.storage[number],
    seed = number, start = self.starts, now = self.clock[number] }
  for name, value in pairs(self.options) do options[name] = value end
  for name, value in pairs(self.own[number] or {}) do options[name] = value end
  self.address[number] = options.address or number
  self[number] = raft.node(options)
end

--- Starts a cluster without a leader.
-- @param count number of nodes
-- @param options additional options of raft.node, for all nodes
-- @param own a table that maps the number of a node to additional options for this node only
-- @return the cluster; cluster[number] is a node
function M.new(count, options, own)
  local self = setmetatable({
    count = count, options = options or {}, own = own or {}, starts = 0, clock = {}, disks = {}, storage = {},
    down = {}, hung = {}, address = {},
  }, Nodes)
  for number = 1, count do
    self.clock[number] = 0
    self.storage[number] = raft.storage()
    create(self, number)
  end
  return self
end

Nodes.__index = Nodes

function Nodes:__close()
  for number = 1, self.count do
    self[number]:close()
    self.storage[number]:close()
  end
end

--- Completes a node's disk writes, ends its turn, and returns the messages that the node sent.
function Nodes:turn(number)
  local node = self[number]
  repeat until self.hung[number] or not node:synced()
  node:turn(self.clock[number])
  repeat until self.hung[number] or not node:synced()
  node:turn(self.clock[number])
  return node:sent()
end

-- Returns the number of the node that uses or has used this disk.
function Nodes.node_of(_, disk)
  return disk and (disk - 1) % 100 + 1
end

-- Returns the number of the node with this address, or nil.
function Nodes:node_at(address)
  for number = 1, self.count do
    if self.address[number] == address then return number end
  end
end

--- Delivers messages to the nodes that are up. A node that looks for its original at an unused address learns that
-- nothing listens there.
function Nodes:deliver(messages)
  for _, message in ipairs(messages) do
    local from, to = self:node_of(message.from), self:node_of(message.to)
    if message.node then to = self:node_at(message.node) end
    if not to and message.from and message.from == message.to then self[from]:peer_down(message.to) end
    if message.type ~= "nothing" and to and not self.down[to] and not self.down[from] then self[to]:receive(message) end
  end
end

--- Runs all nodes and delivers their messages until no more messages are sent. A message is dropped if `drops` is
-- given and `drops(message)` returns true.
function Nodes:settle(drops)
  for _ = 1, 100 do
    local quiet = true
    for number = 1, self.count do
      if not self.down[number] then
        local messages = self:turn(number)
        local pass = {}
        for _, message in ipairs(messages) do
          if not (drops and drops(message)) then pass[#pass + 1] = message end
        end
        quiet = quiet and #messages == 0
        self:deliver(pass)
      end
    end
    if quiet then return end
  end
  error("the nodes do not stop sending messages", 2)
end

function Nodes:advance(number, ms)
  self.clock[number] = self.clock[number] + ms
  self[number]:set_now(self.clock[number])
end

--- Lets `ms` milliseconds pass for all nodes, and delivers their messages. `drops` is the same as for `settle`.
function Nodes:run(ms, drops)
  for _ = 1, ms // 50 do
    for number = 1, self.count do self:advance(number, 50) end
    self:settle(drops)
  end
end

--- Runs the nodes until `check` returns true, for up to 10 seconds. `drops` is the same as for `settle`.
function Nodes:wait(check, drops)
  for _ = 1, 200 do
    if check() then return end
    self:run(50, drops)
  end
  error("the condition is still false after 10 s", 2)
end

--- Returns the number of the leader; nil if there is none.
function Nodes:leader()
  for number = 1, self.count do
    if not self.down[number] and self[number]:status().role == "leader" then return number end
  end
end

--- Isolates a node for longer than the shortest election timeout.
function Nodes:lose_contact(number)
  for _ = 1, 7 do
    self:advance(number, 50)
    self:turn(number)
  end
end

--- Makes a node the leader: the other nodes lose contact with the old leader, then this node campaigns.
function Nodes:elect(number)
  for other = 1, self.count do
    if other ~= number and not self.down[other] then self:lose_contact(other) end
  end
  for _ = 1, 3 do
    self:advance(number, 1000)
    self:settle()
    if self[number]:status().role == "leader" then return self:heartbeat(number) end
  end
  error(("n%d is %s, not leader"):format(number, self[number]:status().role), 2)
end

--- Advances the leader's clock to its next heartbeat and delivers all messages.
function Nodes:heartbeat(number)
  self:advance(number, 50)
  self:settle()
end

local function replace_disk(self, number)
  self[number]:close()
  self.storage[number]:close()
  self.storage[number] = raft.storage()
  self.disks[number] = (self.disks[number] or number) + 100
  self.down[number] = nil
end

--- Starts a node again with an empty disk.
function Nodes:wipe(number)
  replace_disk(self, number)
  create(self, number)
end

--- Starts a node again with a disk like that of --restore: it is the only member of a new cluster.
function Nodes:restore(number)
  replace_disk(self, number)
  local sm <close> = kvsm.new()
  sm:apply(RESTORED_INDEX, { op = "members", value = members.encode { cluster = 1000 + self.starts, {
    id = "n" .. number, host = "127.0.0.1", port = 7000 + number, number = self.disks[number], start = 0, version = 0,
    level = 1, role = "voter",
  } } })
  assert(self.storage[number]:save_snapshot(RESTORED_INDEX, 1, sm:snapshot()))
  create(self, number)
end

--- Cuts the power of a node and starts it again with its durable state.
function Nodes:restart(number)
  self[number]:close()
  self.storage[number]:crash()
  self.down[number] = nil
  create(self, number)
end

return M
