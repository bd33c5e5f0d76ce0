--- The world "sim": simulated nodes, which run the production code in virtual time (kvserver.sim). kvserver.world lists
-- the functions of all worlds.
local json = require "kvserver.json"
local log = require "kvserver.log"
local sim = require "kvserver.sim"
local virtual = require "kvserver.scenario.virtual"

local M = {}

local World = {}
World.__index = World

-- Maps node options that have an effect in the simulation to their names in kvserver.sim.
local CONFIG <const> = {
  heartbeat_ms = "heartbeat_ms", segment_bytes = "segment_bytes", snapshot_threshold = "snapshot_threshold",
  async_result_ttl = "async_result_ttl", command_level = "command_level",
}
local NET <const> = { delay = "delay_us", jitter = "jitter_us", drop = "loss", dup = "duplicate", reorder = "reorder" }
local US_PER_MS <const> = 1000
local POLL_MS <const> = 1
local WATCH_POLL_MS <const> = 10
local TRACE_RECORDS <const> = 4096
local TRANSFER_TIMEOUT_MS <const> = 600 -- equals the maximum election timeout
-- After a snapshot, the log keeps snapshot_threshold // TAIL_DIVISOR entries, as in real nodes.
local TAIL_DIVISOR <const> = 10

local SUPPORTED <const> = {
  lose_unsynced = true, pause = true, wipe = true, clock = true, ["net.cut"] = true, ["net.link"] = true,
  ["net.drop_next"] = true, ["net.hold"] = true, ["disk.full"] = true, ["disk.slow"] = true,
  ["disk.fail_fsync"] = true, ["disk.torn_next"] = true, ["disk.flip"] = true, raft_log = true, transfer = true,
  campaign = true, ["net.delay_next"] = true,
}
local MISSING <const> = {
  swap_disk = "each simulation has one cluster", http = "simulated nodes have no HTTP port",
  log = "simulated nodes write no log",
}

local function world_config(spec)
  local config = { nodes = spec.nodes, founders = spec.founders, seed = spec.seed, connections = true }
  for key, value in pairs(spec.config or {}) do
    if CONFIG[key] then config[CONFIG[key]] = value end
    if key == "election_ms" then
      local min, max = value:match("^(%d+)%-(%d+)$")
      config.election_min_ms, config.election_max_ms = math.tointeger(min), math.tointeger(max)
    end
  end
  config.snapshot_tail = config.snapshot_threshold and config.snapshot_threshold // TAIL_DIVISOR
  return config
end

local function aim_at_next_stop(self)
  self.inner:stop_at(self.stops[1] and self.stops[1].event)
end

local function on_stop(self)
  local stop <const> = table.remove(self.stops, 1)
  aim_at_next_stop(self)
  stop.f()
end

--- Opens a world. When this function returns, the nodes that create the cluster are running.
-- @tparam table spec the argument of kvserver.world.open
-- @return the world
function M.open(spec)
  log.configure("none", "logfmt") -- turns the log off, because its timestamps would be in real time
  local config <const> = spec.sim or world_config(spec)
  local self = setmetatable({
    name = "sim", virtual = true, seed = spec.seed, ids = {}, numbers = {}, torn = {}, starts = {}, stops = {},
    config = config, inner = sim.world(config), is_recorded = spec.record,
  }, World)
  for i = 1, spec.nodes do
    self.ids[i] = "n" .. i
    self.numbers["n" .. i] = i
    self.starts["n" .. i] = config.down and 0 or 1
  end
  for i = (spec.founders or spec.nodes) + 1, spec.nodes do
    self.inner:kill(i)
    self.starts["n" .. i] = 0
  end
  if spec.record then self.inner:record() end
  self.tasks = virtual.new {
    now = function() return self.inner:now() end,
    advance = function(ms) return self.inner:run(ms, "response") end,
    ended = function() return self.inner:ended() end,
    on_stop = function() on_stop(self) end,
  }
  return self
end

--- Returns whether this world supports a feature.
-- @treturn boolean
-- @treturn ?string the reason if the feature is missing
function World.can(_, feature)
  return SUPPORTED[feature] == true, MISSING[feature] or "simulated nodes do not have this feature"
end

-- ---- time ----

function World:now()
  return self.inner:now()
end

function World:spawn(f, ...)
  return self.tasks:spawn(f, ...)
end

function World:sleep(ms)
  self.tasks:wait { at = self:now() + ms }
end

-- Waits at most `ms` milliseconds for a condition to hold. Checks the condition every millisecond. The condition may
-- call functions that wait.
function World:wait_until(condition, ms)
  local deadline <const> = self:now() + ms
  while true do
    local value <const> = condition()
    if value then return value end
    if self:now() >= deadline then return nil end
    self.tasks:wait { at = math.min(deadline, self:now() + POLL_MS) }
  end
end

function World:run(f)
  return self.tasks:run(f)
end

