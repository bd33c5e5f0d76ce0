--- Records how far each change hook has got in the log, so that it continues there after a reload or a restart.
--
--     local kept <const> = positions.new(positions.file(fd)) -- in the node
--     kept:look(node:status(), first_status, series)
--
--     local kept <const> = positions.new(positions.file(fd), positions.file "data/HOOKS", print) -- in its child
--     local position <const> = kept:claim({ { prefix = "config/", code = "" } })[1]
--
-- There are two files. Each has one record per hook:
--
--   * The file HOOKS in the data directory outlives the node. Only the process of the hooks uses it, so a slow disk
--     cannot block the node. A record is overwritten in place, and is not synced. After a power failure, it can be
--     older, which only repeats calls.
--   * A file in memory outlives each process of the hooks. It has the records as they were claimed, and takes the
--     updates if there is no data directory, or if its disk fails. Its header has what the node tells the process.
--
-- The id of a record depends on the `series`: the unbroken series of starts with --hooks (src/server/datadir.h). So a
-- record of another directory or cluster, or from before a run without hooks, matches no hook.
local files = require "kvserver.base.files"
local uv = require "luv"

local M = {}

--- The name of the file in the data directory.
M.FILE_NAME = "HOOKS"

-- The integers of the header:
local HAS_START <const> = 0 -- 1 once the next three are set
local PRESENT <const> = 1 -- a hook without a record gets the changes after this index
local LOG_END <const> = 2 -- the last index of the node's log when the node started
local SERIES <const> = 3
local WAS_CLAIMED <const> = 4 -- 1 once the current process of the hooks has claimed its records
local HAS_RECORDS <const> = 5 -- 1 once any process has done so since the node started
local INTEGER_BYTES <const>, HEADER_BYTES <const> = 8, 64

-- id, variant, after, count, attempts, checksum. No record spans two sectors, so a crash cannot tear it.
local RECORD <const>, RECORD_BYTES <const> = "<i8 I4 i8 I4 I4 I4", 32
local FILE_BYTES_MAX <const> = 1 << 20
local FNV_BASIS <const>, FNV_PRIME <const>, MIXER <const> = 0xcbf29ce484222325, 0x100000001b3, 0x9e3779b97f4a7c15
local PRIVATE <const> = tonumber("600", 8)

-- ---- files ----

