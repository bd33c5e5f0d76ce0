--- A port of 127.0.0.1 that refuses connections. This process keeps it bound and never listens, so the kernel gives it
-- to no other program.
--
--     client.connect(closed_port.ADDRESS)
--     httpclient.open { port = closed_port.PORT }
local uv = require "luv"

local socket <const> = uv.new_tcp()
assert(socket:bind("127.0.0.1", 0))
local port <const> = assert(socket:getsockname()).port

return { PORT = port, ADDRESS = "127.0.0.1:" .. port }
