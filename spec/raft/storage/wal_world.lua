--- A write-ahead log together with a model of its content in plain tables. The model is copied whenever a batch is
-- closed, so that a spec knows which states are allowed after a crash.
--
--   local world <close> = wal_world.new { seed = 7 }
--   world:append { term = 1, commands = { "a", "b" } }
--   world:sync()
--   world:step()                 -- runs the write job; now the entries are durable
--   world:crash()                -- cuts the power, opens the log again, and checks that its state is allowed

local disk = require "native.disk"
local sim = require "kvserver.sim"
local wal = require "native.wal"

local M = {}
local World = {}
World.__index = World

local OPTIONS <const> = { segment_bytes = 4096, cache_bytes = 2000, seed = 1 }

--- Returns the model of an empty log. `entries[index]` is `{ term =, command = }`, for each index from `base` + 1 to
-- `last`. Entries up to `base` were removed, and `base_term` is the term of the last removed entry.
-- @return the model
function M.model()
  return {
    base = 0, base_term = 0, last = 0, entries = {},
    hard_state = { term = 0 }, snapshot = 0, snapshot_term = 0,
  }
end

function M.copy(model)
  local copy = {}
  for key, value in pairs(model) do copy[key] = value end
  copy.entries = {}
  for index = model.base + 1, model.last do copy.entries[index] = model.entries[index] end
  return copy
end

function M.last_term(model)
  if model.last == model.base then return model.base_term end
  return model.entries[model.last].term
end

local function same_entries(w, model)
  local first = w:first_index()
  if first <= model.base or first > model.snapshot + 1 then
    return false, ("the log starts at index %d, expected %d to %d"):format(first, model.base + 1, model.snapshot + 1)
  end
  if first > model.last then return true end
  local list, why = w:read(first, model.last)
  if not list then return false, why end
  local entries <const>, term_at <const> = model.entries, w.term_at
  for position = 1, #list do
    local index <const>, entry <const> = first + position - 1, list[position]
    local expected <const>, term <const> = entries[index], entry.term
    if entry.index ~= index or term ~= expected.term or entry.command ~= expected.command then
      return false, ("entry %d differs"):format(index)
    end
    if term_at(w, index) ~= term then return false, "term_at and read return different terms" end
  end
  return true
end

--- Compares a log with a model. The log can have more entries at its beginning, because removed entries can come
-- back after a restart.
-- @param w the open log
-- @param model the expected content of the log (see M.model)
-- @return true; or false and a message about the difference
function M.same(w, model)
  if w:last_index() ~= model.last then
    return false, ("the log ends at index %d, expected %d"):format(w:last_index(), model.last)
  end
  local state, expected = w:load(), model.hard_state
  if state.term ~= expected.term or state.voted_for ~= expected.voted_for then
    return false, "the hard state differs"
  end
  local index, term = w:snapshot()
  if index ~= model.snapshot or term ~= model.snapshot_term then return false, "the newest snapshot differs" end
  local base = w:first_index() - 1
  if base == model.base and base > 0 and w:term_at(base) ~= model.base_term then
    return false, "the term of the last removed entry differs"
  end
  return same_entries(w, model)
end

--- Creates an empty log on a simulated disk, and its model.
-- @param options table with the optional fields `seed`, `segment_bytes`, `cache_bytes` and `disk`
-- @return the world, which contains the log and the model
function M.new(options)
  options = options or {}
  local seed = options.seed or 1
  local self = setmetatable({
    disk = options.disk or disk.simulate { seed = seed },
    options = setmetatable({}, { __index = OPTIONS }),
    random = sim.prng(seed),
    now = M.model(),
    number = 0,
    acked = 0,
    states = {},
  }, World)
  for key in pairs(OPTIONS) do self.options[key] = options[key] or OPTIONS[key] end
  self.durable = M.copy(self.now)
  self:open()
  return self
end

--- Opens a log without a model.
-- @param on the disk that contains the log
-- @param options table with the optional fields `seed`, `segment_bytes` and `cache_bytes`; or nil
-- @return the log; or nil, a status and an error message
function M.open(on, options)
  return wal.open(on, options or OPTIONS)
end

World.__close = function(self)
  if self.w then self.w:close() end
  self.disk:close()
end

