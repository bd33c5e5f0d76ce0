--- A world is the environment in which a scenario runs its nodes: a simulation, this process, or child processes.
-- Scenarios use worlds through kvserver.scenario.
--
-- Every world has the following functions, unless it does not support the corresponding feature:
--
--   time     now (milliseconds since the world was opened), spawn, sleep, wait_until, run, fail (ends the main task)
--   nodes    start, stop, kill, pause, resume, wipe, swap_disk, state, status, ready, raft_log, transfer, members
--   faults   cut, reconnect, link, drop_next, hold, release, disk, flip, clock
--   outside  dial (opens a TCP connection to a node), post, signal, follow_wall_clock: for real programs
--   others   operate (sends a client request), http (sends any HTTP request), can (whether the world supports a
--            feature, or why not), note (adds a record to the recording), recording, close
--
-- sim and child also have `log` (the log of a node). Only sim has `campaign`, `delay_next`, `violation`, `digest`, and
-- functions for simulated events, such as `step`.
local M = {}

--- The base class of all worlds. It uses the fields `tasks` (kvserver.world.tasks in real time, kvserver.world.virtual
-- in virtual time), `poll_ms` and `requests` (kvserver.world.requests).
local World = {}
M.World = World

function World:now()
  return self.tasks:now()
end

function World:spawn(f, ...)
  return self.tasks:spawn(f, ...)
end

function World:sleep(ms)
  self.tasks:sleep(ms)
end

--- Waits until a condition holds, and checks it every `poll_ms`. The condition may call functions that wait.
-- @tparam function condition
-- @tparam number ms the longest time to wait
-- @return the result of the condition; nil after a timeout
function World:wait_until(condition, ms)
  local deadline <const> = self:now() + ms
  while true do
    local value <const> = condition()
    if value then return value end
    local left <const> = deadline - self:now()
    if left <= 0 then return nil end
    self:sleep(math.min(left, self.poll_ms))
  end
end

function World:run(f)
  return self.tasks:run(f)
end

function World:fail(why)
  self.tasks:fail(why)
end

--- Sends a request to a node, without retries (see kvserver.world.requests).
function World:operate(id, op, timeout_ms)
  return self.requests:operate(id, op, timeout_ms)
end

function World:http(id, method, path, given)
  return self.requests:http(id, method, path, given)
end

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
-- @tparam boolean spec.record whether the world keeps a recording of the run (src/manual/web-pages.md)
-- @tparam table spec.sim only in sim: the configuration of the simulated world, which replaces `nodes` and `config`
-- @return the world, a `<close>` value
function M.open(name, spec)
  if not is_known(name) then
    error(("world: expected one of %s, got %s"):format(table.concat(M.names, ", "), tostring(name)), 0)
  end
  return require("kvserver.world." .. name).open(spec)
end

return M
