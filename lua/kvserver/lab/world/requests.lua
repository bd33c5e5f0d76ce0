--- Sends HTTP requests to the nodes of a world, without retries, and without following redirects.
local client = require "kvserver.client"
local failure = require "kvserver.world.failure"

local M = {}

local next <const> = next -- that of the sandbox would number the keys, whose collection is not deterministic

local STATUS_MS <const> = 1000

local Requests = {}
Requests.__index = Requests

--- Creates an object that sends requests to nodes.
-- @tparam table addresses maps the id of each node to its HOST:PORT
-- @tparam function token_of id -> the token for requests that name none, or nil. `http` does not use it
-- @tparam[opt] function connect replaces kvserver.client.connect
-- @return an object that the caller must close
function M.new(addresses, token_of, connect)
  return setmetatable({
    addresses = addresses, token_of = token_of, connect = connect or client.connect,
    -- id -> a separate client, so that GET /status and GET /cluster do not wait for other requests
    status_clients = {},
    clients = {}, -- id -> client_id or task -> a client for all other requests
  }, Requests)
end

local function connect(self, id, options)
  options.follow = false
  local c <const> = self.connect("http://" .. self.addresses[id], options)
  c.returns_all_responses = true
  return c
end

-- Returns the kvserver.client that sends requests to the node `id`. `who` is the sender: a client_id or a task.
-- Each client_id and each task has its own connection, because requests on the same connection wait for each other.
local function client_of(self, id, who)
  local of_node = self.clients[id]
  if not of_node then
    of_node = setmetatable({}, { __mode = "k" }) -- the keys are weak, so clients of ended tasks are collected
    self.clients[id] = of_node
  end
  of_node[who] = of_node[who] or connect(self, id, {})
  return of_node[who]
end

local function status_client_of(self, id)
  self.status_clients[id] = self.status_clients[id] or connect(self, id, { timeout_ms = STATUS_MS })
  return self.status_clients[id]
end

local function headers_of(self, id, token)
  if token == nil then token = self.token_of(id) end
  return token and { ["X-Token"] = token } or nil
end

-- Returns a function that calls a method of kvserver.client. Up to three fields of the request are its arguments, and
-- the fields in `named` become options.
local function call_of(method, fields, named)
  local first <const>, second <const>, third <const> = table.unpack(fields)
  return function(c, op, options)
    for i = 1, named and #named or 0 do options[named[i]] = op[named[i]] end
    if third then return c[method](c, op[first], op[second], op[third], options) end
    if second then return c[method](c, op[first], op[second], options) end
    if first then return c[method](c, op[first], options) end
    return c[method](c, options)
  end
end

local verbs <const> = {
  get = call_of("get", { "key" }), mget = call_of("mget", { "keys" }),
  put = call_of("put", { "key", "value" }, { "ttl_ms", "lease", "if_match", "if_none_match" }),
  delete = call_of("delete", { "key" }, { "if_match", "if_none_match" }),
  cas = call_of("cas", { "key", "expected", "value" }),
  increment = call_of("add", { "key", "by" }, { "min", "max", "ttl_ms" }),
  scan = call_of("scan", {}, { "prefix", "after", "before", "reverse", "limit", "keys_only", "remaining",
    "holders" }),
  mput = call_of("mput", { "entries" }), mdelete = call_of("mdelete", { "keys" }),
  delete_prefix = call_of("delete_prefix", { "prefix" }, { "limit", "all" }),
  lease = call_of("grant_lease", { "ttl_ms" }), renew = call_of("renew_lease", { "lease" }),
  release = call_of("release_lease", { "lease" }), operation = call_of("operation", { "op_id" }),
  remove = call_of("remove_member", { "node" }), create_token = call_of("create_token", { "body" }),
}

function verbs.txn(c, op, options)
  return c:txn({ ["if"] = op["if"], ["then"] = op["then"], ["else"] = op["else"] }, options)
end

function verbs.watch(c, op, options)
  return c:changes {
    key = op.key, prefix = op.prefix, after = op.after, wait_ms = op.wait_ms, headers = options.headers,
    timeout_ms = math.max(1, options.timeout_ms - op.wait_ms), previous = op.previous,
  }
end

function verbs.add(c, op, options, addresses)
  return c:add_member({ id = op.node, address = addresses[op.node], role = op.role }, options)
end

function verbs.update(c, op, options)
  return c:update_member(op.node, { role = op.role }, options)
end

