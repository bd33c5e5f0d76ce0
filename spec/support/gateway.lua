--- An HTTP proxy in front of each node of a cluster, which lets a spec decide about each whole request. Redirects lead
-- to the proxy of the leader, so no request passes unseen. It works in virtual time, too.
--
--     local proxies <close> = gateway.open({ n1 = "127.0.0.1:7001" }, function(request) return request:forward() end)
--     client.connect(proxies.addresses.n1)
local client = require "kvserver.client"
local endpoint = require "kvserver.base.endpoint"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local BACKLOG <const>, TIMEOUT_MS <const> = 64, 60000
local OWN_HEADERS <const> = { host = true, connection = true, ["content-length"] = true, ["transfer-encoding"] = true }

local Request = {}
Request.__index = Request

--- Sends the request. It can be sent several times, and also after its client has gone.
-- @tparam[opt] string address a node instead of the one that the client has chosen
-- @treturn ?table the response; nil if the node has failed
function Request:forward(address)
  local to <close> = client.connect(address or self.address, { token = false, timeout_ms = TIMEOUT_MS })
  return (to:http(self.method, self.target, { headers = self.headers, body = self.body, follow = false }))
end

local function close(socket)
  if not socket:is_closing() then socket:close() end
end

local function read(socket)
  local arrived <const> = task.event()
  socket:read_start(function(_, data)
    socket:read_stop()
    arrived:set(data)
  end)
  return (select(2, arrived:wait()))
end

-- Returns an iterator over the requests of a connection. A client can send several without waiting.
local function requests_of(socket, address)
  local text = ""
  local function read_more()
    local data <const> = read(socket)
    text = text .. (data or "")
    return data
  end
  return function()
    while not text:find("\r\n\r\n", 1, true) do
      if not read_more() then return nil end
    end
    local request <const>, size = setmetatable({ address = address, headers = {} }, Request), 0
    local _, head_size <const> = text:find("\r\n\r\n", 1, true)
    request.method, request.target = text:match "^(%S+) (%S+)"
    for name, value in text:sub(1, head_size):gmatch "\n([^:]+): *([^\r]*)" do
      if name:lower() == "content-length" then size = tonumber(value) end
      if not OWN_HEADERS[name:lower()] then request.headers[name] = value end
    end
    while #text < head_size + size do
      if not read_more() then return nil end
    end
    request.body, text = size > 0 and text:sub(head_size + 1, head_size + size) or nil, text:sub(head_size + size + 1)
    return request
  end
end

local function text_of(response, proxy_of)
  local lines <const> = { ("HTTP/1.1 %d -"):format(response.status), "Content-Length: " .. #response.body }
  for name, value in pairs(response.headers) do
    if name == "location" then value = value:gsub("[%d.]+:%d+", proxy_of, 1) end
    if not OWN_HEADERS[name] then lines[#lines + 1] = name .. ": " .. value end
  end
  return table.concat(lines, "\r\n") .. "\r\n\r\n" .. response.body
end

local Gateway = {}
Gateway.__index = Gateway

local function serve(self, socket, address, on_request)
  for request in requests_of(socket, address) do
    self.busy = self.busy + 1
    local response <const> = on_request(request)
    self.busy = self.busy - 1
    if not response then break end
    socket:write(text_of(response, self.proxy_of))
  end
  close(socket)
end

--- Starts the proxies on free ports.
-- @tparam table nodes id -> HOST:PORT
-- @tparam function on_request called in a task with a request: `method`, `target`, `body` and the method `forward`. It
--   returns the response, or nil to close the connection instead
-- @return a `<close>` value with `addresses` (id -> HOST:PORT) and `busy` (the number of running calls of `on_request`)
function M.open(nodes, on_request)
  local self <const> = setmetatable({ addresses = {}, proxy_of = {}, sockets = {}, tasks = {}, busy = 0 }, Gateway)
  for id, address in pairs(nodes) do
    local listener <const>, host <const> = uv.new_tcp(), endpoint.parse(address).host
    table.insert(self.sockets, listener)
    assert(listener:bind(host, 0))
    assert(listener:listen(BACKLOG, function()
      local socket <const> = uv.new_tcp()
      assert(listener:accept(socket))
      table.insert(self.sockets, socket)
      table.insert(self.tasks, task.spawn(serve, self, socket, address, on_request))
    end))
    self.addresses[id] = host .. ":" .. listener:getsockname().port
    self.proxy_of[address] = self.addresses[id]
  end
  return self
end

function Gateway:__close()
  for _, each in ipairs(self.tasks) do each:cancel() end
  for _, socket in ipairs(self.sockets) do close(socket) end
end

return M
