--- A model of `import --prune`, `copy`, `move` and `undo`: says what each command must do to a state.
--
--     local job <const> = transfer_model.job(state, log, { name = "move", from = "a/", to = "b/", prefix = true })
--     if not job.refusal then print(#job.steps) end
--
-- A STATE maps the bytes of each key to its ENTRY: `value`, `index` (its version), and optionally `flags`, `lease`,
-- `hours` (the rest of its TTL, rounded up) and `role` ("owner" or "guest", if its lease ends with the owner). The LOG
-- lists the log entries that have changed keys, each with its `index`, the sorted `keys`, and the states `before` and
-- `after` it.
--
-- A JOB has either a `refusal` or `steps`. A STEP `puts` an `entry` at a key, `deletes` a key, or does both at once.
-- It may take effect only while these keys, and the key that it `reads`, are unchanged. An entry with `hours` but
-- without a `lease` gets a new lease.
local values = require "kvserver.base.values"

local M = {}

local CONSUL_OPERATIONS_MAX <const> = 128
local CONSUL_OPERATIONS <const> = { import = 1, undo = 1, copy = 2, move = 3 } -- for each step
local MISSING <const> = {}

local function has_prefix(key, prefix)
  return key:sub(1, #prefix) == prefix
end

local function keys_below(state, prefix)
  local keys <const> = {}
  for _, key in ipairs(values.sorted_keys(state)) do keys[#keys + 1] = has_prefix(key, prefix) and key or nil end
  return keys
end

local function has_same_content(a, b)
  return a.value == b.value and a.flags == b.flags
end

local function needs_no_write(present, wanted)
  return has_same_content(present, wanted) and not present.hours and not wanted.hours
end

-- ---- import, copy and move ----

-- Adds the deletions of the keys below a prefix that are not wanted, and returns the job.
local function pruned(steps, state, prefix, wanted, source_prefix)
  for _, key in ipairs(keys_below(state, prefix)) do
    if not wanted[key] then
      for other, entry in pairs(state[key].role == "owner" and state or {}) do
        if entry.lease == state[key].lease and not has_prefix(other, prefix) then return { refusal = "outside" } end
      end
      steps[#steps + 1] = { deletes = key, reads = source_prefix and source_prefix .. key:sub(#prefix + 1) }
    end
  end
  return { steps = steps }
end

local function import(state, _, command)
  local steps <const>, wanted <const> = {}, {}
  for name, entry in pairs(command.file) do
    local key <const> = command.to .. name
    wanted[key] = true
    if not needs_no_write(state[key] or MISSING, entry) then steps[#steps + 1] = { puts = key, entry = entry } end
  end
  return pruned(steps, state, command.to, wanted)
end

-- Maps each target to its source.
local function sources_of(state, command)
  if not command.prefix then return { [command.to] = state[command.from] and command.from } end
  local sources <const> = {}
  for _, key in ipairs(keys_below(state, command.from)) do sources[command.to .. key:sub(#command.from + 1)] = key end
  return sources
end

local function would_lose(target, source)
  if not target.value then return false end
  return target.value ~= source.value or target.flags ~= nil and target.flags ~= source.flags
end

local function copy(state, _, command)
  local steps <const>, sources <const> = {}, sources_of(state, command)
  if not next(sources) then return { refusal = "not found" } end
  for key, source_key in pairs(sources) do
    local source <const>, target <const> = state[source_key], state[key] or MISSING
    local has_same_life <const> = (source.lease == nil) == (target.lease == nil)
    local is_in_way <const> = would_lose(target, source) or target.value and not has_same_life
    if is_in_way and not (command.overwrite or command.prune) then return { refusal = "target" } end
    local needs_own_lease <const> = command.prune and target.role == "guest"
    if not (has_same_content(target, source) and has_same_life) or needs_own_lease then
      local entry <const> = { value = source.value, flags = source.flags, hours = source.hours }
      steps[#steps + 1] = { reads = source_key, puts = key, entry = entry }
    end
  end
  if command.prune then return pruned(steps, state, command.to, sources, command.from) end
  return { steps = steps }
end

-- Returns whether a move without sources can be the repetition of one that is done.
local function is_repeated(state, log, command)
  local last = nil
  for _, event in ipairs(log) do
    if next(sources_of(event.before, command)) then last = event end
  end
  for key in pairs(last and sources_of(last.before, command) or {}) do
    local target <const> = state[key]
    if target and target.index == last.index then return true end
  end
  return false
end

local function move(state, log, command)
  local steps <const>, sources <const> = {}, sources_of(state, command)
  if not next(sources) and not is_repeated(state, log, command) then return { refusal = "not found" } end
  for key, source_key in pairs(sources) do
    local source <const>, target <const> = state[source_key], state[key] or MISSING
    if would_lose(target, source) and not command.overwrite then return { refusal = "target" } end
    if source.role == "owner" and target.lease == source.lease then return { refusal = "guest" } end
    steps[#steps + 1] = { deletes = source_key, puts = key, entry = source, is_move = true }
  end
  return { steps = steps }
end

-- ---- undo ----

-- Replays the undone entries. A value that an entry deletes is lost unless `comes_back` accepts its key, and the key
-- has not got it from an entry that lost a value. Returns the keys that such entries have written: "carrier" if the key
-- has got a lost value, and otherwise "written".
local function written_with_losses(undone, comes_back, holds)
  local marks <const> = {}
  for _, event in ipairs(undone) do
    local lost <const> = {}
    for _, key in ipairs(event.keys) do
      if not event.after[key] then
        local value <const> = event.before[key].value
        if (marks[key] or not comes_back(key)) and not holds(key, value) then lost[value] = true end
        marks[key] = nil
      end
    end
    for _, key in ipairs(next(lost) and event.keys or {}) do
      if event.after[key] then marks[key] = lost[event.after[key].value] and "carrier" or marks[key] or "written" end
    end
  end
  return marks
end

local function undo(state, log, command)
  local undone <const>, changed <const>, leased <const>, changed_since <const> = {}, {}, {}, {}
  for _, event in ipairs(log) do
    if command.first <= event.index and event.index <= command.last then table.insert(undone, event) end
    for _, key in ipairs(event.keys) do
      if event.index > command.last then
        changed_since[key] = true
      elseif event.index >= command.first and has_prefix(key, command.prefix or "") then
        changed[key], leased[key] = true, leased[key] or (event.before[key] or MISSING).lease
      end
    end
  end
  if not next(changed) then return { refusal = "not found" } end

  local earlier <const>, restored <const>, kept <const> = undone[1].before, {}, {}
  for key in pairs(changed) do
    local old <const>, present <const> = earlier[key] or MISSING, state[key] or MISSING
    -- A lease that has ended cannot come back, so a client that restores the key may give it another one.
    local has_old_life <const> = old.lease == present.lease or old.lease and present.lease and changed_since[key]
    if not (has_same_content(old, present) and has_old_life) then
      if changed_since[key] or leased[key] or present.lease then kept[key] = true else restored[key] = true end
    end
  end

  local function comes_back(key)
    local old <const>, present <const> = earlier[key] or MISSING, state[key] or MISSING
    return restored[key] or changed[key] and present.value == old.value and (old.lease or not present.lease)
  end
  local left_alone <const> = {}
  for key, entry in pairs(state) do left_alone[key] = not restored[key] and not entry.lease and entry.value end
  local function holds(key, value) return left_alone[key] == value end
  local guards_copy = false
  repeat
    local is_stable = true
    for key, mark in pairs(written_with_losses(undone, comes_back, holds)) do
      local loses_value <const> = restored[key] and state[key].value ~= (earlier[key] or MISSING).value
      if loses_value and (mark == "carrier" or not earlier[key]) then
        restored[key], kept[key], is_stable, guards_copy = nil, true, false, true
      end
    end
  until is_stable
  if next(kept) and not command.partial then return { refusal = "kept" } end

  local steps <const> = {}
  for key in pairs(restored) do
    steps[#steps + 1] = earlier[key] and { puts = key, entry = earlier[key] } or { deletes = key }
  end
  return { steps = steps, kept = kept, undone = undone, guards_copy = guards_copy }
end

-- ---- jobs ----

local function fits_one_transaction(steps, command)
  local has_flags, needs_native_api = false, false
  for _, step in ipairs(steps) do
    local entry <const> = step.entry or MISSING
    has_flags = has_flags or entry.flags
    needs_native_api = needs_native_api or entry.hours or not utf8.len(step.puts or step.deletes)
  end
  if #steps > command.atomic_steps then return false end
  return not has_flags or not needs_native_api and #steps * CONSUL_OPERATIONS[command.name] <= CONSUL_OPERATIONS_MAX
end

local COMMANDS <const> = { import = import, copy = copy, move = move, undo = undo }

--- Says what a command must do.
-- @tparam table state
-- @tparam {table,...} log
-- @tparam table command its `name` and its options; `from` and `to`; for an import, `to` and the `file`, which maps
--   names to entries; for an undo, `first` and `last`. `atomic_steps` is the size of the largest transaction
-- @treturn table the job. With `is_small`, it must be one log entry. That of an undo also has the set of the `kept`
--   keys, the `undone` part of the log, and `guards_copy` if it keeps a key for the sake of a moved value
function M.job(state, log, command)
  local job <const> = COMMANDS[command.name](state, log, command)
  job.is_small = job.steps and fits_one_transaction(job.steps, command)
  return job
end

--- Returns the state after a job that nothing has disturbed.
-- @tparam table state
-- @tparam table job
-- @treturn table
function M.state_after(state, job)
  local after <const> = {}
  for key, entry in pairs(state) do after[key] = entry end
  for _, step in ipairs(job.steps or {}) do
    if step.deletes then after[step.deletes] = nil end
    if step.puts then after[step.puts] = step.entry end
  end
  return after
end

--- Returns what a dry run must report.
-- @tparam table state
-- @tparam table job
-- @treturn table key -> "added", "changed", "removed" or "kept"
function M.report(state, job)
  local words <const> = {}
  for key in pairs(job.kept or {}) do words[key] = "kept" end
  for _, step in ipairs(job.steps) do
    if step.deletes then words[step.deletes] = "removed" end
    if step.puts then words[step.puts] = state[step.puts] and "changed" or "added" end
  end
  return words
end

return M
