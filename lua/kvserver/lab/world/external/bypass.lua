--- Notices nodes of the world "external" that talk past their relays, where no cut can stop them. Many servers do:
-- they tell each other the address on which they listen.
--
-- The kernel's table of TCP sockets shows an open connection with the owners of both ends. A short connection shows
-- only after its end, without an owner. So it counts only after the scenario, when no client is left to open it.
-- Datagrams do not show at all; the relays of such nodes are just silent.
local socket_owners = require "kvserver.world.socket_owners"
local task = require "kvserver.task"
local uv = require "luv"
local values = require "kvserver.base.values"

local M = {}

local Watch = {}
Watch.__index = Watch

-- The kernel needs 50 ms to list a few sockets, and seconds for very many. So the pause between two looks doubles, up
-- to a limit, and is a multiple of the last look.
local FIRST_LOOK_MS <const>, PAUSE_MS_MIN <const>, PAUSE_MS_MAX <const>, PAUSE_FACTOR <const> = 100, 500, 4000, 5
local SILENCE_MS <const> = 7000 -- more than a slow election timeout
local FORWARD_MS <const>, LIST_MS <const> = 150, 60000
local LISTEN_MS <const> = 1100 -- more than the usual time between two heartbeats

--- Creates the watch of a world.
-- @param world
-- @return the watch. `found` says which nodes have talked past the relays, and `list_ms` limits a list of the sockets
function M.new(world)
  return setmetatable({
    world = world, timer = uv.new_timer(), pause_ms = PAUSE_MS_MIN, next_ms = 0, list_ms = LIST_MS,
  }, Watch)
end

-- Goes through the sockets of the machine, and notes an open connection whose ends belong to two nodes. The functions
-- are those of socket_owners.list, but `on_socket` gets the program of a node instead of the inode.
local function look(self, on_socket, on_end)
  local owners <const>, owner_at <const> = socket_owners.by_inode(self.world:running_programs()), {}
  socket_owners.list(function(here, there, inode, is_listening)
    local one <const> = owners[inode]
    local other <const> = one and owner_at[there .. here]
    if other and other ~= one then
      self.found = self.found or ("%s and %s have a connection"):format(other.id, one.id)
    end
    if one then owner_at[here .. there] = one end
    on_socket(here, there, one, is_listening)
    return not self.timer:is_closing()
  end, on_end)
end

local function look_soon(self)
  self.timer:start(math.ceil(math.max(FIRST_LOOK_MS, self.next_ms - self.world:now())), 0, function()
    local began_ms <const> = self.world:now()
    self.is_looking = true
    look(self, function() end, function()
      local now <const> = self.world:now()
      self.next_ms = now + math.max(self.pause_ms, PAUSE_FACTOR * (now - began_ms))
      self.is_looking, self.pause_ms = false, math.min(2 * self.pause_ms, PAUSE_MS_MAX)
      if not self.timer:is_closing() then self:update() end
    end)
  end)
end

--- Follows a change of the cuts: looks for connections while any is in force.
function Watch:update()
  if not next(self.world.relays.cuts) then return self.timer:stop() end
  if not (self.found or self.is_looking or self.timer:is_active()) then look_soon(self) end
end

