--- Decides when `kvctl backup --follow` needs a backup, and which files `--keep` deletes.
--
--     local kind <const> = backups.due(saved, out.run_start)
--     backups.prune(catalog.read(folder), 14)
--
-- Daily backups are taken by time, not by the size of the log, and the extra ones after gaps are counted separately. So
-- a runaway writer cannot push the good backups out.
local files = require "kvserver.base.files"
local format = require "kvserver.admin.saved_log.format"
local rotation = require "kvserver.admin.transfer.rotation"
local task = require "kvserver.task"
local times = require "kvserver.base.times"
local uv = require "luv"

local M = {}

local function has_backup(saved, is_wanted)
  for i = #saved.backups, 1, -1 do
    if is_wanted(saved.backups[i]) and uv.fs_stat(saved.backups[i].path) then return true end
  end
  return false
end

--- Returns the kind of backup that a folder needs now.
-- @tparam table saved its catalog (kvserver.admin.saved_log.catalog)
-- @tparam integer run_start the index since which the log has no gap
-- @treturn ?string "daily", "extra", or nil
function M.due(saved, run_start)
  local now_ms <const> = times.now()
  -- A backup can seem to come from the future, if the clock was set back.
  local function is_recent(backup)
    return backup.kind == "daily" and math.abs(now_ms - backup.time_ms) < times.DAY_MS
  end
  if not has_backup(saved, is_recent) then return "daily" end
  if not has_backup(saved, function(backup) return backup.index >= run_start end) then return "extra" end
  return nil
end

-- Lets the other tasks run meanwhile, because freeing a large file can take seconds.
local function delete(path)
  local done <const> = task.event()
  uv.fs_unlink(path, function(why) done:set(why) end)
  local _, why <const> = done:wait()
  if why and not why:find "^ENOENT" then error("cannot delete an old file: " .. why, 0) end
end

-- Returns the set of the paths of the backups that stay, and the oldest daily one among them.
local function choose_kept(saved, keep)
  local kept <const>, counts <const>, oldest = {}, { daily = 0, extra = 0 }, nil
  for i = #saved.backups, 1, -1 do
    local backup <const> = saved.backups[i]
    if counts.daily == keep then break end
    counts[backup.kind] = counts[backup.kind] + 1
    kept[backup.path] = counts[backup.kind] <= keep
    if backup.kind == "daily" then oldest = backup end
  end
  return kept, oldest
end

--- Deletes old backups, and the log before the oldest daily backup that stays. Deletes the backups first, and the
-- oldest log file first, so that a crash leaves no hole.
-- @tparam table saved a catalog
-- @tparam integer keep the number of daily backups that stay, and the highest number of extra ones
-- @treturn {string,...} the paths of the deleted backups
function M.prune(saved, keep)
  local kept <const>, oldest <const> = choose_kept(saved, keep)
  local deleted <const>, listed <const>, first_sequence = {}, {}, 0
  if not oldest then return deleted end
  local first_kept = oldest
  for _, backup in ipairs(saved.backups) do
    listed[backup.path] = true
    if kept[backup.path] and backup.sequence < first_kept.sequence then first_kept = backup end
  end
  for _, file in ipairs(saved.files) do
    if file.start.index <= first_kept.index and file.sequence <= first_kept.sequence then
      first_sequence = file.sequence
    end
  end
  local names <const> = files.names(saved.path)
  for _, name in ipairs(names) do
    local path <const> = saved.path .. "/" .. name
    -- A crash can leave a backup that the log does not list.
    local is_old <const> = listed[path] and not kept[path]
      or not listed[path] and (rotation.index_of_own(path) or math.maxinteger) < first_kept.index
    if is_old then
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
