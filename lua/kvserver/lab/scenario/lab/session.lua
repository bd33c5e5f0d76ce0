--- A scenario that runs under the control of a reader: event by event, forwards and backwards. The reader can inject
-- faults by hand.
--
--     local session <const> = assert(session.open { text = text, name = "failover.lua", seed = 7 })
--     session:step()                            -- runs the next event
--     session:act { act = "kill", node = "n1" } -- kills a node now
--     session:go(10)                            -- goes back to event 10
--     io.write(session:save())                  -- a scenario that replays the session
--
-- The simulator is deterministic. So the session goes back by replaying the scenario from the beginning up to an
-- earlier event, with the same actions after the same events. Later actions are kept, and are replayed when the run
-- reaches their events. If the reader performs a new action, the later actions are discarded.
--
-- The run is a coroutine, which the session resumes for each command. While the session waits for a command, the
-- simulation is paused between two events.
local actions = require "kvserver.scenario.lab.actions"
local execution = require "kvserver.scenario.run.execution"
local sandbox = require "kvserver.scenario.run.sandbox"
local scenario = require "kvserver.scenario"
local script_file = require "kvserver.base.script_file"
local uv = require "luv"

local M = {}

local RUN_FOR_REAL_NS <const> = 40e6 -- limit for one call of `run_for`; checked before each event
local JUMP_VIRTUAL_MS <const> = 60000 -- maximum virtual time for which `jump` searches for an event
local JUMP_REAL_NS <const> = 5e9 -- maximum real time for which `jump` searches for an event
local PREVIEW_MS <const> = 5000 -- maximum virtual time for which `preview` waits for a commit
local PREVIEW_COMMITTED_MS <const> = 4 -- `preview` continues for this time after the first commit

local Session = {}
Session.__index = Session

-- ---- one run of the scenario ----

-- Loads the scenario. The file is executed again for each run, because an earlier run may have changed its variables.
local function load_scenario(self)
  local text <const> = self.text:gsub("^#", "--#") -- comments out a shebang line such as `#!/bin/kvserver`
  local chunk <const>, why = load(text, "@" .. self.name, "t")
  if not chunk then return nil, why end
  local before <const> = scenario.list
  scenario.list = {}
  script_file.forget_modules()
  local ok <const>, failure = pcall(chunk)
  local declared <const> = scenario.list
  scenario.list = before
  if not ok then return nil, tostring(failure) end
  self.scenarios = {}
  for i, one in ipairs(declared) do self.scenarios[i] = one.name end
  for _, one in ipairs(declared) do
    if not self.only or one.name == self.only then return one end
  end
  return nil, self.name .. ": expected a scenario (kv.scenario)"
end

