--- The bytes of a saved log, which `kvctl backup DIR --follow` writes. src/manual/reference/data-directory.md lists
-- the files.
--
--     for record in format.records(file, stream) do print(record.after, record.last) end
--
-- A log file has a PREFIX, a HEAD and RECORDs, and SAVED has a PREFIX and an END. Each block is its fields, little
-- endian and with text padded with NUL, and then their checksum (XXH3-64, seed 0). Times are milliseconds since 1970.
--
-- A head has the end of the previous file, the position before its first record, and perhaps a backup. A position
-- beyond the previous end marks a gap. A record is followed by the entries from `after` + 1 to `last`, each with a
-- term, a size and a command. Only the last record of a poll has a level, a digest and `members`. A file ends where the
-- next head says, or else where SAVED says; later bytes are the torn end of a crash.
--
-- A POSITION is a state of the cluster at the end of a poll:
--
--     index, level, digest, digest_version   as the node has reported them
--     members, fingerprints                  hashes of the configuration and the last entries, to reveal a rollback
--     asked_ms, time_ms                      the start and the end of the poll, by the agreed clock. The state was
--                                            current at some moment between the two. Both are 0 if no clock is agreed
--
-- Readers raise a failure (kvserver.errors) of the kind "damaged" for wrong bytes, and "vanished" for a deleted file.
-- If a file only ends too early, as in a copy of a live directory, the failure also has `is_cut`, and its `path`.
-- They raise an I/O error as a string, because it says nothing about the bytes.
local errors = require "kvserver.errors"
local files = require "kvserver.base.files"
local replica = require "kvserver.replica"
local task = require "kvserver.task"
local types = require "kvserver.types"

local M = {}

local MAGIC <const>, VERSION <const> = "kvserver-log", 1
local CHECKSUM <const> = "<i8"
local CHECKSUM_BYTES <const> = CHECKSUM:packsize()
local FINGERPRINTS_MAX <const> = 64
local SCAN_BYTES <const> = 1 << 15
local ENDLESS <const> = { index = math.maxinteger }
local TURN_BYTES <const> = 1 << 18 -- other tasks get a turn after this

--- The size of the fingerprint of an entry.
M.FINGERPRINT_BYTES = 8

--- The mode of the files.
M.MODE = tonumber("600", 8)