-- Returns the connections to the ports of the nodes, also the closed ones: a name for each -> `id` (its node), `port`
-- (from which it was opened) and `sender` (the program of a node that still has this end).
local function connections_to_nodes(self)
  local done <const>, listeners <const>, sockets <const>, connections <const> = task.event(), {}, {}, {}
  look(self, function(here, there, owner, is_listening)
    if is_listening then
      listeners[here] = { program = owner }
    else
      sockets[#sockets + 1] = { here = here, there = there, owner = owner }
    end
  end, function() done:set() end)
  if not done:wait(self.list_ms) then
    self.world.trouble = self.world.trouble or "the kernel has not listed its sockets in time; the machine is too busy"
    return connections
  end
  local function add(server, client, sender)
    local program <const> = (listeners[server] or listeners[socket_owners.on_any_host(server)] or {}).program
    if not program then return end
    local name <const> = server .. client
    connections[name] = connections[name] or { id = program.id, port = socket_owners.port_of(client) }
    connections[name].sender = connections[name].sender or sender
  end
  for _, socket in ipairs(sockets) do
    add(socket.here, socket.there)
    add(socket.there, socket.here, socket.owner)
  end
  return connections
end

-- Waits, and returns the set of the nodes to which somebody else than a relay has connected meanwhile.
local function visited_nodes(self)
  local relays <const>, visited <const> = self.world.relays, {}
  relays.own_ports = {} -- a node can have got one of the older ports
  local before <const> = connections_to_nodes(self)
  if self.found or self.world.trouble then return visited end
  task.sleep(LISTEN_MS)
  for name, connection in pairs(connections_to_nodes(self)) do
    if not before[name] and not relays.own_ports[connection.port] then visited[connection.id] = true end
  end
  return visited
end

-- Pauses a node, and returns a `<close>` value that resumes it.
local function pause(self, id)
  local processes <const> = self.world.programs[id].processes
  processes:signal_all "sigstop"
  return setmetatable({}, { __close = function() processes:signal_all "sigcont" end })
end

-- A node may connect to itself, but not while it is paused.
local function find_short(self)
  for _, id in ipairs(values.sorted_keys(visited_nodes(self))) do
    if self.found or self.world.trouble then return end
    local _ <close> = pause(self, id)
    if visited_nodes(self)[id] then self.found = self.found or ("other nodes open connections to %s"):format(id) end
  end
end

-- A follower forwards only if it gets a request. Its connection stays open while the leader is paused.
local function find_forwarded(self)
  local world <const>, askers <const> = self.world, {}
  local leader <const> = world.last_leader
  if not leader or world:state(leader) ~= "up" then return end
  local _ <close> = pause(self, leader)
  local requests <const> = world.requests_of_server
  for _, id in ipairs(world.ids) do
    if id ~= leader and world:state(id) == "up" then
      table.insert(askers, task.spawn(pcall, world.answers, world, id))
      table.insert(askers, task.spawn(pcall, requests.probe, requests, id, requests.channel.timeout_ms))
    end
  end
  task.sleep(FORWARD_MS + (requests.channel.start_ms or 0))
  for _, connection in pairs(connections_to_nodes(self)) do
    if connection.sender and connection.sender.id ~= connection.id then
      self.found = self.found or ("%s forwards requests to %s"):format(connection.sender.id, connection.id)
    end
  end
  for _, asker in ipairs(askers) do asker:cancel() end
end

-- Nodes that have sent datagrams through the relays, and then send nothing at all, have found another way.
local function find_datagrams(self, heard_count)
  local world <const>, up_count = self.world, 0
  for _, id in ipairs(world.ids) do up_count = up_count + (world:state(id) == "up" and 1 or 0) end
  if not world.relays.datagrams.has_carried or up_count < 2 then return end
  if not task.wait_until(function() return world.relays.heard_count > heard_count end, SILENCE_MS) then
    self.found = "the relays have fallen silent, so the nodes seem to send their datagrams"
  end
end

--- Looks for what the table of sockets does not show by itself, after a scenario that has cut a link. No client may be
-- left.
-- @tparam boolean has_failed true: without a cut, it still looks once, because two addresses can confuse a server
function Watch:conclude(has_failed)
  if not self.world.relays.has_cut then
    if has_failed and self.world.ids[2] then connections_to_nodes(self) end
    return
  end
  task.sleep(FIRST_LOOK_MS) -- for the messages that a heal releases
  local heard_count <const> = self.world.relays.heard_count
  for _, find in ipairs { find_short, find_datagrams, find_forwarded } do
    if not (self.found or self.world.trouble) then find(self, heard_count) end
  end
end

--- Ends the watch.
function Watch:close()
  if not self.timer:is_closing() then self.timer:close() end
end

return M
