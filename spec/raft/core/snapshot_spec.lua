-- Snapshots and full disks in the Raft core (thesis 5.1). The specs check which peers need a snapshot, how an
-- installed snapshot changes the log, and how a cluster works if some disks are full.

local raft = require "native.raft"

local FLUSH <const> = { type = "flush" }

-- Returns a leader of term 3 in a cluster of three. Its log has the entries `base` + 1 to `base` + `count` of term 2,
-- followed by the leader's no-op.
local function new_leader(base, count)
  local log = {}
  for i = 1, count do log[i] = 2 end
  local core = raft.core { nodes = 3, self = 1, log = log, log_base = base, log_base_term = 1, snapshot_index = base,
    hard_state = { term = 2 } }
  core:step { type = "timeout", now = 10000 }
  core:step { type = "message", message = { type = "vote_reply", from = 2, to = 1, term = 2, pre = true,
    granted = true, vote_term = 3 } }
  core:step { type = "synced", sync = 1, index = base + count }
  core:step { type = "message", message = { type = "vote_reply", from = 2, to = 1, term = 3, granted = true,
    vote_term = 3 } }
  core:step { type = "synced", sync = 2, index = base + count + 1 }
  assert(core:state().role == "leader")
  core:step(FLUSH)
  return core
end

local function refuse(core, from, prev, conflict, disk_full)
  return core:step { type = "message", message = { type = "append_reply", from = from, to = 1, term = 3,
    success = false, prev_index = prev, conflict_index = conflict, cluster = 1, round = 0,
    disk_full = disk_full } }
end

local function accept(core, from, match, fields)
  local message = { type = "append_reply", from = from, to = 1, term = 3, success = true, match_index = match,
    prev_index = match, cluster = 1, round = 0 }
  for key, value in pairs(fields or {}) do message[key] = value end
  return core:step { type = "message", message = message }
end

local function installed(core, from, index, done, fields)
  local message = { type = "install_reply", from = from, to = 1, term = 3, index = index, snapshot_term = 2,
    offset = 0, done = done, cluster = 1 }
  for key, value in pairs(fields or {}) do message[key] = value end
  return core:step { type = "message", message = message }
end

