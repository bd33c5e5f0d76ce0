--- The state that survives a kill: the term, the vote, the snapshot and the entries after it.
--
--     local log = require("spec.external.raft.server.log").open(folder, on)
--     log:put(log.last + 1, { term = log.term })
--
-- Each change is a line of JSON at the end of one file, and a start replays these lines. The file never shrinks,
-- because a run is short. It is synced only with the switch `power_cuts`.
local json = require "kvserver.json"
local uv = require "luv"

local M = {}

local Log = {}
Log.__index = Log

local function apply(self, change)
  local snapshot <const> = change.snapshot
  if snapshot then
    if self:term_at(snapshot.index) ~= snapshot.term then self.last = snapshot.index end
    for index = self.snapshot.index + 1, snapshot.index do self.entries[index] = nil end
    self.snapshot = snapshot
  elseif change.entry then
    self.entries[change.index], self.last = change.entry, change.index
  else
    self.term, self.vote = change.term, change.vote
  end
end

local function store(self, change, syncs_late)
  apply(self, change)
  local line <const> = "\n" .. json.encode(change) -- the line break comes first, because a kill can tear a line
  if not self.late_timer then
    assert(self.file:write(line))
    return self.sync_fd and assert(uv.fs_fsync(self.sync_fd, syncs_late and function() end or nil))
  end
  self.unwritten = self.unwritten .. line
  self.late_timer:start(0, 0, function()
    uv.sleep(1)
    assert(self.file:write(self.unwritten))
    self.unwritten = ""
  end)
end

--- Opens the log of a node.
-- @tparam string folder
-- @tparam table on the switches
-- @return the log, with the fields `term`, `vote`, `snapshot`, `entries` (index -> entry) and `last` (an index)
function M.open(folder, on)
  local self <const> = setmetatable({
    term = 0, snapshot = { index = 0, term = 0 }, entries = {}, last = 0,
    file = assert(io.open(folder .. "/log", "a+")), late_timer = on.acks_before_write and uv.new_timer(),
    unwritten = "",
  }, Log)
  self.file:setvbuf "no"
  self.sync_fd = on.power_cuts and assert(uv.fs_open(folder .. "/log", "r", 0))
  for line in self.file:read("a"):gmatch "[^\n]+" do
    local change <const> = json.decode(line)
    if change then apply(self, change) end
  end
  return self
end

--- Returns the term of an entry.
-- @tparam integer index
-- @treturn ?integer nil if the log does not have the entry
function Log:term_at(index)
  if index == self.snapshot.index then return self.snapshot.term end
  if index < self.snapshot.index or index > self.last then return nil end
  return self.entries[index].term
end

--- Stores the term, and the vote in it.
-- @tparam integer term
-- @tparam ?string vote
function Log:set_term(term, vote)
  store(self, { term = term, vote = vote })
end

--- Stores an entry as the last one.
-- @tparam integer index at most `last` + 1
-- @tparam table entry `term`, and a `command` unless it is the first entry of a leader
-- @tparam[opt] boolean syncs_late true: does not wait for the sync
function Log:put(index, entry, syncs_late)
  store(self, { index = index, entry = entry }, syncs_late)
end

--- Stores a snapshot. The entries after it stay only if the log has the snapshot's last entry.
-- @tparam table snapshot `index`, `term`, and the `state` of the state machine
function Log:set_snapshot(snapshot)
  store(self, { snapshot = snapshot })
end

return M
