--- Searches for a small plan (kvserver.scenario.verbs.plan) with which a scenario still fails the same check.
--
--     local search = searches.new { plan = {}, outcome = outcome, run = run, check_of = check_of, jobs = 2 }
--     search:run()
--     print(#search.best.faults)
--
-- The search removes faults by delta debugging (Zeller and Hildebrandt, 2002): first large chunks of the list, then
-- single faults. One message more or less shifts all later delays of a simulation, so a candidate can pass by chance
-- although it has all faults that matter. Therefore each candidate also runs in variants: a moment later, and with
-- other seeds for its faults. Then the search moves the faults to earlier times, and reduces the duration, the nodes
-- and the clients.
--
-- Of several candidates, the first in their order wins, not the fastest. So the result does not depend on `jobs`.
local children = require "kvserver.scenario.run.children"
local sim = require "kvserver.sim"

local M = {}

local VARIANTS_MAX <const> = 12
local STEP_MS <const> = 1200000     -- the virtual time that the runs of one step may take if it has variants
local START_MS <const> = 6000       -- the start of a process costs as much as this virtual time
local DELAY_MS_MAX <const> = 200    -- by which a variant is later
local SEED_MAX <const> = 9999
local MARGIN_MS <const>, MARGIN_SHARE <const> = 2000, 0.25 -- how much later than expected a candidate may fail
local TAIL_MAX <const> = 8
local TAIL_MS <const> = 12000       -- a failure that comes later after the last fault is found by a check at the end
local END_MS <const> = 1000         -- how long a scenario may continue after a check at its end
local LEAD_MS <const> = { 100, 1000, 2000, 4000 } -- times from the start of the nemesis to the first fault
local GAP_MS <const> = 1000         -- a longer time between two faults is worth shortening
local NODES_MIN <const> = 3         -- a smaller cluster tolerates no fault, so it fails for other reasons

local Search = {}
Search.__index = Search

-- Returns a copy of a table, with the fields of `changes`.
local function changed(fields, changes)
  local new <const> = {}
  for name, value in pairs(fields) do new[name] = value end
  for name, value in pairs(changes) do new[name] = value end
  return new
end

local function accept(self, plan, outcome)
  self.best, self.outcome = changed(plan, { faults = outcome.faults }), outcome -- drops the faults after the failure
end

--- Creates a search. Its field `best` is the smallest plan so far, `outcome` is the outcome of this plan, and `runs`
-- counts the finished runs.
-- @tparam table spec
-- @tparam table spec.plan the plan of the run that has failed
-- @tparam table spec.outcome the outcome of this run (see kvserver.scenario.run.shrink.candidate)
-- @tparam function spec.run (plan, limit_ms) -> outcome; several tasks call it at the same time
-- @tparam function spec.check_of outcome -> the failed check, or nil
-- @tparam integer spec.jobs the number of these tasks
-- @tparam ?integer spec.runs_max the search sets its field `is_exhausted`, and ends, instead of trying more plans
-- @return the search
function M.new(spec)
  local self <const> = setmetatable({
    run_plan = spec.run, check_of = spec.check_of, check = spec.check_of(spec.outcome), jobs = spec.jobs, runs = 0,
    random = sim.prng(1), passes = {}, runs_left = spec.runs_max or math.maxinteger,
  }, Search)
  accept(self, spec.plan, spec.outcome)
  return self
end

-- ---- trying candidates ----

-- A candidate has a `plan`, and optionally `saved_ms`: by how much earlier than the best plan it should fail.

local function run(self, plan, limit_ms)
  local outcome <const> = self.run_plan(plan, limit_ms)
  self.runs = self.runs + 1
  return outcome
end

-- Returns the time at which a candidate is given up. The time of a crash is unknown.
local function limit_of(self, candidate)
  if self.outcome.has_crashed then return nil end
  return (self.outcome.ms - (candidate.saved_ms or 0)) * (1 + MARGIN_SHARE) + MARGIN_MS
end

-- Returns how many of some runs the limit still allows.
local function allowed(self, count)
  if count > self.runs_left then self.is_exhausted = true end
  return math.min(count, self.runs_left)
end

-- Accepts the first candidate that fails the same check, and whose outcome satisfies `is_better`. Returns the
-- candidate, or nil.
local function accept_first(self, list, is_better)
  local count <const>, next_index, found, found_outcome = math.min(#list, self.runs_left), 1, nil, nil
  local function work()
    while next_index <= count and not found do
      local index <const> = next_index
      next_index = index + 1
      local outcome <const> = run(self, list[index].plan, limit_of(self, list[index]))
      local counts <const> = self.check_of(outcome) == self.check and (not is_better or is_better(outcome))
      if counts and index < (found or math.huge) then found, found_outcome = index, outcome end
    end
  end
  children.in_parallel(math.min(self.jobs, count), work)
  self.runs_left = self.runs_left - allowed(self, found or #list) -- runs after `found` depend on `jobs`
  if found then accept(self, list[found].plan, found_outcome) end
  return list[found]
end

local function moved(faults, by_ms, first)
  local list <const> = {}
  for i, fault in ipairs(faults) do
    list[i] = i < (first or 1) and fault or changed(fault, { at = fault.at + by_ms })
  end
  return list
end

local function variant(self, candidate, number)
  local faults <const> = moved(candidate.plan.faults, self.random(DELAY_MS_MAX))
  for _, fault in ipairs(number % 2 == 1 and faults or {}) do fault.seed = self.random(SEED_MAX) end
  return changed(candidate, { plan = changed(candidate.plan, { faults = faults }) })
end

-- Like accept_first, but also tries variants of the candidates: many if the runs are few and short.
local function try(self, candidates, is_better)
  local list <const> = table.move(candidates, 1, #candidates, 1, {})
  local cost_ms = 1
  for _, candidate in ipairs(candidates) do
    cost_ms = cost_ms + START_MS + (limit_of(self, candidate) or self.outcome.ms)
  end
  for number = 2, math.min(VARIANTS_MAX, STEP_MS // cost_ms) do
    for _, candidate in ipairs(candidates) do list[#list + 1] = variant(self, candidate, number) end
  end
  return accept_first(self, list, is_better)
end

local function with_faults(self, faults, saved_ms)
  return { plan = changed(self.best, { faults = faults }), saved_ms = saved_ms }
end

-- Returns a candidate whose first fault begins `lead_ms` after the start of its nemesis; nil unless this is earlier.
local function early(self, faults, lead_ms)
  if #faults == 0 then return nil end
  local saved_ms <const> = faults[1].at - math.ceil(self.outcome.starts[faults[1].nemesis]) - lead_ms
  return saved_ms > DELAY_MS_MAX and with_faults(self, moved(faults, -saved_ms), saved_ms) or nil
end

-- Returns whether the failed check seems to be at the end of the scenario. Earlier faults cannot make it fail earlier.
local function is_final_check(self)
  local outcome <const>, last <const> = self.outcome, self.best.faults[#self.best.faults]
  if outcome.condition or not last then return false end
  if outcome.ms + END_MS >= self.faultless_ms then return true end
  return math.ceil(outcome.ms - outcome.starts[last.nemesis]) >= (outcome.duration_ms or math.huge)
end

-- ---- fewer faults ----

local function without(faults, first, last)
  local list <const> = table.move(faults, 1, first - 1, 1, {})
  return table.move(faults, last + 1, #faults, first, list)
end

local function remove_impossible(self)
  local faults <const> = {}
  for _, fault in ipairs(self.best.faults) do faults[#faults + 1] = fault.effect and fault or nil end
  if #faults > 0 and #faults < #self.best.faults then accept_first(self, { with_faults(self, faults) }) end
end

-- Many failures need only the last few faults. At the start of a run, these faults are cheap to try.
local function keep_last(self)
  local faults <const>, count = self.best.faults, 1
  if #faults == 0 or self.outcome.ms - faults[#faults].at > TAIL_MS or is_final_check(self) then return end
  while count <= TAIL_MAX and count < #faults do
    local list <const> = {}
    for _, lead_ms in ipairs(LEAD_MS) do
      list[#list + 1] = early(self, without(faults, 1, #faults - count), lead_ms)
    end
    if try(self, list) then return end
    count = count * 2
  end
end

local function remove_chunks(self)
  local size, place = #self.best.faults // 2, 1
  while size > 0 do
    local faults <const>, list <const>, ms <const> = self.best.faults, {}, self.outcome.ms
    local chunks <const> = (#faults + size - 1) // size
    for i = 1, chunks do -- begins where the last chunk was removed, because the chunks before it have just been tried
      local first <const> = ((place - 1) // size + i - 1) % chunks * size + 1
      list[i] = with_faults(self, without(faults, first, first + size - 1))
      list[i].first = first
    end
    local found <const> = try(self, list)
    place = found and found.first or 1
    if self.outcome.ms < ms - TAIL_MS then keep_last(self) end -- the failure has other last faults
    size = found and math.min(size, #self.best.faults // 2) or size // 2
  end
end

-- ---- a shorter and smaller run ----

-- Moves all faults to the start, or closes a gap between two faults. Returns whether the failure comes earlier.
local function move_earlier(self)
  local faults <const>, list <const>, ms <const> = self.best.faults, {}, self.outcome.ms
  for _, lead_ms in ipairs(LEAD_MS) do list[#list + 1] = early(self, faults, lead_ms) end
  for i = 2, #faults do
    local saved_ms <const> = faults[i].at - faults[i - 1].at - (faults[i - 1].lasts or 0) - GAP_MS
    if saved_ms > GAP_MS then list[#list + 1] = with_faults(self, moved(faults, -saved_ms, i), saved_ms) end
  end
  local choose <const> = is_final_check(self) and accept_first or try -- success is too unlikely for variants
  return choose(self, list, function(outcome) return outcome.ms < ms - DELAY_MS_MAX end) ~= nil
end

local function passes_without_faults(self, plan)
  local size <const> = ("%s %s %s"):format(plan.nodes, plan.clients, plan.duration)
  if self.passes[size] == nil and allowed(self, 1) == 1 then
    self.passes[size], self.runs_left = run(self, changed(plan, { faults = {} })).verdict == "pass", self.runs_left - 1
  end
  return self.passes[size]
end

-- Tries smaller values for a field of the plan, in their order. `measure` is the field of the outcome that must shrink.
--
-- A scenario can fail because it is too small, for example if it expects a number of operations, or uses the fifth
-- node. So a value counts only if the scenario passes with this value and without faults.
local function reduce(self, field, values, measure)
  for _, value in ipairs(values) do
    local plan <const> = changed(self.best, { [field] = value })
    if passes_without_faults(self, plan) then
      local list <const> = { { plan = plan } }
      local at_start <const> = field == "duration" and early(self, plan.faults, LEAD_MS[1])
      if at_start then list[2] = { plan = changed(plan, { faults = at_start.plan.faults }) } end
      local before <const> = self.outcome[measure]
      if try(self, list, function(outcome) return (outcome[measure] or before) < before end) then return true end
    end
  end
  return false
end

local function reduce_duration(self)
  local list <const>, seconds = {}, 1
  while seconds * 1500 <= (self.outcome.duration_ms or 0) do list[#list + 1], seconds = seconds .. "s", seconds * 2 end
  return reduce(self, "duration", list, "duration_ms")
end

local function reduce_nodes(self)
  local list <const> = {}
  for count = NODES_MIN, self.outcome.nodes - 1, 2 do list[#list + 1] = count end
  return reduce(self, "nodes", list, "nodes")
end

local function reduce_clients(self)
  local list <const>, count = {}, self.outcome.clients_min
  while count < self.outcome.clients do list[#list + 1], count = count, count * 2 end
  return reduce(self, "clients", list, "clients")
end

--- Runs the search. Cancelling the calling task ends it, and leaves `best` and `outcome` valid.
function Search:run()
  if #self.best.faults == 0 then return end
  local faultless <const> = with_faults(self, {})
  local outcome <const> = run(self, faultless.plan, limit_of(self, faultless))
  if self.check_of(outcome) == self.check then return accept(self, faultless.plan, outcome) end
  self.faultless_ms = outcome.ms
  remove_impossible(self)
  keep_last(self)
  reduce_clients(self) -- these two steps come early, because they make all further runs cheaper
  reduce_duration(self)
  remove_chunks(self)
  local has_changed = false
  for _, step in ipairs { move_earlier, reduce_duration, reduce_nodes, reduce_clients } do
    while step(self) do has_changed = true end
  end
  if has_changed then remove_chunks(self) end
end

return M
