--- Compares one run of a command with its job in spec.support.transfer_model. It sees the state after each log entry,
-- so it also finds a fault that a later write hides.
--
--     local judge <const> = transfer_judge.new(state, job)
--     judge:command_wrote(event)
--     judge:other_wrote(next_event)
--     judge:ended(failure)
local model = require "spec.support.transfer_model"

local M = {}

local MISSING <const> = {}

local Judge = {}
Judge.__index = Judge

local function expect(is_true, key, problem)
  if not is_true then error(("%q: %s"):format(key, problem), 0) end
end

local function keys_of(step)
  local keys <const> = {}
  for _, role in ipairs { "puts", "deletes", "reads" } do keys[#keys + 1] = step[role] end
  return keys
end

local function is_pure_deletion(step)
  return step.deletes and not step.is_move
end

-- Follows the moves among the entries of an undo. Maps each key that has a moved value to the key that had this value
-- before these entries.
local function origins_of(undone)
  local origins <const>, is_written <const> = {}, {}
  for _, event in ipairs(undone) do
    local moved <const> = {}
    for target, source in pairs(event.moves or {}) do
      moved[target] = origins[source] or not is_written[source] and source or nil
    end
    for _, key in ipairs(event.keys) do origins[key], is_written[key] = moved[key], true end
  end
  return origins
end

--- Begins to judge a run.
-- @tparam table state the state that the command reads
-- @tparam table job its job
-- @return the judge. Its field `entries` counts the log entries of the command
function M.new(state, job)
  local self <const> = setmetatable({
    start = state, state = state, job = job, steps = job.steps or {}, step_of = {}, done = {}, touched = {},
    old_leases = {}, origins = origins_of(job.undone or {}), entries = 0,
  }, Judge)
  for _, step in ipairs(self.steps) do
    if step.puts then self.step_of[step.puts] = step end
    if step.deletes then self.step_of[step.deletes] = step end
  end
  for _, entry in pairs(state) do self.old_leases[entry.lease or 0] = true end
  return self
end

local function matches(self, present, wanted)
  if not present or not wanted then return present == wanted end
  if present.value ~= wanted.value or present.flags ~= wanted.flags or present.hours ~= wanted.hours then
    return false
  end
  if wanted.hours and not wanted.lease then return not self.old_leases[present.lease] end
  return present.lease == wanted.lease
end

local function has_effect_in(self, state, step)
  if step.deletes and state[step.deletes] then return false end
  return not step.puts or matches(self, state[step.puts], step.entry)
end

-- A step is also done if the other writer has had its effect, as when it deletes a key that is to be pruned.
local function advance(self, event)
  self.state = event.after
  for _, step in ipairs(self.steps) do self.done[step] = self.done[step] or has_effect_in(self, event.after, step) end
end

--- Notes a log entry of the other writer.
-- @tparam table event an item of the model's log
function Judge:other_wrote(event)
  for _, key in ipairs(event.keys) do self.touched[key] = true end
  advance(self, event)
end

-- Returns whether a key has ended with a lease, because the command has pruned the owner of this lease.
local function has_ended_with_owner(self, event, key)
  if event.after[key] or event.before[key].role ~= "guest" then return false end
  for _, other in ipairs(event.keys) do
    local old <const> = event.before[other] or MISSING
    if old.role == "owner" and old.lease == event.before[key].lease then
      return is_pure_deletion(self.step_of[other] or MISSING)
    end
  end
  return false
end

local function check_change(self, event, key)
  local step <const> = self.step_of[key]
  -- No condition can protect a guest that the other writer has attached after the command's reads.
  if has_ended_with_owner(self, event, key) and (self.touched[key] or is_pure_deletion(step or MISSING)) then return end
  expect(step, key, "the command has changed a key that it must leave alone")
  for _, read in ipairs(keys_of(step)) do
    local is_as_read <const> = (event.before[read] or MISSING).index == (self.start[read] or MISSING).index
    expect(is_as_read, read, "the command has ignored a write of another client")
  end
  expect(has_effect_in(self, event.after, step), key, "the key is not as in the model")
  if step.is_move and step.puts then event.moves[step.puts] = step.deletes end

  local origin <const> = self.origins[key]
  if origin and (event.before[key] or MISSING).value == self.job.undone[1].before[origin].value then
    local value <const>, restoring <const> = event.before[key].value, self.step_of[origin]
    local is_back <const> = self.done[restoring] or (self.start[origin] or MISSING).value == value
      or (event.after[origin] or MISSING).value == value
    expect(is_back or (event.after[key] or MISSING).value == value, key, "a moved value is missing from both places")
  end
end

--- Checks a log entry of the command, and sets its field `moves`, which maps targets to their sources.
-- @tparam table event an item of the model's log
function Judge:command_wrote(event)
  local deleted, is_repetition = nil, true
  event.moves = {}
  for _, key in ipairs(event.keys) do
    check_change(self, event, key)
    local step <const> = self.step_of[key] or MISSING
    if is_pure_deletion(step) then deleted = key end
    is_repetition = is_repetition and self.done[step]
  end
  -- Consul's API has no client ids. If a response is lost, and the new keys are deleted, a retry creates them again.
  if not (is_repetition and event.is_of_consul and self.entries > 0) then self.entries = self.entries + 1 end
  advance(self, event)
  for _, step in ipairs(self.steps) do
    if not self.done[step] then
      expect(not self.job.is_small, step.puts or step.deletes, "a small job is done only in part")
      expect(not deleted or is_pure_deletion(step), deleted, "the key is deleted before the other writes are done")
    end
  end
  assert(self.entries <= 1 or not self.job.is_small, "a small job has several log entries")
end

--- Checks the end of a run that was not killed.
-- @tparam ?string failure the error of the command
function Judge:ended(failure)
  if self.job.refusal then return assert(failure, "the command must refuse: " .. self.job.refusal) end
  local has_conflict = false
  for _, step in ipairs(self.steps) do
    expect(failure or self.done[step], step.puts or step.deletes, "the command has succeeded without this key")
    for _, key in ipairs(keys_of(step)) do has_conflict = has_conflict or self.touched[key] end
  end
  for _, event in ipairs(self.job.undone or {}) do -- a source that already has its value again is a condition, too
    for _, key in ipairs(event.keys) do has_conflict = has_conflict or self.touched[key] end
  end
  if failure then return assert(has_conflict and failure:find "^condition_failed", "unexpected failure") end
  if next(self.touched) then return end
  local expected <const> = model.state_after(self.start, self.job)
  for _, state in ipairs { expected, self.state } do
    for key in pairs(state) do
      expect(matches(self, self.state[key], expected[key]), key, "the final state is not that of the model")
    end
  end
end

return M
