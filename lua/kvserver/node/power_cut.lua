--- Simulates a power cut of a real node: undoes the changes in its data directory that were not synced to disk.
--
--     local power_cut = require "kvserver.node.power_cut"
--     power_cut.undo("kvdata")
--
-- With `--enable-faults`, a node writes a journal of its changes (see src/faults/disk.h). The node must not write while
-- this module undoes changes. src/raft/storage/disk.h defines which changes can survive a power cut.
local files = require "kvserver.base.files"
local uv = require "luv"

local M = {}

local SECTOR_BYTES <const> = 512
local FORMAT <const> = "<I4 B I8 I8 I8 I8 s2 s2 s4"
local KINDS <const> = { "write", "truncate", "sync", "create", "rename", "remove", "make", "sync_directory" }
local MODE <const> = 420 -- rw-r--r--

-- ---- random choices ----

local NEVER <const> = { survives = function() return false end }

-- Returns functions that choose which unsynced changes survive. Without a seed, no unsynced change survives.
local function random_choices(seed)
  local state = seed
  local function draw()
    state = state + 0x9e3779b97f4a7c15
    local z = (state ~ (state >> 30)) * 0xbf58476d1ce4e5b9
    z = (z ~ (z >> 27)) * 0x94d049bb133111eb
    return (z ~ (z >> 31)) >> 1
  end
  return {
    survives = function() return seed ~= nil and draw() % 2 == 0 end,
    up_to = function(most) return seed ~= nil and draw() % (most + 1) or 0 end,
  }
end

-- ---- the journal ----

local function read_journal(path)
  local file <close> = files.open(path)
  local text <const> = file and files.read(file, path, "a") or ""
  local records, at = {}, 1
  while at + 3 < #text and at + 3 + string.unpack("<I4", text, at) <= #text do
    local _, kind, inode, offset, size, size_before, name, other, bytes, next = string.unpack(FORMAT, text, at)
    records[#records + 1] = {
      at = at - 1, kind = KINDS[kind], inode = inode, offset = offset, size = size, size_before = size_before,
      name = name, other = other, bytes = bytes,
    }
    at = next
  end
  return records
end

local function highest(map, key, value)
  map[key] = math.max(map[key] or 0, value)
end

local is_name_change <const> = { create = true, rename = true, remove = true, make = true }

