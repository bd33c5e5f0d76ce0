-- Tests the option `fixed_leader`. Only the specified node can lead, and the other nodes never start an election.

local cluster = require "spec.support.raft_cluster"

describe("with a fixed leader", function()
  local c

  before_each(function()
    c = cluster.new { fixed_leader = 1 }
  end)

  it("only the leader founds the cluster, and it needs the votes of all founders", function()
    c = cluster.new { fixed_leader = 1, founders = { 1, 2, 3 } }
    assert.equal(-1, c.nodes[2].deadline) -- UINT64_MAX: no deadline
    c:crash(3)
    c:settle(3000)
    assert.not_equal("leader", c:state(1).role)
    c:restart(3)
    c:settle(3000)
    assert.equal("leader", c:state(1).role)
    assert.equal(2, c:state(3).commit_index)
  end)

  it("the leader sends nothing in a new term before that term is on disk", function()
    c:timeout(1)
    c:deliver()
    c:crash(1)
    c:take()
    c:restart(1)
    c:slow_disk(1)
    c:timeout(1)
    assert.equal("leader", c:state(1).role)
    assert.equal(0, #c.network)
    c:sync(1)
    assert.equal(2, #c.network)
  end)

  it("a restarted leader leads at once, in a new term and without votes", function()
    c:timeout(1)
    c:deliver()
    c:crash(1)
    c:take()
    c:restart(1)
    c:timeout(1)
    assert.equal("leader", c:state(1).role)
    c:deliver()
    assert.equal(2, c:state(1).term)
    assert.same({ 1, 2 }, c:log(2))
  end)

  it("a restarted leader does not wait for an election timeout", function()
    c:elect(1)
    c:crash(1)
    c:restart(1)
    c:timeout(1, 0)
    assert.equal("leader", c:state(1).role)
  end)

  it("the cluster has no leader after the fixed leader has lost its disk", function()
    c = cluster.new { fixed_leader = 1, founders = { 1, 2, 3 } }
    c:elect(1)
    c:heartbeat(1)
    local new <const> = c:lose(1)
    c:settle(5000)
    for _, number in ipairs { new, 2, 3 } do assert.equal("follower", c:state(number).role) end
    assert.equal(2, c:state(2).commit_index)
  end)

  it("an entry is committed only after it is on the leader's own disk, even if all followers have the entry", function()
    c:timeout(1)
    c:deliver()
    c:heartbeat(1)
    c:slow_disk(1)
    c:propose(1)
    c:deliver()
    assert.same({ 1, 1 }, c:log(3))
    assert.equal(1, c:state(1).commit_index)
    c:sync(1)
    assert.equal(2, c:state(1).commit_index)
  end)

  it("a restarted leader replaces entries that it had sent but not written to its disk", function()
    c:timeout(1)
    c:deliver()
    c:heartbeat(1)
    c:slow_disk(1)
    c:propose(1, 2)
    c:deliver()
    c:crash(1)
    c:restart(1)
    c:fast_disk(1)
    c:timeout(1)
    c:deliver()
    c:heartbeat(1)
    for number = 1, 3 do assert.same({ 1, 2 }, c:log(number)) end
  end)

  it("the followers never start an election, however long the leader is silent", function()
    c:timeout(1)
    c:deliver()
    c:crash(1)
    c:timeout(2, 100000)
    assert.equal("follower", c:state(2).role)
    assert.equal(0, #c.network)
    assert.equal(1, c:state(2).leader)
  end)

  it("the followers have no election deadline", function()
    assert.equal(-1, c.nodes[2].deadline) -- UINT64_MAX: no deadline
  end)

  it("the followers accept entries only from the leader, and do not vote for other nodes", function()
    c:timeout(1)
    c:deliver()
    c:give { type = "append", from = 3, to = 2, term = 9, prev_index = 1, prev_term = 1, terms = { 9 } }
    c:give { type = "vote", from = 3, to = 2, term = 9, last_index = 9, last_term = 9 }
    c:give { type = "vote", from = 3, to = 2, term = 9, last_index = 9, last_term = 9, pre = true }
    assert.same({ 1 }, c:log(2))
    assert.equal(1, c:state(2).term)
    assert.equal(0, #c.network)
  end)

  it("the leader keeps its role if it loses contact with a majority, but commits nothing", function()
    c:timeout(1)
    c:deliver()
    c:isolate(1)
    c:propose(1)
    for _ = 1, 20 do c:timeout(1) end
    assert.equal("leader", c:state(1).role)
    assert.equal(1, c:state(1).commit_index)
  end)

  it("the leader continues in a new term if a follower has a higher term than the leader", function()
    c:timeout(1)
    c:deliver()
    c:give { type = "append", from = 1, to = 2, term = 7 }
    c:take()
    c:timeout(1)
    c:deliver()
    assert.equal("follower", c:state(1).role)
    c:timeout(1)
    c:deliver()
    assert.equal("leader", c:state(1).role)
    assert.equal(8, c:state(1).term)
    assert.same(c:log(1), c:log(2))
  end)

  it("the leader refuses to transfer leadership", function()
    c:timeout(1)
    c:deliver()
    assert.is_false(c:transfer(1, 2).accepted)
  end)
end)
