-- Compares the traces of important message exchanges with the reviewed traces in golden/. KVSERVER_GOLDEN=write
-- updates these files.
--
-- Notation in a trace:
--   after 4/2     the preceding entry has index 4 and term 2
--   entries 1 1   two entries of term 1

local cluster = require "spec.support.raft_cluster"

local directory <const> = "spec/raft/core/golden/"

local function compare(name, text)
  local path = directory .. name .. ".txt"
  if os.getenv "KVSERVER_GOLDEN" == "write" then
    local file = assert(io.open(path, "w"))
    file:write(text)
    file:close()
  end
  local file = assert(io.open(path, "r"))
  local expected = file:read "a"
  file:close()
  assert.equal(expected, text)
end

-- Returns a cluster of three with a leader, up-to-date followers and an empty trace.
local function quiet()
  local c = cluster.new()
  c:elect(1)
  c:heartbeat(1)
  c.trace = {}
  return c
end

describe("a trace", function()
  it("of an election with pre-vote matches golden/election.txt", function()
    local c = cluster.new()
    c:advance(1000)
    c:timeout(1, 0)
    c:deliver()
    compare("election", c:text())
  end)

  it("of a proposal on slow disks matches golden/proposal.txt", function()
    local c = quiet()
    for number = 1, 3 do c:slow_disk(number) end
    c:propose(1, 2)
    c:deliver()
    c:sync(2)
    c:deliver()
    c:sync(1)
    c:sync(3)
    c:deliver()
    compare("proposal", c:text())
  end)

  it("of the repair of two conflicting logs matches golden/repair.txt", function()
    local c = cluster.new { logs = { { 1, 1, 4, 4 }, { 1, 1, 2, 2, 3, 3 }, { 1 } } }
    assert.equal("leader", c:take_office(1).role)
    c.trace = {}
    c:deliver()
    compare("repair", c:text())
  end)

  it("of the founding of a cluster matches golden/founding.txt", function()
    local c = cluster.new { nodes = 2, founders = { 1, 2 } }
    c:timeout(1)
    c:deliver()
    compare("founding", c:text())
  end)

  it("of a new member that becomes a voter matches golden/new_member.txt", function()
    local c = cluster.new { nodes = 2, founders = { 1 } }
    c:elect(1)
    c.trace = {}
    c:change(1, { [2] = "learner" })
    c:deliver()
    c:change(1, { [2] = "voter" })
    c:deliver()
    compare("new_member", c:text())
  end)

  it("of a read index matches golden/read_index.txt", function()
    local c = quiet()
    c:read(1)
    c:deliver()
    compare("read_index", c:text())
  end)

  it("of an old leader that steps down because of a higher term matches golden/step_down.txt", function()
    local c = cluster.new()
    c:elect(1)
    c:isolate(1)
    c:propose(1)
    c:elect(2)
    c:heal()
    c.trace = {}
    c:flush(1)
    c:step(1, { type = "read" })
    c:flush(1)
    c:deliver()
    c:heartbeat(2)
    compare("step_down", c:text())
  end)

  it("of a leadership transfer matches golden/transfer.txt", function()
    local c = quiet()
    c:isolate(2)
    c:propose(1)
    c:deliver()
    c:heal()
    c.trace = {}
    c:transfer(1, 2)
    c:heartbeat(1)
    compare("transfer", c:text())
  end)
end)

describe("a trace of refused votes", function()
  it("for a follower that is cut off from the leader matches golden/cut_off.txt", function()
    local c = quiet()
    c:cut(1, 3)
    c:cut(3, 1)
    c:advance(250)
    c:heartbeat(1)
    c.trace = {}
    c:timeout(3, 100)
    c:deliver()
    c:give { type = "vote", from = 3, to = 2, term = 2, last_index = 1, last_term = 1 }
    compare("cut_off", c:text())
  end)

  it("for the loser of an election on a slow disk matches golden/two_candidates.txt", function()
    local c = cluster.new()
    c:advance(1000)
    c:timeout(1, 0)
    c:timeout(2, 0)
    c:deliver { pre = true }
    c:slow_disk(3)
    c.trace = {}
    c:deliver { type = "vote", to = 3 }
    c:timeout(2)
    c:deliver { pre = true, to = 3 }
    c:sync(3)
    c:deliver { type = "vote_reply", to = 1 }
    c:deliver { type = "vote", to = 1, pre = false }
    compare("two_candidates", c:text())
  end)

  it("for candidates with an old term or an old log matches golden/outdated_candidates.txt", function()
    local c = cluster.new { logs = { { 1, 2, 2 }, { 1, 2 }, { 1, 1, 1, 1 } } }
    c:timeout(3)
    c:deliver { to = 1 }
    c:drop()
    c:timeout(2)
    c:deliver { to = 1 }
    c:give { type = "vote", from = 3, to = 1, term = 1, last_index = 4, last_term = 1 }
    c:give { type = "vote", from = 3, to = 1, term = 3, last_index = 4, last_term = 1 }
    compare("outdated_candidates", c:text())
  end)

  it("in an early election after the end of the leader matches golden/early_election.txt", function()
    local c = cluster.new { nodes = 5 }
    c:elect(1)
    c:crash(1)
    for number = 2, 5 do c:step(number, { type = "peer_gone", peer = 1 }) end
    c:timeout(2)
    c:timeout(3)
    c.trace = {}
    c:deliver { type = "vote", to = 2 }
    c:deliver { type = "vote", to = 4 }
    compare("early_election", c:text())
  end)

  it("for candidates that do not fit the cluster matches golden/strangers.txt", function()
    local founded, fixed = quiet(), cluster.new { fixed_leader = 1 }
    local founding = cluster.new { founders = { 1, 2, 3 } }
    founded:give { type = "vote", from = 3, to = 2, term = 2, cluster = 7 }
    founded:give { type = "vote", from = 3, to = 2, term = 1 << 40 }
    fixed:give { type = "vote", from = 3, to = 2, term = 1 }
    founding:give { type = "vote", pre = true, from = 3, to = 2, term = 1, cluster = 0, founders = 12345 }
    compare("strangers", founded:text() .. fixed:text() .. founding:text())
  end)
end)
