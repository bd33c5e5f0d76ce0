-- Tests linearizable reads without a log entry (thesis 6.4). The leader's read index is the commit index at the time of
-- the read. The leader can use this index once a majority has answered a read round that began after the read.

local cluster = require "spec.support.raft_cluster"

local function confirmed(c) return c:state(1).confirmed_round end

describe("a read index", function()
  it("is refused before an entry of the leader's own term is committed", function()
    local c = cluster.new { logs = { { 1 }, { 1 }, { 1 } } }
    c:take_office(1)
    assert.is_false(c:step(1, { type = "read" }).accepted)
    c:deliver()
    local output = c:step(1, { type = "read" })
    assert.is_true(output.accepted)
    assert.equal(2, output.read_index)
  end)

  it("is refused by a node that is not the leader", function()
    local c = cluster.new()
    c:elect(1)
    assert.is_false(c:step(2, { type = "read" }).accepted)
  end)

  it("is the current commit index, and is confirmed once a majority has answered", function()
    local c = cluster.new { nodes = 5 }
    c:elect(1)
    local output = c:read(1)
    assert.equal(1, output.read_index)
    assert.is_true(output.read_round > confirmed(c))
    c:deliver { to = 2 }
    c:deliver { from = 2 }
    assert.is_true(output.read_round > confirmed(c))
    c:deliver { to = 3 }
    c:deliver { from = 3 }
    assert.equal(output.read_round, confirmed(c))
  end)

  it("is confirmed at once in a cluster of one", function()
    local c = cluster.new { nodes = 1 }
    c:timeout(1)
    local output = c:step(1, { type = "read" })
    assert.is_true(output.accepted)
    assert.equal(output.read_round, output.confirmed_round)
  end)

  it("is confirmed only by replies to messages that were sent after the read", function()
    local c = cluster.new()
    c:elect(1)
    c:timeout(1)
    local early = c:take { type = "append" } -- a heartbeat from before the read
    local round = c:read(1).read_round
    c:take()
    for _, message in ipairs(early) do c:give(message) end
    c:deliver { type = "append_reply" }
    assert.is_true(confirmed(c) < round)
    c:heartbeat(1)
    assert.equal(round, confirmed(c))
  end)

  it("is not confirmed by delayed or duplicated replies to earlier read rounds", function()
    local c = cluster.new()
    c:elect(1)
    local first = c:read(1).read_round
    c:deliver { type = "append" }
    local replies = c:take { type = "append_reply" }
    for _, reply in ipairs(replies) do c:give(reply) end
    assert.equal(first, confirmed(c))
    local second = c:read(1).read_round
    c:take()
    for _, reply in ipairs(replies) do
      c:give(reply)
      c:give(reply)
    end
    assert.is_true(second > confirmed(c))
  end)

  it("is not confirmed by a reply to a read round that the leader never began", function()
    local c = cluster.new()
    c:elect(1)
    c:read(1)
    c:take()
    local before = confirmed(c)
    c:give { type = "append_reply", from = 2, to = 1, term = 1, success = true, match_index = 1, round = 99 }
    assert.equal(before, confirmed(c))
  end)

  it("is not confirmed by replies from a different term", function()
    local c = cluster.new()
    c:elect(1)
    local round = c:read(1).read_round
    c:deliver { type = "append" }
    local replies = c:take { type = "append_reply" }
    c:elect(2)
    c:elect(1)
    c:step(1, { type = "read" })
    for _, reply in ipairs(replies) do c:give(reply) end
    assert.is_true(confirmed(c) < round)
  end)

  it("is not confirmed by the refusal of a heartbeat that the same leader sent in an earlier term", function()
    local c = cluster.new()
    c:elect(1)
    for _ = 1, 5 do c:read(1) end
    local late = c:take { to = 2, type = "append" }
    late = late[#late]
    c:elect(2)
    c:elect(1)
    local round
    repeat round = c:read(1).read_round until round >= late.round
    c:take()
    c:give(late)
    c:deliver { type = "append_reply" }
    assert.is_true(confirmed(c) < round)
  end)

  it("is confirmed by a follower whose log does not match yet, because the follower accepts the leader", function()
    local c = cluster.new { logs = { { 1, 1 }, {}, { 1, 1 } } }
    c:isolate(2)
    c:elect(1)
    c:heal()
    c:isolate(3)
    local round = c:read(1).read_round
    c:deliver_one { to = 2 }
    c:deliver_one { from = 2 }
    assert.same({}, c:log(2))
    assert.equal(round, confirmed(c))
  end)

  it("is confirmed by the next heartbeat if the messages of its own read round were lost", function()
    local c = cluster.new()
    c:elect(1)
    local round = c:read(1).read_round
    c:drop()
    c:heartbeat(1)
    assert.equal(round, confirmed(c))
  end)

  it("is confirmed without waiting for the followers to write entries that were proposed in the same turn", function()
    local c = cluster.new()
    c:elect(1)
    c:slow_disk(2)
    c:slow_disk(3)
    c:step(1, { type = "propose" })
    local round = c:read(1).read_round
    c:deliver()
    assert.equal(round, confirmed(c))
    assert.equal(1, c:state(1).commit_index)
  end)

  it("is not confirmed at an isolated leader that has been replaced", function()
    local c = cluster.new()
    c:elect(1)
    c:isolate(1)
    c:elect(2)
    c:propose(2)
    c:deliver()
    c:heal()
    local output = c:read(1) -- no time has passed for node 1, so it has not stepped down yet
    assert.is_true(output.accepted)
    c:deliver()
    assert.is_true(confirmed(c) < output.read_round)
    assert.equal("follower", c:state(1).role)
  end)
end)

describe("the commit index in the leader's reply to a read request", function()
  local c

  before_each(function()
    c = cluster.new()
    c:elect(1)
    c:propose(1)
    c:deliver { type = "append" }
    c:deliver { type = "append_reply" }
    c:drop { type = "append" } -- the followers have entry 2, but their commit index is still 1
    assert.equal(1, c:state(2).commit_index)
  end)

  it("is adopted by the follower at once", function()
    c:step(2, { type = "learn", term = 1, index = 2 })
    assert.equal(2, c:state(2).commit_index)
  end)

  it("is adopted only up to the last entry that is known to match the leader's log", function()
    c:step(2, { type = "learn", term = 1, index = 7 })
    assert.equal(2, c:state(2).commit_index)
  end)

  it("is not adopted in a different term", function()
    c:give { type = "append", from = 3, to = 2, term = 2, prev_index = 9, prev_term = 2 }
    c:step(2, { type = "learn", term = 1, index = 2 })
    c:step(2, { type = "learn", term = 2, index = 2 })
    assert.equal(1, c:state(2).commit_index)
  end)
end)
