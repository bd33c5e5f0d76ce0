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

-- The kernel needs up to 100 ms to list its sockets. So the pause between two looks doubles, up to a limit.
local FIRST_LOOK_MS <const>, PAUSE_MS_MIN <const>, PAUSE_MS_MAX <const> = 100, 500, 4000
local LISTEN_MS <const> = 1100 -- more than the usual time between two heartbeats

--- Creates the watch of a world.
-- @param world
-- @return the watch. `found` says which nodes have talked past the relays
function M.new(world)
  return setmetatable({ world = world, timer = uv.new_timer(), pause_ms = PAUSE_MS_MIN, next_ms = 0 }, Watch)
end

-- Notes an open connection whose ends belong to two nodes.
local function find_open(self, sockets, owners)
  local owner_at <const> = {}
  for _, socket in ipairs(sockets) do
    local one <const>, other <const> = owners[socket.inode], owner_at[socket.there .. socket.here]
    if one and other and one ~= other then
      self.found = self.found or ("%s and %s have a connection"):format(other.id, one.id)
    end
    owner_at[socket.here .. socket.there] = one
  end
end

-- Calls back with the sockets of the machine, and with a table from the inodes of the nodes' sockets to their programs.
local function look(self, only_open, on_sockets)
  socket_owners.list(only_open, function(sockets)
    if self.timer:is_closing() then return end
    local owners <const> = socket_owners.by_inode(self.world:running_programs())
    find_open(self, sockets, owners)
    on_sockets(sockets, owners)
  end)
end

local function activity(relays)
  return relays.heard_count + relays.stopped_count
end

local function look_soon(self)
  self.timer:start(math.ceil(math.max(FIRST_LOOK_MS, self.next_ms - self.world:now())), 0, function()
    self.next_ms, self.pause_ms = self.world:now() + self.pause_ms, math.min(2 * self.pause_ms, PAUSE_MS_MAX)
    look(self, true, function()
      if self.is_cut and not self.found then look_soon(self) end
    end)
  end)
end

--- Returns whether no new connection, no datagram and no stopped byte has reached a relay during any cut.
-- @treturn boolean
function Watch:was_silent()
  return not (self.has_heard or self.is_cut and activity(self.world.relays) > self.activity)
end

--- Follows a change of the cuts: looks for connections while any is in force.
function Watch:update()
  local relays <const> = self.world.relays
  self.has_heard = not self:was_silent()
  self.is_cut, self.activity = next(relays.cuts) ~= nil, activity(relays)
  if not self.is_cut then return self.timer:stop() end
  if not self.found and not self.timer:is_active() then look_soon(self) end
end

-- Returns the connections to the ports of the nodes, also the closed ones: a name for each -> its node and the port
-- from which it was opened.
local function connections_to_nodes(self)
  local done <const>, listeners <const>, connections <const> = task.event(), {}, {}
  look(self, false, function(...) done:set(...) end)
  local _, sockets <const>, owners <const> = done:wait()
  for _, socket in ipairs(sockets) do
    if socket.is_listening then listeners[socket.here] = owners[socket.inode] or false end
  end
  local function add(server, client)
    local program = listeners[server]
    if program == nil then program = listeners[socket_owners.on_any_host(server)] end
    if program then connections[server .. client] = { id = program.id, port = socket_owners.port_of(client) } end
  end
  for _, socket in ipairs(sockets) do
    if not socket.is_listening then
      add(socket.here, socket.there)
      add(socket.there, socket.here)
    end
  end
  return connections
end

-- Waits, and returns the set of the nodes to which somebody else than a relay has connected meanwhile.
local function visited_nodes(self)
  local relays <const>, visited <const> = self.world.relays, {}
  relays.own_ports = {}
  local before <const> = connections_to_nodes(self)
  if self.found then return visited end
  task.sleep(LISTEN_MS)
  for name, connection in pairs(connections_to_nodes(self)) do
    if not before[name] and not relays.own_ports[connection.port] then visited[connection.id] = true end
  end
  return visited
end

--- Looks for short connections, after a scenario that has cut a link. No client may be left.
function Watch:conclude()
  if not self.world.relays.has_cut or self.found then return end
  for _, id in ipairs(values.sorted_keys(visited_nodes(self))) do
    if self.found then break end
    -- A node may connect to itself, but not while it is paused.
    local processes <const> = self.world.programs[id].processes
    processes:signal_all "sigstop"
    local is_visited <const> = visited_nodes(self)[id]
    processes:signal_all "sigcont"
    if is_visited then self.found = self.found or ("other nodes open connections to %s"):format(id) end
  end
end

--- Ends the watch.
function Watch:close()
  if not self.timer:is_closing() then self.timer:close() end
end

return M
