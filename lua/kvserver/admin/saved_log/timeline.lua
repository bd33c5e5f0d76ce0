--- Converts times to the indices of a saved log. The times are those of kvserver.admin.saved_log.clock. They can
-- jump, if most clocks do, or if the log has the times of a single clock. A file that was written while the clocks
-- disagreed has no times.
--
--     local found <const> = timeline.state_at(saved, times.parse "1h ago")
local format = require "kvserver.admin.saved_log.format"
local times = require "kvserver.base.times"

local M = {}

--- A time that is less certain than this selects no state. A larger step of the clock counts as a jump.
M.PRECISION_MS = 2000

--- Stands for a time that is not known.
M.NO_TIME = 0

--- Returns a time of a saved log as text.
-- @tparam integer ms
-- @treturn string
function M.text(ms)
  return ms == M.NO_TIME and "unknown" or times.text(ms)
end

--- Finds the states that can be restored only by index, because the clocks disagreed.
-- @tparam table saved a catalog (kvserver.admin.saved_log.catalog)
-- @treturn {table,...} each with `first_index` and `last_index`, and with the known times `since_ms` and `until_ms`
-- around it, if there are any
function M.untimed(saved)
  local periods <const>, open, known_ms = {}, nil, nil
  for _, file in ipairs(saved.files) do
    if file.start.time_ms ~= M.NO_TIME then
      if open then open.until_ms = file.start.time_ms end
      open, known_ms = nil, file.ending.time_ms
    elseif open then
      open.last_index = file.ending.index
    else
      open = { first_index = file.start.index, last_index = file.ending.index, since_ms = known_ms }
      periods[#periods + 1] = open
    end
  end
  return periods
end

local function state_in(file, time_ms)
  local stream <close> = format.open(file.path)
  local found
  for record in format.records(file, stream, true) do
    if found and record.time_ms > found.later.time_ms then break end
    if record.time_ms > time_ms then
      found = found or { index = record.after, time_ms = math.min(time_ms, record.since_ms) }
      found.later = { index = record.last, time_ms = record.time_ms } -- one poll can save several records
    end
  end
  return found or { index = file.ending.index, time_ms = math.min(time_ms, file.ending.asked_ms) }
end

local function refuse_untimed(saved, time_ms)
  for _, period in ipairs(M.untimed(saved)) do
    if (period.since_ms or M.NO_TIME) <= time_ms and time_ms <= (period.until_ms or math.maxinteger) then
      error(("the saved log has no state for %s; the clocks disagreed from index %d to %d, so choose an index with "
        .. "kvctl history"):format(times.text(time_ms), period.first_index, period.last_index), 0)
    end
  end
end

-- Raises an error if the clock has skipped a time. The log cannot tell a suspended machine from a clock that was behind
-- and was corrected, and in the second case its state during the jump is newer than this time.
local function refuse_skipped(saved, time_ms)
  for i = 2, #saved.files do
    local before <const>, after <const> = saved.files[i - 1], saved.files[i]
    local is_continued <const> = before.sequence == after.previous.sequence and before.ending.index == after.start.index
    local from_ms <const> = before.ending.time_ms
    if is_continued and from_ms ~= M.NO_TIME and from_ms < time_ms and time_ms < after.start.time_ms then
      local jump <const> = ("from %s to %s"):format(times.text(from_ms), times.text(after.start.time_ms))
      error(("the clock has jumped over %s: %s, at index %d; that state can be newer than this time, so "
        .. "choose an index with kvctl history"):format(times.text(time_ms), jump, after.start.index), 0)
    end
  end
end

--- Finds the last state that is known to have existed at a time. Raises an error if the clock has skipped or
-- repeated this time, or if the clocks disagreed then.
-- @tparam table saved a catalog (kvserver.admin.saved_log.catalog)
-- @tparam integer time_ms
-- @treturn ?table `index`, and `time_ms`, the latest time up to the argument at which this state was known to be
-- current. `later` has the same fields for the next poll that found changes, if it is in the same file. nil if the log
-- does not cover the time
function M.state_at(saved, time_ms)
  local found, previous
  for _, file in ipairs(saved.files) do
    if file.start.time_ms ~= M.NO_TIME and file.start.time_ms <= time_ms and time_ms <= file.ending.time_ms then
      local state <const> = state_in(file, time_ms)
      -- Two files share the moment between them, and the later one can have further entries of this moment.
      local is_shared <const> = previous and previous.sequence == file.previous.sequence
        and previous.ending.time_ms == file.start.time_ms
      if found and found.index ~= state.index and not is_shared then
        error(("%s occurred twice, because the clock was set back: at index %d, and at index %d; use an index")
          :format(times.text(time_ms), found.index, state.index), 0)
      end
      found, previous = state, file
    end
  end
  if found then return found end
  refuse_untimed(saved, time_ms)
  refuse_skipped(saved, time_ms)
  return nil
end

--- Finds the first entry that may have been committed at a time or later. This entry can be in a gap.
-- @tparam table saved a catalog
-- @tparam integer time_ms
-- @treturn integer its index; 0 if the log begins later, and math.maxinteger if it ends earlier
function M.first_index_since(saved, time_ms)
  local first = 0 -- follows the last state that is known to be earlier
  for _, file in ipairs(saved.files) do
    if file.start.time_ms ~= M.NO_TIME then
      if file.start.time_ms >= time_ms then return first end
      if file.ending.time_ms >= time_ms then return state_in(file, time_ms - 1).index + 1 end
      first = file.ending.index + 1
    end
  end
  local last <const> = saved.files[#saved.files]
  return last and last.start.time_ms == M.NO_TIME and first or math.maxinteger
end

return M
