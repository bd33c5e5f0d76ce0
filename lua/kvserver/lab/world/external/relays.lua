--- The network between the nodes of the world "external". Each port at which a node is reached has a relay in this
-- process, which passes the bytes on to the port at which the node listens.
--
-- A cut holds bytes back, as a real partition does; refusing connections would tell the nodes about the cut. The bytes
-- of an open connection arrive when the cut ends. A connection that is opened during a cut never reaches its node.
--
-- The sender of a connection is the node whose process owns the socket. Anybody else is a client, and is never cut.
-- Finding the owner takes about a millisecond, so a relay does this only when a cut makes it matter.
--
-- A relay accepts a connection before it knows whether the node's port is open, so it cannot refuse it. Many servers
-- retry a refused connection, but take a reset for the end of their peer. So a connection waits a while for its port.
--
-- A task can be preempted, and a callback can then add or close a connection. So only callbacks of libuv walk through
-- the connections and close handles, or else a coroutine, which is not preempted.
local datagrams = require "kvserver.world.external.datagrams"
local links = require "kvserver.world.external.links"
local program = require "kvserver.program"
local uv = require "luv"

local M = {}

local Relays = setmetatable({}, { __index = links.Links })
Relays.__index = Relays

local BACKLOG <const> = 511
local ARRIVALS_MAX <const> = 256 -- in one turn of the loop
-- A node without timeouts would pile up sockets during a cut, and slow down each search for a sender. So the oldest
-- connection of a link is reset, as if the kernel had given up on it.
local PARKED_MAX <const> = 64
local SOCKETS_MAX <const>, SOCKETS_OF_CLIENTS <const> = 32768, 128
local PULSE_MS <const> = 100
local ABANDONED_MS <const> = 1000 -- how long a connection may wait for its node after its sender has closed it
local LATE_PORT_MS <const> = 2000 -- how long a connection waits for a closed port
local RETRIES_MS <const> = 10000 -- how long its sender might have retried after a refusal
local PORT_POLL_MS <const> = 500
local STALL_MS_MIN <const> = 150 -- between two pulses
local CATCH_UP_MS <const> = 300 -- the time to read the messages that have arrived during a stall

local function now_ms()
  return uv.hrtime() / 1e6
end

-- ---- one connection: `near` leads to its sender, and `far` to the node `to` ----

local function sender_of(self, connection)
  connection.from = connection.from or self:sender(self.find_node(connection.near))
  return connection.from
end

-- Returns whether a cut stops a direction of a connection.
local function is_stopped(self, connection, is_reply)
  if is_reply then
    return self:is_cut(connection.to, links.GONE) and self:stops(connection.to, sender_of(self, connection))
  end
  return self:is_cut(links.GONE, connection.to) and self:stops(sender_of(self, connection), connection.to)
end

-- Returns whether the sender has closed its socket, and not only its direction.
local function is_abandoned(connection)
  return not connection.near:getpeername() or program.peer_inode(connection.near:fileno()) == 0
end

local function close(self, connection, is_refused)
  if not self.connections[connection] then return end
  self.connections[connection], self.connecting[connection] = nil, nil
  self.sockets_left = self.sockets_left + 2
  -- A reset comes closest to a refusal. After a plain close, the fetch of Node.js waits for ever.
  if not (is_refused and connection.near:close_reset()) then connection.near:close() end
  if connection.far then connection.far:close() end
end

local read

-- Passes on what a direction has read. It reads more only afterwards, so a node that is paused slows down its sender.
local function deliver(self, connection, pipe)
  local bytes <const> = pipe.bytes
  -- A sender that has given up needs no reply, and many such connections would use up the file descriptors.
  if pipe.is_reply and connection.requests.has_ended and is_stopped(self, connection, true) then
    return close(self, connection)
  end
  pipe.is_held = is_stopped(self, connection, pipe.is_reply)
  if pipe.is_held then
    if bytes and not pipe.is_reply then self:note_loss(connection.from, connection.to) end
    return
  end
  local function on_passed(problem)
    if not self.connections[connection] then return end
    if problem then return close(self, connection) end
    if bytes then return read(self, connection, pipe) end
    pipe.has_ended = true
    local other <const> = pipe.is_reply and connection.requests or connection.replies
    local needs_no_reply <const> = other.is_reply and (other.is_held or is_abandoned(connection))
    if other.has_ended or needs_no_reply then close(self, connection) end
  end
  local is_begun <const> = bytes and pipe.sink:write(bytes, on_passed) or not bytes and pipe.sink:shutdown(on_passed)
  if not is_begun then close(self, connection) end
