--- Conditions for kv.sometimes. Each condition detects an event that a scenario should cause in some runs.
--
--     local observer = require "kvserver.observer"
--     local seen = observer.watch(c)
--     kv.sometimes("a snapshot is installed", seen.snapshot_installed)
--
-- The module reads the status of all nodes at intervals of 30 ms or more, and whenever the scenario itself calls a
-- condition. It misses events that begin and end between two reads.
local signature = require "kvserver.base.signature"
local verbs = require "kvserver.scenario.verbs.signatures"

local M = {}

local next <const> = next -- the order of the nodes does not matter, and the `next` of the sandbox is slower

local READ_MS <const> = 30 -- the shortest time between two periodic reads of the status

-- Detects that a node has installed a snapshot. A node also shortens its log after a snapshot of its own, so only its
-- counter tells. The simulator has one counter for all nodes.
local function detect_snapshot(self, id, status)
  local world <const>, last <const> = self.cluster.world, self.last[id]
  local is_same_start <const> = last and last.starts == status.starts
  if self.seen.snapshot_installed or is_same_start and last.first_index == status.first_index then return end
  local counter <const> = world.virtual and "all" or id .. " " .. status.starts
  local count <const> = world:snapshots_installed(id)
  if not count then return end
  self.installed[counter] = self.installed[counter] or self.has_read and 0 or count
  if count > self.installed[counter] then self.seen.snapshot_installed = true end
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
    if entry and entry.term ~= last.last_term then self.seen.log_truncated = true end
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
  for id, status in next, count > 1 and not self.seen.two_leaders and all or {} do
    -- Real nodes are read one after the other, so the older leader may have stepped down meanwhile.
    local again <const> = status.role == "leader" and status ~= leader and self.cluster:node(id):status()
    if again and again.role == "leader" and again.term == status.term then self.seen.two_leaders = true end
  end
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

-- Reads the status of all nodes. Reading real nodes takes time, so another task can overtake this read. The read then
-- returns false, because an outdated status would look like a truncated log.
local function read_status(self)
  local world <const>, last <const>, number <const> = self.cluster.world, self.last, self.reads + 1
  local all <const> = world.positions and world:positions() or self.cluster:status()
  if self.reads >= number then return false end
  self.reads = number
  for id, status in next, all do
    local before <const> = last[id]
    detect_snapshot(self, id, status)
    if before then detect_truncation(self, id, before, status) end
    if self.reads > number then return false end
    last[id] = status
  end
  self.has_read = true
  detect_lagging(self, all, detect_leaders(self, all))
  return true
end

--- Starts to detect events in a cluster.
-- @verb observer.watch(c)
-- @tparam table cluster
-- @treturn table functions for kv.sometimes. Each returns whether its event has happened: snapshot_installed (a node
-- got a snapshot from the leader), log_truncated (a node removed log entries that its leader does not have),
-- two_leaders (two nodes led at the same time, in different terms), election_while_one_lags (a leader was elected while
-- a node needed a snapshot)
function M.watch(cluster)
  local self = { cluster = cluster, last = {}, seen = {}, installed = {}, reads = 0 }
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
      if seen[name] or cluster.is_gone then return seen[name] == true end
      if cluster.run and cluster.run.watcher_thread == coroutine.running() then
        poll() -- kv.sometimes, kv.always and kv.never ask too often for a read each time
      else
        repeat until read_status(self)
      end
      return seen[name] == true
    end
  end
  poll()
  if cluster.run then cluster.run:watch("always", "observer.watch", poll) end -- the scenario may ask only at its end
  return conditions
end

--- Returns whether a client has retried a request. A redirect to the leader does not count.
-- @verb observer.retried(history)
-- @treturn boolean
function M.retried(history)
  for _, op in ipairs(history) do
    for i = 2, op.attempts and #op.attempts or 0 do
      if op.attempts[i - 1].response ~= "not_leader" then return true end
    end
  end
  return false
end

--- Returns which outcomes occurred among the asynchronous writes of a history.
-- @verb observer.outcomes(history)
-- @treturn table ok, fail and unknown. Each field is true if client:outcome has returned that outcome
function M.outcomes(history)
  local outcomes = { ok = false, fail = false, unknown = false }
  for _, op in ipairs(history) do
    if op.op_id and not (op.is_pending and op.outcome == "unknown") then outcomes[op.outcome] = true end
  end
  return outcomes
end

signature.functions(M, "observer.", verbs.observer)

return M
