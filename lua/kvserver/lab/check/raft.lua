--- Implements check.raft. The simulator has its own checks. For real nodes, this module compares each status with the
-- earlier ones.
local M = {}

local STATES_MAX <const> = 10000

--- Returns whether two digests show different states. Only digests of the same version can be compared.
-- @tparam table one digest, version
-- @tparam table other
-- @treturn boolean
function M.differ(one, other)
  return one.version == other.version and one.digest ~= other.digest
end

-- Returns the condition for a world that has its own checks of the guarantees of Raft.
local function condition_of(world)
  return function()
    local why <const> = world:violation()
    return why == nil, why
  end
end

-- Checks that a term has only one leader.
local function check_leader(seen, id, status)
  if status.role ~= "leader" then return nil end
  local known <const> = seen.leaders[status.term]
  seen.leaders[status.term] = id
  if known and known ~= id then return ("%s and %s both lead in term %d"):format(known, id, status.term) end
end

-- Checks that all nodes have the same state at the same index.
local function check_state(seen, id, status)
  if not rawget(status, "state_digest") then return nil end
  local index <const> = status.last_applied
  local known <const> = seen.states[index]
  local own <const> = { id = id, digest = status.state_digest, version = status.digest_version }
  if not known then
    if seen.states_count >= STATES_MAX then seen.states, seen.states_count = {}, 0 end
    seen.states[index] = own
    seen.states_count = seen.states_count + 1
  elseif M.differ(known, own) then
    return ("%s and %s have applied the same %d entries, but are in different states"):format(known.id, id, index)
  end
end

-- Checks that the term and the indices of a node do not decrease while it runs, and that a restart keeps the last term
-- that was on its disk.
local function check_forward(seen, node, status)
  local last <const> = seen.last[node.id]
  local is_same_start <const> = last and status.starts == last.starts
  local lowest <const> = is_same_start and last.term or seen.synced_terms[node.id] or 0
  seen.last[node.id] = status
  if not status.term_unsynced then seen.synced_terms[node.id] = status.term end
  if status.term < lowest then return ("%s went back from term %d to %d"):format(node.id, lowest, status.term) end
  if not is_same_start then return nil end
  for _, name in ipairs { "commit_index", "last_applied", "snapshot_index" } do
    if status[name] < last[name] then
      return ("the %s of %s went back from %d to %d"):format(name, node.id, last[name], status[name])
    end
  end
end

-- Forgets the statuses of a node whose disk was wiped, because its term and indices start again at 0.
local function forget_wiped(seen, node)
  if node.wiped == seen.wiped[node.id] then return end
  seen.wiped[node.id], seen.last[node.id], seen.synced_terms[node.id] = node.wiped, nil, nil
end

-- A node with the option `memory` loses its term in a restart. Once all nodes have restarted, they found a new cluster,
-- which uses the same terms and indices again. So only the statuses since the last start of any node are compared.
local function forget_after_start(seen, world)
  local starts = 0
  for _, count in pairs(world.starts) do starts = starts + count end
  if starts == seen.starts then return end
  seen.starts, seen.leaders, seen.states, seen.states_count, seen.synced_terms = starts, {}, {}, 0, {}
end

-- The status of another server proves less: a term need not be on disk before the status shows it, and the
-- specification lets a follower lower its commit index.
local function check_terms(seen, node, status)
  local last <const> = seen.last[node.id]
  if not rawget(status, "term") then return nil end
  seen.last[node.id] = status
  if last and last.starts == status.starts and status.term < last.term then
    return ("%s went back from term %d to %d"):format(node.id, last.term, status.term)
  end
  return check_leader(seen, node.id, status) or check_state(seen, node.id, status)
end

local function check_all(seen, node, status)
  return check_leader(seen, node.id, status) or check_state(seen, node.id, status) or check_forward(seen, node, status)
end

--- Returns a condition for kv.always.
-- @tparam table cluster
-- @treturn function
function M.condition(cluster)
  local world <const> = cluster.world
  if world.violation then return condition_of(world) end
  local seen = { leaders = {}, states = {}, states_count = 0, last = {}, synced_terms = {}, wiped = {} }
  local is_in_memory <const> = world.config and world.config.memory
  if cluster.run and not cluster.has_started then
    cluster:add_doubt(function() return not cluster.has_started and "check.raft: no node was started; call c:start" end)
  end
  local check <const> = cluster.is_other_server and check_terms or check_all
  if check == check_terms then
    cluster:log_once "check.raft leaves out the indices and the logs of another server, and checks its terms"
    cluster:add_doubt(function() return not next(seen.last) and "check.raft has seen no status with a term" end)
  end
  return function()
    for _, node in ipairs(cluster:nodes()) do
      forget_wiped(seen, node)
      if is_in_memory then forget_after_start(seen, world) end
      local status <const> = node:status()
      local why <const> = status and check(seen, node, status)
      if why and cluster.is_other_server then cluster.failure_kinds:mark(why, "proven") end
      if why then return false, why end
    end
    return true
  end
end

return M
