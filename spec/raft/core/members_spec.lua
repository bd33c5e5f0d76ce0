-- Tests changes of the configuration (thesis 4.1 to 4.4). A member is identified by its disk. A node that has lost its
-- disk gets a new disk, and thus becomes a new member that replaces the old one. If the old member was a voter, the new
-- member starts as a learner.

local cluster = require "spec.support.raft_cluster"

-- Returns a cluster that the nodes 1 to `voters` have founded. Node 1 leads. The remaining nodes are not members
-- yet. By default, there is one such node.
local function founded(voters, options)
  options = options or {}
  options.nodes, options.founders = options.nodes or voters + 1, {}
  for id = 1, voters do options.founders[id] = id end
  local c = cluster.new(options)
  c:elect(1)
  c:heartbeat(1)
  return c
end

-- Changes the configuration, and waits until all members know that the change is committed.
local function change(c, changes)
  assert.is_true(c:change(1, changes))
  c:deliver()
  c:heartbeat(1)
  c:heartbeat(1)
end

local function leader_of(c)
  for number, node in ipairs(c.nodes) do
    if node.up and c:state(number).role == "leader" then return number end
  end
  return nil
end

local function roles(c, number)
  local found = {}
  for other, peer in pairs(c:state(number).peers) do found[other] = peer.member end
  return found
end

describe("a voter", function()
  it("also votes for a candidate that its own configuration does not contain", function()
    local c = founded(3)
    c:change(1, { [4] = "learner" })
    c:replicate(1, 4)
    c:take()
    assert.equal(3, c:state(4).last_index)
    assert.equal("leader", c:campaign(4, { 2, 3 }))
  end)

  it("votes even if it is a learner according to its own log", function()
    local c = founded(2)
    change(c, { [3] = "learner" })
    c:change(1, { [3] = "voter" })
    c:replicate(1, 2)
    c:take()
    c:crash(1)
    assert.equal("learner", c:state(3).peers[3].member)
    assert.equal("leader", c:campaign(2, { 3 }))
  end)
end)

describe("a candidate", function()
  it("counts only the voters of its own configuration", function()
    local c = founded(3)
    change(c, { [4] = "learner" })
    c:isolate(3)
    c:advance(1000)
    c:timeout(2, 0)
    for _, pre in ipairs { true, false } do
      local term = c:state(2).term + (pre and 1 or 0)
      for _, from in ipairs { 4, 4 } do
        c:give { type = "vote_reply", from = from, to = 2, term = c:state(2).term, pre = pre, granted = true,
          vote_term = term, cluster = c:state(2).cluster }
      end
      assert.equal(pre and "pre-candidate" or "candidate", c:state(2).role)
      c:deliver { type = "vote", to = 1, pre = pre }
      if pre then c:deliver { type = "vote_reply", to = 2, pre = true } end
    end
  end)
end)

describe("a learner", function()
  local c

  before_each(function()
    c = founded(3)
    change(c, { [4] = "learner" })
  end)

  it("receives entries, but its acknowledgements do not count towards commitment", function()
    c:isolate(2)
    c:isolate(3)
    c:propose(1)
    c:deliver()
    assert.same(c:log(1), c:log(4))
    assert.equal(c:state(1).last_index - 1, c:state(1).commit_index)
  end)

  it("does not confirm reads", function()
    c:isolate(2)
    c:isolate(3)
    local round <const> = c:read(1).read_round
    c:deliver()
    assert.is_true(c:state(1).confirmed_round < round)
  end)

  it("has a longer election timeout than a voter", function()
    assert.equal(c.nodes[2].deadline + 600, c.nodes[4].deadline)
  end)

  it("as the leader, needs a majority of the voters to commit entries, and transfers leadership to a voter", function()
    assert.not_equal("leader", c:campaign(4, { 2 }))
    assert.equal("leader", c:campaign(4, { 2, 3 }))
    local before <const> = c:state(4).commit_index
    c:replicate(4, 2)
    assert.equal(before, c:state(4).commit_index)
    c:replicate(4, 3)
    assert.equal(c:state(4).last_index, c:state(4).commit_index)
    c:heartbeat(4)
    assert.equal("leader", c:state(2).role)
    assert.equal("follower", c:state(4).role)
  end)

  it("steps down if it leads and loses contact with the voters, even if there are only two voters", function()
    c = founded(2)
    change(c, { [3] = "learner" })
    assert.equal("leader", c:campaign(3, { 1, 2 }))
    c:isolate(3)
    c:drop()
    for _ = 1, 20 do c:timeout(3) end
    assert.not_equal("leader", c:state(3).role)
  end)
end)

