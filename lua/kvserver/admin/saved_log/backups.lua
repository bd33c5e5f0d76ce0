--- Decides when `kvctl backup --follow` needs a backup, and which files `--keep` deletes.
--
--     local kind <const> = backups.due(saved, out.run_start, position)
--     backups.prune(saved, 14, position, print)
--
-- Backups are deleted by their age, not by their number, so neither gaps nor a runaway writer can push good ones out.
-- The time is that on which the clocks agree, or else the time of this machine.
local arguments = require "kvserver.base.arguments"
local catalog = require "kvserver.admin.saved_log.catalog"
local datadir = require "kvserver.datadir"
local files = require "kvserver.base.files"
local format = require "kvserver.admin.saved_log.format"
local newer_backup = require "kvserver.admin.transfer.newer_backup"
local rotation = require "kvserver.admin.transfer.rotation"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local timeline = require "kvserver.admin.saved_log.timeline"
local times = require "kvserver.base.times"
local uv = require "luv"

local M = {}

local LEAP_MS <const> = 30 * times.DAY_MS -- a longer step between two daily backups is taken for a wrong clock

local verdicts <const> = {} -- by the path of a backup: the `version` of the file that was read, and `is_good`

--- Returns the time by which backups are taken and deleted.
-- @tparam table position the current position (kvserver.admin.saved_log.format)
-- @treturn integer
function M.time_at(position)
  return position.time_ms ~= timeline.NO_TIME and position.time_ms or times.now()
end

-- ---- verifying ----

-- Returns nil if a backup is complete and is the one that the log lists; otherwise the reason. Lets the other tasks run
-- meanwhile.
local function find_damage(backup)
  local stream <close> = files.open(backup.path)
  if not stream then return "the file is missing" end
  local piece = files.read(stream, backup.path, spool.BLOCK_BYTES)
  local check <close> = newer_backup.begin_check(piece or "") or datadir.begin_check()
  while piece do
    local ok <const>, _, why <const> = check:feed(piece)
    if not ok then return why end
    task.yield()
    piece = files.read(stream, backup.path, spool.BLOCK_BYTES)
  end
  local found <const> = check:finish()
  if found.what then return found.what end
  local has_other_digest <const> = backup.digest and found.digest and backup.digest ~= found.digest
  if found.index ~= backup.index or has_other_digest then return "the file was replaced by another backup" end
  return nil
end

local function version_of(path)
  local about <const> = files.stat(path)
  return about and ("%d %d %d"):format(about.size, about.mtime.sec, about.mtime.nsec)
end

--- Notes that the download of a backup has verified it, so that it is not read again.
-- @tparam string path
function M.trust(path)
  verdicts[path] = { version = version_of(path), is_good = true }
end

-- Returns whether a backup exists and verifies now, and warns if it is damaged.
local function verify(backup)
  local version <const> = version_of(backup.path)
  if not version then return false end
  local damage <const> = find_damage(backup)
  if damage then arguments.warn(("%s: the backup is damaged, and does not count: %s"):format(backup.path, damage)) end
  verdicts[backup.path] = { version = version, is_good = not damage }
  return not damage
end

--- Returns whether a backup exists and verifies, and warns if it is damaged. Reads it again only if it has changed.
-- @tparam table backup of a catalog
-- @treturn boolean
function M.is_good(backup)
  local verdict <const> = verdicts[backup.path]
  if verdict and verdict.version == version_of(backup.path) then return verdict.is_good end
  return verify(backup)
end

-- ---- taking ----

local function has_backup(saved, is_wanted)
  for i = #saved.backups, 1, -1 do
    if is_wanted(saved.backups[i]) and M.is_good(saved.backups[i]) then return true end
  end
  return false
end

-- Returns whether the daily backup before the newest one is wanted, and then adds it to the catalog, which has only the
-- recent files. After the clock was wrong for a moment, that backup is the one of today.
local function recall(saved, is_wanted)
  local count = 0
  for file in catalog.walk_back(saved) do
    local backup <const> = file.backup
    if backup and backup.kind == "daily" then count = count + 1 end
    if count == 2 then
      if not (backup.exists and is_wanted(backup)) then return false end
      table.insert(saved.backups, 1, backup)
      return M.is_good(backup)
    end
  end
  return false
end

--- Returns whether a folder has a good backup at or after an index.
-- @tparam table saved its catalog (kvserver.admin.saved_log.catalog)
-- @tparam integer index
-- @treturn boolean
function M.has_base(saved, index)
  return has_backup(saved, function(backup) return backup.index >= index end)
end

--- Returns the kind of backup that a folder needs now.
-- @tparam table saved its catalog (kvserver.admin.saved_log.catalog), which can gain an older backup
-- @tparam integer run_start the index since which the log has no gap
-- @tparam table position the current one
-- @treturn ?string "daily", "extra", or nil
function M.due(saved, run_start, position)
  local now_ms <const> = M.time_at(position)
  -- A backup can seem to come from the future, if the clock was set back.
  local function is_recent(backup)
    return backup.kind == "daily" and math.abs(now_ms - backup.time_ms) < times.DAY_MS
  end
  if not has_backup(saved, is_recent) and not recall(saved, is_recent) then return "daily" end
  if not M.has_base(saved, run_start) then return "extra" end
  return nil
