-- Tests the membership of Raft nodes: cluster founding, replaced disks, new members, and refused data directories.
local nodes = require "spec.raft.node.nodes"
local raft = require "native.raft"

local PUT <const> = { op = "put", key = "k", value = "v" }

local function disks(node)
  local members <const> = node:members()
  local found = {}
  for number = 1, 5 do found[number] = members["n" .. number] and members["n" .. number].disk end
  return found
end

local function roles(node)
  local members <const> = node:members()
  local found = {}
  for number = 1, 5 do found[number] = members["n" .. number] and members["n" .. number].role end
  return found
end

local function founded(node) return node:status().core.founded end

describe("nodes with empty disks", function()
  it("create one cluster in which all of them are voters", function()
    local n <close> = nodes.new(3)
    n:run(2000)
    assert.is_truthy(n:leader())
    for number = 1, 3 do
      assert.same({ 1, 2, 3 }, disks(n[number]))
      assert.same({ "voter", "voter", "voter" }, roles(n[number]))
      assert.equal(n[1]:members().cluster, n[number]:members().cluster)
    end
  end)

  it("create no cluster while one of the founders is down", function()
    local n <close> = nodes.new(3)
    n.down[3] = true
    n:run(5000)
    for number = 1, 2 do
      assert.is_false(founded(n[number]))
      assert.equal(0, n[number]:status().term) -- waiting does not raise terms
    end
    n.down[3] = nil
    n:run(2000)
    assert.is_truthy(n:leader())
  end)

  it("create no cluster if their lists of founders differ", function()
    local n <close> = nodes.new(3, {}, { [3] = { nodes = 4 } })
    n:run(5000)
    for number = 1, 3 do assert.is_false(founded(n[number])) end
  end)

  it("create no cluster if one of them is configured to join an existing cluster", function()
    local n <close> = nodes.new(3, {}, { [3] = { joins = true } })
    n:run(5000)
    for number = 1, 3 do assert.is_false(founded(n[number])) end
  end)

  it("retry the founding of the cluster if a founder loses its disk during the first attempt", function()
    local n <close> = nodes.new(3)
    local lost -- the first founder to which an entry is sent; all messages from and to this founder are dropped
    n:run(1500, function(message)
      if message.type == "append" then lost = lost or message.to end
      return lost and (message.node == lost or message.from == lost)
    end)
    for number = 1, 3 do assert.is_false(founded(n[number])) end
    assert.is_nil(n:leader())
    n:wipe(lost)
    n:run(3000)
    assert.is_truthy(n:leader())
    local expected <const> = { 1, 2, 3 }
    expected[lost] = 100 + lost
    for number = 1, 3 do
      assert.same(expected, disks(n[number]))
      assert.equal(n[1]:members().cluster, n[number]:members().cluster)
    end
  end)
end)

