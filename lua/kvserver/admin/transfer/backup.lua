--- The admin command `backup`: downloads a backup, verifies it, and deletes old ones.
--
--     backup.run(node, "/var/backups/kv", { keep = 24 })
--     --> { path = "/var/backups/kv/kvserver-20260102T030405.678Z-26bb8e88a4b46731.backup", ... }
--
-- The names in a directory contain the id of the cluster. So a cluster that was wiped and created again cannot replace
-- the good backups of its predecessor with empty ones, and several clusters can share a directory.
local backups = require "kvserver.node.backup"
local files = require "kvserver.base.files"
local json = require "kvserver.json"
local link = require "kvserver.admin.transfer.link"
local spool = require "kvserver.admin.transfer.spool"
local uv = require "luv"

local M = {}

local ABANDONED_SECONDS <const> = 24 * 3600 -- an unfinished file of this age belongs to a process that was killed
local OWN_NAME <const> = "^kvserver%-%d+T%d+%.%d%d%dZ%-(%x+)%.backup$"

local function new_name(directory, cluster)
  local seconds <const>, microseconds = uv.gettimeofday()
  for ms = seconds * 1000 + microseconds // 1000, math.maxinteger do
    local name <const> = ("kvserver-%s.%03dZ-%s.backup"):format(os.date("!%Y%m%dT%H%M%S", ms // 1000), ms % 1000,
      cluster)
    if not uv.fs_lstat(directory .. name) then return name end
  end
end

-- Deletes all but `keep` backups of a cluster. The new one always stays, even if the clock has gone back.
local function delete_old(directory, cluster, new, keep)
  local names <const>, deleted <const>, kept = files.names(directory), json.array {}, 1
  for i = #names, 1, -1 do
    local path <const> = directory .. names[i]
    local about <const> = path ~= new and uv.fs_lstat(path)
    local is_file <const> = about and about.type == "file"
    if is_file and names[i]:match(OWN_NAME) == cluster then
      kept = kept + 1
      if kept > keep then
        local ok <const>, why, code = uv.fs_unlink(path)
        if not ok and code ~= "ENOENT" then error(("%s is written, but an old one stays: %s"):format(new, why), 0) end
        deleted[#deleted + 1] = path
      end
    elseif is_file and names[i]:find(spool.UNFINISHED, 1, true) == 1
      and about.mtime.sec < os.time() - ABANDONED_SECONDS then
      uv.fs_unlink(path)
    end
  end
  return deleted
end

-- Returns the path with a slash at its end if it means a directory, and creates this directory if it is missing.
local function directory_of(path, keep)
  local about <const> = path ~= "-" and uv.fs_stat(path)
  local is_directory <const> = about and about.type == "directory"
  if not is_directory and not keep and not path:find "/$" then return nil end
  if path == "-" or about and not is_directory then error(path .. ": expected a directory, because of keep", 0) end
  if not about then
    local made <const>, why = files.make_directory(path)
    if not made then error(why, 0) end
    spool.sync_directory(path .. "/..")
  end
  return path:gsub("/+$", "") .. "/"
end

--- Writes a backup. Raises an error if it fails; then no file has changed.
-- @param node the connection of a console (see kvserver.tools.console.node)
-- @tparam string path a file, a directory, or "-" for standard output
-- @tparam[opt] table options `keep`: the number of backups that stay in the directory
-- @treturn table `path`, `bytes`, `index`, `keys`; with `keep` also `deleted`, a list of paths
function M.run(node, path, options)
  if path == "" then error("path: expected a file or a directory, got an empty string", 0) end
  local keep <const> = options and options.keep
  local directory <const> = directory_of(path, keep)
  local file <close> = spool.destination(directory and directory .. "kvserver.backup" or path)
  local response <const> = link.download(node, "/backup?read=readindex", file)
  if response.status ~= 200 then error(link.error_text(response), 0) end
  local report <const>, why = backups.look(file.path)
  if not report or not report.ok then error("the download is no valid backup: " .. (why or report.reason), 0) end
  local cluster <const> = report.cluster or "0"
  if directory then
    path = directory .. new_name(directory, cluster)
    file.target, file.directory = path, directory
  end
  file:publish()
  return {
    path = path, bytes = report.bytes, index = report.index, keys = report.keys,
    deleted = keep and delete_old(directory, cluster, path, keep) or nil,
  }
end

return M
