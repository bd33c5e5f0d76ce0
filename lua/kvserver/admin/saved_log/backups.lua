--- Decides when `kvctl backup --follow` needs a backup, and which files `--keep` deletes.
--
--     local kind <const> = backups.due(saved, out.run_start)
--     backups.prune(catalog.read(folder), 14)
--
-- Daily backups are taken by time, not by the size of the log, and the extra ones after gaps are counted separately. So
-- a runaway writer cannot push the good backups out.
local catalog = require "kvserver.admin.saved_log.catalog"
local files = require "kvserver.base.files"
local format = require "kvserver.admin.saved_log.format"
local rotation = require "kvserver.admin.transfer.rotation"
local task = require "kvserver.task"
local times = require "kvserver.base.times"
local uv = require "luv"

local M = {}

local function has_backup(saved, is_wanted)
  for i = #saved.backups, 1, -1 do
    if is_wanted(saved.backups[i]) and files.stat(saved.backups[i].path) then return true end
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
      return true
    end
  end
  return false
end

--- Returns whether a folder has a backup at or after an index.
-- @tparam table saved its catalog (kvserver.admin.saved_log.catalog)
-- @tparam integer index
-- @treturn boolean
function M.has_base(saved, index)
  return has_backup(saved, function(backup) return backup.index >= index end)
end

--- Returns the kind of backup that a folder needs now.
-- @tparam table saved its catalog (kvserver.admin.saved_log.catalog), which can gain an older backup
-- @tparam integer run_start the index since which the log has no gap
-- @treturn ?string "daily", "extra", or nil
function M.due(saved, run_start)
  local now_ms <const> = times.now()
  -- A backup can seem to come from the future, if the clock was set back.
  local function is_recent(backup)
    return backup.kind == "daily" and math.abs(now_ms - backup.time_ms) < times.DAY_MS
  end
  if not has_backup(saved, is_recent) and not recall(saved, is_recent) then return "daily" end
  if not M.has_base(saved, run_start) then return "extra" end
  return nil
end

-- Lets the other tasks run meanwhile, because freeing a large file can take seconds.
local function delete(path)
  local done <const> = task.event()
  uv.fs_unlink(path, function(why) done:set(why) end)
  local _, why <const> = done:wait()
  if why and not why:find "^ENOENT" then error("cannot delete an old file: " .. why, 0) end
end

-- Returns a table from the path of each listed backup to whether it stays; the oldest backup that stays; and the
-- sequence number of the first log file that this backup needs.
local function choose_kept(saved, keep)
  local stays <const>, counts <const>, oldest, first_sequence = {}, { daily = 0, extra = 0 }, nil, nil
  for file in catalog.walk_back(saved) do
    local backup <const> = file.backup
    if backup and backup.exists then
      stays[backup.path] = counts.daily < keep and counts[backup.kind] < keep
      counts[backup.kind] = counts[backup.kind] + 1
      if stays[backup.path] then oldest, first_sequence = backup, nil end
    end
    if oldest and not first_sequence and file.start.index <= oldest.index then first_sequence = file.sequence end
  end
  return stays, oldest, first_sequence or 0
end

--- Deletes old backups, and the log before the oldest backup that stays. Deletes the backups first, and the
-- oldest log file first, so that a crash leaves no hole.
-- @tparam table saved a catalog
-- @tparam integer keep the number of daily backups that stay, and the highest number of extra ones
-- @treturn {string,...} the paths of the deleted backups
function M.prune(saved, keep)
  local stays <const>, oldest <const>, first_sequence <const> = choose_kept(saved, keep)
  local deleted <const> = {}
  if not oldest then return deleted end
  local names <const> = files.names(saved.path)
  for _, name in ipairs(names) do
    local path <const> = saved.path .. "/" .. name
    if stays[path] == nil then -- a crash can leave a backup that the log does not list
      stays[path] = (rotation.index_of_own(path) or math.maxinteger) >= oldest.index
    end
    if not stays[path] then
      delete(path)
      deleted[#deleted + 1] = path
    end
  end
  for _, name in ipairs(names) do
    if (format.sequence_of(name) or first_sequence) < first_sequence then delete(saved.path .. "/" .. name) end
  end
  return deleted
end

return M
