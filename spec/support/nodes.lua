--- Runs clusters of nodes in this process, on real ports. Such clusters start quickly, and specs can inspect each node.
-- While a cluster exists, the process runs in virtual time (spec.support.virtual_time), so that a stall of the machine
-- causes no election.
--
--     local nodes = require "spec.support.nodes"
--     local c <close> = nodes.cluster { read_policy = "stale" }
--     local leader = c:wait_leader()
--     c:crash(leader)
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local http = require "spec.support.http"
local server = require "kvserver.server"
local task = require "kvserver.task"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

local M = {}

local TIMEOUT_MS <const> = 60000

--- A span of virtual time that is longer than the election timeouts of `cluster`. Specs let it pass before they
-- conclude that no election has started.
M.ELECTION_OVER_MS = 600

local Cluster = {}
Cluster.__index = Cluster

function Cluster:start(id)
  local options = { id = id, listen = self.peers[id], peers = self.peers }
  for name, value in pairs(self.options) do options[name] = value end
  for name, value in pairs(self.own_options[id] or {}) do options[name] = value end
  self.servers[id] = assert(server.start(options))
end

--- Stops a node at once: closes its connections and discards its memory.
function Cluster:crash(id)
  self.servers[id]:close()
  self.servers[id] = nil
end

--- Returns the current leader, provided that all running nodes are ready and report the same leader.
-- @treturn ?string the id of the leader
function Cluster:leader()
  local leader
  for _, node in pairs(self.servers) do
    local status = node:status()
    if status.not_ready or leader and leader ~= status.leader_id then return nil end
    leader = status.leader_id
  end
  return self.servers[leader] and self.servers[leader]:status().role == "leader" and leader or nil
end

--- Waits until all running nodes are ready and agree on the leader.
-- @treturn string the id of the leader
-- @treturn {string,...} the ids of the other running nodes
function Cluster:wait_leader()
  local leader = assert(task.wait_until(function() return self:leader() end, TIMEOUT_MS),
    "no leader was elected within 60 s")
  local others = {}
  for id in pairs(self.servers) do
    if id ~= leader then others[#others + 1] = id end
  end
  table.sort(others)
  return leader, others
end

function Cluster:wait_applied(id, index)
  wait_until(function() return self.servers[id]:status().last_applied >= index end)
end

--- Creates a client for one node. Closing the cluster also closes the client.
function Cluster:client(id, options)
  local c = client.connect("http://" .. self.peers[id], options)
  self.clients[#self.clients + 1] = c
  return c
end

--- Opens a connection to one node, for raw requests. Closing the cluster also closes the connection.
-- @return a connection of spec.support.http
function Cluster:connect(id)
  local connection = http.connect(self.servers[id]:port(), self.host)
  self.clients[#self.clients + 1] = connection.socket
  return connection
end

--- Opens a connection to one node, sends one request and returns the response.
-- @tparam string line method and target: "PUT /kv/a"
function Cluster:ask(id, line, body, headers)
  local connection <close> = http.connect(self.servers[id]:port(), self.host)
  connection:send(http.request(line, body, headers))
  return connection:receive(line:match "^HEAD " ~= nil)
end

function Cluster:__close()
  for _, c in ipairs(self.clients) do c:close() end
  for id in pairs(self.servers) do self:crash(id) end
  if self.time then self.time:close() end
end

--- Starts the nodes n1, n2 and n3. Their election timeouts are shorter than the defaults, to keep specs fast.
-- @tparam[opt] table options options for all nodes; `real_time = true` keeps the real time and the whole log
-- @tparam[opt] table own_options a table that maps the id of a node to further options for this node
-- @tparam[opt] string host the address of all nodes; default: an address that no other cluster uses
-- @return the cluster, a `<close>` value: `peers` (id -> HOST:PORT), `servers` (id -> kvserver.server)
function M.cluster(options, own_options, host)
  host = host or cluster.own_host()
  local self = setmetatable({
    options = { heartbeat_ms = 30, election_ms = "200-400" }, own_options = own_options or {}, host = host,
    servers = {}, clients = {},
    peers = { n1 = host .. ":7001", n2 = host .. ":7002", n3 = host .. ":7003" },
  }, Cluster)
  for name, value in pairs(options or {}) do self.options[name] = value end
  self.time = not self.options.real_time and virtual_time.start()
  self.options.real_time = nil
  for _, id in ipairs { "n1", "n2", "n3" } do self:start(id) end
  return self
end

return M
