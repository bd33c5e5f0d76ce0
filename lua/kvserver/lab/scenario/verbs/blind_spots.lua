--- Notes what a run has not tested, mostly in its workers, so that a PASS does not claim too much.
--
--     local spots = blind_spots.new()
--     spots:note_late_write "mailer"
--     for _, line in ipairs(blind_spots.lines(spots:found())) do print(line) end
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"

local M = {}

local Spots = {}
Spots.__index = Spots

local next <const> = next -- the sandbox's version would number the user's objects

local LATE_WRITE <const> = "tasks of %s wrote after it had returned, when the nemesis no longer hits it; "
  .. "join them in the worker"
local REFUSAL <const> = "%s, and nobody has read that result; a result is always true in Lua, so read its `ok`"
local SPARED <const> = "the nemesis could not kill %s while the error of a task awaited its join; join the task sooner"
local SHORT_STALL <const> = "a worker was not stalled for %s, beyond its lease or timeouts, because %s would have "
  .. "expired; give this key a much longer TTL in the test"
local SHORT_PAUSE <const> = "the long pauses of %s were cut short, because w:join waited for it and nobody else wrote; "
  .. "if another worker takes over after a timeout, wait with kv.eventually instead"
local MODULE <const> = "the variables of the module %s survived a kill of %s; set package.loaded[%q] = nil before "
  .. "the worker requires it"

--- Creates the empty notes of a cluster.
-- @treturn table
function M.new()
  return setmetatable({ late_writers = {}, spared = {}, modules = {} }, Spots)
end

--- Notes that a task writes under a nemesis, after the function of its worker has returned.
-- @tparam string name the name of the worker
function Spots:note_late_write(name)
  self.late_writers[name] = true
end

--- Notes that a nemesis has spared a worker, because it may still handle the error of a task.
-- @tparam string name the name of the worker
function Spots:note_spared(name)
  self.spared[name] = true
end

--- Notes that a stall was left out, because a key that is no worker's lease would have expired.
-- @tparam integer ms the length of the stall
-- @tparam string key
function Spots:note_short_stall(ms, key)
  self.short_stall = self.short_stall or { ms = ms, key = key }
end

--- Notes that a long pause was shortened, although there are other workers.
-- @tparam string name the name of the worker
function Spots:note_short_pause(name)
  self.short_pause = name
end

--- Notes that a worker loads a module from a file.
-- @tparam table worker
-- @tparam string name
-- @tparam string path
function Spots:note_module(worker, name, path)
  if path:find "/share/lua/5%.%d/" then return end -- an installed library
  local known <const> = self.modules[name]
  if known and known.has_survived then
    known.is_reloaded = true
  else
    self.modules[name] = { worker = worker }
  end
end

--- Notes that a worker starts again after a kill.
-- @tparam table worker
function Spots:note_restart(worker)
  for name, module in next, self.modules do
    if module.worker.f == worker.f and package.loaded[name] then module.has_survived = true end
  end
end

-- Returns whether a value is or refers to anything but functions and tables of functions. Skips the values in `seen`.
local function has_data(value, seen)
  if type(value) ~= "table" and type(value) ~= "function" then return true end
  if seen[value] then return false end
  seen[value] = true
  if type(value) == "table" then
    for key, field in next, value do
      if type(key) ~= "string" or has_data(field, seen) then return true end
    end
    return next(value) == nil
  end
  for i = 1, debug.getinfo(value, "u").nups do
    if has_data((select(2, debug.getupvalue(value, i))), seen) then return true end
  end
  return false
end

local function has_variables(module)
  local others <const> = {}
  for _, other in next, package.loaded do others[other] = other ~= module end
  return has_data(module, others)
end

--- Returns the blind spots.
-- @tparam[opt] string refusal the result of `unread_refusal` in kvserver.scenario.verbs.results
-- @treturn {[string]=string,...} the sentences, by an id that is the same for each seed
function Spots:found(refusal)
  local found <const> = {}
  local function add(id, text, ...) found[texts.terminal(id)] = texts.terminal(text:format(...)) end
  for name in next, self.late_writers do add("tasks " .. name, LATE_WRITE, name) end
  for name in next, self.spared do add("error " .. name, SPARED, name) end
  if self.short_stall then add("stall", SHORT_STALL, texts.duration(self.short_stall.ms), self.short_stall.key) end
  if self.short_pause then add("pause", SHORT_PAUSE, self.short_pause) end
  if refusal then add("refusal", REFUSAL, refusal) end
  for name, module in next, self.modules do
    local kept <const> = module.has_survived and not module.is_reloaded and package.loaded[name]
    if kept and has_variables(kept) then add("module " .. name, MODULE, name, module.worker.name, name) end
  end
  return found
end

--- Adds the blind spots of one seed to those of others. The result does not depend on the order of the seeds.
-- @tparam table all
-- @tparam ?table found a result of Spots:found
function M.merge(all, found)
  for id, text in next, found or {} do
    local known <const> = all[id] or text
    all[id] = text < known and text or known
  end
end

--- Returns the lines that follow a PASS.
-- @tparam ?table found a result of Spots:found
-- @treturn {string,...}
function M.lines(found)
  local lines <const> = {}
  for i, id in ipairs(values.sorted_keys(found or {})) do lines[i] = "not tested: " .. found[id] end
  return lines
end

return M
