-- Tests the founding of a cluster. The founders elect the first leader, which writes the first entry: a configuration
-- with the founders' disks. The cluster is founded when its log has a second entry. To reach this point, all founders
-- must vote for the leader and store the first entry, so an attempt can fail. Once the cluster is founded, a majority
-- is enough.

local cluster = require "spec.support.raft_cluster"

local FOUNDERS <const> = { 1, 2, 3 }

local function new(options)
  options = options or {}
  options.founders = options.founders or FOUNDERS
  return cluster.new(options)
end

-- Sends a vote request from the founder `from` to the node `to`. Returns the reply, or nil.
local function ask(c, from, to, term, fields)
  local message = { type = "vote", from = from, to = to, term = term, cluster = 0, founders = 2 | 4 | 8 }
  for field, value in pairs(fields or {}) do message[field] = value end
  c:give(message)
  return c:take({ type = "vote_reply", from = to })[1]
end

-- Makes a founder the leader. It writes the first entry, but no other node has this entry yet.
local function attempt(c, number)
  c:timeout(number, 1000)
  c:deliver { type = "vote" }
  c:deliver { type = "vote_reply" }
  c:deliver { type = "vote" }
  c:deliver { type = "vote_reply" }
  assert.equal("leader", c:state(number).role)
end

local function leader_of(c)
  for number, node in ipairs(c.nodes) do
    if node.up and c:state(number).role == "leader" and c:state(number).founded then return number end
  end
  return nil
end

describe("a founder", function()
  it("needs the votes of all founders", function()
    local c = new()
    c:crash(3)
    c:settle(5000)
    assert.is_nil(leader_of(c))
    assert.equal(0, c:state(1).term) -- pre-votes do not raise terms
    c:restart(3)
    c:settle(2000)
    assert.is_truthy(leader_of(c))
  end)

  it("founds a cluster at once if it is the only founder", function()
    local c = new { nodes = 1, founders = { 1 } }
    c:timeout(1)
    assert.equal(0, c.now)
    assert.equal("leader", c:state(1).role)
    assert.is_true(c:state(1).founded)
    assert.same({ 1, 1 }, c:log(1))
    assert.equal(2, c:state(1).commit_index)
  end)

  it("writes no second entry before all founders have the first one on their disks", function()
    local c = new()
    attempt(c, 1)
    c:slow_disk(3)
    c:deliver()
    assert.same({ 1 }, c:log(1))
    assert.equal(0, c:state(1).commit_index)
    assert.is_false(c:propose(1).accepted)
    c:fast_disk(3)
    c:deliver()
    assert.same({ 1, 1 }, c:log(1))
    assert.equal(2, c:state(1).commit_index)
  end)

  it("steps down if another founder does not reply, and tries again in a later term", function()
    local c = new()
    attempt(c, 1)
    c:isolate(3)
    c:drop()
    c:lose_contact(1)
    assert.is_false(c:state(1).founded)
    c:heal()
    c:settle(3000)
    assert.is_truthy(leader_of(c))
    assert.is_true(c:state(1).term > 1)
  end)

  it("steps down if another founder has a new disk", function()
    local c = new()
    attempt(c, 1)
    local replaced <const> = c:lose(2)
    c:meet(1, replaced)
    assert.equal("follower", c:state(1).role)
    c:settle(3000)
    assert.is_truthy(leader_of(c))
    assert.equal("voter", c:state(1).peers[replaced].member)
    assert.is_nil(c:state(1).peers[2])
  end)

  it("does not campaign before it knows the disks of all founders", function()
    local c = new()
    c.nodes[1].seen[3] = nil
    c:meet(1, 2)
    c:timeout(1, 10000)
    assert.equal("follower", c:state(1).role)
    assert.same({}, c.network)
  end)

  it("does not campaign if another founder already belongs to a cluster", function()
    local c = new()
    c:elect(1)
    local replaced <const> = c:lose(3)
    c:timeout(replaced, 10000)
    assert.equal("follower", c:state(replaced).role)
    assert.same({}, c:take { type = "vote" })
  end)
end)

