--- Finds the folders of a saved log, and reads what one of them contains. It reads only the heads of the log files.
--
--     local saved <const> = catalog.read(catalog.choose "/var/backups/kvserver")
--     print(saved.runs[1].first_index, saved.runs[1].last_index)
--
-- DIR has a folder for each history: for each cluster, and for each time that a cluster was rolled back. A catalog has:
--
--     path, cluster
--     files           the readable log files: their heads (see encode_head in format.lua), each with its `path` and
--                     its `ending` (`index`, `asked_ms`, `time_ms`). The times within a file never decrease
--     backups         the listed backups that exist, oldest first (see encode_head in format.lua), each with its `path`
--                     and the `sequence` of the file that lists it
--     runs            the parts of the log without a gap: `files`, `first_index`, `last_index`, and `bases`, the
--                     backups at which a replay of this run can begin
--     problems        messages about damaged and missing files
--     lost_end        the one of these messages which means that the newest entries are missing, or may be
--     has_damaged_end true if the cause of `lost_end` is one that copying a live directory cannot have
--     outdated_end    the message which means that the last file continues far beyond SAVED; these records count
--     last_index      the highest index that is known to have been saved
--     unfinished      the path of a log file that its writer has not committed; it has no records
--     last_sequence   the highest sequence number that was used
local errors = require "kvserver.errors"
local files = require "kvserver.base.files"
local format = require "kvserver.admin.saved_log.format"
local task = require "kvserver.task"
local timeline = require "kvserver.admin.saved_log.timeline"

local M = {}

local ATTEMPTS_MAX <const>, PAUSE_MS <const> = 20, 50
local HEADS_PER_TURN <const> = 64
-- A crash leaves a few polls beyond SAVED. So many of them, or so long a time, mean that SAVED is outdated.
local EXCESS_POLLS <const>, EXCESS_MS <const> = 40, 3000
local RANGES_NAMED_MAX <const> = 20

-- ---- folders ----

--- Returns the name of the folder for a history of a cluster.
-- @tparam string cluster
-- @tparam integer number 1 for the first history
-- @treturn string
function M.folder_name(cluster, number)
  return number == 1 and "log-" .. cluster or ("log-%s-%d"):format(cluster, number)
end

--- Reverses M.folder_name.
-- @tparam string name
-- @treturn ?string the cluster; nil for other names
-- @treturn ?integer the number
function M.parse_folder_name(name)
  local cluster <const>, number <const> = name:match "^log%-(%x+)%-(%d%d?%d?%d?%d?%d?)$"
  return cluster or name:match "^log%-(%x+)$", tonumber(number or 1)
end

--- Returns whether a directory is one folder of a saved log.
-- @tparam string path
-- @treturn boolean
function M.is_folder(path)
  for _, name in ipairs(files.names(path)) do
    if name == format.END_NAME or format.sequence_of(name) then return true end
  end
  return false
end

--- Returns whether a directory is the data directory of a node.
-- @tparam string path
-- @treturn boolean
function M.is_data_directory(path)
  return files.lstat(path .. "/FORMAT") ~= nil or files.lstat(path .. "/wal") ~= nil
end

