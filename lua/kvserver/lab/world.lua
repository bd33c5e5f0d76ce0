--- A world is the environment in which a scenario runs its nodes: a simulation, this process, child processes, or
-- the processes of another server. Scenarios use worlds through kvserver.scenario.
--
-- Every world has the following functions, unless it does not support the corresponding feature:
--
--   time     now (milliseconds since the world was opened), spawn, sleep, wait_until, run, fail (ends the main task)
--   nodes    state, status, full_status, ready, raft_log, members, pending
--   faults   start, stop, kill, cut, disk and the other rows of kvserver.world.faults
--   outside  dial (opens a TCP connection to a node), post, signal, follow_wall_clock: for real programs
--   others   operate (sends a client request), http (sends any HTTP request), can (whether the world supports a
--            feature, or why not), note (adds a record to the recording), recording, close
--
-- All but inproc also have `log` (the log of a node). Only sim has `violation`, `digest`, and functions for simulated
-- events, such as `step`. Only external has `working_leader`, `conclude`, `doubt`, `review`, `disks`, and `caveats`
-- (a list of what it has left out of a fault). The owner of a world can set `log_once`, which prints a remark.
local failure = require "kvserver.world.failure"
local faults = require "kvserver.world.faults"
local mistake = require "kvserver.base.mistake"
local values = require "kvserver.base.values"

local M = {}

local FROM_OUTSIDE <const> = { from_outside = true }

--- The features of worlds: name -> a table with `lacks`, `needs_disk` and `from_outside`, as in kvserver.world.faults.
-- kvserver.world.external says which of them depend on the description of its server.
M.features = {
  http = FROM_OUTSIDE, raft_log = {}, log = { lacks = { inproc = "the nodes share one log" }, from_outside = true },
  kvserver = {}, kv_api = FROM_OUTSIDE, restart = FROM_OUTSIDE, deduplication = FROM_OUTSIDE,
  linearizable_reads = FROM_OUTSIDE, local_reads = FROM_OUTSIDE,
}
for _, row in ipairs(faults.rows) do
  if row.feature then M.features[row.feature] = row end
end

-- Returns why a world lacks the feature of a row, or nil.
local function why_lacking(name, row)
  if name == "external" then return not row.from_outside and "this needs kvserver's own nodes" or nil end
  return row.lacks and (row.lacks[name] or name ~= "sim" and row.lacks.real) or nil
end

--- The base class of all worlds. It uses the fields `tasks` (kvserver.world.tasks in real time, kvserver.world.virtual
-- in virtual time), `poll_ms`, `requests` (kvserver.world.requests) and `hosting` (kvserver.world.host).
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
  local _ <close> = setmetatable({}, { __close = function() self.hosting:close() end })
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

--- Returns whether this world supports a feature.
-- @tparam string feature
-- @treturn boolean
-- @treturn ?string the reason if the feature is missing
function World:can(feature)
  local row <const> = M.features[feature]
  if not row then return false, (self.virtual and "simulated" or "real") .. " nodes do not have this feature" end
  local why <const> = row.needs_disk and self.config.memory and "the nodes have no disk" or why_lacking(self.name, row)
  return not why, why
end

--- Skips the scenario if this world lacks a feature.
-- @tparam string feature
function World:need(feature)
  local can <const>, why = self:can(feature)
  if not can then self:skip(("the world %s does not support %s: %s"):format(self.name, feature, why)) end
end

--- Skips the scenario.
-- @tparam string why
function World.skip(_, why)
  failure.raise { skipped = why }
end

--- Returns whether the nodes know an operation, such as "cas".
-- @treturn boolean
function World.has_operation()
  return true
end

--- Protects the result of a write from a scenario that reads a field which the server has not reported.
-- @tparam table result
-- @treturn table result
function World.guard(_, result)
  return result
end

--- Returns the options with which this world follows those of n:kill.
-- @tparam table how
-- @treturn table
function World:plan_kill(how)
  if how.lose_unsynced then self:need "lose_unsynced" end
  return how
end

function World.log_once() end

--- Lets time pass between the last status of a node and its fault, if the status could influence the fault.
function World.leave_status() end

-- Returns the function that causes the fault of a row in a world; its arguments are those of `world:NAME`.
local function cause_of(class, name, row)
  if name ~= "sim" or not row.sim then
    return name ~= "sim" and row.real or class[row.name]
      or error(("the fault %s: expected a function for the world %s, or a reason in `lacks`"):format(row.name, name))
  elseif row.between then
    return function(self, from, to, ...) return row.sim(self, self.numbers[from], self.numbers[to], ...) end
  end
  return function(self, id, ...) return row.sim(self, self.numbers[id], ...) end
end

--- Gives the class of a world the functions of the table of faults.
-- @tparam table class
-- @tparam string name the name of the world
function M.add_faults(class, name)
  for _, row in ipairs(faults.rows) do
    if row.name and row.feature and why_lacking(name, row) then
      class[row.name] = function(self) self:need(row.feature) end
    elseif row.name then
      local cause <const> = cause_of(class, name, row)
      class[row.name] = function(self, ...)
        if row.check then row.check(self, ...) end
        if self.recorder then return self.recorder:fault(row, cause, ...) end
        return cause(self, ...)
      end
    end
  end
end

--- The names of the worlds whose nodes are kvserver's own. The first one is the default.
M.names = { "sim", "inproc", "child" }

--- The names of all worlds.
M.all_names = { "sim", "inproc", "child", "external" }

-- The fields of the argument of `open` -> the worlds that use them.
local ALL <const> = { sim = true, inproc = true, child = true, external = true }
local USED_BY <const> = {
  nodes = ALL, founders = ALL, seed = ALL, config = ALL, record = ALL,
  directory = { inproc = true, child = true, external = true }, first_program = { child = true }, sim = { sim = true },
  server = { external = true },
}

--- Opens a world. In sim, this also starts the nodes that create the cluster. In other worlds, call `start` for them.
-- A world refuses the fields and options that it would not use.
-- @tparam string name one of M.all_names
-- @tparam table spec
-- @tparam integer spec.nodes the number of nodes
-- @tparam integer spec.founders the number of nodes that create the cluster (default: all)
-- @tparam integer spec.seed
-- @tparam table spec.config the options of all nodes
-- @tparam string spec.first_program the program that each node runs until its first restart (only in child; default:
-- this program)
-- @tparam string spec.directory the directory for the files of the nodes (not in sim; default: a temporary one)
-- @tparam boolean spec.record whether the world keeps a recording of the run (src/manual/reference/recording.md)
-- @tparam table spec.sim only in sim: the configuration of the simulated world, which replaces `nodes` and `config`
-- @tparam string|table spec.server only in external: the argument of `find` in kvserver.servers
-- @return the world, a `<close>` value
function M.open(name, spec)
  if not ALL[name] then
    error(("world: expected one of %s, got %s"):format(table.concat(M.all_names, ", "), tostring(name)), 0)
  end
  for _, field in ipairs(values.sorted_keys(spec)) do
    if not USED_BY[field] then mistake.raise(mistake.unknown("option", field, values.sorted_keys(USED_BY))) end
    if spec[field] and not USED_BY[field][name] then
      if name == "external" then failure.raise { skipped = field .. ": this option needs kvserver's own nodes" } end
      mistake.raise(("%s: the world %s cannot follow this option; it needs the world %s"):format(field, name,
        table.concat(values.sorted_keys(USED_BY[field]), " or ")))
    end
  end
  return require("kvserver.world." .. name).open(spec)
end

return M
