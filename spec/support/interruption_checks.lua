--- Judges a trial of spec.support.interruptions. It replays the history of the trial's keys, and compares each entry of
-- the command with the state before it. So it also finds a fault that a later write hides.
--
-- A run of the command has these log indices: `first` before its first request, `planned` before its first write,
-- `ended` at its end, and `last` after its last late request.
local assert = require "luassert"
local types = require "kvserver.types"

local M = {}

local MISSING <const> = { index = 0 }

-- A state maps each key to its last change: `value` (nil after a deletion), `lease` and `index`.
local function state_after(state, event)
  local after <const> = setmetatable({}, { __index = function() return MISSING end })
  for key, entry in pairs(state) do after[key] = entry end
  for _, change in ipairs(event.changes) do
    after[change.key] = { value = change.value, lease = change.lease, index = event.index }
  end
  return after
end

-- A change does not name its lease. The next change of the key does, or else the present entry.
local function add_leases(events, present)
  local leases <const> = {}
  for _, entry in ipairs(present) do leases[entry.key] = entry.lease end
  for i = #events, 1, -1 do
    for _, change in ipairs(events[i].changes) do
      change.lease, leases[change.key] = leases[change.key], change.previous and change.previous.lease
    end
  end
end

local function expect(is_true, key, index, problem)
  if not is_true then error(("%q at index %d: %s"):format(key, index, problem), 0) end
end

-- Returns what the runs that can have written an entry may know, and may do.
local function limits_at(trial, index)
  local limits <const> = { first = math.huge, planned = -1 }
  for _, run in ipairs(trial.runs) do
    if run.planned and run.planned < index and index <= run.last then
      limits.first, limits.planned = math.min(limits.first, run.first), math.max(limits.planned, run.planned)
      limits.overwrites = limits.overwrites or run.overwrites
    end
  end
  return limits
end

local function check_copy_or_move(trial, pair, before, after, index, past)
  local source <const>, old <const>, new <const> = before[pair.source], before[pair.target], after[pair.target]
  local limits <const>, is_deleted <const> = limits_at(trial, index), after[pair.source] ~= source
  if new ~= old and old.value and old.value ~= new.value then
    expect(limits.overwrites, pair.target, index, "replaced without --overwrite")
    expect(old.index <= limits.planned, pair.target, index, "a concurrent write is lost")
  end
  if trial.command == "copy" then
    expect(not is_deleted, pair.source, index, "a copy has changed its source")
    local original <const> = past.writes[new.value]
    expect(original and original.key == pair.source, pair.target, index, "its source never had this value")
    expect((new.lease == nil) == (original.lease == nil), pair.target, index, "the TTL is not that of the source")
    return expect(not new.lease or new.lease ~= original.lease, pair.target, index, "a copy shares the lease")
  end
  expect(source.value, pair.source, index, "a deleted key has come back as its target")
  expect(is_deleted and not after[pair.source].value, pair.source, index, "the source of a move has stayed")
  expect(new.value == source.value, pair.source, index, "the value is missing from both places")
  expect(new.lease == source.lease, pair.target, index, "the key has lost its lease")
end

local function check_undo(trial, pair, before, after, index, past)
  for _, key in ipairs { pair.source, pair.target } do
    if after[key] ~= before[key] then
      expect(after[key].value == past.earlier[key].value, key, index, "this is not the earlier value")
      expect(not before[key].lease and not past.earlier[key].lease, key, index, "the key has or had a lease")
      -- No condition can tell a missing key from one that was written and deleted while the command runs.
      local is_unnoticeable <const> = not before[key].value and past.present_until[key] > limits_at(trial, index).first
      expect(past.touched[key] == nil or is_unnoticeable, key, index, "a later write is lost")
    end
  end
  if not trial.undone.is_move or past.touched[pair.target] then return end
  local value <const> = past.earlier[pair.source].value
  past.was_back[pair] = past.was_back[pair] or after[pair.source].value == value
  expect(past.was_back[pair] or after[pair.target].value == value, pair.source, index,
    "the value is missing from both places")
