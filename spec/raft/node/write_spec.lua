local raft = require "native.raft"
local nodes = require "spec.raft.node.nodes"

-- Returns the messages that a node has sent since the last call, without `hello` messages.
local function sent(node)
  local messages = {}
  for _, message in ipairs(node:sent()) do
    if message.type ~= "hello" then messages[#messages + 1] = message end
  end
  return messages
end

local function put(key, value, fields)
  local command = { op = "put", key = key, value = value }
  for field, content in pairs(fields or {}) do command[field] = content end
  return command
end

describe("a proposal", function()
  local n

  before_each(function()
    n = nodes.new(3)
    n:elect(1)
  end)
  after_each(function() n:__close() end)

  it("is appended, replicated and committed, and returns its result [TestRaft_M1_LeaderPropose_AppendsAndCommits]",
    function()
      local wait = n[1]:propose(put("k", "v"))
      n[1]:turn(n.clock[1])
      assert.equal(3, n[1]:status().last_index)
      assert.equal(2, n[1]:status().commit_index)
      n:settle()
      assert.equal(3, n[1]:status().commit_index)
      local status, index, result = n[1]:outcome(wait)
      assert.equal("ok", status)
      assert.equal(3, index)
      assert.same({ ok = true }, result)
      assert.equal("v", n[1]:get("k"))
    end)

  it("is applied in a later turn of the event loop if earlier proposals use up the time limit of a turn", function()
    -- The node needs 500 us to apply each entry, and another 500 us to answer its client.
    local slow <close> = nodes.new(1, { work_us = 500 })
    slow:elect(1)
    local waits = {}
    for i = 1, 5 do waits[i] = slow[1]:propose(put("k" .. i, "v")) end
    slow[1]:turn(slow.clock[1]) -- appends the entries
    repeat until not slow[1]:synced()
    slow[1]:applied()
    for _, expected in ipairs { 2, 2, 1 } do
      assert.is_true(slow[1]:deadline() <= slow.clock[1])
      slow[1]:turn(slow.clock[1])
      assert.equal(expected, #slow[1]:applied())
    end
    assert.is_true(slow[1]:deadline() > slow.clock[1])
    for _, wait in ipairs(waits) do assert.equal("ok", (slow[1]:outcome(wait))) end
  end)

  it("is applied over several turns if it is a large batch, but all keys become visible at the same time", function()
    local slow <close> = nodes.new(1, { look_us = 500 })
    slow:elect(1)
    local entries = {}
    for i = 1, 10000 do entries[i] = { key = "k" .. i, value = "v" } end
    local batch = slow[1]:propose { op = "mput", entries = entries }
    local later = slow[1]:propose(put("k1", "w"))
    local turns = 0
    repeat
      slow[1]:turn(slow.clock[1])
      repeat until not slow[1]:synced()
      turns = turns + 1
      assert.equal(slow[1]:get "k10000", slow[1]:outcome(batch) and "v" or nil)
      assert.is_true(slow[1]:outcome(later) ~= nil or slow[1]:deadline() <= slow.clock[1])
    until slow[1]:outcome(later)
    assert.is_true(turns > 3)
    assert.equal("w", slow[1]:get "k1")
  end)

  it("is applied by every follower", function()
    n[1]:propose(put("k", "v"))
    n:settle()
    n:heartbeat(1)
    for number = 1, 3 do assert.equal("v", n[number]:get("k")) end
  end)

  it("is not answered before it is on the disks of a majority", function()
    n.down[2], n.down[3] = true, true
    local wait = n[1]:propose(put("k", "v"))
    n:settle()
    assert.is_nil(n[1]:outcome(wait))
    assert.is_nil(n[1]:get("k"))
  end)

  it("is answered once it is on the followers' disks, even if it is not on the leader's disk yet", function()
    local wait = n[1]:propose(put("k", "v"))
    n[1]:turn(n.clock[1])
    for _ = 1, 3 do
      n:deliver(n[1]:sent())
      n:deliver(n:turn(2))
      n:deliver(n:turn(3))
      n[1]:turn(n.clock[1])
    end
    assert.equal("ok", (n[1]:outcome(wait)))
  end)

  it("shares one disk write, and one message per follower, with all proposals of the same turn", function()
    for count = 1, 10 do n[1]:propose(put("k" .. count, "v")) end
    n[1]:turn(n.clock[1])
    local messages = n[1]:sent()
    assert.equal(2, #messages)
    for _, message in ipairs(messages) do assert.equal(10, message.entries_count) end
    assert.is_true(n[1]:synced())
    assert.is_false(n[1]:synced())
  end)

  it("is sent to the followers before it is on the leader's disk", function()
    n[1]:propose(put("k", "v"))
    n[1]:turn(n.clock[1])
    assert.equal(2, #n[1]:sent())
    assert.is_true(n[1]:synced())
  end)

  it("returns the state machine's result, including errors", function()
    local wait = n[1]:propose { op = "cas", key = "k", expected = "x", value = "y" }
    local second = n[1]:propose { op = "delete", key = "k" }
    n:settle()
    local status, _, result = n[1]:outcome(wait)
    assert.equal("ok", status)
    assert.same({ ok = false, err_code = "cas_failed" }, result)
    assert.same({ ok = true, deleted = 0 }, select(3, n[1]:outcome(second)))
  end)

  it("is refused by a follower, which reports the leader's address", function()
    assert.same({ nil, "not_leader" }, { n[2]:propose(put("k", "v")) })
    assert.equal("n1", n[2]:status().leader_id)
    assert.equal("127.0.0.1:7001", n[2]:status().leader_addr)
  end)

  it("is refused if no leader is known", function()
    local fresh <close> = raft.node { self = 1 }
    assert.same({ nil, "no_leader" }, { fresh:propose(put("k", "v")) })
  end)

  it("ends with the status `timeout` at its deadline, but can be applied later", function()
    n.down[2], n.down[3] = true, true
    local wait = n[1]:propose(put("k", "v"), n.clock[1] + 100)
    n:settle()
    n:advance(1, 90)
    n:settle()
    assert.is_nil(n[1]:outcome(wait))
    n:advance(1, 30)
    n:settle()
    assert.equal("timeout", (n[1]:outcome(wait)))
    n.down = {}
    n:heartbeat(1)
    n:heartbeat(1)
    assert.equal("v", n[1]:get("k"))
  end)

  it("is still applied if the client cancels its request", function()
    local queued, appended = n[1]:propose(put("a", "1")), n[1]:propose(put("b", "2"))
    n[1]:cancel(queued)
    n[1]:turn(n.clock[1])
    n[1]:cancel(appended)
    n:settle()
    assert.equal("1", n[1]:get("a"))
    assert.equal("2", n[1]:get("b"))
    assert.equal("closed", (n[1]:outcome(appended)))
  end)

  it("is applied if it is cancelled, and no other write waits", function()
    for i = 1, 3 do
      local wait <const> = n[1]:propose(put("k", tostring(i)))
      n[1]:turn(n.clock[1])
      n[1]:cancel(wait)
      n:settle()
    end
    assert.equal("3", n[1]:get "k")
  end)

  it("counts as a replay only if its own client waits for the result", function()
    local waits <const> = {}
    for i = 1, 3 do waits[i] = n[1]:propose(put("k", "v", { client_id = "c", seq = 1 })) end
    n[1]:turn(n.clock[1])
    n[1]:cancel(waits[2])
    n:settle()
    assert.equal("ok", (n[1]:outcome(waits[3])))
    assert.equal(1, n[1]:replays())
  end)

  it("is cancelled without a search through the 60,000 proposals of the same turn #long", function()
    local waits, command <const> = {}, put("k", "v")
    for i = 1, 60000 do waits[i] = assert(n[1]:propose(command)) end
    local middle <const> = waits[#waits // 2]
    local function garble_all_but_neighbours() -- a search from either end would crash
      n[1]:garble(waits[1], middle - 2)
      n[1]:garble(middle + 2, waits[#waits])
    end
    garble_all_but_neighbours()
    n[1]:cancel(middle)
    garble_all_but_neighbours()
    for i = #waits, 1, -1 do
      if waits[i] ~= middle then n[1]:cancel(waits[i]) end
    end
    local last = n[1]:propose(put("k", "last"))
    n:settle()
    local status, index = n[1]:outcome(last)
    assert.same({ "ok", #waits + 3 }, { status, index })
  end)

  it("is refused if it does not fit into a message between members", function()
    local value <const>, entries <const> = ("v"):rep(13 << 20), {}
    for i = 1, 5 do entries[i] = { key = "k" .. i, value = value } end
    assert.same({ nil, "too_large" }, { n[1]:propose { op = "mput", entries = entries } })
  end)

  it("is refused while 128 MB of entries are uncommitted, even if the clients that sent them have timed out #long",
  function()
    n:__close()
    n = nodes.new(1) -- with followers, large writes would wait for the links
    n:elect(1)
    local large = put("k", ("v"):rep(8000)) -- a larger write would be held back
    local function fill()
      local count = 0
      while true do
        local wait, why = n[1]:propose(large, n.clock[1] + 30)
        if not wait then return count, why end
        count = count + 1
      end
    end
    local function turn()
      n:turn(1)
      n:advance(1, 40)
      n:turn(1) -- the clients time out
    end
    n.hung[1] = true
    local count, why = fill() -- proposes as many commands as the node accepts in one turn
    turn()
    count = count + fill()
    turn()
    count = count + fill()
    assert.equal("overloaded", why)
    assert.is_true(count > 16000 and count < 16800, count)
    turn()
    assert.equal(0, fill())
    assert.equal("leader", n[1]:status().role)
    n.hung[1] = nil
    n:heartbeat(1)
    assert.equal(n[1]:status().last_index, n[1]:status().commit_index)
    assert.is_truthy(n[1]:propose(large))
  end)

  it("is refused while 128 MB of small entries are durable, but not committed #long", function()
    local small <const>, accepted = put("k", ("v"):rep(2000)), 0 -- a larger write would wait for the links
    n.down[2], n.down[3] = true, true
    for _ = 1, 4 do
      while n[1]:propose(small, n.clock[1] + 30) do accepted = accepted + 1 end
      n:turn(1)
      n:advance(1, 40)
      n:turn(1) -- the clients time out
    end
    assert.is_true(accepted > 60000 and accepted < 67000, accepted)
    assert.same({ nil, "overloaded" }, { n[1]:propose(small) })
  end)

  it("is held back while 32 MB wait to be applied, and is refused while 128 MB wait #long", function()
    n:__close()
    n = nodes.new(1) -- with followers, large writes would wait for the links
    n:elect(1)
    local large, waits, last_index = put("k", ("v"):rep(1 << 20)), {}, n[1]:status().last_index
    n.hung[1] = true
    repeat
      local wait = n[1]:propose(large, n.clock[1] + 30)
      waits[#waits + 1] = wait
    until not wait
    assert.equal(127, #waits)
    assert.is_truthy(n[1]:propose(put("small", "v")))
    n:turn(1)
    assert.equal(last_index + 32, n[1]:status().last_index)
    n:advance(1, 40)
    n:turn(1)
    assert.same({ "timeout", "overloaded" }, { (n[1]:outcome(waits[32])), (n[1]:outcome(waits[33])) })
  end)

  it("is still accepted if it is small, when larger writes have used up the memory for writes", function()
    n:__close()
    n = nodes.new(1, { writer_bytes_max = 100000 })
    n:elect(1)
    local large <const> = put("k", ("v"):rep(9900))
    for _ = 1, 10 do assert(n[1]:propose(large)) end
    assert.same({ nil, "overloaded" }, { n[1]:propose(large) })
    local wait <const> = assert(n[1]:propose(put("small", ("v"):rep(1500))))
    n:settle()
    assert.equal("ok", (n[1]:outcome(wait)))
  end)

  it("is refused by the old leader during and after a leadership transfer", function()
    assert.is_true(n[1]:transfer(2))
    assert.is_nil(n[1]:propose(put("k", "v")))
    n:settle()
    assert.equal("leader", n[2]:status().role)
    assert.same({ nil, "not_leader" }, { n[1]:propose(put("k", "v")) })
  end)

  describe("whose leader is isolated", function()
    local wait

    before_each(function()
      n.down[1] = true
      wait = n[1]:propose(put("k", "old"))
      n:turn(1)
    end)

    it("ends with not_leader if a different entry is applied at its index", function()
      n:elect(2)
      n[2]:propose(put("k", "new"))
      n:settle()
      n.down = {}
      n:heartbeat(2)
      n:heartbeat(2)
      assert.equal("not_leader", (n[1]:outcome(wait)))
      assert.equal("new", n[1]:get("k"))
    end)

    it("ends with not_leader as soon as an earlier entry of a later term is applied, without further writes", function()
      local waits = { wait }
      for i = 2, 4 do waits[i] = n[1]:propose(put("k", "old")) end -- now there are proposals at indices 2 to 5
      n:turn(1)
      n:elect(2) -- its no-op replaces the first of them
      for _, each in ipairs(waits) do assert.is_nil(n[1]:outcome(each)) end
      n.down = {}
      n:heartbeat(2)
      n:heartbeat(2)
      assert.is_true(n[1]:status().last_applied < 5)
      for _, each in ipairs(waits) do assert.equal("not_leader", (n[1]:outcome(each))) end
    end)

    it("still has no outcome when the leader steps down", function()
      n:lose_contact(1)
      assert.not_equal("leader", n[1]:status().role)
      assert.is_nil(n[1]:outcome(wait))
    end)

    it("ends with the status `ok` if the old leader is elected again and commits the entry", function()
      n:lose_contact(1)
      n.down = {}
      n:elect(1)
      assert.equal("ok", (n[1]:outcome(wait)))
      assert.equal("old", n[2]:get("k"))
    end)
  end)
end)

describe("a follower", function()
  local follower

  before_each(function() follower = raft.node { self = 2, nodes = 3 } end)
  after_each(function() follower:close() end)

  local function append(fields)
    local message = { type = "append", from = 1, to = 2, term = 1, start = 7 }
    for field, value in pairs(fields) do message[field] = value end
    return message
  end

  it("appends the leader's entries, and applies them once they are committed"
    .. " [TestRaft_M1_FollowerHandleAppendEntries_AppendsAndApplies]", function()
      local entries = raft.encode_entries { { term = 1 }, { term = 1, command = put("a", "1") },
        { term = 1, command = put("b", "2") } }
      follower:receive(append { entries = entries, commit_index = 2 }, 5)
      follower:turn(1)
      assert.equal(3, follower:status().last_index)
      assert.equal(2, follower:status().last_applied)
      assert.same({ { index = 1, term = 1 }, { index = 2, term = 1 } }, follower:applied())
      assert.equal("1", follower:get("a"))
      assert.is_nil(follower:get("b"))
      assert.same({}, sent(follower))
      follower:synced()
      local reply = sent(follower)[1]
      assert.equal(5, reply.token)
      assert.is_true(reply.success)
      assert.equal(3, reply.match_index)
      follower:receive(append { prev_index = 3, prev_term = 1, commit_index = 3 })
      follower:turn(2)
      assert.equal("2", follower:get("b"))
    end)

  it("ignores a message with truncated entries, invalid entries or a wrong entry count", function()
    local whole = raft.encode_entries { { term = 1 }, { term = 1, command = put("a", "1") } }
    local noise = ("\1"):rep(8) .. "\4\0\0\0" .. "\255\255\255\255"
    for _, case in ipairs { { whole:sub(1, -2), 2 }, { whole, 1 }, { whole, 3 }, { noise, 1 }, { "x", 1 } } do
      follower:receive(append { entries = case[1], entries_count = case[2] }, 9)
      assert.same({ { type = "nothing", token = 9 } }, follower:sent())
    end
    follower:turn(1)
    assert.equal(0, follower:status().last_index)
    assert.equal(0, follower:status().term)
  end)

  it("queues at most 4096 replies while it waits for a disk write, and ignores further requests", function()
    local held <const> = 4096
    for number = 1, held do follower:receive(append { round = number }, 1) end
    assert.same({}, sent(follower))
    follower:receive(append { round = held + 1 }, 2)
    assert.same({ { type = "nothing", token = 2 } }, sent(follower))
    follower:turn(1)
    follower:synced()
    local replies = sent(follower)
    assert.equal(held, #replies)
    for number, reply in ipairs(replies) do assert.equal(number, reply.round) end
  end)

  it("answers each request exactly once", function()
    local replies = {} -- maps the token of a request to the number of replies to this request
    local function collect()
      for _, message in ipairs(follower:sent()) do
        if message.token then replies[message.token] = (replies[message.token] or 0) + 1 end
      end
    end
    local entries = raft.encode_entries { { term = 1 } }
    follower:receive(append { entries = entries }, 1)
    follower:receive(append { entries = entries }, 2)
    follower:receive(append { prev_index = 8, prev_term = 1 }, 3)
    follower:receive({ type = "vote", from = 3, to = 2, term = 9, start = 3 }, 4)
    follower:receive({ type = "vote", from = 3, to = 2, term = 9, start = 3, pre = true }, 5)
    follower:receive({ type = "timeout_now", from = 3, to = 2, term = 9, start = 3 }, 6)
    follower:receive({ type = "read", from = 3, to = 2, term = 1, start = 3, id = 1 }, 7)
    collect()
    for turn = 1, 3 do
      follower:turn(turn)
      follower:synced()
      collect()
    end
    assert.same({ 1, 1, 1, 1, 1, 1, 1 }, replies)
  end)
end)

describe("a node whose storage fails", function()
  it("acknowledges no more writes, and reports why it is not ready", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    local wait = n[1]:propose(put("k", "v"), n.clock[1] + 100)
    n.storage[1]:fail()
    n:settle()
    assert.is_true(n[1]:failed())
    assert.is_nil(n[1]:propose(put("k", "v")))
    assert.equal("the storage of the node has failed", n[1]:status().not_ready)
    n:advance(1, 200)
    n:settle()
    assert.not_equal("ok", (n[1]:outcome(wait)))
  end)

  it("does not reply to the requests that waited for a failed sync", function()
    local storage <close> = raft.storage()
    local node <close> = raft.node { self = 1, storage = storage }
    storage:fail_sync()
    node:receive({ type = "vote", from = 2, to = 1, term = 1, start = 3 }, 1)
    node:receive({ type = "append", from = 2, to = 1, term = 1, start = 3, entries_count = 1,
      entries = raft.encode_entries { { term = 1 } } }, 2)
    assert.same({}, sent(node))
    node:turn(1)
    assert.is_true(node:failed())
    assert.same({ { type = "nothing", token = 1 }, { type = "nothing", token = 2 } }, sent(node))
  end)

  it("does not vote", function()
    local storage <close> = raft.storage()
    local node <close> = raft.node { self = 1, storage = storage }
    storage:fail()
    node:receive({ type = "vote", from = 2, to = 1, term = 1, start = 3 }, 1)
    node:turn(1)
    for _, message in ipairs(node:sent()) do assert.equal("nothing", message.type) end
    storage:crash()
    assert.equal(0, storage:current_term())
  end)
end)

describe("a node that is closed", function()
  it("ends all pending requests, and refuses new requests from the callbacks of the ended requests", function()
    local ended, accepted = require("native.closing_node").run()
    assert.equal(3, ended)
    assert.equal(0, accepted)
  end)

  it("refuses a write that is held back", function()
    assert.equal(1, select(3, require("native.closing_node").run()))
  end)
end)

describe("committed entries", function()
  it("survive a crash of the leader [TestRaft_M3_CommittedEntriesNotLostAfterLeaderChange]",
    function()
      local n <close> = nodes.new(3)
      n:elect(1)
      for count = 1, 5 do n[1]:propose(put("k" .. count, "v" .. count)) end
      n:settle()
      n.down[1] = true
      n:elect(2)
      local wait = n[2]:propose(put("k6", "v6"))
      n:settle()
      assert.equal("ok", (n[2]:outcome(wait)))
      n:restart(1)
      n:heartbeat(2)
      n:heartbeat(2)
      for number = 1, 3 do
        for count = 1, 6 do assert.equal("v" .. count, n[number]:get("k" .. count)) end
      end
    end)

  it("survive a power cut of all nodes, and are applied only once", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    n[1]:propose(put("k", "v", { client_id = "c", seq = 1 }))
    n:settle()
    n:heartbeat(1)
    for number = 1, 3 do n:restart(number) end
    assert.is_nil(n[1]:get("k"))
    n:elect(3)
    n:heartbeat(3)
    for number = 1, 3 do
      assert.equal("v", n[number]:get("k"))
      local applied = n[number]:applied()
      for position, entry in ipairs(applied) do assert.equal(position, entry.index) end
    end
  end)
end)
