--- The rules of "Sizing a cluster" in src/server/README.md, as formulas.
--
--     sizing.memory_bytes { keys = 1000000, bytes = 116000000, leases = 0, sessions = 0, clients = 0 }
local M = {}

local MIB <const> = 1 << 20

--- Returns the memory that a member may use.
-- @tparam table state `bytes` (of all keys and values), and the numbers of `keys`, `leases`, `sessions` and `clients`
-- @treturn integer bytes
function M.memory_bytes(state)
  return 2 * (state.bytes + 50 * state.keys) + 256 * MIB
end

--- Returns the space that a data directory may use, if no value needs an escape in JSON.
-- @tparam table state as for memory_bytes
-- @treturn integer bytes
function M.disk_bytes(state)
  return 4 * (state.bytes + 50 * state.keys) + 256 * MIB
end

return M
