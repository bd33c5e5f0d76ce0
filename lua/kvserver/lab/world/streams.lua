--- Simulated TCP connections to nodes, for `dial` in kvserver.world. kvserver.world.socket has the real ones.
local M = {}

local Streams, Stream = {}, {}
Streams.__index, Stream.__index = Streams, Stream

--- Creates an empty set of connections.
-- @param inner a world of kvserver.sim
-- @return the set
function M.new(inner)
  return setmetatable({ inner = inner, list = {} }, Streams)
end

--- Opens a connection.
-- @tparam integer number the number of the node
-- @tparam function on_data called with the bytes that arrive, and with nil at their end; must not wait
-- @return the connection
function Streams:connect(number, on_data)
  local stream <const> = setmetatable({ inner = self.inner:connect(number, true), on_data = on_data }, Stream)
  table.insert(self.list, stream)
  return stream
end

--- Passes on what has arrived on all connections.
function Streams:poll()
  local list <const> = self.list
  for i = #list, 1, -1 do
    local stream <const> = list[i]
    local bytes, state = "", "closed"
    if stream.inner then bytes, state = stream.inner:read() end
    if bytes ~= "" then stream.on_data(bytes) end
    if state ~= "open" then
      table.remove(list, i)
      if stream.inner then stream.on_data(nil) end
    end
  end
end

--- Sends bytes, unless the connection is closed.
-- @tparam string bytes
function Stream:write(bytes)
  if self.inner then self.inner:write(bytes) end
end

--- Closes the connection at once. The node gets a reset.
function Stream:reset()
  if self.inner then self.inner:control "reset" end
  self.inner = nil
end

return M
