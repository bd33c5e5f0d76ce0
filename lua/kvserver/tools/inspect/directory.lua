--- Reads a data directory, and reports its content and whether a node could start from it. This changes nothing and
-- takes no lock, so it also works while a node uses the directory.
--
--     local report = assert(require("kvserver.tools.inspect.directory").look("kvdata"))
--     print(report.log.verdict, #report.problems)
local datadir = require "kvserver.datadir"
local files = require "kvserver.base.files"
local json = require "kvserver.json"
local task = require "kvserver.task"

local M = {}

local FORMAT_VERSION <const> = 2
local FORMAT_BYTES_MAX <const> = 65536
local RECORDS_SHOWN <const> = 100 -- without --records, only this many of the newest log records are shown
local TRIES <const> = 5 -- maximum number of attempts, because a running node can change the files while they are read
local RETRY_MS <const> = 20
local ADVICE <const> = datadir.ADVICE

local OURS <const> = {
  LOCK = true, FORMAT = true, ["FORMAT.tmp"] = true, wal = true, snap = true, ["admin.sock"] = true,
  ["lost+found"] = true, BALLAST = true, LOG_END = true,
}

local function list() return json.array {} end

local function read_file(path, name, bytes_max)
  local file <close> = files.open(path .. "/" .. name)
  if not file then return nil, name .. ": missing" end
  return files.read(file, path .. "/" .. name, bytes_max) or "" -- nil for an empty file
end

-- Returns the results of a function of kvserver.datadir. Raises an I/O error, because it says nothing about the data.
local function unless_io_error(path, result, status, message)
  if not result and status == "io" then error(("%s: %s"):format(path, message), 0) end
  return result, status, message
end

-- ---- the process that uses the directory ----

-- Returns the id of the process that uses the directory, or nil. Reads /proc/locks instead of trying to take the lock.
-- Taking the lock could prevent a node from starting at the same moment.
local function holder(path)
  local about <const> = files.stat(path .. "/LOCK")
  local pid <const> = about and (read_file(path, "LOCK", 16) or ""):match("^%d+")
  local locks <close> = about and io.open("/proc/locks")
  if not pid or not locks then return nil end
  for line in locks:lines() do
    local owner, major, minor, inode = line:match("FLOCK%s+%u+%s+%u+%s+(%d+) (%x+):(%x+):(%d+) ")
    local same_device = major and tonumber(major, 16) == about.dev >> 8 & 0xfff and
      tonumber(minor, 16) == (about.dev & 0xff | about.dev >> 12 & 0xfff00)
    if inode and tonumber(inode) == about.ino and (same_device or owner == pid) then return math.tointeger(pid) end
  end
  return nil
end

-- ---- FORMAT ----

local function is_list_of_ids(peers)
  if type(peers) ~= "table" or #peers == 0 then return false end
  for _, id in ipairs(peers) do
    if type(id) ~= "string" then return false end
  end
  return true
end

--- Reads the file FORMAT of a data directory. Raises an I/O error.
-- @tparam string path the directory
-- @treturn ?table the fields of the file; or nil and an error message. Format 1 has `peers` instead of `number` and
-- `starts`
function M.read_format(path)
  local text, message = read_file(path, "FORMAT", FORMAT_BYTES_MAX)
  if not text then return nil, message end
  local format, why = json.decode(text)
  if type(format) ~= "table" then
    return nil, ("FORMAT: %s; %s"):format(why or "expected a JSON object", ADVICE)
  end
  local version = format.format
  if version == 1 then
    if type(format.id) == "string" and is_list_of_ids(format.peers) then return format end
    return nil, ("FORMAT: expected the fields format, id and peers; %s"):format(ADVICE)
  end
  if math.type(version) == "integer" and version ~= FORMAT_VERSION then
    return nil, ("FORMAT: the directory has format %d, this version supports only %d; use the version that wrote it")
      :format(version, FORMAT_VERSION)
  end
  local number <const> = type(format.number) == "string" and format.number:match "^%x+$"
  if not version or type(format.id) ~= "string" or not number or math.type(format.starts) ~= "integer" then
    return nil, ("FORMAT: expected the fields format, id, number and starts; %s"):format(ADVICE)
  end
  return format
end

-- ---- the log ----

-- Converts the hard state for the report. Replaces the member number in `voted_for` with the member's id, if the id is
-- known. `ids` maps member numbers to ids.
local function hard_state_of(state, ids)
  return { term = state.term, voted_for = ids[state.voted_for] or state.voted_for }
end

local function segment_of(head)
  return {
    file = head.file, bytes = head.bytes, segment_id = ("%016x"):format(head.segment_id), sequence = head.sequence,
    first_index = head.state.last_index + 1, previous_term = head.state.last_term,
    snapshot_index = head.state.snapshot_index, snapshot_term = head.state.snapshot_term,
    hard_state = head.state.hard_state, batches = 0, records = 0, entries = 0, payload_bytes = 0,
  }
end

local function record_of(record)
  local item = { sequence = record.sequence, offset = record.offset, type = record.type }
  if record.type == "entries" then
    item.first_index, item.count, item.bytes = record.index, record.count, record.bytes
    item.previous_term = record.term
    if record.count > 0 then
      item.last_index, item.last_term = record.state.last_index, record.state.last_term
      item.first_term = record.first_term
    end
  elseif record.type == "hard_state" then
    item.hard_state = record.hard_state
  elseif record.type ~= "seal" then
    item.index, item.term = record.index, record.term
  end
  return item
end

-- Returns an object that collects these results during a scan of the log:
--   - the totals of each segment
--   - the configurations of the cluster
--   - the last `how.keep` records, each converted by `how.show`
local function collector(how)
  local seen = { segments = list(), first_index = 1, ids = {}, configurations = {} }
  local records, count = {}, 0
  -- New entries replace all entries with the same or a higher index. Configurations in replaced entries are dropped.
  local function note_configurations(record)
    local known <const> = seen.configurations
    while #known > 0 and (record.type == "reset" or known[#known].index >= record.index) do known[#known] = nil end
    for _, configuration in ipairs(record.configurations or {}) do
      known[#known + 1] = configuration
      for _, member in ipairs(configuration.members) do seen.ids[member.number] = member.id end
    end
  end
  function seen.visit(kind, item)
    local segment = seen.segments[#seen.segments]
    if kind == "head" then
      if not segment then seen.first_index = item.state.last_index + 1 end
      seen.segments[#seen.segments + 1] = segment_of(item)
    elseif kind == "batch" then
      segment.batches, segment.payload_bytes = segment.batches + 1, segment.payload_bytes + item.bytes
    else
      segment.records, segment.entries = segment.records + 1, segment.entries + item.count
      if item.type == "reset" then seen.first_index = item.index + 1 end
      if item.type == "reset" or item.type == "entries" then note_configurations(item) end
      local record <const> = record_of(item)
      records[count % how.keep + 1] = record.hard_state and record or how.show(record)
      count = count + 1
    end
  end
  -- Converts votes only after the scan, because the configuration with the ids of the members may come after a vote.
  function seen.records()
    local last = {}
    for place = math.max(0, count - how.keep), count - 1 do
      local record = records[place % how.keep + 1]
      if type(record) == "table" and record.hard_state then
        record.hard_state = hard_state_of(record.hard_state, seen.ids)
        record = how.show(record)
      end
      last[#last + 1] = record
    end
    return last, count
  end
  return seen
end

-- Scans the log. Returns the report's field `log` and the collector. On failure, returns nil, a status and a message.
local function scan(path, how)
  local seen = collector(how)
  local found, status, message = unless_io_error(path, datadir.scan_log(path, seen.visit))
  if not found then
    if status ~= "not_found" or files.stat(path .. "/wal") then return nil, status, message end
    found = { verdict = "empty", spares = {}, fillings = {} }
  end
  local log = {
    verdict = found.verdict, segments = seen.segments, spares = #found.spares, half_made = #found.fillings,
    file = found.file, offset = found.offset, reason = found.what, error = found.error,
    end_is_damaged = found.end_is_damaged or nil,
  }
  if found.verdict == "torn" then log.cut_bytes = found.cut_bytes end
  if seen.segments[1] then
    local state = found.state
    log.first_index, log.last_index, log.last_term = seen.first_index, state.last_index, state.last_term
    log.snapshot_index, log.snapshot_term = state.snapshot_index, state.snapshot_term
    log.hard_state = state.hard_state
  end
  return log, seen
end

-- Scans the log. If the log seems damaged while a node uses it, scans again, because the node may be writing a batch.
local function scan_with_retries(path, in_use, how)
  for try = 1, TRIES do
    local log, seen, message = scan(path, how)
    local is_intact <const> = log and log.verdict ~= "damaged"
    if is_intact or not in_use or try == TRIES then return log, seen, message end
    task.sleep(RETRY_MS)
  end
end

-- ---- snapshots ----

local function look_at_snapshot(path, file, index, term)
  local found, status, message = unless_io_error(path, datadir.check_snapshot(path, file))
  if not found then return nil, status, message end
  local reason = found.what
  if not reason and found.index ~= index then
    reason = ("its content has index %d, but its name has index %d"):format(found.index, index)
  end
  return {
    file = file, index = index, term = term, bytes = found.bytes, keys = found.keys, clients = found.clients,
    digest = found.digest, cluster = found.cluster, members = found.members, valid = not reason, reason = reason,
  }
end

-- Checks the snapshot files. Returns three values:
--   - the list of snapshots, oldest first
--   - the list of problems
--   - whether a snapshot file disappeared before it could be read
local function look_at_snapshots(path)
  local found, problems, gone = list(), {}, false
  for _, name in ipairs(files.names(path .. "/snap")) do
    local kind, index, term = datadir.parse_snapshot_name(name)
    local file <const> = "snap/" .. name
    if kind == "foreign" then
      problems[#problems + 1] = file .. ": this file is not a snapshot; move it elsewhere"
    elseif kind == "whole" then
      local snapshot, status, message = look_at_snapshot(path, file, index, term)
      local before <const> = found[#found]
      found[#found + 1] = snapshot
      gone = gone or status == "not_found"
      if not snapshot and status ~= "not_found" then problems[#problems + 1] = message end
      if snapshot and before and before.index == index then
        problems[#problems + 1] = ("%s: there is another snapshot of the same index; %s"):format(file, ADVICE)
      end
    end
  end
  local newest <const> = found[#found] -- a node reads no other snapshot
  if newest and not newest.valid then
    problems[#problems + 1] = ("%s: %s; %s"):format(newest.file, newest.reason, ADVICE)
  end
  return found, problems, gone
end

-- Checks the snapshot files, and retries if one of them has disappeared, because a running node removes old snapshots.
local function look_at_snapshots_with_retries(path)
  for try = 1, TRIES do
    local found, problems, gone = look_at_snapshots(path)
    if not gone or try == TRIES then return found, problems end
  end
end

-- Checks that a snapshot covers the entries that were removed from the beginning of the log. Returns a problem, or nil.
local function check_coverage(log, found)
  local newest <const> = found[#found] or { index = 0, term = 0 }
  local index <const>, term <const> = log.snapshot_index or 0, log.snapshot_term or 0
  if newest.index > index or (newest.index == index and newest.term == term) then return nil end
  return ("the snapshot of index %d, term %d is missing, but the log needs it; %s")
    :format(index, term, ADVICE)
end

-- ---- the whole directory ----

-- Adds the fields that depend on both the log and the snapshots: the cluster, its members, and the member ids in
-- `voted_for`. Returns the kept log records.
local function finish_log(report, seen)
  local newest <const> = report.snapshots[#report.snapshots]
  local current <const> = seen.configurations[#seen.configurations] or newest or {}
  report.cluster, report.members = current.cluster, list()
  if report.format and report.format.format == 1 then -- a vote is a position among the peers
    report.cluster = nil
    for position, id in ipairs(report.format.peers) do seen.ids[("%016x"):format(position)] = id end
  end
  table.move(current.members or {}, 1, #(current.members or {}), 1, report.members)
  for _, member in ipairs(newest and newest.members or {}) do
    seen.ids[member.number] = seen.ids[member.number] or member.id
  end
  local log <const> = report.log
  if log.hard_state then log.hard_state = hard_state_of(log.hard_state, seen.ids) end
  for _, segment in ipairs(log.segments) do segment.hard_state = hard_state_of(segment.hard_state, seen.ids) end
  local records <const>, count = seen.records()
  log.records, log.records_left_out = count, count - #records
  return records
end

local function others_of(names)
  local others = list()
  for _, name in ipairs(names) do
    if not OURS[name] then others[#others + 1] = name end
  end
  return others
end

--- Inspects a data directory. Raises an I/O error.
-- @tparam string path
-- @tparam[opt] table options `records` (true: keeps all records), `show` (a function that converts each kept record)
-- @treturn ?table the report, as --json prints it; nil if the directory does not exist
-- @return the list of records, or an error message
function M.look(path, options)
  options = options or {}
  if not files.stat(path .. "/.") then return nil, path .. ": the directory cannot be opened: it does not exist" end
  local names <const> = files.names(path)
  local problems = list()
  local report = { data = path, in_use_by = holder(path), problems = problems, others = others_of(names) }
  local format, wrong = M.read_format(path)
  report.format = format
  local how = { keep = options.records and math.maxinteger or RECORDS_SHOWN }
  how.show = options.show or function(record) return record end
  local log, seen, message = scan_with_retries(path, report.in_use_by, how)
  report.log = log or { verdict = "unreadable", segments = list(), records_left_out = 0 }
  if not log or log.error then problems[1] = log and log.error or message end
  local found, more = look_at_snapshots_with_retries(path)
  report.snapshots = found
  local records <const> = log and finish_log(report, seen) or {}
  table.move(more, 1, #more, #problems + 1, problems)
  if log and not log.error then problems[#problems + 1] = check_coverage(log, found) end
  report.empty = not format and #report.log.segments == 0 and #found == 0 and #report.others == 0
  if not format and not report.empty then table.insert(problems, 1, wrong) end
  if format and format.format == FORMAT_VERSION then
    local is_intact <const>, _, damage = unless_io_error(path, datadir.check_format(path))
    if not is_intact then problems[#problems + 1] = damage end
  end
  report.ok = #problems == 0
  return report, records
end

return M