-- Replays the recorded actions. Does not return after the last one, because the reader can add further actions.
-- `kv.wait_by_hand` waits for this function, so it blocks until the run is closed.
local function replay_actions(self, cluster)
  local list <const> = table.move(self.actions, 1, #self.actions, 1, {})
  for i, action in ipairs(list) do
    cluster.world:wait_event(action.event)
    if self.actions[i] ~= action then break end -- the reader has replaced or undone this action
    actions.perform(action.text, cluster)
  end
  cluster.world.tasks:wait {}
end

local function update_position(self)
  local world <const> = self.cluster.world
  self.event, self.at = world:events(), world:now()
end

-- Executes the commands of the session until the run ends. Called when the run pauses before its first event.
local function obey(self, run, cluster)
  self.cluster, self.nodes = cluster, cluster.world.ids
  repeat
    update_position(self)
    local command <const> = sandbox.outside(coroutine.yield)
    command(cluster.world)
  until run.is_closing or cluster.world:is_over()
  update_position(self)
end

local function end_run(self)
  if not self.run then return end
  self.run.is_closing = true
  if coroutine.status(self.run.thread) ~= "dead" then self:command(function() end) end
  if self.result and self.result.cluster then self.result.cluster:destroy() end
  self.run, self.result, self.cluster = nil, nil, nil
end

-- Begins a new run, and stops before its first event.
local function begin_run(self)
  end_run(self)
  local declared <const>, why = load_scenario(self)
  if not declared then return nil, why end
  local run = {}
  self.run, self.declared, self.lines = run, declared, {}
  run.thread = coroutine.create(function()
    self.result = execution.run(declared.name, declared.options, declared.f, {
      world = "sim", seed = self.seed, stop_at = 1, record = true,
      on_stop = function(cluster) obey(self, run, cluster) end,
      by_hand = function(cluster) replay_actions(self, cluster) end,
      listener = function(line) self.lines[#self.lines + 1] = line end,
    })
  end)
  self:command()
  if not self.cluster then return nil, self.result.why end
  self.sent = 0
  return true
end

--- Calls a function in the coroutine of the run, between two events.
-- @tparam function f receives the simulated world as its argument
function Session:command(f)
  local ok <const>, why = coroutine.resume(self.run.thread, f)
  if not ok then error(why, 0) end
end

--- Opens a scenario, and stops before its first event.
-- @tparam table options
-- @tparam string options.text the text of the file. It can contain the actions of an earlier session
-- @tparam string options.name the name of the file
-- @tparam[opt] string options.only the name of the scenario, if the file declares several (default: the first one)
-- @tparam integer options.seed
-- @return the session, a `<close>` value; or nil and an error message
function M.open(options)
  local text <const>, list, only, seed = actions.read_scenario(options.text)
  if not text then return nil, ("%s: %s"):format(options.name, list) end
  if options.only and options.only ~= only then list = {} end -- the actions belong to another scenario of the file
  local self = setmetatable({
    text = text, actions = list, name = options.name, only = options.only or only,
    seed = options.seed or seed or 1,
  }, Session)
  local ok <const>, why = begin_run(self)
  if not ok then return nil, why end
  return self
end

function Session:close()
  end_run(self)
end

Session.__close = Session.close

-- ---- moving in time ----

--- Returns how many times the scenario has called kv.mark.
local function marks_of(self)
  local count = 0
  for _, line in ipairs(self.lines) do count = count + (line.is_mark and 1 or 0) end
  return count
end

--- Returns the reason why no further event can happen; nil if the run can continue.
function Session:end_reason()
  if self:is_over() then return "The scenario has ended." end
  if not self.declared.options.at_once then return nil end
  for _, node in ipairs(self.cluster:nodes()) do
    if node:state() == "up" then return nil end
  end
  return "Nothing can happen, because no node is running. Start one."
end

function Session:is_over()
  return coroutine.status(self.run.thread) == "dead"
end

-- Runs up to `event`, if it is given, and then until `is_done` holds. Also returns after the last recorded action if
-- this action leaves no node running. Otherwise the clock would run to the timeout of the scenario, and end it.
local function run_until(self, is_done, event)
  local why <const> = self:end_reason()
  if why then return nil, why end
  local last <const> = self.actions[#self.actions]
  self:command(function(world)
    if last and event and self.event < last.event and last.event < event then
      world:run_until(function() return true end, last.event)
      if self:end_reason() or world:events() >= event then return end
    end
    world:run_until(function(events) return is_done(events) or self:end_reason() ~= nil end, event)
  end)
  return true
end

--- Runs the next events.
-- @tparam[opt] integer count default: 1
-- @treturn ?boolean true; or nil and a message that says why no further event can happen
function Session:step(count)
  return run_until(self, function() return true end, self.event + (count or 1))
end

local function recorded(self)
  local _, size = self.cluster.world.inner:recording(math.maxinteger)
  return size
end

--- Returns the records added to the recording (src/manual/reference/recording.md) since the last call, one per line.
-- @tparam boolean all true: returns all records
-- @treturn string
-- @treturn ?integer an event number, or nil if the page keeps all its records. Before the page adds the new records, it
-- must remove its records of this event and of all later events
function Session:take_records(all)
  if all then self.sent, self.truncated = 0, 0 end
  local truncated <const> = self.truncated
  self.truncated = nil
  local text
  text, self.sent = self.cluster.world.inner:recording(self.sent)
  return text, truncated
end

-- Replays the scenario up to an event. The page keeps the records of the earlier events, so they are not sent again.
local function replay_until(self, event)
  local ok, why = begin_run(self)
  if ok and event > 1 then ok, why = self:step(event - 1) end
  if not ok then return nil, why end
  self.truncated, self.sent = event, recorded(self)
  if event == 0 then return true end
  return self:step()
end

--- Goes to the moment after an event.
-- @tparam integer event the number of the event; 0: the beginning
function Session:go(event)
  if event < self.event then return replay_until(self, event) end
  return event == self.event or self:step(event - self.event)
end

--- Runs events until `ms` of virtual time have passed. Returns earlier if the simulation needs too much real time,
-- or when the scenario calls kv.mark.
-- @tparam number ms
function Session:run_for(ms)
  local aim <const>, deadline <const>, world = self.at + ms, uv.hrtime() + RUN_FOR_REAL_NS, self.cluster.world
  local said <const> = marks_of(self)
  return run_until(self, function()
    return world:now() >= aim or marks_of(self) > said or uv.hrtime() > deadline
  end)
end

local function faults_of(stats)
  local sum = 0
  for _, count in pairs(stats.faults) do sum = sum + count end
  return sum
end

local COUNTS <const> = {
  election = function(stats) return stats.elections end,
  commit = function(stats) return stats.commits end,
  fault = faults_of,
}

--- Runs the simulation until an event of the given kind has happened. Returns earlier if the scenario calls kv.mark, or
-- if the search exceeds JUMP_VIRTUAL_MS or JUMP_REAL_NS.
-- @tparam string kind "election" (a node wins an election), "commit" (an entry is committed) or "fault"
function Session:jump(kind)
  local count <const>, world <const> = COUNTS[kind], self.cluster.world
  if not count then return nil, "jump: expected election, commit or fault" end
  local before <const>, found = count(world.inner:stats()), false
  local said <const> = marks_of(self)
  local last_ms <const>, deadline <const> = self.at + JUMP_VIRTUAL_MS, uv.hrtime() + JUMP_REAL_NS
  local ok <const>, why = run_until(self, function()
    found = count(world.inner:stats()) > before or marks_of(self) > said
    return found or world:now() > last_ms or uv.hrtime() > deadline
  end)
  if ok and not found and not self:is_over() then
    return nil, ("The simulation ran for a while, but there was no %s."):format(kind)
  end
  return ok, why
end

--- Goes to a moment of a new session at which there is something to see: the first leader has just committed its
-- first entries. This moment is before the first call of kv.mark, and before the end of the scenario. If a lesson
-- comments on the first election, the moment is just before that election is won.
function Session:preview()
  local world <const>, deadline <const> = self.cluster.world, uv.hrtime() + JUMP_REAL_NS
  local last_ms, undecided_event, last_event = PREVIEW_MS, 0, 0
  run_until(self, function(event)
    if marks_of(self) > 0 or world:now() > last_ms or uv.hrtime() > deadline then return true end
    local stats <const> = world.inner:stats()
    if stats.elections == 0 then undecided_event = event end
    if stats.commits > 0 then last_ms = math.min(last_ms, world:now() + PREVIEW_COMMITTED_MS) end
    last_event = event
    return false
  end)
  local is_about_election <const> = self.declared.options.at_once and marks_of(self) > 0
  local ok <const>, why = replay_until(self, is_about_election and undecided_event or last_event)
  self.sent, self.truncated = 0, 0 -- the page has none of the replayed records
  return ok, why
end

-- ---- actions ----

--- Executes an action of the reader now. If the reader has gone back, discards the actions recorded for later events.
-- @tparam table action see kvserver.scenario.lab.actions
-- @treturn ?boolean true; or nil and an error message
function Session:act(action)
  if self:is_over() then return nil, "The scenario has ended. Go back first." end
  local text <const>, why = actions.text(action, self.cluster)
  if not text then return nil, why end
  local ok, failure
  self:command(function(world)
    world:spawn(function() ok, failure = pcall(actions.perform, text, self.cluster) end)
    world:run_until(function() return true end)
  end)
  if not ok then return nil, actions.reason(failure) end
  self:forget(self.event)
  self.actions[#self.actions + 1] = { event = self.event, at = self.at, text = text }
  return true
end

--- Discards the actions that were recorded for events later than `event`.
function Session:forget(event)
  for i = #self.actions, 1, -1 do
    if self.actions[i].event > event then table.remove(self.actions, i) end
  end
end

--- Goes back to the moment of the last action, and discards this action.
function Session:undo()
  local action <const> = table.remove(self.actions)
  if not action then return nil, "There is no action to undo." end
  return replay_until(self, action.event)
end

--- Returns the text of a scenario that replays the run, with its actions, up to the current event.
-- @treturn string
function Session:save()
  return actions.write_scenario(self.text, self.actions, self)
end

return M
