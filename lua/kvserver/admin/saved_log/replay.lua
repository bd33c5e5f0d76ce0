--- Applies a saved log to its backups.
--
--     local state <close> = replay.to_index(run, 1200)
--     replay.all(saved, { on_range = print, on_problem = print })
--
-- A replay is exact or fails. It stays within one run of the catalog, begins at a backup that the log lists, and
-- compares its state with each digest that the cluster has reported. It gives out nothing before the next digest has
-- matched.
local arguments = require "kvserver.base.arguments"
local catalog = require "kvserver.admin.saved_log.catalog"
local errors = require "kvserver.errors"
local files = require "kvserver.base.files"
local format = require "kvserver.admin.saved_log.format"
local progress = require "kvserver.base.progress"
local replica = require "kvserver.replica"
local task = require "kvserver.task"
local types = require "kvserver.types"

local M = {}

local OPEN_FILES_MAX <const> = 100
local LARGE_BACKUP_BYTES <const> = 1 << 25 -- its loading is announced, because it shows no progress
local TURN_BYTES <const>, RECORD_WORK_BYTES <const> = 1 << 20, 1 << 10 -- other tasks and signals get a turn after this

-- ---- backups ----

--- Reads a backup into a replica.
-- @param state a kvserver.replica
-- @tparam string path
-- @param line a line of kvserver.base.progress
function M.load(state, path, line)
  if (files.stat(path) or { size = 0 }).size >= LARGE_BACKUP_BYTES then line:show_now("reading the backup") end
  local ok <const>, status <const>, why <const> = state:load(path)
  if ok then return end
  if status == "io" then files.check(path, nil, why) end
  local kinds <const> = { not_found = "vanished", unsupported = "unsupported" }
  error(errors.failure(kinds[status] or "damaged_backup", ("%s: %s"):format(path, why)))
end

--- Raises a failure unless a backup is the one that the log lists.
-- @tparam table backup of a catalog
-- @tparam integer index of the file
-- @tparam string digest of the file
function M.check_identity(backup, index, digest)
  if index == backup.index and digest == (backup.digest or digest) then return end
  error(errors.failure("damaged_backup", backup.path .. ": the file was replaced by another backup"))
end

-- ---- one replay ----

-- Keeps the next files open, so that they stay readable if `--keep` deletes them meanwhile.
local Window = {}
Window.__index = Window

local function open_window(needed)
  return setmetatable({ files = needed, streams = {}, opened = 0 }, Window)
end

