--- Names the backups in a directory, and deletes the old ones.
--
--     local path <const> = "backups/" .. rotation.new_name("backups/", cluster)
--     ... write the backup ...
--     rotation.delete_old(path, index, 24, room, deleted)
--
-- The names contain the id of the cluster. So a cluster that was wiped and created again cannot replace the good
-- backups of its predecessor with empty ones, and several clusters can share a directory.
--
-- The age of a backup is its log index, because the time in its name is only as good as the clock was.
local arguments = require "kvserver.base.arguments"
local files = require "kvserver.base.files"
local uv = require "luv"

local M = {}

local OWN_NAME <const> = "^kvserver%-%d+T%d+%.%d%d%dZ%-(%x+)%.backup$"
local HEADER <const> = '^{"format":"kvserver%-snapshot","version":%d+,"last_index":(%d+)'
local HEADER_BYTES <const> = 100
local ENOENT <const>, EACCES <const> = 2, 13

--- Returns an unused name with the current time.
-- @tparam string directory with a slash at its end
-- @tparam string cluster the id of the cluster
-- @treturn string
function M.new_name(directory, cluster)
  local seconds <const>, microseconds = uv.gettimeofday()
  for ms = seconds * 1000 + microseconds // 1000, math.maxinteger do
    local name <const> = ("kvserver-%s.%03dZ-%s.backup"):format(os.date("!%Y%m%dT%H%M%S", ms // 1000), ms % 1000,
      cluster)
    if not files.lstat(directory .. name) then return name end
  end
end

-- Returns the log index of a backup; nil if the file is gone, is damaged, or belongs to another user.
local function index_of(path)
  local file <close>, why <const>, code <const> = io.open(path, "rb")
  if code == ENOENT or code == EACCES then return nil end
  files.check(path, file, why)
  return math.tointeger((files.read(file, path, HEADER_BYTES) or ""):match(HEADER))
end

--- Returns the log index of a backup that has a name from M.new_name.
-- @tparam string path
-- @treturn ?integer nil for all other files
function M.index_of_own(path)
  return path:match("[^/]*$"):find(OWN_NAME) and index_of(path)
end

-- Returns the backups of the same cluster that precede the new one, newest first. Warns of the others. Since names
-- begin with the time, the order of paths is the order of their times.
local function find_older(new, new_index, is_quiet)
  local directory <const>, new_name = new:match "^(.*/)(.*)$"
  local older <const>, previous_index = {}, 0
  for _, name in ipairs(files.names(directory)) do
    local path <const> = directory .. name
    local about <const> = path ~= new and name:match(OWN_NAME) == new_name:match(OWN_NAME) and files.lstat(path)
    if about and about.type == "file" then
      local index <const> = index_of(path) or path < new and previous_index -- if unreadable, the name gives its place
      if index and index <= new_index then
        older[#older + 1] = { path = path, index = index, is_future = path > new, bytes = about.size }
        previous_index = index
      elseif not is_quiet then
        arguments.warn(("%s seems newer than the new backup, so it stays and is not counted"):format(path))
      end
    end
  end
  table.sort(older, function(a, b)
    if a.index ~= b.index then return a.index > b.index end
    if a.is_future ~= b.is_future then return b.is_future end
    return a.path > b.path
  end)
  return older
end

-- Returns how many of the older backups stay: at most `count`, and fewer if a node on this disk needs their space.
local function count_staying(older, count, new, room, needs_next)
  local total = 0
  for _, backup in ipairs(older) do total = total + backup.bytes end
  local lack, staying = room:lacks(new:match "^.*/", total, needs_next), #older
  while staying > count or staying > (needs_next and 1 or 0) and lack > 0 do
    lack, staying = lack - older[staying].bytes, staying - 1
  end
  if staying < math.min(count, #older) then
    arguments.warn(("%s: only %d of the older backups stay, because a node needs the space of this disk; use another "
      .. "disk to keep more"):format(new:match "^.*/", staying))
  end
  return staying
end

local function delete_after(older, staying, new, deleted)
  local earliest_kept = new
  for place, backup in ipairs(older) do
    local path <const> = backup.path
    if place <= staying then
      if path < earliest_kept then earliest_kept = path end
    else
      local ok <const>, why, code = uv.fs_unlink(path)
      if not ok and code ~= "ENOENT" then
        error(("%s is %s, but an old one stays: %s: %s"):format(new, files.lstat(new) and "written" or "due", path,
          files.reason(why)), 0)
      end
      deleted[#deleted + 1] = path
      if path > earliest_kept then
        arguments.warn(("deleted %s, because its data is no newer than that of %s; the time in one of these names is "
          .. "wrong, so check the clock"):format(path, earliest_kept))
      end
    end
  end
end

--- Deletes the oldest backups of a cluster if the next one would not fit beside a node. The newest one always stays.
-- The parameters are those of M.delete_old, but `new` is not written yet.
-- @tparam string new
-- @tparam integer index
-- @param room
-- @tparam {string,...} deleted
function M.make_room(new, index, room, deleted)
  local older <const> = find_older(new, index, true)
  delete_after(older, count_staying(older, #older, new, room, true), new, deleted)
end

--- Deletes all but the newest backups of a cluster. Warns on standard error if their names suggest another order, or if
-- fewer stay because of a node on the same disk. Raises an error if a file cannot be deleted.
-- @tparam string new the path of the new backup, which always stays; its name is from M.new_name
-- @tparam integer index the log index of the new backup
-- @tparam integer keep the highest number of backups that stay
-- @param room see kvserver.admin.transfer.space
-- @tparam {string,...} deleted the function appends the deleted paths
function M.delete_old(new, index, keep, room, deleted)
  local ok <const>, older <const> = pcall(find_older, new, index)
  if not ok then error(("%s is written, but the old ones stay: %s"):format(new, older), 0) end
  delete_after(older, count_staying(older, keep - 1, new, room, false), new, deleted)
end

--- Deletes the oldest backups of a cluster while a node on the same disk needs their space. The newest one stays.
-- @tparam string directory with a slash at its end
-- @param room see kvserver.admin.transfer.space
-- @treturn {string,...} the deleted paths
function M.prune(directory, room)
  local deleted <const> = {}
  room:examine(directory)
  if not (room.cluster and room.index) then return deleted end
  local older <const> = find_older(directory .. M.new_name(directory, room.cluster), room.index, true)
  local newest <const> = table.remove(older, 1)
  if newest then delete_after(older, count_staying(older, #older, newest.path, room, false), newest.path, deleted) end
  return deleted
end

return M
