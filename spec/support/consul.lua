--- Calls Consul's API of a simulated cluster.
--
--     local consul = require "spec.support.consul"
--     local c <close> = consul.cluster { nodes = 3 }
--     local session = c:session '{"TTL":"10s"}'
--     assert.equal("true", c:ask("PUT /v1/kv/lock?acquire=" .. session, "me", { node = c.follower }).body)
local json = require "cjson"
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local M = {}

local TIMEOUT_MS <const> = 900000 -- longer than any blocking read

local Cluster = {}
Cluster.__index = Cluster

--- Starts a cluster, and waits for its leader.
-- @tparam[opt] table config as for sim.world; by default, there is one node
-- @treturn table the cluster, with the fields `world`, `leader` and `follower`. Its field `token` is sent with each
-- request that names no other; at first, it is the secret of the leader's console
function M.cluster(config)
  config = config or {}
  config.nodes, config.seed, config.connections = config.nodes or 1, config.seed or 1, true
  local world <const> = sim.world(config)
  local leader <const> = sim_worlds.await_start(world)
  assert(world:run(200))
  return setmetatable({
    world = world, leader = leader, ended = {}, token = world:console_secret(leader),
    follower = config.nodes > 1 and sim_worlds.other_than(world, leader) or "a single node has no follower",
  }, Cluster)
end

function Cluster:__close()
  self.world:close()
end

--- Runs the cluster for some time.
function Cluster:run(ms)
  assert(self.world:run(ms))
end

--- Sends a request, which proceeds while the cluster runs.
-- @tparam string line method and target: "PUT /v1/kv/a"
-- @tparam[opt] string body
-- @tparam[opt] table options `node` (default: the first leader), `headers`, and `token` (false: none)
-- @treturn function returns nil until the response has arrived, and then the response. It has `status`, `headers` and
-- `body`, and also `json` and `index` (X-Consul-Index) if the response has them
function Cluster:send(line, body, options)
  options = options or {}
  local method <const>, target <const> = line:match "^(%u+) (.*)$"
  local headers <const> = options.headers or {}
  if options.token ~= false then headers["X-Consul-Token"] = options.token or self.token end
  local number <const> = self.world:send(
    { method = method, target = target, body = body, headers = headers, timeout_ms = TIMEOUT_MS },
    options.node or self.leader)
  return function()
    for _, ended in ipairs(self.world:responses()) do
      local response <const> = ended[2] or error(("a request has failed: %s, %s"):format(ended[3], ended[4]))
      response.index = math.tointeger(response.headers["x-consul-index"])
      response.json = response.headers["content-type"] == "application/json" and json.decode(response.body) or nil
      self.ended[ended[1]] = response
    end
    return self.ended[number]
  end
end

--- Runs the cluster until a request of `send` has ended.
-- @treturn table the response
-- @treturn number the milliseconds that have passed
function Cluster:await(outcome)
  local began <const> = self.world:now()
  while not outcome() do assert(self.world:run(TIMEOUT_MS, "response")) end
  return outcome(), self.world:now() - began
end

--- Sends a request as `send` does, and returns the results of `await`.
function Cluster:ask(line, body, options)
  return self:await(self:send(line, body, options))
end

--- Like `ask`, but returns only the status and the body, as one string: "200 true".
function Cluster:said(line, body, options)
  local response <const> = self:ask(line, body, options)
  return ("%d %s"):format(response.status, response.body)
end

--- Returns the decoded entry of a key; nil if the key does not exist.
function Cluster:entry(key, options)
  local response <const> = self:ask("GET /v1/kv/" .. key, nil, options)
  assert(response.status == 200 or response.status == 404, response.body)
  return response.json and response.json[1]
end

--- Creates a session, and returns its id.
-- @tparam[opt] string body by default, the TTL is one hour, and there is no lock delay
function Cluster:session(body, options)
  local response <const> = self:ask("PUT /v1/session/create", body or '{"TTL":"1h","LockDelay":"0s"}', options)
  assert(response.status == 200, response.body)
  return response.json.ID
end

--- Writes the keys PREFIX000001, PREFIX000002, ... with one native request.
function Cluster:fill(prefix, count, value)
  local entries <const> = {}
  for i = 1, count do entries[i] = ('{"key":"%s%06d","value":"%s"}'):format(prefix, i, value or "v") end
  local response <const> = self:ask("POST /kv/mput", '{"entries":[' .. table.concat(entries, ",") .. "]}")
  assert(response.status == 200, response.body)
end

return M