end

function read(self, connection, pipe)
  local is_begun <const> = pipe.source:read_start(function(_, bytes)
    pipe.source:read_stop()
    pipe.bytes, self.heard_count = bytes, self.heard_count + (bytes and 1 or 0)
    deliver(self, connection, pipe)
  end)
  if not is_begun then close(self, connection) end
end

local function on_closed_port(self, connection)
  if not self.senders[connection.to] then return close(self, connection, true) end -- the node has ended
  local since_ms <const> = math.max(self.launched_ms, self.connecting[connection])
  if self.launches_count == 0 and now_ms() > since_ms + self.late_port_ms then
    self.resets[connection.port] = { id = connection.to, at_ms = now_ms() }
    return close(self, connection, true)
  end
  connection.far:close()
  connection.far = nil -- the next pulse tries again
end

local function on_connect(self, connection, problem)
  if not self.connections[connection] then return end
  if problem then return on_closed_port(self, connection) end
  self.connecting[connection] = nil
  connection.requests = { source = connection.near, sink = connection.far }
  connection.replies = { source = connection.far, sink = connection.near, is_reply = true }
  for _, pipe in ipairs { connection.requests, connection.replies } do
    pipe.sink:nodelay(true)
    if self.connections[connection] then read(self, connection, pipe) end
  end
end

local function connect(self, connection)
  local port <const> = connection.port
  connection.far, self.connecting[connection] = uv.new_tcp(), self.connecting[connection] or now_ms()
  local is_begun <const>, why <const> = connection.far:connect(port.host, port.port, function(problem)
    on_connect(self, connection, problem)
  end)
  if not is_begun then
    self.trouble = self.trouble or ("a relay could not connect to %s (%s)"):format(connection.to, why)
    return close(self, connection, true)
  end
  self.own_ports[(connection.far:getsockname() or { port = 0 }).port] = true
end

