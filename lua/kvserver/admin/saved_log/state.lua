--- The state of a cluster at one point of a saved log, or in one backup. It answers reads like a client, without a
-- node.
--
--     local state <close> = saved_state.open("/var/backups/kvserver", "1h ago")
--     print(state.index, state:get("a").value)
local arguments = require "kvserver.base.arguments"
local catalog = require "kvserver.admin.saved_log.catalog"
local errors = require "kvserver.errors"
local files = require "kvserver.base.files"
local format = require "kvserver.admin.saved_log.format"
local progress = require "kvserver.base.progress"
local replay = require "kvserver.admin.saved_log.replay"
local replica = require "kvserver.replica"
local spelling = require "kvserver.base.spelling"
local task = require "kvserver.task"
local timeline = require "kvserver.admin.saved_log.timeline"
local times = require "kvserver.base.times"
local values = require "kvserver.base.values"

local M = {}

local PAGE_KEYS <const>, PAGE_BYTES <const> = 10000, 4 << 20

local State = {}
State.__index = State

-- ---- choosing the point ----

local function run_with(saved, index)
  for _, run in ipairs(saved.runs) do
    if run.bases[1] and run.bases[1].index <= index and index <= run.last_index then return run end
  end
  return nil
end

local function newest(saved)
  local last_run <const> = saved.runs[#saved.runs]
  local has_base <const> = last_run and last_run.bases[1]
  if saved.has_damaged_end or not has_base and saved.problems[1] ~= saved.lost_end then
    error("the newest state is lost; choose another one with --at.\n" .. catalog.describe(saved), 0)
  end
  for i = #saved.runs, 1, -1 do
    local run <const> = saved.runs[i]
    if run.bases[1] then return { index = run.last_index, time_ms = run.files[#run.files].ending.time_ms } end
  end
  error(catalog.describe(saved), 0)
end

-- Raises an error if the state that was found for a time can be older than this time.
local function refuse_late(found, time_ms)
  if time_ms - found.time_ms <= timeline.PRECISION_MS then return end
  local later <const> = found.later
  error(("the log was saved late, so the state at %s is unknown; choose an index with kvctl history: index %d is the "
    .. "state at %s%s"):format(times.text(time_ms), found.index,
    found.time_ms == timeline.NO_TIME and "an unknown time" or times.text(found.time_ms),
    later and (", and index %d the state at %s"):format(later.index, times.text(later.time_ms)) or ""), 0)
end

-- Returns the `index` of a point, and its `time_ms` if that is known without a replay; then the run that has the point.
local function locate(saved, point)
  local found = point
  if not point then
    found = newest(saved)
  elseif point.time_ms then
    found = timeline.state_at(saved, point.time_ms)
  end
  local run <const> = found and run_with(saved, found.index)
  if run then return found, run end
  local name <const> = point.time_ms and times.text(point.time_ms) or "index " .. point.index
  error(("%s is outside the saved ranges.\n%s"):format(name, catalog.describe(saved)), 0)
end

-- Returns the last complete state, and its `index` and `time_ms`. In a copy of a live directory, SAVED can name records
-- that the last log file lacks.
local function replay_newest(saved)
  local found <const>, run <const> = locate(saved)
  local ok <const>, result <const> = pcall(replay.to_index, run, found.index)
  if ok then return result, found end
  if errors.kind_of(result) ~= "damaged" then error(result, 0) end
  local last <const> = saved.files[#saved.files]
  if not (result.is_cut and result.path == last.path) then
    error(("%s; choose an earlier index with --at. kvserver --inspect %s lists what can be restored")
      :format(result.message, saved.path), 0)
  end
  local complete <const> = format.last_position(last)
  return replay.to_index(run, complete.index), complete
end

local function open_log(folder, point)
  local saved <const> = catalog.read(folder)
  local held, found, saved_ms
  if point then
    local run
    found, run = locate(saved, point)
    if point.time_ms then refuse_late(found, point.time_ms) end
    held, saved_ms = replay.to_index(run, found.index)
  else
    held, found = replay_newest(saved)
  end
  local time_ms <const> = found.time_ms or saved_ms
  arguments.warn(("reached index %d, the state at %s"):format(found.index,
    time_ms == timeline.NO_TIME and "an unknown time" or times.text(time_ms)))
  if not point and found.index < saved.last_index then
    arguments.warn(("this is the last complete state; the directory lacks the files for the indices %d to %d")
      :format(found.index + 1, saved.last_index))
  end
  return setmetatable({ replica = held, index = found.index }, State)
end

local function open_backup(path, point)
  local self <const> = setmetatable({ replica = replica.new() }, State)
  local line <close> = progress.open()
  replay.load(self.replica, path, line)
  line:erase()
  self.replica:hold()
  self.index = self.replica:state()
  if point and point.index ~= self.index then
    self.replica:close()
    error(("%s: a backup has only the state at index %d; other points need the directory of kvctl backup --follow")
      :format(path, self.index), 0)
  end
  arguments.warn(("reached index %d, the state of the backup"):format(self.index))
  return self
end

--- Loads a state, and tells the user its index. Raises an error if the files do not have exactly this state.
-- @tparam string path the directory of `kvctl backup --follow`, one of its folders, or a backup
-- @tparam[opt] integer|string at a log index or a time (default: the last complete state)
-- @return the state, a `<close>` value with the field `index`
function M.open(path, at)
  local point, expected = nil, nil
  if at then point, expected = times.point(at) end
  if expected then error(("at: expected %s, got %s"):format(expected, values.quote(at)), 0) end
  if path == "" then error("from: expected a directory or a backup, got an empty string", 0) end
  if path == "-" or (files.stat(path) or { type = "directory" }).type ~= "directory" then
    return open_backup(path, point)
  end
  return catalog.outlast_pruning(open_log, catalog.choose(path), point)
end

-- ---- reading ----

local function page_of(self, range)
  task.yield() -- lets signals end a long listing
  local entries <const>, more <const> = self.replica:scan(spelling.bytes(range.prefix or ""),
    spelling.bytes(range.after or ""), spelling.bytes(range.before or ""), range.reverse, range.limit or PAGE_KEYS,
    PAGE_BYTES)
  for _, entry in ipairs(entries) do entry.key = spelling.of(entry.key) end
  return { entries = entries, next = more and entries[#entries].key or "", index = self.index }
end

--- Lists keys, like the method `scan` of kvserver.client.
-- @tparam table range `prefix`, `after`, `before`, `reverse`, `limit`, `keys_only`
-- @treturn table `entries`, `next`, `index`
function State:scan(range)
  local page <const> = page_of(self, range)
  for _, entry in ipairs(page.entries) do
    entry.flags, entry.ttl_ms, entry.session = nil, nil, nil
    if range.keys_only then entry.value = nil end
  end
  return page
end

--- Reads a key, like the method `get` of kvserver.client.
-- @tparam string key
-- @treturn table the entry, or an error response
function State:get(key)
  if key == "" then return { err_code = "bad_request", err_msg = "key: expected a key, got an empty string" } end
  local entry <const> = self:scan({ prefix = key, limit = 1 }).entries[1]
  return entry and entry.key == key and entry or { err_code = "not_found" }
end

--- Iterates over the keys with a prefix.
-- @tparam string prefix
-- @treturn function an iterator like `each` of kvserver.admin.transfer.entries
function State:entries(prefix)
  local page, at = page_of(self, { prefix = prefix }), 0
  return function()
    if at == #page.entries and page.next ~= "" then
      page, at = page_of(self, { prefix = prefix, after = page.next }), 0
    end
    local entry <const> = page.entries[at + 1]
    if not entry then return nil end
    at = at + 1
    return entry.key, entry.value, entry.modified, entry
  end
end

--- Writes the state as a backup.
-- @param file an empty file of kvserver.admin.transfer.spool
function State:write(file)
  files.check(file.name, self.replica:write(file.stream))
  file:rewind()
end

function State:__close()
  self.replica:close()
end

return M
