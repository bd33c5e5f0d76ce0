-- Tests which messages wait until the state of the node is on disk (thesis 3.8), and which messages do not (10.2.1).

local cluster = require "spec.support.raft_cluster"

local function count(c, filter)
  local found = 0
  for _, message in ipairs(c.network) do
    local fits = true
    for field, value in pairs(filter) do fits = fits and message[field] == value end
    if fits then found = found + 1 end
  end
  return found
end

-- Takes the replies of node `number` with the type `kind` out of the network. Returns the last of these replies.
local function reply_of(c, number, kind)
  local replies = c:take { from = number, type = kind }
  return replies[#replies]
end

describe("a node", function()
  it("sends a vote request only after its term and its own vote are on disk", function()
    local c = cluster.new()
    c:slow_disk(1)
    c:advance(1000)
    c:timeout(1, 0)
    c:deliver { pre = true }
    assert.equal("candidate", c:state(1).role)
    assert.equal(0, count(c, { type = "vote" }))
    c:sync(1)
    assert.equal(2, count(c, { type = "vote" }))
  end)

  it("sends and answers pre-vote requests without waiting for the disk", function()
    local c = cluster.new()
    for number = 1, 3 do c:slow_disk(number) end
    c:give { type = "append", from = 3, to = 1, term = 4 }
    c:give { type = "append", from = 3, to = 2, term = 4 }
    c:advance(1000)
    c:timeout(1, 0)
    c:deliver { pre = true }
    assert.equal("candidate", c:state(1).role)
  end)

  it("sends a granted vote only after the vote is on disk", function()
    local c = cluster.new()
    c:isolate(3)
    c:slow_disk(2)
    c:take_office(1)
    c:deliver()
    assert.equal("candidate", c:state(1).role)
    c:sync(2)
    c:deliver()
    assert.equal("leader", c:state(1).role)
  end)

  it("sends a granted vote only after all entries that it has appended are on disk", function()
    local c = cluster.new()
    c:elect(1)
    c:slow_disk(2)
    c:propose(1)
    c:deliver { to = 2 }
    c:give { type = "vote", from = 3, to = 2, term = 2, last_index = 2, last_term = 1, transfer = true }
    c:sync(2)
    assert.equal(0, count(c, { type = "vote_reply" }))
    c:sync(2)
    assert.is_true(reply_of(c, 2, "vote_reply").granted)
  end)

  it("compares a candidate's log with its own entries, including entries that are not on disk yet", function()
    local c = cluster.new()
    c:elect(1)
    c:slow_disk(2)
    c:propose(1)
    c:deliver { to = 2 }
    c:give { type = "vote", from = 3, to = 2, term = 2, last_index = 1, last_term = 1, transfer = true }
    c:fast_disk(2)
    assert.is_false(reply_of(c, 2, "vote_reply").granted)
  end)

  it("sends a vote request only after its whole log is on disk", function()
    local c = cluster.new()
    c:elect(1)
    c:slow_disk(2)
    c:propose(1)
    c:deliver { to = 2 }
    c:crash(1)
    c:take()
    c:advance(1000)
    c:timeout(2, 0)
    c:deliver { pre = true }
    c:sync(2)
    assert.equal(0, count(c, { type = "vote" }))
    c:sync(2)
    assert.equal(2, count(c, { type = "vote", last_index = 2 }))
  end)

  it("can vote again in the same term after a crash if its first vote was neither on disk nor sent", function()
    local c = cluster.new()
    c:slow_disk(2)
    c:give { type = "vote", from = 3, to = 2, term = 2 }
    c:crash(2)
    assert.equal(0, count(c, { type = "vote_reply" }))
    c:restart(2)
    c:fast_disk(2)
    c:give { type = "vote", from = 1, to = 2, term = 2 }
    assert.is_true(reply_of(c, 2, "vote_reply").granted)
  end)

  it("remembers its vote after a restart, and grants the vote again only to the same candidate", function()
    local c = cluster.new()
    c:give { type = "vote", from = 3, to = 2, term = 2 }
    c:take()
    c:crash(2)
    c:restart(2)
    c:give { type = "vote", from = 1, to = 2, term = 2 }
    assert.is_false(reply_of(c, 2, "vote_reply").granted)
    c:give { type = "vote", from = 3, to = 2, term = 2 }
    assert.is_true(reply_of(c, 2, "vote_reply").granted)
  end)

  it("writes the term and the vote as one record, and clears the vote when the term rises", function()
    local c = cluster.new()
    local output = c:give { type = "vote", from = 3, to = 2, term = 2 }
    assert.same({ term = 2, voted_for = 3 }, output.hard_state)
    output = c:give { type = "append", from = 1, to = 2, term = 3 }
    assert.same({ term = 3 }, output.hard_state)
  end)

  it("acknowledges entries only after they are on disk", function()
    local c = cluster.new()
    c:elect(1)
    c:isolate(3)
    c:slow_disk(2)
    c:propose(1)
    c:deliver()
    assert.equal(1, c:state(1).commit_index)
    c:sync(2)
    c:deliver()
    assert.equal(2, c:state(1).commit_index)
  end)

  it("acknowledges a heartbeat at once, with a match index that covers only entries on disk", function()
    local c = cluster.new()
    c:elect(1)
    c:slow_disk(2)
    c:propose(1)
    c:deliver { to = 2 }
    c:give { type = "append", from = 1, to = 2, term = 1, prev_index = 2, prev_term = 1 }
    local reply = reply_of(c, 2, "append_reply")
    assert.is_true(reply.success)
    assert.equal(1, reply.match_index)
  end)

  it("does not acknowledge a duplicate of entries that are not on disk yet", function()
    local c = cluster.new()
    c:elect(1)
    c:slow_disk(2)
    c:propose(1)
    local message = c:take({ to = 2 })[1]
    c:give(message)
    c:give(message)
    assert.equal(1, reply_of(c, 2, "append_reply").match_index)
  end)

  it("as the leader, sends entries while it is still writing them to its own disk", function() -- thesis 10.2.1
    local c = cluster.new()
    c:elect(1)
    c:slow_disk(1)
    c:propose(1)
    assert.equal(2, count(c, { type = "append" }))
  end)

  it("as the leader, counts itself towards the majority only after its own write has completed", function()
    local c = cluster.new()
    c:elect(1)
    c:isolate(3)
    c:slow_disk(1)
    c:propose(1)
    c:deliver()
    assert.equal(1, c:state(1).commit_index)
    c:sync(1)
    assert.equal(2, c:state(1).commit_index)
  end)

  it("as the leader, commits an entry before its own write completes if the followers alone are a majority", function()
    local c = cluster.new()
    c:elect(1)
    c:slow_disk(1)
    c:propose(1)
    c:deliver()
    assert.equal(2, c:state(1).commit_index)
    assert.equal(1, c:state(1).durable_index)
  end)

  it("replies to an old leader only after the new term in the reply is on disk", function()
    local c = cluster.new()
    c:elect(1)
    c:advance(1000)
    c:slow_disk(2)
    c:give { type = "vote", from = 3, to = 2, term = 7, last_index = 1, last_term = 1 }
    c:give { type = "append", from = 1, to = 2, term = 1, prev_index = 1, prev_term = 1 }
    assert.equal(0, count(c, { type = "append_reply" }))
    c:sync(2)
    assert.equal(7, reply_of(c, 2, "append_reply").term)
  end)

  describe("that replaces entries of its log", function()
    local c

    before_each(function()
      c = cluster.new { nodes = 3, logs = { {}, { 1 }, {} } }
      c:slow_disk(2)
      c:give { type = "append", from = 1, to = 2, term = 1, prev_index = 1, prev_term = 1, terms = { 1, 1 } }
      c:give { type = "append", from = 3, to = 2, term = 2, prev_index = 1, prev_term = 1, terms = { 2, 2 } }
    end)

    it("does not count the new entries as durable when the write of the old entries completes", function()
      c:sync(2)
      assert.equal(1, c:state(2).durable_index)
      c:sync(2)
      assert.equal(3, c:state(2).durable_index)
    end)

    it("acknowledges none of the new entries before they are on disk", function()
      c:sync(2)
      c:take()
      c:give { type = "append", from = 3, to = 2, term = 2, prev_index = 3, prev_term = 2 }
      assert.equal(0, count(c, { from = 2 })) -- the new term is not on disk yet
      c:sync(2)
      local replies = c:take { from = 2, to = 3 }
      assert.equal(2, #replies)
      for _, reply in ipairs(replies) do assert.is_true(reply.match_index <= 3) end
    end)

    it("has the old entries again if it crashes before the new entries are on disk", function()
      c:sync(2)
      c:crash(2)
      c:restart(2)
      assert.same({ 1, 1, 1 }, c:log(2))
      assert.equal(0, c:state(2).commit_index)
    end)

    it("lowers its durable index if the old entries were already on disk", function()
      c:fast_disk(2)
      c:slow_disk(2)
      assert.equal(3, c:state(2).durable_index)
      c:give { type = "append", from = 1, to = 2, term = 3, prev_index = 1, prev_term = 1, terms = { 3, 3 } }
      assert.equal(1, c:state(2).durable_index)
      c:sync(2)
      assert.equal(3, c:state(2).durable_index)
    end)

    it("raises its durable index only when the last write completes, if the entries were replaced twice", function()
      c:give { type = "append", from = 1, to = 2, term = 3, prev_index = 2, prev_term = 2, terms = { 3 } }
      c:sync(2)
      assert.equal(1, c:state(2).durable_index)
      c:sync(2)
      assert.equal(1, c:state(2).durable_index)
      c:sync(2)
      assert.equal(3, c:state(2).durable_index)
    end)
  end)
end)
