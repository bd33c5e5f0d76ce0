-- Leadership transfer (thesis 3.10).

local cluster = require "spec.support.raft_cluster"

local function wait_for_the_end(c)
  for _ = 1, 20 do
    if not c:state(1).transfer_to then return end
    c:timeout(1)
    c:deliver()
  end
  error("the transfer is still in progress after several election timeouts", 2)
end

describe("a leadership transfer", function()
  local c

  before_each(function()
    c = cluster.new()
    c:elect(1)
  end)

  it("makes the target the leader at once, without a pre-vote, although the old leader is alive", function()
    assert.is_true(c:transfer(1, 2).accepted)
    local from = #c.trace
    c:deliver()
    assert.equal("leader", c:state(2).role)
    assert.equal(2, c:state(2).term)
    assert.equal("follower", c:state(1).role)
    assert.is_nil(table.concat(c.trace, "\n", from):find("pre_vote", 1, true))
  end)

  it("sends the target all missing entries before it makes the target campaign", function()
    c:isolate(2)
    c:propose(1, 5)
    c:deliver()
    c:heal()
    c:transfer(1, 2)
    assert.equal(0, #c:take { type = "timeout_now" })
    c:heartbeat(1) -- the follower refuses the notice of the commit, so the leader knows that entries were lost
    assert.equal("leader", c:state(2).role)
    assert.same({ 1, 1, 1, 1, 1, 1, 2 }, c:log(2))
  end)

  it("makes the leader refuse proposals, but not reads, until the transfer ends", function()
    c:isolate(2)
    c:transfer(1, 2)
    assert.is_false(c:propose(1).accepted)
    assert.is_true(c:read(1).accepted)
  end)

  it("gives a target with a slow disk a whole election timeout to store its vote", function()
    c:slow_disk(2)
    c:propose(1)
    c:transfer(1, 2)
    c:deliver()
    c:advance(200)
    c:sync(2)
    c:deliver()
    c:timeout(1, 200)
    assert.is_false(c:propose(1).accepted) -- a new entry would make the target lose its election
    c:sync(2)
    c:deliver()
    assert.equal("leader", c:state(2).role)
  end)

  it("is abandoned after an election timeout if the target does not reply", function()
    c:isolate(2)
    c:transfer(1, 2)
    local begun = c.now
    wait_for_the_end(c)
    assert.equal(300, c.now - begun)
    assert.equal("leader", c:state(1).role)
    assert.is_true(c:propose(1).accepted)
  end)

  it("resends the TimeoutNow message with each heartbeat, because the message can be lost", function()
    c:transfer(1, 2)
    assert.equal(1, #c:take { type = "timeout_now" })
    c:deliver { type = "append" }
    c:deliver { type = "append_reply" }
    assert.equal(0, #c:take { type = "timeout_now" })
    c:timeout(1)
    c:deliver()
    assert.equal("leader", c:state(2).role)
  end)

  it("is refused if the node is not the leader, the target is the leader, or another transfer is under way", function()
    assert.is_false(c:transfer(2, 3).accepted)
    assert.is_false(c:transfer(1, 1).accepted)
    assert.is_true(c:transfer(1, 2).accepted)
    assert.is_false(c:transfer(1, 3).accepted)
  end)

  it("ends if the leader steps down for an unrelated reason", function()
    c:transfer(1, 2)
    c:take()
    c:give { type = "append_reply", from = 3, to = 1, term = 5 }
    assert.is_nil(c:state(1).transfer_to)
    c:elect(1)
    assert.is_true(c:propose(1).accepted)
  end)

  it("is not started by a TimeoutNow message from a node that is not the leader of the term", function()
    c:give { type = "timeout_now", from = 3, to = 2, term = 1 }
    assert.equal("follower", c:state(2).role)
    c:give { type = "timeout_now", from = 3, to = 2, term = 5 }
    assert.not_equal("candidate", c:state(2).role)
  end)

  it("is not started by a delayed TimeoutNow message of an earlier term", function()
    c:transfer(1, 2)
    local delayed = c:take({ type = "timeout_now" })[1]
    c:elect(3)
    c:give(delayed)
    assert.equal("follower", c:state(2).role)
    assert.equal(2, c:state(2).term)
  end)

  it("is not started by a delayed TimeoutNow message after the transfer was abandoned", function()
    c:transfer(1, 2)
    local delayed = c:take({ type = "timeout_now" })[1]
    c:isolate(2)
    wait_for_the_end(c)
    c:give(delayed)
    assert.equal("follower", c:state(2).role)
    assert.equal(1, c:state(2).term)
  end)

  it("starts no election at a node that is not a member according to its own log", function()
    c = cluster.new { nodes = 4, founders = { 1, 2, 3 } }
    c:elect(1)
    c:change(1, { [4] = "learner" })
    c:deliver_one { type = "append", to = 4 } -- a heartbeat
    assert.equal(1, c:state(4).leader)
    c:give { type = "timeout_now", from = 1, to = 4, term = 1 }
    assert.equal("follower", c:state(4).role)
  end)
end)

describe("a leader that chooses between two successors with the same log", function()
  -- One peer answers a heartbeat after `delay_ms`, and the other 10 ms later. The leader chooses two heartbeats later.
  for _, case in ipairs {
    { "prefers the nearer one", round_trips_ms = { 5, 20 }, delay_ms = 1, chosen = 1 },
    { "prefers the later reply if both are equally near", round_trips_ms = { 5, 5 }, delay_ms = 1, chosen = 2 },
    { "avoids the nearer one after two silent intervals", round_trips_ms = { 5, 20 }, delay_ms = 0, chosen = 2 },
  } do
    it(case[1], function()
      for _, peers in ipairs { { 2, 3 }, { 3, 2 } } do
        local c <const> = cluster.new()
        c:elect(1)
        c:timeout(1)
        c:deliver { from = 1 }
        for i, peer in ipairs(peers) do
          c:advance(i == 1 and case.delay_ms or 10)
          c:step(1, { type = "message", message = c:take({ from = peer })[1], round_trip_ms = case.round_trips_ms[i] })
        end
        c:timeout(1) -- this heartbeat gets no reply
        c:step(1, { type = "disk", disk_full = true })
        c:timeout(1)
        assert.equal(peers[case.chosen], c:state(1).transfer_to)
      end
    end)
  end
end)