--- Opens the log again, and keeps the model.
-- @return true; or nil, a status and an error message
function World:open()
  local w, status, message = wal.open(self.disk, self.options)
  self.w = w
  if not w then return nil, status, message end
  w:make_space()
  return true
end

-- Saves a copy of the state that the current job makes durable. A job writes one batch. The batch is closed when a sync
-- is requested or when the previous job ends. A closed batch can wait for a spare segment before its job begins.
function World:note_job()
  self:collect()
  if self.w:job() then
    self.under_way = self.under_way or self.waiting or M.copy(self.now)
    self.waiting = nil
  elseif self.acked < self.number and not self.failed and not self.under_way then
    self.waiting = self.waiting or M.copy(self.now)
  end
end

-- Checks the result of a call to the log. Returns true, or nil if the storage failed. Raises an error for any other
-- result.
function World:must(result, status)
  if result then return true end
  if status ~= "io" then error(("unexpected status of the log: %s"):format(status), 3) end
  self.failed = true
  return nil
end

--- Appends entries of one term.
-- @param entries table with `term` and the list `commands`
-- @return true; nil if the log failed
function World:append(entries)
  local model, list = self.now, {}
  for position, command in ipairs(entries.commands) do
    list[position] = { index = model.last + position, term = entries.term, command = command }
  end
  if not self:must(self.w:append(list)) then return nil end
  for _, entry in ipairs(list) do
    model.entries[entry.index] = { term = entry.term, command = entry.command }
  end
  model.last = model.last + #list
  return true
end

function World:delete_from(index)
  if not self:must(self.w:delete_from(index)) then return nil end
  if index <= self.now.last then
    for gone = index, self.now.last do self.now.entries[gone] = nil end
    self.now.last = index - 1
  end
  return true
end

function World:save(state)
  if not self:must(self.w:save(state)) then return nil end
  self.now.hard_state = state
  return true
end

function World:record_snapshot(index)
  local term = self.now.entries[index].term
  if not self:must(self.w:record_snapshot(index, term)) then return nil end
  self.now.snapshot, self.now.snapshot_term = index, term
  return true
end

function World:truncate_prefix(index)
  return self:must(self.w:truncate_prefix(index))
end

function World:reset(index, term)
  if not self:must(self.w:reset(index, term)) then return nil end
  local model = self.now
  model.base, model.base_term, model.last, model.entries = index, term, index, {}
  model.snapshot, model.snapshot_term = index, term
  return true
end

--- Requests a sync.
-- @return true; nil if the log failed
function World:sync()
  self.number = self.number + 1
  if not self:must(self.w:sync(self.number)) then return nil end
  self:note_job()
  return true
end

-- Collects completed syncs. Their numbers must increase. A sync that completes after a failure is an error.
function World:collect()
  for number in function() return self.w:take_completed() end do
    if self.failed then error("a sync completed after the log had failed") end
    if number <= self.acked then error("expected the syncs to complete in order") end
    self.acked = number
  end
end