local function sent_to(out, to)
  local found = {}
  for _, message in ipairs(out.messages) do
    if message.to == to then found[#found + 1] = message end
  end
  return found
end

-- Advances the time to the next heartbeat, and returns what the leader sends.
local function heartbeat(core)
  core:step { type = "timeout", now = core:state().now + 50 }
  return core:step(FLUSH)
end

describe("a node whose log begins after a snapshot", function()
  it("starts with the index of the snapshot as its commit index", function()
    local core = raft.core { nodes = 3, self = 1, log = { 2, 2 }, log_base = 8, log_base_term = 1,
      snapshot_index = 9, hard_state = { term = 2 } }
    local state <const> = core:state()
    assert.equal(9, state.commit_index)
    assert.equal(10, state.last_index)
    assert.equal(10, state.durable_index)
  end)

  it("can start without entries after the snapshot", function()
    local core = raft.core { nodes = 3, self = 1, log = {}, log_base = 8, log_base_term = 5, snapshot_index = 8,
      hard_state = { term = 6 } }
    local state <const> = core:state()
    assert.equal(8, state.last_index)
    assert.equal(5, state.last_term)
  end)

  it("sends no reply until a term that it took from the snapshot is on disk", function()
    local core = raft.core { nodes = 3, self = 2, log = {}, log_base = 8, log_base_term = 5, snapshot_index = 8,
      hard_state = { term = 5 }, unsynced = true }
    local out <const> = core:step { type = "message", message = { type = "append", from = 1, to = 2, term = 5,
      prev_index = 8, prev_term = 5, commit_index = 8, round = 0, cluster = 1, terms = {} } }
    assert.equal(1, out.messages[1].after_sync)
    core:step { type = "synced", sync = 1, index = 8 }
    assert.equal(1, core:state().synced)
  end)
end)

describe("a leader whose log begins after a snapshot", function()
  it("sends only heartbeats to a peer that needs the snapshot", function()
    local core = new_leader(10, 5)
    refuse(core, 2, 15, 4)
    local messages <const> = sent_to(heartbeat(core), 2)
    assert.equal("snapshot", core:state().peers[2].state)
    assert.equal(1, #messages)
    assert.equal(10, messages[1].prev_index)
    assert.equal(1, messages[1].prev_term)
    assert.same({}, messages[1].terms)
    assert.same({}, sent_to(core:step(FLUSH), 2))
  end)

  it("keeps waiting for a peer to install the snapshot, even if the peer refuses a heartbeat", function()
    local core = new_leader(10, 5)
    refuse(core, 2, 15, 4)
    heartbeat(core)
    refuse(core, 2, 10, 4)
    heartbeat(core)
    assert.equal("snapshot", core:state().peers[2].state)
    assert.equal(core:state().now - 50, core:state().peers[2].contact)
  end)

  it("sends the entries after the snapshot once a peer has installed the snapshot", function()
    local core = new_leader(10, 5)
    refuse(core, 2, 15, 4)
    heartbeat(core)
    installed(core, 2, 10, false)
    assert.equal("snapshot", core:state().peers[2].state)
    installed(core, 2, 10, true)
    assert.equal(10, core:state().peers[2].match_index)
    local messages <const> = sent_to(core:step(FLUSH), 2)
    assert.equal(10, messages[1].prev_index)
    assert.same({ 2, 2, 2, 2, 2, 3 }, messages[1].terms)
  end)

  it("ignores a reply that reports an installed snapshot beyond the commit index", function()
    local core = new_leader(10, 5)
    refuse(core, 2, 15, 4)
    heartbeat(core)
    installed(core, 2, 14, true)
    assert.equal(0, core:state().peers[2].match_index)
  end)

  it("sends entries instead of the snapshot if the peer has the last entry that the snapshot covers", function()
    local core = new_leader(10, 5)
    refuse(core, 2, 15, 4)
    heartbeat(core)
    accept(core, 2, 10)
    assert.equal("replicate", core:state().peers[2].state)
    assert.equal(11, sent_to(core:step(FLUSH), 2)[1].prev_index + 1)
  end)

  it("sends a second, newer snapshot if the log was compacted while a peer installed the first one", function()
    local core = new_leader(10, 5)
    refuse(core, 2, 15, 4)
    accept(core, 3, 16)
    heartbeat(core)
    core:truncate_prefix(14)
    installed(core, 2, 10, true)
    local messages <const> = sent_to(core:step(FLUSH), 2)
    assert.equal("snapshot", core:state().peers[2].state)
    assert.equal(10, core:state().peers[2].match_index)
    assert.equal(1, #messages)
    assert.equal(14, messages[1].prev_index)
  end)

  it("sends a snapshot to a slow peer if the log no longer has the entries that the peer needs", function()
    local core = new_leader(0, 5)
    accept(core, 2, 1)
    accept(core, 3, 6)
    core:truncate_prefix(4)
    core:step { type = "peer_down", peer = 2 }
    core:step(FLUSH)
    assert.equal("snapshot", core:state().peers[2].state)
  end)

  it("starts probing at its first log entry if a peer reports a conflict before that entry", function()
    local core = new_leader(10, 5)
    core:step { type = "message", message = { type = "append_reply", from = 2, to = 1, term = 3, success = false,
      prev_index = 15, conflict_index = 3, conflict_term = 1, cluster = 1, round = 0 } }
    core:step(FLUSH)
    assert.equal("probe", core:state().peers[2].state)
    assert.equal(11, core:state().peers[2].next_index)
  end)

  it("steps down if the reply to a snapshot piece has a higher term", function()
    local core = new_leader(10, 5)
    installed(core, 2, 10, false, { term = 9 })
    assert.equal("follower", core:state().role)
    assert.equal(9, core:state().term)
  end)
end)

-- Returns a follower in term 2. `terms` lists the terms of its log entries, starting at index 1.
local function new_follower(terms, fields)
  local options = { nodes = 3, self = 2, log = terms, hard_state = { term = 2 } }
  for key, value in pairs(fields or {}) do options[key] = value end
  return raft.core(options)
end

local function piece(core, index, term, fields)
  local message = { type = "install", from = 1, to = 2, term = 2, index = index, snapshot_term = term, offset = 0,
    done = true, cluster = 1 }
  for key, value in pairs(fields or {}) do message[key] = value end
  return core:step { type = "message", message = message }
end

local function snapshot(core, index, term)
  return core:step { type = "snapshot", index = index, term = term }
end

describe("a follower that receives a snapshot", function()
  it("accepts the pieces, and recognizes the sender as its leader", function()
    local core = new_follower { 1, 1 }
    local out <const> = piece(core, 9, 2)
    assert.equal("take", out.install)
    assert.same({}, out.messages)
    assert.equal(1, core:state().leader)
  end)

  it("replies at once that the snapshot is installed if all covered entries are already committed", function()
    local core = new_follower({ 1, 1, 2 }, { snapshot_index = 3 })
    local out <const> = piece(core, 2, 1)
    assert.is_nil(out.install)
    assert.equal("install_reply", out.messages[1].type)
    assert.is_true(out.messages[1].done)
    assert.equal(2, out.messages[1].index)
  end)

  it("refuses a piece of an older term, and replies with its own term", function()
    local core = new_follower { 1, 1 }
    local out <const> = piece(core, 9, 1, { term = 1 })
    assert.is_nil(out.install)
    assert.equal(2, out.messages[1].term)
    assert.is_false(out.messages[1].done)
  end)

  it("ignores a snapshot with an impossible index or term", function()
    local core = new_follower { 1, 1 }
    assert.is_nil(piece(core, 9, 3).install)
    assert.is_nil(piece(core, 0, 1).install)
    assert.is_nil(piece(core, 1, 1).install) -- entry 1 is never committed without entry 2
    assert.is_nil(piece(core, 9, 0).install)
    assert.is_nil(core:state().leader)
  end)

  it("replaces its log with an empty one if the log ends before the index of the snapshot", function()
    local core = new_follower { 1, 1 }
    local out <const> = snapshot(core, 9, 2)
    assert.equal("reset", out.install)
    assert.is_true(out.sync > 0)
    local state <const> = core:state()
    assert.equal(9, state.last_index)
    assert.equal(2, state.last_term)
    assert.equal(9, state.commit_index)
    assert.equal(9, state.durable_index)
    assert.same({}, core:log())
  end)

  it("replaces its log with an empty one if its entry at the snapshot's index has a different term", function()
    local core = new_follower { 1, 1, 1, 1, 1 }
    assert.equal("reset", snapshot(core, 3, 2).install)
    assert.equal(3, core:state().last_index)
  end)

  it("gives up its candidacy when its log is replaced, because the votes were for the old log", function()
    local core = new_follower { 1, 1 }
    core:step { type = "timeout", now = 10000 }
    core:step { type = "message", message = { type = "vote_reply", from = 3, to = 2, term = 2, pre = true, cluster = 1,
      granted = true, vote_term = 3 } }
    assert.equal("candidate", core:state().role)
    snapshot(core, 9, 2)
    core:step { type = "message", message = { type = "vote_reply", from = 3, to = 2, term = 3, cluster = 1,
      granted = true, vote_term = 3 } }
    assert.equal("follower", core:state().role)
  end)

  it("does not count entries of the replaced log as durable", function()
    local core = new_follower { 1, 1, 1, 1, 1 }
    snapshot(core, 3, 2)
    assert.equal(3, core:state().durable_index)
    local function append()
      return core:step { type = "message", message = { type = "append", from = 1, to = 2, term = 2, prev_index = 3,
        prev_term = 2, commit_index = 3, round = 0, cluster = 1, terms = { 2, 2 } } }.messages[1]
    end
    assert.is_true(append().after_sync > 0)
    assert.equal(3, append().match_index)
  end)

  it("keeps the entries after the snapshot if its log matches the snapshot", function()
    local core = new_follower { 1, 1, 2, 2, 2 }
    assert.equal("keep", snapshot(core, 3, 2).install)
    local state <const> = core:state()
    assert.equal(5, state.last_index)
    assert.equal(3, state.commit_index)
    assert.same({ 1, 1, 2, 2, 2 }, core:log())
  end)

  it("changes nothing if all entries that the snapshot covers are committed", function()
    local core = new_follower({ 1, 1, 2, 2, 2 }, { snapshot_index = 4 })
    local out <const> = snapshot(core, 3, 1)
    assert.is_nil(out.install)
    assert.equal(4, core:state().commit_index)
    assert.equal(5, core:state().last_index)
  end)

  it("accepts entries that follow the snapshot", function()
    local core = new_follower { 1, 1 }
    snapshot(core, 9, 2)
    local out <const> = core:step { type = "message", message = { type = "append", from = 1, to = 2, term = 2,
      prev_index = 9, prev_term = 2, commit_index = 10, round = 0, cluster = 1, terms = { 2, 2 } } }
    assert.is_true(out.messages[1].success)
    assert.equal(11, out.messages[1].match_index)
    assert.equal(10, core:state().commit_index)
  end)

  it("does not count the entries after the snapshot as durable when an older write completes", function()
    local core = new_follower { 1, 1 }
    core:step { type = "message", message = { type = "append", from = 1, to = 2, term = 2, prev_index = 2,
      prev_term = 1, commit_index = 0, round = 0, cluster = 1, terms = { 2, 2, 2, 2, 2, 2, 2, 2, 2, 2 } } }
    local older_write <const> = 1 -- the number of the disk write for entries 3 to 12
    snapshot(core, 5, 1)
    core:step { type = "message", message = { type = "append", from = 1, to = 2, term = 2, prev_index = 5,
      prev_term = 1, commit_index = 0, round = 0, cluster = 1, terms = { 2, 2, 2 } } }
    core:step { type = "synced", sync = older_write, index = 12 }
    assert.equal(5, core:state().durable_index)
    core:step { type = "synced", sync = 3, index = 8 }
    assert.equal(8, core:state().durable_index)
  end)

  it("accepts a delayed message about entries that the snapshot covers", function()
    local core = raft.core { nodes = 3, self = 2, log = { 2 }, log_base = 8, log_base_term = 2, snapshot_index = 8,
      hard_state = { term = 2 } }
    local out <const> = core:step { type = "message", message = { type = "append", from = 1, to = 2, term = 2,
      prev_index = 3, prev_term = 1, commit_index = 3, round = 0, cluster = 1, terms = {} } }
    assert.is_true(out.messages[1].success)
  end)
end)

describe("a leader with a full disk", function()
  local core

  before_each(function()
    core = new_leader(0, 1)
    accept(core, 2, 2)
    accept(core, 3, 2)
  end)

  it("reports that it has no space for entries", function()
    assert.is_true(core:state().has_space)
    core:step { type = "disk", disk_full = true }
    assert.is_false(core:state().has_space)
    core:step { type = "disk", disk_full = false }
    assert.is_true(core:state().has_space)
  end)

  it("transfers its leadership to a member with free disk space if a majority has free space", function()
    core:step { type = "disk", disk_full = true }
    core:step { type = "timeout", now = core:state().now + 50 }
    assert.equal(2, core:state().transfer_to)
  end)

  it("stays leader unless a majority of the cluster has free disk space", function()
    accept(core, 2, 2, { disk_full = true })
    core:step { type = "disk", disk_full = true }
    core:step { type = "timeout", now = core:state().now + 50 }
    assert.is_nil(core:state().transfer_to)
  end)
end)

describe("a leader whose followers have full disks", function()
  it("reports space for entries as long as a majority of the cluster, including the leader, has space", function()
    local core = new_leader(0, 1)
    accept(core, 2, 2, { disk_full = true })
    accept(core, 3, 2)
    assert.is_true(core:state().has_space)
    accept(core, 3, 2, { disk_full = true })
    assert.is_false(core:state().has_space)
    accept(core, 2, 2)
    assert.is_true(core:state().has_space)
  end)
end)

describe("a leader that has a follower with a full disk", function()
  local function entries_to(out, to)
    local count = 0
    for _, message in ipairs(sent_to(out, to)) do count = count + #message.terms end
    return count
  end

  it("sends this follower heartbeats but no entries while the follower reports a full disk", function()
    local core = new_leader(0, 1)
    accept(core, 2, 2)
    accept(core, 2, 2, { disk_full = true })
    core:step(FLUSH)
    core:step { type = "propose", count = 3 }
    assert.same({}, sent_to(core:step(FLUSH), 2))
    for _ = 1, 3 do
      assert.equal(1, #sent_to(heartbeat(core), 2))
      accept(core, 2, 2, { disk_full = true })
      refuse(core, 2, 5, 3, true)
      accept(core, 2, 2, { disk_full = true })
      assert.equal(0, entries_to(core:step(FLUSH), 2))
    end
  end)

  it("sends the missing entries once the follower has space", function()
    local core = new_leader(0, 1)
    core:step { type = "propose", count = 3 }
    core:step(FLUSH) -- the follower has no space for these entries
    accept(core, 2, 2, { disk_full = true })
    heartbeat(core)
    accept(core, 2, 2)
    assert.equal(3, entries_to(core:step(FLUSH), 2))
  end)

  it("ignores a delayed reply that the follower sent before its disk became full", function()
    local core = new_leader(0, 1)
    accept(core, 2, 2)
    accept(core, 3, 2)
    core:step { type = "read" }
    core:step(FLUSH)
    accept(core, 2, 2, { disk_full = true, round = 1 })
    accept(core, 2, 2, { round = 0 })
    assert.is_true(core:state().peers[2].disk_full)
  end)
end)

describe("a member with a full disk", function()
  it("reports the full disk in its replies", function()
    local core = new_follower { 1, 1 }
    core:step { type = "disk", disk_full = true }
    local out <const> = core:step { type = "message", message = { type = "append", from = 1, to = 2, term = 2,
      prev_index = 2, prev_term = 1, commit_index = 0, round = 0, cluster = 1, terms = {} } }
    assert.is_true(out.messages[1].disk_full)
  end)

  it("has a longer election timeout, so that other members campaign first", function()
    local deadlines = {}
    for _, full in ipairs { false, true } do
      local core = new_follower { 1, 1 }
      core:step { type = "disk", disk_full = full }
      local out = core:step { type = "message", message = { type = "append", from = 1, to = 2, term = 2,
        prev_index = 2, prev_term = 1, commit_index = 0, round = 0, cluster = 1, terms = {} } }
      deadlines[full] = out.deadline
    end
    assert.equal(deadlines[false] + 600, deadlines[true])
  end)
end)
