--- Finds the leader in the world "external": by the status of the nodes, or else by writing a key.
--
-- A server need not step down when it is cut off, and need not show its term. So a node counts as a working leader only
-- if the world itself knows that it can reach a majority.
local requests = require "kvserver.world.external.requests"

local M = {}

local PROBE_MS <const> = 5000
local RIVAL_ROUNDS_MAX <const> = 3 -- during an election, two nodes can accept a write one after the other

local function are_linked(world, one, other)
  return world:state(other) == "up" and not world.relays:is_cut(one, other) and not world.relays:is_cut(other, one)
end

--- Returns whether a node is up, and forms a majority with the nodes that are up and linked with it.
-- @param world
-- @tparam string id
-- @treturn boolean
function M.reaches_majority(world, id)
  local count = 0
  for _, other in ipairs(world:state(id) == "up" and world.ids or {}) do
    if are_linked(world, id, other) then count = count + 1 end
  end
  return count > #world.ids // 2
end

local function is_alone(world, id)
  for _, other in ipairs(world.ids) do
    if other ~= id and are_linked(world, id, other) then return false end
  end
  return #world.ids > 1
end

-- Returns the nodes that say that they lead, and the terms of all nodes that show one. With `only_linked`, it does not
-- ask a node that is cut off, whose status may hang as long as the node waits for the others.
local function claims(world, only_linked)
  local ids <const>, terms <const> = {}, {}
  for _, id in ipairs(world.ids) do
    local status <const> = not (only_linked and is_alone(world, id)) and world:status(id) or {}
    ids[#ids + 1], terms[id] = rawget(status, "role") == "leader" and id or nil, rawget(status, "term")
  end
  return ids, terms
end

--- Returns the newest leader, as far as that is known without a write.
-- @param world
-- @treturn ?string its id
-- @treturn ?integer its term
-- @treturn ?boolean true if there is no status, and a fault may have changed the leader since the last write
function M.known(world)
  local ids <const>, terms <const> = claims(world)
  if world.statuses.are_missing then
    local last <const> = world.requests_of_server.last_write
    return last and world:state(last.id) == "up" and last.id or nil, nil,
      not last or last.faults_count ~= world.faults_count
  end
  local best
  for _, id in ipairs(ids) do
    local is_newer <const> = best and terms[id] and terms[best] and terms[id] > terms[best]
    if not best or is_newer or not terms[id] and M.reaches_majority(world, id) then best = id end
  end
  return best, terms[best]
end

-- A write commits the entries of earlier terms, and so can hide a bug in reads. Only a wait for a leader may probe.
local function probe(world, among)
  world.log_once(("the server has no status with a role, so a wait for its leader writes the key %s")
    :format(requests.PROBE_KEY))
  local accepting <const>, is_first <const> = {}, not world.has_one_acceptor and world.faults_count == 0
  local last <const>, ids <const> = world.requests_of_server.last_write, {}
  for _, id in ipairs(is_first and world.ids or among) do -- a write at a follower can hang, so the last leader is first
    table.insert(ids, last and last.id == id and 1 or #ids + 1, id)
  end
  for _, id in ipairs(ids) do
    local response <const> = M.reaches_majority(world, id) and world.requests_of_server:probe(id, PROBE_MS)
    accepting[#accepting + 1] = response and response.ok and id or nil
    if accepting[1] and not is_first then break end
  end
  if not accepting[2] then
    world.has_one_acceptor = world.has_one_acceptor or accepting[1] ~= nil
    return accepting[1]
  end
  table.sort(accepting)
  world.rival_rounds = (world.rival_rounds or 0) + 1
  if world.rival_rounds < RIVAL_ROUNDS_MAX then return nil end
  world:skip(("%s all accept writes, so either they do not replicate, or they forward writes; then the description "
    .. "needs the function `status`"):format(table.concat(accepting, " and ")))
end

local function is_current(world, id, terms)
  for other, term in pairs(terms) do
    if terms[id] and term > terms[id] and are_linked(world, id, other) then return false end
  end
  return true
end

--- Returns the leader that can commit.
-- @param world
-- @tparam {string,...} among the nodes that may get a write for this, if there is no status
-- @treturn ?string its id
-- @treturn ?integer its term
function M.working(world, among)
  local ids <const>, terms <const> = claims(world, true)
  if world.statuses.are_missing then return probe(world, among) end
  local working <const> = {}
  for _, id in ipairs(ids) do
    working[#working + 1] = M.reaches_majority(world, id) and is_current(world, id, terms) and id or nil
  end
  if #working ~= 1 then return nil end
  return working[1], terms[working[1]]
end

return M
