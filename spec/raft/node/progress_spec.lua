-- Tests that a cluster accepts writes while a majority of it works, and that no node is ready while it does not.
local nodes = require "spec.raft.node.nodes"

local PUT <const> = { op = "put", key = "k", value = "v" }
local STALL_MS <const> = 3000

local function writes(n)
  local leader <const> = n:leader()
  local write <const> = leader and n[leader]:propose(PUT)
  n:run(100)
  return write and n[leader]:outcome(write) == "ok"
end

local function second(n) return n[1]:members().n2 or {} end

describe("a member at a new address", function()
  it("gets a snapshot there before the leader can store the address", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    n.down[3] = true
    n[1]:propose(PUT)
    n:run(1000)
    assert(n[1]:create_snapshot())
    n:wait(function() return not n[1]:work() and n[1]:status().first_index > 3 end)
    n.down[2] = true
    n:run(1000)
    n.own[3] = { address = 9 }
    n:restart(3)
    n:wait(function()
      repeat until not n[1]:work() and not n[3]:work()
      return writes(n)
    end)
    assert.equal(1, n[3]:counts().installed)
  end)

  it("finds a leader that has moved, too", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    n.own = { [2] = { address = 8 }, [3] = { address = 9 } }
    n.down[2] = true
    n:restart(3)
    n:run(500)
    assert(n[1]:transfer(3))
    n:run(500)
    n:restart(2)
    n:wait(function() return n[3]:members().n2.address == 8 end)
    assert.equal(3, n:leader())
  end)

  it("is found through its request to join, if it has moved before it got any entry", function()
    local n <close> = nodes.new(4, { nodes = 3 }, { [4] = { joins = true, nodes = 0 } })
    n:elect(1)
    n[1]:change("add", 4, "voter")
    n:wait(function() return n[1]:members().n4 end, function(message)
      return message.type == "append" and message.to == 4
    end)
    n.own[4].address = 9
    n:restart(4)
    n:run(2000)
    assert.equal(4, n[1]:members().n4.address)
    local change <const> = n[1]:change("add", 4, "voter", 9)
    n:wait(function() return n[1]:members().n4.role == "voter" end)
    local _, _, result <const> = n[1]:outcome(change)
    assert.same({ true, 9 }, { result.ok, n[1]:members().n4.address })
  end)

  it("gets the reads and the clients of a follower that has not stored the address", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    n.own[1] = { address = 9 }
    n:restart(1)
    n:wait(function() return n:leader() == 1 and n[3]:status().leader_addr ~= "" end, function(message)
      return message.type == "vote" and message.from ~= 1 or message.to == 3 and (message.entries_count or 0) > 0
    end)
    assert.equal(1, n[3]:members().n1.address)
    assert.equal("127.0.0.1:7009", n[3]:status().leader_addr)
    n[3]:read()
    local asked
    for _, message in ipairs(n:turn(3)) do asked = message.type == "read" and message.node or asked end
    assert.equal(9, asked)
  end)
end)

describe("a member that has moved twice", function()
  local n

  before_each(function()
    n = nodes.new(3)
    n:elect(1)
  end)
  after_each(function() n:__close() end)

  -- Restarts the third node at an address, and returns its hello to the leader. The leader gets none of its hellos.
  local function move(address)
    n.own[3] = { address = address }
    n:restart(3)
    local hello
    n:wait(function() return hello end, function(message)
      if message.from ~= 3 or message.node ~= 1 then return false end
      if message.type == "hello" and message.outdated_start ~= 0 then return false end -- it looks for an original
      hello = message.type == "hello" and message or hello
      return true
    end)
    return hello
  end

  local function listed()
    local member <const> = n[1]:members().n3
    return { member.start, member.address }
  end

  -- Returns a Raft reply to the second node from the start that has sent this hello.
  local function reply_like(hello)
    return { type = "vote_reply", from = 3, to = 2, term = n[2]:status().term, cluster = hello.cluster,
      start = hello.start }
  end

  -- Stops the leader, and returns the address at which the second node then asks the third one for its vote.
  local function address_for_votes()
    n.down[1] = true
    local asked
    n:wait(function() return asked end, function(message)
      if message.type == "vote" and message.to == 3 then asked = message.node end
    end)
    return asked
  end

  it("keeps its last address if the hello of its earlier start arrives later", function()
    local earlier <const>, later <const> = move(8), move(9)
    n:deliver { later, earlier }
    n:turn(1)
    assert.same({ n.starts, 9 }, listed())
  end)

  it("does not get the address of that hello because a reply of its last start follows", function()
    local earlier <const> = move(8)
    move(3)
    local reply
    n:wait(function() return reply end, function(message)
      if message.from == 3 and message.type == "append_reply" then reply = message end
      return message.from == 3
    end)
    n.down[2] = true -- without a majority, no leader could correct the address
    n:deliver { earlier, reply }
    n:wait(function() return writes(n) end)
    assert.same({ n.starts, 3 }, listed())
  end)

  it("is found at the address of its earlier start if only that start keeps reporting", function()
    local earlier <const>, later <const> = move(8), move(9)
    n.down[3] = true
    n[2]:receive(later)
    n:run(1000)
    n[2]:receive(earlier)
    assert.equal(8, address_for_votes())
  end)

  it("keeps its last address for as long as its last start replies", function()
    local earlier <const>, later <const> = move(8), move(9)
    n.down[3] = true
    n[2]:receive(later)
    n:run(1000)
    n[2]:receive(reply_like(later))
    n[2]:receive(earlier)
    assert.equal(9, address_for_votes())
  end)

  it("is asked for its address only until it has reported it", function()
    n.down[2] = true -- so it does not hear of the move
    local hello <const> = move(8)
    local function hellos_after_reply()
      n:turn(2)
      n[2]:receive(reply_like(hello))
      local count = 0
      for _, message in ipairs(n:turn(2)) do
        if message.type == "hello" then count = count + 1 end
      end
      return count
    end
    assert.equal(1, hellos_after_reply())
    n[2]:receive(hello)
    assert.equal(0, hellos_after_reply())
  end)
end)