describe("a cluster", function()
  local n

  before_each(function()
    n = nodes.new(3)
    n:elect(1)
  end)
  after_each(function() n:__close() end)

  it("replaces a lost disk after an election timeout, and makes the new disk a voter once it has caught up", function()
    n[1]:propose(PUT)
    n:settle()
    n:wipe(3)
    n:run(500)
    assert.same({ 1, 2, 3 }, disks(n[1]))
    n:wait(function()
      local member <const> = n[1]:members().n3
      return member.disk == 103 and member.role == "voter"
    end)
    n:run(100)
    assert.equal("v", n[3]:get("k"))
    assert.is_nil(n[3]:status().not_ready)
  end)

  it("removes the lost disk before the new disk becomes a voter", function()
    n:wipe(3)
    n:run(2000, function(message) return message.to == 103 and message.type == "append" end)
    assert.same({ "voter", "voter", "learner" }, roles(n[1]))
    n:run(500)
    assert.same({ "voter", "voter", "voter" }, roles(n[1]))
  end)

  it("does not promote a learner that has all entries but has not replied recently", function()
    n:wipe(3)
    n:run(2000, function(message) return message.to == 103 and message.type == "append" end)
    local replies, complete
    repeat
      if replies then n:deliver(replies) end
      n:advance(1, 10)
      n:deliver(n:turn(1))
      replies = n:turn(3)
      for _, reply in ipairs(replies) do complete = complete or reply.match_index == n[1]:status().last_index end
    until complete
    n:deliver(replies)
    n.down[3] = true
    n:run(3000)
    assert.equal(n[1]:status().last_index, n[1]:status().peers.n3.match_index)
    assert.equal("learner", n[1]:members().n3.role)
  end)

  it("replaces the disks of all members, one after the other", function()
    for number = 1, 3 do
      n:wipe(number)
      n:wait(function()
        local leader <const> = n:leader()
        local member <const> = leader and leader ~= number and n[leader]:members()["n" .. number]
        return member and member.disk == 100 + number and member.role == "voter"
      end)
    end
    n:run(100)
    assert.same({ 101, 102, 103 }, disks(n[1]))
    assert.same({ "voter", "voter", "voter" }, roles(n[1]))
  end)

  it("keeps the disk of a stopped node even if a node of a different cluster has the same id", function()
    n.down[3] = true
    n:run(1000)
    n[1]:receive { type = "hello", from = 203, id = "n3", host = "elsewhere", port = 7003, start = 1 << 32 }
    n:run(1000)
    assert.same({ 1, 2, 3 }, disks(n[1]))
  end)

  it("keeps the disk of a stopped node even if a node with a different disk reported the same id earlier", function()
    n[1]:receive { type = "identity", from = 203, to = 1, id = "n3", host = "127.0.0.1", port = 7003, start = 1 << 32 }
    n:run(1000)
    n.down[3] = true
    n:run(2000)
    assert.same({ 1, 2, 3 }, disks(n[1]))
  end)

  it("gives a reader's new disk the role `reader`, too", function()
    local change <const> = n[1]:change("update", 3, "reader")
    n:run(500)
    assert.equal("ok", (n[1]:outcome(change)))
    assert.equal("reader", n[1]:members().n3.role)
    n:wipe(3)
    n:run(3000)
    assert.same({ 1, 2, 103 }, disks(n[1]))
    assert.equal("reader", n[2]:members().n3.role)
  end)

  it("records the new start number and the new address of a member", function()
    n.own[3] = { address = 9 }
    n:restart(3)
    n:run(500)
    local member <const> = n[2]:members().n3
    assert.same({ 3, n.starts, 9, "voter" }, { member.disk, member.start, member.address, member.role })
    n[1]:propose(PUT)
    n:run(100)
    assert.equal("v", n[3]:get("k"))
  end)

  it("keeps the new address of a member if the next leader only knows the old address", function()
    n[2]:receive { type = "hello", from = 3, id = "n3", host = "127.0.0.1", port = 7003, start = 3 << 32 }
    n.own[3] = { address = 9 }
    n:restart(3)
    -- Node 2 gets neither the new address nor vote requests from node 3, so only node 2 can become leader.
    local function only_2_leads(message)
      local kind <const> = message.type
      return message.from == 3 and (kind == "hello" or kind == "identity" or kind == "vote") and message.node == 2
    end
    n:run(500, only_2_leads)
    n.down[1] = true
    n:run(3000, function(message)
      assert.equal(9, n[2]:members().n3.address)
      return only_2_leads(message)
    end)
    assert.equal(2, n:leader())
  end)

  it("can elect a leader after most members have changed their addresses at the same time", function()
    for number = 2, 3 do
      n.own[number] = { address = 6 + number }
      n:restart(number)
    end
    n:restart(1)
    n:run(3000)
    assert.is_truthy(n:leader())
    for number = 2, 3 do assert.equal(6 + number, n[1]:members()["n" .. number].address) end
  end)

  it("records the new start number and the new address of its leader, too", function()
    n.own[1] = { address = 8 }
    n:restart(1)
    n:run(500)
    n:elect(1)
    n:run(200)
    local member <const> = n[2]:members().n1
    assert.same({ n.starts, 8 }, { member.start, member.address })
  end)

  it("commits each change of the configuration before it makes the next one", function()
    n:__close()
    n = nodes.new(5)
    n:elect(1)
    n:wipe(4)
    n:wipe(5)
    local index, changes = n[1]:status().core.members_index, 0
    n:run(3000, function()
      local status <const> = n[1]:status()
      if status.core.members_index ~= index then
        assert.is_true(status.commit_index >= index)
        index, changes = status.core.members_index, changes + 1
      end
    end)
    assert.same({ 1, 2, 3, 104, 105 }, disks(n[1]))
    assert.same({ "voter", "voter", "voter", "voter", "voter" }, roles(n[1]))
    assert.is_true(changes >= 4)
  end)

  it("adds and removes members at the request of a client", function()
    n:__close()
    n = nodes.new(4, { nodes = 3 }, { [4] = { joins = true } })
    n:elect(1)
    local add <const> = n[1]:change("add", 4, "voter")
    n:run(1000)
    assert.equal("ok", (n[1]:outcome(add)))
    assert.same({ "voter", "voter", "voter", "voter" }, roles(n[4]))
    local remove <const> = n[1]:change("remove", 2)
    n:run(1000)
    assert.equal("ok", (n[1]:outcome(remove)))
    assert.is_nil(n[4]:members().n2)
  end)

  it("refuses a client's request if an earlier change is not committed in time", function()
    local function has_entries(message) return (message.entries_count or 0) > 0 end
    n[1]:change("update", 3, "", 3)
    n:run(50, has_entries)
    local change <const> = n[1]:change("update", 2, "", 2)
    n:run(3000, has_entries)
    local _, _, result <const> = n[1]:outcome(change)
    assert.equal("change_in_progress", result.err_code)
  end)

  it("does not remove its leader if no other voter can take over the leadership", function()
    n:__close()
    n = nodes.new(2)
    n:elect(1)
    n:run(500)
    local change <const> = n[1]:change("remove", 1)
    n:run(3000, function() return true end)
    local _, _, result <const> = n[1]:outcome(change)
    assert.equal("would_lose_quorum", result.err_code)
  end)

  it("does not remove a voter that the running majority needs", function()
    n:run(500)
    n.down[3] = true
    local change <const> = n[1]:change("remove", 2)
    n:run(3000)
    local _, _, result <const> = n[1]:outcome(change)
    assert.equal("would_lose_quorum", result.err_code)
    assert.same({ "voter", "voter", "voter" }, roles(n[1]))
  end)

  it("transfers the leadership to a running voter before it removes its leader", function()
    n:__close()
    n = nodes.new(4)
    n:elect(1)
    n:run(500)
    n.down[2] = true
    local change <const> = n[1]:change("remove", 1)
    n:run(100)
    assert.equal("not_leader", (n[1]:outcome(change)))
    assert.is_true(n:leader() > 2)
  end)

  it("keeps the old address of a member if the node at the new address has a different disk", function()
    n.own[3] = { address = 9 }
    n:wipe(3)
    local change <const> = n[1]:change("update", 3, "", 9)
    n:run(500)
    assert.is_nil(n[1]:outcome(change))
    assert.equal(3, n[1]:members().n3.address)
  end)

  it("accepts writes while a client asks to make an unreachable member the leader", function()
    n.down[2] = true
    local change <const> = n[1]:change("lead", 2)
    for _ = 1, 30 do
      n:run(50)
      assert.is_truthy(n[1]:propose(PUT))
    end
    local _, _, result <const> = n[1]:outcome(change)
    assert.equal("unreachable", result.err_code)
  end)

  it("reports an error if the target of a leadership transfer replies but does not take over", function()
    local change <const> = n[1]:change("lead", 2)
    n:run(1500, function(message) return message.type == "timeout_now" end)
    local _, _, result <const> = n[1]:outcome(change)
    assert.same({ "unreachable", 1 }, { result.err_code, n:leader() })
  end)

  it("accepts a client's request to add a node with a new disk, even if the leader pauses meanwhile", function()
    n:wipe(3)
    local add <const> = n[1]:change("add", 3, "voter")
    n:settle()
    n:advance(1, 250)
    n:run(3000)
    local _, _, result <const> = n[1]:outcome(add)
    assert.is_true(result.ok)
    assert.same({ 1, 2, 103 }, disks(n[1]))
  end)

  it("notifies a node of its removal; the node then refuses reads and can be added again", function()
    local remove <const> = n[1]:change("remove", 3)
    n:run(100)
    assert.equal("ok", (n[1]:outcome(remove)))
    local read <const> = n[3]:read()
    n:run(100)
    assert.equal("removed", (n[3]:outcome(read)))
    assert.same({ nil, "removed" }, { n[3]:propose(PUT) })
    assert.matches("not a member", n[3]:status().not_ready)
    local add <const> = n[1]:change("add", 3, "voter")
    n:run(1000)
    assert.equal("ok", (n[1]:outcome(add)))
    assert.is_nil(n[3]:status().not_ready)
  end)
end)

