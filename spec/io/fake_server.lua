--- A TCP server for specs of the HTTP client. Its responses can be any bytes, even malformed HTTP.
--
--     local fake <close> = fake_server.start(function(connection) connection:write("HTTP/1.1 200 OK\r\n...") end)
--     httpclient.open { port = fake.port }
--
-- Each time data arrives, a libuv callback calls the function. The function can write to the connection, shut it down,
-- close it, or do nothing.
local uv = require "luv"

local M = {}

local Fake = {}
Fake.__index = Fake

function Fake:__close()
  for _, connection in ipairs(self.connections) do
    if not connection:is_closing() then connection:close() end
  end
  self.listener:close()
end

--- Starts the server, by default on a free port of 127.0.0.1.
-- @tparam function respond `respond(connection, input, number)`: `input` is all data that the connection has received;
-- `number` is the number of the connection, starting at 1
-- @tparam[opt] string host
-- @tparam[opt] integer port
function M.start(respond, host, port)
  local self = setmetatable({ listener = uv.new_tcp(), connections = {} }, Fake)
  assert(self.listener:bind(host or "127.0.0.1", port or 0))
  self.port = self.listener:getsockname().port
  assert(self.listener:listen(16, function()
    local connection = uv.new_tcp()
    self.listener:accept(connection)
    self.connections[#self.connections + 1] = connection
    local number, input = #self.connections, ""
    connection:read_start(function(_, data)
      if not data then return end
      input = input .. data
      respond(connection, input, number)
    end)
  end))
  return self
end

return M
