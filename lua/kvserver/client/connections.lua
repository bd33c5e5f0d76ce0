--- The connections of a kvserver.client. Opens them on demand, and sends HTTP requests over them.
--
--     local response, kind, text = connections.request(client, "GET", "/status", { timeout_ms = 5000 })
--     connections.close(client)
local endpoint = require "kvserver.base.endpoint"

local M = {}

local REDIRECTS_MAX <const> = 5
local SMALL_BODY_BYTES <const> = 4096 -- a larger body can take a long time on a slow link

local tostring <const> = tostring -- the one in the sandbox of scenarios is slower

--- Joins a host and a port. An IPv6 address gets brackets.
-- @tparam string host
-- @tparam integer port
-- @treturn string
function M.address_of(host, port)
  return (host:find ":" and "[%s]:%d" or "%s:%d"):format(host, port)
end

-- Returns a connection to a node, and opens it if necessary. Different values of `number` (default: 0) select different
-- connections.
local function connection_to(client, host, ip, port, number)
  local last = client.last_used -- building the name takes a while, and most requests go where the last one went
  if not last or last.host ~= host or last.ip ~= ip or last.port ~= port or last.number ~= number then
    last = {
      host = host, ip = ip, port = port, number = number,
      name = table.concat({ host, ip or "", port, number or 0 }, " "),
    }
    client.last_used = last
  end
  local name <const> = last.name
  local connection = client.connections[name]
  if not connection then
    local member <const> = client.members[M.address_of(host, port)]
    connection = client.open {
      host = host, ip = ip, port = port, max_body = client.max_body, tls = client.tls, member = member,
      times_silence = not client.has_deadlines,
    }
    client.connections[name] = connection
  end
  return connection
end

-- Returns the headers of a request together with those that identify the client.
local function with_identity(client, given)
  if not (client.token or client.user or client.own_cluster) then return given end
  local headers <const> = {
    ["X-Token"] = client.token, ["X-Console-User"] = client.user, ["X-Cluster"] = client.own_cluster,
  }
  if given then
    for name, value in pairs(given) do headers[name] = value end
  end
  return headers
end

--- Sends an HTTP request to the client's current node, and follows up to five redirects (307).
-- @param client a kvserver.client
-- @tparam string method
-- @tparam string path the path and the query, percent-encoded
-- @tparam table options those of Client:http
-- @treturn ?table a response of kvserver.httpclient; or nil, an error kind and a message
function M.request(client, method, path, options)
  local host, ip, port = client.host, client.ip, client.port
  local timeout_ms <const> = options.timeout_ms or client.timeout_ms -- redirects extend it only for a large body
  local request <const> = {
    method = method, target = path, headers = with_identity(client, options.headers), body = options.body,
    timeout_ms = math.ceil(timeout_ms),
  }
  local deadline_ms <const> = client.clock:now() + timeout_ms
  for redirects = 0, REDIRECTS_MAX do
    local response <const>, kind, text = connection_to(client, host, ip, port, options.connection):request(request)
    client.silent_leader = redirects > 0 and kind == "timeout" and host .. ":" .. port or nil
    if not response then return nil, kind, text end
    local location <const> = response.status == 307 and response.headers.location
    if not location or options.follow == false then return response end
    local leader <const>, target <const> = endpoint.split(location)
    if not leader then return nil, "bad_response", "expected a redirect to a node, got " .. location end
    host, ip, port, request.target = leader.host, nil, leader.port, target
    if #tostring(options.body) <= SMALL_BODY_BYTES then
      request.timeout_ms = math.ceil(math.max(1, deadline_ms - client.clock:now()))
    end
  end
  return nil, "bad_response", ("expected at most %d redirects"):format(REDIRECTS_MAX)
end

--- Closes connections of a client.
-- @param client a kvserver.client
-- @tparam[opt] integer number the number of the connections (default: all are closed)
function M.close(client, number)
  for name, connection in pairs(client.connections) do
    if not number or tonumber(name:match "%d+$") == number then
      client.connections[name] = nil
      connection:close()
    end
  end
end

return M
