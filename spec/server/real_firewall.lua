-- Closes the leader's port with nftables, and prints what the cluster has done. reachability_spec.lua
-- runs this script in a network namespace of its own. The argument is the search path for the C modules of the specs.
package.cpath = assert(..., "expected a search path")
local nodes = require "spec.support.nodes"
local task = require "kvserver.task"

local SETTLE_MS <const>, HANDOVER_MS <const> = 5000, 15000
local RULES <const> = [[
nft add table inet test
nft add chain inet test input '{ type filter hook input priority 0; }'
nft add rule inet test input tcp dport %s 'tcp flags & (syn|ack) == syn' reject with tcp reset]]

local c <close> = nodes.cluster()
local leader <const>, others <const> = c:wait_leader()
task.sleep(SETTLE_MS)
local term <const> = c.servers[leader]:status().term

assert(os.execute("set -e\n" .. RULES:format(c.peers[leader]:match "%d+$")))
c:ask(others[1], "PUT /kv/k", '{"value":"v"}') -- a redirect makes the follower check its leader
task.sleep(HANDOVER_MS)

local status <const> = c.servers[others[1]]:status()
print(("another leader: %s"):format(status.leader_id ~= leader))
print(("elections: %d"):format(status.term - term))
print(("write: %d"):format(c:ask(status.leader_id, "PUT /kv/k", '{"value":"v"}').status))