describe("a leader that cannot commit a change because a voter is lost", function()
  -- Runs the nodes, but drops all messages to `lost` once the leader has written the change. Then node `lost` gets an
  -- empty disk.
  local function lose_during_change(n, lost, is_changed)
    n:wait(function()
      n:run(50, function(message) return is_changed() and message.node == lost end)
      return is_changed()
    end)
    n:wipe(lost)
  end

  it("reverts a promotion, so that a cluster of one node can still grow", function()
    local n <close> = nodes.new(2, { nodes = 1 }, { [2] = { joins = true } })
    n:elect(1)
    n[1]:change("add", 2, "voter")
    lose_during_change(n, 2, function() return roles(n[1])[2] == "voter" end)
    n:wait(function() return disks(n[1])[2] == 102 and roles(n[1])[2] == "voter" end)
    n[1]:propose(PUT)
    n:run(100)
    assert.equal("v", n[2]:get("k"))
  end)

  it("reverts a removal, and reports to the client that the outcome is unknown", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    local remove <const> = n[1]:change("remove", 3)
    lose_during_change(n, 2, function() return roles(n[1])[3] == nil end)
    n:wait(function() return disks(n[1])[2] == 102 and roles(n[1])[2] == "voter" end)
    assert.equal("timeout", (n[1]:outcome(remove)))
    assert.same({ "voter", "voter", "voter" }, roles(n[1]))
  end)

  it("reverts a removal, and still confirms a write that waits before it in the log", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    n.hung[2], n.hung[3] = true, true
    local write <const> = n[1]:propose(PUT)
    local remove <const> = n[1]:change("remove", 3)
    lose_during_change(n, 2, function() return roles(n[1])[3] == nil end)
    n.hung = {}
    n:wait(function() return n[1]:get("k") end)
    n:run(100)
    assert.equal("ok", (n[1]:outcome(write)))
    assert.equal("timeout", (n[1]:outcome(remove)))
  end)

  for _, seq in ipairs { 1, 7 } do
    it(("lets the client retry a reverted change with the same seq (%d)"):format(seq), function()
      local n <close> = nodes.new(3)
      n:elect(1)
      n[1]:change("remove", 3, "", nil, seq)
      lose_during_change(n, 2, function() return roles(n[1])[3] == nil end)
      n:wait(function() return disks(n[1])[2] == 102 and roles(n[1])[2] == "voter" end)
      local again <const> = n[1]:change("remove", 3, "", nil, seq)
      n:run(500)
      assert.equal("ok", (n[1]:outcome(again)))
      assert.same({ "voter", "voter" }, roles(n[2]))
    end)
  end
end)

