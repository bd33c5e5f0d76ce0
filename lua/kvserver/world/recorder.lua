--- Adds the faults and the states of real nodes to the recording of their world (src/manual/web-pages.md), as the
-- simulator does for its nodes.
--
-- The recorder sends no requests. It reads each status that the scenario gets from a node, so a new role or term is in
-- the recording from the next such request on.
local json = require "kvserver.json"

local M = {}

local function id_or_null(id)
  return id ~= "" and id or json.null
end

local function fields_of(status)
  return {
    role = (status.role == "leader" or status.role == "candidate") and status.role or "follower", term = status.term,
    vote = id_or_null(status.voted_for), leader = id_or_null(status.leader_hint and status.leader_hint.leader_id),
    commit = status.commit_index, applied = status.last_applied, first = status.first_index, last = status.last_index,
    snapshot = status.snapshot_index,
  }
end

local function disk_fault(_, _, state)
  return state.full and "full_disk" or state.fail_sync and "fail_sync" or state.slow_ms and "slow_disk"
    or not state.torn_next and "normal_disk"
end

local function if_in(state, fault)
  return function(world, id) return world:state(id) == state and fault end
end

-- For each function of a world that affects one node: a function with the same arguments, which returns the name of
-- the fault, or false if the call changes nothing.
local FAULTS <const> = {
  start = function(world, id) return world.starts[id] > 0 and world:state(id) == "down" and "restart" end,
  stop = function(world, id) return world:state(id) ~= "down" and "stop" end,
  kill = function(world, id, how) return world:state(id) ~= "down" and (how.lose_unsynced and "crash" or "kill") end,
  pause = if_in("up", "pause"), resume = if_in("paused", "resume"), wipe = if_in("down", "wipe"),
  flip = if_in("down", "flip"), swap_disk = if_in("down", "swap_disk"), disk = disk_fault,
}

--- Makes a world record its nodes, by wrapping its functions.
-- @tparam table world a world of real nodes
function M.attach(world)
  local known <const>, is_cut <const> = {}, {}

  -- Records the state of a node, and those of `fields` that have changed.
  local function note_node(id, fields)
    local state <const>, changes = world:state(id), {}
    fields.state = state == "dead" and "failed" or state
    if state == "down" or state == "dead" then fields.role, fields.leader = "follower", json.null end
    known[id] = known[id] or {}
    for name, value in pairs(fields) do
      if known[id][name] ~= value then known[id][name], changes[name], changes.node = value, value, id end
    end
    if changes.node then world:note("node", changes) end
  end

  for name, fault_of in pairs(FAULTS) do
    local act <const> = world[name]
    world[name] = act and function(_, id, ...)
      local fault <const> = fault_of(world, id, ...)
      if fault then world:note("fault", { fault = fault, node = id }) end
      local result <const>, why <const> = act(world, id, ...)
      note_node(id, {})
      return result, why
    end
  end

  for name, cuts in pairs { cut = true, reconnect = false } do
    local act <const> = world[name]
    world[name] = function(_, from, to)
      local link <const> = from .. ">" .. to
      if (is_cut[link] or false) ~= cuts then world:note("fault", { fault = name, node = to, peer = from }) end
      is_cut[link] = cuts
      act(world, from, to)
    end
  end

  local transfer <const>, status_of <const> = world.transfer, world.status
  function world.transfer(_, id, to)
    world:note("fault", { fault = "transfer", node = id, peer = to })
    return transfer(world, id, to)
  end

  function world.status(_, id)
    local status <const> = status_of(world, id)
    note_node(id, status and fields_of(status) or {})
    return status
  end
end

return M
