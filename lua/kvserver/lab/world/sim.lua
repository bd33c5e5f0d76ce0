--- The world "sim": simulated nodes, which run the production code in virtual time (kvserver.sim). kvserver.world lists
-- the functions of all worlds.
local client = require "kvserver.client"
local host = require "kvserver.world.host"
local json = require "kvserver.json"
local mistake = require "kvserver.base.mistake"
local options = require "kvserver.node.options"
local requests = require "kvserver.world.requests"
local sim = require "kvserver.sim"
local socket = require "kvserver.world.socket"
local streams = require "kvserver.world.streams"
local values = require "kvserver.base.values"
local virtual = require "kvserver.world.virtual"
local wall_clock = require "kvserver.world.wall_clock"
local worlds = require "kvserver.world"

local M = {}

local World = setmetatable({}, { __index = worlds.World })
World.__index = World

local next <const> = next -- the sandbox has a slower one

local NODES_MAX <const> = 7
local POLL_MS <const>, WALL_CLOCK_POLL_MS <const> = 1, 5
local SLOW_BYTES_MAX <const> = 4096 -- the values of a scenario can be really large; see src/lab/sim/world.h
local TRACE_RECORDS <const> = 4096
local STOP_TIMEOUT_MS <const> = 2000 -- the time after which a real node exits, whatever it is doing
-- The options that a simulation cannot follow, because it places the nodes, has its own faults, and has no TLS. They
-- are reported and not refused, because a scenario may set them for its runs with real nodes.
local UNUSED <const> = {
  id = true, listen = true, advertise = true, peers = true, join = true, data = true, seed = true, tls_cert = true,
  tls_key = true, tls_ca = true, tls_client_ca = true, tls_required = true, prefer_http1 = true, enable_faults = true,
}

