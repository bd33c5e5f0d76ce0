--- Adds the faults and states of real nodes to the recording of their world (src/manual/reference/recording.md), as the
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

local Recorder = {}
Recorder.__index = Recorder

--- Creates the recorder of a world.
-- @tparam table world a world of real nodes
-- @return the recorder
function M.new(world)
  return setmetatable({ world = world, known = {} }, Recorder)
end

--- Records the state of a node, and those fields of its status that have changed.
-- @tparam string id
-- @tparam ?table status the response to GET /status
function Recorder:status(id, status)
  local state <const>, fields <const>, changes = self.world:state(id), status and fields_of(status) or {}, {}
  fields.state = state == "dead" and "failed" or state
  if state == "down" or state == "dead" then fields.role, fields.leader = "follower", json.null end
  local known <const> = self.known[id] or {}
  self.known[id] = known
  for name, value in pairs(fields) do
    if known[name] ~= value then known[name], changes[name], changes.node = value, value, id end
  end
  if changes.node then self.world:note("node", changes) end
end

--- Records a fault, and causes it.
-- @tparam table row its row in kvserver.world.faults
-- @tparam function cause (world, id, ...) causes the fault
-- @tparam string id
-- @param ... the other arguments of `cause`
-- @return the results of `cause`
function Recorder:fault(row, cause, id, ...)
  local world <const>, node = self.world, id
  local record, peer = row.record, nil
  if type(record) == "function" then record, peer = record(world, id, ...) end
  if row.between then node, peer = ..., id end
  for _, name in ipairs(type(record) == "table" and record or { record or nil }) do
    world:note("fault", { fault = name, node = node, peer = peer })
  end
  local result <const>, why <const> = cause(world, id, ...)
  self:status(id, nil)
  return result, why
end

return M
