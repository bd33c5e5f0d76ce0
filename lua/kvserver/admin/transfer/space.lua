--- Keeps backups and exports from taking the disk space that a node on this machine needs.
--
--     local room <const> = space.new(node)
--     local file <close> = spool.destination "kv.backup"
--     room:guard(file) -- its writes now fail before those of the node do
--
-- A node's space is the free space of its file system plus its log and snapshots. The node refuses growth when the
-- size S of a snapshot reaches 40 % of this space (src/raft/storage/disk_budget.h). So no file may reduce the space
-- below 3 S, and old backups make way until it is 4 S, as the sizing rule asks. Both have a margin for small data.
--
-- The nodes are found in /proc, so only those are seen whose processes this user may inspect.
local files = require "kvserver.base.files"
local json = require "kvserver.json"
local program = require "kvserver.program"
local uv = require "luv"

local M = {}

local LEAST <const> = { snapshots = 3, margin_bytes = 16 << 20 }
local AMPLE <const> = { snapshots = 4, margin_bytes = 448 << 20 }
local MARGIN_SHARE <const> = 4 -- on a small disk, a margin is at most this share of what the node and the files have
local SMALL_SHARE <const> = 64 -- a file below this share of S makes no difference, even if the store is full
local GROWTH_MAX <const> = 8 -- S is less than this multiple of a node's files
local STEP_BYTES <const> = 1 << 22 -- the space is measured again after this much, because others write, too
local ENOSYS <const> = 38

local function command_of(pid)
  local file <close> = io.open(("/proc/%s/comm"):format(pid))
  return file and file:read "l" or ""
end

-- Returns the data directories that nodes have open: `name`, and a `path` that is also valid outside a container.
local function find_directories()
  local found <const>, own <const> = {}, command_of "self"
  for _, pid in ipairs(files.visible_names "/proc") do
    local command <const>, paths <const> = pid:find "^%d" and command_of(pid) or "", {}
    local is_kvserver <const> = command == own or command:find "kvserver"
    for _, fd in ipairs(is_kvserver and files.visible_names("/proc/" .. pid .. "/fd") or {}) do
      local path <const> = ("/proc/%s/fd/%s"):format(pid, fd)
      paths[uv.fs_readlink(path) or ""] = path
    end
    for name, path in pairs(paths) do
      if paths[name .. "/LOCK"] then found[#found + 1] = { name = name, path = path } end
    end
  end
  return found
end

-- The subvolumes of btrfs have different device numbers, but report the same figures.
local function share_space(path, of_node)
  local one <const>, why <const>, code <const> = program.disk_space(path)
  if code == ENOSYS then return false end -- the file system has no figures
  files.check(path, one, why)
  local other <const> = program.disk_space(of_node) -- a failing disk elsewhere must not prevent a backup
  if one.total_bytes == 0 or other and other.total_bytes ~= one.total_bytes then return false end
  if other and other.free_bytes == one.free_bytes then return true end
  return files.check(path, uv.fs_stat(path)).dev == (uv.fs_stat(of_node) or {}).dev -- best effort
end

-- Returns the size of a node's log and snapshots, and the free space beside them.
local function measure(directory)
  local own <const> = files.tree_bytes(directory.path .. "/wal") + files.tree_bytes(directory.path .. "/snap")
  return own, files.check(directory.name, program.disk_space(directory.path)).available_bytes
end

local Room = {}
Room.__index = Room

--- Looks for the nodes of this machine.
-- @param[opt] node the connection of a console (see kvserver.tools.session.node); without it, S is estimated
-- @return the room. After `guard`, it may have the fields `data_bytes` (S), `cluster` and `index` of the cluster
function M.new(node)
  return setmetatable({ node = node, directories = find_directories() }, Room)
end

local function nodes_beside(self, path)
  local list <const> = {}
  for _, directory in ipairs(self.directories) do
    if share_space(path, directory.path) then list[#list + 1] = directory end
  end
  return list
end

-- Returns the bytes that the neediest of the directories lacks (negative: it has so many to spare), and its name.
local function shortage(self, directories, level, other_bytes)
  local most, name = -math.huge, nil
  for _, directory in ipairs(directories) do
    local ok <const>, own <const>, free <const> = pcall(measure, directory)
    if not ok and uv.fs_readlink(directory.path) == directory.name then
      error(("cannot tell how much space the node in %s needs: %s"):format(directory.name, own), 0)
    end
    if ok and own > 0 then -- otherwise the node has stopped
      local bytes <const> = free + own
      local lack <const> = level.snapshots * math.min(self.data_bytes or own, GROWTH_MAX * own)
        + math.min(level.margin_bytes, (bytes + other_bytes) // MARGIN_SHARE) - bytes
      if lack > most then most, name = lack, directory.name end
    end
  end
  return most, name
end

-- Asks the cluster for S, unless the disk has room for any S. Only etcd's API tells it.
local function learn_size(self, directories)
  local worst <const> = { snapshots = 2 * GROWTH_MAX * AMPLE.snapshots, margin_bytes = AMPLE.margin_bytes }
  if self.data_bytes or not self.node or shortage(self, directories, worst, 0) <= 0 then return end
  local response <const> = self.node:http():http("POST", "/v3/maintenance/status", { body = "{}" })
  local status <const> = response and response.status == 200 and json.decode(response.body)
  if type(status) ~= "table" then return end
  self.data_bytes, self.index = math.tointeger(tonumber(status.dbSize)), math.tointeger(tonumber(status.raftIndex))
  self.cluster = response.headers["x-cluster"]
end

--- Sets the fields of the cluster (see M.new) if a node could need the space of a directory.
-- @tparam string path the directory
function Room:examine(path)
  learn_size(self, nodes_beside(self, path))
end

--- Returns how many bytes the backups in a directory must give up.
-- @tparam string path the directory
-- @tparam integer backups_bytes the size of these backups
-- @tparam boolean needs_next true: so that the next backup fits; false: so that the node's data can grow
-- @treturn number at most 0 if nothing is lacking
function Room:lacks(path, backups_bytes, needs_next)
  local directories <const> = nodes_beside(self, path)
  local level <const> = needs_next and { snapshots = LEAST.snapshots + 1, margin_bytes = LEAST.margin_bytes } or AMPLE
  return (shortage(self, directories, level, backups_bytes))
end

--- Makes the writes to a file raise an error before they take the space that a node needs.
-- @param file a file or a stream of kvserver.admin.transfer.spool
function Room:guard(file)
  if not file.fd or files.check(file.name, uv.fs_fstat(file.fd)).type ~= "file" then return end
  local directories <const> = nodes_beside(self, "/proc/self/fd/" .. file.fd)
  if not directories[1] then return end
  learn_size(self, directories)
  local written, allowed = 0, 0
  function file.before_write(bytes)
    written = written + bytes
    if written <= math.max(allowed, (self.data_bytes or 0) // SMALL_SHARE) then return end
    local lack <const>, name <const> = shortage(self, directories, LEAST, written - bytes)
    if lack + bytes > 0 then
      error(("%s: the node in %s needs the rest of this disk; write to another disk, or free some space")
        :format(file.name, name), 0)
    end
    allowed = written + math.min(STEP_BYTES, -(lack + bytes))
  end
end

return M