describe("a node whose log belongs to no cluster", function()
  it("does not vote for a founder that has a different list of founders", function()
    local c = new { nodes = 4 }
    assert.is_false(ask(c, 1, 2, 1, { founders = 2 | 4 | 8 | 16 }).granted)
    assert.is_false(ask(c, 1, 2, 1, { founders = 2 | 4 | 8 | 16, pre = true }).granted)
    assert.is_true(ask(c, 1, 2, 1).granted)
  end)

  it("does not vote for founders if it was started to join a cluster", function()
    local c = new { nodes = 4 }
    assert.is_false(ask(c, 1, 4, 1).granted)
  end)

  it("never campaigns if it was started to join a cluster", function()
    local c = new { nodes = 4 }
    c:timeout(4, 100000)
    assert.equal("follower", c:state(4).role)
    assert.equal(-1, c.nodes[4].deadline) -- UINT64_MAX: no deadline
  end)

  it("votes for a candidate that belongs to a cluster, even if the candidate's last term is lower", function()
    local c = new()
    attempt(c, 1)
    c:deliver { type = "append", to = 2 }
    assert.same({ 1 }, c:log(2))
    c:advance(1000)
    assert.is_true(ask(c, 3, 2, 2, { cluster = 9, founders = 0, last_index = 2, last_term = 0 }).granted)
  end)

  it("replaces the first entry of a failed attempt, even if the new first entry has the same term", function()
    local c = new { nodes = 4, clusters = 2 }
    c:give { type = "append", from = 1, to = 4, term = 1, cluster = 7, terms = { 1 } }
    c:crash(4)
    c:restart(4)
    c:give { type = "append", from = 2, to = 4, term = 1, cluster = 8, terms = {}, prev_index = 1, prev_term = 1 }
    assert.same({}, c:log(4))
    c:give { type = "append", from = 2, to = 4, term = 1, cluster = 8, terms = { 1, 1 } }
    assert.same({ 1, 1 }, c:log(4))
    assert.equal(8, c:state(4).cluster)
  end)

  it("does not count entries of another cluster as received, even if both clusters use the same term", function()
    local c = new { clusters = 2 }
    c:give { type = "append", from = 2, to = 1, term = 1, cluster = 7, terms = { 1 } }
    c:timeout(1, 1000) -- node 1 requests pre-votes, so its term does not change
    c:take()
    c:give { type = "append", from = 3, to = 1, term = 1, cluster = 8, prev_index = 5, prev_term = 1,
      commit_index = 5 }
    assert.equal(0, c:state(1).verified_index)
    assert.equal(0, c:take({ type = "append_reply" })[1].received_index)
    c:give { type = "append", from = 3, to = 1, term = 1, cluster = 8, commit_index = 5, terms = { 1, 1 } }
    assert.equal(2, c:state(1).commit_index)
  end)

  it("commits nothing until its log has a second entry", function()
    local c = new()
    c:give { type = "append", from = 2, to = 1, term = 1, cluster = 7, commit_index = 3, terms = { 1 } }
    assert.equal(0, c:state(1).commit_index)
    c:give { type = "append", from = 2, to = 1, term = 1, cluster = 7, commit_index = 3, prev_index = 1, prev_term = 1,
      terms = { 1 } }
    assert.equal(2, c:state(1).commit_index)
  end)
end)

describe("a node whose log belongs to a cluster", function()
  it("ignores vote requests from founders, and messages from the leaders and candidates of other clusters", function()
    local c = new()
    c:elect(1)
    c:heartbeat(1)
    c:advance(10000)
    assert.is_nil(ask(c, 3, 2, 9))
    assert.is_nil(ask(c, 3, 2, 9, { cluster = 77, founders = 0, last_index = 99, last_term = 8 }))
    c:give { type = "append", from = 3, to = 2, term = 9, cluster = 77, terms = { 9, 9, 9 } }
    c:give { type = "install", from = 3, to = 2, term = 9, cluster = 77, index = 50, snapshot_term = 8 }
    assert.equal(1, c:state(2).term)
    assert.same({ 1, 1 }, c:log(2))
    assert.same({}, c.network)
  end)
end)

describe("the first entry of a cluster", function()
  it("is never replaced in the log of a node, even after a restart with commit index 0", function()
    local c = new()
    c:elect(1)
    c:crash(2)
    c:restart(2)
    assert.equal(0, c:state(2).commit_index)
    c:give { type = "append", from = 3, to = 2, term = 5, cluster = c:state(2).cluster, terms = { 5, 5 } }
    assert.is_false(c:take({ type = "append_reply" })[1].success)
    assert.same({ 1, 1 }, c:log(2))
  end)
end)

