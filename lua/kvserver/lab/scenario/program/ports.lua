--- The ports through which programs reach the cluster of a scenario: one on 127.0.0.1 for each node. While a node is
-- down, its port refuses connections.
local uv = require "luv"

local M = {}

local Ports = {}
Ports.__index = Ports

local HOST <const> = "127.0.0.1"
local BACKLOG <const> = 511
local UPDATE_MS <const> = 10

-- A socket that is bound and does not listen keeps its port, and refuses connections.
local function bind(number)
  local tcp <const> = uv.new_tcp()
  assert(tcp:bind(HOST, number))
  return tcp
end

local function listen(self, port)
  local server <const> = port.tcp
  assert(server:listen(BACKLOG, function()
    local tcp <const> = uv.new_tcp()
    if server:accept(tcp) then self.on_connection(port.node, tcp) else tcp:close() end
  end))
end

--- Opens the ports of a cluster.
-- @param cluster
-- @tparam function on_connection a libuv callback: gets the node, and the handle of a new connection to its port
-- @return the ports
function M.open(cluster, on_connection)
  local self <const> = setmetatable({ cluster = cluster, list = {}, on_connection = on_connection }, Ports)
  for i, node in ipairs(cluster.list) do
    local tcp <const> = bind(0)
    local number <const> = assert(tcp:getsockname()).port
    self.list[i] = { node = node, tcp = tcp, number = number, address = HOST .. ":" .. number, listens = false }
  end
  self:update()
  cluster.world:spawn(function()
    while true do
      cluster.world:sleep(UPDATE_MS)
      self:update()
    end
  end)
  return self
end

--- Makes exactly the ports of running nodes accept connections.
function Ports:update()
  for _, port in ipairs(self.list) do
    local state <const> = port.node:state()
    local must_listen <const> = state == "up" or state == "paused"
    if must_listen and not port.listens then
      listen(self, port)
    elseif port.listens and not must_listen then
      port.tcp:close()
      port.tcp = bind(port.number)
    end
    port.listens = must_listen
  end
end

--- Returns the addresses of the ports, in the order of the nodes.
-- @treturn {string,...} HOST:PORT
function Ports:addresses()
  local list <const> = {}
  for i, port in ipairs(self.list) do list[i] = port.address end
  return list
end

--- Replaces the addresses of the nodes in a text with the addresses of their ports.
-- @tparam string text
-- @tparam string pattern has three captures; the second one is an address
-- @treturn string
function Ports:translate(text, pattern)
  return (text:gsub(pattern, function(before, address, after)
    for _, port in ipairs(self.list) do
      if self.cluster.world.addresses[port.node.id] == address then return before .. port.address .. after end
    end
  end))
end

--- Closes the ports.
function Ports:close()
  for _, port in ipairs(self.list) do port.tcp:close() end
  self.list = {}
end

return M