--- Runs the current write job, if there is one.
function World:step()
  if not self.w:job() then return end
  self.w:run_job()
  self.w:job_done()
  local acked <const> = self.acked
  self:collect()
  local is_refused <const> = self.acked == acked and self.w:disk_full() -- a later job writes the same batch
  if self.w:failure() then
    self.failed = true
  elseif not is_refused then
    self.durable, self.under_way = self.under_way, nil
    self.states[#self.states + 1] = self.durable
  end
  self:note_job()
end

--- Runs the current job that creates or reuses a segment, if there is one.
function World:step_spare()
  if not self.w:step_spare() then return end
  if self.w:failure() then self.failed = true end
  self:note_job()
end

--- Runs jobs until no job is left.
function World:settle()
  repeat
    self:step()
    self:step_spare()
  until self.failed or not (self.w:job() or self.w:spare_job())
end

--- Checks that a newly opened log has an allowed state, and sets the model to that state.
-- @return true; or nil and a message about the difference
function World:adopt()
  local ok, why = M.same(self.w, self.durable)
  if not ok and self.under_way then
    local newer
    newer, why = M.same(self.w, self.under_way)
    if newer then self.durable, ok = self.under_way, true end
  end
  if not ok then return nil, why end
  self.now = M.copy(self.durable)
  self.durable = M.copy(self.now)
  self.under_way, self.waiting, self.failed = nil, nil, nil
  self.acked = self.number
  return true
end

--- Simulates a kill of the process: closes the log, but keeps all writes, even unsynced ones.
function World:kill()
  if self.w then self.w:close() end
  self.w = nil
end

--- Runs the current jobs, or only one of them, on a disk that fails after a few calls.
function World:cut_short()
  self.disk:fail { after = self.random(6) - 1, status = "io" }
  local both = { { self.w:job(), self.w.run_job }, { self.w:spare_job(), self.w.run_spare_job } }
  for position = self.random(2), 2 do
    if both[position][1] then both[position][2](self.w) end
  end
end

--- Cuts the power in the middle of the current jobs, opens the log again, and checks its state.
-- @param seed the random seed that determines which unsynced writes survive
-- @return true; or nil and an error message
function World:crash(seed)
  if self.w and not self.failed then self:cut_short() end
  self:kill()
  self.disk:heal()
  self.disk:crash(seed or self.random(1000000))
  local ok, status, message = self:open()
  if not ok then return nil, ("%s: %s"):format(status, message) end
  return self:adopt()
end

-- ---- workloads ----

local function command(world)
  local random = world.random
  local kind = random(20)
  local len = kind == 1 and 0 or kind == 2 and random(3000) or random(200)
  return string.char(random(255)):rep(len)
end

local actions <const> = {
  { 8, function(world)
    local term = M.last_term(world.now) + (world.random(5) == 1 and 1 or 0)
    local commands = {}
    for position = 1, world.random(3) do commands[position] = command(world) end
    return world:append { term = term == 0 and 1 or term, commands = commands }
  end },
  { 2, function(world)
    local low = math.max(world.now.snapshot, world.w:first_index() - 1) + 1
    if low > world.now.last + 1 then return end
    return world:delete_from(low + world.random(world.now.last - low + 2) - 1)
  end },
  { 3, function(world)
    local state = { term = world.now.hard_state.term + world.random(3) - 1 }
    state.voted_for = world.random(2) == 1 and world.random(16) * 0x123456789ABCDEF or nil -- any number
    return world:save(state)
  end },
  { 8, function(world) return world:sync() end },
  { 10, function(world) return world:step() end },
  { 6, function(world) return world:step_spare() end },
  { 1, function(world)
    local low = math.max(world.now.snapshot + 1, world.w:first_index())
    if low > world.now.last then return end
    return world:record_snapshot(low + world.random(world.now.last - low + 1) - 1)
  end },
  { 1, function(world) return world:truncate_prefix(math.max(0, world.now.snapshot - world.random(10))) end },
  { 0.1, function(world)
    local term = M.last_term(world.now) + 1
    return world:reset(math.max(1, world.now.last + world.random(20) - 10, world.now.snapshot + 1), term)
  end },
}
local total = 0
for _, action in ipairs(actions) do total = total + action[1] end

--- Makes one random call: a write, a sync or a job.
function World:act()
  local at = self.random() * total
  for _, action in ipairs(actions) do
    at = at - action[1]
    if at < 0 then return action[2](self) end
  end
end

--- Runs a fixed workload that uses each operation of a log, over several segments. Stops if the log fails.
function World:workload()
  local function fill(letter) return { letter:rep(700), letter:rep(300), "" } end
  local function append(term, letter)
    return function() return self:append { term = term, commands = fill(letter) } end
  end
  local function sync() return self:sync() end
  local function settle() self:settle() end
  local steps <const> = {
    function() return self:save { term = 1, voted_for = 1 } end,
    append(1, "a"), sync, append(1, "b"), sync, settle,
    function() return self:delete_from(4) end,
    append(2, "c"), function() return self:save { term = 2, voted_for = 2 } end, sync, settle,
    append(2, "d"), sync, settle,
    function() return self:record_snapshot(8) end, append(2, "e"), sync, settle,
    function() return self:truncate_prefix(7) end, settle,
    function() return self:reset(40, 3) end, append(3, "f"), sync, settle,
    function() return self:truncate_prefix(40) end, settle,
    append(3, "g"), append(4, "h"), sync, settle, append(4, "i"), append(4, "j"), sync, settle,
    append(4, "k"), append(4, "l"), sync, settle,
    function() return self:record_snapshot(51) end, sync, settle,
    function() return self:truncate_prefix(51) end, settle,
  }
  for _, step in ipairs(steps) do
    step()
    if self.failed then return end
  end
end

return M
