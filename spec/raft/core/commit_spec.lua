-- Tests the conditions under which an entry is committed (thesis 3.5, 3.6.2).

local raft = require "native.raft"
local cluster = require "spec.support.raft_cluster"

-- Returns the Raft core of a leader in term 2. The log has the terms 1 1 2 2, and entry 3 is the leader's no-op. The
-- entries 3 and 4 are not on disk yet.
local function new_leader(nodes)
  local core = raft.core { nodes = nodes, self = 1, log = { 1, 1 }, hard_state = { term = 1 }, now = 0 }
  core:step { type = "timeout", now = 1000 }
  for _, pre in ipairs { true, false } do
    for peer = 2, nodes do
      local term = pre and 1 or 2
      core:step { type = "message", message = { type = "vote_reply", from = peer, to = 1, term = term, cluster = 1,
        pre = pre, granted = true, vote_term = 2 } }
    end
  end
  core:step { type = "propose", count = 1 }
  assert(core:state().role == "leader" and core:state().last_index == 4)
  return core
end

local function ack(core, peer, match_index, fields)
  local message = { type = "append_reply", from = peer, to = 1, term = 2, cluster = 1, success = true,
    match_index = match_index }
  for field, value in pairs(fields or {}) do message[field] = value end
  return core:step { type = "message", message = message }
end

-- Completes the leader's disk writes up to the entry `index` (2, 3 or 4). In a cluster of one, the vote and the
-- no-op are one disk write.
local function own_disk(core, nodes, index)
  local syncs = nodes == 1 and { [2] = 0, [3] = 1, [4] = 2 } or { [2] = 1, [3] = 2, [4] = 3 }
  return core:step { type = "synced", sync = syncs[index], index = index }
end

-- Returns the expected commit index (thesis 3.6.2). Only the entries 3 and 4 are of the leader's own term. The result
-- is the highest of these indices that a majority holds, or 0 if a majority holds neither.
local function expected_commit_index(match_indices)
  for index = 4, 3, -1 do
    local holders = 0
    for _, match in ipairs(match_indices) do
      if match >= index then holders = holders + 1 end
    end
    if holders * 2 > #match_indices then return index end
  end
  return 0
end

-- Calls `check` with each possible list of match indices. The leader's own match index comes first, and is at least 2.
local function for_all_match_indices(nodes, check)
  local match_indices = {}
  local function fill(position)
    if position > nodes then return check(match_indices) end
    for match = position == 1 and 2 or 0, 4 do
      match_indices[position] = match
      fill(position + 1)
    end
  end
  fill(1)
end

describe("commitment", function()
  for nodes = 1, 5 do
    it(("needs an entry of the leader's own term on a majority of %d nodes"):format(nodes), function()
      for_all_match_indices(nodes, function(match_indices)
        local core = new_leader(nodes)
        local output = own_disk(core, nodes, match_indices[1])
        for peer = 2, nodes do output = ack(core, peer, match_indices[peer]) end
        local expected = expected_commit_index(match_indices)
        if output.commit_index ~= expected then
          error(("match indices %s: expected commit index %d, got %d"):format(table.concat(match_indices, " "),
            expected, output.commit_index))
        end
      end)
    end)
  end

  it("does not count one node's acknowledgement twice", function()
    local core = new_leader(5)
    own_disk(core, 5, 4)
    ack(core, 2, 4)
    assert.equal(0, ack(core, 2, 4).commit_index)
    assert.equal(4, ack(core, 3, 4).commit_index)
  end)

  it("counts no acknowledgement of an older term", function()
    local core = new_leader(3)
    own_disk(core, 3, 4)
    assert.equal(0, ack(core, 2, 4, { term = 1 }).commit_index)
  end)

  it("does not lower a match index because of a delayed acknowledgement", function()
    local core = new_leader(3)
    own_disk(core, 3, 4)
    ack(core, 2, 4)
    assert.equal(4, ack(core, 2, 1).commit_index)
    assert.equal(4, core:state().peers[2].match_index)
  end)

  it("ignores an acknowledgement of an index beyond the end of the leader's log", function()
    local core = new_leader(3)
    own_disk(core, 3, 4)
    assert.equal(0, ack(core, 2, 5).commit_index)
    assert.equal(0, core:state().peers[2].match_index)
  end)

  it("begins in each term with the no-op entry of the new leader", function()
    local c = cluster.new()
    c:elect(1)
    c:elect(2)
    assert.same({ 1, 2 }, c:log(1))
    assert.equal(2, c:state(3).commit_index)
  end)

  -- These specs follow the steps (b) to (e) of figure 3.7 of the thesis (figure 8 of the paper). Node 1 acts as S1.
  describe("of an entry of an older term", function()
    local c

    before_each(function()
      -- (b): S1 has led term 2, and its entry of this term is also on S2. S5 has led term 3, and its entry of this term
      -- is only on S5.
      c = cluster.new { nodes = 5, message_bytes_max = 1,
        logs = { { 1, 2 }, { 1, 2 }, { 1 }, { 1 }, { 1, 3 } },
        hard_states = { { term = 3 }, { term = 3 }, { term = 3 },
          { term = 3 }, { term = 3 } } }
      -- (c): S1 leads again, in term 4. Its entry of term 2 reaches S3.
      c:isolate(5)
      assert.equal("leader", c:take_office(1).role)
      c:deliver { to = 2 }
      c:deliver { from = 2 }
      while c:state(1).peers[3].match_index < 2 do
        c:deliver_one { to = 3 }
        c:deliver_one { from = 3 }
      end
    end)

    it("waits for an entry of the leader's own term, even if a majority holds the older entry", function()
      for number = 1, 3 do assert.equal(2, c:log(number)[2]) end
      assert.equal(0, c:state(1).commit_index)
    end)

    it("needs more than replication to a majority, because a new leader can still replace the entry", function() -- (d)
      c:crash(1)
      c:take()
      c:heal()
      c:elect(5)
      assert.same({ 1, 3, 5 }, c:log(3))
      assert.same({ 1, 3, 5 }, c:log(2))
      assert.equal(3, c:state(5).commit_index)
    end)

    it("happens together with an entry of the leader's own term, and is final", function() -- (e)
      c:cut(1, 4)
      c:deliver()
      assert.equal(3, c:state(1).commit_index)
      c:crash(1)
      c:take()
      c:heal()
      assert.has_error(function() c:elect(5) end)
      c:elect(3)
      assert.same({ 1, 2, 4 }, { table.unpack(c:log(5), 1, 3) })
    end)
  end)

  it("is not undone by a change of leader, or by the return of the old leader", function()
    local c = cluster.new()
    c:elect(1)
    c:propose(1, 2)
    c:deliver()
    c:isolate(1)
    c:propose(1, 3)
    c:elect(2)
    c:propose(2)
    c:deliver()
    c:heal()
    c:heartbeat(2)
    c:heartbeat(2)
    assert.same({ 1, 1, 1, 2, 2 }, c:log(1))
    assert.same(c:log(1), c:log(2))
    assert.same(c:log(1), c:log(3))
    for number = 1, 3 do assert.equal(5, c:state(number).commit_index) end
  end)
end)