-- Each layout lists the fields of a block: the name, and the format of string.pack. A checksum follows the fields.
local function layout(fields)
  local names <const>, formats <const> = {}, {}
  for name, format in fields:gmatch "([%w_]+):(%w+)" do names[#names + 1], formats[#formats + 1] = name, format end
  local format <const> = "<" .. table.concat(formats)
  return { names = names, format = format, bytes = format:packsize() + CHECKSUM_BYTES }
end

local PREFIX <const> = layout "magic:c12 version:I4"
local HEAD <const> = layout [[
  sequence:i8 cluster:c16
  previous_sequence:i8 previous_index:i8 previous_asked_ms:i8 previous_time_ms:i8
  index:i8 time_ms:i8 level:I4 digest_version:I2 digest:c32 members:i8 fingerprints_count:I2 fingerprints:c512
  backup_kind:c8 backup_index:i8 backup_time_ms:i8 backup_digest:c32 backup_name:c96
]]
local RECORD <const> = layout [[
  after:i8 last:i8 since_ms:i8 time_ms:i8 level:I4 digest_version:I2 digest:c32 members:i8 bytes:I4 checksum:i8
]]
local RECORD_EXTENT <const> = "<i8 i8 c62 I4" -- `after`, `last`, the fields up to `members`, and `bytes`
local END <const> = layout "sequence:i8 index:i8 asked_ms:i8 time_ms:i8"

--- The size of a log file without records.
M.HEAD_BYTES = PREFIX.bytes + HEAD.bytes

--- The name of the file that records how far the log is durable.
M.END_NAME = "SAVED"

--- Returns the name of a log file.
-- @tparam integer sequence
-- @treturn string
function M.log_name(sequence)
  return ("%010d.kvlog"):format(sequence)
end

--- Returns the sequence number in the name of a log file.
-- @tparam string name
-- @treturn ?integer nil for other names
function M.sequence_of(name)
  return math.tointeger(name:match "^(%d%d%d%d%d%d%d%d%d%d)%.kvlog$")
end

-- ---- blocks ----

local function encode(block, fields)
  local list <const> = {}
  for i, name in ipairs(block.names) do list[i] = fields[name] end
  local text <const> = block.format:pack(table.unpack(list))
  return text .. CHECKSUM:pack(types.hash(text))
end

local function damaged(path, format, ...)
  error(errors.failure("damaged", path .. ": " .. format:format(...)))
end

local function read(stream, path, bytes)
  local text <const> = files.read(stream, path, bytes) or ""
  if #text == bytes then return text end
  local failure <const> = errors.failure("damaged",
    ("%s: the file is cut; it ends at offset %d"):format(path, files.check(path, stream:seek "end")))
  failure.is_cut, failure.path = true, path
  error(failure)
end

local function read_block(block, stream, path, offset)
  local text <const> = read(stream, path, block.bytes)
  if CHECKSUM:unpack(text, -CHECKSUM_BYTES) ~= types.hash(text:sub(1, -CHECKSUM_BYTES - 1)) then
    damaged(path, "the file is damaged at offset %d", offset)
  end
  local list <const>, fields <const> = { block.format:unpack(text) }, {}
  for i, name in ipairs(block.names) do fields[name] = list[i] end
  return fields
end

local function without_padding(text)
  return text:match "^[^\0]*"
end

--- Opens a file of a saved log for reading.
-- @tparam string path
-- @return a Lua file
function M.open(path)
  return files.open(path) or error(errors.failure("vanished", path .. ": the file was deleted meanwhile"))
end

-- The prefix has its own checksum, so that a newer version cannot be mistaken for damage.
local function read_first_block(block, path)
  local stream <close> = M.open(path)
  local prefix <const> = read_block(PREFIX, stream, path, 0)
  if prefix.magic ~= MAGIC or prefix.version ~= VERSION then
    error(("%s: the saved log has version %d; use a newer kvserver"):format(path, prefix.version), 0)
  end
  return read_block(block, stream, path, PREFIX.bytes)
end

local function encode_first_block(block, fields)
  return encode(PREFIX, { magic = MAGIC, version = VERSION }) .. encode(block, fields)
end

-- ---- the end of the log ----

--- Encodes the file M.END_NAME. It fits into one sector, so it can be overwritten in place.
-- @tparam table ending the `sequence` of the last log file, and `index`, `asked_ms` and `time_ms` of its last position
-- @treturn string
function M.encode_end(ending)
  return encode_first_block(END, ending)
end

--- Reads the file M.END_NAME.
-- @tparam string path
-- @treturn table see M.encode_end
function M.read_end(path)
  return read_first_block(END, path)
end

--- The end of a log that has no file yet.
M.NO_END = { sequence = 0, index = 0, asked_ms = 0, time_ms = 0 }

-- ---- log files ----

--- Encodes the beginning of a log file.
-- @tparam table head
-- @tparam integer head.sequence
-- @tparam string head.cluster
-- @tparam table head.previous the end of the previous file, as for M.encode_end. Its bytes after this end do not count
-- @tparam table head.start the position before the first record. After a gap, its index is higher than that of
-- `previous`
-- @tparam ?table head.backup lists a backup in the same folder: `name`, `kind` ("daily" or "extra"), `index`,
-- `time_ms`, and `digest` if it is known
-- @treturn string
function M.encode_head(head)
  local previous <const>, start <const>, backup <const> = head.previous, head.start, head.backup or {}
  return encode_first_block(HEAD, {
    sequence = head.sequence, cluster = head.cluster,
    previous_sequence = previous.sequence, previous_index = previous.index, previous_asked_ms = previous.asked_ms,
    previous_time_ms = previous.time_ms,
    index = start.index, time_ms = start.time_ms, level = start.level, digest_version = start.digest_version,
    digest = start.digest, members = start.members, fingerprints_count = #start.fingerprints // M.FINGERPRINT_BYTES,
    fingerprints = start.fingerprints,
    backup_kind = backup.kind or "", backup_index = backup.index or 0, backup_time_ms = backup.time_ms or 0,
    backup_digest = backup.digest or "", backup_name = backup.name or "",
  })
end

--- Reads the beginning of a log file.
-- @tparam string path
-- @tparam integer sequence the number in the name of the file
-- @treturn table see M.encode_head
function M.read_head(path, sequence)
  local fields <const> = read_first_block(HEAD, path)
  if fields.sequence ~= sequence then damaged(path, "the file was renamed from %s", M.log_name(fields.sequence)) end
  local kind <const>, digest <const> = without_padding(fields.backup_kind), without_padding(fields.backup_digest)
  return {
    sequence = sequence, cluster = fields.cluster,
    previous = {
      sequence = fields.previous_sequence, index = fields.previous_index, asked_ms = fields.previous_asked_ms,
      time_ms = fields.previous_time_ms,
    },
    start = {
      index = fields.index, level = fields.level, digest_version = fields.digest_version, digest = fields.digest,
      fingerprints = fields.fingerprints:sub(1, fields.fingerprints_count * M.FINGERPRINT_BYTES),
      members = fields.members, asked_ms = 0, time_ms = fields.time_ms,
    },
    backup = kind ~= "" and {
      kind = kind, name = without_padding(fields.backup_name), index = fields.backup_index,
      time_ms = fields.backup_time_ms, digest = digest ~= "" and digest or nil,
    } or nil,
  }
end

--- Encodes a record.
-- @tparam table record
-- @tparam integer record.after the index before the first entry
-- @tparam integer record.last the index of the last entry
-- @tparam string record.entries as the node has sent them
-- @tparam integer record.since_ms the entries were committed after this time
-- @tparam integer record.time_ms and before this one
-- @tparam ?table position the position at `last`, if the record is the last one of its poll
-- @treturn string
function M.encode_record(record, position)
  position = position or { level = 0, digest_version = 0, digest = "", members = 0 }
  return encode(RECORD, {
    after = record.after, last = record.last, since_ms = record.since_ms, time_ms = record.time_ms,
    level = position.level, digest_version = position.digest_version, digest = position.digest,
    members = position.members, bytes = #record.entries, checksum = types.hash(record.entries),
  }) .. record.entries
end

--- Iterates over the records of a log file, up to its end. A crash can leave further bytes, which do not count.
-- A record has the fields of M.encode_record; the last one of a poll also has `level`, `digest`, `digest_version` and
-- `members`.
-- @tparam table file `path`, `start`, and `ending` with its `index`; optionally the `offset` of the first record
-- @param stream the open file
-- @tparam[opt] boolean skips_entries true: the records lack `entries`, which are neither read nor checked
-- @treturn function
function M.records(file, stream, skips_entries)
  local offset, last = file.offset or M.HEAD_BYTES, file.start.index
  files.check(file.path, stream:seek("set", offset))
  return function()
    if last >= file.ending.index then return nil end
    local record <const> = read_block(RECORD, stream, file.path, offset)
    if record.after ~= last then
      damaged(file.path, "the record at offset %d does not follow index %d", offset, last)
    end
    if skips_entries then
      files.check(file.path, stream:seek("cur", record.bytes))
    else
      record.entries = read(stream, file.path, record.bytes)
      if types.hash(record.entries) ~= record.checksum then
        damaged(file.path, "the file is damaged at offset %d", offset)
      end
    end
    if record.digest_version == 0 then record.digest = nil end
    offset, last = offset + RECORD.bytes + record.bytes, record.last
    return record
  end
end

--- Reads all records of a log file, and raises a failure at the first damage.
-- @tparam table file as for M.records
function M.check(file)
  local stream <close> = M.open(file.path)
  local bytes = 0
  for record in M.records(file, stream) do
    bytes = bytes + RECORD.bytes + record.bytes
    if bytes >= TURN_BYTES then
      bytes = 0
      task.yield()
    end
  end
end

--- Measures the records after the end of a log file. It trusts the records before the end, so that it is fast.
-- @tparam table file as for M.records
-- @treturn integer the number of complete polls
-- @treturn integer the time from the first to the last of them
function M.measure_excess(file)
  local stream <close> = M.open(file.path)
  local offset, last = M.HEAD_BYTES, file.start.index
  local block, block_offset = "", offset
  while last < file.ending.index do
    if offset + RECORD.bytes > block_offset + #block then
      files.check(file.path, stream:seek("set", offset))
      block, block_offset = files.read(stream, file.path, SCAN_BYTES) or "", offset
      if #block < RECORD.bytes then return 0, 0 end
    end
    local after <const>, record_last <const>, _, bytes <const> = RECORD_EXTENT:unpack(block, offset - block_offset + 1)
    if after ~= last then return 0, 0 end
    offset, last = offset + RECORD.bytes + bytes, record_last
  end
  local rest <const> = { path = file.path, offset = offset, start = { index = last }, ending = ENDLESS }
  local polls, first_ms, last_ms = 0, nil, 0
  local ok <const>, why <const> = pcall(function()
    for record in M.records(rest, stream) do
      if record.digest then polls, first_ms, last_ms = polls + 1, first_ms or record.time_ms, record.time_ms end
    end
  end)
  if not ok and errors.kind_of(why) ~= "damaged" then error(why, 0) end
  return polls, last_ms - (first_ms or 0)
end

--- Counts entries, and continues the fingerprints of the entries before them.
-- @tparam string entries
-- @tparam string fingerprints
-- @treturn ?integer the number of entries; nil if the last one is incomplete
-- @treturn string the fingerprints up to the last entry
function M.measure(entries, fingerprints)
  local count <const>, added <const> = replica.measure(entries, FINGERPRINTS_MAX)
  if not count then return nil end
  return count, (fingerprints .. added):sub(-FINGERPRINTS_MAX * M.FINGERPRINT_BYTES)
end

--- Reads a log file up to its end or its first damage.
-- @tparam table file as for M.records; without `ending`, the function reads all valid records
-- @treturn table the last position, without a useful `asked_ms`
function M.last_position(file)
  local stream <close> = M.open(file.path)
  local position, fingerprints = file.start, file.start.fingerprints
  local bounded <const> = { path = file.path, start = file.start, ending = file.ending or ENDLESS }
  local ok <const>, why <const> = pcall(function()
    for record in M.records(bounded, stream) do
      fingerprints = select(2, M.measure(record.entries, fingerprints))
      if record.digest then
        position = {
          index = record.last, level = record.level, digest = record.digest, digest_version = record.digest_version,
          members = record.members, fingerprints = fingerprints, asked_ms = record.since_ms, time_ms = record.time_ms,
        }
      end
    end
  end)
  if not ok and errors.kind_of(why) ~= "damaged" then error(why, 0) end
  return position
end

return M
