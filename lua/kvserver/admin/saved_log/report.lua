--- Checks the directory of `kvctl backup --follow`, for `kvserver --inspect`. It replays the whole log, so a range in
-- its report is one that can be restored.
--
--     local found <const> = report.look "/var/backups/kvserver"
--     io.write(report.text(found))
local catalog = require "kvserver.admin.saved_log.catalog"
local datadir = require "kvserver.datadir"
local errors = require "kvserver.errors"
local format = require "kvserver.admin.saved_log.format"
local json = require "kvserver.json"
local replay = require "kvserver.admin.saved_log.replay"
local timeline = require "kvserver.admin.saved_log.timeline"

local M = {}

local function check_backup(backup)
  local found <const>, status <const>, why <const> = datadir.check_backup(backup.path)
  local message <const> = ("%s: %s"):format(backup.path, found and found.what or why)
  if status == "io" then error(message, 0) end
  if not found or found.what then error(errors.failure(status == "not_found" and "vanished" or "damaged", message)) end
  replay.check_identity(backup, found.index, found.digest)
end

local function is_replayed(file, ranges)
  for _, range in ipairs(ranges) do
    if range.first_index <= file.start.index and file.ending.index <= range.last_index then return true end
  end
  return false
end

-- Returns the catalog of a folder, with the field `ranges`, and with all its problems.
local function check_folder(path)
  local saved <const>, loaded <const>, seen <const> = catalog.read(path), {}, {}
  local function add_problem(message)
    if not seen[message] then table.insert(saved.problems, message) end
    seen[message] = true
  end
  local function check(f, item)
    local ok <const>, why <const> = pcall(f, item)
    if ok then return end
    if not errors.kind_of(why) or why.kind == "vanished" then error(why, 0) end
    add_problem(why.message)
  end
  saved.ranges = {}
  replay.all(saved, {
    on_base = function(base) loaded[base] = true end, on_problem = add_problem,
    on_range = function(range) table.insert(saved.ranges, range) end,
  })
  for _, backup in ipairs(saved.backups) do
    if not loaded[backup] then check(check_backup, backup) end
  end
  for _, file in ipairs(saved.files) do
    if not is_replayed(file, saved.ranges) then check(format.check, file) end
  end
  return saved
end

local function add_folder(report, saved)
  local function add_gap(first, last)
    if first <= last then table.insert(report.gaps, { folder = saved.path, first_index = first, last_index = last }) end
  end
  table.insert(report.folders, { folder = saved.path, cluster = saved.cluster })
  -- The log begins shortly before its first backup. That part is a gap only if a backup or a whole run is unusable.
  local first_index <const> = saved.ranges[1] and saved.ranges[1].first_index or saved.last_index + 1
  local first_run <const> = saved.runs[1]
  if first_run then add_gap((first_run.bases[1] or { index = first_run.first_index }).index, first_index - 1) end
  for i, range in ipairs(saved.ranges) do
    table.insert(report.ranges, {
      folder = saved.path, first_index = range.first_index, last_index = range.last_index,
      first_time = timeline.text(range.first_ms), last_time = timeline.text(range.last_ms),
    })
    local following <const> = saved.ranges[i + 1]
    add_gap(range.last_index + 1, following and following.first_index - 1 or saved.last_index)
  end
  for _, period in ipairs(timeline.untimed(saved)) do
    table.insert(report.untimed,
      { folder = saved.path, first_index = period.first_index, last_index = period.last_index })
  end
  for _, backup in ipairs(saved.backups) do
    table.insert(report.backups, {
      folder = saved.path, name = backup.name, kind = backup.kind, index = backup.index,
      time = timeline.text(backup.time_ms),
    })
  end
  report.notes[#report.notes + 1] = saved.outdated_end
  table.move(saved.problems, 1, #saved.problems, #report.problems + 1, report.problems)
end

--- Checks all folders of a directory. Raises an error if it cannot judge them.
-- @tparam string path the directory, or one of its folders
-- @treturn table the report, as --json prints it
function M.look(path)
  local report <const> = { saved_log = path }
  for _, name in ipairs { "folders", "ranges", "gaps", "untimed", "backups", "notes", "problems" } do
    report[name] = json.array {}
  end
  for _, folder in ipairs(catalog.folders(path)) do
    add_folder(report, catalog.outlast_pruning(check_folder, folder))
  end
  report.ok = not report.problems[1]
  return report
end

local function add_folder_lines(report, folder, lines)
  local spans <const> = {}
  for _, range in ipairs(report.ranges) do
    if range.folder == folder then
      spans[#spans + 1] = { range.first_index, ("  can restore index %d to %d, %s to %s")
        :format(range.first_index, range.last_index, range.first_time, range.last_time) }
    end
  end
  for _, gap in ipairs(report.gaps) do
    if gap.folder == folder then
      spans[#spans + 1] = { gap.first_index, ("  gap: index %d to %d"):format(gap.first_index, gap.last_index) }
    end
  end
  table.sort(spans, function(a, b) return a[1] < b[1] end)
  for _, span in ipairs(spans) do lines[#lines + 1] = span[2] end
  for _, period in ipairs(report.untimed) do
    if period.folder == folder then
      lines[#lines + 1] = ("  only by index, because the clocks disagreed: index %d to %d")
        :format(period.first_index, period.last_index)
    end
  end
  for _, backup in ipairs(report.backups) do
    if backup.folder == folder then
      lines[#lines + 1] = ("  %s backup at index %d: %s"):format(backup.kind, backup.index, backup.name)
    end
  end
end

--- Returns a report as text.
-- @tparam table report the result of M.look
-- @treturn string
function M.text(report)
  local lines <const> = {}
  for _, one in ipairs(report.folders) do
    lines[#lines + 1] = one.folder .. ": a saved log" .. (one.cluster and " of the cluster " .. one.cluster or "")
    add_folder_lines(report, one.folder, lines)
  end
  for _, note in ipairs(report.notes) do lines[#lines + 1] = "note: " .. note end
  for _, problem in ipairs(report.problems) do lines[#lines + 1] = "problem: " .. problem end
  local verdict = report.ranges[1] and "kvserver --restore can use these ranges" or "nothing can be restored"
  if not report.ok then verdict = "files are damaged or missing; " .. verdict end
  lines[#lines + 1] = "verdict: " .. verdict
  return table.concat(lines, "\n") .. "\n"
end

return M
