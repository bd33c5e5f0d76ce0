-- The configuration of three nodes on one machine. Each node reads this file:
--
--     kvserver --config cluster.lua --id n1 &
--     kvserver --config cluster.lua --id n2 &
--     kvserver --config cluster.lua --id n3 &
--
-- The keys are the options of `kvserver --help`, with _ instead of -. `nodes` contains per-node options, which
-- override the options for all nodes. The command line overrides both. Paths are relative to the directory in which a
-- node is started.
--
-- These nodes serve only this machine. If other machines can reach a node, it needs certificates and tokens: the keys
-- tls_cert, tls_key, tls_ca, tls_required and tokens.
local directory <const> = os.getenv "KVSERVER_DATA" or "."

local peers <const> = { n1 = "127.0.0.1:7001", n2 = "127.0.0.1:7002", n3 = "127.0.0.1:7003" }

local nodes <const> = {}
for id in pairs(peers) do
  nodes[id] = { data = ("%s/kvdata-%s"):format(directory, id) }
end

---@type kvserver.Config
return { peers = peers, nodes = nodes, read_policy = "readindex", election_ms = "300-600" }
