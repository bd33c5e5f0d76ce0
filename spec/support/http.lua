--- Sends raw HTTP requests to a node and parses the responses.
--
--     local http = require "spec.support.http"
--     local node <close> = http.node { max_key_bytes = 8 }
--     local response = node:ask("PUT /kv/a", '{"value":"1"}')
--     assert.equal(200, response.status)
local server = require "kvserver.server"
local task = require "kvserver.task"
local rawsocket = require "native.rawsocket"
local uv = require "luv"

local M = {}

local TIMEOUT_MS <const> = 60000

--- Returns the bytes of a request.
-- @tparam string line method and target: "PUT /kv/a"
-- @tparam[opt] string body the request body; with a body, the request also gets a Content-Length header
-- @tparam[opt] {string,...} headers additional header lines, without CRLF
function M.request(line, body, headers)
  local lines = { line .. " HTTP/1.1", "Host: kv" }
  table.move(headers or {}, 1, #(headers or {}), 3, lines)
  if body then lines[#lines + 1] = "Content-Length: " .. #body end
  return table.concat(lines, "\r\n") .. "\r\n\r\n" .. (body or "")
end

--- Returns the body of an error response.
-- @tparam[opt] string more additional fields, as JSON text that begins with a comma
function M.error_body(code, message, more)
  message = message:gsub('["\\]', "\\%0")
  return ('{"ok":false,"err_code":"%s","err_msg":"%s"%s}'):format(code, message, more or "")
end

--- Returns the body of the response to `GET /kv/{key}`.
-- @tparam string value the value of the key as a JSON string, without the quotes
-- @tparam[opt] integer modified the index of the last write to the key (default: `created`)
function M.value_body(value, created, modified)
  return ('{"ok":true,"value":"%s","created":%d,"modified":%d}'):format(value, created, modified or created)
end

local Connection = {}
Connection.__index = Connection

function Connection:__close()
  self.socket:close()
end

function Connection:send(bytes)
  assert(self.socket:send(bytes))
end

--- Sends a request and returns when the node has received it. The function sends GET /healthz and then the request in
-- one TCP segment, so the response to GET /healthz shows that the request has arrived.
function Connection:start(bytes)
  self:send(M.request("GET /healthz") .. bytes)
  assert(self:receive().status == 200)
end

-- If `goal` is a number, receives that many bytes. If it is a string, receives all bytes up to that string.
function Connection:expect(goal)
  local bytes, why = self.socket:receive { until_ = goal, timeout_ms = TIMEOUT_MS }
  return not why and bytes or error(("expected more data, received only %d bytes (%s)"):format(#bytes, why), 2)
end

function Connection:receive_chunks()
  local chunks = {}
  repeat
    local size = tonumber(self:expect "\r\n", 16)
    chunks[#chunks + 1] = self:expect(size + 2):sub(1, size)
  until size == 0
  return table.concat(chunks)
end

--- Receives the head of one response.
-- @treturn table the response, with the fields `status`, `body` (empty) and `headers` (indexed by lower-case name)
function Connection:receive_head()
  local text, why = self.socket:receive { until_ = "\r\n\r\n", timeout_ms = TIMEOUT_MS }
  if why then error(("expected a response, received only %q (%s)"):format(text, why), 2) end
  local response = { status = tonumber(text:match("^HTTP/1%.1 (%d%d%d) ")), headers = {}, body = "" }
  for name, value in text:gmatch("\r\n([^:\r\n]+): ([^\r\n]*)") do
    assert(not response.headers[name:lower()], "duplicate header in the response: " .. name)
    response.headers[name:lower()] = value
  end
  return response
end

--- Receives one response.
-- @tparam[opt] boolean head true for the response to a HEAD request, which has no body
-- @treturn table the response, with the fields `status`, `body` and `headers` (indexed by lower-case name)
function Connection:receive(head)
  local response <const> = self:receive_head()
  local length = tonumber(response.headers["content-length"])
  if head or response.status == 304 then return response end
  if not length then
    response.body = self:receive_chunks()
  elseif length > 0 then
    response.body = self:expect(length)
  end
  return response
end

--- Receives until the peer closes the connection or the timeout expires.
-- @treturn string the received bytes
-- @treturn string "end" (the peer has sent FIN), "closed" (the connection has failed) or "timeout"
function Connection:rest(timeout_ms)
  return self.socket:receive { timeout_ms = timeout_ms or TIMEOUT_MS }
end

--- Connects to a port of this machine.
function M.connect(port, host)
  return setmetatable({ socket = rawsocket.open { host = host, port = port } }, Connection)
end

--- Connects from the loopback address `from`, such as "127.0.0.2". The connection is like one from `connect`, but has
-- no method `rest`.
function M.connect_from(from, port, host)
  local tcp <const>, socket, input = uv.new_tcp(), {}, ""
  assert(tcp:bind(from, 0))
  tcp:connect(host or "127.0.0.1", port, function(failure)
    if not failure then tcp:read_start(function(_, bytes) input = input .. (bytes or "") end) end
  end)
  function socket.send(_, bytes) return tcp:write(bytes) end
  function socket.close() if not tcp:is_closing() then tcp:close() end end
  function socket.receive(_, options)
    local goal <const> = options.until_
    local count <const> = task.wait_until(function()
      if type(goal) == "number" then return #input >= goal and goal end
      return (select(2, input:find(goal, 1, true)))
    end, options.timeout_ms)
    if not count then return input, "timeout" end
    local bytes <const> = input:sub(1, count)
    input = input:sub(count + 1)
    return bytes
  end
  return setmetatable({ socket = socket }, Connection)
end

local Node = {}
Node.__index = Node

function Node:__close()
  self.server:close()
end

--- Returns the URL of a path at the node.
function Node:url(path)
  return ("http://%s:%d%s"):format(self.host, self.server:port(), path or "")
end

function Node:connect()
  return M.connect(self.server:port(), self.host)
end

--- Opens a connection, sends one request and returns the response.
-- @treturn table the response (see Connection:receive)
function Node:ask(line, body, headers)
  local connection <close> = self:connect()
  connection:send(M.request(line, body, headers))
  return connection:receive(line:match("^HEAD ") ~= nil)
end

--- Writes bytes to a key, and returns the Raft index of the write. Raises an error if the write fails.
function Node:put(key, value)
  local response <const> = self:ask("PUT /kv/" .. key, value, { "Content-Type: application/octet-stream" })
  if response.status ~= 200 then error("expected the status 200 for a PUT, got " .. response.status, 2) end
  return math.tointeger(response.headers["x-raft-index"])
end

--- Starts a single node on a free port. Without `fake`, waits until the node is ready.
-- @param[opt] fake a native.fake_node, which handles all requests instead of the Raft node
function M.node(config, fake)
  local options = { listen = "127.0.0.1:0", request_timeout_ms = TIMEOUT_MS } -- long enough for slow sanitizer builds
  for name, value in pairs(config or {}) do options[name] = value end
  local node <const> = assert(server.start(options))
  if fake then
    fake:attach(node)
  else
    assert(task.wait_until(function() return not node:status().not_ready end, TIMEOUT_MS),
      "the node is not ready after 60 s")
  end
  local host <const> = options.listen:match "^127[%d.]+" or "127.0.0.1"
  return setmetatable({ server = node, fake = fake, host = host }, Node)
end

return M