function Window:move_to(at)
  if self.streams[at - 1] then self.streams[at - 1]:close() end
  self.streams[at - 1] = nil
  while self.opened < math.min(#self.files, at + OPEN_FILES_MAX) do
    self.streams[self.opened + 1] = format.open(self.files[self.opened + 1].path)
    self.opened = self.opened + 1
  end
  return self.streams[at]
end

function Window:__close()
  for _, stream in pairs(self.streams) do stream:close() end
end

local function needed_files(run, base, last_index)
  local needed <const> = {}
  for i = catalog.first_file(run, base.index), #run.files do
    needed[#needed + 1] = run.files[i]
    if last_index and run.files[i].ending.index >= last_index then break end
  end
  return needed
end

local function apply(job, record, last)
  local ok <const>, why <const> = job.state:apply(record.entries, record.after, last,
    job.listing and function(changes) job.listing.on_changes(record, changes) end)
  if not ok then error(("%s: %s"):format(job.path, why), 0) end
end

local function compare(job, record)
  if record.digest_version ~= replica.DIGEST_VERSION then
    error(("%s: a newer version has computed the digests; use this version"):format(job.path), 0)
  end
  if select(2, job.state:state()) == record.digest then return end
  error(errors.failure("damaged", ("%s: the replay differs from the cluster between the indices %d and %d; the cluster "
    .. "may have been rolled back there"):format(job.path, job.verified or job.base.index, record.last)))
end

-- Applies a record. Returns true if the job is done.
local function play_record(job, record)
  if job.target and not job.is_holding and record.last >= job.target then
    apply(job, record, job.target)
    job.state:hold()
    job.is_holding, job.target_ms = true, record.time_ms
  end
  apply(job, record, record.last)
  if not record.digest or record.last < job.base.index then return false end
  compare(job, record)
  job.verified, job.first_ms, job.verified_ms = record.last, job.first_ms or record.time_ms, record.time_ms
  if job.on_verified then job.on_verified(job.line) end
  return job.is_holding
end

local function start_record(file)
  local start <const> = file.start
  return {
    after = start.index, last = start.index, entries = "", time_ms = start.time_ms, digest = start.digest,
    digest_version = start.digest_version,
  }
end

-- Replays `job.run` from `job.base` into `job.state`: up to `job.target`, whose state the replica then holds, or else
-- to the end. Sets `job.verified` to the last index whose digest has matched.
local function play(job)
  local needed <const> = needed_files(job.run, job.base, job.target)
  local window <close> = open_window(needed)
  local line <close> = progress.open()
  job.line = line
  window:move_to(1)
  M.load(job.state, job.base.path, line)
  M.check_identity(job.base, job.state:state())
  if needed[1].start.level > types.command_level then
    error(("%s: the cluster had the command level %d; use a newer version")
      :format(needed[1].path, needed[1].start.level), 0)
  end
  job.state:raise_level(needed[1].start.level)
  local listing <const> = job.listing
  if listing then job.state:list(listing.key, listing.is_prefix, listing.since, listing.all_until) end
  local total <const>, work_bytes = (job.target or job.run.last_index) - job.base.index, 0
  for i, file in ipairs(needed) do
    job.path = file.path
    if play_record(job, start_record(file)) then return end
    for record in format.records(file, window:move_to(i)) do
      if play_record(job, record) then return end
      work_bytes = work_bytes + record.bytes + RECORD_WORK_BYTES
      if work_bytes >= TURN_BYTES then
        work_bytes = 0
        line:show("replayed %d of %d entries", math.max(0, record.last - job.base.index), total)
        task.yield()
      end
    end
    job.verified_ms = file.ending.time_ms
  end
end

-- ---- the state at an index ----

--- Replays a run from its newest usable backup up to an index.
-- @tparam table run of a catalog
-- @tparam integer index between the first base and the end of the run
-- @return a kvserver.replica that holds the state, a `<close>` value
-- @treturn integer the time at which the entry was saved
function M.to_index(run, index)
  local failure
  for i = #run.bases, 1, -1 do
    if run.bases[i].index <= index then
      if failure then arguments.warn(failure.message .. "; trying an older backup") end
      local job <const> = { run = run, base = run.bases[i], target = index, state = replica.new() }
      local ok <const>, why <const> = pcall(play, job)
      if ok then return job.state, job.target_ms end
      job.state:close()
      if errors.kind_of(why) ~= "damaged_backup" then error(why, 0) end
      failure = why
    end
  end
  error(failure)
end

-- ---- all states ----

local function play_run(run, how)
  local first, verified = 1, nil
  for i, base in ipairs(run.bases) do
    if base.index < (how.since or 0) then first = i end
  end
  for i = first, #run.bases do
    local base <const> = run.bases[i]
    if not verified or base.index > verified then
      local state <close> = replica.new()
      local job <const> = {
        run = run, base = base, state = state, listing = how.key and how, on_verified = how.on_verified,
      }
      if how.on_base then how.on_base(base) end
      local ok <const>, why <const> = pcall(play, job)
      if job.verified then
        verified = job.verified
        how.on_range {
          first_index = base.index, last_index = verified, first_ms = job.first_ms, last_ms = job.verified_ms,
        }
      end
      if ok then return end
      if errors.kind_of(why) ~= "damaged" and errors.kind_of(why) ~= "damaged_backup" then error(why, 0) end
      how.on_problem(why.message)
    end
  end
end

--- Replays all of a log that can be replayed. After damage, continues at the next backup.
-- @tparam table saved a catalog
-- @tparam table how
-- @tparam function how.on_range gets each range that was verified: `first_index`, `last_index`, `first_ms`, `last_ms`
-- @tparam function how.on_problem gets the message about each damaged file
-- @tparam ?function how.on_base gets each backup before a replay begins at it
-- @tparam ?string how.key list the changes of this key, which is a prefix with `how.is_prefix`
-- @tparam ?integer how.since list the changes from this index on, and begin at the newest backup before it
-- @tparam ?integer how.all_until up to this index, list the changes of all keys
-- @tparam ?function how.on_changes gets a record, and a piece of its changes (see kvserver.replica), still unverified
-- @tparam ?function how.on_verified is called when the changes so far are verified. It gets the line of the progress
function M.all(saved, how)
  for _, run in ipairs(saved.runs) do
    if run.last_index >= (how.since or 0) then play_run(run, how) end
  end
end

return M
