--- Appends to the saved log in one folder, and makes it durable.
--
--     local out <close> = writer.open(saved, position, { cluster = cluster, node = node })
--     out:begin_file(position)
--     out:append(record, next_position)
--     out:commit()
--
-- The file SAVED is the commit record: readers see the log up to the position in it, and it is written only after the
-- log is synced. So a crash needs no repair, and lost entries cannot be mistaken for a crash. A new process never
-- appends to an old file. A file is committed before its successor is created, and a head before any record follows it.
local files = require "kvserver.base.files"
local format = require "kvserver.admin.saved_log.format"
local space = require "kvserver.admin.transfer.space"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local SYNC_MS_MAX <const> = 120000 -- a healthy disk can need many seconds while it also syncs a large backup

local Writer = {}
Writer.__index = Writer

local function check(file, result, why)
  return result or error(("%s: %s"):format(file.name, files.reason(why)), 0)
end

local function open_file(path, mode)
  local file <const> = { name = path }
  file.fd = check(file, uv.fs_open(path, mode, format.MODE))
  return file
end

local function write(file, text, offset)
  while text ~= "" do -- a write that fills the disk is short, and only the next one names the cause
    local bytes <const> = check(file, uv.fs_write(file.fd, text, offset))
    text, offset = text:sub(bytes + 1), offset + bytes
  end
end

local function append(file, text)
  if file.before_write then file.before_write(#text) end
  write(file, text, file.bytes)
  file.bytes = file.bytes + #text
end

-- Lets the other tasks run meanwhile, so that a slow disk does not delay the next poll.
local function sync(file)
  local done <const> = task.event()
  check(file, uv.fs_fdatasync(file.fd, function(why) done:set(why) end))
  local is_done <const>, why <const> = done:wait(SYNC_MS_MAX)
  check(file, is_done and not why, why or ("the disk has not completed a sync in %d s"):format(SYNC_MS_MAX // 1000))
end

local function sync_path(path)
  local file <const> = open_file(path, "r+")
  local _ <close> = setmetatable({}, { __close = function() uv.fs_close(file.fd) end })
  sync(file)
end

-- Writes to a deleted file succeed, but save nothing.
local function check_in_place(file)
  local named <const>, opened <const> = files.stat(file.name), check(file, uv.fs_fstat(file.fd))
  check(file, named and named.ino == opened.ino and named.dev == opened.dev, "the file was deleted or moved")
end

local function ending_of(sequence, position)
  return { sequence = sequence, index = position.index, asked_ms = position.asked_ms, time_ms = position.time_ms }
end

--- Finds the position at which a log continues. Changes nothing.
-- @tparam table saved a catalog (kvserver.admin.saved_log.catalog)
-- @treturn ?table the position; nil if the folder has no readable log
-- @treturn ?string a message if saved entries at the end are lost
function M.resume(saved)
  local file <const> = saved.files[#saved.files]
  if not file then return nil, saved.lost_end end
  local position <const> = format.last_position(file)
  if position.index < file.ending.index then
    return position, ("%s: the file is damaged or cut after index %d"):format(file.path, position.index)
  end
  position.asked_ms, position.time_ms = file.ending.asked_ms, file.ending.time_ms
  return position, saved.lost_end
end

--- Opens a folder for writing. Call begin_file next.
-- @tparam table saved the catalog of the folder
-- @tparam ?table position the result of M.resume
-- @tparam table source `cluster`, and `node` for kvserver.admin.transfer.space
-- @return the writer, a `<close>` value. Its field `run_start` is the index since which the log has no gap
function M.open(saved, position, source)
  local last <const>, end_path <const> = saved.files[#saved.files], saved.path .. "/" .. format.END_NAME
  local ending <const> = position and ending_of(last.sequence, position) or format.NO_END
  if saved.unfinished then check({ name = saved.unfinished }, uv.fs_unlink(saved.unfinished)) end
  if saved.lost_end or saved.outdated_end then -- the end comes from the last file itself, which may not be durable
    if last then sync_path(last.path) end
    local replacement <close> = spool.destination(end_path)
    replacement:write(format.encode_end(ending))
    replacement:publish()
  end
  return setmetatable({
    folder = saved.path, source = source, last_sequence = saved.last_sequence, end_file = open_file(end_path, "r+"),
    ending = ending, committed = ending, run_start = position and saved.runs[#saved.runs].first_index,
  }, Writer)
end

--- Makes all positions so far durable and visible.
function Writer:commit()
  while self.committing do self.committing:wait() end
  local ending <const> = self.ending
  if ending == self.committed then return end
  self.committing = task.event()
  local _ <close> = setmetatable({}, { __close = function()
    self.committing:set()
    self.committing = nil
  end })
  -- A failed sync can drop the data, and the next one would then succeed.
  if self.has_failed then error(self.file.name .. ": an earlier sync has failed", 0) end
  -- If only the time has advanced, its loss in a power cut does no harm.
  local is_new <const> = ending.index ~= self.committed.index or ending.sequence ~= self.committed.sequence
  local ok <const>, why <const> = pcall(function()
    if is_new then sync(self.file) end
    write(self.end_file, format.encode_end(ending), 0)
    if is_new then sync(self.end_file) end
  end)
  self.has_failed = not ok
  if not ok then error(why, 0) end
  check_in_place(self.end_file)
  check_in_place(self.file)
  self.committed = ending
end

--- Begins the next log file.
-- @tparam table start the current position; or a later one, after a gap
-- @tparam[opt] table backup a backup that the file lists (see encode_head in kvserver.admin.saved_log.format)
function Writer:begin_file(start, backup)
  self:commit()
  local sequence <const> = self.last_sequence + 1
  local file <const> = open_file(self.folder .. "/" .. format.log_name(sequence), "wx")
  if self.file then uv.fs_close(self.file.fd) end
  self.file, self.last_sequence, file.bytes = file, sequence, 0
  space.new(self.source.node):guard(file)
  append(file, format.encode_head {
    sequence = sequence, cluster = self.source.cluster, previous = self.ending, start = start, backup = backup,
  })
  spool.sync_directory(self.folder)
  if not self.run_start or start.index ~= self.ending.index then self.run_start = start.index end
  self.ending = ending_of(sequence, start)
  self:commit()
end

--- Returns the size of the records in the current file.
-- @treturn integer
function Writer:record_bytes()
  return self.file.bytes - format.HEAD_BYTES
end

--- Appends a record. It counts only when a position follows.
-- @tparam table record see encode_record in kvserver.admin.saved_log.format
-- @tparam ?table position the position at its end, if the record completes a poll
function Writer:append(record, position)
  append(self.file, format.encode_record(record, position))
end

--- Notes the position at the end of a poll.
-- @tparam table position
function Writer:advance(position)
  self.ending = ending_of(self.last_sequence, position)
end

--- Commits if that is possible, and closes the files.
function Writer:__close()
  pcall(self.commit, self) -- an error is already on its way, or the next start continues at the last commit
  uv.fs_close(self.end_file.fd)
  if self.file then uv.fs_close(self.file.fd) end
end

return M