--- Returns a file as M.new needs it. Its functions return nil and a message if they fail.
-- @tparam integer|string where a descriptor; or a path, where the first write creates the file
-- @treturn table the functions `read(offset, bytes)`, `write(offset, text)`, and `finish(bytes)`, which sets the size
-- and makes the file durable
function M.file(where)
  local fd = math.type(where) and where
  local function open(flags)
    local why, code
    fd, why, code = uv.fs_open(where, uv.constants.O_RDWR | flags, PRIVATE)
    return why, code
  end
  local file <const> = {}

  function file.read(offset, bytes)
    if not fd then
      local why <const>, code = open(0)
      if code == "ENOENT" then return "" end
      if why then return nil, why end
    end
    local text = ""
    repeat -- a read that meets a bad sector returns the part before it, and only the next one fails
      local more <const>, why <const> = uv.fs_read(fd, bytes - #text, offset + #text)
      if not more then return nil, why end
      text = text .. more
    until more == "" or #text == bytes
    return text
  end

  function file.write(offset, text)
    local why <const> = not fd and open(uv.constants.O_CREAT)
    if why then return nil, why end
    local written <const>, problem = uv.fs_write(fd, text, offset)
    if written == #text then return true end
    return nil, problem or "the disk has taken only a part"
  end

  function file.finish(bytes)
    local ok, why = uv.fs_ftruncate(fd, bytes)
    if not ok or fd == where then return ok, why end
    ok, why = uv.fs_fsync(fd)
    if not ok then return nil, why end
    local directory <const>, problem = uv.fs_open(where:match "^(.*)/", "r", 0)
    if not directory then return nil, problem end
    ok, why = uv.fs_fsync(directory)
    uv.fs_close(directory)
    return ok, why
  end
  return file
end

local Positions, Position = {}, {}
Positions.__index, Position.__index = Positions, Position

--- Opens the positions.
-- @tparam table memory the file in memory (see M.file); it is empty when the node starts
-- @tparam[opt] table disk the file in the data directory
-- @tparam[opt] function failed gets a message if that file fails, or is damaged
-- @return the positions
function M.new(memory, disk, failed)
  return setmetatable({ memory = memory, disk = disk, failed = failed }, Positions)
end

local function get(self, number)
  local text <const> = assert(self.memory.read(number * INTEGER_BYTES, INTEGER_BYTES))
  return #text == INTEGER_BYTES and string.unpack("i8", text) or 0
end

local function set(self, number, ...)
  assert(self.memory.write(number * INTEGER_BYTES, string.pack(("i8"):rep(select("#", ...)), ...)))
end

-- ---- in the node ----

--- Stores the index at which hooks without a record begin, as soon as it is known. That is the end of the log with
-- which the node has started. But a leader can replace the last of these entries with new changes, until they are
-- committed. And if the log was empty or replaced, it does not show where the cluster was; the first leader does.
-- @tparam table status the result of node:status()
-- @tparam table first_status its result when the node had just started
-- @tparam integer series
function Positions:look(status, first_status, series)
  if self.has_start or status.last_applied < math.max(status.kept_index, 1) then return end
  local log_end <const>, present = first_status.kept_index, status.kept_index
  if present < log_end or log_end <= 1 then present = math.max(present, status.first_leader_commit) end
  set(self, PRESENT, present, log_end, series)
  set(self, HAS_START, 1) -- a separate write, so that a reader cannot see a part of the others
  self.has_start = true
end

--- Notes that a process of the hooks has ended. If it had loaded its file, the hooks that are new in the next process
-- begin here.
-- @tparam integer applied the last index that the node had applied when it killed the process
function Positions:note_end(applied)
  if get(self, WAS_CLAIMED) == 0 then return end
  set(self, PRESENT, math.max(applied, get(self, PRESENT)))
  set(self, WAS_CLAIMED, 0)
end

-- ---- records ----

local function hash_of(text, seed)
  local hash = FNV_BASIS ~ seed
  for i = 1, #text do hash = (hash ~ text:byte(i)) * FNV_PRIME end
  return hash
end

local function encode(id, variant, after, count, attempts)
  local checksum <const> = ((((id + 1) * MIXER + variant) * MIXER + after) * MIXER + count) * MIXER + attempts
  return string.pack(RECORD, id, variant, after, count, attempts, checksum * MIXER >> 32)
end

-- Returns the intact records of a text, and whether it has others.
local function decode(text)
  local records <const> = {}
  for at = 1, #text - RECORD_BYTES + 1, RECORD_BYTES do
    local id <const>, variant, after, count, attempts = string.unpack(RECORD, text, at)
    if encode(id, variant, after, count, attempts) == text:sub(at, at + RECORD_BYTES - 1) then
      records[#records + 1] = { id = id, variant = variant, after = after, count = count, attempts = attempts }
    end
  end
  return records, #records * RECORD_BYTES < #text
end

local function is_before(one, other)
  if one.after ~= other.after then return one.after < other.after end
  if one.count ~= other.count then return one.count < other.count end
  return one.attempts < other.attempts
end

-- Returns the newest record of each hook of the previous process, and the content of the file on the disk. Returns nil
-- if that file cannot be read.
local function load_records(self)
  local text, why = "", nil
  if self.disk then text, why = self.disk.read(0, FILE_BYTES_MAX) end
  if not text then
    if self.has_read_error then return nil end
    self.has_read_error = true
    self.failed(("cannot read the positions (%s); the hooks for changes wait until the file is readable. To continue "
      .. "without it, delete it and send SIGHUP"):format(files.reason(why)))
    return nil
  end
  local saved <const>, is_damaged = decode(text)
  if get(self, HAS_RECORDS) == 0 then
    if is_damaged then
      self.failed(("the file is damaged; a hook without its position starts at the present, and may have missed "
        .. "changes up to index %d"):format(get(self, PRESENT)))
    end
    local log_end <const> = get(self, LOG_END)
    for _, record in ipairs(saved) do
      -- If the log was put back to an older copy, its next indices can get other changes.
      if record.after >= log_end then record.after, record.count, record.attempts = log_end, 0, 0 end
    end
    return saved, text
  end
  local records <const> = decode(assert(self.memory.read(HEADER_BYTES, FILE_BYTES_MAX)))
  for i, record in ipairs(records) do
    local other <const> = saved[i]
    local is_same_hook <const> = other and other.id == record.id and other.variant == record.variant
    if is_same_hook and is_before(record, other) then records[i] = other end
  end
  return records, text
end

-- Returns the records of which one is that of a hook, and a key that all hooks with these records share. Hooks with one
-- prefix can be told apart only by their code, and only while none of them has changed. Their order says nothing,
-- because `pairs` changes it in each process.
local function find_candidates(records, id, variant)
  local same_prefix <const>, same_code <const> = {}, {}
  for _, record in ipairs(records) do
    if record.id == id then table.insert(same_prefix, record) end
    if record.id == id and record.variant == variant then table.insert(same_code, record) end
  end
  if same_code[1] then return same_code, string.pack("i8 I4", id, variant) end
  return same_prefix, id
end

-- Returns the record with the least progress. At one change, the highest number of attempts counts.
local function find_earliest(records)
  local earliest = records[1]
  for _, record in ipairs(records) do
    local is_level <const> = record.after == earliest.after and record.count == earliest.count
    if is_level and record.attempts > earliest.attempts then earliest = record end
    if not is_level and is_before(record, earliest) then earliest = record end
  end
  return earliest
end

local function find_interrupted(records)
  local list <const> = {}
  for _, record in ipairs(records) do
    if record.attempts > 0 then list[#list + 1] = record end
  end
  return list
end

local function note_write_error(self, why)
  if self.has_write_error then return end
  self.has_write_error = true
  self.failed(("cannot store the positions (%s); after a restart of the node, hooks can repeat calls, and new hooks "
    .. "can miss changes"):format(files.reason(why)))
end

-- ---- in the process of the hooks ----

--- Returns whether the node has stored where hooks begin. The next two functions need this.
-- @treturn boolean
function Positions:is_ready()
  return get(self, HAS_START) == 1
end

--- Returns a position that is not stored, for a hook that is added after the file was loaded.
-- @tparam string prefix
-- @tparam integer after the hook gets the changes after this index, but none from before the present
-- @return the position
function Positions:temporary(prefix, after)
  after = math.max(after, get(self, PRESENT))
  return setmetatable({ prefix = prefix, after = after, count = 0, attempts = 0 }, Position)
end

--- Returns the positions of the hooks that the file has added, and forgets all others. A position has these fields:
--
--   * prefix
--   * after: the hook has got all changes up to this index
--   * count: and this number of changes of the next entry
--   * attempts: this many calls for the following change have begun
--   * group: the numbers of the hooks that cannot be told apart from this one, including its own. They all continue at
--     the earliest of their records, so that none gets the position of a faster one. `group.interrupted` lists those
--     records whose call has not returned
-- @tparam {table,...} hooks the `prefix` of each hook, and its `code`: a text that changes with its function
-- @treturn ?{table,...} the position of each hook; nil if the disk cannot be read, in which case nothing has changed
function Positions:claim(hooks)
  local records <const>, on_disk = load_records(self)
  if not records then return nil end
  local series <const>, sums <const>, list <const>, texts <const> = get(self, SERIES), {}, {}, {}
  local groups <const> = {}
  -- A sum does not depend on the order of the hooks.
  for _, hook in ipairs(hooks) do sums[hook.prefix] = (sums[hook.prefix] or 0) + hash_of(hook.code, 0) end
  for i, hook in ipairs(hooks) do
    local prefix <const> = hook.prefix
    local id <const> = hash_of(prefix, series * MIXER)
    local variant <const> = hash_of(hook.code, id + sums[prefix]) * MIXER >> 32
    local candidates <const>, key = find_candidates(records, id, variant)
    local position <const>, record <const> = self:temporary(prefix, 0), find_earliest(candidates)
    if record then position:move(record.after, record.count, record.attempts) end
    groups[key] = groups[key] or { interrupted = find_interrupted(candidates) }
    position.group = groups[key]
    table.insert(position.group, i)
    texts[i] = encode(id, variant, position.after, position.count, position.attempts)
    position.owner, position.id, position.variant = self, id, variant
    position.offset, position.stored, list[i] = (i - 1) * RECORD_BYTES, texts[i], position
  end
  local text <const> = table.concat(texts)
  assert(self.memory.write(HEADER_BYTES, text))
  assert(self.memory.finish(HEADER_BYTES + #text))
  set(self, WAS_CLAIMED, 1, 1)
  if self.disk and text ~= on_disk then
    local ok, why = self.disk.write(0, text)
    if ok then ok, why = self.disk.finish(#text) end
    if not ok then note_write_error(self, why) end
  end
  return list
end

--- Sets and stores the position. See Positions:claim.
-- @tparam integer after
-- @tparam integer count
-- @tparam integer attempts
function Position:move(after, count, attempts)
  self.after, self.count, self.attempts = after, count, attempts
  local owner <const> = self.owner
  if not owner then return end
  local text <const> = encode(self.id, self.variant, after, count, attempts)
  if text == self.stored then return end
  self.stored = text
  if owner.disk then
    local ok <const>, why = owner.disk.write(self.offset, text)
    if ok then return end
    note_write_error(owner, why)
  end
  assert(owner.memory.write(HEADER_BYTES + self.offset, text))
end

--- Returns one position for several that are equal. Moving it moves and stores all of them.
-- @tparam {table,...} list
-- @return the position
function M.join(list)
  local first <const> = list[1]
  local joint <const> = { prefix = first.prefix, after = first.after, count = first.count, attempts = first.attempts }
  function joint:move(after, count, attempts)
    self.after, self.count, self.attempts = after, count, attempts
    for _, position in ipairs(list) do position:move(after, count, attempts) end
  end
  return joint
end

return M
