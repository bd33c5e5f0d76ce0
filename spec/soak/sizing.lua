--- The rules of src/manual/reference/capacity.md, as formulas.
--
--     sizing.memory_bytes { keys = 1000000, bytes = 116000000, leases = 0, sessions = 0, clients = 0 }
local M = {}

local MIB <const> = 1 << 20
local SEGMENT_BYTES <const> = 64 * MIB
-- The metrics do not show these sizes. In the soak, a lease or a session has one key, and no name is longer than this.
local NAME_BYTES <const> = 40
-- Nor do they show how often a key was written, so no key gets the bytes for the number of its writes.

local function data_bytes(state)
  return state.bytes + 50 * state.keys + (130 + 2 * NAME_BYTES + 80) * state.leases
    + (NAME_BYTES + 180 + 2 * NAME_BYTES + 110) * state.sessions + (2 * NAME_BYTES + 130) * state.clients
end

local function snapshot_bytes(state)
  return state.bytes + 70 * state.keys + (120 + 40) * state.leases + (NAME_BYTES + 230 + 110) * state.sessions
    + (NAME_BYTES + 230) * state.clients
end

--- Returns the memory that a member may use.
-- @tparam table state `bytes` (of all keys and values), and the numbers of `keys`, `leases`, `sessions` and `clients`
-- @treturn integer bytes
function M.memory_bytes(state)
  return 2 * data_bytes(state) + snapshot_bytes(state) // 4 + 384 * MIB
end

--- Returns the space that a data directory may use, if no value needs an escape in JSON.
-- @tparam table state as for memory_bytes
-- @treturn integer bytes
function M.disk_bytes(state)
  return 4 * snapshot_bytes(state) + 128 * MIB + 5 * SEGMENT_BYTES
end

return M
