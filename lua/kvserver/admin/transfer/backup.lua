--- The admin command `backup`: downloads a backup, and verifies it while it arrives.
--
--     backup.run(node, "/var/backups/kv", { keep = 24 })
--     --> { path = "/var/backups/kv/kvserver-20260102T030405.678Z-26bb8e88a4b46731.backup", ... }
--
-- Standard output and other streams get each piece as soon as it is checked, so they need no temporary file. If the
-- download fails, they lack the last line of the backup, and every reader of backups refuses them.
local arguments = require "kvserver.base.arguments"
local datadir = require "kvserver.datadir"
local endpoints = require "kvserver.admin.endpoints"
local errors = require "kvserver.errors"
local files = require "kvserver.base.files"
local json = require "kvserver.json"
local link = require "kvserver.admin.transfer.link"
local newer_backup = require "kvserver.admin.transfer.newer_backup"
local rotation = require "kvserver.admin.transfer.rotation"
local space = require "kvserver.admin.transfer.space"
local spool = require "kvserver.admin.transfer.spool"

local M = {}

local INVALID <const> = "the download is no valid backup: "
local HEAD_BYTES <const> = 4096 -- enough to recognize the header of a newer version
local CLUSTER <const> = '^{"format":"kvserver%-snapshot",[^\n]-"cluster":"(%x+)"'

-- Stands between a link and a file or a stream of kvserver.admin.transfer.spool, and checks all that passes.
local Verifier = {}
Verifier.__index = Verifier

function Verifier:clear()
  self:__close()
  self.check, self.head = datadir.begin_check(), ""
  self.out:clear()
end

function Verifier:write(piece)
  local unchecked = piece
  if self.head then
    local head <const> = self.head .. piece
    local newer <const> = newer_backup.begin_check(head)
    self.head = not newer and #head < HEAD_BYTES and head or nil
    if newer then
      self:__close()
      self.check, unchecked = newer, head
    end
  end
  local ok <const>, _, why = self.check:feed(unchecked)
  if not ok then error(INVALID .. why, 0) end
  self.out:write(piece)
end

function Verifier:__close()
  local _ <close> = self.check
end

-- Returns the figures of the backup (see check_snapshot of kvserver.datadir).
local function download(node, out)
  local verifier <close> = setmetatable({
    out = out, is_stream = out.is_stream, is_terminal = out.is_terminal,
  }, Verifier)
  local response <const> = link.download(node, "/backup?read=readindex", verifier)
  if response.status ~= 200 then error(link.failure(response)) end
  local found <const> = verifier.check:finish()
  if found.what then error(INVALID .. found.what, 0) end
  return found
end

-- Raises an error unless the path is missing, an empty file, or a backup of this cluster. A node that has lost its disk
-- can start as a new, empty cluster, whose backup must not replace the only copy of the data.
local function check_replaceable(path, cluster)
  local function refuse(what)
    error(("%s: %s, so it is not replaced; move it away, or name another file or a directory"):format(path, what), 0)
  end
  local about <const> = files.lstat(path)
  if not about then return end
  if about.type ~= "file" then refuse "does not lead to a regular file" end
  local file <close>, problem = io.open(path, "rb")
  local head
  if file then head, problem = file:read(HEAD_BYTES) end
  if problem then refuse(("cannot be read (%s)"):format(problem:match "[^:]*$":gsub("^ ", ""))) end
  if not head then return end
  local owner <const> = head:match(CLUSTER)
  if not owner then refuse "is not a backup of this cluster" end
  if owner ~= cluster then refuse(("is a backup of another cluster (%s, not %s)"):format(owner, cluster)) end
end

-- Returns the path with a slash at its end if it means a directory, and creates this directory if it is missing.
local function directory_of(path, keep)
  local about <const> = path ~= "-" and files.stat(path)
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

--- Writes a backup. Raises an error if it fails; then a stream can have a part of the backup, but no file has
-- changed, except that old backups can have made way for a node on the same disk.
-- @param connection the connection of a console (see kvserver.tools.session.node)
-- @tparam string path a file, a directory, a pipe, or "-" for standard output. An existing file must be empty, or a
-- backup of the same cluster
-- @tparam[opt] table options `keep`: the highest number of backups that stay in the directory
-- @treturn table `path`, `bytes`, `index`, `keys`; with `keep` also `deleted`, a list of paths; for a backup of a
-- newer version also `unverified`, the text of the warning
-- @treturn table the figures of the backup (see check_snapshot of kvserver.datadir)
function M.write(connection, path, options)
  if path == "" then error("path: expected a file or a directory, got an empty string", 0) end
  local keep <const> = options and options.keep
  local node <close> = endpoints.of_one_cluster(connection)
  local directory <const> = directory_of(path, keep)
  local target <const> = directory and directory .. "kvserver.backup" or path
  local out <close> = spool.is_stream(target) and spool.stream(target) or spool.destination(target)
  local room <const>, deleted <const> = space.new(node), keep and json.array {}
  room:guard(out)
  if keep and room.cluster and room.index then
    rotation.make_room(directory .. rotation.new_name(directory, room.cluster), room.index, room, deleted)
  end
  local ok <const>, found = pcall(download, node, out)
  if not ok and not out.has_data then error(found, 0) end
  if not ok then
    error(errors.failure(errors.kind_of(found), ("%s; %s has only a part of the backup"):format(found, out.name)))
  end
  if directory then
    path = directory .. rotation.new_name(directory, found.cluster or "0")
    out.target, out.directory = path, directory
  end
  if not out.is_stream then check_replaceable(out.target, found.cluster) end
  out:publish()
  if found.unverified and not (spool.is_stdout(target) and spool.is_stderr_merged()) then
    arguments.warn(found.unverified) -- never into the backup itself
  end
  room.data_bytes = found.bytes
  if keep then rotation.delete_old(path, found.index, keep, room, deleted) end
  return {
    path = path, bytes = found.bytes, index = found.index, keys = found.keys, unverified = found.unverified,
    deleted = deleted,
  }, found
end

--- Runs the admin command.
-- @param ... the arguments of M.write
-- @treturn table its first result
function M.run(...)
  return (M.write(...))
end

--- Deletes old backups if a node on the same disk needs their space, without writing a new one.
-- @param node the connection of a console
-- @tparam string path a directory; if it is missing, nothing is deleted
-- @treturn table `deleted`, a list of paths
function M.prune(node, path)
  local about <const> = files.stat(path)
  if about and about.type ~= "directory" then error(path .. ": expected a directory", 0) end
  return { deleted = json.array(about and rotation.prune(path:gsub("/+$", "") .. "/", space.new(node)) or {}) }
end

return M
