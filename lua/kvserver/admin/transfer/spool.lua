--- Temporary files for data that must be complete before it is used, and that can be larger than the memory.
--
--     local file <close> = spool.destination "keys.jsonl"
--     file:write "..."
--     file:publish()
--
-- Only the owner can read these files. A file that is not published disappears when it is closed, and when the process
-- ends. Only SIGKILL or a crash leaves it behind. The process has a lock on its file, so the next process that writes
-- to the same directory recognizes such a leftover, and removes it. Errors are raised as strings.
local environment = require "kvserver.environment"
local files = require "kvserver.base.files"
local program = require "kvserver.program"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

--- The size of the pieces in which files are read and written.
M.BLOCK_BYTES = 1 << 18

--- The beginning of the name of a file that is not published yet.
M.UNFINISHED = ".kvserver-unfinished-"

local STDOUT <const>, STDERR <const> = 1, 2
local ABANDONED_SECONDS <const> = 24 * 3600 -- if its lock cannot be tried, an unfinished file of this age is a leftover

local function check(self, result, why)
  return files.check(self.name, result, why)
end

-- ---- streams ----

local function is_same_file(a, b)
  return a and b and a.dev == b.dev and a.ino == b.ino or false
end

--- Returns whether a path means standard output, as "-", /dev/stdout and /dev/fd/1 do.
-- @tparam string path
-- @treturn boolean
function M.is_stdout(path)
  if path == "-" or path == "/dev/stdout" then return true end
  return is_same_file(files.stat(path), uv.fs_fstat(STDOUT)) and (files.lstat(path) or {}).type ~= "file"
end

--- Returns whether standard error goes to the same place as standard output, as at a terminal and after `2>&1`.
-- @treturn boolean
function M.is_stderr_merged()
  return is_same_file(uv.fs_fstat(STDERR), uv.fs_fstat(STDOUT))
end

--- Returns whether a path means standard output, a pipe or a device.
-- @tparam string path
-- @treturn boolean
function M.is_stream(path)
  if M.is_stdout(path) then return true end
  local about <const> = files.stat(path)
  return about ~= nil and about.type ~= "file" and about.type ~= "directory"
end

local Stream = { is_stream = true }
Stream.__index = Stream

--- Opens a stream for data that need not be complete before it is used.
-- @tparam string target a path for which M.is_stream is true
-- @return a `<close>` value with the methods `write`, `clear` and `publish` of a file, and the fields `name`,
-- `is_stream`, `is_terminal` and `has_data` (true after the first write, which ends the use of `clear`)
function M.stream(target)
  if M.is_stdout(target) then
    local is_terminal <const> = uv.guess_handle(STDOUT) == "tty"
    return setmetatable({ name = "standard output", file = io.stdout, fd = STDOUT, is_terminal = is_terminal }, Stream)
  end
  return setmetatable({ name = target, file = files.check(target, io.open(target, "wb")) }, Stream)
end