describe("a report that a disk was removed", function()
  it("is ignored if it is older than the leader's last message, and is overridden by a later message", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    for _, ahead in ipairs { 0, 1 } do
      n[1]:propose(PUT)
      n:run(100)
      n[3]:receive { type = "identity", from = 2, to = 3, id = "n2", host = "127.0.0.1", port = 7002,
        start = 2 << 32, cluster = n[1]:members().cluster, removed_index = n[1]:status().commit_index + ahead }
      assert.equal(ahead == 1, n[3]:status().not_ready ~= nil)
    end
    n[1]:propose(PUT)
    n:run(100)
    assert.is_nil(n[3]:status().not_ready)
  end)

  it("is ignored if it is about a disk that the node does not use", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    for _, case in ipairs { { 103, false }, { 3, true } } do
      n[3]:receive { type = "identity", from = 1, to = case[1], id = "n1", host = "127.0.0.1", port = 7001,
        start = 1 << 32, cluster = n[1]:members().cluster, removed_index = 1000 }
      n[3]:turn(n.clock[3])
      assert.equal(case[2], n[3]:status().not_ready ~= nil)
    end
  end)
end)

describe("the configuration of a node", function()
  local n

  before_each(function()
    n = nodes.new(3, { snapshot_threshold = 10 })
    n:elect(1)
  end)
  after_each(function() n:__close() end)

  it("is the same after a restart", function()
    n:wipe(3)
    n:run(3000)
    local before <const> = n[2]:members()
    n:restart(2)
    assert.same(before, n[2]:members())
    assert.is_true(founded(n[2]))
  end)

  it("reverts to the previous configuration if the entry with the change is removed from the log", function()
    local before <const> = n[1]:members()
    n:settle()
    n[1]:change("update", 3, "reader")
    n:settle(function(message) return (message.entries_count or 0) > 0 end) -- no other node gets the entry
    assert.equal("reader", n[1]:members().n3.role)
    n.down[1] = true
    n:elect(2)
    n[2]:propose(PUT)
    n:settle()
    n.down[1] = nil
    n:run(500)
    assert.same(before.n3, n[1]:members().n3)
    assert.equal("v", n[1]:get("k"))
  end)

  it("comes from the snapshot if no entry in the log contains a configuration", function()
    n.down[2] = true
    for _ = 1, 14 do n:heartbeat(1) end -- waits until the leader no longer keeps entries for node 2
    n[1]:change("update", 3, "", 3)
    n:run(500)
    for number = 1, 30 do n[1]:propose { op = "put", key = "k" .. number, value = "v" } end
    n:settle()
    while n[1]:work() do n:settle() end
    assert.is_true(n[1]:status().first_index > 10)
    n.down[2] = nil
    for _ = 1, 40 do
      n:run(50)
      for number = 1, 3 do n[number]:work() end
    end
    assert.equal(1, n[2]:counts().installed)
    assert.same(n[1]:members(), n[2]:members())
    local before <const> = n[2]:members()
    n:restart(2)
    assert.same(before, n[2]:members())
  end)
end)

