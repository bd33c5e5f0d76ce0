--- Helper functions for specs of simulated worlds (kvserver.sim).
local client = require "kvserver.client"
local requests = require "kvserver.world.requests"

local M = {}

local TIMEOUT_MS <const> = 20000

local waiting_in <const> = setmetatable({}, { __mode = "k" }) -- world -> number of a request -> its coroutine

--- Waits until the cluster has a leader and each node knows that it is a voter.
-- @treturn integer the leader
function M.await_start(world)
  local nodes <const> = world:stats().nodes
  assert(world:run(5000, function()
    if not world:leader() then return false end -- this runs after each event, and a status costs much more
    for node = 1, nodes do
      if not world:status(node).votes then return false end
    end
    return true
  end), "5 s after its start, the cluster has no leader, or a node is not a voter")
  return world:leader()
end

--- Returns the number of the node after `node`. After the last node, the numbers wrap around to 1.
function M.other_than(world, node)
  return node % world:stats().nodes + 1
end

--- Cuts all links of a node, in both directions.
function M.isolate(world, node)
  for other = 1, world:stats().nodes do
    world:cut(node, other)
    world:cut(other, node)
  end
end

-- Returns a kvserver.world.requests whose coroutine yields the number of each HTTP request, and is resumed with the
-- response.
local function requests_of(world, node)
  local connection <const> = {
    request = function(_, request) return coroutine.yield(world:send(request, node)) end,
  }
  local addresses <const> = setmetatable({}, {
    __index = function(_, id) return world:address(tonumber(id:match "%d+")) end,
  })
  return requests.new(addresses, function() end, function(address, options)
    options.clock, options.token = { now = function() return world:now() end }, false
    options.open = function() return connection end
    return client.connect(address, options)
  end)
end

--- Sends a request to a node, without retries. The request proceeds while the world runs.
-- @tparam table op see `operate` in kvserver.world.requests
-- @tparam[opt] number timeout_ms
-- @treturn function returns nil until the request has ended. Then it returns the response, or a table with `ok` = false
-- and `failure`: "connect", "timeout" or "closed"
function M.send(world, node, op, timeout_ms)
  waiting_in[world] = waiting_in[world] or {}
  local waiting <const>, outcome = waiting_in[world], nil
  local resume <const> = coroutine.wrap(function()
    local response, failure = requests_of(world, node):operate("n" .. node, op, timeout_ms or TIMEOUT_MS)
    outcome = response or { ok = false, failure = failure }
  end)
  waiting[resume()] = resume
  return function()
    for _, ended in ipairs(world:responses()) do
      local continue <const> = waiting[ended[1]]
      waiting[ended[1]] = nil
      continue(table.unpack(ended, 2, 4))
    end
    return outcome
  end
end

--- Runs the world until a request of `send` has ended, and returns its outcome.
function M.await(world, outcome)
  while not outcome() do assert(world:run(TIMEOUT_MS, "response") ~= nil, world:violation()) end
  return outcome()
end

--- Sends a request as `send` does, and runs the world until the request has ended. Returns the outcome.
function M.ask(world, node, op, timeout_ms)
  return M.await(world, M.send(world, node, op, timeout_ms))
end

return M