function Stream:write(text)
  if self.before_write then self.before_write(#text) end
  self.has_data = true
  check(self, self.file:write(text))
end

function Stream:clear()
  assert(not self.has_data, "a stream cannot take data back")
end

function Stream:publish()
  check(self, program.deliver(self.file))
end

function Stream:__close()
  if self.file ~= io.stdout then self.file:close() end
end

-- ---- files ----

local File = {}
File.__index = File

-- Removes an unfinished file unless a process is writing it.
local function remove_if_abandoned(path)
  local about <const> = uv.fs_lstat(path) -- best effort
  if not about or about.type ~= "file" then return end
  local fd <const> = uv.fs_open(path, "r+", 0)
  local is_locked <const> = fd and program.lock_file(fd)
  if is_locked or is_locked == nil and about.mtime.sec < os.time() - ABANDONED_SECONDS then uv.fs_unlink(path) end
  if fd then uv.fs_close(fd) end
end

local function remove_leftovers(directory)
  for _, name in ipairs(files.visible_names(directory)) do
    if name:sub(1, #M.UNFINISHED) == M.UNFINISHED then remove_if_abandoned(directory .. "/" .. name) end
  end
end

local function create(directory, name, advice)
  local fd <const>, path = uv.fs_mkstemp(("%s/%s%s"):format(directory, M.UNFINISHED, ("X"):rep(6)))
  if not fd then
    files.check(directory, nil, ("cannot create a file: %s%s"):format(files.reason(path), advice or ""))
  end
  local self <const> = setmetatable({ name = name, path = path, fd = fd }, File)
  program.remove_at_end(path, true)
  -- The stream shares the descriptor's lock, because SMB refuses all other access to a locked file. It appends, so that
  -- writes begin at the start again after `clear`.
  local stream <const>, why <const> = program.stream_of(fd, "a+b")
  if not stream then self:__close() end
  self.stream = check(self, stream, why)
  return self
end

local function forget_name(self)
  program.remove_at_end(self.path, false)
  self.path = nil
end

-- Starts over if another process has taken the new file for a leftover.
local function create_locked(directory, name)
  local self <const> = create(directory, name)
  local is_ours <const> = program.lock_file(self.fd) ~= false
  local ok <const>, about <const> = pcall(files.lstat, self.path)
  if ok and about and is_ours then return self end
  self:__close()
  if not ok then error(about, 0) end
  return create_locked(directory, name)
end

--- Creates a file in $TMPDIR. It has no name, so it also disappears if the process is killed.
-- @return the file, a `<close>` value with the fields `stream` (a Lua file) and `fd` (a descriptor that shares the
-- position of the stream)
function M.open()
  local directory <const> = environment.get "TMPDIR" or "/tmp"
  local self <const> = create(directory, ("a temporary file in %s (TMPDIR)"):format(directory),
    "; set TMPDIR to a writable directory")
  local is_removed <const>, why <const>, code <const> = uv.fs_unlink(self.path)
  if not is_removed and code ~= "ENOENT" then -- ENOENT: another process has taken it for a leftover
    self:__close()
    check(self, nil, why)
  end
  forget_name(self)
  return self
end

--- Creates a file that `publish` turns into `target`.
-- @tparam string target the path of a file, a pipe or a device; "-" is standard output
-- @return the file, as M.open returns it
function M.destination(target)
  if M.is_stream(target) then
    local self <const> = M.open()
    self.target = target
    return self
  end
  local about <const> = files.stat(target)
  if about and about.type == "directory" then error(target .. ": expected a file, got a directory", 0) end
  local is_link <const> = about and (files.lstat(target) or about).type == "link"
  if is_link then target = files.check(target, uv.fs_realpath(target)) end -- a symbolic link stays a link
  local directory <const> = target:match "^(.*/)" or "."
  remove_leftovers(directory) -- first, because they can be the reason why the disk is full
  local self <const> = create_locked(directory, target)
  self.target, self.directory = target, directory
  return self
end

--- Appends texts. If the file has the field `before_write`, this function first gets the size of each.
-- @param ... strings
function File:write(...)
  for _, text in ipairs(self.before_write and { ... } or {}) do self.before_write(#text) end
  check(self, self.stream:write(...))
end

--- Removes the content.
function File:clear()
  self:rewind()
  check(self, uv.fs_ftruncate(self.fd, 0))
end

--- Prepares for reading from the start.
-- @return the Lua file
function File:rewind()
  check(self, self.stream:flush())
  check(self, self.stream:seek "set")
  return self.stream
end

--- Reads from the file, after `rewind`.
-- @tparam string|integer format as for the method `read` of a Lua file
-- @treturn ?string nil at the end of the file
function File:read(format)
  return files.read(self.stream, self.name, format)
end

--- Makes the entries of a directory durable.
-- @tparam string path
function M.sync_directory(path)
  local fd <const> = files.check(path, uv.fs_open(path, "r", 0))
  local ok <const>, why = uv.fs_fsync(fd)
  uv.fs_close(fd)
  files.check(path, ok, why)
end

local function copy_to_stream(self, room)
  local out <close> = M.stream(self.target)
  if room then room:guard(out) end
  self:rewind()
  for block in function() return self:read(M.BLOCK_BYTES) end do out:write(block) end
  out:publish()
end

-- Lets the other tasks run meanwhile, because syncing gigabytes can take minutes.
local function sync(self)
  local done <const> = task.event()
  check(self, uv.fs_fsync(self.fd, function(why) done:set(why) end))
  local _, why <const> = done:wait()
  check(self, not why, why)
end

--- Replaces the target, atomically and durably, and closes the file. A target that is no regular file gets a copy of
-- the content.
-- @param[opt] room guards this copy (see kvserver.admin.transfer.space)
function File:publish(room)
  if not self.directory then return copy_to_stream(self, room) end
  self:rewind()
  sync(self)
  check(self, uv.fs_rename(self.path, self.target))
  forget_name(self)
  self:__close() -- on SMB, the lock would keep readers out
  M.sync_directory(self.directory)
end

function File:__close()
  if not self.fd then return end
  if self.stream then self.stream:close() end
  if self.path then
    uv.fs_unlink(self.path)
    forget_name(self)
  end
  uv.fs_close(self.fd)
  self.fd = nil
end

return M