-- Returns the configuration of the simulated world. Adds the options that it does not use to the list `unused`.
local function world_config(spec, unused)
  local config <const> = {
    nodes = spec.nodes, founders = spec.founders, seed = spec.seed, connections = true, options = {},
    slow_bytes_max = SLOW_BYTES_MAX,
  }
  for _, key in ipairs(values.sorted_keys(spec.config or {})) do
    local value <const> = spec.config[key]
    if key == "segment_bytes" or key == "command_level" then
      config[key] = options.by_key[key].parse(value) or value
    elseif key == "fixed_leader" then
      config.fixed_leader = tonumber(value:match "^n(%d+)$")
      if not config.fixed_leader or config.fixed_leader < 1 or config.fixed_leader > spec.nodes then
        mistake.raise(("config.fixed_leader: expected one of n1 to n%d, got %s"):format(spec.nodes, value))
      end
    elseif options.of_node[key] and not UNUSED[key] then
      config.options[key] = value
    elseif not options.by_key[key] then
      mistake.raise(mistake.unknown("option", key, values.sorted_keys(options.by_key)))
    elseif value then
      unused[#unused + 1] = key
    end
  end
  return config
end

-- Returns the keys of the requests that have ended, and stores each response in the wait for it.
local function take_responses(self)
  if self.streams.list[1] then self.streams:poll() end
  local list <const> = self.inner:responses()
  for i = 1, #list do
    local ended <const> = list[i]
    list[i] = ended[1]
    local wait <const> = self.tasks.by_key[ended[1]]
    if wait then wait.response = ended end
  end
  return list
end

local function aim_at_next_stop(self)
  self.inner:stop_at(self.stops[1] and self.stops[1].event)
end

local ADVANCE <const> = { __close = function(call) call.world.is_advancing = call.was_advancing end }

-- Calls a function of the simulation itself, whose waits the host must not take over.
local function as_simulation(self, f, ...)
  local _ <close> = setmetatable({ world = self, was_advancing = self.is_advancing }, ADVANCE)
  self.is_advancing = true
  return f(...)
end

local function on_stop(self)
  local stop <const> = table.remove(self.stops, 1)
  aim_at_next_stop(self)
  as_simulation(self, stop.f)
end

local function follow(self, follows)
  if follows then self.log_once "the simulation follows the wall clock while programs, timers or sleeps need it" end
  self.pace:follow(follows)
end

local function advance_hosted(self, ms)
  follow(self, self.follows_wall_clock or self.hosting:needs_loop())
  return self.pace:advance(ms)
end

local function advance(self, ms)
  if not self.hosting.replaces.await then return self.pace:advance(ms) end
  return as_simulation(self, advance_hosted, self, ms)
end

--- Opens a world. When this function returns, the nodes that create the cluster are running.
-- @tparam table spec the argument of kvserver.world.open
-- @return the world
function M.open(spec)
  if spec.nodes > NODES_MAX then
    mistake.raise(("nodes: expected at most %d in the world sim, got %d"):format(NODES_MAX, spec.nodes))
  end
  if spec.sim and next(spec.config or {}) then
    mistake.raise "config: the option sim replaces this option; put the options of the nodes into its field `options`"
  end
  local unused <const> = {}
  local config = spec.sim or world_config(spec, unused)
  if not config.seed then -- the caller may use its table again, with another seed
    local seeded <const> = { seed = spec.seed }
    for name, value in pairs(config) do seeded[name] = value end
    config = seeded
  end
  local self = setmetatable({
    name = "sim", virtual = true, seed = spec.seed, ids = {}, numbers = {}, torn = {}, failing = {}, starts = {},
    skipped_ms = 0,
    stops = {}, config = config, inner = sim.world(config), is_recorded = spec.record,
    poll_ms = POLL_MS, sockets_open = {}, unused_options = unused,
  }, World)
  self.streams, self.pace = streams.new(self.inner), wall_clock.new(self.inner)
  for i = 1, spec.nodes do
    self.ids[i] = "n" .. i
    self.numbers["n" .. i] = i
    self.starts["n" .. i] = config.down and 0 or 1
  end
  for i = (spec.founders or spec.nodes) + 1, spec.nodes do
    self.inner:kill(i)
    self.starts["n" .. i] = 0
  end
  self.addresses = setmetatable({}, { __index = function(_, id) return self.inner:address(self.numbers[id]) end })
  self.requests = requests.new(self.addresses, function(id) return self.inner:console_secret(self.numbers[id]) end,
    function(address, given) return self:connect(address, given) end)
  if spec.record then self.inner:record() end
  self.now = self.inner:clock()
  self.tasks = virtual.new {
    now = self.now,
    advance = function(ms) return advance(self, ms) end,
    ended = function() return take_responses(self) end,
    on_stop = function() on_stop(self) end,
  }
  self.hosting = host.new(self)
  return self
end

-- ---- time ----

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
  if state == "dead" then self.inner:kill(self.numbers[id]) end
  self.starts[id] = self.starts[id] + 1
  local ok, why = self.inner:restart(self.numbers[id])
  return ok, why and why:match "^refused: (.*)"
end

-- Stops a node cleanly, as SIGTERM does.
function World:stop(id)
  if self.inner:stop(self.numbers[id]) then
    self:wait_until(function() return self:state(id) == "down" end, STOP_TIMEOUT_MS)
  end
  self.inner:kill(self.numbers[id], "done")
end

--- Returns "up", "paused", "down" or "dead" (the node ended by itself). After "dead", also returns the reason.
function World:state(id)
  local state <const> = self.inner:state(self.numbers[id])
  if state == "failed" then return "dead", "its storage failed, or it refused its data directory" end
  return state
end

--- Returns whether the state of any node is "dead".
-- @treturn boolean
function World:has_dead_node()
  return self.inner:has_failed_node()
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

--- Returns `status` with all other fields of GET /status. Waits poll `status`, which costs much less.
function World:full_status(id)
  local own <const> = self:status(id)
  if not own then return nil end
  local status <const> = json.decode(self.inner:status_json(self.numbers[id]))
  for name, value in next, own do status[name] = value end
  return status
end

--- Returns the part of each node's status that kvserver.observer reads, at a small part of the cost.
-- @treturn table id -> role, term, first_index, last_index, last_term, starts; only for the nodes that are up
function World:positions()
  local all <const>, ids <const> = {}, self.ids
  for number = 1, #ids do
    local role <const>, term, first_index, last_index, last_term = self.inner:position(number)
    all[ids[number]] = role and {
      role = role, term = term, first_index = first_index, last_index = last_index, last_term = last_term,
      starts = self.starts[ids[number]],
    }
  end
  return all
end

--- Returns whether the node has caught up and knows a leader. In this state, a real node answers GET /readyz with 200.
function World:ready(id)
  if not self.inner:leader() then return false end -- avoids the slower check below while there is no leader
  local status <const> = self:status(id)
  return status ~= nil and not status.not_ready and status.leader_hint.leader_id ~= ""
end

--- Returns how many messages of a type (nil: of any type) are still to be dropped, whether one is to be delayed,
-- whether any messages are being held back, and a number that grows with each message.
function World:pending(from, to, kind)
  return self.inner:pending(self.numbers[from], self.numbers[to], kind)
end

--- Returns how many snapshots all nodes together have installed.
function World:snapshots_installed()
  return self.inner:stats().snapshots.installed
end

function World:raft_log(id, from, to)
  return self.inner:raft_log(self.numbers[id], from, to)
end

--- Returns the members of the cluster according to its newest committed configuration.
-- @treturn table id -> "voter", "learner", "reader" or "lost" (the disk of this member was lost)
function World:members()
  local roles <const>, ids <const>, inner <const> = {}, self.ids, self.inner
  for number = 1, #ids do roles[ids[number]] = inner:membership(number) end
  return roles
end

-- ---- requests ----

--- Sends an HTTP request (see kvserver.httpclient) to the node with this number, and waits for the response.
function World:request(number, request)
  local key <const> = self.inner:send(request, number)
  local wait <const> = { key = key, task = nil, is_over = false, value = nil, response = nil }
  self.tasks:wait(wait)
  local ended <const> = wait.response
  if ended[2] then return ended[2] end
  return nil, ended[3], ended[4]
end

--- Returns a kvserver.client that uses the network and the time of the simulation. Takes the arguments of
-- kvserver.client.connect.
function World:connect(addresses, given)
  local all <const> = { clock = self, token = false, insecure = true }
  for name, value in pairs(given or {}) do all[name] = value end
  function all.open(target)
    local number <const> = tonumber(target.host:match "%d+$")
    return { request = function(_, request) return self:request(number, request) end, close = function() end }
  end
  return client.connect(addresses, all)
end

function World:log(id)
  return self.inner:log(self.numbers[id])
end

-- ---- real programs ----

--- Opens a TCP connection to a node. It has the methods `write` and `reset`.
-- @tparam string id
-- @tparam function on_data called with the bytes that arrive, and with nil at their end; must not wait
-- @return the connection
function World:dial(id, on_data)
  return self.streams:connect(self.numbers[id], on_data)
end

--- Calls a function inside the world, on behalf of a libuv callback. Functions run in the order of the calls.
-- @tparam function f must not wait
function World:post(f)
  self.pace:post(f)
end

--- Returns an object on which one task can wait for news: `wait` returns after the next `notify`, or earlier.
-- It can take the longest time to wait, in milliseconds.
-- @treturn table
function World:signal()
  local wait
  return {
    notify = function() return wait and self.tasks:settle(wait) end,
    wait = function(_, ms)
      wait = { at = ms and self:now() + ms }
      self.tasks:wait(wait)
    end,
  }
end

--- Sets whether the clock follows the wall clock. Otherwise it runs as fast as it can, and no libuv callback runs.
-- @tparam boolean follows
function World:follow_wall_clock(follows)
  follow(self, follows)
  self.follows_wall_clock = follows
  self.poll_ms = follows and WALL_CLOCK_POLL_MS or POLL_MS
end

-- ---- the end ----

function World:trace()
  return self.inner:trace(TRACE_RECORDS)
end

--- Lets time pass at once, and adds it to the field `skipped_ms`. It ages the leases, but fires no timer of a node.
-- @tparam integer ms less than 2^31
function World:skip_time(ms)
  self.pace:skip(ms)
  self.skipped_ms = self.skipped_ms + ms
end

--- Returns the time by which leases age. Returns nothing until a leader knows the outcome of each World:skip_time.
-- @treturn ?integer milliseconds
-- @treturn ?boolean whether any lease exists
function World:lease_time()
  return self.inner:lease_time()
end

--- Adds a record to the recording of the run.
-- @tparam string kind
-- @tparam table fields
function World:note(kind, fields)
  if self.is_recorded then self.inner:note(kind, json.encode(fields)) end
end

--- Returns the recording of the run. If the run is very long, the oldest records are missing.
-- @tparam[opt] integer after the number of bytes to skip at the start of the recording
-- @treturn string one record per line, in the format that src/manual/reference/recording.md describes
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
  self.hosting:close()
  socket.reset_all(self)
  self.inner:close()
end

World.__close = World.close

worlds.add_faults(World, "sim")

return M