describe("a member that has restarted", function()
  it("gets its start into the configuration even if only its replies reach the leader", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    n:run(1000)
    n:restart(3)
    n:run(500, function(message) return message.from == 3 and message.type == "hello" end)
    assert.equal(n.starts, n[1]:members().n3.start)
  end)
end)

describe("a leader whose disk hangs", function()
  local n

  before_each(function()
    n = nodes.new(3)
    n:elect(1)
    n.hung[1] = true
  end)
  after_each(function() n:__close() end)

  it("hands over, and is not ready until its disk continues", function()
    n[1]:propose(PUT)
    n:run(STALL_MS - 100)
    assert.equal(1, n:leader())
    n:run(400)
    assert.not_equal(1, n:leader())
    assert.is_true(writes(n))
    assert.matches("disk of the node completes no writes", n[1]:status().not_ready)
    n.hung[1] = nil
    n:run(200)
    assert.is_nil(n[1]:status().not_ready)
  end)

  it("stays if the other disks hang, too, because they could not complete an election", function()
    n.hung[2], n.hung[3] = true, true
    n[1]:propose(PUT)
    n:run(STALL_MS + 500)
    n.hung[2], n.hung[3] = nil, nil
    n:run(500)
    assert.equal(1, n:leader())
  end)

  it("does not count the time for which its process was paused", function()
    n[1]:propose(PUT)
    n:run(100)
    n:advance(1, 2 * STALL_MS)
    n:run(200)
    assert.equal(1, n:leader())
  end)
end)

describe("two voters", function()
  it("replace the follower's lost disk although the entry for its last start cannot be committed", function()
    local n <close> = nodes.new(2)
    n:elect(1)
    n:restart(2)
    local start <const> = n.starts
    local function has_entries(message) return (message.entries_count or 0) > 0 end
    n:wait(function() return second(n).start == start end, has_entries)
    assert.is_true(n[1]:status().commit_index < n[1]:status().last_index)
    n:wipe(2)
    n:wait(function() return second(n).disk == 102 and second(n).role == "voter" end)
    assert.is_true(writes(n))
  end)
end)

describe("a cluster that grows from one voter to two", function()
  local n

  before_each(function()
    n = nodes.new(2, { nodes = 1 }, { [2] = { joins = true } })
    n:elect(1)
    n[1]:change("add", 2, "voter")
  end)
  after_each(function() n:__close() end)

  -- Lets the leader store the promotion of n2, which n2 never receives.
  local function promote_unheard()
    local function is_promoted() return second(n).role == "voter" end
    n:wait(is_promoted, function(message) return is_promoted() and message.node == 2 end)
  end

  it("goes on if the leader restarts, and the second voter has lost its disk", function()
    promote_unheard()
    n:wipe(2)
    n:restart(1)
    n:wait(function() return second(n).disk == 102 and second(n).role == "voter" end)
    assert.is_true(writes(n))
  end)

  it("goes on if the leader restarts, and the second voter is down", function()
    promote_unheard()
    n.down[2] = true
    n:restart(1)
    n:wait(function() return writes(n) end)
    assert.equal("learner", second(n).role)
  end)

  it("keeps the second voter if it replies after the restart", function()
    promote_unheard()
    n:restart(1)
    n:wait(function()
      assert.equal("voter", second(n).role)
      return writes(n)
    end)
  end)

  it("needs both voters once the change is confirmed", function()
    n:run(1000)
    n.down[2] = true
    n:restart(1)
    n:run(5000)
    assert.is_nil(n:leader())
  end)

  it("needs both voters once the log has an entry of a later term", function()
    promote_unheard()
    n:restart(1)
    n:wait(function() return n:leader() end, function(message) return message.type == "append" end)
    n.down[2] = true
    n:restart(1)
    n:run(5000)
    assert.is_nil(n:leader())
  end)
end)

describe("no node is ready", function()
  it("while the leader has no majority", function()
    local n <close> = nodes.new(5, { fixed_leader = 1 })
    n:run(2000)
    assert.is_nil(n[2]:status().not_ready)
    n.down = { [3] = true, [4] = true, [5] = true }
    n:run(500)
    assert.matches("cannot reach a majority", n[1]:status().not_ready)
    assert.matches("leader cannot complete writes", n[2]:status().not_ready)
    n.down[3] = nil
    n:run(200)
    assert.is_nil(n[1]:status().not_ready or n[2]:status().not_ready)
  end)

  it("while the disks of too many voters hang", function()
    local n <close> = nodes.new(5)
    n:elect(1)
    n.hung = { [3] = true, [4] = true, [5] = true }
    n[1]:propose(PUT)
    n:run(STALL_MS + 200)
    assert.matches("too few voters store", n[1]:status().not_ready)
    assert.matches("leader cannot complete writes", n[2]:status().not_ready)
  end)

  it("while its fixed leader is silent", function()
    local n <close> = nodes.new(3, { fixed_leader = 1 })
    n:run(2000)
    n.down[1] = true
    local lost_ms <const> = n.clock[2] + 1200
    while n.clock[2] < lost_ms do
      assert.is_nil(n[2]:status().not_ready)
      n:advance(2, n[2]:deadline() - n.clock[2])
      n:turn(2)
    end
    assert.equal(lost_ms, n.clock[2])
    assert.equal("no leader is known", n[2]:status().not_ready)
  end)
end)
