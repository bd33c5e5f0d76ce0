--- Writes the report on a data directory (kvserver.tools.inspect.directory) as text for people.
--
--     io.write(text.report(assert(directory.look("kvdata", { show = text.record }))))
local M = {}

local function count_of(number, what, many)
  return ("%d %s"):format(number, number == 1 and what or many or what .. "s")
end

local function hard_state_text(state)
  return ("term %d, voted for %s"):format(state.term, state.voted_for or "nobody")
end

local function range_text(first, last)
  return first == last and ("%d"):format(first) or ("%d to %d"):format(first, last)
end

--- Returns the line for a record of the log.
-- @tparam table item
-- @treturn string
function M.record(item)
  local what
  if item.type == "hard_state" then
    what = hard_state_text(item.hard_state)
  elseif item.type == "entries" and item.count == 0 then
    what = ("removes all entries from %d on"):format(item.first_index)
  elseif item.type == "entries" then
    what = ("%s, term %s, %s"):format(range_text(item.first_index, item.last_index),
      range_text(item.first_term, item.last_term), count_of(item.bytes, "byte"))
  else
    what = item.index and ("index %d, term %d"):format(item.index, item.term) or ""
  end
  return (("  %x:%-8d %-10s %s"):format(item.sequence, item.offset, item.type, what):gsub("%s+$", ""))
end

local function segment_text(segment)
  return ("  %s: %s, id %s, from index %d (previous term %d), %s; %s, %s, %s"):format(segment.file,
    count_of(segment.bytes, "byte"), segment.segment_id, segment.first_index, segment.previous_term,
    hard_state_text(segment.hard_state), count_of(segment.batches, "batch", "batches"),
    count_of(segment.records, "record"), count_of(segment.entries, "entry", "entries"))
end

local function verdict_text(report)
  local log = report.log
  if log.verdict == "torn" then
    return ("torn: %s at offset %d; the next start will cut off %s%s"):format(log.file, log.offset,
      count_of(log.cut_bytes, "byte"), report.in_use_by and ", unless the node is still writing them" or "")
  end
  return log.verdict
end

-- Describes the last log entry in the directory. If the newest snapshot has a higher index or term than the end of the
-- log, the node discards all log entries at its next start (raft/snapshot/restart.c). In that case, the function
-- describes the last entry that the snapshot covers.
local function last_entry_text(log, newest)
  local index <const>, term <const> = log.last_index or 0, log.last_term or 0
  if newest and (newest.index > index or newest.term > term) then
    return ("the newest snapshot replaces the log: last entry %d, last term %d"):format(newest.index, newest.term)
  elseif index == 0 then
    return "no entries, last term 0"
  elseif index < log.first_index then
    return ("no entries after the snapshot: last entry %d, last term %d"):format(index, term)
  end
  return ("entries %s, last term %d"):format(range_text(log.first_index, index), term)
end

local function log_lines(report, add)
  local log <const> = report.log
  local newest <const> = log.verdict ~= "damaged" and report.snapshots[#report.snapshots]
  add("log: %s", verdict_text(report))
  if log.hard_state then
    add("  %s; %s; snapshot %d, term %d", last_entry_text(log, newest), hard_state_text(log.hard_state),
      log.snapshot_index, log.snapshot_term)
  elseif log.verdict == "empty" and newest then
    add("  %s", last_entry_text(log, newest))
  end
  for _, segment in ipairs(log.segments) do add("%s", segment_text(segment)) end
  if log.end_is_damaged then add("  LOG_END is damaged; the next start writes it again") end
  if (log.spares or 0) > 0 then add("  %s", count_of(log.spares, "spare file")) end
end

local function snapshot_lines(report, add)
  add("snapshots: %s", #report.snapshots == 0 and "none" or #report.snapshots)
  for _, snapshot in ipairs(report.snapshots) do
    add("  %s: %s, index %d, term %d, %s", snapshot.file, count_of(snapshot.bytes, "byte"), snapshot.index,
      snapshot.term, snapshot.valid and ("%s, %s, digest %s valid"):format(count_of(snapshot.keys, "key"),
        count_of(snapshot.clients, "client"), snapshot.digest) or "damaged")
  end
end

local function whose_text(report)
  local format = report.format
  if not format then return report.empty and "empty: no node has used it yet" or "not a data directory" end
  local text <const> = format.format == 1
    and ("format 1, node %s of %s"):format(format.id, table.concat(format.peers, ", "))
    or ("format %d, node %s, number %s, %s"):format(format.format, format.id, format.number,
      count_of(format.starts, "start"))
  return (format.fixed_leader or "") == "" and text or ("%s, led by %s"):format(text, format.fixed_leader)
end

local function members_text(report)
  local members = {}
  for i, member in ipairs(report.members) do
    members[i] = ("%s at %s%s"):format(member.id, member.address,
      member.role == "voter" and "" or (" (%s)"):format(member.role))
  end
  return table.concat(members, ", ")
end

local function record_lines(report, records, lines)
  if #records == 0 then return end
  local left_out <const> = report.log.records_left_out
  lines[#lines + 1] = left_out == 0 and "records (segment:offset):"
    or ("records (segment:offset), without the first %d; --records shows all:"):format(left_out)
  table.move(records, 1, #records, #lines + 1, lines)
end

--- Returns the whole report, with a newline at its end.
-- @tparam table report
-- @tparam {string,...} records the lines of the records
-- @treturn string
function M.report(report, records)
  local lines = {}
  local function add(format, ...) lines[#lines + 1] = format:format(...) end
  add("%s: %s", report.data, whose_text(report))
  if report.in_use_by then
    add("in use by process %d: its newest writes may be missing from this report", report.in_use_by)
  end
  if #(report.members or {}) > 0 then add("cluster %s: %s", report.cluster, members_text(report)) end
  if #report.others > 0 then add("other files: %s", table.concat(report.others, ", ")) end
  log_lines(report, add)
  record_lines(report, records, lines)
  snapshot_lines(report, add)
  for _, problem in ipairs(report.problems) do add("problem: %s", problem) end
  if report.ok and report.format and report.format.format == 1 then
    add("verdict: the data is complete; convert it with kvserver --restore before a node starts from it")
  else
    add("verdict: %s", report.ok and "a node can start from this directory" or "a node refuses this directory")
  end
  return table.concat(lines, "\n") .. "\n"
end

return M