--- Finds the folders with a saved log.
-- @tparam string path DIR, one of its folders, or any other path
-- @treturn {string,...} their paths
function M.folders(path)
  path = path:gsub("(.)/+$", "%1")
  if M.is_data_directory(path) then return {} end
  if M.is_folder(path) then return { path } end
  local found <const> = {}
  for _, name in ipairs(files.names(path)) do
    local folder <const> = path .. "/" .. name
    if M.parse_folder_name(name) and M.is_folder(folder) then found[#found + 1] = folder end
  end
  return found
end

-- ---- reading a folder ----

--- Calls a function that reads a folder, and calls it again if `--keep` has deleted one of its files meanwhile.
-- @tparam function f
-- @param ... its arguments
-- @return its first result
function M.outlast_pruning(f, ...)
  for attempt = 1, ATTEMPTS_MAX do
    local ok <const>, result <const> = pcall(f, ...)
    if ok then return result end
    if errors.kind_of(result) ~= "vanished" or attempt == ATTEMPTS_MAX then error(result, 0) end
    task.sleep(PAUSE_MS)
  end
end

-- Returns the result of a function of `format`; or nil, a message, and whether the damaged file is only cut.
local function unless_damaged(f, ...)
  local ok <const>, result <const> = pcall(f, ...)
  if ok then return result end
  if errors.kind_of(result) ~= "damaged" then error(result, 0) end
  return nil, result.message, result.is_cut
end

local function read_end(folder)
  local path <const> = folder .. "/" .. format.END_NAME
  if not files.lstat(path) then return nil, path .. ": the file is missing" end
  -- The writer overwrites the file in place, so one read can see a mix of two versions.
  local ending <const> = unless_damaged(format.read_end, path)
  if ending then return ending end
  return unless_damaged(format.read_end, path)
end

local function list_sequences(folder)
  local sequences <const> = {}
  for _, name in ipairs(files.names(folder)) do sequences[#sequences + 1] = format.sequence_of(name) end
  return sequences
end

local function read_file(folder, sequence)
  local path <const> = folder .. "/" .. format.log_name(sequence)
  local file <const>, why <const>, is_cut <const> = unless_damaged(format.read_head, path, sequence)
  if not file then return nil, why, is_cut end
  file.path = path
  local backup <const> = file.backup
  if backup then
    backup.path, backup.sequence = folder .. "/" .. backup.name, sequence
    backup.exists = files.stat(backup.path) ~= nil
  end
  if sequence % HEADS_PER_TURN == 0 then task.yield() end
  return file
end

--- Iterates over the readable log files of a folder, newest first, without keeping them in memory.
-- @tparam table self a catalog; later files than its last one are left out
-- @treturn function returns a file without its `ending`. Its `backup`, if it lists one, has the field `exists`
function M.walk_back(self)
  local sequences <const>, last <const> = list_sequences(self.path), self.files[#self.files] or { sequence = 0 }
  return function()
    while sequences[1] do
      local sequence <const> = table.remove(sequences)
      local file <const> = sequence <= last.sequence and read_file(self.path, sequence)
      if file then return file end
    end
  end
end

-- Returns the position of the first of these files that a replay from the newest daily backup needs.
local function first_recent(folder, sequences)
  local daily
  for i = #sequences, 1, -1 do
    local file <const> = read_file(folder, sequences[i])
    if not daily and file and file.backup and file.backup.exists and file.backup.kind == "daily" then
      daily = file.backup
    end
    if daily and file and file.start.index <= daily.index then return i end
  end
  return 1
end

local function read_heads(self, ending, is_recent_only)
  local sequences <const>, unreadable <const> = list_sequences(self.path), {}
  local last <const> = sequences[#sequences] or 0
  self.last_sequence = math.max(last, ending and ending.sequence or 0)
  if ending and last > ending.sequence then
    local path <const> = self.path .. "/" .. format.log_name(last)
    if (files.stat(path) or { size = 0 }).size <= format.HEAD_BYTES then
      self.unfinished, sequences[#sequences] = path, nil
    end
  end
  for i = is_recent_only and first_recent(self.path, sequences) or 1, #sequences do
    local file <const>, why <const>, is_cut <const> = read_file(self.path, sequences[i])
    self.has_damaged_end = not file and (self.has_damaged_end or not is_cut)
    self.files[#self.files + 1], self.problems[#self.problems + 1], unreadable[sequences[i]] = file, why, why
  end
  return unreadable
end

-- The next file, or the end of the log, says where a file ends. Without this statement, its last valid record does.
local function link_files(self, ending, unreadable)
  for i, file in ipairs(self.files) do
    local following <const> = self.files[i + 1]
    local stated <const> = following and following.previous or not following and ending
    if stated and stated.sequence == file.sequence then
      file.ending = stated
    else
      file.ending = format.last_position(file)
      if following and not unreadable[stated.sequence] then
        table.insert(self.problems, ("%s/%s: the file is missing"):format(self.path, format.log_name(stated.sequence)))
      end
    end
  end
end

local function check_end(self, ending, why)
  local last <const> = self.files[#self.files] or { sequence = 0 }
  if not ending then
    self.has_damaged_end = true
    self.lost_end = why .. ", so the end of the log is unknown"
  elseif ending.sequence > last.sequence then
    self.lost_end = ("%s/%s: the file is missing or damaged, but it had the log up to index %d")
      :format(self.path, format.log_name(ending.sequence), ending.index)
  elseif ending.sequence < last.sequence then
    self.lost_end = ("%s/%s: the file is older than the log, so the end of the log is unknown")
      :format(self.path, format.END_NAME)
  end
  self.problems[#self.problems + 1] = self.lost_end
end

-- The log file can be far ahead of SAVED in a copy, or during a slow sync. This is no damage, because nothing is lost.
local function check_excess(self, ending)
  local last <const> = self.files[#self.files]
  if not last or self.lost_end then return end
  local polls <const>, span_ms <const> = format.measure_excess(last)
  if polls < EXCESS_POLLS and span_ms < EXCESS_MS then return end
  local position <const> = format.last_position { path = last.path, start = last.start }
  if position.index <= ending.index then return end
  last.ending = position
  self.outdated_end = ("%s/%s: the file is outdated: it ends at index %d, but the log has complete records up to index "
    .. "%d, which count"):format(self.path, format.END_NAME, ending.index, position.index)
end

-- `--keep` deletes backups that remaining files list, but never the newest one, and never the log after a backup.
local function find_backups(self)
  local newest
  for _, file in ipairs(self.files) do
    newest = file.backup or newest
    if file.backup and file.backup.exists then table.insert(self.backups, file.backup) end
  end
  if newest and not newest.exists then table.insert(self.problems, newest.path .. ": the newest backup is missing") end
  local oldest <const> = self.backups[1]
  if oldest and oldest.index < self.files[1].start.index then
    table.insert(self.problems, ("%s: the log file after this backup is missing or damaged"):format(oldest.path))
  end
end

local function find_runs(self)
  local run, next_backup = nil, 1
  for _, file in ipairs(self.files) do
    local before <const> = run and run.files[#run.files]
    if not before or file.previous.sequence ~= before.sequence or file.start.index ~= run.last_index then
      run = { files = {}, first_index = file.start.index, bases = {} }
      table.insert(self.runs, run)
    end
    run.files[#run.files + 1], run.last_index = file, file.ending.index
  end
  for _, one in ipairs(self.runs) do
    while self.backups[next_backup] and self.backups[next_backup].index <= one.last_index do
      if self.backups[next_backup].index >= one.first_index then table.insert(one.bases, self.backups[next_backup]) end
      next_backup = next_backup + 1
    end
  end
end

local function read_once(path, is_recent_only)
  local self <const> = { path = path, files = {}, backups = {}, runs = {}, problems = {} }
  local ending <const>, why <const> = read_end(path)
  local unreadable <const> = read_heads(self, ending, is_recent_only)
  link_files(self, ending, unreadable)
  check_end(self, ending, why)
  check_excess(self, ending)
  find_backups(self)
  find_runs(self)
  self.last_index = math.max(ending and ending.index or 0, self.runs[1] and self.runs[#self.runs].last_index or 0)
  self.cluster = self.files[1] and self.files[1].cluster
  if ending and ending.sequence ~= (read_end(path) or ending).sequence then
    error(errors.failure("vanished", path .. ": the folder changes too fast to be read"))
  end
  return self
end

--- Reads the catalog of a folder, also while kvctl writes to it.
-- @tparam string path
-- @tparam[opt] boolean is_recent_only true: leave out the files before the newest daily backup, so that the catalog
-- does not grow with the age of the log
-- @treturn table
function M.read(path, is_recent_only)
  return M.outlast_pruning(read_once, path, is_recent_only)
end

-- ---- ranges ----

--- Finds the file with which a replay from a backup begins.
-- @tparam table run
-- @tparam integer index the index of one of its bases
-- @treturn integer the position in run.files
function M.first_file(run, index)
  for i, file in ipairs(run.files) do
    if file.start.index == index or file.ending.index > index then return i end
  end
  return #run.files
end

local function time_of_base(run)
  local index <const> = run.bases[1].index
  local file <const> = run.files[M.first_file(run, index)]
  if file.start.index == index then return file.start.time_ms end
  local stream <close> = format.open(file.path)
  for record in format.records(file, stream, true) do
    if record.last >= index then return record.time_ms end
  end
end

--- Returns the text for the indices and times that can be restored.
-- @tparam table range `first_index`, `last_index`, `first_ms`, `last_ms`
-- @treturn string
function M.range_text(range)
  return ("index %d to %d, %s to %s"):format(range.first_index, range.last_index, timeline.text(range.first_ms),
    timeline.text(range.last_ms))
end

--- Describes what a folder can restore if its files are intact.
-- @tparam table self a catalog
-- @treturn string a sentence, which can have several lines
function M.describe(self)
  local lines <const> = {}
  for _, run in ipairs(self.runs) do
    local first_ms <const> = run.bases[1] and unless_damaged(time_of_base, run)
    if first_ms then
      lines[#lines + 1] = "\n  " .. M.range_text { first_index = run.bases[1].index, last_index = run.last_index,
        first_ms = first_ms, last_ms = run.files[#run.files].ending.time_ms }
    end
  end
  local left_out <const> = math.max(0, #lines - RANGES_NAMED_MAX)
  local text = self.path .. (lines[1] and " can restore:" or " can restore nothing, because it has no usable backup")
  if left_out > 0 then text = ("%s\n  %d older ranges, which kvserver --inspect lists"):format(text, left_out) end
  if self.problems[1] then lines[#lines + 1] = "\n" .. (self.lost_end or self.problems[1]) end
  return text .. table.concat(lines, "", left_out + 1)
end

--- Returns the only folder in a directory. Raises an error if there is none, or if the user must choose.
-- @tparam string path DIR, or one of its folders
-- @treturn string
function M.choose(path)
  local found <const> = M.folders(path)
  if found[2] then
    for i, folder in ipairs(found) do found[i] = M.describe(M.read(folder)) end
    error(("%s has several histories, because the cluster was restored or rolled back; name one of its folders.\n%s")
      :format(path, table.concat(found, "\n")), 0)
  end
  if found[1] then return found[1] end
  if not files.stat(path) then error(path .. ": no such file or directory", 0) end
  error(path .. ": has no saved log; expected the directory of kvctl backup --follow", 0)
end

return M
