--- A loopback address of this process, for a port that is dialled after its listener has closed. On 127.0.0.1, another
-- process could have that port by then. A node that restarts with its data on a new port dials its former port, too.
--
--     http.node { data = dir.path, listen = own_address.ANY_PORT }
--     child.node({ "--data", dir.path }, { host = own_address.HOST })
local cluster = require "kvserver.cluster"

local host <const> = cluster.own_host()

return { HOST = host, ANY_PORT = host .. ":0" }
