--- Temporary files for data that must be complete before it is used, and that can be larger than the memory.
--
--     local file <close> = spool.destination "keys.jsonl"
--     file:write "..."
--     file:publish()
--
-- Only the owner can read these files. A file that is not published disappears when it is closed. Errors are raised as
-- strings.
local environment = require "kvserver.environment"
local uv = require "luv"

local M = {}

--- The size of the pieces in which files are read and written.
M.BLOCK_BYTES = 1 << 18

--- The beginning of the name of a file that is not published yet.
M.UNFINISHED = ".kvserver-unfinished-"

local File = {}
File.__index = File

local function check(self, result, why)
  if not result then error(("%s: %s"):format(self.name, why), 0) end
  return result
end

local function create(directory, name)
  local fd <const>, path = uv.fs_mkstemp(("%s/%s%s"):format(directory, M.UNFINISHED, ("X"):rep(6)))
  if not fd then error(("%s: cannot create a file: %s"):format(directory, path:match "^%u+: ([^:]+)" or path), 0) end
  local self <const> = setmetatable({ name = name, path = path }, File)
  uv.fs_close(fd)
  self.fd = check(self, uv.fs_open(path, "a+", 0)) -- appends, so that writes begin at the start again after `clear`
  self.stream = check(self, io.open(path, "a+b"))
  return self
end

--- Creates a file in $TMPDIR. It has no name, so it also disappears if the process is killed.
-- @return the file, a `<close>` value with the fields `stream` (a Lua file) and `fd` (a descriptor of its own)
function M.open()
  local directory <const> = environment.get "TMPDIR" or "/tmp"
  local self <const> = create(directory, ("a temporary file in %s (TMPDIR)"):format(directory))
  self:hide()
  return self
end

--- Creates a file that `publish` turns into `target`.
-- @tparam string target the path of a file, a pipe or a device; "-" is standard output
-- @return the file, as M.open returns it, with the field `path`
function M.destination(target)
  local about <const> = target ~= "-" and uv.fs_stat(target)
  if about and about.type == "directory" then error(target .. ": expected a file, got a directory", 0) end
  local is_stream <const> = target == "-" or target == "/dev/stdout" or about and about.type ~= "file"
  target = not is_stream and about and uv.fs_realpath(target) or target -- a symbolic link stays a link
  local directory <const> = is_stream and (environment.get "TMPDIR" or "/tmp") or target:match "^(.*/)" or "."
  local self <const> = create(directory, is_stream and "a temporary file in " .. directory or target)
  self.target, self.directory = target, not is_stream and directory
  return self
end

--- Removes the name of the file unless `publish` needs it, so that nothing stays behind if the process is killed.
function File:hide()
  if self.directory or not self.path then return end
  uv.fs_unlink(self.path)
  self.path = nil
end

--- Appends texts.
-- @param ... strings
function File:write(...)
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

--- Makes the entries of a directory durable.
-- @tparam string path
function M.sync_directory(path)
  local about <const> = { name = path }
  local fd <const> = check(about, uv.fs_open(path, "r", 0))
  local ok <const>, why = uv.fs_fsync(fd)
  uv.fs_close(fd)
  check(about, ok, why)
end

local function copy_to_stream(self)
  self:hide() -- SIGPIPE can end the process
  local is_stdout <const> = self.target == "-" or self.target == "/dev/stdout"
  local about <const> = { name = is_stdout and "standard output" or self.target }
  local opened <close> = not is_stdout and check(about, io.open(self.target, "wb")) or nil
  local out <const> = opened or io.stdout
  for block in self:rewind():lines(M.BLOCK_BYTES) do check(about, out:write(block)) end
  check(about, out:flush())
end

--- Replaces the target, atomically and durably. A target that is no regular file gets a copy of the content.
function File:publish()
  if not self.directory then return copy_to_stream(self) end
  self:rewind()
  check(self, uv.fs_fsync(self.fd))
  check(self, uv.fs_rename(self.path, self.target))
  self.path = nil
  M.sync_directory(self.directory)
end

function File:__close()
  self.stream:close()
  uv.fs_close(self.fd)
  if self.path then uv.fs_unlink(self.path) end
end

return M
