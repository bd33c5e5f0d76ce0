--- Temporary directories for specs, with functions that read and write their files.
--
--     local directory = require "spec.support.directory"
--     local dir <close> = directory.new()
--     dir:write("FORMAT", "{}")
local files = require "kvserver.base.files"
local uv = require "luv"

local M = {}

local Directory = {}
Directory.__index = Directory

--- Creates an empty directory. It is removed with its content when the `<close>` variable goes out of scope.
-- @tparam[opt] string parent the directory that contains the new one; the default is $TMPDIR or /tmp
-- @treturn table the directory, a `<close>` value with the field `path`
function M.new(parent)
  local path = assert(uv.fs_mkdtemp((parent or os.getenv("TMPDIR") or "/tmp") .. "/kvserver-spec-XXXXXX"))
  return setmetatable({ path = path }, Directory)
end

--- Returns the content of a file anywhere on the disk.
function M.read_file(path)
  local file <close> = assert(io.open(path, "rb"))
  return file:read "a"
end

--- Removes the directory with its content.
function Directory:remove()
  files.remove_tree(self.path)
end

Directory.__close = Directory.remove

function Directory:read(name) return M.read_file(self.path .. "/" .. name) end

--- Writes a file. Replaces an existing file.
function Directory:write(name, text)
  local file <close> = assert(io.open(self.path .. "/" .. name, "wb"))
  assert(file:write(text))
end

--- Returns the sorted names of the files and directories in this directory, or in its subdirectory `below`.
function Directory:names(below)
  local found = {}
  local listed = assert(uv.fs_scandir(self.path .. "/" .. (below or "")))
  for name in uv.fs_scandir_next, listed do found[#found + 1] = name end
  table.sort(found)
  return found
end

--- Returns the path of the last log segment of a data directory.
-- @tparam[opt=""] string below path of the data directory relative to this one, ending with "/"
-- @treturn string the path of the segment, relative to this directory
function Directory:last_segment(below)
  local last
  for _, name in ipairs(self:names((below or "") .. "wal")) do
    if name:find("^%x+%.wal$") then last = name end
  end
  return (below or "") .. "wal/" .. last
end

return M
