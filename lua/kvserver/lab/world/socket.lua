--- Real TCP connections for the tasks of a world. They have the same methods as the simulated ones (`dial` in
-- kvserver.world), and none of the methods waits.
local uv = require "luv"

local M = {}

local Socket = {}
Socket.__index = Socket

local function wrap(world, tcp, on_data)
  local self <const> = setmetatable({ world = world, tcp = tcp, on_data = on_data }, Socket)
  world.sockets_open[self] = true
  return self
end

-- luv calls the read callback once more after close_reset, when the world may already be closed.
local function report(self, bytes)
  if not self.tcp then return end
  self.world:post(function()
    if self.tcp then self.on_data(bytes) end
  end)
end

local function read(self)
  self.tcp:nodelay(true)
  self.tcp:read_start(function(_, bytes) report(self, bytes) end)
end

--- Takes over a connection that a server has accepted.
-- @param world
-- @param tcp a handle of luv
-- @tparam function on_data called with the bytes that arrive, and with nil at their end; must not wait
-- @return the connection
function M.adopt(world, tcp, on_data)
  local self <const> = wrap(world, tcp, on_data)
  read(self)
  return self
end

--- Opens a connection.
-- @param world
-- @tparam string address IP:PORT
-- @tparam function on_data as in `adopt`
-- @return the connection
function M.connect(world, address, on_data)
  local self <const> = wrap(world, uv.new_tcp(), on_data)
  local host <const>, port <const> = address:match "^(.*):(%d+)$"
  local is_started <const> = self.tcp:connect(host, tonumber(port), function(problem)
    if problem then report(self, nil) elseif self.tcp then read(self) end
  end)
  if not is_started then report(self, nil) end
  return self
end

--- Sends bytes, unless the connection is closed.
-- @tparam string bytes
function Socket:write(bytes)
  if self.tcp then self.tcp:write(bytes) end
end

--- Closes the connection after the bytes that were written.
function Socket:close()
  local tcp <const> = self.tcp
  if not tcp then return end
  self.tcp = nil
  local function release()
    self.world.sockets_open[self] = nil
    if not tcp:is_closing() then tcp:close() end
  end
  self.closing = tcp
  if not tcp:shutdown(release) then release() end
end

--- Closes the connection at once. The other side gets a reset.
function Socket:reset()
  local tcp <const> = self.tcp or self.closing
  self.tcp, self.world.sockets_open[self] = nil, nil
  if tcp and not tcp:is_closing() and not tcp:close_reset() then tcp:close() end
end

--- Resets all connections of a world.
-- @param world
function M.reset_all(world)
  for socket in pairs(world.sockets_open) do socket:reset() end
end

return M
