--- The part of kvserver.world.external.relays that passes on datagrams. A cut drops them.
--
-- Each socket of a node has a socket here that stands for it: the relay of its port, or one that is opened for its
-- first datagram. A datagram leaves through the socket that stands for its sender, so the reply passes a relay, too.
local links = require "kvserver.world.external.links"
local uv = require "luv"

local M = {}

local Datagrams = {}
Datagrams.__index = Datagrams

local OWNER_MS <const> = 200 -- after this time, another node can have got the port of a closed socket
local IDLE_MS <const> = 10000

--- Creates the relays of a network's datagrams.
-- @param network a kvserver.world.external.relays
-- @tparam function find_node a port -> the id of the node whose socket has it; false for another process; nil if it is
-- closed
-- @return the relays. `has_carried` tells that they have got a datagram
function M.new(network, find_node)
  return setmetatable({ network = network, find_node = find_node, by_port = {} }, Datagrams)
end

local function owner_of(self, socket)
  if socket.id then return socket.id end
  if not socket.owner or uv.now() > socket.found_ms + OWNER_MS then
    socket.owner, socket.found_ms = self.network:sender(self.find_node(socket.port)), uv.now()
  end
  return socket.owner
end

local function is_stopped(self, sender, receiver)
  local network <const> = self.network
  if not network:is_cut(sender.id or links.GONE, receiver.id or links.GONE) then return false end
  local from <const>, to <const> = owner_of(self, sender), owner_of(self, receiver)
  if not network:stops(from, to) then return false end
  network:note_loss(from, to)
  return true
end

local receive

-- Opens the socket that stands for one of a node. `socket` has `host` and `port`, and `id` if its node is known.
local function add(self, socket, host, port)
  socket.udp = uv.new_udp()
  self.by_port[socket.port], self.network.sockets_left = socket, self.network.sockets_left - 1
  local ok <const>, why <const> = socket.udp:bind(host, port)
  if not ok then
    self.network.failure = self.network.failure or ("a relay of datagrams cannot be opened (%s)"):format(why)
    return socket
  end
  socket.udp:recv_start(function(_, bytes, source)
    if bytes and source then receive(self, socket, bytes, source) end
  end)
  return socket
end

function receive(self, receiver, bytes, source)
  local network <const>, sender = self.network, self.by_port[source.port]
  self.has_carried, network.is_used, network.heard_count = true, true, network.heard_count + 1
  if not sender then
    if not network:has_sockets() then return end
    sender = add(self, { host = source.ip, port = source.port }, receiver.host, 0)
  end
  sender.used_ms, receiver.used_ms = uv.now(), uv.now()
  if not is_stopped(self, sender, receiver) then sender.udp:try_send(bytes, receiver.host, receiver.port) end
end

--- Opens the relay of one port of a node.
-- @tparam string id the node
-- @tparam table port `host` and `port` where the node listens, and the `address` of the relay
function Datagrams:open(id, port)
  local host <const>, number <const> = port.address:match "^(.*):(%d+)$"
  add(self, { id = id, host = port.host, port = port.port }, host, tonumber(number))
end

local function remove(self, socket)
  socket.udp:close()
  self.by_port[socket.port], self.network.sockets_left = nil, self.network.sockets_left + 1
end

--- Closes the sockets that were opened for a sender which has been silent for long.
function Datagrams:expire()
  for _, socket in pairs(self.by_port) do
    if not socket.id and uv.now() > socket.used_ms + IDLE_MS then remove(self, socket) end
  end
end

--- Closes all sockets.
function Datagrams:close()
  while next(self.by_port) do remove(self, select(2, next(self.by_port))) end
end

return M
