--- A world is the environment in which a scenario runs its nodes: a simulation, this process, or child processes.
-- Scenarios use worlds through kvserver.scenario.
--
-- Every world has the following functions, unless it does not support the corresponding feature:
--
--   time     now (milliseconds since the world was opened), spawn, sleep, wait_until, run, fail (ends the main task)
--   nodes    start, stop, kill, pause, resume, wipe, swap_disk, state, status, ready, raft_log, transfer, members
--   faults   cut, reconnect, link, drop_next, hold, release, disk, flip, clock
--   others   operate (sends a client request), http (sends any HTTP request), can (whether the world supports a
--            feature, or why not), note (adds a record to the recording), recording, close
--
-- sim and child also have `log` (the log of a node). Only
-- sim has `campaign`, `delay_next`, `violation`, `digest`, and functions for simulated events, such as `step`.
local M = {}

--- The names of all worlds. The first one is the default.
M.names = { "sim", "inproc", "child" }

local function is_known(name)
  for _, known in ipairs(M.names) do
    if name == known then return true end
  end
  return false
end

--- Opens a world. In sim, this also starts the nodes that create the cluster. In other worlds, call `start` for them.
-- @tparam string name one of M.names
-- @tparam table spec
-- @tparam integer spec.nodes the number of nodes
-- @tparam integer spec.founders the number of nodes that create the cluster (default: all)
-- @tparam integer spec.seed
-- @tparam table spec.config the options of all nodes
-- @tparam string spec.first_program the program that each node runs until its first restart (only in child; default:
-- this program)
-- @tparam string spec.directory the directory for the files of the nodes (not in sim; default: a temporary one)
-- @tparam boolean spec.record whether the world keeps a recording of the run (src/ui/README.md)
-- @tparam table spec.sim only in sim: the configuration of the simulated world, which replaces `nodes` and `config`
-- @return the world, a `<close>` value
function M.open(name, spec)
  if not is_known(name) then
    error(("world: expected one of %s, got %s"):format(table.concat(M.names, ", "), tostring(name)), 0)
  end
  return require("kvserver.world." .. name).open(spec)
end

return M
