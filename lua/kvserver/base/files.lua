--- Reads files, and creates, lists and removes directories.
--
--     local stream <close> = files.open(path)
--     local head <const> = stream and files.read(stream, path, 16)
--
-- Lua and luv return nil both for an I/O error and for a missing file or the end of a file. These functions return nil
-- only for the latter two, and raise an error as the string "PATH: reason".
local arguments = require "kvserver.base.arguments"
local environment = require "kvserver.environment"
local mistake = require "kvserver.base.mistake"
local program = require "kvserver.program"
local uv = require "luv"

local M = {}

local MODE <const> = 493 -- rwxr-xr-x
local ENTRIES_PER_READ <const> = 100
local DEFAULT_TMPDIR <const> = "/tmp"
local ENOENT <const>, ENOTDIR <const> = 2, 20
-- luv returns the name of an error, and Lua its number.
local IS_MISSING <const> = { ENOENT = true, ENOTDIR = true, [ENOENT] = true, [ENOTDIR] = true }

--- The maximum length of the path of a Unix socket on Linux.
M.SOCKET_PATH_BYTES_MAX = 107

local last_error -- the message that M.check has raised last
local reported_tmpdir -- the unusable TMPDIR that the user already knows about

--- Creates a directory if it does not exist. Its parent must exist.
-- @tparam string path
-- @treturn ?boolean true, or nil and an error message
function M.make_directory(path)
  local made, why, code = uv.fs_mkdir(path, MODE)
  if made or code == "EEXIST" then return true end
  return nil, code:find "^E%u" and why or ("%s: %s"):format(M.reason(why), path)
end

--- Returns the cause in an error message of luv, without its code and its path.
-- @tparam string why
-- @treturn string
function M.reason(why)
  local unknown <const> = why:match "^Unknown system error %-(%d+)" -- libuv does not know EDQUOT, ESTALE and others
  if unknown then return (program.error_text(tonumber(unknown)):gsub("^%u%l", string.lower)) end
  return why:match "^E[%u%d]+: ([^:]+)" or why
end