end

-- ---- deleting ----

-- Returns whether the file is gone, and reports a failure. Lets the other tasks run meanwhile, because freeing a large
-- file can take seconds.
local function delete(path)
  local done <const> = task.event()
  uv.fs_unlink(path, function(why) done:set(why) end)
  local _, why <const> = done:wait()
  if not why or why:find "^ENOENT" then
    verdicts[path] = nil
    return true
  end
  arguments.warn(("error: cannot delete %s: %s; saving continues"):format(path, files.reason(why)))
  return false
end

-- Returns the backups that the log lists, oldest first, and the log files, newest first.
local function read_listed(saved)
  local listed <const>, heads <const> = {}, {}
  for file in catalog.walk_back(saved) do
    heads[#heads + 1] = { sequence = file.sequence, index = file.start.index }
    if file.backup then
      file.backup.has_agreed_time = file.start.time_ms ~= timeline.NO_TIME
      table.insert(listed, 1, file.backup)
    end
  end
  return listed, heads
end

-- Returns the daily backups that are at least `keep` - 1 days old, newest first. If one of them verifies, the backups
-- before it add no later moment, because their replays pass through the same log.
--
-- A clock can have been wrong, so the age is a cautious one. Backups from the future, and those that seem older than an
-- earlier one, are ignored. A step to the next backup counts as a day at most, and a leap does not count. So one jump
-- adds at most a day; that day is kept in addition if only one clock has vouched for a time.
local function list_old_enough(listed, keep, position)
  local now_ms, days <const> = M.time_at(position), {}
  -- While the clocks disagree, a day has passed only if it has on all of them.
  if position.time_ms == timeline.NO_TIME and keep > 1 then now_ms = position.earliest_ms or now_ms end
  for _, backup in ipairs(listed) do
    local is_in_order <const> = not days[1] or days[#days].time_ms <= backup.time_ms
    if backup.kind == "daily" and backup.time_ms <= now_ms and is_in_order then days[#days + 1] = backup end
  end
  local old <const> = {}
  local age_ms, later_ms, is_agreed = 0, now_ms, position.time_ms ~= timeline.NO_TIME
  for i = #days, 1, -1 do
    local step_ms <const> = later_ms - days[i].time_ms
    if step_ms <= LEAP_MS then age_ms = age_ms + math.min(step_ms, times.DAY_MS) end
    later_ms, is_agreed = days[i].time_ms, is_agreed and days[i].has_agreed_time
    local needed_days <const> = (is_agreed or keep == 1) and keep - 1 or keep
    if age_ms >= needed_days * times.DAY_MS then old[#old + 1] = days[i] end
  end
  return old
end

-- Returns the paths of the backups and of the log files that precede a backup, oldest first.
local function find_older(saved, listed, heads, oldest)
  local is_older <const>, first_sequence = {}, 0
  for _, backup in ipairs(listed) do is_older[backup.path] = backup.sequence < oldest.sequence end
  for _, head in ipairs(heads) do
    if head.sequence <= oldest.sequence and head.index <= oldest.index then
      first_sequence = head.sequence
      break
    end
  end
  local old_backups <const>, old_log <const> = {}, {}
  for _, name in ipairs(files.names(saved.path)) do
    local path <const> = saved.path .. "/" .. name
    if is_older[path] == nil then -- a crash can leave a backup that the log does not list
      is_older[path] = (rotation.index_of_own(path) or math.maxinteger) < oldest.index
    end
    if is_older[path] then old_backups[#old_backups + 1] = path end
    if (format.sequence_of(name) or first_sequence) < first_sequence then old_log[#old_log + 1] = path end
  end
  return old_backups, old_log
end

--- Deletes the backups and the log that no moment of the last `keep` - 1 days needs. Reads all that it needs first.
-- Deletes the backups before the log, and the oldest log file first, so that a crash or a failure leaves no hole.
-- @tparam table saved a catalog
-- @tparam integer keep
-- @tparam table position the current one
-- @tparam function on_deleted gets the path of each deleted backup
-- @treturn boolean whether a file was deleted
function M.prune(saved, keep, position, on_deleted)
  local listed <const>, heads <const> = read_listed(saved)
  for _, oldest in ipairs(list_old_enough(listed, keep, position)) do
    local old_backups <const>, old_log <const> = find_older(saved, listed, heads, oldest)
    if not old_backups[1] and not old_log[1] then return false end
    if verify(oldest) then
      local has_deleted = false
      for _, path in ipairs(old_backups) do
        if delete(path) then
          has_deleted = true
          on_deleted(path)
        end
      end
      for _, path in ipairs(old_log) do
        if not delete(path) then break end
        has_deleted = true
      end
      return has_deleted
    end
  end
  return false
end

--- Deletes the oldest extra backup to make room on a full disk. The newest backup that verifies stays.
-- @tparam table saved a catalog
-- @treturn ?string the path of the deleted backup
function M.give_up_extra(saved)
  local listed <const> = read_listed(saved)
  local newest_good = #listed
  while newest_good > 0 and not verify(listed[newest_good]) do newest_good = newest_good - 1 end
  for i, backup in ipairs(listed) do
    if backup.kind == "extra" and backup.exists and i ~= newest_good and delete(backup.path) then return backup.path end
  end
  return nil
end

return M