describe("a node with an empty disk that two clusters add as a member", function()
  it("joins one of the clusters, and the other cluster continues without it", function()
    local c = cluster.new { nodes = 3, founders = { 1 }, clusters = 2 }
    c.nodes[2].founders = { 2 } -- node 2 founds a cluster of its own
    c:crash(2)
    c:restart(2)
    for number = 1, 2 do
      c:elect(number)
      assert.is_true(c:change(number, { [3] = "learner" }))
    end
    c:settle(3000)
    assert.equal(c:state(1).cluster, c:state(3).cluster)
    assert.not_equal(c:state(2).cluster, c:state(3).cluster)
    for number = 1, 2 do
      c:propose(number)
      c:deliver()
      assert.equal("leader", c:state(number).role)
      assert.equal(c:state(number).last_index, c:state(number).commit_index)
    end
    assert.equal("voter", c:state(1).peers[3].member)
    assert.equal("learner", c:state(2).peers[3].member)
  end)
end)

-- Without the rules that the specs above check, the following cases would create two clusters, or no cluster.
-- `a2` is the new disk of node A, which has lost its first disk.
describe("the founding of a cluster in which a founder loses its disk", function()
  local A <const>, B <const>, C <const> = 1, 2, 3
  local c

  before_each(function() c = new() end)

  it("allows no votes for the new disk in the term in which the lost disk was elected", function()
    attempt(c, A)
    c:deliver()
    assert.is_true(c:state(A).founded)
    local a2 <const> = c:lose(A)
    for _, voter in ipairs { B, C } do
      c:crash(voter)
      c:restart(voter)
      assert.is_false(ask(c, a2, voter, 1, { cluster = c:state(voter).cluster, founders = 0, last_index = 9,
        last_term = 1 }).granted)
    end
  end)

  it("does not complete with only a majority of the founders, either before or after the loss", function()
    assert.not_equal("leader", c:campaign(A, { B }))
    c:replicate(A, B)
    local a2 <const> = c:lose(A)
    assert.not_equal("leader", c:campaign(a2, { C }))
    c:replicate(a2, C)
    assert.is_nil(leader_of(c))
    c:settle(5000)
    assert.is_truthy(leader_of(c))
  end)

  it("creates only one cluster if the new disk votes in another founder's attempt from before the loss", function()
    c:timeout(A, 1000)
    c:deliver { pre = true }
    c:deliver { type = "vote", from = A }
    local votes = c:take { type = "vote_reply", to = A }
    c:timeout(B, 1000)
    c:deliver { pre = true } -- node A is only a candidate, so it also grants B's pre-vote
    c:deliver { type = "vote", to = C }
    c:deliver { type = "vote_reply", to = B }
    assert.equal("candidate", c:state(B).role)
    for _, vote in ipairs(votes) do c:give(vote) end
    c:take()
    c:crash(A)
    c:restart(A)
    c:campaign(A, { C })
    c:campaign(A, { C }) -- if a majority were enough, A would found a cluster here
    c:replicate(A, C)
    local a2 <const> = c:lose(A)
    c:take()
    c:meet(B, a2)
    c:give { type = "vote", from = B, to = a2, term = 2, cluster = 0, founders = 2 | 4 | 8 }
    c:deliver()
    c:settle(5000)
    assert.is_truthy(leader_of(c))
  end)

  it("completes if one node has the first two entries, even if another founder has begun a new attempt", function()
    attempt(c, A)
    c:deliver { type = "append" }
    c:deliver { type = "append_reply" }
    c:deliver { type = "append", to = C }
    assert.same({ 1, 1 }, c:log(C))
    c:lose(A)
    c:take()
    c:give { type = "append", from = C, to = B, term = 2, cluster = 99, terms = { 2 } }
    c:crash(B)
    c:restart(B)
    c:take()
    assert.same({ 2 }, c:log(B))
    c:settle(5000)
    assert.is_truthy(leader_of(c))
    assert.same(c:log(C), c:log(B))
  end)
end)