-- Marks the changes that survive. All synced changes survive. In each directory, the oldest unsynced name changes also
-- survive, and their number is random. A name change creates, renames or removes a file.
local function mark_durable(records, random)
  local synced_files, synced_directories, waiting, order = {}, {}, {}, {}
  for _, record in ipairs(records) do
    if record.kind == "sync" then highest(synced_files, record.inode, record.offset) end
    if record.kind == "sync_directory" then highest(synced_directories, record.name, record.offset) end
  end
  for _, record in ipairs(records) do
    local directory = record.name:match("^(.*)/[^/]*$") or ""
    if not is_name_change[record.kind] then
      record.durable = record.at < (synced_files[record.inode] or 0)
    elseif record.at < (synced_directories[directory] or 0) then
      record.durable = true
    else
      if not waiting[directory] then
        waiting[directory] = {}
        order[#order + 1] = directory
      end
      table.insert(waiting[directory], record)
    end
  end
  for _, directory in ipairs(order) do
    for i = 1, random.up_to(#waiting[directory]) do waiting[directory][i].durable = true end
  end
end

-- ---- undoing content changes ----

-- A file whose changes are being undone, beginning with the newest change. Changes survive in the sectors that `kept`
-- lists, and in all sectors from `kept_from` on. `kept_end` is the offset after the last byte that survives.
local File = {}
File.__index = File

-- Returns whether a newer change of this sector survives. If so, the older changes of the sector must not be undone.
function File:survived(sector)
  return self.kept[sector] or sector >= self.kept_from
end

function File:size()
  return assert(uv.fs_fstat(self.fd)).size
end

function File:restore(from, bytes)
  if #bytes > 0 then assert(uv.fs_write(self.fd, bytes, from)) end
end

-- Replaces the bytes [at, stop) of a sector with `old_bytes`. If the old file ended inside this range, `old_bytes` is
-- shorter than the range. Zeros then fill the rest of the range, but not beyond `kept_end`.
function File:undo_sector(at, stop, old_bytes)
  self:restore(at, old_bytes)
  local zeros <const> = math.min(stop, self.kept_end) - (at + #old_bytes)
  if zeros > 0 then self:restore(at + #old_bytes, ("\0"):rep(zeros)) end
end

-- Restores the bytes [from, to) that were overwritten or cut off, except in sectors that survive. Begins with the last
-- sector, because restoring a sector depends on whether later sectors survive.
function File:undo_bytes(old, from, to, end_then, random)
  local stop = to
  while stop > from do
    local sector <const> = (stop - 1) // SECTOR_BYTES
    local at <const> = math.max(from, sector * SECTOR_BYTES)
    if self:survived(sector) then
      goto continue
    elseif random.survives() then
      self.kept[sector] = true
      self.kept_end = math.max(self.kept_end, math.min(end_then, (sector + 1) * SECTOR_BYTES))
    else
      self:undo_sector(at, stop, old:sub(at - from + 1, stop - from))
    end
    ::continue::
    stop = at
  end
end

function File:shrink(size)
  local target <const> = math.max(size, self.kept_end)
  if self:size() > target then assert(uv.fs_ftruncate(self.fd, target)) end
end

local undo_bytes = {}

function undo_bytes.write(file, record, random)
  local finish <const> = record.offset + record.size
  file:undo_bytes(record.bytes, record.offset, finish, math.max(record.size_before, finish), random)
  if finish > record.size_before then file:shrink(record.size_before) end
end

function undo_bytes.truncate(file, record, random)
  if random.survives() then
    file.kept_from = math.min(file.kept_from, record.offset // SECTOR_BYTES)
    file.kept_end = math.max(file.kept_end, record.offset)
  elseif record.size_before > record.offset then
    if file:size() < record.size_before then assert(uv.fs_ftruncate(file.fd, record.size_before)) end
    file:undo_bytes(record.bytes, record.offset, record.size_before, record.size_before, NEVER)
  else
    file:shrink(record.size_before)
  end
end

-- ---- undoing name changes ----

local function exists(path)
  return files.lstat(path) ~= nil
end

-- Functions that undo a name change. They do nothing if the node wrote the change to the journal, but ended before
-- making the change.
local undo_name = {}

function undo_name.create(root, record)
  assert(files.remove_tree(root .. record.name))
end

function undo_name.make(root, record)
  assert(files.remove_tree(root .. record.name))
end

function undo_name.rename(root, record, kept)
  local from <const>, to <const> = root .. record.name, root .. record.other
  if exists(from) then return end
  assert(uv.fs_rename(to, from))
  if record.inode ~= 0 then assert(uv.fs_link(kept(record.inode), to)) end
end

function undo_name.remove(root, record, kept)
  if not exists(root .. record.name) then assert(uv.fs_link(kept(record.inode), root .. record.name)) end
end

-- ---- a torn write ----

-- Returns the last write to each file, newest first. Omits writes that were synced. Each item includes the written
-- bytes.
local function last_writes(records, file_of)
  local seen, writes = {}, {}
  for i = #records, 1, -1 do
    local record <const> = records[i]
    if undo_bytes[record.kind] and not record.durable and not seen[record.inode] then
      seen[record.inode] = true
      local file <const> = record.kind == "write" and record.size > 1 and file_of(record.inode)
      if file then
        writes[#writes + 1] = { file = file, offset = record.offset,
          bytes = assert(uv.fs_read(file.fd, record.size, record.offset)) }
      end
    end
  end
  return writes
end

-- Simulates a torn write: applies only the first bytes of the newest unsynced write whose file still exists in the data
-- directory. Such a file has several hard links, because the directory of the journal also links to it.
local function tear(writes)
  for _, write in ipairs(writes) do
    if assert(uv.fs_fstat(write.file.fd)).nlink > 1 then
      -- The log pads a write with zeros. A cut among them would leave the batch whole.
      local zeros_count <const> = #write.bytes:reverse():match "^\0*"
      local kept_max <const> = #write.bytes - 1 - (#write.bytes - zeros_count > 1 and zeros_count or 0)
      return write.file:restore(write.offset, write.bytes:sub(1, math.random(kept_max)))
    end
  end
end

-- ---- the whole data directory ----

-- Returns a function inode -> File, and a `<close>` value that closes the opened files. The function returns nil if the
-- file no longer exists.
local function open_files(kept)
  local opened = {}
  local function open(inode)
    if opened[inode] == nil then
      local fd = files.stat(kept(inode)) and assert(uv.fs_open(kept(inode), "r+", MODE))
      opened[inode] = fd and setmetatable({ fd = fd, kept = {}, kept_from = math.maxinteger, kept_end = 0 }, File)
    end
    return opened[inode]
  end
  local function close()
    for _, file in pairs(opened) do assert(uv.fs_close(file.fd)) end
  end
  return open, setmetatable({}, { __close = close })
end

--- Undoes the changes that were not synced, as if the power had failed at the end of the journal.
-- @tparam string directory the data directory
-- @tparam[opt] table options
-- @tparam integer options.seed the seed that chooses which unsynced changes survive. Without a seed, no unsynced change
-- survives
-- @tparam boolean options.torn true: a part of the last write survives
-- @treturn integer the number of changes that were not durable
function M.undo(directory, options)
  options = options or {}
  local root <const> = directory .. "/"
  local side <const> = root .. "faults/"
  local records <const>, random <const> = read_journal(side .. "journal"), random_choices(options.seed)
  local count = 0
  local function kept(inode) return side .. inode end
  mark_durable(records, random)
  do
    local file_of <const>, _ <close> = open_files(kept)
    local writes <const> = options.torn and last_writes(records, file_of) or {}
    for i = #records, 1, -1 do
      local record <const> = records[i]
      if record.kind:find("^sync") or record.durable then goto continue end
      count = count + 1
      if undo_name[record.kind] then
        undo_name[record.kind](root, record, kept)
      elseif file_of(record.inode) then
        undo_bytes[record.kind](file_of(record.inode), record, random)
      end
      ::continue::
    end
    tear(writes)
  end
  assert(files.remove_tree(side))
  return count
end

return M