function World:fail(why)
  self.tasks.failure = self.tasks.failure or why
end

function World:events()
  return self.inner:stats().events
end

--- Stops the simulation before an event, and calls a function.
-- @tparam integer event the number of the event. If this event is in the past, the simulation stops before the next one
-- @tparam function f
function World:stop_at(event, f)
  local place = #self.stops + 1
  while place > 1 and self.stops[place - 1].event > event do place = place - 1 end
  table.insert(self.stops, place, { event = event, f = f })
  aim_at_next_stop(self)
end

--- Waits until an event has happened. The caller continues before the next event.
-- @tparam integer event the number of the event; 0 stands for the start of the run
function World:wait_event(event)
  local wait = {}
  self:stop_at(event + 1, function() self.tasks:settle(wait) end)
  self.tasks:wait(wait)
end

--- Continues a stopped simulation, including its tasks, until `is_done` returns true or the scenario ends.
-- @tparam function is_done called before each event, with the number of events so far
-- @tparam[opt] integer event the number of the event after which `is_done` is first called (default: the latest event)
function World:run_until(is_done, event)
  local wait = { ended = self.tasks.main }
  local function look()
    local events <const>, other <const> = self:events(), self.stops[1]
    local is_due <const> = other ~= nil and other.event <= events + 1 -- a task that waits for the next event runs first
    if not is_due and is_done(events) then return self.tasks:settle(wait) end
    self:stop_at(is_due and events + 1 or events + 2, look)
  end
  self:stop_at((event or self:events()) + 1, look)
  self.tasks:wait(wait)
end

--- Returns whether the scenario has ended.
function World:is_over()
  return self.tasks.main == nil or self.tasks.main.is_over == true
end

--- Runs the next events of a stopped simulation.
-- @tparam integer count the number of events
-- @treturn integer how many events ran
-- @treturn ?string the Raft guarantee that was violated, if any
function World:step(count)
  local before <const> = self:events()
  self:run_until(function() return true end, before + count)
  return self:events() - before, self:violation()
end

-- ---- nodes ----

function World:start(id)
  local state <const> = self:state(id)
  if state == "up" or state == "paused" then return true end
  self.starts[id] = self.starts[id] + 1
  local ok, why = self.inner:restart(self.numbers[id])
  return ok, why and why:match "^refused: (.*)"
end

-- Among the nodes other than `id`, returns the id of the one with the longest log. Returns nil if none of them is up.
local function successor(self, id)
  local best
  for _, other in ipairs(self.ids) do
    local status <const> = other ~= id and self:status(other)
    if status and (not best or status.last_index > best.last_index) then best = status end
  end
  return best and best.id
end

-- Stops a node cleanly. A leader transfers its leadership before it stops, if another node is up.
function World:stop(id)
  local function leads()
    local status <const> = self:status(id)
    return status and status.role == "leader"
  end
  local next_leader <const> = leads() and successor(self, id)
  if next_leader and self:transfer(id, next_leader) then
    self:wait_until(function() return not leads() end, TRANSFER_TIMEOUT_MS)
  end
  self.inner:kill(self.numbers[id], "done")
end

function World:kill(id, how)
  if not how.lose_unsynced then
    self.inner:kill(self.numbers[id], how.last_work)
  else
    self.inner:crash(self.numbers[id], how.last_work or self.torn[id] and "cut_short" or "not_begun")
    self.torn[id] = nil
  end
end

function World:pause(id)
  self.inner:pause(self.numbers[id])
end

function World:resume(id)
  self.inner:resume(self.numbers[id])
end

function World:wipe(id)
  return self.inner:wipe(self.numbers[id])
end

--- Returns "up", "paused", "down" or "dead" (the node ended by itself). After "dead", also returns the reason.
function World:state(id)
  local state <const> = self.inner:state(self.numbers[id])
  if state == "failed" then return "dead", "its storage failed, or it refused its data directory" end
  return state
end

function World:leader()
  local number, term = self.inner:leader()
  return self.ids[number], term
end

function World:status(id)
  if self.inner:state(self.numbers[id]) ~= "up" then return nil end
  local status = self.inner:status(self.numbers[id])
  status.id, status.starts = id, self.starts[id]
  return status
end

--- Returns whether the node has caught up and knows a leader. In this state, a real node answers GET /readyz with 200.
function World:ready(id)
  if not self.inner:leader() then return false end -- avoids the slower check below while there is no leader
  local status <const> = self:status(id)
  return status ~= nil and not status.not_ready and status.leader_hint.leader_id ~= ""
end

function World:raft_log(id, from, to)
  return self.inner:raft_log(self.numbers[id], from, to)
end

--- Makes the election timeout of a node expire now. Returns false if the node is the leader, or is not up.
function World:campaign(id)
  return self.inner:campaign(self.numbers[id])
end

function World:transfer(id, to)
  return self.inner:transfer(self.numbers[id], self.numbers[to])