describe("a data directory", function()
  local n

  before_each(function()
    n = nodes.new(3)
    n:elect(1)
  end)
  after_each(function() n:__close() end)

  it("is refused if it is an older copy, because the members have recorded a newer start number", function()
    n:restart(3)
    n:run(500)
    assert.is_nil(n[3]:refused())
    n.own[3] = { start = 1 }
    n:restart(3)
    n:run(500)
    assert.is_true(n[3]:failed())
    assert.matches("older copy", n[3]:refused())
    assert.is_false(n[1]:failed() or n[2]:failed())
  end)

  it("is refused if it lacks entries that it once had, even if it has the newest start number", function()
    n[1]:propose(PUT)
    n:run(500)
    n[3]:close()
    n.storage[3]:close()
    n.storage[3] = raft.storage() -- simulates a copy that was made during the first run of the node
    n:restart(3)
    n:run(500)
    assert.is_true(n[3]:failed())
    assert.matches("older copy", n[3]:refused())
    assert.is_false(n[1]:failed() or n[2]:failed())
  end)

  it("is not refused because of a delayed reply that the node sent before it installed a snapshot", function()
    local m <close> = nodes.new(3, { snapshot_threshold = 10, snapshot_tail = 0 })
    local function run(ms, drops)
      for _ = 1, ms // 50 do
        m:run(50, drops)
        for number = 1, 3 do
          while not m.down[number] and m[number]:work() do end
        end
      end
    end
    local replies
    local function keep_replies(message)
      if message.type ~= "append_reply" or message.from ~= 3 then return false end
      replies[#replies + 1] = message
      return true
    end

    m:elect(1)
    replies = {}
    run(50, keep_replies)
    local before_restart <const> = replies[1]
    m.down[3] = true
    run(1000) -- from now on, the leader keeps no log entries for node 3
    for _ = 1, 20 do m[1]:propose(PUT) end
    run(500)

    m:restart(3)
    m[1]:peer_down(3)
    m:deliver { before_restart } -- the leader sends snapshots only to members that have replied recently
    replies = {}
    run(500, keep_replies)
    assert.equal(1, m[3]:counts().installed)
    assert.is_false(replies[1].success)
    m:deliver { replies[1] }
    run(500)
    assert.is_nil(m[3]:refused())
    assert.equal("replicate", m[1]:status().core.peers[3].state)
  end)

  -- Replaces the disk of node 1 with a disk from another cluster.
  local function use_foreign_disk()
    local other <close> = nodes.new(3, { new_cluster = 77 }, { { disk = 101 }, { disk = 102 }, { disk = 103 } })
    other:elect(1)
    other[1]:close()
    n[1]:close()
    n.storage[1]:close()
    n.storage[1], other.storage[1] = other.storage[1], raft.storage()
    n.disks[1] = 101
  end

  it("is refused if most of the nodes in --peers belong to a different cluster", function()
    use_foreign_disk()
    n:restart(1)
    n:run(500)
    assert.is_true(n[1]:failed())
    assert.matches("but most of the other nodes", n[1]:refused())
    assert.is_false(n[2]:failed() or n[3]:failed())
  end)

  it("is not refused once the node has had a leader for a while, even if peers report a different cluster", function()
    n:run(1000)
    for number = 2, 3 do
      n[1]:receive { type = "identity", from = 200 + number, to = 1, id = "n" .. number, host = "127.0.0.1",
        port = 7000 + number, cluster = 12345, start = 1 << 32 }
    end
    n:run(500)
    assert.is_false(n[1]:failed())
    assert.equal(1, n:leader())
  end)
end)
