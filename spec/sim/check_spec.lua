-- Tests the checks of the simulator. Each check must report a violation of its rule.

local cases = require "native.sim_check"

-- Maps the name of each case to a substring of the expected error message.
local planted <const> = {
  ["two nodes lead in one term"] = "election safety: the node leads in term 3, but n1 was already leader in this term",
  ["a restarted leader leads again in the same term"] = "election safety",
  ["a leader is replaced although no election is allowed"] = "needless election: the node leads in term 4",
  ["a leader steps down without a reason"] = "needless election: the node steps down in term 3",
  ["a restarted node votes again in the same term"] = "the node votes twice in term 4: for n1 and for n2",
  ["a node sends a vote that is not on disk"] = "the node's vote in term 4 for n1 is sent before it is durable",
  ["a node sends a term that is not on disk"] = "the node's message has term 5, which is not durable",
  ["a node sends a lower term than before"] = "the node's message has term 4, after a message with term 5",
  ["the term of a node decreases"] = "the node's term decreases from 5 to 4",
  ["entries are acknowledged before they are on disk"] = "the node acknowledges entries up to 1, but only those",
  ["a leader truncates its log"] = "leader append-only",
  ["a committed entry is removed"] = "the node truncates its log from index 2, although entries up to 2 are committed",
  ["entries with equal index and term have different commands"] = "log matching",
  ["logs differ before an entry with equal index and term"] = "log matching",
  ["the terms in a log decrease"] = "the term decreases from 2 to 1 at index 2",
  ["an entry that only a minority has on disk is committed"] =
    "the node commits index 1 in term 1, but only 1 of 3 voters have the entry on disk",
  ["an entry of an old term is committed by counting replicas"] =
    "the node commits index 1 of term 1 by counting replicas, but",
  ["different entries are committed at one index"] = "state machine safety: the node's log up to index",
  ["a commit index decreases"] = "the node's commit index goes from 2 to 1",
  ["a commit index is greater than the last index of the log"] =
    "the node's commit index goes from 2 to 3; its log ends at 2",
  ["the match index of a peer decreases"] = "the node's match index for n2 decreases from 3 to 2",
  ["a new leader lacks a committed entry"] = "leader completeness",
  ["an uncommitted entry is applied"] = "the node applies index 1, which is not committed",
  ["an entry is applied before the previous entry"] = "the node applies index 2 after index 0",
  ["an applied entry differs from the committed entry"] = "state machine safety: the entry that the node applies",
  ["nodes get different results from one entry"] = "differs from the result on other nodes",
  ["nodes get different states from one entry"] = "the node's state at index 1 differs from the state of other nodes",
  ["a request is applied twice"] = "exactly once: seq 1 of client c is applied again",
  ["a new request is treated as a duplicate"] = "exactly once: seq 1 of client c is treated as a duplicate",
  ["an acknowledged write is not committed"] = "the write is not in the committed log",
  ["an acknowledged write is another request"] = "the write is not in the committed log",
  ["a refused write is applied"] = "refused write: the write at index 1 is applied",
  ["a read misses an acknowledged write"] = "stale read: the node reads the state of index 6, although index 7",
  ["a leader counts more time than has passed"] = "the cluster time by 600 ms, but its own clock advanced by only 500",
  ["a snapshot contains uncommitted entries"] = "snapshots: the node records a snapshot of index 4 and term 1",
  ["entries that no snapshot contains are removed"] = "snapshots: the node removes entries up to 3, but",
  ["a snapshot replaces a log that matches the snapshot"] =
    "snapshots: a snapshot of index 3 replaces the node's log, but the log matches",
  ["a snapshot replaces the log of a leader"] = "replaces the node's log, but the node is the leader",
  ["an installed snapshot has an index that no node has applied"] =
    "snapshots: the node has the state of index 4, which no node has applied",
  ["an installed snapshot is older than the state of the node"] =
    "snapshots: the node's applied index decreases from 3 to 2",
  ["an installed snapshot differs from the state of other nodes"] =
    "the node's snapshot of index 3 differs from the state of other nodes",
  ["a snapshot is acknowledged before it is durable"] =
    "the node acknowledges a snapshot of index 3, but this snapshot is not",
  ["a damaged log has an entry that no node wrote"] = "damage: the node's log has an entry at index 2",
  ["a node uses an earlier configuration than the newest one in its log"] =
    "members: the node does not use the newest configuration in its log, which is at index 3",
  ["a node belongs to a cluster whose founding is not complete"] =
    "members: the node's log ends at index 1, but the node belongs to a cluster",
  ["two voters change at once"] = "members: the configurations at indices 1 and 3 differ in 2 voters",
  ["a configuration belongs to another cluster than the previous one"] =
    "members: the configurations at indices 1 and 3 belong to different clusters",
  ["a second cluster is founded"] = "members: this node and another node belong to different clusters",
  ["a disk belongs to two members"] = "members: at index 2, n9 has a disk that belonged to another member",
  ["an entry is committed with the help of a learner"] =
    "the node commits index 3 in term 1, but only 1 of 2 voters have the entry on disk",
  ["an entry is committed with the help of a disk that was lost before it got the entry"] =
    "the node commits index 4 in term 1, but only 1 of 3 voters have the entry on disk",
  ["an entry is committed with the help of an older copy of a disk"] =
    "the node commits index 5 in term 1, but only 1 of 3 voters have the entry on disk",
}

describe("the simulator's checks", function()
  for name, text in pairs(planted) do
    it("report that " .. name, function()
      local violation = cases[name]()
      assert.is_string(violation)
      assert.is_truthy(violation:find(text, 1, true), violation)
    end)
  end

  it("name the virtual time and the node", function()
    assert.matches("^at 0%.000000 s: n2: election safety", cases["two nodes lead in one term"]())
  end)

  it("pass when nothing is wrong", function()
    for name, case in pairs(cases) do
      if name:find "^no violation" then assert.is_nil(case(), name) end
    end
  end)

  it("are tested with all cases of native.sim_check", function()
    for name in pairs(cases) do assert.is_truthy(planted[name] or name:find("^no violation"), name) end
  end)
end)