end

-- After a run that has succeeded, all keys are done, except for those that the other writer has changed meanwhile.
local function check_complete(trial, run, state, past)
  local keeps_targets = false -- the undo of a move does that if a source cannot come back
  for _, pair in ipairs(trial.undone and trial.undone.is_move and trial.pairs or {}) do
    keeps_targets = keeps_targets or past.touched[pair.source] or past.earlier[pair.source].lease
  end
  for _, pair in ipairs(trial.pairs) do
    local source <const>, target <const> = state[pair.source], state[pair.target]
    if trial.command == "undo" then
      for _, key in ipairs { pair.source, pair.target } do
        local is_kept <const> = past.touched[key] or past.earlier[key].lease or past.leased[key]
          or keeps_targets and key == pair.target
        expect(is_kept or state[key].value == past.earlier[key].value, key, run.ended, "the key is not restored")
      end
    elseif source.value and math.max(past.touched[pair.source] or 0, past.touched[pair.target] or 0) <= run.first then
      expect(trial.command == "copy" and target.value == source.value, pair.source, run.ended, "the key is not done")
    end
  end
end

local function check_entry(trial, event, before, after, past)
  local pair_of <const>, check <const> = {}, trial.command == "undo" and check_undo or check_copy_or_move
  for _, pair in ipairs(trial.pairs) do pair_of[pair.source], pair_of[pair.target] = pair, pair end
  for _, change in ipairs(event.changes) do
    expect(pair_of[change.key], change.key, event.index, "another key of a lease is lost")
    check(trial, pair_of[change.key], before, after, event.index, past)
  end
end

--- Raises an error if the command has lost a write, a key or a lease, or has succeeded without completing its job.
-- Sets the field `entries` of the trial to the number of the entries in which the command has changed keys.
-- @tparam table trial
-- @tparam {table,...} events all changes of its keys, as `changes` of kvserver.client returns them
-- @tparam {table,...} present the entries of its keys after these changes
function M.history(trial, events, present)
  add_leases(events, present)
  local state, next_run = state_after({}, { changes = {} }), 1
  local undone <const> = trial.undone or { first = 0, last = 0 }
  local past <const> = { writes = {}, touched = {}, leased = {}, present_until = {}, was_back = {}, earlier = state }
  local function check_runs_before(index)
    while trial.runs[next_run] and trial.runs[next_run].ended < index do
      local run <const> = trial.runs[next_run]
      if not run.failure and not run.is_killed then check_complete(trial, run, state, past) end
      next_run = next_run + 1
    end
  end
  trial.entries = 0
  for _, event in ipairs(events) do
    check_runs_before(event.index)
    local after <const> = state_after(state, event)
    local is_of_command <const> = event.index > undone.last and after[trial.marker] == state[trial.marker]
    if is_of_command then
      trial.entries = trial.entries + 1
      check_entry(trial, event, state, after, past)
    end
    for _, change in ipairs(event.changes) do
      if not change.value then past.present_until[change.key] = event.index end
      if change.value and not is_of_command then past.writes[change.value] = past.writes[change.value] or change end
      if event.index > undone.last and not is_of_command then past.touched[change.key] = event.index end
      if event.index >= undone.first and change.lease then past.leased[change.key] = true end
    end
    state = after
    if event.index < undone.first then past.earlier = state end
  end
  check_runs_before(math.huge)
  for value, key in pairs(trial.acknowledged) do assert.equal(key, (past.writes[value] or {}).key) end
end

--- Raises an error unless each key has the flags that its value names.
-- @tparam {table,...} listing the response of GET /v1/kv?recurse
function M.flags(listing)
  for _, entry in ipairs(listing) do
    local flags <const> = type(entry.Value) == "string" and types.base64_decode(entry.Value):match "flags=(%d+)"
    expect(entry.Flags == tonumber(flags or 0), entry.Key, entry.ModifyIndex, "the flags are not those of the value")
  end
end

return M
