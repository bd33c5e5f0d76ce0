--- Raft: elections, replication, snapshots and ReadIndex. It shares no code with kvserver's Raft.
--
--     local raft = require("spec.external.raft.server.raft").new(node, on, log, machine, send)
--     raft:tick()                    -- every TICK_MS
--     raft:receive(message, reply)
--     raft:write { puts = { color = "red" } }
--
-- Messages can be lost, late or out of order. Timeouts count ticks, so a node that was paused starts no election at
-- once. `write`, `read_index` and `wait` run in the coroutine of a request, which `wake` continues.
--
-- A bug can remove committed entries. So nothing here relies on `commit` <= `log.last`: a crash would hide the bug.
local uv = require "luv"

local M = {}

local Raft, handlers = {}, {}
Raft.__index = Raft

--- The time between two ticks, and between two heartbeats.
M.TICK_MS = 50

local ELECTION_TICKS <const>, SLOW_ELECTION_TICKS <const> = { 6, 12 }, { 100, 120 } -- the least and the most
local SILENT_TICKS <const> = 6
local RESTLESS_TICKS <const> = 120 -- the average between two needless elections of one node
local AWKWARD_ODDS <const>, AWKWARD_REST_TICKS <const> = 4, 20
local LATE_COMMIT_TICKS <const>, LATE_ENTRY_TICKS <const> = 6, 20
local WAIT_TICKS <const> = 40
local ENTRIES_MAX <const> = 64 -- in one message

-- ---- roles ----

local function election_ticks(self)
  return self.on.slow_elections and self.has_known_leader and SLOW_ELECTION_TICKS or ELECTION_TICKS
end

local function restart_timer(self)
  self.election_tick = self.ticks + math.random(table.unpack(election_ticks(self)))
end

local function become(self, role, leader)
  if role ~= self.role or leader ~= self.leader then
    print(("%d ms: %s in term %d, with %d entries; the leader is %s"):format(uv.now(), role, self.log.term,
      self.log.last, leader or "unknown"))
  end
  if self.role == "leader" then restart_timer(self) end
  if leader ~= self.leader then self.calm_until = self.ticks + AWKWARD_REST_TICKS end
  self.role, self.leader = role, leader
  if leader then self.has_known_leader = true end
end