end

--- Returns the members of the cluster according to its newest committed configuration.
-- @treturn table id -> "voter", "learner", "reader" or "lost" (the disk of this member was lost)
function World:members()
  local roles = {}
  for number, id in ipairs(self.ids) do roles[id] = self.inner:membership(number) end
  return roles
end

-- ---- requests ----

local function by_key(keys, list)
  local values = {}
  for i, key in ipairs(keys) do values[key] = list[i] or nil end
  return values
end

-- Adds the conditions of a put or delete to `request`, with the field names that src/script/lua_command.h expects.
local function add_condition(request, op)
  request.if_exists = op.if_match == "*" or nil
  request.if_modified = op.if_none_match and 0 or op.if_match ~= "*" and op.if_match or nil
end

-- Sends one request to one node.
local function submit(self, id, op, timeout_ms)
  local request = {}
  for name, value in pairs(op) do request[name] = value end
  request.policy, request.read, request.node = op.read, nil, self.numbers[op.node]
  add_condition(request, op)
  local number <const> = self.inner:submit(self.numbers[id], request, timeout_ms // 1 | 0)
  self.tasks:wait { key = number }
  local response = self.inner:outcome(number, true)
  if response.failure then return nil, response.failure end
  if op.op == "mget" and response.ok then response.values = by_key(op.keys, response.values) end
  return response
end

-- Waits for changes to keys. Polls the node, because a simulated node responds at once even if nothing has changed.
local function await_changes(self, id, op, timeout_ms)
  local deadline <const> = self:now() + op.wait_ms
  local request <const> = { op = "watch", key = op.key, prefix = op.prefix, after = op.after }
  while true do
    local response <const>, why = submit(self, id, request, math.max(1, timeout_ms - op.wait_ms))
    if not response or not response.ok or #response.events > 0 or self:now() >= deadline then return response, why end
    request.after = response.index
    self:sleep(math.min(WATCH_POLL_MS, deadline - self:now()))
  end
end

--- Sends a request to a node, without retries. See `operate` in kvserver.world.requests for the arguments and results.
function World:operate(id, op, timeout_ms)
  return (op.op == "watch" and await_changes or submit)(self, id, op, timeout_ms)
end

-- ---- faults ----

local function between(self, from, to)
  return self.numbers[from], self.numbers[to]
end

function World:cut(from, to)
  self.inner:cut(between(self, from, to))
end

function World:reconnect(from, to)
  self.inner:reconnect(between(self, from, to))
end

function World:link(from, to, options)
  local net = {}
  for name, value in pairs(options or {}) do
    local time <const> = name == "delay" or name == "jitter"
    net[NET[name]] = time and value * US_PER_MS // 1 | 0 or value
  end
  self.inner:net(net, between(self, from, to))
end

function World:drop_next(from, to, kind)
  local a, b = between(self, from, to)
  self.inner:drop_next(a, b, kind)
end

function World:delay_next(from, to, ms, kind)
  local a, b = between(self, from, to)
  self.inner:delay_next(a, b, ms, kind)
end

function World:hold(from, to, kind)
  local a, b = between(self, from, to)
  self.inner:hold(a, b, kind)
end

function World:release(from, to)
  self.inner:release(between(self, from, to))
end

--- Sets the faults of a disk: full, slow_ms, fail_sync, torn_next. If a field is missing, its fault ends.
function World:disk(id, state)
  local n <const> = self.numbers[id]
  self.inner:set_free_space(n, state.full and 0 or nil)
  self.inner:slow_disk(n, state.slow_ms or 0)
  self.torn[id] = state.torn_next
  if state.fail_sync then self.inner:fail_disk(n, { call = "sync" }) end
end

--- Flips a bit in a file of a node that is down. Returns the name of the file, or nil if no file matches the pattern.
function World:flip(id, pattern)
  return self.inner:flip(self.numbers[id], pattern)
end

function World:clock(id, rate)
  self.inner:clock_rate(self.numbers[id], rate)
end

-- ---- the end ----

function World:trace()
  return self.inner:trace(TRACE_RECORDS)
end

--- Adds a record to the recording of the run.
-- @tparam string kind
-- @tparam table fields
function World:note(kind, fields)
  if self.is_recorded then self.inner:note(kind, json.encode(fields)) end
end

--- Returns the recording of the run. If the run is very long, the oldest records are missing.
-- @tparam[opt] integer after the number of bytes to skip at the start of the recording
-- @treturn string one record per line, in the format that src/ui/README.md describes
-- @treturn integer the size of the whole recording, in bytes
function World:recording(after)
  return self.inner:recording(after)
end

function World:digest()
  return self.inner:digest()
end

--- Returns the Raft guarantee that was violated, or nil. The simulation checks all guarantees after every event.
function World:violation()
  return self.inner:violation()
end

function World:close()
  self.tasks:close()
  self.inner:close()
end

World.__close = World.close

return M
