--- Carries the messages between the nodes: lines of JSON on connections, or datagrams.
--
--     local network = require("spec.external.raft.server.network").open(node, on, receive)
--     network:send("n2", { type = "vote" })
--
-- Without switches, a node keeps one connection to each peer, and a reply uses the connection of its request.
local json = require "kvserver.json"
local uv = require "luv"

local M = {}

local Network = {}
Network.__index = Network

local TIMEOUT_MS <const> = 1000
local TELL_LATE_MS <const> = 2000
local DATAGRAM_BYTES_MAX <const> = 65000

local function split(address)
  local host <const>, port <const> = address:match "^(.*):(%d+)$"
  return host, tonumber(port)
end

local function close(handle)
  if not handle:is_closing() then handle:close() end
end

local function encode(self, message)
  message.from, message.address = self.id, self.address
  return json.encode(message) .. "\n"
end

local function deliver(self, line, tcp)
  local message <const> = assert(json.decode(line))
  self.told[message.from] = message.address
  self.receive(message, function(reply)
    if not tcp or self.on.one_way then return self:send(message.from, reply) end
    if not tcp:is_closing() then tcp:write(encode(self, reply)) end
  end)
end

--- Returns the function that reads messages from a connection.
-- @param tcp
-- @tparam[opt] function on_message is called after each message
-- @treturn function a callback for `read_start`
function Network:reader(tcp, on_message)
  local rest = ""
  return function(_, bytes)
    if not bytes then return close(tcp) end
    rest = rest .. bytes
    while rest:find("\n", 1, true) do
      local line
      line, rest = rest:match "^([^\n]*)\n(.*)"
      deliver(self, line, tcp)
      if on_message then on_message() end
    end
  end
end

-- Returns a connection that takes writes at once, or nil.
local function connect(self, address, on_message)
  local tcp <const>, host <const>, port <const> = uv.new_tcp(), split(address)
  local is_begun <const> = tcp:connect(host, port, function(problem)
    if problem or tcp:is_closing() then return close(tcp) end
    tcp:read_start(self:reader(tcp, on_message))
  end)
  if not is_begun then return close(tcp) end
  tcp:nodelay(true)
  return tcp
end

local function send_on_new_connection(self, address, line)
  local tcp
  tcp = connect(self, address, function() close(tcp) end)
  if not tcp then return end
  tcp:write(line, function()
    if self.on.one_way then close(tcp) end
  end)
  if self.on.no_timeouts then return end
  local timer <const> = uv.new_timer()
  timer:start(TIMEOUT_MS, 0, function()
    timer:close()
    close(tcp)
  end)
end

local function send_on_kept_connection(self, address, line)
  local link = self.links[address]
  if link and link.deadline_ms and uv.now() > link.deadline_ms then close(link.tcp) end
  if not link or link.tcp:is_closing() then
    link = {}
    link.tcp = connect(self, address, function() link.deadline_ms = nil end)
    if not link.tcp then return end
    self.links[address] = link
  end
  if not self.on.no_timeouts and not self.on.one_way then
    link.deadline_ms = link.deadline_ms or uv.now() + TIMEOUT_MS
  end
  link.tcp:write(line)
end

local function address_of(self, id, message)
  local on <const> = self.on
  local is_direct = on.tells_address
  if on.tells_address_late and uv.now() > self.start_ms + TELL_LATE_MS then is_direct = true end
  if on.forwards_directly and message.type == "forward" then is_direct = true end
  return is_direct and self.told[id] or self.given[id]
end

--- Sends a message, which can get lost.
-- @tparam string id a peer
-- @tparam table message gets the fields `from` and `address`
function Network:send(id, message)
  local address <const>, line <const> = address_of(self, id, message), encode(self, message)
  if self.udp then
    assert(#line <= DATAGRAM_BYTES_MAX, "the snapshot is too large for a datagram")
    self.udp:try_send(line, split(address))
  elseif self.on.short_connections then
    send_on_new_connection(self, address, line)
  else
    send_on_kept_connection(self, address, line)
  end
end

--- Creates the network of a node. The caller accepts the connections of peers, and reads them with `reader`.
-- @tparam table node as a description gets it
-- @tparam table on the switches
-- @tparam function receive gets each message, and a function that sends a reply
-- @return the network
function M.open(node, on, receive)
  local own <const> = node.ports.raft or node
  local self <const> = setmetatable({
    id = node.id, address = own.host .. ":" .. own.port, on = on, receive = receive, start_ms = uv.now(),
    given = {}, -- id -> the address from the command line
    told = {}, -- id -> the address on which the peer listens
    links = {}, -- address -> `tcp`, and `deadline_ms` while a reply is due
  }, Network)
  for _, peer in ipairs(node.peers) do self.given[peer.id] = (peer.ports.raft or peer).address end
  if on.datagrams then
    self.udp = uv.new_udp()
    assert(self.udp:bind(own.host, own.port))
    self.udp:recv_start(function(_, bytes) return bytes and deliver(self, bytes) end)
  end
  return self
end

return M