--- Returns the result of a call of luv or of Lua's io library, or raises its error.
-- @tparam string path the name of the file in the message
-- @param result
-- @tparam ?string why
-- @return the result, which may be nil if there is no error
function M.check(path, result, why)
  if result or not why then return result end
  local has_path <const> = why:sub(1, #path + 2) == path .. ": " -- as the messages of io.open have
  last_error = has_path and why or ("%s: %s"):format(path, M.reason(why))
  error(last_error, 0)
end

--- Returns whether an error that has just been caught is an I/O error of this module.
-- @param caught
-- @treturn boolean
function M.is_io_error(caught)
  return caught ~= nil and caught == last_error
end

local function unless_missing(path, result, why, code)
  if IS_MISSING[code] then return nil end
  return M.check(path, result, why)
end

--- Returns the attributes of a file, as uv.fs_stat does.
-- @tparam string path
-- @treturn ?table nil if the path does not exist
function M.stat(path)
  return unless_missing(path, uv.fs_stat(path))
end

--- Like M.stat, but does not follow a symbolic link.
-- @tparam string path
-- @treturn ?table
function M.lstat(path)
  return unless_missing(path, uv.fs_lstat(path))
end

--- Opens a file for reading.
-- @tparam string path
-- @treturn ?file nil if the path does not exist
function M.open(path)
  return unless_missing(path, io.open(path, "rb"))
end

--- Reads from a stream, as stream:read does.
-- @tparam file stream
-- @tparam string path the name of the file in an error message
-- @tparam string|integer format
-- @treturn ?string nil at the end of the file
function M.read(stream, path, format)
  return M.check(path, stream:read(format))
end

--- Moves the position of a stream, as stream:seek does.
-- @tparam file stream
-- @tparam string path the name of the file in an error message
-- @tparam[opt] string whence
-- @tparam[opt] integer offset
-- @treturn integer the new position
function M.seek(stream, path, whence, offset)
  return M.check(path, stream:seek(whence, offset))
end

--- Writes a file, and closes it. Some file systems report a failed write only at the close.
-- @tparam string path
-- @tparam string text
-- @tparam[opt="wb"] string mode as for io.open
function M.write(path, text, mode)
  local file <close> = M.check(path, io.open(path, mode or "wb"))
  M.check(path, file:write(text))
  M.check(path, file:close())
end

--- Creates a new directory in TMPDIR. Uses /tmp if TMPDIR is not set, and after a warning also if it is unusable.
-- @tparam string purpose a word that becomes part of the directory's name
-- @tparam[opt] integer socket_name_bytes the directory is for Unix sockets with names of up to this length. If their
-- paths would be too long in TMPDIR, the function uses /tmp
-- @treturn string an absolute path, so that it is also valid for a program with another working directory
function M.make_temporary(purpose, socket_name_bytes)
  local name <const>, tmpdir <const> = ("/kvserver-%s-XXXXXX"):format(purpose), environment.get "TMPDIR"
  if tmpdir then
    local parent <const> = (tmpdir:find "^/" and tmpdir or (uv.cwd() or ".") .. "/" .. tmpdir):gsub("/+$", "")
    if not socket_name_bytes or #parent + #name + #"/" + socket_name_bytes <= M.SOCKET_PATH_BYTES_MAX then
      local path <const>, why = uv.fs_mkdtemp(parent .. name)
      if path then return path end
      if reported_tmpdir ~= tmpdir then
        arguments.warn(("TMPDIR: cannot create a directory in %s: %s; using %s instead"):format(tmpdir, M.reason(why),
          DEFAULT_TMPDIR))
      end
      reported_tmpdir = tmpdir
    end
  end
  local path <const>, why = uv.fs_mkdtemp(DEFAULT_TMPDIR .. name)
  return path or mistake.raise(("cannot create a directory in %s: %s; set TMPDIR to a writable directory%s")
    :format(DEFAULT_TMPDIR, M.reason(why), socket_name_bytes and " with a short path" or ""))
end

-- Returns the entries of a directory: {{name =, type =}, ...}; an empty list if the directory does not exist. Does not
-- use uv.fs_scandir, which leaks an entry of the Lua registry in each call.
local function entries_of(path)
  local directory <const> = unless_missing(path, uv.fs_opendir(path, nil, ENTRIES_PER_READ))
  local all <const> = {}
  if not directory then return all end
  local _ <close> = setmetatable({}, { __close = function() uv.fs_closedir(directory) end })
  repeat
    local some <const> = M.check(path, uv.fs_readdir(directory))
    table.move(some or {}, 1, #(some or {}), #all + 1, all)
  until not some
  return all
end

--- Returns the names in a directory.
-- @tparam string path
-- @treturn {string,...} sorted; empty if the directory does not exist
function M.names(path)
  local list = {}
  for i, entry in ipairs(entries_of(path)) do list[i] = entry.name end
  table.sort(list)
  return list
end

--- Like M.names, for a directory that may well be unreadable, such as that of another user's process in /proc.
-- @tparam string path
-- @treturn {string,...} sorted; empty after any error
function M.visible_names(path)
  local ok <const>, names <const> = pcall(M.names, path)
  return ok and names or {}
end

--- Removes a file or link, or a directory with its contents. Does nothing if the path does not exist.
-- @tparam string path
-- @treturn ?boolean true, or nil and an error message
function M.remove_tree(path)
  local status <const>, why <const>, code <const> = uv.fs_lstat(path)
  if IS_MISSING[code] then return true end
  if not status then return nil, why end
  if status.type ~= "directory" then return uv.fs_unlink(path) end
  for _, name in ipairs(M.visible_names(path)) do M.remove_tree(path .. "/" .. name) end
  return uv.fs_rmdir(path) -- fails if anything has stayed
end

local function add_files(path, prefix, list)
  for _, entry in ipairs(entries_of(path)) do
    if (entry.type or "unknown") == "unknown" then -- some file systems do not tell the type in a listing
      entry.type = (M.lstat(path .. "/" .. entry.name) or {}).type
    end
    if entry.type == "directory" and entry.name ~= "lost+found" then -- only root can read that one
      add_files(path .. "/" .. entry.name, prefix .. entry.name .. "/", list)
    elseif entry.type == "file" then
      list[#list + 1] = prefix .. entry.name
    end
  end
end

--- Returns the regular files in a directory and its subdirectories.
-- @tparam string path
-- @treturn {string,...} paths relative to the directory, sorted; empty if the directory does not exist
function M.list(path)
  local list = {}
  add_files(path, "", list)
  table.sort(list)
  return list
end

--- Returns the total size of the regular files in a directory and its subdirectories.
-- @tparam string path
-- @treturn integer bytes
function M.tree_bytes(path)
  local bytes = 0
  for _, name in ipairs(M.list(path)) do
    local about <const> = M.lstat(path .. "/" .. name) -- the file may have been removed since it was listed
    bytes = bytes + (about and about.size or 0)
  end
  return bytes
end

return M
