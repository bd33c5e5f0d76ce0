--- A port of 127.0.0.1 that refuses connections. This process keeps it bound and never listens, so the kernel gives it
-- to no other program.
--
--     client.connect(closed_port.ADDRESS)
--     httpclient.open { port = closed_port.PORT }
local uv = require "luv"

local M = {}

--- Keeps a port closed until this process ends. Raises an error if another program listens on it.
-- @tparam integer port 0 chooses a free one
-- @treturn integer the port
function M.hold(port)
  local socket <const> = uv.new_tcp()
  assert(socket:bind("127.0.0.1", port))
  local address <const>, why <const> = socket:getsockname() -- libuv reports a used port only here
  return assert(address, ("the spec needs 127.0.0.1:%d: %s"):format(port, why)).port
end

M.PORT = M.hold(0)
M.ADDRESS = "127.0.0.1:" .. M.PORT

return M