local function begin(self, connection)
  self.heard_count = self.heard_count + 1
  if not self.is_used then sender_of(self, connection) end
  if not is_stopped(self, connection, false) then return connect(self, connection) end
  local link <const> = connection.from .. " " .. connection.to
  local parked <const> = self.parked[link] or {}
  connection.is_parked, self.parked[link], parked[#parked + 1] = true, parked, connection
  if #parked > PARKED_MAX then close(self, table.remove(parked, 1), true) end
  connection.near:read_start(function(_, bytes)
    if not bytes then return close(self, connection) end
    self.heard_count = self.heard_count + 1
    self:note_loss(connection.from, connection.to)
  end)
end

-- ---- all connections ----

-- Continues a connection after a cut has ended.
local function resume(self, connection)
  if connection.is_parked and not self:is_cut(connection.from, connection.to) then close(self, connection, true) end
  for _, pipe in ipairs { connection.requests, connection.replies } do
    if pipe.is_held and self.connections[connection] then deliver(self, connection, pipe) end
  end
end

local catch_up_soon

local function accept(self, relay)
  if relay.server == nil then return end
  -- Before version 1.45, libuv accepts until no connection waits, or until one is not taken.
  if #self.arrived >= ARRIVALS_MAX then return table.insert(self.postponed, relay) end
  local connection <const> = { near = uv.new_tcp(), to = relay.id, port = relay.port }
  self.connections[connection], self.sockets_left = true, self.sockets_left - 2
  if not relay.server:accept(connection.near) then return close(self, connection) end
  table.insert(self.arrived, connection)
  if not self:has_sockets() then close(self, connection, true) end
  catch_up_soon(self)
end

-- Does the slow work in the next turn of the loop. There, one search finds the senders of all new connections.
function catch_up_soon(self)
  self.soon:start(function()
    local arrived <const>, postponed <const>, has_healed <const> = self.arrived, self.postponed, self.has_healed
    self.arrived, self.postponed, self.has_healed = {}, {}, false
    self.soon:stop()
    for connection in pairs(has_healed and self.connections or {}) do resume(self, connection) end
    for _, connection in ipairs(arrived) do
      if self.connections[connection] then begin(self, connection) end
    end
    for _, relay in ipairs(postponed) do accept(self, relay) end
  end)
end

-- Notices a port that opens soon after its relay has reset a connection. Without the relay, a retry would reach it.
local function look_at_closed_ports(self, now)
  if self.late_node or now < self.ports_seen_ms + PORT_POLL_MS then return end
  for port, reset in pairs(self.resets) do
    self.ports_seen_ms = now
    if now > reset.at_ms + RETRIES_MS or not self.senders[reset.id] then
      self.resets[port] = nil
    elseif self.is_listening(reset.id, port.port) then
      self.late_node = reset.id
    end
  end
end

-- Measures how long the loop has stood still, and looks after the connections that have not reached their node: it
-- may be starting, or be paused with a full backlog.
local function pulse(self)
  local now <const> = now_ms()
  if now > self.pulse_ms + STALL_MS_MIN then self.last_stall = { from_ms = self.pulse_ms, to_ms = now } end
  self.stall_ms, self.pulse_ms = self:longest_stall_ms(), now
  for connection, since_ms in pairs(self.connecting) do
    if now > since_ms + ABANDONED_MS and is_abandoned(connection) then
      close(self, connection)
    elseif not connection.far then
      connect(self, connection)
    end
  end
  look_at_closed_ports(self, now)
  self.datagrams:expire()
end

--- Creates a network without relays. It also has the functions and fields of kvserver.world.external.links.
-- @tparam function find_node gets the handle of an accepted connection. Returns the id of the node at its other end;
-- false for another process; or nil if that end is closed
-- @tparam[opt] function find_udp_node gets the port from which a datagram has come, and returns the same
-- @tparam[opt] function is_listening gets the id of a node and the number of a port. Returns whether the port is open
-- @return the network. `failure` says why a relay could not be opened, `trouble` says why it has refused a connection,
-- and `own_ports` is the set of the ports from which it has connected to nodes. `late_node` has opened a port after a
-- connection had waited `late_port_ms` for it. `stall_losses` has the `count` of the lost messages that have arrived
-- while the relays stood still, and the `stalls_count` of these stalls
function M.new(find_node, find_udp_node, is_listening)
  local self <const> = setmetatable(links.new(), Relays)
  self.find_node, self.datagrams = find_node, datagrams.new(self, find_udp_node)
  self.relays, self.connections, self.arrived, self.postponed, self.own_ports = {}, {}, {}, {}, {}
  self.parked = {} -- a link -> the last connections that were opened while it was cut
  self.connecting = {} -- a connection that has not reached its node -> since when
  self.resets = {} -- a closed port -> `id` (its node) and `at_ms` (when a connection to it was last reset)
  self.is_listening, self.late_port_ms, self.ports_seen_ms = is_listening or function() end, LATE_PORT_MS, -math.huge
  self.stall_losses = { count = 0, stalls_count = 0 }
  self.sockets_left = program.allow_connections(SOCKETS_MAX) - SOCKETS_OF_CLIENTS
  self.launches_count, self.launched_ms, self.stall_ms, self.pulse_ms = 0, -math.huge, 0, now_ms()
  self.soon, self.timer = uv.new_idle(), uv.new_timer()
  self.timer:start(PULSE_MS, PULSE_MS, function() pulse(self) end)
  return self
end

--- Returns whether the relays are within their share of the file descriptors. The rest is needed to end faults.
-- @treturn boolean
function Relays:has_sockets()
  if self.sockets_left >= 0 then return true end
  self.trouble = self.trouble or "the relays have run out of file descriptors; raise `ulimit -Hn`, or give the "
    .. "requests between the nodes a timeout"
  return false
end

--- Returns the longest time for which no relay has worked.
-- @treturn number
function Relays:longest_stall_ms()
  return math.max(self.stall_ms, now_ms() - self.pulse_ms)
end

-- Returns when a stall has begun, if the relays are still reading the messages that have arrived during it.
local function recent_stall_ms(self)
  local now <const>, last <const> = now_ms(), self.last_stall
  if now > self.pulse_ms + STALL_MS_MIN then return self.pulse_ms end
  if last and now <= last.to_ms + CATCH_UP_MS then return last.from_ms end
  return nil
end

--- Notes that bytes were stopped, as in kvserver.world.external.links, and whether a stall explains their loss.
-- @tparam string from
-- @tparam string to
-- @treturn boolean whether they count as lost
function Relays:note_loss(from, to)
  if not links.Links.note_loss(self, from, to) then return false end
  local losses <const>, stall_ms <const> = self.stall_losses, recent_stall_ms(self)
  if not stall_ms then return true end
  if stall_ms ~= losses.last_stall_ms then losses.stalls_count = losses.stalls_count + 1 end
  losses.count, losses.last_stall_ms = losses.count + 1, stall_ms
  return true
end

local function listen(self, relay)
  local host <const>, number <const> = relay.port.address:match "^(.*):(%d+)$"
  relay.server = uv.new_tcp()
  local ok, why = relay.server:bind(host, tonumber(number))
  if ok then ok, why = relay.server:listen(BACKLOG, function() accept(self, relay) end) end
  if ok then return end
  self.failure = self.failure or ("the relay of %s cannot listen on %s: %s"):format(relay.id, relay.port.address, why)
end

--- Opens the relay of one port of a node.
-- @tparam string id the node
-- @tparam table port `host` and `port` where the node listens, and the `address` of the relay
-- @tparam boolean has_udp true: also passes on datagrams
function Relays:open(id, port, has_udp)
  local relay <const> = { id = id, port = port }
  self.senders[id], self.relays[#self.relays + 1] = true, relay
  listen(self, relay)
  if has_udp then self.datagrams:open(id, port) end
end

local function shut(self, id)
  self.senders[id] = nil
  for _, relay in ipairs(self.relays) do
    if relay.id == id and relay.server then
      relay.server:close()
      relay.server = nil
    end
  end
end

--- Closes the ports of a node that has ended, so that they refuse connections, as its own ports do.
-- @tparam string id
function Relays:shut(id)
  coroutine.wrap(shut)(self, id)
end

--- Announces the start of a node. While the nodes start one after the other, a connection waits for its node: some
-- servers connect only once, and others open their own port only when they have connected.
-- @tparam string id
-- @return a `<close>` value, to be closed when the node listens
function Relays:launch(id)
  self.senders[id] = true
  for _, relay in ipairs(self.relays) do
    if relay.id == id and not relay.server then listen(self, relay) end
  end
  self.launches_count = self.launches_count + 1
  return setmetatable({}, { __close = function()
    self.launches_count, self.launched_ms = self.launches_count - 1, now_ms()
  end })
end

--- Cuts the messages from one node to another, or ends this cut.
-- @tparam string from
-- @tparam string to
-- @tparam boolean is_cut
function Relays:set(from, to, is_cut)
  links.Links.set(self, from, to, is_cut)
  self.has_healed = self.has_healed or not is_cut
  catch_up_soon(self)
end

local function close_all(self)
  self.timer:close()
  self.soon:close()
  self.datagrams:close()
  for _, relay in ipairs(self.relays) do shut(self, relay.id) end
  for connection in pairs(self.connections) do close(self, connection) end
end

--- Closes all relays and their connections.
function Relays:close()
  if not self.timer:is_closing() then coroutine.wrap(close_all)(self) end
end

return M