describe("a removed member", function()
  it("never campaigns", function()
    local c = founded(4)
    change(c, { [4] = false })
    c:change(1, { [3] = false })
    c:replicate(1, 3)
    c:take()
    -- A leader sends nothing to a member that it has removed. Here, node 4 nevertheless gets the entry that removes it.
    c:give { type = "append", from = 1, to = 4, term = 1, cluster = c:state(1).cluster, prev_index = 2, prev_term = 1,
      terms = { 1 } }
    c:take()
    assert.equal(-1, c.nodes[4].deadline) -- UINT64_MAX: no deadline
    c:timeout(4, 10000)
    assert.equal("follower", c:state(4).role)
  end)
end)

describe("a leader in a cluster of two voters", function()
  local c

  before_each(function()
    c = founded(2)
  end)

  it("stays leader if it loses contact with the other voter, but commits nothing and confirms no read", function()
    c:isolate(2)
    local committed <const> = c:state(1).commit_index
    c:propose(1)
    local round <const> = c:read(1).read_round
    for _ = 1, 40 do c:timeout(1) end
    assert.equal("leader", c:state(1).role)
    assert.equal(committed, c:state(1).commit_index)
    assert.is_true(c:state(1).confirmed_round < round)
  end)

  it("replaces the lost disk of the other voter", function()
    local new <const> = c:lose(2)
    c:settle(3000)
    assert.equal("leader", c:state(1).role)
    assert.same({ "voter", [new] = "voter" }, roles(c, 1))
    assert.same(c:log(1), c:log(new))
  end)

  it("votes for the other voter if its own messages do not reach that voter", function()
    c:cut(1, 2)
    for _ = 1, 40 do c:timeout(1) end
    c:timeout(2, 0)
    c:heal() -- node 1 can reply, because a reply uses the connection of the request
    c:deliver()
    assert.equal("leader", c:state(2).role)
    assert.equal("follower", c:state(1).role)
  end)

  it("ignores candidates while it has contact with the other voter", function()
    c:give { type = "vote", from = 2, to = 1, term = 5, last_index = 9, last_term = 1, cluster = c:state(1).cluster }
    assert.equal(1, c:state(1).term)
  end)
end)

describe("a leader in a cluster of three voters", function()
  it("steps down if it loses contact with the other voters", function()
    local c = founded(3)
    c:lose_contact(1)
    assert.equal("follower", c:state(1).role)
  end)
end)

