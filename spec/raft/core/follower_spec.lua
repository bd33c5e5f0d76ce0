-- Tests how a follower handles AppendEntries (thesis 3.5).

local cluster = require "spec.support.raft_cluster"

-- Creates a cluster of three in which node 2 has `log`. Returns the cluster and a function. The function sends
-- node 2 an AppendEntries from node 1, the leader of `term`, and returns the reply.
local function follower(log, term)
  local c = cluster.new { logs = { {}, log } }
  local function append(fields)
    local message = { type = "append", from = 1, to = 2, term = term }
    for field, value in pairs(fields) do message[field] = value end
    c:give(message)
    local replies = c:take { from = 2 }
    return replies[#replies]
  end
  return c, append
end

describe("a follower", function()
  it("refuses entries if it lacks the entry before them, and reports where its log ends"
    .. " [TestRaft_M3_FollowerRejectsOnPrevMismatch]", function()
      local c, append = follower({ 1, 1 }, 2)
      local reply = append { prev_index = 5, prev_term = 2, terms = { 2 } }
      assert.is_false(reply.success)
      assert.equal(3, reply.conflict_index)
      assert.equal(0, reply.conflict_term)
      assert.same({ 1, 1 }, c:log(2))
    end)

  it("refuses entries if the preceding entry has a different term, and reports that term's first index", function()
    local c, append = follower({ 1, 2, 2, 2 }, 4)
    local reply = append { prev_index = 4, prev_term = 3, terms = { 4 } }
    assert.is_false(reply.success)
    assert.equal(2, reply.conflict_term)
    assert.equal(2, reply.conflict_index)
    assert.equal(4, reply.prev_index)
    assert.same({ 1, 2, 2, 2 }, c:log(2))
  end)

  it("refuses entries that would leave a gap in an empty log", function()
    local c, append = follower({}, 1)
    assert.is_false(append { prev_index = 1, prev_term = 1, terms = { 1 }, commit_index = 2 }.success)
    assert.same({}, c:log(2))
    assert.equal(0, c:state(2).commit_index)
  end)

  it("accepts the first entries of the log", function()
    local c, append = follower({}, 1)
    assert.equal(2, append({ terms = { 1, 1 } }).match_index)
    assert.same({ 1, 1 }, c:log(2))
  end)

  it("replaces an entry that has a conflicting term, and deletes all later entries", function()
    local c, append = follower({ 1, 2, 2, 2 }, 3)
    assert.equal(2, append({ prev_index = 1, prev_term = 1, terms = { 3 } }).match_index)
    assert.same({ 1, 3 }, c:log(2))
  end)

  it("keeps matching entries, and appends only new entries", function()
    local c, append = follower({ 1, 2, 2 }, 3)
    c:give { type = "append", from = 1, to = 2, term = 3, prev_index = 1, prev_term = 1, terms = { 2, 2, 3, 3 } }
    assert.same({ 1, 2, 2, 3, 3 }, c:log(2))
    assert.is_true(append({ prev_index = 5, prev_term = 3 }).success)
  end)

  it("deletes nothing if a delayed message has fewer entries than the follower's log", function()
    local c, append = follower({ 1 }, 1)
    append { prev_index = 1, prev_term = 1, terms = { 1 } }
    append { prev_index = 2, prev_term = 1, terms = { 1, 1 } }
    local reply = append { prev_index = 1, prev_term = 1, terms = { 1 } }
    assert.is_true(reply.success)
    assert.same({ 1, 1, 1, 1 }, c:log(2))
  end)

  it("deletes no entries when it receives a heartbeat", function()
    local c, append = follower({ 1, 2, 2 }, 3)
    append { prev_index = 1, prev_term = 1 }
    assert.same({ 1, 2, 2 }, c:log(2))
  end)

  it("eventually has the correct log, even if messages are reordered or duplicated #long", function()
    -- Each message is { prev_index, prev_term, the term of its only entry }.
    local parts = { { 0, 0, 1 }, { 1, 1, 1 }, { 2, 1, 2 }, { 3, 2, 2 } }
    for round = 0, 4 ^ 5 - 1 do
      local c, append = follower({ 1, 1, 1 }, 2)
      local digits = round
      for _ = 1, 5 do
        local part = parts[digits % 4 + 1]
        digits = digits // 4
        append { prev_index = part[1], prev_term = part[2], terms = { part[3] } }
      end
      for _, part in ipairs(parts) do append { prev_index = part[1], prev_term = part[2], terms = { part[3] } } end
      assert.same({ 1, 1, 2, 2 }, c:log(2))
    end
  end)

  describe("with committed entries", function()
    local c, append

    before_each(function()
      c, append = follower({ 1, 1, 1, 1 }, 1)
      append { prev_index = 4, prev_term = 1, commit_index = 3 }
      assert.equal(3, c:state(2).commit_index)
    end)

    it("never deletes committed entries, whatever a message contains", function()
      append { prev_index = 0, terms = { 1, 1 } }
      append { term = 5, prev_index = 1, prev_term = 4, terms = { 4, 5 } }
      append { term = 5, prev_index = 2, prev_term = 5, terms = { 5 } }
      assert.same({ 1, 1, 1, 1 }, c:log(2))
      assert.equal(3, c:state(2).commit_index)
    end)

    it("replaces an entry that is not committed", function()
      append { term = 5, prev_index = 2, prev_term = 1, terms = { 1, 5 } }
      assert.same({ 1, 1, 1, 5 }, c:log(2))
    end)

    it("does not lower its commit index if a message has a lower commit index", function()
      append { prev_index = 4, prev_term = 1, commit_index = 1 }
      assert.equal(3, c:state(2).commit_index)
    end)

    it("does not lower its commit index on the first message of a new leader", function()
      append { term = 2, prev_index = 4, prev_term = 1, commit_index = 0 }
      assert.equal(3, c:state(2).commit_index)
    end)
  end)

  describe("that receives a commit index", function()
    it("commits no further than the last entry of the message", function()
      local c, append = follower({ 1, 1, 1, 1 }, 2)
      append { prev_index = 1, prev_term = 1, terms = { 1 }, commit_index = 4 }
      assert.equal(2, c:state(2).commit_index)
    end)

    it("commits no further than the prev_index of a heartbeat", function()
      local c, append = follower({ 1, 1, 1, 1 }, 2)
      append { prev_index = 1, prev_term = 1, commit_index = 4 }
      assert.equal(1, c:state(2).commit_index)
    end)

    it("commits no further than the leader's commit index", function()
      local c, append = follower({ 1, 1, 1, 1 }, 2)
      append { prev_index = 4, prev_term = 1, commit_index = 2 }
      assert.equal(2, c:state(2).commit_index)
    end)

    it("commits nothing if it refuses the message", function()
      local c, append = follower({ 1, 1 }, 3)
      append { prev_index = 2, prev_term = 2, commit_index = 2 }
      assert.equal(0, c:state(2).commit_index)
    end)
  end)

  describe("that receives entries which no leader can have", function()
    for name, terms in pairs { ["decreasing terms"] = { 3, 2 }, ["a term lower than the previous entry's"] = { 1 },
      ["a term higher than the leader's"] = { 5 } } do
      it("ignores " .. name, function()
        local c, append = follower({ 2, 2 }, 4)
        assert.is_nil(append { prev_index = 2, prev_term = 2, terms = terms })
        assert.same({ 2, 2 }, c:log(2))
      end)
    end

    it("refuses entries that contradict a committed entry", function()
      local c, append = follower({ 1, 3 }, 3)
      append { prev_index = 2, prev_term = 3, commit_index = 2 }
      assert.is_false(append({ prev_index = 2, prev_term = 1, terms = { 1 } }).success)
      assert.is_false(append({ prev_index = 0, terms = { 1, 1, 2 } }).success)
      assert.same({ 1, 3 }, c:log(2))
    end)

    it("refuses entries that conflict with entries which the same leader sent earlier", function()
      local c, append = follower({ 1 }, 2)
      append { prev_index = 1, prev_term = 1, terms = { 1, 1 } }
      assert.is_false(append({ prev_index = 1, prev_term = 1, terms = { 2 } }).success)
      assert.same({ 1, 1, 1 }, c:log(2))
    end)

    it("ignores indices that overflow", function()
      local c, append = follower({ 1 }, 1)
      assert.is_nil(append { prev_index = -1, prev_term = 1, terms = { 1 } })
      assert.same({ 1 }, c:log(2))
    end)
  end)

  it("accepts only one leader per term", function()
    local c, append = follower({}, 1)
    append { terms = { 1 } }
    assert.is_nil(append { from = 3, terms = { 1, 1 } })
    assert.same({ 1 }, c:log(2))
    assert.equal(1, c:state(2).leader)
  end)

  it("refuses a leader of an older term, replies with its own term, and changes nothing", function()
    local c, append = follower({ 1 }, 1)
    append { from = 3, term = 4, prev_index = 1, prev_term = 1 }
    local reply = append { prev_index = 1, prev_term = 1, terms = { 1 }, commit_index = 2 }
    assert.is_false(reply.success)
    assert.equal(4, reply.term)
    assert.same({ 1 }, c:log(2))
    assert.equal(3, c:state(2).leader)
    assert.equal(0, c:state(2).commit_index)
  end)

  it("records no vote when it adopts the term of a leader", function()
    local c, append = follower({}, 5)
    append { terms = { 5 } }
    assert.is_nil(c:state(2).voted_for)
    assert.equal(5, c:state(2).term)
  end)
end)

describe("a message of a higher term", function()
  it("makes a leader step down and follow the sender [TestRaft_M2_HigherTermForcesStepDown]", function()
    local c = cluster.new()
    c:elect(1)
    local output = c:give { type = "append", from = 3, to = 1, term = 9, prev_index = 1, prev_term = 1 }
    assert.equal("follower", c:state(1).role)
    assert.equal(9, c:state(1).term)
    assert.equal(3, c:state(1).leader)
    assert.is_true(output.leader_changed)
  end)

  it("makes a leader step down even if the message is a reply", function()
    local c = cluster.new()
    c:elect(1)
    c:give { type = "append_reply", from = 3, to = 1, term = 9 }
    assert.equal("follower", c:state(1).role)
    assert.is_nil(c:state(1).leader)
    assert.is_false(c:step(1, { type = "propose" }).accepted)
  end)

  it("turns a candidate into a follower", function()
    local c = cluster.new()
    c:advance(1000)
    c:timeout(1, 0)
    c:deliver { pre = true }
    assert.equal("candidate", c:state(1).role)
    c:give { type = "append", from = 3, to = 1, term = 2 }
    assert.equal("follower", c:state(1).role)
  end)

end)

describe("a candidate", function()
  it("follows a leader of its own term", function()
    local c = cluster.new()
    c:advance(1000)
    c:timeout(1, 0)
    c:deliver { pre = true }
    c:give { type = "append", from = 3, to = 1, term = 1 }
    assert.equal("follower", c:state(1).role)
    assert.equal(3, c:state(1).leader)
  end)
end)
