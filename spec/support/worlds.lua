--- Opens worlds for specs. Each of these worlds is a cluster of real nodes, which run in this process (inproc) or in
-- separate processes (child). Most specs run in both worlds.
--
--     for name, open in worlds.both() do
--       it("..., in " .. name, function()
--         local world <close> = open { nodes = 3 }
--         local leader, others = worlds.start(world)
--       end)
--     end
local worlds = require "kvserver.world"

local M = {}

M.WITHIN_MS = 60000

local QUICK <const> = { heartbeat_ms = 30, election_ms = "200-400", segment_bytes = 65536 }

local function open(name, spec)
  local config = {}
  for _, options in ipairs { QUICK, spec.config or {} } do
    for key, value in pairs(options) do config[key] = value end
  end
  return worlds.open(name, { nodes = spec.nodes or 1, seed = spec.seed, directory = spec.directory, config = config })
end

--- Returns a function that opens a world with short election timeouts. The returned function takes a table with the
-- optional fields `nodes` (default: 1), `seed`, `directory` and `config`.
function M.opener(name)
  return function(spec) return open(name, spec or {}) end
end

--- Iterates over the worlds of real nodes.
-- @treturn function an iterator that yields two values per world: its name, and a function that opens it
function M.both()
  return pairs { inproc = M.opener "inproc", child = M.opener "child" }
end

--- Waits until a condition holds. Raises an error after WITHIN_MS.
-- @return the value of the condition
function M.wait(world, condition, what)
  local message <const> = ("%s after %d ms"):format(what or "the condition is still false", M.WITHIN_MS)
  return assert(world:wait_until(condition, M.WITHIN_MS), message)
end

--- Returns the leader with the highest term among the nodes `ids` (default: all nodes).
-- @treturn ?string its id
-- @treturn ?integer its term
function M.leader(world, ids)
  local leader, term = nil, -1
  for _, id in ipairs(ids or world.ids) do
    local status <const> = world:status(id)
    if status and status.role == "leader" and status.term > term then leader, term = id, status.term end
  end
  return leader, leader and term
end

--- Waits until one of the nodes `ids` (default: all nodes) is the leader.
-- @treturn string its id
function M.wait_leader(world, ids)
  return M.wait(world, function() return (M.leader(world, ids)) end, "there is no leader")
end

function M.wait_applied(world, id, index)
  M.wait(world, function()
    local status <const> = world:status(id)
    return status and status.last_applied >= index
  end, ("%s has not applied index %d"):format(id, index))
end

--- Starts all nodes and waits until each of them is ready.
-- @treturn string the leader's id
-- @treturn {string,...} the ids of the other nodes
function M.start(world)
  for _, id in ipairs(world.ids) do assert(world:start(id)) end
  for _, id in ipairs(world.ids) do
    M.wait(world, function() return world:ready(id) end, id .. " is not ready")
  end
  local leader <const> = M.wait_leader(world)
  return leader, M.others(world, leader)
end

function M.others(world, but)
  local others = {}
  for _, id in ipairs(world.ids) do
    if id ~= but then others[#others + 1] = id end
  end
  return others
end

--- Writes a key at a node.
-- @return the response, or nil and the kind of error: "connect", "timeout" or "closed"
function M.put(world, id, key, value, timeout_ms)
  return world:operate(id, { op = "put", key = key, value = value }, timeout_ms or M.WITHIN_MS)
end

--- Reads a key at a node, with the read policy of the cluster.
function M.read(world, id, key)
  local response <const> = assert(world:operate(id, { op = "get", key = key }, M.WITHIN_MS))
  return response.value
end

--- Reads a key from the local state of a node, with a stale read.
function M.look(world, id, key)
  local response <const> = assert(world:operate(id, { op = "get", key = key, read = "stale" }, M.WITHIN_MS))
  return response.value
end

return M
