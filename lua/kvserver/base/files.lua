--- Creates, lists and removes directories.
local uv = require "luv"

local M = {}

local MODE <const> = 493 -- rwxr-xr-x
local ENTRIES_PER_READ <const> = 100

--- Creates a directory if it does not exist. Its parent must exist.
-- @tparam string path
-- @treturn ?boolean true, or nil and an error message
function M.make_directory(path)
  local made, why, code = uv.fs_mkdir(path, MODE)
  if made or code == "EEXIST" then return true end
  return nil, why
end

--- Creates a new directory in /tmp. The path is short, so that the directory can contain Unix sockets.
-- @tparam string purpose a word that becomes part of the directory's name
-- @treturn string the path
function M.make_temporary(purpose)
  return assert(uv.fs_mkdtemp(("/tmp/kvserver-%s-XXXXXX"):format(purpose)))
end

-- Returns the entries of a directory: {{name =, type =}, ...}; an empty list if the directory does not exist. Does not
-- use uv.fs_scandir, which leaks an entry of the Lua registry in each call.
local function entries_of(path)
  local directory <const> = uv.fs_opendir(path, nil, ENTRIES_PER_READ)
  local all <const> = {}
  if not directory then return all end
  repeat
    local some <const> = uv.fs_readdir(directory)
    table.move(some or {}, 1, #(some or {}), #all + 1, all)
  until not some
  uv.fs_closedir(directory)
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

--- Removes a file or link, or a directory with its contents. Does nothing if the path does not exist.
-- @tparam string path
-- @treturn ?boolean true, or nil and an error message
function M.remove_tree(path)
  local status <const> = uv.fs_lstat(path)
  if not status then return true end
  if status.type ~= "directory" then return uv.fs_unlink(path) end
  for _, name in ipairs(M.names(path)) do M.remove_tree(path .. "/" .. name) end
  return uv.fs_rmdir(path)
end

local function add_files(path, prefix, list)
  for _, entry in ipairs(entries_of(path)) do
    if entry.type == "directory" then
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
    local about <const> = uv.fs_lstat(path .. "/" .. name) -- the file may have been removed since it was listed
    bytes = bytes + (about and about.size or 0)
  end
  return bytes
end

return M