describe("a change of the configuration", function()
  local c

  before_each(function()
    c = founded(3)
  end)

  it("takes effect when a node appends it, before it is committed", function()
    change(c, { [4] = "learner" })
    c:isolate(2)
    c:isolate(3)
    c:change(1, { [4] = "voter" })
    c:deliver()
    assert.equal(3, c:state(1).commit_index) -- only two of the four voters have the new entry
    c:crash(1)
    assert.same({ "voter", "voter", "voter", "voter" }, roles(c, 4))
    assert.not_equal("leader", c:campaign(4, { 2 }))
  end)

  it("is undone if its entry is removed from the log", function()
    c:isolate(1)
    c:change(1, { [3] = false })
    assert.same({ "voter", "voter" }, roles(c, 1))
    c:elect(2)
    c:heal()
    c:heartbeat(2)
    c:heartbeat(2)
    assert.same({ "voter", "voter", "voter" }, roles(c, 1))
  end)

  it("is refused until the leader has committed an entry of its own term", function()
    assert.equal("leader", c:campaign(2, { 3 }))
    assert.is_false(c:change(2, { [4] = "learner" }))
    c:replicate(2, 3)
    assert.is_true(c:change(2, { [4] = "learner" }))
  end)

  it("is refused until the previous change is committed", function()
    assert.is_true(c:change(1, { [4] = "learner" }))
    assert.is_false(c:change(1, { [3] = false }))
    c:deliver()
    assert.is_true(c:change(1, { [3] = false }))
  end)

  it("is taken back if the new voter loses its disk before the change is committed", function()
    c = founded(1)
    change(c, { [2] = "learner" })
    c:change(1, { [2] = "voter" })
    c:take()
    local new <const> = c:lose(2)
    c:settle(3000)
    assert.same({ "voter", [new] = "voter" }, roles(c, 1))
    assert.equal(c:state(1).last_index, c:state(1).commit_index)
  end)

  it("is taken back if it removes a voter and a different voter loses its disk before the commit", function()
    c:change(1, { [3] = false })
    c:take()
    local new <const> = c:lose(2)
    c:settle(3000)
    assert.same({ "voter", [3] = "voter", [new] = "voter" }, roles(c, 1))
  end)

  it("is not taken back while enough voters reply", function()
    c = founded(1)
    change(c, { [2] = "learner" })
    c:change(1, { [2] = "voter" })
    assert.is_nil(c:state(1).take_back)
  end)

  it("cannot be taken back by a leader that has not committed an entry of its own term", function()
    c = founded(3, { nodes = 5 })
    c:isolate(2)
    change(c, { [4] = "learner" })
    change(c, { [4] = "voter" })
    change(c, { [5] = "learner" })
    c:change(1, { [5] = "voter" })
    c:take()
    c:heal()
    for _ = 1, 3 do
      c:timeout(1)
      c:replicate(1, 2)
    end
    c:take()
    assert.is_true(c:state(2).commit_index < c:state(2).members_index)
    assert.equal("leader", c:campaign(2, { 1, 3 }))
    assert.is_false(c:change(2, { [4] = "learner", [5] = "learner" }))
  end)

  it("is refused if more than one disk would gain or lose the right to vote", function()
    change(c, { [4] = "learner" })
    assert.is_false(c:change(1, { [3] = false, [4] = "voter" }))
    assert.is_false(c:change(1, { [2] = false, [3] = "learner" }))
    assert.is_true(c:change(1, { [3] = false, [4] = false }))
  end)

  it("is refused if a new voter was not a learner before", function()
    assert.is_false(c:change(1, { [4] = "voter" }))
    change(c, { [4] = "reader" })
    assert.is_false(c:change(1, { [4] = "voter" }))
    change(c, { [4] = "learner" })
    assert.is_true(c:change(1, { [4] = "voter" }))
  end)

  it("is refused if it changes the role of the leader itself", function()
    for _, role in ipairs { false, "learner", "reader" } do assert.is_false(c:change(1, { [1] = role })) end
  end)

  it("is refused if it would remove the last voter", function()
    c = founded(1)
    change(c, { [2] = "learner" })
    c:crash(1)
    c:restart(1)
    assert.equal("leader", c:campaign(2, { 1 }))
    c:replicate(2, 1)
    local new <const> = c:lose(1)
    assert.is_false(c:change(2, { [1] = false, [new] = "learner" }))
  end)

  it("is refused by followers, and by a leader that is transferring its leadership", function()
    c:isolate(2)
    c:propose(1)
    c:transfer(1, 2)
    assert.is_false(c:change(1, { [4] = "learner" }))
    assert.is_false(c:change(3, { [4] = "learner" }))
  end)

  it("completes the reads that waited only for the removed voter", function()
    c = founded(2)
    c:isolate(2)
    local round <const> = c:read(1).read_round
    assert.is_true(c:state(1).confirmed_round < round)
    c:change(1, { [2] = false })
    assert.is_true(c:state(1).confirmed_round >= round)
  end)

  it("stops the leader from sending messages to a removed member", function()
    change(c, { [3] = false })
    c:propose(1)
    c:timeout(1)
    assert.same({}, c:take { to = 3 })
    assert.is_true(#c:take { to = 2 } > 0)
  end)
end)

describe("a new member", function()
  it("becomes a voter after it has received the whole log, or a snapshot and the entries after it", function()
    for _, compact in ipairs { false, true } do
      local c = founded(3)
      c:propose(1, 20)
      c:deliver()
      if compact then c:compact(1) end
      c:propose(1, 3)
      c:deliver()
      c:change(1, { [4] = "learner" })
      c:settle(2000)
      assert.same({ "voter", "voter", "voter", "voter" }, roles(c, 4))
      assert.equal(c:state(1).commit_index, c:state(4).commit_index)
      assert.equal(compact, c.nodes[4].base > 0)
    end
  end)
end)

-- Without the rules that the specs above check, these clusters would lose a committed entry, or could not elect a
-- leader. spec/support/raft_cluster.lua checks that no committed entry is lost. `a2` is the new disk of node A, which
-- has lost its first disk.
describe("a cluster whose configuration changes during elections", function()
  local A <const>, B <const>, C <const>, D <const> = 1, 2, 3, 4

  it("can elect a leader after a new disk votes in the term in which the lost disk was the leader", function()
    local c = founded(3)
    c:advance(1000)
    c:timeout(C, 0)
    c:deliver { pre = true }
    c:take() -- node C is a candidate in term 2, and its vote requests are delayed
    c:crash(A)
    c:restart(A)
    assert.equal("leader", c:campaign(A, { B }))
    c:replicate(A, B)
    local a2 <const> = c:lose(A)
    c:give { type = "vote", from = C, to = a2, term = 2, cluster = c:state(C).cluster, last_index = 2, last_term = 1 }
    c:deliver { type = "vote_reply" }
    assert.equal("candidate", c:state(C).role)
    c:settle(5000)
    assert.is_truthy(leader_of(c))
  end)

  it("can elect a leader after the old leader is lost and only a learner has that leader's no-op", function()
    local c = founded(3)
    c:change(A, { [D] = "learner" })
    c:replicate(A, B)
    c:replicate(A, D)
    c:take()
    assert.equal("leader", c:campaign(B, { C }))
    assert.is_true(c:change(A, { [D] = "voter" })) -- no other node gets this entry
    c:take { from = A }
    c:replicate(B, D)
    assert.equal(2, c:state(D).last_term)
    c:lose(B)
    c:take()
    c:settle(10000)
    assert.is_truthy(leader_of(c))
  end)

  it("can elect a leader if a voter becomes a reader, and only the new reader has the entry with the change", function()
    local c = founded(2)
    c:slow_disk(A)
    assert.is_truthy(c:change(A, { [B] = "reader" }))
    c:flush(A)
    c:deliver { to = B }
    c:crash(A)
    c:restart(A)
    c:fast_disk(A)
    c:take()
    assert.is_true(c:state(B).last_index > c:state(A).last_index)
    c:settle(5000)
    assert.is_truthy(leader_of(c))
  end)

  it("can elect a leader after two leaders have tried to remove each other", function()
    local c = founded(4)
    c:crash(5)
    c:change(A, { [C] = false })
    c:take()
    assert.equal("leader", c:campaign(C, { B, D }))
    c:change(C, { [A] = false })
    c:replicate(C, B)
    c:take()
    c:crash(A)
    c:restart(A)
    c:campaign(A, { D })
    c:campaign(A, { D })
    c:replicate(A, D)
    c:settle(5000)
    assert.is_truthy(leader_of(c))
  end)

  it("can elect a leader after a leader has tried to remove both other voters at the same time", function()
    local c = founded(3)
    c:change(A, { [B] = false })
    c:change(A, { [C] = false })
    c:take()
    assert.equal("leader", c:campaign(B, { C }))
    c:settle(5000)
    assert.is_truthy(leader_of(c))
  end)

  it("can elect a leader after the delayed vote of a replaced disk has decided an election", function()
    local c = founded(3)
    c:advance(1000)
    c:timeout(B, 0)
    c:deliver { pre = true, to = C }
    c:deliver { pre = true, to = B }
    c:deliver { type = "vote", to = C }
    local votes = c:take { type = "vote_reply", to = B }
    c:take()
    local c2 <const> = c:lose(C)
    c:meet(A, c2)
    if not c:change(A, { [C] = false, [c2] = "voter" }) then c:maintain(A) end
    c:replicate(A, c2)
    for _, vote in ipairs(votes) do c:give(vote) end
    assert.equal("leader", c:state(B).role)
    c:settle(5000)
    assert.is_truthy(leader_of(c))
  end)
end)