-- Returns a client whose HTTP requests go through a function.
local function intercepted(c, intercept)
  return setmetatable({
    http = function(_, method, target, options)
      return intercept(method, target, function() return c:http(method, target, options) end)
    end,
  }, { __index = c })
end

local NO_RESPONSE <const> = { connect = true, timeout = true, closed = true }

--- Sends a request to a node.
-- @tparam string id the id of the node
-- @tparam table op the field `op` is the name of the request. The other fields are its arguments:
--
--   * get, put, cas, delete, mget, mput, mdelete, txn: the fields of the HTTP API, and client_id, seq, mode, read and
--     min_index and at. put and delete also take if_match and if_none_match
--   * any request: token (the secret of an access token; false: none)
--   * any request: intercept (gets the method, the target and a function that sends the request; returns what that
--     function returns)
--   * any request: thread (the task whose connection it uses)
--   * create_token: body
--   * increment (POST /kv/add): key, by, min, max, ttl_ms
--   * scan: prefix, after, before, reverse, limit, keys_only, remaining, holders
--   * delete_prefix: prefix, limit, all
--   * lease (creates a lease): ttl_ms
--   * renew, release: lease
--   * watch: key or prefix, after, wait_ms (the longest time to wait for changes, which is part of `timeout_ms`)
--   * operation (asks for the outcome of an asynchronous write): op_id
--   * add, update, remove (membership changes): node (the id of the member), role
-- @tparam number timeout_ms
-- @treturn ?table the response, as kvserver.client returns it; or nil and "connect", "timeout" or "closed"
function Requests:operate(id, op, timeout_ms)
  local c <const> = client_of(self, id, op.thread or op.client_id or coroutine.running())
  local response, kind, text = verbs[op.op](op.intercept and intercepted(c, op.intercept) or c, op, {
    timeout_ms = math.ceil(timeout_ms), client_id = op.client_id, seq = op.seq, mode = op.mode, read = op.read,
    min_index = op.min_index, at = op.at, headers = headers_of(self, id, op.token),
  }, self.addresses)
  if not response and not NO_RESPONSE[kind] then
    failure.raise { failed = ("%s sent an invalid response to the request %s: %s, %s"):format(id, op.op, kind, text) }
  end
  return response, kind
end

--- Returns the response to GET /status, or nil if the node does not respond.
function Requests:status(id)
  local status <const> = status_client_of(self, id):status { headers = headers_of(self, id) }
  return status and status.ok ~= false and status or nil
end

--- Returns the body of GET /metrics, or nil if the node does not respond.
function Requests:metrics(id)
  local response <const> = self:http(id, "GET", "/metrics", { headers = headers_of(self, id) })
  return response and response.body
end

--- Sends GET /cluster. Returns a table id -> role, or nil if the node does not respond or knows no leader.
function Requests:members(id)
  local cluster <const> = status_client_of(self, id):cluster { headers = headers_of(self, id) }
  if not cluster or not cluster.ok or cluster.leader_id == "" then return nil end
  local roles = {}
  for _, member in ipairs(cluster.members) do roles[member.id] = member.role end
  return roles
end

--- Sends an arbitrary HTTP request to a node.
-- @tparam string id the id of the node
-- @tparam string method
-- @tparam string path
-- @tparam[opt] table options a table with the fields headers, body and timeout_ms
-- @treturn ?table the response, with the fields status, headers and body; or nil, an error kind and a message
function Requests:http(id, method, path, options)
  local given = {}
  for name, value in pairs(options or {}) do given[name] = value end
  given.follow = given.follow or false
  return client_of(self, id, coroutine.running()):http(method, path, given)
end

--- Closes the connection for the status of a node. The next request opens a new one. Other connections stay, because
-- closing them would make the outcome of a write unknown, even if it was not sent yet.
-- @tparam string id the id of the node
function Requests:disconnect_status(id)
  if self.status_clients[id] then self.status_clients[id]:close() end
end

--- Closes the connections of some tasks.
-- @tparam function is_chosen gets the coroutine of a task
function Requests:disconnect_tasks(is_chosen)
  for _, of_node in next, self.clients do
    for who, c in next, of_node do
      if is_chosen(who) then c:close() end
    end
  end
end

function Requests:close()
  for _, c in pairs(self.status_clients) do c:close() end
  for _, of_node in pairs(self.clients) do
    for _, c in pairs(of_node) do c:close() end
  end
  self.status_clients, self.clients = {}, {}
end

return M
