--- Runs a scenario once, checks the declared conditions during the run, and returns a verdict. Only one run is active
-- at a time. Functions such as kv.sleep and kv.mark refer to this run.
local cluster = require "kvserver.scenario.cluster"
local history = require "kvserver.scenario.history"
local mistake = require "kvserver.mistake"
local sandbox = require "kvserver.scenario.sandbox"
local texts = require "kvserver.texts"

local M = {}

local WATCH_MS <const> = { sim = 10, inproc = 20, child = 50 }
-- Polling interval of the task `watch` if there are no conditions. The task then only prints new leaders.
local IDLE_WATCH_MS <const> = 200
local NODES <const> = 3
local TIMEOUT <const> = "120s"

local current

function M.current()
  return current
end

--- Adds a line to the output of the active run, if there is one. The arguments are those of string.format.
function M.log(text, ...)
  if current then current:log(text, ...) end
end

--- Changes the verdict of the active run from "pass" to "undecided", because a check could not reach a result.
-- @tparam string why
function M.undecided(why)
  M.log("undecided: %s", why)
  if current then current.doubt = current.doubt or why end
end

local Run = {}
Run.__index = Run

function Run:log(text, ...)
  local line = { at = self.cluster and self.cluster.world:now() or 0, text = texts.printable(text:format(...)) }
  self.lines[#self.lines + 1] = line
  if self.cluster then self.cluster.world:note("mark", { text = line.text }) end
  if self.listener then self.listener(line) end
  return line
end

local function broken(self)
  for _, property in ipairs(self.properties) do
    local ok, holds, why = pcall(property.f)
    if not ok then return ("%s: %s"):format(property.name, tostring(holds)) end
    if property.kind == "always" and not holds then return ("%s: %s"):format(property.name, why or "does not hold") end
    if property.kind == "never" and holds then return ("%s happened"):format(property.name) end
    if property.kind == "sometimes" and holds then self.happened[property.name] = true end
  end
end

local function watch(self)
  while true do
    self.cluster:log_leader()
    local why <const> = broken(self)
    if why then return self.cluster.world:fail { failed = why } end
    self.cluster.world:sleep(#self.properties > 0 and WATCH_MS[self.cluster.world.name] or IDLE_WATCH_MS)
  end
end

local function end_in_time(self)
  local world <const> = self.cluster.world
  while world:now() < self.deadline do world:sleep(self.deadline - world:now()) end
  world:fail { failed = "timeout: the scenario is still running after " .. texts.duration(world:now()) }
end

-- Implements kv.duration.
function Run:duration(default)
  if not self.for_time then return default end
  self.has_used_for = true
  self.deadline = self.deadline + math.max(0, texts.ms(self.for_time) - texts.ms(default))
  return self.for_time
end

-- Implements kv.always, kv.never and kv.sometimes. `kind` is the name of the function.
function Run:watch(kind, name, f)
  if kind == "sometimes" then self.happened[name] = self.happened[name] or false end
  self.properties[#self.properties + 1] = { kind = kind, name = name, f = f }
end

-- Ends the recording with the verdict. If the scenario has failed, also adds a record of the reason, unless the
-- simulator has already recorded a violation.
local function note_verdict(self, header, result, why)
  local world <const> = self.cluster.world
  if result.verdict == "fail" and not (world.violation and world:violation()) then
    local details <const> = type(why) == "table" and why or {}
    world:note("violation", {
      text = result.why, rule = details.rule, guarantee = details.guarantee, operations = details.operations,
    })
  end
  header.verdict, header.why, header.ms = result.verdict, result.why, world:now()
  world:note("run", header)
end

local function judge(self, ok, why, trace)
  local violation <const> = self.cluster and self.cluster.world.violation and self.cluster.world:violation()
  if violation then return "fail", violation end
  if ok then return self.doubt and "undecided" or "pass", self.doubt end
  if type(why) == "table" and why.skipped then return "skipped", why.skipped end
  if type(why) == "table" and why.failed then return "fail", why.failed end
  local text <const> = type(why) == "table" and tostring(why.message or why.why or why) or tostring(why)
  return "fail", trace and not mistake.text_of(text) and text .. "\n" .. trace or text
end

local function undo(self)
  for _, node in ipairs(self.cluster:nodes()) do
    if node:state() == "paused" then node:resume() end
    node.disk:restore()
  end
  self.cluster.net:heal()
end

local function play(self, f)
  for _, need in ipairs(self.options.needs or {}) do self.cluster:need(need) end
  if self.by_hand then self.hand = self.cluster.world:spawn(self.by_hand, self.cluster) end
  if not self.is_down then self.cluster:start { wait = not self.options.at_once } end
  self.cluster.world:spawn(watch, self)
  self.deadline = self.cluster.world:now() + texts.ms(self.options.timeout, TIMEOUT)
  self.cluster.world:spawn(end_in_time, self)
  f(self.cluster)
  local why <const> = broken(self)
  if why then error({ failed = why }, 0) end
  if not self.by_hand then undo(self) end -- ending the faults would change the last events of a saved session
end

local function abandon(self)
  if current ~= self then return end
  current = nil
  if self.cluster then self.cluster:destroy() end
end

--- Runs a scenario once.
-- @tparam string name
-- @tparam table options the options of kv.scenario
-- @tparam function f runs the scenario; its argument is the cluster
-- @tparam table how
-- @tparam string how.world the name of the world
-- @tparam integer how.seed
-- @tparam string how.directory the directory for the files of the nodes
-- @tparam boolean how.record whether the world keeps a recording of the run
-- @tparam string how.replay the command that replays the run
-- @tparam function how.listener called with each line of output: {at =, text =}
-- @tparam integer how.stop_at the number of the event before which the run stops
-- @tparam function how.on_stop called with the cluster when the run stops before the event `stop_at`
-- @tparam string how.for_time the value of --for
-- @tparam string how.slack the value of --slack
-- @tparam function how.by_hand runs concurrently with f from the beginning, with the same argument (kv.by_hand)
-- @treturn table the result:
--
--   name, world, seed, replay
--   verdict   "pass", "fail", "undecided" or "skipped"
--   why       the reason for the verdict
--   rule      the name of the violated guarantee, if the failed check gives one
--   lines     the output
--   history   the operations of all clients
--   happened  name of a kv.sometimes event -> whether it happened
--   ms        the duration, measured on the scenario's clock
--   counts    name -> count, for elected leaders and for each kind of fault
--   gap_ms    the longest time without a response to a client
--   events    the number of simulated events (only in sim)
--   cluster   the cluster, which the caller must destroy
function M.run(name, options, f, how)
  assert(not current, "a scenario cannot run inside another scenario")
  local self = setmetatable({
    name = name, options = options, lines = {}, properties = {}, happened = {}, listener = how.listener,
    for_time = how.for_time, by_hand = how.by_hand,
  }, Run)
  current = self
  local _ <close> = setmetatable({}, { __close = function() abandon(self) end })
  local result = {
    name = name, world = how.world, seed = how.seed, replay = how.replay, lines = self.lines, happened = self.happened,
  }
  local header <const> = { name = name, world = how.world, seed = how.seed, replay = how.replay }
  local trace
  local ok, why = pcall(function()
    local drawn <const> = options.sim and options.sim(how.seed)
    self.is_down = drawn and drawn.down -- true: the scenario starts the nodes itself
    self.cluster = cluster.new {
      record = how.record,
      nodes = drawn and drawn.nodes or options.nodes or NODES, founders = options.founders,
      first_program = options.first_program, world = how.world,
      seed = how.seed, config = options.config, sim = drawn, directory = how.directory,
      log = function(...) self:log(...) end,
    }
    self.cluster.slack_ms = texts.ms(how.slack, "0s")
    local world <const> = self.cluster.world
    header.nodes = world.ids
    world:note("run", header)
    if world.virtual then -- the sandbox makes Lua code deterministic, so that runs are reproducible
      sandbox.enter { seed = world.seed, now_ms = function() return world:now() end }
    end
    if how.stop_at then
      world:stop_at(how.stop_at, function()
        how.on_stop(self.cluster)
        world:fail { skipped = ("stopped before event %d"):format(how.stop_at) }
      end)
    end
    local done = table.pack(world:run(function() play(self, f) end))
    trace = done[3]
    if not done[1] then error(done[2], 0) end
  end)
  if ok and how.for_time and not self.has_used_for then
    self:log "--for has no effect, because this scenario does not call kv.duration"
  end
  sandbox.leave()
  result.verdict, result.why = judge(self, ok, why, trace)
  result.why = result.why and texts.printable(tostring(result.why))
  result.rule = type(why) == "table" and why.rule or nil
  result.cluster = self.cluster
  result.history = self.cluster and self.cluster.history or {}
  result.counts = self.cluster and self.cluster.counts or {}
  result.gap_ms = self.cluster and history.longest_gap(self.cluster.history) or nil
  result.ms = self.cluster and self.cluster.world:now() or 0
  result.events = self.cluster and self.cluster.world.events and self.cluster.world:events() or nil
  if self.cluster then note_verdict(self, header, result, why) end
  current = nil
  return result
end

return M
