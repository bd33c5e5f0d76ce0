--- Conditions for kv.sometimes. Each condition detects an event that a scenario should cause in some runs.
--
--     local observer = require "kvserver.observer"
--     local seen = observer.watch(c)
--     kv.sometimes("a snapshot is installed", seen.snapshot_installed)
--
-- The module reads the status of all nodes at intervals of 30 ms or more. It misses events that begin and end between
-- two reads.
local signature = require "kvserver.base.signature"
local verbs = require "kvserver.scenario.verbs.signatures"

local M = {}

local next <const> = next -- the order of the nodes does not matter, and the `next` of the sandbox is slower

local READ_MS <const> = 30 -- the shortest time between two reads of the status

-- Detects that a node has installed a snapshot: there is a gap between the previous last index of its log and the
-- current first index.
local function detect_snapshot(self, last, status)
  if status.first_index > last.last_index + 1 then self.seen.snapshot_installed = true end
end

-- Detects that a node has truncated its log: the former last entry was removed or replaced, without a restart.
local function detect_truncation(self, id, last, status)
  if self.seen.log_truncated or last.starts ~= status.starts then return end
  local index <const> = last.last_index
  if status.last_index < index then
    self.seen.log_truncated = true
  elseif status.last_term ~= last.last_term and index >= status.first_index then
    local entries <const> = self.cluster:node(id):raft_log(index, index)
    local entry <const> = entries and entries[1]
    self.seen.log_truncated = entry ~= nil and entry.term ~= last.last_term
  end
end

-- Detects that two nodes lead at the same time. Returns the status of the leader with the highest term.
local function detect_leaders(self, all)
  local leader, count
  count = 0
  for _, status in next, all do
    if status.role == "leader" then
      count = count + 1
      if not leader or status.term > leader.term then leader = status end
    end
  end
  if count > 1 then self.seen.two_leaders = true end
  return leader
end

-- Detects that a leader was elected while a node needed a snapshot. A node needs a snapshot if the leader's log no
-- longer has the next entry for that node.
local function detect_lagging(self, all, leader)
  if not leader or self.seen.election_while_one_lags then return end
  if self.lagging_in_term and leader.term > self.lagging_in_term then self.seen.election_while_one_lags = true end
  self.lagging_in_term = nil
  for _, status in next, all do
    if status.last_index + 1 < leader.first_index then self.lagging_in_term = leader.term end
  end
end

local function read_status(self)
  local world <const>, last <const> = self.cluster.world, self.last
  local all <const> = world.positions and world:positions() or self.cluster:status()
  for id, status in next, all do
    local before <const> = last[id]
    if before then
      detect_snapshot(self, before, status)
      detect_truncation(self, id, before, status)
    end
    last[id] = status
  end
  detect_lagging(self, all, detect_leaders(self, all))
end

--- Starts to detect events in a cluster.
-- @verb observer.watch(c)
-- @tparam table cluster
-- @treturn table functions for kv.sometimes. Each returns whether its event has happened: snapshot_installed (a node
-- got a snapshot from the leader), log_truncated (a node removed log entries that its leader does not have),
-- two_leaders (two nodes led at the same time, in different terms), election_while_one_lags (a leader was elected while
-- a node needed a snapshot)
function M.watch(cluster)
  local self = { cluster = cluster, last = {}, seen = {} }
  local world <const>, seen <const>, conditions <const>, read_at = cluster.world, self.seen, {}, -math.huge
  local function poll()
    local now <const> = world:now()
    if now >= read_at + READ_MS then
      read_at = now
      read_status(self)
    end
    return true
  end
  for _, name in ipairs { "snapshot_installed", "log_truncated", "two_leaders", "election_while_one_lags" } do
    conditions[name] = function()
      return seen[name] or poll() and seen[name] == true
    end
  end
  if cluster.run then cluster.run:watch("always", "observer.watch", poll) end -- the scenario may ask only at its end
  return conditions
end

--- Returns whether a client has retried a request.
-- @verb observer.retried(history)
-- @treturn boolean
function M.retried(history)
  for _, op in ipairs(history) do
    if op.attempts and #op.attempts > 1 then return true end
  end
  return false
end

--- Returns which outcomes occurred among the asynchronous writes of a history.
-- @verb observer.outcomes(history)
-- @treturn table ok, fail and unknown. Each field is true if a write has that outcome
function M.outcomes(history)
  local outcomes = { ok = false, fail = false, unknown = false }
  for _, op in ipairs(history) do
    if op.op_id then outcomes[op.outcome] = true end
  end
  return outcomes
end

signature.functions(M, "observer.", verbs.observer)

return M