-- Returns whether this node, and the peers for which a function returns true, are a majority.
local function is_majority(self, counts)
  local count = 1
  for _, peer in ipairs(self.peers) do
    if counts(peer) then count = count + 1 end
  end
  return count > (#self.peers + 1) // 2
end

-- ---- the leader ----

local function apply_committed(self)
  local log <const> = self.log
  while self.applied < math.min(self.commit, log.last) do
    self.applied = self.applied + 1
    local entry <const> = log.entries[self.applied]
    if entry.command then self.results[entry] = self.machine:apply(entry.command, self.role == "leader") end
    if self.applied - log.snapshot.index >= self.snapshot_threshold then
      log:set_snapshot { index = self.applied, term = entry.term, state = self.machine:save() }
    end
  end
end

-- Returns the last index and the commit index that the followers may know of.
local function published(self)
  local last, commit = self.log.last, self.commit
  if self.on.replicates_late then last = math.min(last, (self.past[self.ticks - LATE_ENTRY_TICKS] or {}).last or 0) end
  if self.on.late_commit then commit = (self.past[self.ticks - LATE_COMMIT_TICKS] or {}).commit or 0 end
  return last, commit
end

local function replicate(self, peer)
  local log <const>, last <const>, commit <const> = self.log, published(self)
  self.serial = self.serial + 1
  peer.sent_serial, peer.sent_commit = self.serial, commit
  local message <const> = { type = "append", term = log.term, serial = self.serial, commit = commit, entries = {} }
  message.previous = math.max(peer.next - 1, log.snapshot.index)
  message.previous_term = log:term_at(message.previous)
  if peer.next <= log.snapshot.index then message.snapshot = log.snapshot end
  table.move(log.entries, message.previous + 1, math.min(last, message.previous + ENTRIES_MAX), 1, message.entries)
  if self.on.commit_with_entries and not message.entries[1] then message.commit = 0 end
  self.send(peer.id, message)
end

-- Commits what a majority has stored. Then it sends the news to each follower that has answered its last message; the
-- others get them with the next heartbeat.
local function advance(self)
  for index = self.log.last, self.commit + 1, -1 do
    if self.log:term_at(index) ~= self.log.term then break end -- section 5.4.2
    if is_majority(self, function(peer) return peer.match >= index end) then
      self.commit = index
      break
    end
  end
  apply_committed(self)
  local last <const>, commit <const> = published(self)
  for _, peer in ipairs(self.peers) do
    local has_news <const> = peer.next <= last or peer.sent_commit < commit or peer.sent_serial <= self.read_serial
    if has_news and peer.answered_serial == peer.sent_serial and not peer.is_stuck then replicate(self, peer) end
  end
end

local function lead(self)
  become(self, "leader", self.id)
  for _, peer in ipairs(self.peers) do
    peer.next, peer.match, peer.heard_tick, peer.is_stuck = self.log.last + 1, 0, self.ticks, false
    peer.sent_serial, peer.answered_serial, peer.sent_commit = 0, 0, 0
  end
  if not self.on.no_first_entry and not self.on.early_reads then
    self.log:put(self.log.last + 1, { term = self.log.term })
  end
  advance(self)
end

function handlers.appended(self, message, peer)
  if self.role ~= "leader" or message.term ~= self.log.term or not message.serial then return end
  peer.answered_serial = math.max(peer.answered_serial, message.serial)
  peer.is_stuck = self.on.never_goes_back and not message.match
  if message.match then
    peer.match = math.max(peer.match, message.match)
    peer.next = math.max(peer.next, peer.match + 1)
  elseif not peer.is_stuck then
    peer.next = math.max(peer.match + 1, math.min(peer.next, message.retry_at))
  end
  advance(self)
end

-- ---- followers ----

function handlers.append(self, message, peer, reply)
  local log <const> = self.log
  -- This reply has no serial, because the sender can lead again by now, and must not take it for a confirmation.
  if message.term < log.term then return reply { type = "appended", term = log.term } end
  become(self, "follower", peer.id)
  restart_timer(self)
  self.leader_tick = self.ticks
  local snapshot <const>, index = message.snapshot, message.previous
  if snapshot and snapshot.index > self.commit then
    log:set_snapshot(snapshot)
    self.machine:restore(snapshot.state)
    self.commit, self.applied = snapshot.index, snapshot.index
    print(("%d ms: installed a snapshot up to %d"):format(uv.now(), snapshot.index))
  end
  local matches = index < log.snapshot.index or log:term_at(index) == message.previous_term
  if self.on.ignores_previous_term then matches = index <= log.last end
  local answer <const> = { type = "appended", term = log.term, serial = message.serial }
  if not matches then
    answer.retry_at = math.min(index, log.last + 1)
    return reply(answer)
  end
  for _, entry in ipairs(message.entries) do
    index = index + 1
    local is_new <const> = index > log.snapshot.index and log:term_at(index) ~= entry.term
    if is_new then log:put(index, entry, self.on.follower_syncs_late) end
  end
  self.commit, answer.match = math.max(self.commit, math.min(message.commit, index)), index
  apply_committed(self)
  reply(answer)
end

-- ---- elections ----

local campaign

local function count_votes(self)
  if not is_majority(self, function(peer) return self.votes[peer] end) then return end
  if self.role == "precandidate" then campaign(self, "candidate") else lead(self) end
end

function campaign(self, role)
  local log <const> = self.log
  if self.on.elects_once and self.has_known_leader then return end
  if role == "candidate" then log:set_term(log.term + 1, self.id) end
  become(self, role)
  restart_timer(self)
  self.votes = {}
  for _, peer in ipairs(self.peers) do
    self.send(peer.id,
      { type = "vote", term = log.term, role = role, last = log.last, last_term = log:term_at(log.last) })
  end
  count_votes(self)
end

function handlers.vote(self, message, peer, reply)
  local log <const>, last_term <const> = self.log, self.log:term_at(self.log.last)
  local is_up_to_date = message.last_term > last_term or message.last_term == last_term and message.last >= log.last
  if self.on.votes_blindly then is_up_to_date = true end
  local is_granted = is_up_to_date and message.term == log.term
  if message.role == "precandidate" then
    local hears_leader <const> = self.leader and self.ticks - self.leader_tick < election_ticks(self)[1] - 1
    is_granted = is_granted and self.role ~= "leader" and not hears_leader
  elseif is_granted and (log.vote or peer.id) == peer.id then
    log:set_term(log.term, peer.id)
    restart_timer(self)
  else
    is_granted = false
  end
  reply { type = "voted", term = log.term, role = message.role, is_granted = is_granted }
end

function handlers.voted(self, message, peer)
  if message.term ~= self.log.term or message.role ~= self.role or not message.is_granted then return end
  self.votes[peer] = true
  count_votes(self)
end

function handlers.take_over(self, message)
  if message.term == self.log.term then campaign(self, "candidate") end
end

-- Causes an election without need. A leader asks a peer to start it.
local function disturb(self)
  if not self.peers[1] or not self.leader then return end
  if self.role ~= "leader" then return campaign(self, "candidate") end
  self.send(self.peers[math.random(#self.peers)].id, { type = "take_over", term = self.log.term })
end

--- Marks a moment at which a test does not expect an election. With `awkward_elections`, some of them have one.
function Raft:awkward_moment()
  if not self.on.awkward_elections or self.ticks < self.calm_until or math.random(AWKWARD_ODDS) > 1 then return end
  self.calm_until = self.ticks + AWKWARD_REST_TICKS
  disturb(self)
end

-- ---- events ----

--- Creates a follower; in a cluster of one node, a leader.
-- @tparam table node `id`, `peers` and `snapshot_threshold`, as a description gets them
-- @tparam table on the switches
-- @param log see log.lua
-- @param machine see machine.lua
-- @tparam function send gets the id of a peer, and a message
-- @return the node, with the fields `role`, `leader` (an id or nil), `commit` and `applied`
function M.new(node, on, log, machine, send)
  local self <const> = setmetatable({
    id = node.id, on = on, log = log, machine = machine, send = send, role = "follower", peers = {}, peers_by_id = {},
    commit = log.snapshot.index, applied = log.snapshot.index,
    snapshot_threshold = node.snapshot_threshold or math.huge, ticks = 0, leader_tick = 0, calm_until = 0,
    past = {}, -- tick -> `last` and `commit` at that time
    serial = 0, -- numbers the messages of a leader
    read_serial = 0, -- the last message that was sent before the latest read
    results = setmetatable({}, { __mode = "k" }), -- entry -> the result of its command
    waiting = {}, -- coroutine -> function that returns whether it can continue
  }, Raft)
  for i, peer in ipairs(node.peers) do
    self.peers[i] = { id = peer.id, heard_tick = 0 }
    self.peers_by_id[peer.id] = self.peers[i]
  end
  if log.snapshot.state then machine:restore(log.snapshot.state) end
  restart_timer(self)
  if not self.peers[1] then campaign(self, "candidate") end
  return self
end

--- Lets TICK_MS pass.
function Raft:tick()
  self.ticks = self.ticks + 1
  self.past[self.ticks] = { last = self.log.last, commit = self.commit }
  self.past[self.ticks - LATE_ENTRY_TICKS - 1] = nil
  if self.on.restless and math.random(RESTLESS_TICKS) == 1 then disturb(self) end
  if self.role ~= "leader" then
    if self.ticks >= self.election_tick then campaign(self, self.on.pre_vote and "precandidate" or "candidate") end
    return
  end
  local function is_heard(peer) return self.ticks - peer.heard_tick <= SILENT_TICKS end
  if self.on.check_quorum and not is_majority(self, is_heard) then return become(self, "follower") end
  for _, peer in ipairs(self.peers) do replicate(self, peer) end
end

--- Handles a message of Raft.
-- @tparam table message with `from`, the id of its sender
-- @tparam function reply sends a message back
function Raft:receive(message, reply)
  local peer <const> = self.peers_by_id[message.from]
  local has_returned <const> = self.ticks - peer.heard_tick > SILENT_TICKS
  peer.heard_tick = self.ticks
  if message.term > self.log.term then
    if self.on.never_steps_down and self.role == "leader" then return end
    self.log:set_term(message.term, nil)
    become(self, "follower")
  end
  handlers[message.type](self, message, peer, reply)
  if has_returned and message.type ~= "vote" then self:awkward_moment() end
end

--- Returns whether this node expects messages from a peer that is silent.
-- @treturn boolean
function Raft:misses_peer()
  for _, peer in ipairs(self.peers) do
    if self.role ~= "follower" and self.ticks - peer.heard_tick > SILENT_TICKS then return true end
  end
  return false
end

-- ---- requests ----

--- Continues the requests whose wait is over. Call it after each event.
function Raft:wake()
  local ready <const> = {}
  for thread, is_over in pairs(self.waiting) do
    if is_over() then ready[#ready + 1] = thread end
  end
  for _, thread in ipairs(ready) do
    self.waiting[thread] = nil
    assert(coroutine.resume(thread))
  end
end

--- Waits until a function returns a true value.
-- @tparam function condition
-- @tparam[opt] number ticks the longest wait (default: 2 s)
-- @return the last result of the function
function Raft:wait(condition, ticks)
  local last_tick <const> = self.ticks + (ticks or WAIT_TICKS)
  local function is_over() return condition() or self.ticks >= last_tick end
  while not is_over() do
    self.waiting[coroutine.running()] = is_over
    coroutine.yield()
  end
  return condition()
end

-- Waits for a condition, and returns whether it holds while this node still leads in the same term.
local function wait_as_leader(self, condition)
  local term <const> = self.log.term
  local function is_deposed() return self.role ~= "leader" or self.log.term ~= term end
  return self:wait(function() return is_deposed() or condition() end) and not is_deposed()
end

--- Appends a command at the leader, and waits until it is applied.
-- @tparam table command
-- @treturn boolean false if the outcome is unknown
-- @return the result of the command
function Raft:write(command)
  local index <const>, entry <const> = self.log.last + 1, { term = self.log.term, command = command }
  self.log:put(index, entry, self.on.leader_syncs_late)
  advance(self)
  if self.on.acks_early or self.on.replicates_late then return true, self.results[entry] end
  return wait_as_leader(self, function() return self.applied >= index end), self.results[entry]
end

--- Returns an index that covers all acknowledged writes (section 8).
-- @treturn ?integer nil if this node cannot prove that it leads
function Raft:read_index()
  local function knows_commit() return self.on.early_reads or self.log:term_at(self.commit) == self.log.term end
  if self.on.no_first_entry and not knows_commit() then return nil end
  if not wait_as_leader(self, knows_commit) then return nil end
  local index <const>, serial <const> = self.commit, self.serial
  if self.on.unconfirmed_reads then return index end
  self.read_serial = serial
  advance(self)
  local function has_confirmed(peer) return peer.answered_serial > serial end
  return wait_as_leader(self, function() return is_majority(self, has_confirmed) end) and index or nil
end

return M
